//! Tests what only the memory store does. `store::model_tests` covers what all stores have in
//! common.

use super::*;
use crate::base::duration::GoDuration;
use crate::base::long_step;
use crate::model::{SimpleState, StorageType};
use crate::store::stream::{Expired, Filter, StreamStore};

const SECOND_NS: i64 = 1_000_000_000;

fn store(config: StreamConfig) -> MemoryStore {
    let config = StreamConfig { storage: StorageType::Memory, ..config };
    MemoryStore::new(&Env::simulated(1), &config).unwrap()
}

fn effects(store: &mut MemoryStore) -> Effects {
    let mut effects = Effects::default();
    store.take_effects(&mut effects);
    effects
}

#[test]
fn old_messages_make_room_and_are_named() {
    let mut store = store(StreamConfig { max_msgs_per_subject: 1, ..StreamConfig::default() });
    let message = NewMessage { subject: b"a", payload: b"x", ..NewMessage::default() };
    store.store(message, 1).unwrap();
    store.store(message, 2).unwrap();
    let effects = effects(&mut store);
    assert_eq!((effects.messages, effects.bytes), (1, 18));
    assert!(effects.removed().eq([(1, &b"a"[..])]));
    let state = SimpleState { messages: 1, first_seq: 2, last_seq: 2 };
    assert_eq!(store.filtered_state(0, Filter::of(b"a")).unwrap(), state);
}

#[test]
fn messages_that_never_expire_are_passed_once() {
    let mut store =
        store(StreamConfig { max_age: GoDuration(10 * SECOND_NS), ..StreamConfig::default() });
    let never = NewMessage { subject: b"a", ttl_s: -1, ..NewMessage::default() };
    let message = NewMessage { ttl_s: 0, ..never };
    for time_ns in 0..5 {
        store.store(never, time_ns).unwrap();
    }
    store.store(message, SECOND_NS).unwrap();
    assert_eq!(store.expire(0).unwrap(), Some(11 * SECOND_NS));
    assert_eq!(store.aged_seq, 6);
    assert_eq!(store.expire(11 * SECOND_NS).unwrap(), None);
    assert!(effects(&mut store).removed().eq([(6, &b"a"[..])]));
    // A message with a time in the future is checked again later.
    store.store(message, 12 * SECOND_NS).unwrap();
    assert_eq!(store.expire(12 * SECOND_NS).unwrap(), Some(22 * SECOND_NS));
    assert_eq!(store.fast_state().messages, 6);
}

#[test]
fn the_owner_is_asked_again_after_a_while() {
    let config = StreamConfig {
        storage: StorageType::Memory,
        max_age: GoDuration(SECOND_NS),
        subject_delete_marker_ttl: GoDuration(SECOND_NS),
        ..StreamConfig::default()
    };
    let mut store = store(config.clone());
    for subject in [&b"a"[..], b"b", b"a"] {
        store.store(NewMessage { subject, ..NewMessage::default() }, 0).unwrap();
    }
    let expired = |seq, subject: &[u8], marker| Expired { seq, subject: subject.into(), marker };
    let all = [expired(1, b"a", false), expired(2, b"b", true), expired(3, b"a", true)];
    assert_eq!(store.expire(SECOND_NS).unwrap(), Some(3 * SECOND_NS));
    assert_eq!(effects(&mut store).expired, all);
    assert_eq!(store.expire(2 * SECOND_NS).unwrap(), Some(3 * SECOND_NS));
    assert_eq!(effects(&mut store).expired, []);
    store.remove(1).unwrap();
    assert_eq!(store.expire(3 * SECOND_NS).unwrap(), Some(5 * SECOND_NS));
    assert_eq!(effects(&mut store).expired, all[1..]);
    // With delete markers off, the store removes the proposed messages itself.
    let config = StreamConfig { subject_delete_marker_ttl: GoDuration(0), ..config };
    store.update_config(&config, 3 * SECOND_NS).unwrap();
    assert_eq!(store.fast_state().messages, 0);
}

#[test]
fn a_lasting_key_among_hot_ones_takes_little_memory() {
    const KEYS: i64 = 100;
    let mut store = store(StreamConfig { max_msgs_per_subject: 1, ..StreamConfig::default() });
    let counted = allocation_counter::measure(|| {
        for key in 0..KEYS {
            let lasting = format!("lasting.{key}");
            for subject in std::iter::repeat_n("hot", 511).chain([&lasting[..]]) {
                let message = NewMessage { subject: subject.as_bytes(), ..NewMessage::default() };
                store.store(message, 1).unwrap();
            }
            effects(&mut store);
        }
    });
    assert!(counted.bytes_current < KEYS * 2000, "{counted:?}");
}

#[test]
fn queries_follow_few_links_of_long_subjects() {
    let mut store = store(StreamConfig::default());
    for subject in [&b"s.a"[..], b"s.b"].repeat(5000) {
        store.store(NewMessage { subject, ..NewMessage::default() }, 1).unwrap();
    }
    let ((), work) = long_step::measure(|| {
        assert_eq!(store.num_pending(5001, Filter::of(b"s.>"), false).unwrap().0, 5000);
        assert_eq!(store.num_pending(11, Filter::of(b"*.a"), false).unwrap().0, 4995);
        assert_eq!(store.num_pending(9991, Filter::of(b"*.a"), false).unwrap().0, 5);
        assert_eq!(store.multi_last_seqs(Filter::of(b"s.*"), 5000, 0).unwrap(), [4999, 5000]);
    });
    assert!(work < 200, "{work}");
}

#[test]
fn the_footprint_follows_the_messages() {
    let mut store = store(StreamConfig::default());
    let empty = store.footprint();
    for n in 0..10_000 {
        let subject = format!("a.{n}");
        store.store(NewMessage { subject: subject.as_bytes(), ..Default::default() }, 1).unwrap();
    }
    let full = store.footprint();
    assert!(full as u64 > 10 * store.bytes(), "{full}");
    (1..=10_000).filter(|seq| seq % 100 > 0).for_each(|seq| _ = store.remove(seq).unwrap());
    assert!(store.footprint() < full / 20, "{}", store.footprint());
    store.compact(10_000).unwrap();
    store.remove(10_000).unwrap();
    assert_eq!(store.messages.footprint(), 0);
    store.purge().unwrap();
    assert_eq!(store.footprint(), empty);
}
