//! What real tools, topologies and containers need.

mod operator;

crate::collect! {
    operator,
}
