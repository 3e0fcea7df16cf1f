//! JetStream's API, for the server that answers it and for those who check or make its requests.

mod bodies;
pub mod errors;
mod get;
mod request;

pub(crate) use bodies::{
    CreateConsumerRequest, DeleteRequest, InfoRequest, ListRequest, Outcome, PurgeRequest,
    RequestFlags, SnapshotRequest,
};
pub(crate) use get::GetRequest;
pub(crate) use request::{ApiRequest, Names};
