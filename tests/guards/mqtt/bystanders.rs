//! What takes long for the MQTT clients of one account leaves threads for other accounts.

use super::Broker;
use nats_testkit::mqtt::{QOS0, RETAIN, packet, text};
use nats_testkit::{ACCOUNTS, Client, JETSTREAM, cluster_of, eventually, free_port};
use serde_json::json;

/// The number of the server's network threads.
fn workers() -> usize {
    2 * std::thread::available_parallelism().unwrap().get() + 4
}

#[test]
fn skipped_deliveries_leave_threads_for_others() {
    const LEVELS: usize = 7;
    let broker = Broker::start(ACCOUNTS);
    let subscriber = |n: usize| {
        let filter = |bits: usize| {
            let levels: String = (0..LEVELS).map(|at| ["/a", "/+"][bits >> at & 1]).collect();
            format!("{n}{levels}")
        };
        let mut device = broker.device(&format!("d{n}"), "a");
        device.subscribe(&(0..1 << LEVELS).map(filter).collect::<Vec<_>>(), 1).unwrap();
        device
    };
    let _devices: Vec<_> = (0..2 * workers()).map(subscriber).collect();
    let fields = json!({"user": "a", "pass": "a", "name": "watcher"});
    let (mut watcher, mut bystander) = (Client::connect(broker.port, &fields), broker.client("b"));
    watcher.subscribe("ended");
    watcher.flush();
    // Each subscription searches this block for the QoS, and then leaves the message to its consumer.
    let block = format!("NATS/1.0\r\nX: {}\r\nNmqtt-Pub: 1\r\n\r\n", "Nmqtt-Pub".repeat(110_000));
    let mut publishers: Vec<_> = (0..2 * workers()).map(|_| broker.client("a")).collect();
    for (n, publisher) in publishers.iter_mut().enumerate() {
        publisher.send(format!("HPUB {n}{} {1} {1}\r\n{block}", ".a".repeat(LEVELS), block.len()));
    }
    publishers.iter_mut().for_each(|publisher| publisher.send("\r\nPUB ended 0\r\n\r\n"));
    for _ in 0..10 {
        bystander.flush();
        assert_eq!(broker.get("/healthz")["status"], "ok");
    }
    // Asks monitoring, since the account's own clients may have to wait.
    let all = broker.get("/connz");
    let own = all["connections"].as_array().unwrap().iter().find(|it| it["name"] == "watcher");
    assert_eq!(own.unwrap()["out_msgs"], 0);
}

#[test]
fn searches_of_retained_messages_take_few_threads() {
    let broker = Broker::start(ACCOUNTS);
    let threads = || std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().count();
    let mut writer = broker.device("writer", "a");
    let retained = |n: usize| {
        let topic = format!("a/{n}/{}b", "c/".repeat(21));
        packet(QOS0 | RETAIN, &[text(&topic), b"x".to_vec()].concat())
    };
    writer.send(&(0..10_000).flat_map(retained).collect::<Vec<u8>>());
    writer.ping();
    let mut devices: Vec<_> = (0..80).map(|n| broker.device(&format!("d{n}"), "a")).collect();
    let before = threads();
    // The first filter waits for its consumer, so the searches for the others begin in a later poll.
    let slow = [text(&format!("a/{}x", "+/".repeat(22))), vec![0]].concat().repeat(4);
    let subscribe = packet(0x82, &[&[0, 1][..], &text("q"), &[1], &slow].concat());
    devices.iter_mut().for_each(|device| device.send(&subscribe));
    let mut most = 0;
    for device in &mut devices {
        device.expect(0x90);
        most = most.max(threads());
    }
    assert!(most < before + 5 * workers(), "from {before} to {most} threads");
}

#[test]
fn a_route_stays_open_during_one_long_delivery() {
    let ports = [free_port(), free_port()];
    let mut servers = cluster_of(2, &format!("{JETSTREAM}{ACCOUNTS}"), |server, at, config| {
        let config = config.replace("cluster {", "cluster { ping_interval: '2s',");
        let mqtt = format!("mqtt {{ listen: 127.0.0.1:{}, stream_replicas: 1 }}", ports[at]);
        server.configure(&format!("{config}\n{mqtt}"));
    });
    let broker = Broker { server: servers.remove(1), mqtt: ports[1] };
    let filter = |bits: usize| {
        format!("a{}", String::from_iter((0..10).map(|at| ["/a", "/+"][bits >> at & 1])))
    };
    let filters = Vec::from_iter((0..1024).map(filter));
    let mut devices = Vec::from_iter((0..32).map(|n| broker.device(&format!("d{n}"), "a")));
    devices.iter_mut().for_each(|device| drop(device.subscribe(&filters, 0)));
    let uptime_s = || {
        let uptime = servers[0].get("/varz")["uptime"].as_str().unwrap().replace('s', "");
        uptime.split('m').fold(0, |sum, part| 60 * sum + part.parse::<u64>().unwrap())
    };
    // Each subscription searches this block for the message's expiry.
    let block = format!("NATS/1.0\r\nX: {}\r\n\r\n", "Nmqtt-Expires".repeat(75_000));
    let (mut publisher, began) = (servers[0].client("a"), uptime_s());
    publisher.send(format!("HPUB a{} {1} {1}\r\n{block}\r\n", ".a".repeat(10), block.len()));
    eventually("four PINGs were due", || (uptime_s() > began + 8).then_some(()));
    assert!(!(servers[0].log() + &broker.log()).contains("Stale Connection"));
}
