//! The messages between members.

use bytes::Bytes;
use nats_server::base::Rng;
use nats_server::raft::wire::{
    AppendEntry, AppendEntryResponse, Batch, DecodeError, EntryKind, Header, PeerState,
    VoteResponse,
};

use super::node::{NATS0, NATS1, message};

crate::cases! {
    "server/raft_test.go",
    library append_entries_have_limits => ["TestNRGAppendEntryEncode"],
    library damaged_append_entries_are_refused => ["TestNRGAppendEntryDecode", "TestNRGAppendEntryDecodeTruncatedEntryLength"],
    library damaged_members_are_refused => ["TestNRGPeerStateDecodeTruncated"],
    library answers_of_other_lengths_are_refused => ["TestNRGMalformedAppendEntryResponse"],
    library votes_have_two_flags => ["TestNRGVoteResponseEncoding"],
}

fn header() -> Header {
    message((NATS0, 1, 0), (0, 0)).header
}

fn full() -> Batch {
    let mut batch = Batch::default();
    while batch.push(EntryKind::Normal, &[]) {}
    batch
}

fn append_entries_have_limits() {
    crate::exercises!("raft_wire", "message|append entry");
    // Nobody as the leader is eight zeros; a peer always has eight bytes.
    let nobody = AppendEntry::heartbeat(Header { leader: None, ..header() });
    assert_eq!(nobody.bytes()[..8], [0; 8]);
    assert_eq!(AppendEntry::decode(nobody.bytes().clone()).unwrap(), nobody);
    assert_eq!(AppendEntry::heartbeat(header()).bytes()[..8], NATS0.0);
    assert_eq!(full().len(), 65_535);
}

fn damaged_append_entries_are_refused() {
    let sound = full().seal(header());
    let bytes = sound.bytes();
    assert_eq!(AppendEntry::decode(bytes.clone()).unwrap().entries().count(), 65_535);
    assert_eq!(AppendEntry::decode(bytes.slice(..bytes.len() - 1025)), Err(DecodeError));
    let mut rng = Rng::from_seed(1);
    for _ in 0..100 {
        let mut damaged = bytes.to_vec();
        let at = 42 + rng.below(damaged.len() as u64 - 42) as usize;
        if damaged[at] != 0 {
            damaged[at] = 0;
            assert_eq!(AppendEntry::decode(damaged.into()), Err(DecodeError));
        }
    }
    // The length of the first entry is cut in two.
    let one = message((NATS0, 1, 0), (0, 0));
    assert_eq!(AppendEntry::decode(one.bytes().slice(..42 + 2)), Err(DecodeError));
}

fn damaged_members_are_refused() {
    crate::exercises!("raft_wire", "message|peer state");
    let peers = PeerState { size: 2, peers: vec![NATS0, NATS1], ..Default::default() };
    assert_eq!(PeerState::decode(&peers.encode()), Some(peers));
    // One member is announced, and three bytes of it follow.
    let cut = [1u32.to_le_bytes(), 1u32.to_le_bytes()].concat();
    assert_eq!(PeerState::decode(&[&cut[..], b"abc"].concat()), None);
}

fn answers_of_other_lengths_are_refused() {
    crate::exercises!("raft_wire", "message|append entry response");
    for bytes in [&b""[..], &[1, 2, 3], &[0; 24], &[0; 26]] {
        assert_eq!(AppendEntryResponse::decode(bytes), None);
    }
    assert!(AppendEntryResponse::decode(&[0; 25]).is_some());
}

fn votes_have_two_flags() {
    crate::exercises!("raft_wire", "message|vote response");
    for flags in 0..4 {
        let (granted, empty) = (flags & 1 != 0, flags & 2 != 0);
        let vote = VoteResponse { term: 1, peer: NATS0, granted, empty };
        let bytes = Bytes::from(vote.encode());
        assert_eq!(bytes[16], flags);
        assert_eq!(VoteResponse::decode(&bytes), Some(vote));
    }
}
