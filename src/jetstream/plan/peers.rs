//! The known servers, learned from the statistics they publish in the system account.

use super::assignment::RaftGroup;
use super::extensions::SERVER_KEY;
use crate::base::json;
use crate::base::sorted::SortedMap;
use crate::raft::wire::PeerId;
use serde::Deserialize;
use std::time::Duration;

/// A server that publishes no statistics for so long is offline.
const SILENCE_MAX: Duration = Duration::from_secs(150);

/// The capability bit of servers that follow `cluster_traffic`.
const OWN_TRAFFIC: u64 = 4;

/// The key in a server's metadata that tells this program from upstream's. As a stream's leader, such a server
/// stamps messages with their limits.
pub const STAMPS_KEY: &str = "_nats.stamps";
/// The key in the metadata of a server that takes part in [deletions in two steps](super::deletion).
pub const DELETIONS_KEY: &str = "_nats.deletions";

/// A server.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: String,
    /// Its cluster.
    pub cluster: String,
    /// Its JetStream domain.
    pub domain: String,
    /// Tags for placement.
    pub tags: Vec<String>,
    /// Whether it has JetStream.
    pub jetstream: bool,
    /// The server has shut down, or has fallen silent.
    pub offline: bool,
    /// The server's limits and usage; `None` until it has reported them.
    pub room: Option<PeerCapacity>,
    /// Time since its last statistics.
    pub silence: Duration,
    /// The server announced its shutdown, so late statistics do not mark it online again.
    pub has_left: bool,
    /// The server is older than 2.15, and knows no desired state.
    pub is_legacy: bool,
    /// The server listens for Raft traffic only in the system account, as those before 2.11 do.
    pub needs_system_traffic: bool,
    /// The extensions that it runs, separated by commas.
    pub extensions: String,
    /// The server is this program, and not upstream's: it has the [`STAMPS_KEY`].
    pub is_ours: bool,
    /// See [`DELETIONS_KEY`].
    pub confirms_deletions: bool,
}

impl Peer {
    /// Whether it runs all of these extensions.
    pub fn runs(&self, names: &[&str]) -> bool {
        names.iter().all(|name| self.extensions.split(',').any(|own| own == *name))
    }
}

/// A server's storage limits and usage.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerCapacity {
    /// Bytes that streams may take in memory and in files.
    pub max: (i64, i64),
    /// Bytes in use.
    pub used: (u64, u64),
}

