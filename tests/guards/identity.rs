//! No header or subject that a client wrote decides who asked.
