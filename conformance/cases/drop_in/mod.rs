//! What real tools, clients, topologies and containers rely on, and upstream's Go tests do not show.

mod answers;
mod imports;
mod leaf_jetstream;
mod operator;
mod origins;
mod release;
mod tools;

crate::collect! {
    answers,
    imports,
    leaf_jetstream,
    operator,
    origins,
    release,
    tools,
}
