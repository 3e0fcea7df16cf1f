//! What real tools, clients and topologies rely on, and upstream's Go tests do not show.

mod answers;
mod origins;
mod release;

crate::collect! {
    answers,
    origins,
    release,
//! What real tools, topologies and containers need.

mod operator;

crate::collect! {
    operator,
}
