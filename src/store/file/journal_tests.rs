use super::tests::{SECOND_NS, STATE, disk, open, open_logged, ring, rings, sync_log};
use super::*;
use crate::base::fs::{CrashFs, Fault};
use crate::config::jetstream::StoreCipher;
use crate::model::{Pending, SequencePair};
use crate::store::consumer::changes::Message;
use crate::store::file::consumers;
use crate::store::redo::tests::replayed;

const FOLDER: &str = "/js/S/obs/C";
const JOURNAL: &str = "/js/S/obs/C/o.log";

/// The state with `pending` messages that wait, after `acked` acknowledgements.
fn state(pending: u64, acked: u64) -> ConsumerState {
    let at = |seq| SequencePair { consumer_seq: seq, stream_seq: seq };
    let entry = |seq| (seq, Pending { sequence: seq, timestamp: 9 * SECOND_NS });
    ConsumerState {
        selected_seq: 0,
        delivered: at(acked + pending),
        ack_floor: at(acked),
        pending: (acked + 1..=acked + pending).map(entry).collect(),
        redelivered: [(acked + pending, 2)].into(),
    }
}

/// The changes from `state(pending, seq - 1)` to `state(pending, seq)`.
fn ack(pending: u64, seq: u64) -> Changes {
    let at = |seq| SequencePair { consumer_seq: seq, stream_seq: seq };
    let waits = |seq, redelivered| {
        let pending = Some(Pending { sequence: seq, timestamp: 9 * SECOND_NS });
        Message { seq, pending, redelivered }
    };
    let acked = Message { seq, pending: None, redelivered: 0 };
    let messages = vec![acked, waits(seq + pending - 1, 0), waits(seq + pending, 2)];
    Changes { delivered: at(seq + pending), ack_floor: at(seq), messages }
}

fn replace_state(store: &mut FileConsumerStore, state: &ConsumerState) -> Result<(), StoreError> {
    store.change(&mut |core| core.force_update(state))?;
    store.flush()
}

/// A consumer with `state(pending, acked)`, whose state file has no acknowledgement.
fn running(fs: &CrashFs, keys: Option<&KeyRing>, pending: u64, acked: u64) -> FileConsumerStore {
    let mut store = open_logged(fs, keys).unwrap();
    replace_state(&mut store, &state(pending, 0)).unwrap();
    (1..=acked).for_each(|seq| store.append(&ack(pending, seq)).unwrap());
    sync_log(&store).unwrap();
    store
}

/// Leaves such a consumer with its journal in a file, as a start does after a kill.
fn made(fs: &CrashFs, keys: Option<&KeyRing>, pending: u64, acked: u64) {
    running(fs, keys, pending, acked);
    replayed(fs.clone());
}

/// The state that a server finds. The `store` commands must find the same.
fn found(fs: &CrashFs, keys: Option<&KeyRing>) -> ConsumerState {
    replayed(fs.clone());
    let looked_at = consumers::consumer(fs, Path::new(FOLDER), "S", "C", keys).state.unwrap();
    assert_eq!(open(fs, keys).unwrap().core().unwrap().state(), &looked_at);
    looked_at
}

/// The acknowledgements in a state that there was.
fn acked(fs: &CrashFs, keys: Option<&KeyRing>) -> u64 {
    let found = found(fs, keys);
    assert_eq!(found, state(3, found.ack_floor.stream_seq));
    found.ack_floor.stream_seq
}

fn in_state_file(fs: &CrashFs) -> ConsumerState {
    codec::decode_file(&fs.read(Path::new(STATE)).unwrap()).unwrap()
}

fn len(fs: &CrashFs, path: &str) -> u64 {
    fs.metadata(Path::new(path)).map_or(0, |metadata| metadata.len)
}

#[test]
fn the_bytes_of_an_acknowledgement_do_not_grow_with_the_state() {
    for pending in [1_000, 10_000] {
        let fs = disk();
        made(&fs, None, pending, 1_000);
        assert!((1_000..1_000 * 80).contains(&len(&fs, JOURNAL)));
        assert_eq!(found(&fs.kill(), None), state(pending, 1_000));
    }
}

#[test]
fn the_state_file_is_whole_after_a_stop() {
    let fs = disk();
    let mut store = running(&fs, None, 2_000, 4);
    assert_eq!((in_state_file(&fs), store.foldable()), (state(2_000, 0), None));
    store.stop().unwrap();
    assert_eq!((in_state_file(&fs), len(&fs, JOURNAL)), (state(2_000, 4), 0));
}

#[test]
fn a_step_back_outlasts_a_power_cut() {
    let fs = disk();
    let mut store = running(&fs, None, 3, 3);
    store.save(&state(3, 0)).and_then(|()| sync_log(&store)).unwrap();
    assert!((0..8).all(|seed| acked(&fs.crash(seed), None) == 0));
}

#[test]
fn a_crash_at_any_operation_loses_nothing_that_was_synced() {
    for keys in rings() {
        let keys = keys.as_ref();
        // Returns the last acknowledgement that was synced.
        let act = |fs: &CrashFs| {
            let Ok(mut store) = open_logged(fs, keys) else { return 3 };
            let write = |seq: &u64| match seq {
                7 => store.append(&ack(3, 7)).and_then(|()| store.flush()).is_ok(),
                _ => store.append(&ack(3, *seq)).and_then(|()| sync_log(&store)).is_ok(),
            };
            (4..=10).take_while(write).last().unwrap_or(3)
        };
        for n in 1.. {
            let fs = disk();
            made(&fs, keys, 3, 3);
            fs.fail_at(n, Fault::Freeze);
            let written = act(&fs);
            assert!((written..=written + 1).contains(&acked(&fs.kill(), keys)), "{n}");
            for after in (0..6).map(|seed| fs.crash(seed)) {
                assert!((written..=written + 1).contains(&acked(&after, keys)), "{n}");
            }
            if written == 10 {
                break;
            }
        }
    }
}

