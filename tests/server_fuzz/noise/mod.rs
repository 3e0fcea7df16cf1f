//! Generates the noise from a seed.
//!
//! A step is a scene: a few actions that belong together. Scenes build valid input from a small
//! vocabulary, so that their streams, consumers and subjects meet, and then spoil a part or two of
//! it. Each seed leaves some scenes out, so that a frequent fault does not hide a rare one.

mod archives;
mod clients;
mod configs;
pub mod grants;
mod headers;
mod jetstream;
mod json;
mod leaf;
mod mqtt;
mod mqtt5;
mod strangers;
mod sweeps;
mod team;
mod text;

use crate::step::{Action, Letter, Who};
use crate::team::cast;
use crate::topology::{EDGE, GRANTEE, Port};
use nats_server::base::Rng;

/// Part of most names and payloads of the noise, by which the bystanders know it.
pub const TAINT: &str = "n0ise";
/// The payload of users whose permissions are limited.
pub const LIMITED: &str = "l1mited";

type Scene = fn(&mut Noise);

/// The scenes with their weights.
const SCENES: &[(&str, usize, Scene)] = &[
    ("publish", 14, clients::publish),
    ("many headers", 2, clients::many_headers),
    ("broken headers", 3, clients::broken_headers),
    ("each header", 4, sweeps::headers),
    ("subscribe", 4, clients::subscribe),
    ("fan-out", 2, clients::fan_out),
    ("service", 8, clients::service),
    ("system request", 8, clients::system_request),
    ("raw operation", 2, clients::raw),
    ("limited client", 2, clients::limited),
    ("frames", 2, clients::frames),
    ("streams", 12, jetstream::streams),
    ("consumer", 10, jetstream::consumer),
    ("each field of a stream", 4, sweeps::stream),
    ("each field of a consumer", 4, sweeps::consumer),
    ("many consumers", 1, jetstream::many_consumers),
    ("api request", 10, jetstream::request),
    ("store", 12, jetstream::store),
    ("schedules", 2, jetstream::schedules),
    ("read", 5, jetstream::read),
    ("repeat", 5, jetstream::repeat),
    ("crowd", 2, jetstream::crowd),
    ("count", 1, jetstream::count),
    ("pass on", 6, jetstream::pass_on),
    ("ring", 2, jetstream::ring),
    ("restore", 5, archives::restore),
    ("leaf node", 6, leaf::operations),
    ("mqtt", 6, mqtt::packets),
    ("mqtt retained", 1, mqtt::retained),
    ("mqtt records", 3, mqtt::records),
    ("mqtt 5", 6, mqtt5::packets),
    ("mqtt 5 records", 2, mqtt5::records),
    ("strangers", 8, strangers::visits),
    ("grants", 10, grants::requests),
    ("token", 4, grants::token),
    ("wait", 2, |noise| noise.wait(3)),
];

pub struct Noise {
    /// Gives each step numbers of its own, so that a change to one scene leaves the others alone.
    steps: Rng,
    rng: Rng,
    server_ids: [String; 2],
    scenes: &'static [(&'static str, usize, Scene)],
    /// Indexes of the scenes, each as often as its weight.
    deck: Vec<usize>,
    /// Whether this seed asks for traces, which any message can do.
    traces: bool,
    /// The noisy account of the current step.
    account: &'static str,
    actions: Vec<Action>,
    /// Bytes of the longest list of sources so far, and of the largest MQTT session.
    sources: usize,
    session: usize,
}

impl Noise {
    pub fn new(seed: u64, server_ids: [String; 2]) -> Self {
        let mut steps = Rng::from_seed(seed);
        let rng = Rng::from_seed(steps.next_u64());
        let scenes = if crate::team::has_seed(seed) { team::SCENES } else { SCENES };
        let mut noise = Self {
            steps,
            rng,
            server_ids,
            scenes,
            deck: vec![scenes.len() - 1],
            traces: seed.is_multiple_of(2),
            account: "A",
            actions: Vec::new(),
            sources: 0,
            session: 0,
        };
        for (index, (_, weight, _)) in scenes.iter().enumerate() {
            let times = weight * noise.pick(&[0, 0, 1, 3]);
            noise.deck.extend(std::iter::repeat_n(index, times));
        }
        noise
    }

