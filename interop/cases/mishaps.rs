//! Mixed clusters whose servers die, are cut off and retire.

use super::messaging::{all_pairs, queue_group, user_of};
use super::site::Build::{self, Release, UnderTest};
use super::site::{Site, clustered};
use crate::Cx;
use crate::cases::traffic::{barrier, crossing, received};
use crate::kit::{LanHost, PATIENCE, Raw, eventually};
use serde_json::json;

/// The configuration of a host that connects to all hosts before it.
pub(super) fn member(site: &Site, number: usize, more: &str) -> String {
    site.cluster("C", &(0..number).collect::<Vec<_>>()) + more
}

pub(super) async fn cluster_of(site: &Site, builds: &[Build], more: &str) -> Vec<LanHost> {
    // One after the other: upstream's servers may leave a pool incomplete if all start at once.
    let mut hosts = Vec::new();
    for (at, build) in builds.iter().enumerate() {
        hosts.push(site.host(at, *build, &member(site, at, more)).await);
        clustered(&hosts).await;
    }
    hosts
}

async fn replace(site: &Site, hosts: &mut Vec<LanHost>, number: usize, build: Build) {
    hosts.remove(number).stop().await;
    hosts.insert(number, site.host(number, build, &member(site, number, "")).await);
    clustered(hosts).await;
}

/// The server under test is one of three, then one to four of five, then two of three.
pub(super) async fn every_mix_of_three_and_five(cx: &Cx, version: &str) {
    let site = Site::for_story(cx, version).await;
    let check = async |hosts: &[LanHost], publishing: usize| {
        all_pairs(hosts).await;
        queue_group(&hosts[publishing], hosts, &Vec::from_iter(0..hosts.len())).await;
    };
    let mut hosts = cluster_of(&site, &[UnderTest, Release, Release], "").await;
    check(&hosts, 0).await;
    for number in 3..5 {
        hosts.push(site.host(number, Release, &member(&site, number, "")).await);
        clustered(&hosts).await;
    }
    for number in 0..4 {
        if number > 0 {
            replace(&site, &mut hosts, number, UnderTest).await;
        }
        check(&hosts, number).await;
    }
    hosts.drain(..2);
    clustered(&hosts).await;
    check(&hosts, 2).await;
}

pub(super) async fn killed_servers(cx: &Cx, version: &str) {
    let site = Site::for_story(cx, version).await;
    let hosts = cluster_of(&site, &[UnderTest, UnderTest, Release], "").await;
    for (victim, others) in [(&hosts[0], &hosts[1..]), (&hosts[2], &hosts[..2])] {
        victim.signal("KILL").await;
        victim.ended().await;
        clustered(others).await;
        all_pairs(others).await;
        victim.restart().await;
        clustered(&hosts).await;
        all_pairs(&hosts).await;
    }
}

pub(super) async fn partitions(cx: &Cx, version: &str) {
    let site = Site::for_story(cx, version).await;
    let pings = |config: String| config.replace("port:", "ping_interval: '1s', port:");
    let all = [(0, UnderTest), (1, Release), (2, Release)];
    let hosts = site.hosts(&all.map(|(at, build)| (build, pings(member(&site, at, ""))))).await;
    hosts.iter().for_each(|host| host.allow_errors("Stale Connection"));
    clustered(&hosts).await;
    for (lost, others) in [(&hosts[..1], &hosts[1..]), (&hosts[2..], &hosts[..2])] {
        let (mut inside, mut outside) =
            (user_of(&lost[0], "a").await, user_of(&others[0], "a").await);
        inside.send("SUB before 1\r\n").await;
        barrier(&mut outside, &mut inside).await;
        site.lan.partition(&lost[0]).await;
        clustered(lost).await;
        clustered(others).await;
        inside.send("SUB during 2\r\n").await;
        outside.send("SUB inbox 1\r\nPUB before inbox 0\r\n\r\n").await;
        assert!(outside.read_msg().await.headers.unwrap().starts_with("NATS/1.0 503"));
        all_pairs(others).await;
        site.lan.heal(&lost[0]).await;
        clustered(&hosts).await;
        let subjects = ["before", "during"];
        assert_eq!(crossing(&mut outside, &mut inside, &subjects).await, subjects);
    }
}

/// The server of a subscriber that does not read closes it. The route and its other users go on.
pub(super) async fn slow_consumers(cx: &Cx, version: &str) {
    let site = Site::for_story(cx, version).await;
    let hosts = cluster_of(&site, &[UnderTest, Release], "max_pending: 2MB").await;
    let publish = format!("PUB big 262144\r\n{}\r\n", "x".repeat(262_144));
    for (from, to) in [(&hosts[0], &hosts[1]), (&hosts[1], &hosts[0])] {
        let mut publisher = user_of(from, "a").await;
        let (mut stalled, mut reading) = (user_of(to, "a").await, user_of(to, "a").await);
        for subscriber in [&mut stalled, &mut reading] {
            subscriber.send("SUB big 1\r\n").await;
            barrier(&mut publisher, subscriber).await;
        }
        eventually(3 * PATIENCE, async || {
            publisher.send(publish.repeat(4)).await;
            reading.read_msgs(4).await;
            to.varz().await["slow_consumers"] == 1
        })
        .await;
        to.closed_for("Slow Consumer (Pending Bytes)").await;
        assert_eq!(from.varz().await["slow_consumer_stats"]["routes"], 0);
    }
    all_pairs(&hosts).await;
}

pub(super) async fn lame_ducks(cx: &Cx, version: &str) {
    let site = Site::for_story(cx, version).await;
    let more = "lame_duck_grace_period: '100s'";
    let hosts = cluster_of(&site, &[UnderTest, Release, UnderTest], more).await;
    for pair in hosts.windows(2) {
        let mut clients = Vec::new();
        let url = json!(pair[0].addr().await.to_string());
        for host in pair {
            let mut client = Raw::tcp(host.addr().await).await;
            client
                .connect(json!({"verbose": false, "protocol": 1, "user": "a", "pass": "a"}))
                .await;
            assert!(client.last_info()["connect_urls"].as_array().unwrap().contains(&url));
            // The first PONG is followed by an INFO.
            received(&mut client).await;
            received(&mut client).await;
            clients.push(client);
        }
        pair[0].signal("USR2").await;
        for (client, is_lame) in clients.iter_mut().zip([true, false]) {
            let info = client.expect_re("^INFO .*").await.remove(0);
            assert!(!info.contains(&url.to_string()), "{info}");
            assert_eq!(info.contains("\"ldm\":true"), is_lame, "{info}");
        }
        let [leaving, staying] = clients.get_disjoint_mut([0, 1]).unwrap();
        barrier(leaving, staying).await;
    }
}
