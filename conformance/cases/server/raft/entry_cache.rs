//! The cache of recent entries holds nothing that the log has dropped or replaced.

use nats_server::jetstream::group::EntryCache;
use nats_server::raft::core::Source;
use nats_server::raft::wire::{AppendEntry, EntryKind};

use super::node::{NATS0, NATS1, Node, SELF, entry, heartbeat, message, snapshot};

crate::cases! {
    "server/raft_test.go",
    library a_new_entry_replaces_cached_ones => ["TestNRGPendingAppendEntryCacheInvalidation"],
    library truncated_with_the_log => ["TestNRGTruncateWALClearsPendingAppendEntryCache"],
    library emptied_with_the_log => ["TestNRGResetWALClearsPendingAppendEntryCache"],
    library a_snapshot_drops_what_it_covers => ["TestNRGInstallSnapshotClearsPendingAppendEntryCache"],
    library a_snapshot_of_another_log_drops_all => ["TestNRGCatchupFromSnapshotClearsPendingAppendEntryCache"],
}

/// A member whose actions pass through a cache, as in a server.
struct Follower {
    node: Node,
    cache: EntryCache,
}

impl Follower {
    /// With `count` uncommitted entries of term 1.
    fn with(count: u64, data: &[u8]) -> Self {
        let mut follower =
            Self { node: Node::among(&[NATS0, NATS1]), cache: EntryCache::default() };
        for before in 0..count {
            let next = entry((NATS0, 1, 0), (before.min(1), before), EntryKind::Normal, data);
            follower.receive(Source::Live, &next);
        }
        follower
    }

    fn receive(&mut self, source: Source, entry: &AppendEntry) {
        self.node.deliver(source, entry);
        self.node.take().iter().for_each(|action| self.cache.apply(action));
    }

    /// Catches up with a leader of term 2, whose snapshot ends at this term and index.
    fn install(&mut self, end: (u64, u64)) {
        let leader = (NATS1, 2, 100);
        self.receive(Source::Live, &heartbeat(leader, (2, 100)));
        let inbox = Source::CatchUp(self.node.inbox());
        self.receive(inbox, &snapshot(leader, end, &[SELF, NATS0, NATS1], b"state"));
        assert_eq!(self.node.core.commit(), end.1);
    }

    /// The indexes in the cache. Each entry must be the log's.
    fn cached(&self) -> Vec<u64> {
        let indexes: Vec<u64> = (0..200).filter(|&index| self.cache.get(index).is_some()).collect();
        for &index in &indexes {
            let [cached, logged] = [self.cache.get(index), self.node.log.get(&index)];
            assert!(cached.map(AppendEntry::bytes) == logged.map(AppendEntry::bytes), "{index}");
        }
        indexes
    }
}

fn a_new_entry_replaces_cached_ones() {
    // Eight of these entries fill the cache.
    let data = vec![0; 1_000_000];
    for (count, before, after) in
        [(2, 2, &[1, 2][..]), (8, 8, &[1, 2]), (9, 8, &[2]), (12, 8, &[2])]
    {
        let mut follower = Follower::with(count, &data);
        assert_eq!(follower.cached().len(), before);
        follower.receive(Source::Live, &entry((NATS1, 2, 1), (1, 1), EntryKind::Normal, &data));
        assert_eq!(follower.cached(), after);
        assert_eq!(follower.cache.get(2).unwrap().header.leader, Some(NATS1));
    }
}

fn truncated_with_the_log() {
    let mut follower = Follower::with(3, b"old");
    assert_eq!(follower.cached(), [1, 2, 3]);
    follower.receive(Source::Live, &message((NATS1, 2, 0), (1, 1)));
    assert_eq!((follower.node.last(), follower.cached()), ((2, 2), vec![1, 2]));
}

fn emptied_with_the_log() {
    let mut follower = Follower::with(3, b"old");
    assert_eq!(follower.cached(), [1, 2, 3]);
    follower.receive(Source::Live, &message((NATS1, 2, 0), (0, 0)));
    assert_eq!((follower.node.last(), follower.cached()), ((2, 1), vec![1]));
}

fn a_snapshot_drops_what_it_covers() {
    for (index, rest) in [(3, vec![]), (2, vec![3])] {
        let mut follower = Follower::with(3, b"old");
        assert_eq!(follower.cached(), [1, 2, 3]);
        follower.install((1, index));
        assert_eq!(follower.cached(), rest);
    }
}

fn a_snapshot_of_another_log_drops_all() {
    for index in [100, 2] {
        let mut follower = Follower::with(3, b"old");
        assert_eq!(follower.cached(), [1, 2, 3]);
        follower.install((2, index));
        assert_eq!((follower.node.last(), follower.cached()), ((2, index), vec![]));
    }
}
