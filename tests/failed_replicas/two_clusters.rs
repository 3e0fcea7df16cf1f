//! A meta group that spans two clusters keeps a leader when a server fails, wherever the gateways end.

use super::{Cluster, MILLI, SETTLE, start_with, with_uneven_cluster};
use nats_server::Server;
use nats_server::base::sim::{Death, Host, Process};
use serde_json::{Value, json};

impl Cluster {
    /// Starts a server of the cluster C or D, which has three each.
    async fn start_with_gateway(host: Host, at: usize) -> (Process, Server) {
        let (name, first) = [("C", 0), ("D", 3)][at / 3];
        let routes = Vec::from_iter((first..first + 3).map(|at| format!("nats://n{at}:6222")));
        let config = format!(
            "server_name: n{at}, http_port: 8222, jetstream {{ store_dir: /store }}
             accounts {{ $SYS {{ users: [{{ user: admin, password: x }}] }} }}
             cluster {{ name: {name}, port: 6222, routes: {routes:?} }}
             gateway {{ name: {name}, port: 7222, gateways: [
               {{ name: C, url: nats://n0:7222 }}, {{ name: D, url: nats://n3:7222 }}] }}"
        );
        start_with(host.start(), config).await
    }

    async fn become_two_clusters(&mut self) {
        self.servers.iter().for_each(|(process, _)| process.die(Death::Kill));
        let mut hosts = Vec::from_iter(self.servers.drain(..).map(|it| it.0.host().clone()));
        hosts.extend((3..6).map(|at| self.world.add_host(&format!("n{at}"), 0)));
        for (at, host) in hosts.into_iter().enumerate() {
            self.servers.push(Self::start_with_gateway(host, at).await);
        }
        self.world.sleep(5 * SETTLE).await;
    }

    fn live_meta_leaders(&self) -> Vec<usize> {
        Vec::from_iter((0..6).filter(|at| {
            let (process, server) = &self.servers[*at];
            process.is_alive()
                && server.jetstream().unwrap().cluster().unwrap().node.is_meta_leader()
        }))
    }

    /// The ids of the connections through which the cluster D sends to n0.
    async fn gateways_at_first(&self) -> Vec<Value> {
        let response = self.exchange(0, 8222, "GET /gatewayz HTTP/1.0\r\n\r\n").await;
        let gatewayz: Value =
            serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
        let inbound = gatewayz["inbound_gateways"]["D"].as_array().into_iter().flatten();
        inbound.map(|it| it["connection"]["cid"].clone()).collect()
    }

    async fn restart_with_gateway(&mut self, at: usize) {
        let host = self.servers[at].0.host().clone();
        self.servers[at] = Self::start_with_gateway(host, at).await;
        self.world.sleep(5 * SETTLE).await;
    }

    /// Two clusters, of which D sends only through n0, and whose meta group `leader` leads.
    async fn become_clusters_with_one_gateway(&mut self, leader: usize) {
        self.become_two_clusters().await;
        // A server that starts dials either the configured server, or one that it has heard of.
        for other in (3..6).cycle().take(60) {
            if self.gateways_at_first().await.len() == 3 {
                break;
            }
            self.servers[other].0.die(Death::Kill);
            self.restart_with_gateway(other).await;
        }
        assert_eq!(self.gateways_at_first().await.len(), 3);
        if self.live_meta_leaders() != [leader] {
            let body = json!({"placement": {"preferred": format!("n{leader}")}}).to_string();
            let login = r#"CONNECT {"user":"admin","pass":"x"}"#;
            let publish = format!("PUB $JS.API.META.LEADER.STEPDOWN r {}", body.len());
            self.exchange(0, 4222, &format!("{login}\r\n{publish}\r\n{body}\r\n")).await;
        }
        assert_eq!(self.live_meta_leaders(), [leader]);
    }

    /// Whether a client of D can create a stream, which takes the servers of both clusters.
    async fn creates_across(&self) -> bool {
        let body = json!({"name": "X", "placement": {"cluster": "D"}}).to_string();
        let publish = format!("PUB $JS.API.STREAM.CREATE.X r {}", body.len());
        let request = format!("CONNECT {{}}\r\nSUB r 1\r\n{publish}\r\n{body}\r\n");
        self.exchange(3, 4222, &request).await.contains("\"did_create\":true")
    }
}

#[test]
fn the_meta_leader_of_two_clusters_is_replaced_within_three_seconds() {
    with_uneven_cluster(async |cluster| {
        cluster.become_two_clusters().await;
        for (death, millis) in [(Death::Kill, 2000), (Death::PowerCut, 3000)].repeat(3) {
            let at = cluster.live_meta_leaders()[0];
            cluster.servers[at].0.die(death);
            cluster.world.sleep(millis * MILLI).await;
            assert_eq!(cluster.live_meta_leaders().len(), 1, "no leader after {death:?}");
            cluster.restart_with_gateway(at).await;
        }
    });
}

#[test]
fn gateways_leave_a_meta_leader_that_loses_power() {
    with_uneven_cluster(async |cluster| {
        cluster.become_clusters_with_one_gateway(0).await;
        cluster.servers[0].0.die(Death::PowerCut);
        cluster.world.sleep(3000 * MILLI).await;
        assert!(cluster.creates_across().await);
    });
}

/// The machine of a paused server still accepts connections.
#[test]
fn gateways_leave_a_paused_server_that_leads_nothing() {
    with_uneven_cluster(async |cluster| {
        cluster.become_clusters_with_one_gateway(1).await;
        cluster.servers[0].0.set_paused(true);
        cluster.world.sleep(3000 * MILLI).await;
        assert!(cluster.creates_across().await);
        cluster.servers[0].0.set_paused(false);
    });
}

#[test]
fn gateways_stay_with_a_server_that_only_its_own_cluster_misses() {
    with_uneven_cluster(async |cluster| {
        cluster.become_clusters_with_one_gateway(1).await;
        let before = cluster.gateways_at_first().await;
        (1..3).for_each(|other| cluster.cut(0, other));
        cluster.world.sleep(10_000 * MILLI).await;
        assert_eq!(cluster.gateways_at_first().await, before);
    });
}
