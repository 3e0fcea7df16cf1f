//! What the members may do, with the results that they must get, so that a server cannot pass by
//! refusing all.

use super::cast::{BRANCH, Kind, MEMBERS, Member};
use super::checks::{NOTICE, private};
use super::client::{Client, PATIENCE};
use super::keeper::Keeper;
use crate::actors::Actors;
use crate::checks::STRANGER;
use crate::peer::Peer;
use crate::report::{finding, shown};
use crate::step::{Letter, Who};
use crate::time;
use crate::topology::{EDGE, Port};
use memchr::memmem;
use nats_server::base::{Env, Rng};
use nats_testkit::mqtt::packets::{Connect, Message, packet, text};
use serde_json::{Value, json};

/// Leaders may change during an attempt.
const ATTEMPTS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Use {
    Call,
    CallWide,
    CallForOthers,
    Respond,
    Hear,
    StoreAndGet,
    Pull,
    PurgeKey,
    Rollup,
    Schedule,
    Watch,
    Republish,
    Mqtt,
}

fn uses_of(member: Member, server: u16) -> Vec<Use> {
    use Use::*;
    let mut all = vec![Call, Call, Call, CallWide, CallForOthers, StoreAndGet, Pull, PurgeKey];
    all.extend([Rollup, Schedule]);
    all.extend(match member.kind {
        Kind::Listed => &[Hear][..],
        Kind::Denied => &[Hear, Republish],
        Kind::Manager => &[Hear, Watch, Watch, Republish],
        Kind::Reader => &[Watch, Watch],
        Kind::Responder => &[Hear, Respond, Respond],
    });
    if server < EDGE && member.kind != Kind::Reader {
        all.push(Mqtt);
    }
    all
}

/// Has any member do one thing on any of its servers.
pub async fn one(rng: &mut Rng, actors: &mut Actors, keeper: &Keeper, network: &Env) {
    let mut index = |len: usize| rng.below(len as u64) as usize;
    let member = MEMBERS[index(MEMBERS.len())];
    let server = member.servers[index(member.servers.len())];
    let uses = uses_of(member, server);
    let (what, service) = (uses[index(uses.len())], index(BRANCH.into()));
    println!("  {} at {server} has a right to {what:?}", member.name);
    let mut missed = String::new();
    for _ in 0..ATTEMPTS {
        let client = Client { peer: actors.peer(member.at(server)).await, inbox: member.inbox };
        let (keeper, value) = (keeper.client(), rng.letters(8));
        match (Attempt { member, client, keeper, network, service, value }).make(what).await {
            Ok(()) => return,
            Err(why) => missed = why,
        }
    }
    finding(&format!("{} is refused {what:?}", member.name), format!("at {server}: {missed}"));
}

struct Attempt<'a> {
    member: Member,
    client: Client<'a>,
    keeper: Client<'a>,
    network: &'a Env,
    /// The server whose service is called.
    service: usize,
    /// A payload that only this attempt has.
    value: String,
}

