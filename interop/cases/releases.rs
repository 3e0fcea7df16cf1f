//! Clusters, super-clusters and leaf nodes with each supported release of upstream.

use super::messaging::{all_pairs, imports, queue_group};
use super::site::Build::{Release, UnderTest};
use super::site::{Site, Transport, clustered};
use crate::Cx;
use crate::kit::target::ORACLE_VERSION;

crate::cases! {
    "test/cluster_test.go",
    cluster cluster_with_2_10_26 => [],
    cluster cluster_with_2_11_11 => [],
    cluster cluster_with_2_12_8 => [],
    cluster cluster_with_2_14_6 => [],
    cluster cluster_with_2_15_1 => [],
    cluster supercluster_with_2_10_26 => [],
    cluster supercluster_with_2_11_11 => [],
    cluster supercluster_with_2_12_8 => [],
    cluster supercluster_with_2_14_6 => [],
    cluster supercluster_with_2_15_1 => [],
    cluster leaf_nodes_with_2_10_26 => [],
    cluster leaf_nodes_with_2_11_11 => [],
    cluster leaf_nodes_with_2_12_8 => [],
    cluster leaf_nodes_with_2_14_6 => [],
    cluster leaf_nodes_with_2_15_1 => [],
}

/// Runs a topology plain, and with both TLS and compression. The newest release also gets each alone.
async fn over_transports(cx: &Cx, version: &str, topology: impl AsyncFn(&Site)) {
    let mut site = Site::new(cx, version).await;
    for (tls, compressed) in [(false, false), (true, true), (true, false), (false, true)] {
        if tls == compressed || version == ORACLE_VERSION {
            site.transport = Transport { tls, compressed };
            topology(&site).await;
        }
    }
}

/// Two servers find each other through a third. Each build is that seed in some transport.
async fn three_servers(site: &Site) {
    let seed = if site.transport.tls { UnderTest } else { Release };
    let joining = site.cluster("C", &[0]);
    let all = [(seed, site.cluster("C", &[])), (UnderTest, joining.clone()), (Release, joining)];
    let hosts = site.hosts(&all).await;
    clustered(&hosts).await;
    all_pairs(&hosts).await;
    for (at, host) in hosts.iter().enumerate() {
        assert_eq!(host.json("/routez").await["routes"][0]["compression"], site.compression());
        imports(host, &hosts[(at + 1) % 3]).await;
        queue_group(host, &hosts, &[0, 1, 2]).await;
    }
}

/// Each server's gateway is configured to lead to the other build.
async fn two_clusters(site: &Site) {
    let config = |own: (&str, usize), seeds: &[usize], other: (&str, usize)| {
        site.cluster(own.0, seeds) + &site.gateway(own, other)
    };
    let all = [
        (UnderTest, config(("east", 0), &[], ("west", 2))),
        (Release, config(("east", 1), &[0], ("west", 3))),
        (Release, config(("west", 2), &[], ("east", 0))),
        (UnderTest, config(("west", 3), &[2], ("east", 1))),
    ];
    let hosts = site.hosts(&all).await;
    clustered(&hosts[..2]).await;
    clustered(&hosts[2..]).await;
    all_pairs(&hosts).await;
    for at in 0..2 {
        imports(&hosts[at], &hosts[at + 2]).await;
        queue_group(&hosts[at], &hosts, &[0, 1]).await;
        queue_group(&hosts[at], &hosts[2..], &[0, 1]).await;
    }
}

/// A cluster of two hubs, each with a leaf node of the other build.
async fn hubs_and_leafs(site: &Site) {
    let all = [
        (UnderTest, site.cluster("C", &[]) + &site.hub(0)),
        (Release, site.cluster("C", &[0]) + &site.hub(1)),
        (Release, site.leaf_of(0)),
        (UnderTest, site.leaf_of(1)),
    ];
    let hosts = site.hosts(&all).await;
    clustered(&hosts[..2]).await;
    all_pairs(&hosts).await;
    for at in 0..2 {
        let (hub, leaf) = (&hosts[at], &hosts[at + 2]);
        assert_eq!(hub.json("/leafz").await["leafs"][0]["compression"], site.compression());
        imports(leaf, hub).await;
        queue_group(leaf, &hosts, &[at + 2]).await;
        queue_group(leaf, &hosts[..2], &[0, 1]).await;
    }
}

async fn cluster_with_2_10_26(cx: Cx) {
    crate::exercises!("gap_areas", "13.1");
    over_transports(&cx, "2.10.26", three_servers).await;
}

async fn cluster_with_2_11_11(cx: Cx) {
    crate::exercises!("gap_areas", "13.1");
    over_transports(&cx, "2.11.11", three_servers).await;
}

async fn cluster_with_2_12_8(cx: Cx) {
    crate::exercises!("gap_areas", "13.1");
    over_transports(&cx, "2.12.8", three_servers).await;
}

async fn cluster_with_2_14_6(cx: Cx) {
    crate::exercises!("gap_areas", "13.1");
    over_transports(&cx, "2.14.6", three_servers).await;
}

async fn cluster_with_2_15_1(cx: Cx) {
    crate::exercises!("gap_areas", "13.1");
    over_transports(&cx, "2.15.1", three_servers).await;
}

async fn supercluster_with_2_10_26(cx: Cx) {
    crate::exercises!("gap_areas", "11.4");
    over_transports(&cx, "2.10.26", two_clusters).await;
}

async fn supercluster_with_2_11_11(cx: Cx) {
    crate::exercises!("gap_areas", "11.4");
    over_transports(&cx, "2.11.11", two_clusters).await;
}

async fn supercluster_with_2_12_8(cx: Cx) {
    crate::exercises!("gap_areas", "11.4");
    over_transports(&cx, "2.12.8", two_clusters).await;
}

async fn supercluster_with_2_14_6(cx: Cx) {
    crate::exercises!("gap_areas", "11.4");
    over_transports(&cx, "2.14.6", two_clusters).await;
}

async fn supercluster_with_2_15_1(cx: Cx) {
    crate::exercises!("gap_areas", "11.4");
    over_transports(&cx, "2.15.1", two_clusters).await;
}

async fn leaf_nodes_with_2_10_26(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    over_transports(&cx, "2.10.26", hubs_and_leafs).await;
}

async fn leaf_nodes_with_2_11_11(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    over_transports(&cx, "2.11.11", hubs_and_leafs).await;
}

async fn leaf_nodes_with_2_12_8(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    over_transports(&cx, "2.12.8", hubs_and_leafs).await;
}

async fn leaf_nodes_with_2_14_6(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    over_transports(&cx, "2.14.6", hubs_and_leafs).await;
}

async fn leaf_nodes_with_2_15_1(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    over_transports(&cx, "2.15.1", hubs_and_leafs).await;
}
