//! Tells operators for which servers a group waits, and how to end that.
//!
//! The vote of a member in doubt only counts if all members vote. So a group can have a majority of
//! its servers up, and still no leader until the others are back or removed.

use super::Cluster;
use crate::base::json;
use crate::base::sorted::SortedSet;
use crate::jetstream::common::subjects::META;
use crate::jetstream::group::Group;
use crate::raft::wire::PeerId;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The names of the meta group's members, in the system account's folder. Raft knows only their
/// hashes, and a dead server tells its name to nobody who starts later.
const NAMES: &str = "servers.json";
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Why a group has no leader although a majority is up.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Wait {
    away: Vec<PeerId>,
    /// The quorum, if this is the meta group, which cannot remove a server without a leader.
    rescue: Option<usize>,
}

impl Cluster {
    /// For whom a group waits and what ends the wait, if doubt keeps it from electing a leader.
    pub(crate) fn describe_wait(&self, group: &Group) -> Option<String> {
        self.wait_of(group).map(|wait| self.describe(&wait))
    }

    fn wait_of(&self, group: &Group) -> Option<Wait> {
        let doubt = group.doubt()?;
        let (away, present): (Vec<_>, Vec<_>) =
            doubt.voters.into_iter().partition(|peer| self.is_away(*peer));
        let sound = present.iter().filter(|peer| !doubt.doubtful.contains(peer)).count();
        let waits = !away.is_empty() && (sound + 1..=present.len()).contains(&doubt.quorum);
        waits.then(|| Wait { away, rescue: (group.name == META).then_some(doubt.quorum) })
    }

    pub(super) fn is_away(&self, id: PeerId) -> bool {
        let peers = self.node.peers();
        id != self.node.id
            && (peers.get(id).is_none_or(|peer| peer.offline) || self.node.lacks_route(&peers, id))
    }

    fn name(&self, id: PeerId) -> Option<String> {
        let saved = || self.names.load().iter().find(|it| PeerId::of_server(it) == id).cloned();
        self.node.peers().name(id).or_else(saved)
    }

    fn describe(&self, wait: &Wait) -> String {
        let named = |id: &PeerId| match self.name(*id) {
            Some(name) => (format!("server {name}"), serde_json::json!({ "peer": name })),
            None => {
                (format!("the server with id {id}"), serde_json::json!({"peer_id": id.to_string()}))
            }
        };
        let (servers, bodies): (Vec<_>, Vec<_>) = wait.away.iter().map(named).unzip();
        let rescue =
            wait.rescue.map(|it| format!(r#"$JS.API.META.RESCUE {{"quorum_needed":{it}}}"#));
        let removals = bodies.iter().map(|body| format!("$JS.API.SERVER.REMOVE {body}"));
        let requests: Vec<_> = rescue.into_iter().chain(removals).collect();
        format!(
            "waiting for {}, since other members may have lost entries. Start what is missing, or give \
             up all that only it has: in the system account, each until it is answered, request {}",
            servers.join(" and "),
            requests.join(", then ")
        )
    }

    fn names_path(&self) -> PathBuf {
        self.ctx.system_dir().join(NAMES)
    }

    /// Blocks.
    pub(super) fn load_names(&self) {
        let saved = self.ctx.hub.env.fs().read(&self.names_path()).unwrap_or_default();
        self.names.store(Arc::new(json::from_slice(&saved).unwrap_or_default()));
    }

    /// Saves the names if a member's is new. Blocks.
    fn save_names(&self, members: &[PeerId]) {
        let names: Vec<_> = members.iter().filter_map(|id| self.name(*id)).collect();
        let saved = self.names.load();
        if names.iter().any(|name| !saved.contains(name)) {
            // Without the file, a server is named by its id.
            let _ =
                self.ctx.hub.env.fs().replace(&self.names_path(), &json::compact(&names), 0o600);
            self.names.store(Arc::new(names));
        }
    }

    /// Logs each wait once, however many groups share it. Never returns.
    pub(super) async fn report_waits(self: &Arc<Self>) {
        let mut logged = Vec::new();
        loop {
            self.ctx.hub.env.clock().sleep(CHECK_EVERY).await;
            let cluster = self.clone();
            let check = move || cluster.log_new_waits(logged);
            logged = self.ctx.tasks.blocking(check).await.unwrap_or_default();
        }
    }

    /// Returns the present waits. Blocks.
    fn log_new_waits(&self, logged: Vec<Wait>) -> Vec<Wait> {
        let members = self.node.meta_group().map(|group| group.peers()).unwrap_or_default();
        self.save_names(&members);
        let mut waits: Vec<Wait> = Vec::new();
        if !members.iter().any(|id| self.is_away(*id)) {
            return waits;
        }
        let mut told: SortedSet<PeerId> = SortedSet::new();
        let groups = self.node.groups.all();
        // The meta group comes first, since its requests end the other waits for those servers, too.
        let (meta, others): (Vec<_>, Vec<_>) = groups.iter().partition(|group| group.name == META);
        for group in meta.into_iter().chain(others) {
            let Some(wait) = self.wait_of(group) else { continue };
            if !wait.away.iter().all(|id| told.contains(id)) {
                told.extend(wait.away.iter().copied());
                if !logged.iter().any(|old| old.away == wait.away && old.rescue >= wait.rescue) {
                    let (name, text) = (&group.name, self.describe(&wait));
                    self.ctx.hub.log.warn(format_args!("RAFT [{name}] No leader: {text}"));
                }
                waits.push(wait);
            }
        }
        waits
    }
}
