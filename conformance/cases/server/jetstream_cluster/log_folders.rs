//! For cases that look at the folders of Raft groups, which this server has only after a clean stop or an export.

use super::cluster::Cluster;
use crate::Cx;
use nats_server::base::Env;
use nats_server::base::fs::{OsFs, copy_tree};
use nats_server::base::host::cache_id;
use nats_server::raft::log::Layout;
use std::path::{Path, PathBuf};

/// The folder with those of a server's groups. If the server has them in its shared log, this is the export of a
/// copy, which lasts until the next call for that server.
pub(crate) fn groups_dir(cluster: &Cluster, at: usize, system: &str) -> PathBuf {
    let (store, env) = (cluster.store(at), &Env::os());
    let copy = store.with_file_name("copy");
    let export = || {
        _ = std::fs::remove_dir_all(&copy);
        copy_tree(&OsFs, &store.join(system), &OsFs, &copy.join(system)).ok()?;
        let (dir, boot) = (copy.join(system), cache_id(env, &store));
        let layout = Layout { env, store: &copy, dir, boot, keys: &|_| None, warn: &|_| {} };
        layout.restore_folders().ok()
    };
    let groups = |store: &Path| store.join(system).join("_js_");
    if !groups(&store).is_file() {
        return groups(&store);
    }
    // The server may remove a file during the copy.
    (0..20).find_map(|_| export()).expect("a copy of the shared log can be exported");
    groups(&copy)
}

/// The number of groups that have a log on a server.
pub(crate) fn count_logs(cluster: &Cluster, at: usize) -> usize {
    std::fs::read_dir(groups_dir(cluster, at, "$SYS")).into_iter().flatten().count()
}

/// Gives a killed server its folders.
pub(crate) fn export_folders(cx: &Cx, cluster: &Cluster, at: usize) {
    if !cx.on_upstream() {
        let export = cx
            .target()
            .command()
            .args(["store", "export"])
            .arg(cluster.store(at))
            .output()
            .unwrap();
        assert!(export.status.success(), "{export:?}");
    }
}
