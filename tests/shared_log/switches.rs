//! Import, fence and export, with the folders that upstream's servers wrote (`scripts/golden-raft`).

use super::Machine;
use nats_server::base::fs::{Fault, Fs, OsFs};
use nats_server::model::StorageType;
use nats_server::raft::log::{Layout, Log, LogError, Opened, Options, SharedLog};
use std::path::Path;

const GROUPS: &str = "/SYS/_js_";
const HISTORY: &str = "/SYS/_js_/_meta_/history.idx";

impl Machine {
    fn of_upstream(set: &str) -> Self {
        let machine = Self { always_synced: true, ..Self::default() };
        let root = nats_testkit::root().join("conformance/golden/raft").join(set);
        nats_server::base::fs::copy_tree(&OsFs, &root, &machine.fs, Path::new(GROUPS)).unwrap();
        machine.fs.write(Path::new(HISTORY), b"a history", 0).unwrap();
        machine.fs.sync_tree(Path::new("/")).unwrap();
        machine
    }

    fn with_layout<R>(
        &self,
        work: impl FnOnce(&Layout<'_>) -> Result<R, LogError>,
    ) -> Result<R, LogError> {
        let (env, boot) = (&self.env(), self.boot());
        work(&Layout {
            env,
            store: Path::new("/"),
            dir: "/SYS".into(),
            boot,
            keys: &|owner| self.keys(owner),
            warn: &|_| (),
        })
    }

    fn start_and_stop(&self) -> Result<usize, LogError> {
        self.with_layout(|layout| layout.export(&layout.open_shared(self.always_synced)?))
    }

    fn folder(&self, name: &str) -> Opened {
        self.with_layout(|layout| layout.restore_folders()).unwrap();
        let options = Options { boot: self.boot(), keys: self.keys(name), ..Options::default() };
        Log::open(&self.env(), &Path::new(GROUPS).join(name), &options, 0).unwrap()
    }

    /// All that the groups would start with.
    fn describe(&self) -> Vec<String> {
        self.with_layout(|layout| layout.restore_folders()).unwrap();
        let of = |dir: &Path| {
            let Opened { mut log, saved, snapshot, .. } =
                self.folder(dir.file_name().unwrap().to_str().unwrap());
            let indexes = saved.terms.base().index + 1..=saved.terms.last().index;
            let entries: Vec<_> =
                indexes.map(|index| log.load(index).unwrap().bytes().clone()).collect();
            format!(
                "{:?}",
                (dir, saved.term, saved.vote, saved.peers, saved.doubtful, snapshot, entries)
            )
        };
        let history = self.fs.read_to_string(Path::new(HISTORY)).unwrap();
        self.fs
            .read_dir(Path::new(GROUPS))
            .unwrap()
            .iter()
            .map(|dir| of(dir))
            .chain([history])
            .collect()
    }
}

#[test]
fn a_crash_at_any_step_of_an_import_and_export_changes_no_log() {
    for (set, fault, step) in [("killed", Fault::Freeze, 1), ("stopped", Fault::NoSpace, 17)] {
        let original = Machine::of_upstream(set);
        let (expected, whole) = (original.killed().describe(), original.killed());
        assert_eq!(whole.start_and_stop().unwrap(), 3);
        for at in (1..=whole.fs.operations() + 1).step_by(step) {
            let machine = original.killed();
            machine.fs.fail_at(at, fault);
            let _ = machine.start_and_stop();
            for (which, after) in (at..).zip([machine.killed(), machine.after_power_cut(at)]) {
                // Either a server or the command comes next.
                if which % 4 == 0 {
                    after.start_and_stop().unwrap();
                }
                assert_eq!(after.describe(), expected, "{set}, operation {at}");
            }
        }
        assert_eq!(whole.fs.read_dir(Path::new("/SYS")).unwrap(), [Path::new(GROUPS)]);
    }
}

#[test]
fn the_fence_says_what_to_do_and_its_removal_loses_nothing() {
    let machine = Machine { secrets: ["key", ""], ..Machine::of_upstream("killed") };
    let expected = machine.killed().describe();
    machine.with_layout(|layout| layout.open_shared(true)).unwrap();
    assert!(
        machine.fs.read_to_string(Path::new(GROUPS)).unwrap().contains("nats-server store export")
    );
    machine.fs.remove_file(Path::new(GROUPS)).unwrap();
    assert_eq!(machine.describe(), expected);
}

#[test]
fn a_vote_and_the_doubt_after_a_power_cut_outlast_every_switch() {
    let machine = Machine::of_upstream("killed");
    let wal = machine.with_layout(|layout| layout.open_shared(false)).unwrap();
    SharedLog::open(&wal, "_meta_", StorageType::File).unwrap().log.save_vote(9, None).unwrap();
    wal.sync().unwrap();
    for (after, may_have_lost_entries) in
        [(machine.killed(), false), (machine.after_power_cut(1), true)]
    {
        after.start_and_stop().unwrap();
        after.start_and_stop().unwrap();
        let saved = after.folder("_meta_").saved;
        assert_eq!(
            (saved.term, saved.doubtful, saved.forgot_term),
            (9, may_have_lost_entries, false)
        );
    }
}

#[test]
fn a_folder_that_cannot_be_imported_is_kept() {
    let machine = Machine::of_upstream("killed");
    machine.fs.write(&Path::new(GROUPS).join("_meta_/meta.inf"), b"no JSON", 0).unwrap();
    let wal = machine.with_layout(|layout| layout.open_shared(true)).unwrap();
    machine.with_layout(|layout| Ok(layout.tidy_up()?)).unwrap();
    assert!(matches!(SharedLog::open(&wal, "_meta_", StorageType::File), Err(LogError::NoPeers)));
    assert!(machine.has_on_disk("no JSON"));
}

#[test]
fn a_fence_without_its_log_is_not_exported() {
    let machine = Machine::of_upstream("killed");
    machine.with_layout(|layout| layout.open_shared(true)).unwrap();
    machine.fs.remove_dir_all(Path::new("/SYS/_wal_")).unwrap();
    let exported = machine.with_layout(|layout| layout.restore_folders());
    assert!(matches!(exported, Err(LogError::NoSharedLog(_))));
    machine.start_and_stop().unwrap();
}

#[test]
fn a_vote_that_damage_may_have_taken_stays_lost_after_an_export() {
    let machine = Machine::of_upstream("killed");
    // The file of such a log ends with its records.
    let wal = machine.with_layout(|layout| layout.open_shared(false)).unwrap();
    let mut log = SharedLog::open(&wal, "_meta_", StorageType::File).unwrap().log;
    let segment = machine.fs.read_dir(Path::new("/SYS/_wal_")).unwrap().remove(0);
    let end = machine.fs.metadata(&segment).unwrap().len;
    log.save_vote(9, None).unwrap();
    wal.close().unwrap();
    machine.fs.flip_bit(&segment, 8 * end).unwrap();
    assert!(machine.folder("_meta_").saved.forgot_vote);
}
