//! The state of consumers.

pub mod changes;
pub mod codec;
pub mod core;
