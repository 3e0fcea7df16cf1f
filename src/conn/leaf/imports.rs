//! Agrees with the other side on the imports that both apply (`broker::links::shared`).
//!
//! The soliciting side proposes each import of the connection's account whose exporting account
//! has an open way to the same hub. The hub answers with those that it has, too.

use super::Leaf;
use crate::auth::users::SubjectPermission;
use crate::base::Mono;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::broker::links::ImportId;
use crate::config::accounts::{Import, ImportKind, ImportedSubjects};
use crate::wire::server_info::Notice;
use crate::wire::subject::{collide, subset_match};
use std::sync::Arc;
use std::time::Duration;

/// The reply subjects of relayed requests.
const RESPONSES: &[u8] = b"_R_.>";

/// Most bytes of an id in a notice. Twice that is left for the rest of the line.
const ID_BYTES: usize = "18446744073709551615,".len();

/// What a change of the list costs for each subscription and import.
const COST_EACH: Duration = Duration::from_micros(50);
/// So many changes in a row need not wait.
const FREE_CHANGES: u32 = 16;

/// The state of the agreement. Only the connection's reader changes it.
#[derive(Debug, Default)]
pub(super) struct Agreement {
    /// The ids, in the hub's names, that the peer has sent last.
    heard: SortedSet<ImportId>,
    /// Those that this side has sent last.
    told: SortedSet<ImportId>,
    /// The subjects of shared service imports, whose interest the peer does not get.
    withheld: Vec<Vec<u8>>,
    /// When the cost of the peer's changes has passed.
    paid_until: Mono,
}

impl Leaf {
    /// Takes the peer's list. Returns how long to wait before reading on: a change recounts all
    /// subscriptions of the connection, so a peer that keeps sending changes is slowed.
    pub(super) fn hear_imports(&self, ids: SortedSet<ImportId>) -> Duration {
        let now = self.ctx.hub.env.clock().now();
        if self.ctl().imports.heard == ids {
            return Duration::ZERO;
        }
        let subs = self.subs.all();
        let units = subs.iter().map(|(_, sub)| 1 + (sub.subject().len() + sub.queue().len()) / 256);
        let work = units.sum::<usize>() + self.account().imports().len();
        let cost = COST_EACH.saturating_mul(u32::try_from(work).unwrap_or(u32::MAX));
        let paid_until = {
            let state = &mut self.ctl().imports;
            (state.heard, state.paid_until) = (ids, state.paid_until.max(now).after(cost));
            state.paid_until
        };
        self.share_imports();
        paid_until.since(now.after(cost.saturating_mul(FREE_CHANGES)))
    }

    /// Makes the connections whose accounts import from this one's look at their imports again.
    pub(super) fn review_importers(&self) {
        let name = &self.account().name;
        for other in self.siblings() {
            if other.account().imports().iter().any(|import| import.account == *name) {
                other.review();
            }
        }
    }

    /// Brings the agreement up to date with the account's imports and the peer's last notice.
    pub(super) fn share_imports(&self) {
        let (account, heard) = (self.account(), self.ctl().imports.heard.clone());
        let imports = account.imports();
        let mut own = self.candidates(&imports, &heard);
        own.truncate((self.ctx.hub.peer_line_max() / ID_BYTES).saturating_sub(2));
        let told: SortedSet<_> = own.iter().map(|(id, _)| *id).collect();
        if std::mem::replace(&mut self.ctl().imports.told, told.clone()) != told {
            self.notify(Notice::Imports(told.iter().map(|id| id.0).collect()));
        }
        let shared = || own.iter().filter(|(id, _)| heard.contains(id)).map(|(_, import)| *import);
        let ids: SortedSet<_> =
            shared().map(|import| ImportId::new(import, &import.account)).collect();
        if **self.shared_imports.load() == ids {
            return;
        }
        self.shared_imports.store(Arc::new(ids));
        account.recount_imported(self.subs.all().iter().map(|(_, sub)| sub));
        let services = shared().filter(|import| matches!(import.kind, ImportKind::Service { .. }));
        let withheld = services.filter_map(|import| ImportedSubjects::new(import).ok());
        let withheld: Vec<_> = withheld.map(|subjects| subjects.here.into_bytes()).collect();
        let (before, interest) = {
            let mut ctl = self.ctl();
            (std::mem::replace(&mut ctl.imports.withheld, withheld.clone()), ctl.interest.clone())
        };
        if let Some(interest) = interest {
            interest.withhold_instead(&before, &withheld);
        }
    }

