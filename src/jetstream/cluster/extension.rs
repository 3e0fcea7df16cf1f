//! A leaf node that shares the system account and the domain of its hub joins the hub's meta group.
//! It only observes there, so that the hub keeps its leader when the link fails.

use super::{Cluster, META};
use crate::jetstream::group::Group;
use crate::raft::wire::Extension;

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

impl Cluster {
    /// Keeps a starting server from electing a leader of its own while the hub may have one.
    pub(super) fn observe_hub(&self, group: &Group) {
        let (observes, text) = match (self.setting.hub, group.extension()) {
            (HubLink::None, _) => return,
            (HubLink::Possible, Extension::NotExtended) => (false, "off - due to previous contact"),
            _ => (true, "on"),
        };
        self.ctx
            .hub
            .log
            .info(format_args!("Turning JetStream metadata controller Observer Mode {text}"));
        group.set_observer(observes);
    }

    /// The system account has connected to a hub. Returns whether JetStream has to start again,
    /// because this server has given up a meta group of its own for the hub's.
    pub fn met_hub(&self, extends: bool) -> bool {
        let Some(group) = self.group() else { return false };
        let status = group.status();
        if !status.is_open || status.is_observer == extends {
            return false;
        }
        if extends {
            // Stop at once: the two logs are unrelated, and this server must not win an election in
            // the hub's group with its own.
            group.stop();
            if let Err(e) = self.set_aside(&group.account, &Group::dir(&self.ctx, META)) {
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
