//! Clusters that gateways connect.

mod finding;
mod forming;
mod interest;
mod members;
mod messages;
mod monitoring;
mod optimistic;
mod replies;
mod rules;
mod services;
mod tls;

crate::collect! {
    finding,
    forming,
    interest,
    messages,
    monitoring,
    optimistic,
    replies,
    rules,
    services,
    tls,
}
