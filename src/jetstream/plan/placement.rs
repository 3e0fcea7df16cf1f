//! Which servers get a stream. Go: `selectPeerGroup`.

use super::assignment::{RaftGroup, StreamAssignment};
use super::loads::Load;
use super::peers::{Peer, PeerCapacity, Peers};
use super::table::Table;
use crate::base::Rng;
use crate::base::sorted::{Sort as _, SortedSet};
use crate::jetstream::common::requester::Requester;
use crate::jetstream::errors::{self, ApiError};
use crate::model::{StorageType, StreamConfig};
use crate::raft::wire::PeerId;

/// Servers with this tag get no streams.
const EXCLUDED: &str = "!jetstream";

/// Why servers were passed over.
#[derive(Debug, Default)]
struct Rejections {
    offline: bool,
    excluded: bool,
    storage: bool,
    unique: bool,
    misc: bool,
    no_jetstream: bool,
    missing: SortedSet<String>,
    forbidden: SortedSet<String>,
}

impl Rejections {
    /// The reasons as an error description.
    fn text(&self) -> String {
        let mut text = "no suitable peers for placement".to_owned();
        for (is_so, reason) in [
            (self.offline, "peer offline"),
            (self.excluded, "exclude tag set"),
            (self.storage, "insufficient storage"),
            (self.unique, "server tag not unique"),
            (self.misc, "miscellaneous issue"),
            (self.no_jetstream, "jetstream not enabled in cluster"),
        ] {
            if is_so {
                text += ", ";
                text += reason;
            }
        }
        for (tags, reason) in
            [(&self.missing, "tags not matched"), (&self.forbidden, "tags excluded")]
        {
            if !tags.is_empty() {
                let tags: Vec<_> = tags.iter().map(|tag| format!("'{tag}'")).collect();
                text += &format!(", {reason} [{}]", tags.join(", "));
            }
        }
        text
    }
}

/// The inputs of a placement.
pub struct Placer<'a> {
    /// All servers.
    pub peers: &'a Peers,
    /// The members of the meta group.
    pub members: &'a [PeerId],
    /// Members that seem to be down. A server that crashed only counts as offline after minutes.
    pub unreachable: &'a [PeerId],
    /// All streams.
    pub table: &'a Table,
    /// The maximum number of replicated groups per server; 0 means unlimited.
    pub ha_assets_max: i64,
    /// A tag prefix. The servers of a stream must have distinct tags with this prefix.
    pub unique_tag: &'a str,
}

/// A server that could have a stream.
struct Candidate {
    id: PeerId,
    offline: bool,
    unreachable: bool,
    free: u64,
    load: Load,
}

