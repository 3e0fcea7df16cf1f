//! Checks the wire messages against their byte layouts.

use super::*;
use bytes::Bytes;

const PEER: PeerId = PeerId(*b"yrzKKRBu");

/// Encodes little-endian `u64`s.
fn numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

#[test]
fn beats() {
    let beat = Beat { from: PEER, groups: vec![QuietGroup { name: "S", term: 3, index: 258 }] };
    let bytes = [b"yrzKKRBu", &numbers(&[3, 258])[..], b"\x01\0\0\0S"].concat();
    assert_eq!(beat.encode(), bytes);
    assert_eq!(Beat::decode(&bytes), Some(beat));
    assert!((9..bytes.len()).all(|len| Beat::decode(&bytes[..len]).is_none()));
}

#[test]
fn votes() {
    let request = VoteRequest { term: 3, last_term: 2, last_index: 258, candidate: PEER };
    let bytes = [&numbers(&[3, 2, 258])[..], b"yrzKKRBu"].concat();
    assert_eq!((request.encode(), VoteRequest::decode(&bytes)), (bytes, Some(request)));

    let response = VoteResponse { term: 3, peer: PEER, granted: true, empty: true };
    let bytes = b"\x03\0\0\0\0\0\0\0yrzKKRBu\x03";
    assert_eq!(response.encode(), bytes);
    assert_eq!(VoteResponse::decode(bytes), Some(response));
}

#[test]
fn answers() {
    let response = AppendEntryResponse { term: 1, index: 7, peer: PEER, success: true };
    let bytes = [&numbers(&[1, 7])[..], b"yrzKKRBu\x01"].concat();
    assert_eq!((response.encode(), AppendEntryResponse::decode(&bytes)), (bytes, Some(response)));
}

#[test]
fn members() {
    let extension = Extension::NotExtended;
    let state = PeerState { size: 3, peers: vec![PEER], extension };
    let bytes = b"\x03\0\0\0\x01\0\0\0yrzKKRBu\x02\0";
    assert_eq!(state.encode(), bytes);
    assert_eq!(PeerState::decode(bytes).as_ref(), Some(&state));
    // Old servers leave the extension out.
    let short = PeerState::decode(&bytes[..16]).unwrap();
    assert_eq!(short, PeerState { extension: Extension::Undetermined, ..state });
}

#[test]
fn append_entries() {
    let header = Header {
        leader: Some(PEER),
        term: 4,
        commit: 1,
        prev_term: 2,
        prev_index: 3,
        leader_term: 0,
    };
    let head = [b"yrzKKRBu", &numbers(&[4, 1, 2, 3])[..]].concat();
    let entries = b"\x02\0\x04\0\0\0\x00abc\x09\0\0\0\x03yrzKKRBu";
    let mut batch = Batch::default();
    assert!(batch.push(EntryKind::Normal, &[b"a", b"bc"]));
    assert!(batch.push(EntryKind::AddPeer, &[&PEER.0]));
    let sealed = batch.seal(header);
    assert_eq!(sealed.bytes(), &[&head[..], entries, b"\0"].concat());
    let read = AppendEntry::decode(sealed.bytes().clone()).unwrap();
    assert_eq!((&read, read.index(), read.len()), (&sealed, 4, 2));
    let data: Vec<_> = read.entries().map(|entry| (entry.kind, entry.data)).collect();
    assert_eq!(data, [(EntryKind::Normal, &b"abc"[..]), (EntryKind::AddPeer, &PEER.0)]);

    // Sent again by the leader of term 300.
    let again = read.encode_for_catch_up(300);
    assert_eq!(again, [&head[..], entries, b"\xac\x02"].concat());
    let again = AppendEntry::decode(again).unwrap();
    assert_eq!((again.header.term, again.header.sender_term()), (4, 300));
    // Servers before 2.11 write nothing behind the entries.
    let old = AppendEntry::decode(Bytes::from([&head[..], entries].concat())).unwrap();
    assert_eq!((old.header, old.header.sender_term()), (header, 4));

    let heartbeat = AppendEntry::heartbeat(header);
    assert_eq!(heartbeat.bytes(), &[&head[..], b"\0\0\0"].concat());
}