#[test]
fn changes_that_were_not_written_are_written_with_the_next() {
    for fault in [Fault::Io, Fault::NoSpace] {
        // The write and the sync.
        for n in 1..=2 {
            let fs = disk();
            let mut store = running(&fs, None, 3, 3);
            fs.fail_at(n, fault);
            assert!(store.append(&ack(3, 4)).and_then(|()| sync_log(&store)).is_err(), "{n}");
            (5..=6).for_each(|seq| store.append(&ack(3, seq)).unwrap());
            sync_log(&store).unwrap();
            assert_eq!(acked(&fs.crash(n), None), 6);
        }
    }
}

#[test]
fn a_journal_does_not_apply_to_a_state_that_another_server_wrote() {
    // The first of these is the state on which the journal began.
    for seq in [0, 1, 2, 9] {
        let fs = disk();
        made(&fs, None, 3, 4);
        fs.write(Path::new(STATE), &codec::encode(&state(3, seq), 9 * SECOND_NS), 0).unwrap();
        assert_eq!((acked(&fs, None), len(&fs, JOURNAL)), (seq, 0));
    }
}

#[test]
fn a_damaged_journal_leaves_an_earlier_state() {
    for keys in rings() {
        let (fs, keys) = (disk(), keys.as_ref());
        made(&fs, keys, 3, 4);
        for at in 0..len(&fs, JOURNAL) {
            let (cut, flipped) = (fs.kill(), fs.kill());
            cut.truncate(Path::new(JOURNAL), at).unwrap();
            flipped.flip_bit(Path::new(JOURNAL), at * 8 + at % 8).unwrap();
            assert!(acked(&cut, keys) < 4 && acked(&flipped, keys) == acked(&cut, keys), "{at}");
        }
    }
}

#[test]
fn a_journal_is_sealed_and_outlasts_a_change_of_the_key() {
    let new = ring("new", "k", StoreCipher::Aes);
    for old in rings() {
        for n in 1.. {
            let fs = disk();
            made(&fs, old.as_ref(), 3, 4);
            let (file, plain) = (fs.read(Path::new(JOURNAL)).unwrap(), ack(3, 4).encode());
            assert_eq!(file.windows(plain.len()).any(|bytes| bytes == plain), old.is_none());
            fs.fail_at(n, Fault::Freeze);
            let is_done = open(&fs, new.as_ref()).is_ok();
            let after = fs.crash(n);
            let store = open(&after, new.as_ref()).unwrap();
            assert_eq!(store.core().unwrap().state(), &state(3, 4), "{n}");
            assert_eq!(len(&after, JOURNAL), 0, "nothing is left under the old key");
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_journal_goes_on_after_a_restart_and_after_its_torn_end() {
    let fs = disk();
    made(&fs, None, 3, 4);
    fs.truncate(Path::new(JOURNAL), len(&fs, JOURNAL) - 1).unwrap();
    let damage = || consumers::consumer(&fs, Path::new(FOLDER), "S", "C", None).journal_damage;
    assert!(damage().is_some());
    let mut store = open_logged(&fs, None).unwrap();
    store.save(&state(3, 6)).and_then(|()| sync_log(&store)).unwrap();
    assert_eq!((in_state_file(&fs), acked(&fs.crash(1), None)), (state(3, 0), 6));
    store.stop().unwrap();
    assert_eq!(damage(), None);
}

#[test]
fn a_journal_goes_on_if_there_is_no_room_for_a_fold() {
    let fs = disk();
    let mut store = running(&fs, None, 3, 3);
    store.append(&ack(3, 4)).unwrap();
    fs.fail_at(2, Fault::NoSpace);
    assert!(store.flush().is_err());
    assert!((0..8).all(|seed| acked(&fs.crash(seed), None) == 4));
    store.append(&ack(3, 5)).and_then(|()| sync_log(&store)).unwrap();
    assert_eq!((in_state_file(&fs), acked(&fs.kill(), None)), (state(3, 0), 5));
}

#[test]
fn a_journal_that_was_folded_is_no_damage() {
    let fs = disk();
    made(&fs, None, 3, 4);
    let journal = fs.read(Path::new(JOURNAL)).unwrap();
    open(&fs, None).unwrap().flush().unwrap();
    fs.write(Path::new(JOURNAL), &journal, 0).unwrap();
    assert_eq!(consumers::consumer(&fs, Path::new(FOLDER), "S", "C", None).journal_damage, None);
    assert_eq!(acked(&fs, None), 4);
}

#[test]
fn a_journal_without_its_state_file_is_damage() {
    let fs = disk();
    made(&fs, None, 3, 4);
    fs.remove_file(&Path::new(FOLDER).join("o.dat")).unwrap();
    let found = consumers::consumer(&fs, Path::new(FOLDER), "S", "C", None).state;
    assert!(matches!(found, Err(consumers::ConsumerError::File(e)) if e.is_not_found()));
}
