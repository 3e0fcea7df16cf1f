//! The ways in which a stream can be kept, for cases that go through all of them.

use super::js::Js;
use crate::Cx;
use crate::kit::Server;
use async_nats::ConnectOptions;

/// Each number of replicas with each storage.
pub(super) const KINDS: [(u8, &str); 4] = [(1, "file"), (1, "memory"), (3, "file"), (3, "memory")];

/// A server outside any cluster, and a client of it. Such a server answers the API by other paths than
/// a cluster does for one replica.
pub(super) async fn alone(cx: &Cx) -> (Server, Js) {
    let server = cx.server("jetstream { store_dir: '{dir}/alone' }").await;
    let js = Js::connect(&[server.url()], ConnectOptions::new()).await;
    (server, js)
}
