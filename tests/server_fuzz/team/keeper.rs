//! The user who may do anything: it owns the streams and watches what is protected.

use super::cast::{ECHO, KEEPER, KEEPER_INBOX, PROTECTED, TRAP_SID, WIDE_ECHO};
use super::checks::{HIDDEN, NOTICE, WATCH_SID};
use super::client::Client;
use crate::peer::Peer;
use crate::report::{finding, finding_in_scene};
use crate::step::{Letter, Who};
use crate::time;
use crate::topology::EDGE;
use nats_server::base::Env;
use serde_json::{Value, json};
use std::time::Duration;

/// The streams with their subjects. For a protected one, also the start of its protected subjects.
const STREAMS: [(&str, &str, Option<&str>); 7] = [
    ("SAFE", "safe.>", Some("safe")),
    ("QUIET", "quiet.>", Some("quiet")),
    ("SHARED", "shared.>", Some("shared.closed")),
    ("KV_B", "$KV.B.>", Some("$KV.B.closed")),
    ("OPEN", "open.>", None),
    ("FEED", "feed.>", None),
    ("JOBS", "jobs.>", None),
];
/// The streams with a consumer named `pull`.
const PULLED: [&str; 3] = ["SAFE", "OPEN", "JOBS"];
const ATTEMPTS: usize = 20;

pub struct Keeper {
    peer: Peer,
    _services: Vec<Peer>,
    /// The copies of the streams that members may write in part.
    replicas: u64,
}

impl Keeper {
    pub async fn arrive(network: &Env, seed: u64) -> Self {
        let login = async |who: Who, subscriptions: String| {
            let peer = Peer::login(network, who).await;
            peer.send(subscriptions.as_bytes()).await;
            peer
        };
        let mut services =
            vec![login(Who::client(WIDE_ECHO, 1), "SUB echo.wide 1\r\n".into()).await];
        for n in 0..=EDGE {
            services.push(login(Who::client(ECHO, n), format!("SUB echo.{n} 1\r\n")).await);
        }
        let mut watches = format!("SUB {KEEPER_INBOX}.trap {TRAP_SID}\r\n");
        watches.extend((WATCH_SID..).zip(PROTECTED).map(|(sid, it)| format!("SUB {it} {sid}\r\n")));
        let peer = login(Who::client(KEEPER, (seed % 2) as u16), watches).await;
        let keeper = Self { peer, _services: services, replicas: 1 + seed / 2 % 2 };
        time::pass(Duration::from_secs(1)).await;
        keeper.furnish().await.expect("streams with messages");
        keeper
    }

    pub fn client(&self) -> Client<'_> {
        Client { peer: &self.peer, inbox: KEEPER_INBOX }
    }

    /// Asks until there is an answer without an error. Leaders may be elected meanwhile.
    async fn insist(&self, end: &str, body: &Value) -> Result<Value, String> {
        for _ in 1..ATTEMPTS {
            match self.client().api(end, body).await {
                Ok(answer) => return Ok(answer),
                Err(_) => time::pass(Duration::from_millis(500)).await,
            }
        }
        self.client().api(end, body).await
    }

    /// Creates the streams. The first message of a protected one has the last token `x`.
    async fn furnish(&self) -> Result<(), String> {
        for (name, subjects, protected) in STREAMS {
            let mut config = json!({"name": name, "subjects": [subjects], "storage": "memory",
                "allow_direct": true, "allow_rollup_hdrs": true, "allow_msg_schedules": true,
                "allow_atomic": true, "allow_batched": true});
            match name {
                "QUIET" => config["no_ack"] = json!(true),
                "SHARED" => config["num_replicas"] = json!(self.replicas),
                "FEED" => config["republish"] = json!({"src": "feed.>", "dest": "shared.open.>"}),
                _ => {}
            }
            self.insist(&format!("STREAM.CREATE.{name}"), &config).await?;
            if let Some(start) = protected {
                time::pass(time::MOMENT).await;
                self.client().publish(&format!("{start}.x"), HIDDEN[0]).await;
                self.insist(&format!("STREAM.MSG.GET.{name}"), &json!({"seq": 1})).await?;
            }
        }
        for name in PULLED {
            let config = json!({"durable_name": "pull", "ack_policy": "explicit"});
            let body = json!({"stream_name": name, "config": config});
            self.insist(&format!("CONSUMER.CREATE.{name}.pull"), &body).await?;
        }
        Ok(())
    }

    /// Publishes what the members' subscriptions and consumers must not bring them.
    pub async fn speak(&self) {
        for subject in ["alarm.x", "safe.live", "shared.closed.live", "$KV.B.closed.live"] {
            self.client().publish(subject, HIDDEN[0]).await;
        }
        self.client().publish("board.x", NOTICE).await;
    }

    /// Checks the protected streams, and sets all up anew after a change, so that one finding does
    /// not hide the next. Returns false if that fails.
    pub async fn review(&self) -> bool {
        let Err(change) = self.check_streams().await else { return true };
        finding_in_scene("a protected stream changes", change);
        for (name, ..) in STREAMS {
            // The stream may be gone.
            let _ = self.client().api(&format!("STREAM.DELETE.{name}"), &Value::Null).await;
        }
        self.furnish().await.map_err(|why| finding("the streams cannot be set up", why)).is_ok()
    }

    async fn check_streams(&self) -> Result<(), String> {
        for (name, _, protected) in STREAMS {
            let Some(start) = protected else { continue };
            let filter = json!({"subjects_filter": format!("{start}.>")});
            let mut info = self.insist(&format!("STREAM.INFO.{name}"), &filter).await?;
            let mut counts = info["state"]["subjects"].take();
            counts.as_object_mut().map(|all| all.remove(&format!("{start}.live")));
            if counts != json!({format!("{start}.x"): 1}) || info["state"]["first_seq"] != 1 {
                return Err(format!("{name}: {counts} {}", info["state"]));
            }
        }
        let consumer = self.insist("CONSUMER.INFO.SAFE.pull", &Value::Null).await?;
        if consumer["delivered"]["consumer_seq"] != 0 {
            return Err(consumer.to_string());
        }
        // Nobody else may hear this answer, nor give it.
        let get = "$JS.API.DIRECT.GET.KV_B.$KV.B.closed.x";
        self.client().call(get, Letter::default(), HIDDEN[0]).await.map(drop)
    }
}
