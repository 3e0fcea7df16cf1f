//! The store belongs to one process and to its owner.

use crate::kit::{ACCOUNTS, JETSTREAM, Server, cluster};
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// All files and folders below `dir`.
pub fn tree(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let below = |path: &Path| if path.is_dir() { tree(path) } else { Vec::new() };
    paths.flat_map(|path| [below(&path), vec![path]].concat()).collect()
}

#[test]
fn the_store_is_its_owners_alone() {
    let mut servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut a = servers[0].client("a");
    a.api_ok("STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 2}));
    a.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": {"durable_name": "c"}}));
    for server in &mut servers {
        server.stop();
        for path in tree(&server.store()) {
            let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
            assert_eq!(mode, if path.is_dir() { 0o700 } else { 0o600 }, "{}", path.display());
        }
    }
}
