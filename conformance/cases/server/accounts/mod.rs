//! Accounts of one server, and what they export to each other.

mod clients;
mod configured;
mod responses;
mod servers;
mod services;
mod streams;

pub(crate) use clients::{Asker, answer, enter};

crate::collect! {
    configured,
    responses,
    servers,
    services,
    streams,
}
