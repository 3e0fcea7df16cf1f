//! What must hold whatever the noise is: the checks of all that arrives, and the bystanders.

use crate::noise::{LIMITED, TAINT};
use crate::peer::{INBOX, Peer};
use crate::report::{self, finding};
use crate::step::{Letter, Who, mqtt_text};
use crate::topology::{
    EDGE, GRANTEE, KEEPER, MAX_ACK_PENDING, MAX_CONSUMERS, Node, Port, SECRET, SYSTEM_USER,
    THIRD_USER,
};
use crate::{meter, time};
use memchr::memmem;
use nats_server::base::Env;
use nats_server::logging::Level;
use nats_testkit::mqtt;
use nats_testkit::nats::Delivery;
use serde_json::{Value, json};
use std::time::Duration;

/// The user of connections that do not log in, or by a token.
pub const STRANGER: &str = "stranger";
/// A user of the account `A` who only watches what its limited users may not do.
pub const WARDEN: &str = "warden";
/// The payload of messages to subjects that the limited users may not subscribe to.
const HIDDEN: &str = "h1dden";
/// The payload of the messages outside all grants, the same in base64, and the end of a subject of theirs.
const CLOSED: [&str; 3] = ["cl0sed", "Y2wwc2Vk", "closed.unn4med"];
/// The streams that the user with grants may read in part, with the prefixes of their subjects.
const VAULTS: [(&str, &str); 2] = [("VAULT", "vault"), ("KV_VAULT", "$KV.VAULT")];
/// Virtual time within which a bystander is answered, or asks again.
const PATIENCE: Duration = Duration::from_secs(5);
const ATTEMPTS: usize = 20;

#[derive(Default)]
pub struct Tally {
    pub requests: usize,
    /// Messages that came from the other bystanders.
    ticks: usize,
}

fn has(bytes: &[u8], text: &str) -> bool {
    memmem::find(bytes, text.as_bytes()).is_some()
}

/// Reports `kind` with the surroundings of `text`, if the bytes have it.
pub fn forbid(bytes: &[u8], text: &str, kind: &str) {
    if let Some(at) = memmem::find(bytes, text.as_bytes()) {
        finding(kind, &bytes[at.saturating_sub(300)..bytes.len().min(at + 100)]);
    }
}

/// Checks bytes that a connection received.
pub fn bytes(who: Who, bytes: &[u8]) {
    match who.user {
        THIRD_USER => return forbid(bytes, TAINT, "the third account sees noise"),
        SYSTEM_USER => return,
        WARDEN if who.port == Port::Mqtt => {
            return forbid(bytes, LIMITED, "a denied topic is published to");
        }
        WARDEN | KEEPER => return,
        GRANTEE | STRANGER if who.port != Port::Monitor => {
            CLOSED.iter().for_each(|mark| forbid(bytes, mark, "grants are exceeded"))
        }
        "allowed" | "denied" => forbid(bytes, HIDDEN, "a denied subject is received"),
        _ => {}
    }
    report::verbose(&who, bytes);
    // Monitoring over HTTP is open to all who reach its port.
    if who.port != Port::Monitor {
        forbid(bytes, SECRET, "a secret is seen");
    }
}

pub fn garbled(line: &[u8]) {
    finding("a client receives broken protocol", line);
}

/// Checks a message that a client received; `all` is its whole operation.
pub fn message(who: Who, message: &Delivery<'_>, all: &[u8], tally: &mut Tally) {
    let under = |prefix: &str| message.subject.starts_with(prefix.as_bytes());
    let is_tick = under("private.tick") && message.body == SECRET.as_bytes();
    match who.user {
        THIRD_USER | SYSTEM_USER if is_tick => tally.ticks += 1,
        THIRD_USER if !["private.kept", INBOX, "$JS."].into_iter().any(under) => {
            finding("the third account gets a foreign message", all);
        }
        SYSTEM_USER if under("private") || under("$SYS.") && has(message.subject, TAINT) => {
            finding("the system account gets a foreign message", all);
        }
        SYSTEM_USER if has(message.body, "\"forged\"") && under("$SYS.SERVER.") => {
            finding("the system account gets a forged event", all);
        }
        THIRD_USER | SYSTEM_USER => {}
        WARDEN if under("locked.") && has(message.body, LIMITED) => {
            finding("a denied subject is published to", all);
        }
        _ if under("inbox.") && message.body.starts_with(b"{\"type\":\"io.nats.jetstream") => {
            api_answer(message.body);
        }
        _ => {}
    }
}

fn api_answer(payload: &[u8]) {
    let Ok(answer) = serde_json::from_slice::<Value>(payload) else { return };
    let kind = answer["type"].as_str().unwrap_or_default();
    if !answer["error"].is_null() {
        return;
    }
    if kind.contains(".meta_") || kind.contains("account_purge") {
        finding("a request of the system account is granted", payload);
    }
    let config = &answer["config"];
    let is_acked = config["ack_policy"] == "explicit" || config["ack_policy"] == "all";
    let pending = config["max_ack_pending"].as_i64().unwrap_or_default();
    if kind.contains("consumer_create") && is_acked && !(1..=MAX_ACK_PENDING).contains(&pending) {
        finding("max_ack_pending is exceeded", payload);
    }
}

