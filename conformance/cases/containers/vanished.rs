//! Peers whose network is gone: no FIN, no RST, nothing.

use std::time::Duration;

use async_nats::ConnectOptions;
use futures_util::StreamExt;

use serde_json::json;

use crate::Cx;
use crate::kit::container::{Container, Network};
use crate::kit::{PATIENCE, Raw, eventually};

crate::cases! {
    "",
    wire idle_peer_is_stale => [],
    wire client_comes_back_with_its_network => [],
    wire waiting_output_ends_at_the_write_deadline => [],
    wire waiting_output_ends_at_max_pending => [],
}

/// What finds a lost peer in a second, and pardons one that is late.
const PINGS: &str = "ping_interval: \"400ms\", ping_max: 2";

async fn idle_peer_is_stale(cx: Cx) {
    crate::exercises!("close_reasons", "10");
    crate::exercises!("gap_areas", "10.7");
    let (near, far) = (cx.network().await, cx.network().await);
    let server = cx.container().config(PINGS).network(&near).network(&far).start().await;
    // Both answer the server's PINGs, as long as they hear them.
    let connect = async |name, network| {
        let options = ConnectOptions::new().name(name);
        options.connect(server.addr_in(network).await.to_string()).await.expect("connected")
    };
    let stays = connect("stays", &near).await;
    let _goes = connect("goes", &far).await;

    server.leave(&far).await;
    let closed = server.closed_for("Stale Connection").await;
    assert_eq!(closed["name"], "goes");
    let varz = server.varz().await;
    assert_eq!(varz["stale_connections"], 1);
    assert_eq!(varz["stale_connection_stats"]["clients"], 1);
    stays.flush().await.expect("flushed");
    assert_eq!(server.json("/connz?state=all").await["total"], 2);
}

async fn client_comes_back_with_its_network(cx: Cx) {
    crate::exercises!("gap_areas", "10.7");
    let (near, far) = (cx.network().await, cx.network().await);
    let server = cx.container().config(PINGS).network(&near).network(&far).start().await;
    let subscriptions = async || server.json("/subsz").await["num_subscriptions"].as_u64();
    let of_the_server = subscriptions().await.expect("a number");
    let client = ConnectOptions::new()
        .ping_interval(Duration::from_millis(250))
        .connection_timeout(Duration::from_secs(1))
        .reconnect_delay_callback(|_| Duration::from_millis(50))
        .connect(server.addr_in(&far).await.to_string())
        .await
        .expect("connected");
    let mut subscription = client.subscribe("news").await.expect("subscribed");
    client.flush().await.expect("flushed");

    server.leave(&far).await;
    server.closed_for("Stale Connection").await;
    assert_eq!(subscriptions().await, Some(of_the_server));

    server.rejoin(&far).await;
    eventually(PATIENCE, async || subscriptions().await == Some(of_the_server + 1)).await;
    let mut publisher = server.raw().await;
    publisher.send("PUB news 5\r\nagain\r\n").await;
    assert_eq!(subscription.next().await.expect("a message").payload, "again");
}

/// What the flood is made of: batches of so many messages of so many bytes.
const BATCH: usize = 16;
const PAYLOAD: usize = 64 << 10;

/// What the server may use in all: a flood that waits without a bound ends it.
const MEMORY: i64 = 64 << 20;

/// A subscriber whose network is gone, another one whose network is there, and a publisher to both.
struct Flood {
    server: Container,
    publisher: Raw,
    stays: Raw,
    _networks: [Network; 2],
}

impl Flood {
    async fn begin(cx: &Cx, config: &str) -> Self {
        let (near, far) = (cx.network().await, cx.network().await);
        let server = cx.container().config(config).network(&near).network(&far);
        let server = server.options(&[&format!("--memory={MEMORY}")]).start().await;
        let mut stays = server.raw_in(&near).await;
        let mut goes = server.raw_in(&far).await;
        for raw in [&mut stays, &mut goes] {
            raw.send("SUB flood 1\r\n").await;
            raw.flush().await;
        }
        server.leave(&far).await;
        let publisher = server.raw_in(&near).await;
        Self { server, publisher, stays, _networks: [near, far] }
    }

    /// Publishes so many batches; the subscriber that is there gets every message.
    async fn go_on(&mut self, batches: usize) {
        let message = format!("PUB flood {PAYLOAD}\r\n{}\r\n", "x".repeat(PAYLOAD));
        let batch = message.repeat(BATCH);
        for _ in 0..batches {
            let (_, msgs) = tokio::join!(self.publisher.send(&batch), self.stays.read_msgs(BATCH));
            assert!(msgs.iter().all(|msg| msg.payload.len() == PAYLOAD));
        }
    }

    async fn one_slow_consumer(&self) {
        let varz = self.server.varz().await;
        assert_eq!(varz["slow_consumers"], 1);
        assert_eq!(varz["slow_consumer_stats"]["clients"], 1);
    }
}

async fn waiting_output_ends_at_the_write_deadline(cx: Cx) {
    crate::exercises!("close_reasons", "6");
    crate::exercises!("gap_areas", "5.3", "5.5");
    let mut flood = Flood::begin(&cx, "write_deadline: \"1s\"").await;
    flood.go_on(8).await;
    flood.server.closed_for("Slow Consumer (Write Deadline)").await;
    flood.server.log_line("Slow Consumer Detected: WriteDeadline of 1s exceeded with ").await;
    flood.one_slow_consumer().await;
    flood.go_on(1).await;
}

async fn waiting_output_ends_at_max_pending(cx: Cx) {
    crate::exercises!("close_reasons", "5");
    crate::exercises!("gap_areas", "5.5");
    let mut flood = Flood::begin(&cx, "max_pending: 8MB, write_deadline: \"60s\"").await;
    flood.go_on(128).await;
    flood.server.closed_for("Slow Consumer (Pending Bytes)").await;
    flood.server.log_line("Slow Consumer Detected: MaxPending of 8388608 Exceeded").await;
    flood.one_slow_consumer().await;
}