    /// The imports to tell the peer of, with their ids in the hub's names.
    fn candidates<'a>(
        &self,
        imports: &'a [Import],
        heard: &SortedSet<ImportId>,
    ) -> Vec<(ImportId, &'a Import)> {
        if imports.is_empty() || !self.takes_notices() {
            return Vec::new();
        }
        if self.remote.is_none() {
            if heard.is_empty() || !self.shows_all_interest() {
                return Vec::new();
            }
            let all = imports.iter().map(|import| (ImportId::new(import, &import.account), import));
            return all.filter(|(id, _)| heard.contains(id)).collect();
        }
        let ways = self.siblings().into_iter().filter(|way| way.shows_all_interest());
        let ways = ways.map(|way| (way.account().name.clone(), way));
        let ways: SortedMap<_, _> = ways.collect();
        let propose = |import: &'a Import| {
            let way = ways.get(&import.account).filter(|way| way.carries(import))?;
            let exporter = way.ctl().remote_account.clone();
            Some((ImportId::new(import, &exporter), import))
        };
        imports.iter().filter_map(propose).collect()
    }

    /// The other open connections that this server has made to the same hub or cluster of hubs.
    fn siblings(&self) -> Vec<Arc<Self>> {
        let is_sibling = |other: &Arc<Self>| {
            other.remote.is_some()
                && other.lid() != self.lid()
                && other.takes_notices()
                && other.endpoint.closing().is_none()
                && other.endpoint.origin() == self.endpoint.origin()
                && other.kind() == self.kind()
        };
        let leafs = self.ctx.leafs.iter().filter(|_| self.remote.is_some() && self.takes_notices());
        leafs.flat_map(|leafs| leafs.all()).filter(is_sibling).collect()
    }

    /// Whether all messages of an import from this connection's account cross it, in both directions.
    fn carries(&self, import: &Import) -> bool {
        let Ok(ImportedSubjects { there, .. }) = ImportedSubjects::new(import) else {
            return false;
        };
        // Streams make an exception of JetStream's subjects message by message.
        let is_stream = matches!(import.kind, ImportKind::Stream { .. });
        let permissions = if is_stream { &self.inbound } else { &self.permissions }.load_full();
        let is_open = |subject: &[u8]| {
            let listed = permissions.iter().map(|permissions| permissions.listed());
            let mut sides =
                listed.flat_map(|listed| listed.publish.iter().chain(&listed.subscribe));
            sides.all(|side| allows_all(side, subject))
        };
        is_open(there.as_bytes()) && (is_stream || is_open(RESPONSES))
    }

    /// Whether both sides see all interest in this connection's account, and may follow it.
    fn shows_all_interest(&self) -> bool {
        let Some(own) = &self.remote else { return !self.ctl().isolated };
        // Hubs do not learn of each other's interest.
        let remotes = &self.ctx.settings.load().options.leafnode.remotes;
        let hubs =
            remotes.iter().filter(|it| !it.disabled && it.local_account == own.local_account);
        let is_only_hub = own.hub || hubs.filter(|it| !it.hub).count() == 1;
        let ctl = self.ctl();
        is_only_hub && !own.request_isolation && !ctl.isolated && !ctl.has_queue_permissions
    }
}

/// Whether `side` allows every subject that `pattern` matches.
fn allows_all(side: &SubjectPermission, pattern: &[u8]) -> bool {
    let covers = |entry: &String| subset_match(pattern, entry.as_bytes());
    side.allow.as_ref().is_none_or(|allow| allow.iter().any(covers))
        && !side.deny.iter().any(|entry| collide(entry.as_bytes(), pattern))
}
