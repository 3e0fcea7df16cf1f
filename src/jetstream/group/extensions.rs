//! A group's leader runs its extensions, so they are off while one of upstream's servers leads.

use super::{Group, Node};
use crate::jetstream::context::Context;
use crate::jetstream::plan::extensions::Status;
use crate::jetstream::plan::peers::Peer;

impl Node {
    /// The group's leader, if it is known not to run all of these extensions.
    pub fn leader_without(&self, group: &Group, names: &[&str]) -> Option<Peer> {
        let leader = group.leader().filter(|leader| *leader != self.id)?;
        self.peers().get(leader).filter(|peer| !peer.runs(names))
    }
}

impl Group {
    /// Marks the extensions as off if the leader does not run them.
    pub fn qualify(&self, status: &mut Status) {
        let node = self.node.upgrade();
        if let Some(leader) = node.and_then(|node| node.leader_without(self, &status.active)) {
            let names = std::mem::take(&mut status.active).join(", ");
            status.off = format!("the leader {} does not run {names}", leader.name);
        }
    }
}

/// Logs the `ext.` keys of a stream or consumer that cannot be used, and the extensions that an update
/// has `ended`: a tool that replaces all metadata does that unasked.
pub fn log_extensions(
    ctx: &Context,
    status: Option<Status>,
    ended: Option<Vec<&str>>,
    asset: impl Fn() -> String,
) {
    for name in ended.into_iter().flatten() {
        ctx.hub
            .log
            .warn(format_args!("An update has turned off ext.{name} of JetStream {}", asset()));
    }
    for error in status.iter().flat_map(|status| &status.errors) {
        ctx.hub.log.warn(format_args!("JetStream {} ignores its {error}", asset()));
    }
}