impl Placer<'_> {
    /// The servers for a new stream: in the cluster that it names, else in that of the client, else
    /// in another one near it.
    ///
    /// # Errors
    /// If too few servers qualify.
    pub fn group(
        &self,
        client: &Requester,
        config: &StreamConfig,
        rng: &mut Rng,
    ) -> Result<RaftGroup, ApiError> {
        let named = config.placement.as_ref().map(|placement| placement.cluster.as_str());
        let named = named.filter(|cluster| !cluster.is_empty());
        let clusters: Vec<&str> = match named {
            Some(named) => vec![named],
            None => client.clusters().collect(),
        };
        let mut reasons = Rejections::default();
        for cluster in clusters {
            if let Some(peers) = self.choose(cluster, config, &[], &[], &mut reasons, rng) {
                let mut group = RaftGroup {
                    name: group_name('S', peers.len(), config.storage, rng),
                    peers,
                    store: config.storage,
                    cluster: cluster.to_owned(),
                    ..RaftGroup::default()
                };
                self.prefer(&mut group, rng);
                return Ok(group);
            }
        }
        Err(errors::cluster_no_peers(reasons.text()))
    }

    /// Extends a stream's `existing` peers to its replica count.
    ///
    /// # Errors
    /// If too few servers qualify.
    pub fn grow(
        &self,
        cluster: &str,
        config: &StreamConfig,
        existing: &[String],
        ignored: &[String],
        rng: &mut Rng,
    ) -> Result<Vec<String>, ApiError> {
        let mut reasons = Rejections::default();
        self.choose(cluster, config, existing, ignored, &mut reasons, rng)
            .ok_or_else(|| errors::cluster_no_peers(reasons.text()))
    }

    /// Checks that a quorum of a stream's servers can reserve what an update adds to `max_bytes`.
    /// An assigned size counts against the servers even if they refuse it.
    ///
    /// # Errors
    /// If too few have room.
    pub fn check_growth(
        &self,
        stream: &StreamAssignment,
        new: &StreamConfig,
    ) -> Result<(), ApiError> {
        let more = new.max_bytes.max(0) - stream.config.max_bytes.max(0);
        let Ok(more @ 1..) = u64::try_from(more) else { return Ok(()) };
        let in_files = new.storage == StorageType::File;
        let lacks_room = |peer: &&String| {
            let reserved = self.table.load(peer).reserved(new.storage);
            let room = self.peers.find(peer).and_then(|peer| peer.room);
            // As on the server itself, only reservations count.
            room.is_some_and(|room| {
                PeerCapacity { used: (0, 0), ..room }.free(in_files, reserved) < more
            })
        };
        let peers = stream.group.target().0;
        match (
            peers.iter().filter(lacks_room).count() <= peers.len().saturating_sub(1) / 2,
            in_files,
        ) {
            (true, _) => Ok(()),
            (false, true) => Err(errors::STORAGE_RESOURCES_EXCEEDED),
            (false, false) => Err(errors::MEMORY_RESOURCES_EXCEEDED),
        }
    }

    /// Whether a server may join no further group.
    pub fn is_full(&self, peer: &String) -> bool {
        !self.has_room_for(peer, 1)
    }

    /// Whether `max_ha_assets` lets a server join so many more groups. Groups count where they are
    /// heading, so that a burst of requests to scale cannot pass the limit.
    pub fn has_room_for(&self, peer: &String, more: usize) -> bool {
        let Ok(max @ 1..) = usize::try_from(self.ha_assets_max) else { return true };
        let targets = self.table.groups().map(|group| group.target().0);
        targets.filter(|peers| peers.len() > 1 && peers.contains(peer)).count() + more <= max
    }

    /// Checks that the servers which a group of `before` gains as replicas have room for `more`
    /// groups. The server of a single copy is one of them.
    ///
    /// # Errors
    /// If one has not.
    pub fn check_scaling(
        &self,
        before: &[String],
        after: &[String],
        more: usize,
    ) -> Result<(), ApiError> {
        let mut gained = after.iter().filter(|peer| before.len() == 1 || !before.contains(peer));
        match after.len() <= before.len() || gained.all(|peer| self.has_room_for(peer, more)) {
            true => Ok(()),
            false => Err(errors::INSUFFICIENT_RESOURCES),
        }
    }

    /// Whether a server seems to be down, so that others are to be preferred.
    pub fn is_unreachable(&self, peer: &str) -> bool {
        self.unreachable.iter().any(|id| id.0 == peer.as_bytes())
    }

    /// Picks the first leader: one that is up, if any is.
    pub fn prefer(&self, group: &mut RaftGroup, rng: &mut Rng) {
        let is_up = |peer: &&String| {
            self.peers.find(peer).is_some_and(|peer| !peer.offline) && !self.is_unreachable(peer)
        };
        let up: Vec<_> = group.peers.iter().filter(is_up).collect();
        let all = if up.is_empty() { group.peers.iter().collect() } else { up };
        if !all.is_empty() {
            group.preferred = all[rng.below(all.len() as u64) as usize].clone();
        }
    }

    fn choose(
        &self,
        cluster: &str,
        config: &StreamConfig,
        existing: &[String],
        ignored: &[String],
        reasons: &mut Rejections,
        rng: &mut Rng,
    ) -> Option<Vec<String>> {
        let wanted = usize::try_from(config.num_replicas).unwrap_or(1).max(1);
        if existing.len() >= wanted {
            return Some(existing[..wanted].to_vec());
        }
        let tags = config.placement.as_ref().map_or(&[][..], |placement| &placement.tags);
        let named = tags.iter().any(|tag| tag.trim_start_matches('!').starts_with(self.unique_tag));
        let unique = Some(self.unique_tag).filter(|tag| !tag.is_empty() && !named);
        let mut taken = SortedSet::new();
        let of = |peer: &Peer| {
            let tag = unique.and_then(|prefix| peer.tags.iter().find(|t| t.starts_with(prefix)));
            tag.cloned()
        };
        for peer in existing.iter().filter_map(|peer| PeerId::decode(peer.as_bytes())) {
            taken.extend(self.peers.get(peer).and_then(|peer| of(&peer)));
        }
        let mut members = self.members.to_vec();
        shuffle(&mut members, rng);
        // A server that is up gets its unique tag before one that is not.
        members.order_by_cached_key(|id| {
            (self.peers.get(*id).is_none_or(|peer| peer.offline), self.unreachable.contains(id))
        });
        let mut found = Vec::new();
        for id in members {
            let own = id.to_string();
            let Some(peer) = self.peers.get(id) else {
                reasons.misc = true;
                continue;
            };
            if peer.cluster != cluster {
                continue;
            }
            let Some(room) = peer.room else {
                reasons.offline = true;
                continue;
            };
            if ignored.contains(&own) || existing.contains(&own) {
                continue;
            }
            if peer.tags.iter().any(|tag| tag == EXCLUDED) {
                reasons.excluded = true;
                continue;
            }
            if !matches(&peer.tags, tags, reasons) {
                continue;
            }
            let load = self.table.load(&own);
            let free =
                room.free(config.storage == StorageType::File, load.reserved(config.storage));
            if u64::try_from(config.max_bytes).is_ok_and(|bytes| bytes > free) {
                reasons.storage = true;
                continue;
            }
            if wanted > 1 && self.is_full(&own) {
                reasons.misc = true;
                continue;
            }
            if unique.is_some() && !of(&peer).is_some_and(|tag| taken.insert(tag)) {
                reasons.unique = true;
                continue;
            }
            let unreachable = self.unreachable.contains(&id);
            found.push(Candidate { id, offline: peer.offline, unreachable, free, load });
        }
        let up = found.iter().filter(|one| !one.offline).count() + existing.len();
        let missing = wanted - existing.len();
        if found.len() < missing || up < wanted / 2 + 1 {
            reasons.no_jetstream |= self.members.is_empty();
            reasons.offline |= found.len() >= missing;
            return None;
        }
        found.order_by_key(|one| (std::cmp::Reverse(one.free), one.load.streams));
        if wanted > 1 {
            found.order_by_key(|one| one.load.replicated);
        }
        found.order_by_key(|one| (one.offline, one.unreachable));
        let new = found.iter().take(missing).map(|one| one.id.to_string());
        Some(existing.iter().cloned().chain(new).collect())
    }
}