impl PeerCapacity {
    /// Bytes that are neither used nor `reserved`.
    pub fn free(&self, in_files: bool, reserved: u64) -> u64 {
        let (max, used) =
            if in_files { (self.max.1, self.used.1) } else { (self.max.0, self.used.0) };
        u64::try_from(max).unwrap_or(0).saturating_sub(used.max(reserved))
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Message {
    server: Server,
    statsz: Statsz,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Server {
    name: String,
    id: String,
    ver: String,
    cluster: String,
    domain: String,
    tags: Vec<String>,
    jetstream: bool,
    flags: u64,
    metadata: SortedMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Statsz {
    jetstream: Option<JetStream>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct JetStream {
    config: Option<Config>,
    stats: Option<Stats>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    max_memory: i64,
    max_storage: i64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stats {
    memory: u64,
    storage: u64,
}

/// All known servers.
#[derive(Clone, Debug)]
pub struct Peers(SortedMap<PeerId, Peer>);

impl Peers {
    /// Creates the set with only this server.
    pub fn new(own: Peer) -> Self {
        let all = SortedMap::from([(PeerId::of_server(&own.name), own)]);
        Self(all)
    }

    /// Records a server's statistics. Returns whether the server is new, back online, or reports
    /// its limits for the first time.
    pub fn record_statsz(&mut self, message: &[u8], domain: &str) -> bool {
        let Ok(Message { server, statsz }) = json::from_slice(message) else { return false };
        let same = domain.is_empty() || server.domain.is_empty() || server.domain == domain;
        if server.name.is_empty() || !same {
            return false;
        }
        let room = statsz.jetstream.and_then(|jetstream| {
            let (config, stats) = (jetstream.config?, jetstream.stats?);
            Some(PeerCapacity {
                max: (config.max_memory, config.max_storage),
                used: (stats.memory, stats.storage),
            })
        });
        let mut version = server.ver.split('.').map_while(|part| part.parse::<u32>().ok());
        let peer = Peer {
            is_legacy: version.next().zip(version.next()).is_some_and(|version| version < (2, 15)),
            needs_system_traffic: server.jetstream && server.flags & OWN_TRAFFIC == 0,
            extensions: server.metadata.get(SERVER_KEY).cloned().unwrap_or_default(),
            is_ours: server.metadata.contains_key(STAMPS_KEY),
            confirms_deletions: server.metadata.contains_key(DELETIONS_KEY),
            id: server.id,
            cluster: server.cluster,
            domain: server.domain,
            tags: server.tags,
            jetstream: server.jetstream,
            room,
            name: server.name,
            ..Peer::default()
        };
        let (id, all) = (PeerId::of_server(&peer.name), &mut self.0);
        let before = all.get(&id).filter(|before| before.id == peer.id);
        if before.is_some_and(|before| before.has_left) {
            return false;
        }
        let has_changed = before
            .is_none_or(|before| before.offline || before.room.is_none() && peer.room.is_some());
        all.insert(id, peer);
        has_changed
    }

    /// How many servers there are, and how many of them have JetStream.
    pub fn counts(&self) -> (usize, usize) {
        let peers = &self.0;
        (peers.len(), peers.values().filter(|peer| peer.jetstream).count())
    }

    /// The servers that listen for Raft traffic only in the system account.
    pub fn needing_system_traffic(&self) -> Vec<PeerId> {
        let peers = &self.0;
        peers.iter().filter(|(_, peer)| peer.needs_system_traffic).map(|(id, _)| *id).collect()
    }

    /// Whether a server with JetStream, other than `own`, lacks one of these extensions.
    pub fn any_without(&self, own: PeerId, names: &[&str]) -> bool {
        self.0.iter().any(|(id, peer)| *id != own && peer.jetstream && !peer.runs(names))
    }

    /// Sets this server's limits and usage.
    pub fn set_capacity(&mut self, id: PeerId, room: PeerCapacity) {
        if let Some(peer) = self.0.get_mut(&id) {
            peer.room = Some(room);
        }
    }

    /// Marks a server offline after its shutdown or lame duck event.
    pub fn left(&mut self, message: &[u8]) {
        let Ok(server) = json::from_slice::<Server>(message) else { return };
        if let Some(peer) = self.0.get_mut(&PeerId::of_server(&server.name))
            && (peer.id == server.id || server.id.is_empty())
        {
            (peer.offline, peer.has_left) = (true, true);
        }
    }

    /// Lets time pass, so that servers which were killed or cut off become offline.
    pub fn age(&mut self, by: Duration) {
        for peer in self.0.values_mut() {
            peer.silence += by;
            peer.offline |= peer.silence > SILENCE_MAX;
        }
    }

    /// Looks up a server by the peer id in an assignment.
    pub fn find(&self, peer: &str) -> Option<Peer> {
        self.get(PeerId::decode(peer.as_bytes())?)
    }

    /// A server.
    pub fn get(&self, id: PeerId) -> Option<Peer> {
        self.0.get(&id).cloned()
    }

    /// Whether a server runs an extension; `None` while nothing is known of it.
    pub fn runs(&self, id: PeerId, name: &str) -> Option<bool> {
        self.0.get(&id).map(|peer| peer.runs(&[name]))
    }

    /// Whether a server is known to be this program, and not upstream's.
    pub fn is_ours(&self, id: PeerId) -> bool {
        self.0.get(&id).is_some_and(|peer| peer.is_ours)
    }

    /// The name of a server, if it is known.
    pub fn name(&self, id: PeerId) -> Option<String> {
        self.0.get(&id).map(|peer| peer.name.clone())
    }

    /// All servers.
    pub fn all(&self) -> Vec<(PeerId, Peer)> {
        self.0.iter().map(|(id, peer)| (*id, peer.clone())).collect()
    }

    /// The same, without copies.
    pub fn iter(&self) -> impl Iterator<Item = (PeerId, &Peer)> {
        self.0.iter().map(|(id, peer)| (*id, peer))
    }

    /// Whether none of these servers is up.
    pub fn all_offline<'a>(&self, peers: impl IntoIterator<Item = &'a String>) -> bool {
        let known = &self.0;
        let is_off = |peer: &String| {
            let id = PeerId::decode(peer.as_bytes());
            id.and_then(|id| known.get(&id)).is_some_and(|peer| peer.offline)
        };
        let mut peers = peers.into_iter().peekable();
        peers.peek().is_some() && peers.all(is_off)
    }

    /// Whether a server before 2.15 has a part in changing a stream's peers: as one of them, or as
    /// the meta leader.
    pub fn has_legacy(&self, stream: &RaftGroup, meta_leader: Option<PeerId>) -> bool {
        let mut servers = stream.involved();
        servers.extend(meta_leader.map(|id| id.to_string()));
        servers.iter().filter_map(|peer| self.find(peer)).any(|peer| peer.is_legacy)
    }

    /// The ids of all servers.
    pub fn ids(&self) -> impl Iterator<Item = PeerId> {
        self.0.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_come_and_go() {
        let mut peers = Peers::new(Peer { name: "own".to_owned(), ..Peer::default() });
        let statsz = br#"{"server":{"name":"b","id":"NB","cluster":"C","jetstream":true},"statsz":{"jetstream":{"config":{"max_storage":100},"stats":{"storage":10,"reserved_storage":30}}}}"#;
        assert!(peers.record_statsz(statsz, "") && !peers.record_statsz(statsz, ""));
        let id = PeerId::of_server("b");
        assert_eq!(peers.get(id).unwrap().room.unwrap().free(true, 30), 70);
        let all = [String::from_utf8(id.0.to_vec()).unwrap()];
        assert!(!peers.all_offline(&all));
        peers.left(br#"{"name":"b","id":"NB"}"#);
        assert!(!peers.record_statsz(statsz, "") && peers.all_offline(&all));
        assert!(
            peers.record_statsz(br#"{"server":{"name":"b","id":"NC"}}"#, "")
                && !peers.all_offline(&all)
        );
        peers.age(2 * SILENCE_MAX);
        assert!(peers.all_offline(&all));
        assert!(!peers.record_statsz(b"{", "") && !peers.all_offline(&[]));
    }
}
