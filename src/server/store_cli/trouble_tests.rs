//! Tests stores that are being changed, are not readable for everybody, or lack the files that
//! describe their messages.

use super::tests::{check_json, machine, store};
use super::*;
use crate::base::fs::{File, Fs, Metadata, OpenMode};
use serde_json::Value;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

const STREAMS: &str = "/data/jetstream/$G/streams";

fn in_streams(path: &str) -> PathBuf {
    Path::new(STREAMS).join(path)
}

/// A disk that simulates a permission error on one folder, or a running server's writes.
#[derive(Debug)]
struct Troubled {
    disk: Env,
    closed: PathBuf,
    /// A file that does not exist yet, and how often reading it still fails.
    late: (PathBuf, AtomicU32),
    /// When every file was last changed.
    changed_ns: i64,
    /// A folder that a server removes, and how many more accesses to anything in it come before.
    doomed: (PathBuf, AtomicU32),
}

impl Troubled {
    fn new(disk: Env) -> Self {
        let late = (PathBuf::new(), AtomicU32::new(0));
        let doomed = ("/none".into(), AtomicU32::new(0));
        Self { disk, closed: "/none".into(), late, changed_ns: 0, doomed }
    }

    fn count_access(&self, path: &Path) {
        let (folder, accesses) = &self.doomed;
        if path.starts_with(folder) && accesses.fetch_sub(1, Ordering::Relaxed) == 0 {
            self.disk.fs().remove_dir_all(folder).unwrap();
        }
    }

    fn env(self) -> Env {
        Env::simulated_on(1, Arc::new(self))
    }

    fn look(&self, path: &Path) -> io::Result<()> {
        if path.starts_with(&self.closed) && path != self.closed {
            return Err(ErrorKind::PermissionDenied.into());
        }
        let less = |looks: u32| looks.checked_sub(1);
        let (file, looks) = &self.late;
        if path == file && looks.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less).is_ok() {
            return Err(ErrorKind::NotFound.into());
        }
        Ok(())
    }
}

impl Fs for Troubled {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        self.count_access(path);
        self.look(path)?;
        self.disk.fs().open(path, mode)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.count_access(path);
        if path.starts_with(&self.closed) && path != self.closed {
            return Err(ErrorKind::PermissionDenied.into());
        }
        let metadata = self.disk.fs().metadata(path)?;
        Ok(Metadata { modified_ns: self.changed_ns, ..metadata })
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.count_access(path);
        if path.starts_with(&self.closed) {
            return Err(ErrorKind::PermissionDenied.into());
        }
        self.disk.fs().read_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.fs().create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.fs().rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.fs().remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.fs().remove_dir(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.fs().remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.fs().sync_dir(path)
    }
}

fn names(streams: &[Value]) -> Vec<&str> {
    streams.iter().map(|stream| stream["name"].as_str().unwrap()).collect()
}

#[test]
fn a_closed_folder_hides_nothing_else_and_is_no_damage() {
    let all = check_json(&machine("stopped", &[]), "/data").1;
    for (closed, left) in [
        ("ORDERS", all.len()),
        ("ORDERS/obs", all.len()),
        ("ORDERS/obs/busy", all.len()),
        ("ORDERS/msgs", all.len()),
    ] {
        let mut disk = Troubled::new(machine("stopped", &[]));
        disk.closed = in_streams(closed);
        let env = disk.env();
        let (status, streams) = check_json(&env, "/data");
        assert_eq!((status, streams.len()), (UNREADABLE, left), "{closed}");
        let (_, text) = store(&env, &["check", "/data"]);
        assert!(text.contains("Unreadable: ") && !text.contains("DAMAGE"), "{closed}: {text}");
        assert!(text.contains("permission denied"), "{closed}: {text}");
        let others = |streams: &[Value]| -> Vec<Value> {
            streams.iter().filter(|stream| stream["name"] != "ORDERS").cloned().collect()
        };
        assert_eq!(others(&streams), others(&all), "{closed}");
    }
}

#[test]
fn an_account_that_is_closed_is_told_beside_the_others() {
    let disk = machine("stopped", &[]);
    let other = Path::new("/data/jetstream/OTHER/streams");
    disk.fs().create_dir_all(other).unwrap();
    for closed in [Path::new("/data/jetstream/OTHER"), other] {
        let mut troubled = Troubled::new(disk.clone());
        troubled.closed = closed.to_owned();
        let env = troubled.env();
        let (status, out) = store(&env, &["check", "--json", "/data"]);
        let document: Value = serde_json::from_str(&out).unwrap();
        assert_eq!((status, document["streams"].as_array().unwrap().len()), (UNREADABLE, 9));
        let expected = serde_json::json!([{ "folder": closed, "error": "permission denied" }]);
        assert_eq!(document["unreadable"], expected);
        let (_, text) = store(&env, &["check", "/data"]);
        let line = format!("Unreadable: {}: permission denied\n", closed.display());
        assert!(text.starts_with(&line), "{text}");
    }
}

/// A disk where every file was changed just now.
fn busy(disk: Env) -> Troubled {
    let changed_ns = disk.clock().wall_ns() + 3_600_000_000_000;
    Troubled { changed_ns, ..Troubled::new(disk) }
}