    /// The name and the actions of a step. The first two set up the accounts.
    pub fn step(&mut self, number: usize) -> (&'static str, Vec<Action>) {
        if number > 2 {
            return self.any_step();
        }
        self.rng = Rng::from_seed(self.steps.next_u64());
        self.account = ["A", "B"][number - 1];
        jetstream::setup(self);
        ("setup", std::mem::take(&mut self.actions))
    }

    /// The name and the actions of a scene from the deck.
    pub fn any_step(&mut self) -> (&'static str, Vec<Action>) {
        self.rng = Rng::from_seed(self.steps.next_u64());
        self.account = self.pick(&["A", "B"]);
        let card = self.below(self.deck.len());
        let (name, _, scene) = self.scenes[self.deck[card]];
        scene(self);
        (name, std::mem::take(&mut self.actions))
    }

    /// The stored input that a step may make the servers go through, however short it is. Each login
    /// subscribes to all filters of its session, up to their limit. A stream that is deleted or
    /// updated makes a request for each source, which is four times as long as the source. So does
    /// one whose origins are missing, while time passes. A ring passes its message on
    /// for as long as it takes to notice that.
    pub fn stored_for(&self, scene: &str, actions: &[Action]) -> usize {
        let wakes_sources = |action: &Action| match action {
            Action::Send(_, bytes) => memchr::memmem::find(bytes, b".STREAM.").is_some(),
            Action::Series { subject, .. } => subject.contains(".STREAM."),
            Action::Wait(_) => true,
            _ => false,
        };
        match scene {
            _ if scene.starts_with("mqtt") => self.session,
            "ring" => 4 * self.sources + text::LARGE,
            _ if actions.iter().any(wakes_sources) => 4 * self.sources,
            _ => 0,
        }
    }

    fn below(&mut self, n: usize) -> usize {
        self.rng.below(n as u64) as usize
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// One of the words of a list.
    fn word(&mut self, list: &'static str) -> &'static str {
        self.pick(&list.split_whitespace().collect::<Vec<_>>())
    }

    /// A size up to `most`: often small, often close to the most.
    fn size(&mut self, most: usize) -> usize {
        match self.below(3) {
            0 => most - self.below(most / 8 + 1),
            _ => (most >> self.below(most.max(2).ilog2() as usize)).max(1),
        }
    }

    fn server(&mut self) -> u16 {
        self.pick(&[0, 1])
    }

    fn other_account(&self) -> &'static str {
        if self.account == "A" { "B" } else { "A" }
    }

    /// A plain client of the step's account in the cluster.
    fn client(&mut self) -> Who {
        Who::client(self.account, self.server())
    }

    /// Any connection of the step's account that speaks the clients' protocol.
    fn speaker(&mut self) -> Who {
        match self.below(8) {
            0 => Who { port: Port::WebSocket, ..self.client() },
            1 if self.account == "A" => Who::client("A", EDGE),
            _ => self.client(),
        }
    }

    fn send(&mut self, who: Who, bytes: impl Into<Vec<u8>>) {
        self.actions.push(Action::Send(who, bytes.into()));
    }

    fn publish(&mut self, subject: &str, letter: &Letter) {
        let who = self.speaker();
        self.send(who, letter.to(subject));
    }

    /// Sends a request to JetStream's API as a well-behaved client does.
    fn api(&mut self, end: &str, body: impl Into<Vec<u8>>) {
        let who = self.client();
        self.send(who, Letter::new("inbox.api", body).to(format!("$JS.API.{end}")));
    }

    fn wait(&mut self, seconds: u64) {
        self.actions.push(Action::Wait(std::time::Duration::from_secs(seconds)));
    }
}

/// What a noisy connection subscribes to after its login, so that messages cross the links.
pub fn subscriptions(who: Who) -> Vec<u8> {
    let Who { user, server, .. } = who;
    match (who.port, user) {
        (Port::Mqtt, _) => Vec::new(),
        _ if cast::has(user) => cast::subscriptions(user),
        (Port::Leaf, _) => b"LS+ x.>\r\nLS+ hidden.>\r\nLS+ *.x\r\n".to_vec(),
        (_, GRANTEE) => b"SUB _INBOX.own.* 1\r\n".to_vec(),
        (_, "allowed") => b"SUB *.x 1\r\n".to_vec(),
        (Port::Client, _) if server != EDGE => {
            let own = format!("SUB help.{user}.> 3\r\nSUB other.news.> 4\r\n");
            ["SUB x.> 1\r\nSUB inbox.> 2\r\n", &own].concat().into_bytes()
        }
        _ => b"SUB x.> 1\r\n".to_vec(),
    }
}
