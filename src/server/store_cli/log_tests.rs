//! Tests what `store check` says about consumers' states and Raft logs.

use super::tests::{machine, store};
use super::*;
use crate::model::{ConsumerState, FileConsumerInfo, FileStreamInfo, SequencePair};
use crate::raft::log::{self, Layout, Log};
use crate::raft::wire::{PeerId, PeerState};
use crate::store::file::consumer_store::{FileConsumerStore, Place};
use std::path::PathBuf;

const SYSTEM: &str = "/data/jetstream/$SYS";

/// Checks that a flipped bit in the middle of a file is reported, and stays.
fn finds_damage_in(env: &Env, path: &Path, word: &str) {
    let (status, out) = store(env, &["check", "/data"]);
    assert_eq!(status, SOUND, "{out}");
    let sound = env.fs().read(path).unwrap();
    let mut damaged = sound.clone();
    damaged[sound.len() / 2] ^= 1;
    env.fs().write(path, &damaged, 0).unwrap();
    // The files are no longer being written to.
    env.clock().step_wall(10_000_000_000);
    let (status, out) = store(env, &["check", "/data"]);
    assert!(status == DAMAGED && out.contains("DAMAGE") && out.contains(word), "{out}");
    assert_eq!(store(env, &["check", "/data", "--json"]).0, DAMAGED);
    assert_eq!(env.fs().read(path).unwrap(), damaged);
    env.fs().write(path, &sound, 0).unwrap();
}

fn files(env: &Env, dir: &str) -> Vec<PathBuf> {
    env.fs().read_dir(Path::new(dir)).unwrap()
}

#[test]
fn a_consumers_state_and_journal_are_checked() {
    let env = machine("stopped", &[]);
    let stream_dir = &files(&env, "/data/jetstream/$G/streams")[0];
    let (fs, entropy) = (env.shared_fs(), Box::new(|_: &mut [u8]| {}));
    let log = crate::store::redo::tests::start_in(&env).unwrap();
    let place = Place { fs, stream_dir, keys: None, entropy, log: Some(&log) };
    let info = FileConsumerInfo { name: "NEW".into(), ..Default::default() };
    let mut consumer = FileConsumerStore::open(place, &info).unwrap();
    for seq in 1..5 {
        let delivered = SequencePair { consumer_seq: seq, stream_seq: seq };
        consumer.save(&ConsumerState { delivered, ..Default::default() }).unwrap();
    }
    log.replay(stream_dir).unwrap();
    for file in ["o.dat", "o.log"] {
        finds_damage_in(&env, &stream_dir.join("obs/NEW").join(file), file);
    }
}

#[test]
fn raft_logs_are_checked_in_both_layouts() {
    let (env, group) = (machine("", &[]), Path::new(SYSTEM).join("_js_/_meta_"));
    let peers = PeerState { size: 1, peers: vec![PeerId::of_server("n1")], ..Default::default() };
    Log::create(&env, &group, FileStreamInfo::default(), &peers, &log::Options::default(), 0)
        .unwrap();
    finds_damage_in(&env, &group.join("trust.idx"), "trust.idx");
    finds_damage_in(&env, &group.join("meta.inf"), "_meta_");

    let layout = Layout {
        env: &env,
        store: Path::new("/data/jetstream"),
        dir: SYSTEM.into(),
        boot: None,
        keys: &|_| None,
        warn: &|_| {},
    };
    // No zeros follow the records of such a log.
    let wal = layout.open_shared(false).unwrap();
    wal.append(wal.find("_meta_").unwrap(), 1, &[7; 10_000]).unwrap();
    wal.close().unwrap();
    layout.tidy_up().unwrap();
    let segments = files(&env, &format!("{SYSTEM}/_wal_"));
    finds_damage_in(&env, &segments[0], "does not match its checksum");
    segments.iter().for_each(|path| env.fs().remove_file(path).unwrap());
    assert_eq!(store(&env, &["check", SYSTEM]).0, DAMAGED);
}