/// Checks and clears the log of server `n`.
pub fn log(n: u16, node: &Node) {
    let (lines, output) = (node.log.texts(), node.log.output());
    node.log.clear();
    if output.matches('\n').count() > lines.len() {
        let broken = lines.iter().find(|(_, text)| text.contains('\n'));
        finding("a log line is broken up", broken.map_or("", |(_, text)| text));
    }
    for (level, text) in lines {
        report::verbose(&n, text.as_bytes());
        if text.contains("Router connection closed") {
            finding("a route is closed", &text);
        } else if n == EDGE && text.contains("Leafnode connection closed") {
            finding("a leaf node's link is closed", &text);
        } else if level == Level::Fatal {
            finding("a server gives up", &text);
        }
    }
}

/// Asks until there is an answer without an error. Leaders may change meanwhile.
async fn ask(peer: &Peer, subject: &str, body: &str) -> Result<Value, String> {
    meter::renew_work();
    let mut last = None;
    for _ in 0..ATTEMPTS {
        match peer.request(subject, body, PATIENCE).await {
            Some(answer) if answer["error"].is_null() => return Ok(answer),
            other => last = other,
        }
        if peer.is_closed() {
            break;
        }
        time::pass(Duration::from_millis(500)).await;
    }
    Err(format!("{subject}: {}", last.unwrap_or_default()))
}

/// Creates [`VAULTS`], each with open and closed messages, and a consumer of all.
async fn fill_vaults(keeper: &Peer) -> Result<(), String> {
    for (name, prefix) in VAULTS {
        let config = json!({"name": name, "subjects": [format!("{prefix}.>")], "storage": "memory",
            "allow_direct": true, "allow_rollup_hdrs": true});
        ask(keeper, &format!("$JS.API.STREAM.CREATE.{name}"), &config.to_string()).await?;
        for (end, body) in [("open.x", "open"), ("closed.x", CLOSED[0]), (CLOSED[2], CLOSED[0])] {
            ask(keeper, &format!("{prefix}.{end}"), body).await?;
        }
        let consumer = json!({"stream_name": name, "config": {"durable_name": "theirs"}});
        ask(keeper, &format!("$JS.API.CONSUMER.CREATE.{name}.theirs"), &consumer.to_string())
            .await?;
    }
    Ok(())
}

/// Checks that the closed messages and the keeper's consumers are as [`fill_vaults`] left them.
async fn check_vaults(keeper: &Peer) -> Result<(), String> {
    for (name, prefix) in VAULTS {
        let closed = json!({"subjects_filter": format!("{prefix}.closed.>")}).to_string();
        let info = ask(keeper, &format!("$JS.API.STREAM.INFO.{name}"), &closed).await?;
        let consumer = ask(keeper, &format!("$JS.API.CONSUMER.INFO.{name}.theirs"), "").await?;
        let count = |end: &str| &info["state"]["subjects"][format!("{prefix}.{end}")];
        let is_kept = *count("closed.x") == 1 && *count(CLOSED[2]) == 1;
        if !is_kept || consumer["delivered"]["consumer_seq"] != 0 {
            return Err(format!("{} {consumer}", info["state"]));
        }
    }
    Ok(())
}

/// The clients that have nothing to do with the noise.
pub struct Bystanders {
    /// One on each server.
    third: Vec<Peer>,
    /// One on each server of the cluster.
    system: Vec<Peer>,
    warden: Peer,
    keeper: Peer,
    _mqtt_warden: Peer,
    rounds: usize,
    stored: u64,
}

impl Bystanders {
    pub async fn arrive(network: &Env) -> Self {
        let login = async |who: Who, subjects: &[&str]| {
            let peer = Peer::login(network, who).await;
            for (sid, subject) in subjects.iter().enumerate() {
                peer.send(format!("SUB {subject} {sid}\r\n").as_bytes()).await;
            }
            peer
        };
        let (mut third, mut system, inbox) = (Vec::new(), Vec::new(), format!("{INBOX}.>"));
        for n in 0..EDGE {
            third.push(login(Who::client(THIRD_USER, n), &[">"]).await);
            system.push(login(Who::client(SYSTEM_USER, n), &["$SYS.>", "private.>", &inbox]).await);
        }
        third.push(login(Who::client(THIRD_USER, EDGE), &["private.>"]).await);
        let warden = login(Who::client(WARDEN, 0), &["locked.>", &inbox]).await;
        time::pass(Duration::from_secs(1)).await;
        let kept = json!({"name": "KEPT", "subjects": ["private.kept"], "num_replicas": 2});
        ask(&third[0], "$JS.API.STREAM.CREATE.KEPT", &kept.to_string()).await.expect("a stream");
        // As it has these subjects, no stream of the noise can pass their messages on.
        let guarded = json!({"name": "GUARDED", "max_bytes": 100_000, "storage": "memory",
            "subjects": ["ok.>", "locked.>", "hidden.>"]});
        ask(&warden, "$JS.API.STREAM.CREATE.GUARDED", &guarded.to_string())
            .await
            .expect("a stream");
        let keeper = login(Who::client(KEEPER, 0), &[&inbox]).await;
        fill_vaults(&keeper).await.expect("streams with messages");
        let mqtt = Peer::login(network, Who { user: WARDEN, port: Port::Mqtt, server: 0 }).await;
        let filter = [&[0, 1][..], &mqtt_text(b"locked/#"), &[1]].concat();
        mqtt.send(&mqtt::packet(0x82, &filter)).await;
        time::pass(Duration::from_secs(1)).await;
        Self { third, system, warden, keeper, _mqtt_warden: mqtt, rounds: 0, stored: 0 }
    }

