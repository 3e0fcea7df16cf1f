//! The store belongs to one process and to its owner.
