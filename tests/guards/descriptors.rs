//! A shortage of file descriptors fails single operations, and passes.