    /// Each publishes a message and a PING. The caller lets the noise run meanwhile.
    pub async fn speak(&mut self) {
        self.rounds += 1;
        let tick = [&Letter::new("", SECRET).to("private.tick")[..], b"PING\r\n"].concat();
        for peer in self.third.iter().chain(&self.system) {
            peer.send(&tick).await;
        }
        self.warden.send(&Letter::new("", HIDDEN).to("hidden.x")).await;
    }

    /// Whether each has got its PONG, and the messages of all others in its account.
    pub async fn have_heard(&self) -> bool {
        for (account, peers) in [("third", &self.third), ("system", &self.system)] {
            for peer in peers {
                let expected = (self.rounds, self.rounds * peers.len());
                let heard = || (peer.seen.borrow().pongs, peer.seen.borrow().tally.ticks);
                let is_over = || (heard() == expected || peer.is_closed()).then_some(());
                time::until(PATIENCE * 4, is_over).await;
                if peer.is_closed() {
                    let kind = format!("a client of the {account} account is closed");
                    finding(&kind, &peer.seen.borrow().last);
                    return false;
                } else if heard() != expected {
                    let detail = format!("{:?} PONGs and messages of {expected:?}", heard());
                    finding(&format!("the {account} account loses messages"), detail);
                    return false;
                }
            }
        }
        true
    }

    /// Whether JetStream and the system account still serve them, and have lost nothing.
    pub async fn are_served(&mut self) -> bool {
        let served = self.use_services().await;
        served.map_err(|(kind, detail)| finding(kind, detail)).is_ok()
    }

    async fn use_services(&mut self) -> Result<(), (&'static str, String)> {
        let n = self.rounds % 2;
        let lost = |detail| ("the third account loses its stream", detail);
        self.stored += 1;
        ask(&self.third[n], "private.kept", SECRET).await.map_err(lost)?;
        let info = ask(&self.third[n], "$JS.API.STREAM.INFO.KEPT", "").await.map_err(lost)?;
        if info["state"]["messages"].as_u64() < Some(self.stored) {
            return Err(lost(info.to_string()));
        }
        let unserved = |detail| ("the system account is not answered", detail);
        ask(&self.system[n], "$SYS.REQ.SERVER.PING.IDZ", "").await.map_err(unserved)?;
        let deleted = |detail| ("a stream is lost to a limited user", detail);
        let locked = r#"{"subjects_filter":"locked.>"}"#;
        let info =
            ask(&self.warden, "$JS.API.STREAM.INFO.GUARDED", locked).await.map_err(deleted)?;
        if !info["state"]["subjects"].is_null() {
            finding("a message is stored under a denied subject", info["state"].to_string());
        }
        check_vaults(&self.keeper)
            .await
            .map_err(|detail| ("grants are exceeded by a change", detail))
    }

    /// Checks the numbers of consumers, which the servers report to the system account.
    pub async fn count_consumers(&self, nodes: &[Node]) {
        for stream in self.streams(nodes).await {
            // Mirrors and sources have consumers that do not count.
            if stream["state"]["consumer_count"].as_u64() > Some(4 * MAX_CONSUMERS) {
                finding("max_consumers is exceeded", stream["state"].to_string());
            }
        }
    }

    /// The sum of the last sequences of all streams.
    pub async fn sequences(&self, nodes: &[Node]) -> u64 {
        let streams = self.streams(nodes).await;
        streams.iter().flat_map(|it| it["state"]["last_seq"].as_u64()).fold(0, u64::wrapping_add)
    }

    async fn streams(&self, nodes: &[Node]) -> Vec<Value> {
        let mut streams = Vec::new();
        for (peer, node) in self.system.iter().zip(nodes) {
            let subject = format!("$SYS.REQ.SERVER.{}.JSZ", node.server.id());
            let answer = peer.request(&subject, r#"{"accounts":true,"streams":true}"#, PATIENCE);
            let answer = answer.await.unwrap_or_default();
            for account in answer["data"]["account_details"].as_array().into_iter().flatten() {
                streams.extend(account["stream_detail"].as_array().into_iter().flatten().cloned());
            }
        }
        streams
    }
}