/// Whether a server has all tags that are asked for, and none that is forbidden.
fn matches(tags: &[String], wanted: &[String], reasons: &mut Rejections) -> bool {
    for want in wanted {
        let (tag, forbidden) = match want.strip_prefix('!') {
            Some(tag) => (tag, true),
            None => (&**want, false),
        };
        let has = tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
        if has == forbidden {
            let list = if forbidden { &mut reasons.forbidden } else { &mut reasons.missing };
            list.insert(tag.to_owned());
            return false;
        }
    }
    true
}

/// Names a new group: `S-R3F-` and eight letters.
pub fn group_name(kind: char, replicas: usize, storage: StorageType, rng: &mut Rng) -> String {
    let storage = if storage == StorageType::File { 'F' } else { 'M' };
    format!("{kind}-R{replicas}{storage}-{}", rng.letters(8))
}

/// Brings a list into a random order.
pub fn shuffle<T>(list: &mut [T], rng: &mut Rng) {
    for at in (1..list.len()).rev() {
        list.swap(at, rng.below(at as u64 + 1) as usize);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Placement;

    fn peers(count: usize) -> (Peers, Vec<PeerId>) {
        let mut peers = Peers::new(Peer { name: "s0".to_owned(), ..Peer::default() });
        for n in 0..count {
            let statsz = format!(
                r#"{{"server":{{"name":"s{n}","cluster":"C","tags":["az:{}","n{n}"],"jetstream":true}},"statsz":{{"jetstream":{{"config":{{"max_storage":100}},"stats":{{}}}}}}}}"#,
                n % 3
            );
            peers.record_statsz(statsz.as_bytes(), "");
        }
        let ids = (0..count).map(|n| PeerId::of_server(&format!("s{n}"))).collect();
        (peers, ids)
    }

    fn place(unique_tag: &str, replicas: i64, tags: &[&str], bytes: i64) -> Result<usize, String> {
        let (peers, members) = peers(6);
        let table = Table::default();
        let placer = Placer {
            peers: &peers,
            members: &members,
            unreachable: &[],
            table: &table,
            ha_assets_max: 0,
            unique_tag,
        };
        let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
        let config = StreamConfig {
            num_replicas: replicas,
            max_bytes: bytes,
            placement: Some(Placement { tags, ..Placement::default() }),
            ..StreamConfig::default()
        };
        let client = Requester::of_account("A", "C");
        let group = placer.group(&client, &config, &mut Rng::from_seed(1));
        group.map(|group| group.peers.len()).map_err(|e| e.description.into_owned())
    }

    #[test]
    fn servers_are_chosen_by_what_is_asked_for() {
        assert_eq!(place("", 5, &[], -1), Ok(5));
        assert_eq!(place("az:", 3, &[], -1), Ok(3));
        assert_eq!(place("", 1, &["n4", "!az:0"], 100), Ok(1));
        let failed = |text: &str| Err(format!("no suitable peers for placement, {text}"));
        assert_eq!(place("az:", 4, &[], -1), failed("server tag not unique"));
        assert_eq!(place("", 1, &[], 101), failed("insufficient storage"));
        assert_eq!(place("", 1, &["x"], -1), failed("tags not matched ['x']"));
    }
}