#[test]
fn what_a_server_has_not_written_yet_is_no_damage() {
    let mut disk = busy(machine("stopped", &[]));
    disk.late = (in_streams("ORDERS/meta.inf"), AtomicU32::new(3));
    let (status, streams) = check_json(&disk.env(), "/data");
    assert_eq!((status, streams.len()), (SOUND, 9));
    // On an idle disk, the same missing file counts as damage.
    let mut disk = Troubled::new(machine("stopped", &[]));
    disk.late = (in_streams("ORDERS/meta.inf"), AtomicU32::new(1));
    assert_eq!(check_json(&disk.env(), "/data").0, DAMAGED);
}

/// A server that deletes a stream removes `meta.inf` first, then the stream's folder, and with the
/// last stream the account's `streams`.
#[test]
fn a_stream_that_is_deleted_at_any_moment_is_no_damage() {
    for folder in [in_streams("GOING"), PathBuf::from(STREAMS)] {
        for accesses in 0..16 {
            let disk = Env::simulated(1);
            disk.fs().create_dir_all(&in_streams("GOING/msgs")).unwrap();
            let mut disk = busy(disk);
            disk.doomed = (folder.clone(), AtomicU32::new(accesses));
            let (status, text) = store(&disk.env(), &["check", "/data"]);
            assert_eq!(status, SOUND, "{folder:?} after {accesses} accesses: {text}");
        }
    }
}

#[test]
fn what_changes_all_the_time_is_told_to_be_in_use() {
    let mut disk = busy(machine("stopped", &[]));
    disk.late = (in_streams("ORDERS/meta.inf"), AtomicU32::new(u32::MAX));
    let env = disk.env();
    let (status, streams) = check_json(&env, "/data");
    let orders = &streams[names(&streams).iter().position(|name| *name == "ORDERS").unwrap()];
    assert_eq!((status, &orders["in_use"]), (UNREADABLE, &true.into()));
    let (_, text) = store(&env, &["check", "/data"]);
    assert!(text.contains("In use:     a server changes it"), "{text}");
}

#[test]
fn damage_that_stays_is_damage_also_in_use() {
    let disk = machine("stopped", &[]);
    let path = in_streams("ORDERS/msgs/2.blk");
    let mut block = disk.fs().read(&path).unwrap();
    block[5_000] ^= 1;
    disk.fs().write(&path, &block, 0).unwrap();
    let (status, streams) = check_json(&busy(disk).env(), "/data/jetstream/$G/streams/ORDERS");
    assert_eq!((status, &streams[0]["in_use"]), (DAMAGED, &true.into()));
    assert_eq!(streams[0]["damage"].as_array().unwrap().len(), 1);
}

#[test]
fn messages_are_salvaged_without_the_configuration() {
    let key = [("NATS_STORE_KEY", "golden stores, not a secret")];
    for set in ["stopped", "chacha"] {
        let dir = in_streams("ORDERS");
        let dump = |env: &Env, dir: &Path, flags: &[&str]| {
            store(env, &[&["dump", dir.to_str().unwrap()], flags].concat())
        };
        let (_, all) = dump(&machine(set, &key), &dir, &[]);
        assert!(!all.is_empty());
        for (file, content) in [
            ("meta.inf", None),
            ("meta.inf", Some(&b""[..])),
            ("meta.inf", Some(b"{}")),
            ("meta.inf", Some(b"\0\0\0\0")),
            ("meta.key", Some(b"")),
        ] {
            let env = machine(set, &key);
            let path = dir.join(file);
            match content {
                None => env.fs().remove_file(&path).unwrap(),
                Some(content) => env.fs().write(&path, content, 0).unwrap(),
            }
            let at = format!("{set}: {file} is {content:?}");
            assert_eq!(dump(&env, &dir, &[]).1, "", "{at}");
            assert_eq!(dump(&env, &dir, &["--salvage"]), (DAMAGED, all.clone()), "{at}");
            let (_, text) = store(&env, &["check", dir.to_str().unwrap()]);
            assert!(text.contains("--salvage"), "{at}: {text}");
        }
        // If the folder was renamed, the configuration says which stream it was.
        let env = machine(set, &key);
        let renamed = in_streams("RENAMED");
        env.fs().rename(&dir, &renamed).unwrap();
        assert_eq!(dump(&env, &renamed, &[]).1, "", "{set}");
        if set == "stopped" {
            assert_eq!(dump(&env, &renamed, &["--salvage"]), (DAMAGED, all.clone()));
        }
    }
}

#[test]
fn blocks_that_cannot_be_read_are_left_out_when_salvaging() {
    let mut disk = Troubled::new(machine("stopped", &[]));
    disk.late = (in_streams("ORDERS/msgs/2.blk"), AtomicU32::new(u32::MAX));
    let env = disk.env();
    let dir = in_streams("ORDERS");
    let (status, some) = store(&env, &["dump", dir.to_str().unwrap(), "--salvage"]);
    let (_, all) = store(&machine("stopped", &[]), &["dump", dir.to_str().unwrap()]);
    assert_eq!(status, DAMAGED);
    assert!(!some.is_empty() && some.lines().count() < all.lines().count());
    assert!(some.lines().all(|line| all.contains(line)));
}
