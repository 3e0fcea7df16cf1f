//! For cases that look at the folders of Raft groups. By default, this server has those only after a
//! clean stop.

use super::cluster::{Cluster, cluster_with};
use crate::Cx;

/// Options of JetStream with which a running server has the folders, followed by `more`.
pub(crate) fn with_folders(cx: &Cx, more: &str) -> String {
    if cx.on_upstream() { more.to_owned() } else { format!("raft_log: per_group, {more}") }
}

/// A ready cluster of three with those options.
pub(crate) async fn cluster_with_folders(cx: &Cx) -> Cluster {
    cluster_with(cx, 3, &with_folders(cx, ""), "").await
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