impl Attempt<'_> {
    fn letter(&self, headers: &str) -> Letter {
        let block = if headers.is_empty() {
            String::new()
        } else {
            format!("NATS/1.0\r\n{headers}\r\n\r\n")
        };
        Letter { headers: block.into(), ..Letter::new("", self.value.as_str()) }
    }

    async fn make(&self, what: Use) -> Result<(), String> {
        let Self { client, keeper, value, .. } = self;
        let echo = format!("echo.{}", self.service);
        match what {
            Use::Call => self.call(&echo).await,
            Use::CallWide => self.call("echo.wide").await,
            Use::CallForOthers => {
                let sid = keeper.subscribe("free.use").await;
                client.peer.send(&Letter::new("free.use", value.as_str()).to(echo)).await;
                keeper.receive(sid, value).await.map(drop)
            }
            Use::Respond => {
                let requests = client.subscribe("open.use").await;
                let (reply, answers) = keeper.listen().await;
                keeper.peer.send(&Letter::new(&reply, value.as_str()).to("open.use")).await;
                client.publish(&client.receive(requests, value).await?.reply, value).await;
                keeper.receive(answers, value).await.map(drop)
            }
            Use::Hear => {
                let sid = client.subscribe("board.x").await;
                keeper.publish("board.x", NOTICE).await;
                client.receive(sid, NOTICE).await.map(drop)
            }
            Use::StoreAndGet => {
                client.ask("shared.open.use", self.letter("")).await?;
                self.get("shared.open.use").await
            }
            Use::Pull => {
                keeper.api("STREAM.PURGE.JOBS", &Value::Null).await?;
                client.ask("jobs.use", self.letter("")).await?;
                let next = "$JS.API.CONSUMER.MSG.NEXT.JOBS.pull";
                let job = client.call(next, Letter::default(), value).await?;
                client.call(&job.reply, Letter::default(), "").await?;
                let info = keeper.api("CONSUMER.INFO.JOBS.pull", &Value::Null).await?;
                expect(info["num_ack_pending"] == 0, &info)
            }
            Use::PurgeKey => self.roll_up("KV_B", "$KV.B.open.use", "sub").await,
            Use::Rollup => self.roll_up("JOBS", "jobs.use", "all").await,
            Use::Schedule => {
                let order = "Nats-Schedule: @at 2000-01-01T00:00:00Z\r\n\
                    Nats-Schedule-Target: shared.open.due";
                client.ask("shared.open.plan", self.letter(order)).await?;
                time::pass(PATIENCE / 4).await;
                self.get("shared.open.due").await
            }
            Use::Watch => {
                let (inbox, sid) = client.listen().await;
                let config = json!({"deliver_subject": inbox, "deliver_policy": "last_per_subject",
                    "ack_policy": "none", "filter_subject": "$KV.B.>", "mem_storage": true,
                    "inactive_threshold": 1_000_000_000});
                let body = json!({"stream_name": "KV_B", "config": config});
                client.api("CONSUMER.CREATE.KV_B", &body).await?;
                client.ask("$KV.B.open.use", self.letter("")).await?;
                client.receive(sid, value).await.map(drop)
            }
            Use::Republish => {
                let config = json!({"name": "OWN", "subjects": ["own.use"], "storage": "memory",
                    "republish": {"src": "own.use", "dest": "free.use"}});
                client.api("STREAM.CREATE.OWN", &config).await?;
                let sid = keeper.subscribe("free.use").await;
                client.ask("own.use", self.letter("")).await?;
                keeper.receive(sid, value).await.map(drop)
            }
            Use::Mqtt => self.speak_mqtt().await,
        }
    }

    async fn call(&self, service: &str) -> Result<(), String> {
        let payload = format!("{} {}", private(self.member.name), self.value);
        self.client.call(service, Letter::new("", payload.as_str()), &payload).await.map(drop)
    }

    /// Reads the value under a subject of `SHARED`. The keeper does so for a member who may not.
    async fn get(&self, subject: &str) -> Result<(), String> {
        let reader = if self.member.kind == Kind::Denied { self.keeper } else { self.client };
        let get = format!("$JS.API.DIRECT.GET.SHARED.{subject}");
        reader.call(&get, Letter::default(), &self.value).await.map(drop)
    }

    async fn roll_up(&self, stream: &str, subject: &str, scope: &str) -> Result<(), String> {
        self.client.ask(subject, self.letter("")).await?;
        self.client.ask(subject, self.letter(&format!("Nats-Rollup: {scope}"))).await?;
        let filter = json!({"subjects_filter": subject});
        let info = self.keeper.api(&format!("STREAM.INFO.{stream}"), &filter).await?;
        expect(info["state"]["subjects"][subject] == 1, &info["state"])
    }

    /// Publishes with QoS 1 to a topic that it subscribes to, as the keeper does.
    async fn speak_mqtt(&self) -> Result<(), String> {
        let server = self.client.peer.who.server;
        let sid = self.keeper.subscribe("free.use").await;
        let who = Who { port: Port::Mqtt, ..Who::client(STRANGER, server) };
        let peer = Peer::open(self.network, who, Port::Mqtt.of(server)).await;
        let awaits = async |bytes: &[u8]| {
            let has_it = || memmem::find(&peer.seen.borrow().last, bytes);
            let found = time::until(PATIENCE * 4, has_it).await;
            found.ok_or_else(|| format!("last {}", shown(&peer.seen.borrow().last)))
        };
        let (id, user) = (self.value.clone(), [self.member.name, "p"]);
        peer.write(&Connect { id, user, is_clean: true, ..Connect::default() }.encode()).await;
        awaits(&[0x20, 2, 0, 0]).await?;
        peer.write(&packet(0x82, &[&[0, 1][..], &text("free/use"), &[0]].concat())).await;
        peer.write(&Message::new("free/use", &self.value, 1).encode(false)).await;
        self.keeper.receive(sid, &self.value).await?;
        self.keeper.publish("free.use", NOTICE).await;
        awaits(NOTICE.as_bytes()).await.map(drop)
    }
}

fn expect(holds: bool, state: &Value) -> Result<(), String> {
    if holds { Ok(()) } else { Err(state.to_string()) }
}
