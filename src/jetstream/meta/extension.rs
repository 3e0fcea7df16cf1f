//! A leaf node that shares the system account and the domain of its hub joins the hub's meta group.
//! It only observes there, so that the hub keeps its leader when the link fails.

use super::Cluster;
use crate::jetstream::common::subjects::META;
use crate::jetstream::group::{Group, Node};
use crate::raft::wire::Extension;
use std::sync::Arc;
use std::time::Duration;

/// What a starting server knows of a hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HubLink {
    /// The configuration rules an extension out.
    None,
    /// The first contact will show whether the hub has the same domain.
    Possible,
    /// The hub has the same domain.
    Extended,
}

/// How long the hub's meta leader may stay unknown without a warning.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Warns if the hub shows no meta leader, since nothing else tells why JetStream is unavailable.
async fn explain_waiting(node: Arc<Node>) {
    let ctx = &node.ctx;
    ctx.hub.env.clock().sleep(TIMEOUT).await;
    let group = node.meta_group();
    if group.is_some_and(|group| group.status().is_observer && group.leader().is_none()) {
        ctx.hub.log.warn(format_args!(
            "JetStream is waiting for the meta leader of its hub's cluster. A hub that is a single \
             server has none: give the leaf nodes a JetStream domain of their own"
        ));
    }
}

impl Cluster {
    /// Keeps a starting server from electing a leader of its own while the hub may have one.
    pub(super) fn observe_hub(&self, group: &Group) {
        let (observes, text) = match (self.hub, group.extension()) {
            (HubLink::None, _) => return,
            (HubLink::Possible, Extension::NotExtended) => (false, "off - due to previous contact"),
            _ => (true, "on"),
        };
        self.ctx
            .hub
            .log
            .info(format_args!("Turning JetStream metadata controller Observer Mode {text}"));
        group.set_observer(observes);
        if observes {
            self.ctx.tasks.spawn_abortable(explain_waiting(self.node.clone()));
        }
    }

    /// The system account has connected to a hub. Returns whether JetStream has to start again,
    /// because this server has given up a meta group of its own for the hub's.
    pub fn on_hub_connected(&self, extends: bool) -> bool {
        let Some(group) = self.node.meta_group() else { return false };
        let status = group.status();
        if !status.is_open || status.is_observer == extends {
            return false;
        }
        if extends {
            // Stop at once: the two logs are unrelated, and this server must not win an election in
            // the hub's group with its own.
            group.stop();
            if let Err(e) = self.assets.discard_log(&group.account, META, false) {
                self.ctx
                    .hub
                    .log
                    .error(format_args!("JetStream can not extend the hub's domain: {e}"));
                return false;
            }
        } else {
            group.set_extension(Extension::NotExtended);
            group.set_observer(false);
            group.campaign();
        }
        extends
    }
}
