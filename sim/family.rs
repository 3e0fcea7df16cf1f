//! A family is one incarnation of a stream name: the stream, perhaps a second one that copies it,
//! and perhaps a consumer.

use crate::client::Client;
use crate::context::Sim;
use crate::ledger::Ledger;
use crate::plan::Shape;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::time::Duration;

pub const CONSUMER: &str = "C";
const ACK_WAIT_NS: u64 = 2_000_000_000;
/// Longer than any run, so that a repeated publish is always recognised.
const DUPLICATE_WINDOW_NS: u64 = 7_200_000_000_000;

/// What a stream keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeps {
    All,
    LastOfKey,
    Unacknowledged,
}

pub struct Stream {
    pub name: String,
    /// 0 for the origin, 1 for the copy.
    pub index: usize,
    pub keeps: Keeps,
    config: Value,
    pub replicas: Cell<usize>,
    /// Its servers; `None` while they change.
    pub peers: RefCell<Option<Vec<String>>>,
    /// It has one replica, or the change in progress began with one.
    pub may_be_single: Cell<bool>,
}

pub struct Family {
    pub generation: u64,
    pub shape: Shape,
    pub streams: Vec<Stream>,
    pub ledger: RefCell<Ledger>,
    /// A fault has taken data that had no other copy. Nothing is checked, and it is replaced.
    pub is_lost: Cell<bool>,
    /// Its workloads stop, since it is about to be deleted.
    pub is_ending: Cell<bool>,
    /// Its operator has made the last change, and that has ended.
    pub is_at_rest: Cell<bool>,
    /// How many of its workloads run.
    pub workloads: Cell<usize>,
    /// When an ack last went without an answer.
    pub unanswered: Cell<Option<Duration>>,
    /// What its operator waits for.
    pub waits_for: RefCell<String>,
}

/// What begins the payloads of a family.
pub fn mark(name: &str, generation: u64) -> String {
    format!("<{name}/{generation}>")
}

pub fn copy_name(name: &str) -> String {
    format!("{name}_COPY")
}

impl Stream {
    fn new(sim: &Sim, name: String, index: usize, generation: u64, mut config: Value) -> Self {
        let keeps = match config["retention"].is_null() {
            false => Keeps::Unacknowledged,
            true if config["max_msgs_per_subject"].is_null() => Keeps::All,
            true => Keeps::LastOfKey,
        };
        config["name"] = json!(name);
        config["description"] = json!(format!("generation {generation}"));
        config["storage"] = json!(if sim.plan.in_memory { "memory" } else { "file" });
        let replicas = *sim.pick(&sim.plan.replicas);
        let (may_be_single, peers) = (Cell::new(replicas == 1), RefCell::default());
        Self { name, index, keeps, config, replicas: Cell::new(replicas), peers, may_be_single }
    }

    pub fn config(&self) -> Value {
        let mut config = self.config.clone();
        config["num_replicas"] = json!(self.replicas.get());
        config
    }

    /// Whether `server` may have the only copy of some of its data.
    fn depends_on(&self, server: &str) -> bool {
        self.may_be_single.get()
            && self.peers.borrow().as_ref().is_none_or(|peers| peers[0] == server)
    }
}

impl Family {
    pub fn draw(sim: &Sim, name: &str, generation: u64) -> Self {
        let shape = *sim.pick(&sim.plan.shapes);
        let mut origin = json!({"subjects": [format!("{name}.{generation}.*")], "duplicate_window": DUPLICATE_WINDOW_NS});
        match shape {
            Shape::WorkQueue | Shape::SourcedQueue => origin["retention"] = json!("workqueue"),
            Shape::Interest => origin["retention"] = json!("interest"),
            Shape::KeyValue => {
                origin["max_msgs_per_subject"] = json!(1);
                origin["allow_direct"] = json!(true);
            }
            Shape::Log | Shape::Mirrored | Shape::Sourced | Shape::SourcingQueue => {}
        }
        let copy = match shape {
            Shape::Mirrored => Some(json!({"mirror": {"name": name}})),
            Shape::Sourced | Shape::SourcedQueue => Some(json!({"sources": [{"name": name}]})),
            Shape::SourcingQueue => {
                Some(json!({"sources": [{"name": name}], "retention": "workqueue"}))
            }
            Shape::Log | Shape::WorkQueue | Shape::Interest | Shape::KeyValue => None,
        };
        let mut streams = vec![Stream::new(sim, name.to_owned(), 0, generation, origin)];
        streams.extend(copy.map(|copy| Stream::new(sim, copy_name(name), 1, generation, copy)));
        Self {
            generation,
            shape,

            streams,
            ledger: RefCell::new(Ledger::new(mark(name, generation))),
            is_lost: Cell::default(),
            is_ending: Cell::default(),
            is_at_rest: Cell::default(),
            workloads: Cell::default(),
            unanswered: Cell::default(),
            waits_for: RefCell::new("its creation".to_owned()),
        }
    }

