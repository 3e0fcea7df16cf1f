//! What real tools, clients, topologies and containers rely on, and upstream's Go tests do not show.

mod answers;
mod operator;
mod origins;
mod release;
mod tools;

crate::collect! {
    answers,
    operator,
    origins,
    release,
    tools,
}
