//! No request keeps threads or queues from other accounts.
