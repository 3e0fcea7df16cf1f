//! Permissions hold for the subject that a message ends up at.