    pub fn origin(&self) -> &Stream {
        &self.streams[0]
    }

    pub fn mark(&self) -> String {
        self.ledger.borrow().mark.clone()
    }

    pub fn subject(&self, key: u64) -> String {
        format!("{}.{}.{key}", self.origin().name, self.generation)
    }

    /// The stream that has the consumer.
    pub fn consumed(&self) -> Option<&Stream> {
        match self.shape {
            Shape::Log | Shape::WorkQueue | Shape::Interest => self.streams.first(),
            Shape::SourcingQueue => self.streams.last(),
            Shape::KeyValue | Shape::Mirrored | Shape::Sourced | Shape::SourcedQueue => None,
        }
    }

    /// The request that creates a consumer of `stream`, which differs from all earlier ones.
    pub fn consumer_request(sim: &Sim, stream: &Stream) -> Value {
        let config = json!({
            "durable_name": CONSUMER,
            "description": format!("asked for at {:?}", sim.now()),
            "ack_policy": "explicit",
            "ack_wait": ACK_WAIT_NS,
        });
        json!({"stream_name": stream.name, "config": config, "action": "create"})
    }

    pub fn depends_on(&self, server: &str) -> bool {
        self.streams.iter().any(|stream| stream.depends_on(server))
    }

    pub fn lose(&self, sim: &Sim) {
        if !self.is_lost.replace(true) {
            sim.note(format_args!("{} may have lost data, and is given up", self.mark()));
        }
    }

    /// Whether the answer to a request that was sent in `epoch` is checked.
    pub fn counts(&self, epoch: u64) -> bool {
        !self.is_lost.get() && self.ledger.borrow().epoch == epoch
    }

    /// Whether the origin has several replicas, which do not change.
    pub fn is_replicated(&self) -> bool {
        let is_placed = self.origin().peers.borrow().as_ref().is_some_and(|peers| peers.len() > 1);
        is_placed && !self.is_lost.get() && !self.is_ending.get()
    }

    /// The servers of a stream, its leader first, if they are the wanted number and up to date. The
    /// same must hold for its consumer.
    pub async fn placement(
        &self,
        client: &mut Client,
        stream: &Stream,
    ) -> Result<Vec<String>, String> {
        let (name, wanted) = (&stream.name, stream.replicas.get());
        if self.consumed().is_some_and(|consumed| consumed.index == stream.index) {
            members(client, &format!("CONSUMER.INFO.{name}.{CONSUMER}"), wanted).await?;
        }
        members(client, &format!("STREAM.INFO.{name}"), wanted).await
    }
}

/// The servers in the answer to an info request, the leader first, once `wanted` have settled.
pub async fn members(
    client: &mut Client,
    request: &str,
    wanted: usize,
) -> Result<Vec<String>, String> {
    let info = client.api(request, &Value::Null).await.map_err(|e| format!("{request}: {e:?}"))?;
    if let [only] = &client.sim.nodes[..] {
        return Ok(vec![only.name().to_owned()]);
    }
    let cluster = &info["cluster"];
    let followers = cluster["replicas"].as_array().map_or(&[][..], Vec::as_slice);
    let current = followers.iter().filter(|peer| peer["current"] == true).map(|peer| &peer["name"]);
    let names = std::iter::once(&cluster["leader"]).chain(current).filter_map(Value::as_str);
    let names: Vec<_> = names.map(str::to_owned).collect();
    match cluster["desired"].is_null() && names.len() == wanted && followers.len() + 1 == wanted {
        true => Ok(names),
        false => Err(format!("{request} shows no {wanted} settled replicas: {cluster}")),
    }
}
