//! A stream with the consumer `C`, on one server or in a cluster.

use nats_testkit::{Client, Message, Server, eventually};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU32, Ordering};

pub const MS: u64 = 1_000_000;

/// Makes a test of each statement on one server, and one test of all in a cluster. Each runs with
/// files and in memory.
macro_rules! statements {
    ($($name:ident),+ $(,)?) => {
        mod one_server {
            $(#[test]
            fn $name() {
                let server = nats_testkit::Server::start(&$crate::extensions::config());
                $crate::extensions::scene::run_all(&server, 1, &[(stringify!($name), super::$name)]);
            })+
        }

        #[test]
        fn all_hold_in_a_cluster() {
            let servers = nats_testkit::cluster(3, &$crate::extensions::config());
            $crate::extensions::scene::run_all(&servers[0], 3, &[$((stringify!($name), $name)),+]);
        }
    };
}
pub(super) use statements;

type Statement = (&'static str, fn(&mut Scene));

pub fn run_all(server: &Server, replicas: u64, statements: &[Statement]) {
    for statements in statements.chunks(6) {
        std::thread::scope(|scope| {
            for (name, statement) in statements {
                for storage in ["file", "memory"] {
                    let thread = std::thread::Builder::new().name(format!("{name} in {storage}"));
                    let run = move || statement(&mut Scene::new(server, storage, replicas));
                    thread.spawn_scoped(scope, run).unwrap();
                }
            }
        });
    }
}

pub struct Scene {
    pub client: Client,
    /// The stream's name, and the first token of its subjects.
    pub name: String,
    place: Value,
}

/// A message from a consumer.
pub struct Delivery {
    pub message: Message,
    pub count: u64,
    pub seq: u64,
    pub consumer_seq: u64,
}

impl Delivery {
    pub fn of(message: Message) -> Self {
        let numbers: Vec<u64> = message.reply.rsplit('.').map_while(|it| it.parse().ok()).collect();
        let [_, _, consumer_seq, seq, count] = numbers[..] else { panic!("{message:?}") };
        Self { message, count, seq, consumer_seq }
    }
}

fn merged(mut base: Value, more: &Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

impl Scene {
    pub fn new(server: &Server, storage: &str, replicas: u64) -> Self {
        static STREAMS: AtomicU32 = AtomicU32::new(0);
        let name = format!("S{}", STREAMS.fetch_add(1, Ordering::Relaxed));
        let place = json!({"storage": storage, "num_replicas": replicas});
        Self { client: server.client("a"), name, place }
    }

    /// Creates the stream, with these fields.
    pub fn stream(&mut self, more: &Value) {
        let name = self.name.clone();
        self.create(&name, &format!("{name}.>"), more);
    }

    /// The name of the stream that takes the letters.
    pub fn target_name(&self) -> String {
        format!("DEAD_{}", self.name)
    }

    /// Creates that stream.
    pub fn target(&mut self, more: &Value) {
        self.create(&self.target_name(), &format!("$DLQ.{}.>", self.name), more);
    }

    fn create(&mut self, name: &str, subject: &str, more: &Value) {
        let config = merged(json!({"name": name, "subjects": [subject]}), &self.place);
        self.client.api_ok(&format!("STREAM.CREATE.{name}"), &merged(config, more));
    }

    /// Creates or updates a consumer, `C` unless `more` names another. Returns the answer.
    pub fn try_consumer(&mut self, more: &Value) -> Value {
        let base = json!({"durable_name": "C", "ack_policy": "explicit", "ack_wait": 600_000 * MS});
        let config = merged(base, more);
        let api =
            format!("CONSUMER.CREATE.{}.{}", self.name, config["durable_name"].as_str().unwrap());
        self.client.api(&api, &json!({"stream_name": self.name, "config": config}))
    }

    #[track_caller]
    pub fn consumer(&mut self, more: &Value) {
        let answer = self.try_consumer(more);
        assert!(answer["error"].is_null(), "{answer}");
    }

    /// A request about the stream, such as `STREAM.PURGE`.
    #[track_caller]
    pub fn api(&mut self, what: &str, body: &Value) -> Value {
        self.client.api_ok(&format!("{what}.{}", self.name), body)
    }

    /// Publishes an empty message on each of these subjects below the stream's.
    #[track_caller]
    pub fn publish(&mut self, subjects: &str) {
        subjects.split(' ').for_each(|subject| self.publish_with(subject, "", ""));
    }

    #[track_caller]
    pub fn publish_with(&mut self, subject: &str, headers: &str, body: &str) {
        let answer = self.client.request(&format!("{}.{subject}", self.name), headers, body).json();
        assert!(answer["error"].is_null(), "{answer}");
    }

    /// The first answer to a pull request.
    #[track_caller]
    pub fn ask(&mut self, consumer: &str, request: &Value) -> Message {
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{}.{consumer}", self.name);
        self.client.request(&subject, "", request.to_string())
    }

    /// Waits for the next message.
    #[track_caller]
    pub fn next(&mut self) -> Delivery {
        Delivery::of(self.ask("C", &json!({"batch": 1})))
    }

    /// Waits for the next message, which must be this delivery of this sequence.
    #[track_caller]
    pub fn expect(&mut self, seq: u64, count: u64) -> Delivery {
        let delivery = self.next();
        assert_eq!((delivery.seq, delivery.count), (seq, count), "sequence and delivery count");
        delivery
    }

    /// Sends a pull request that soon expires, and awaits no answer.
    pub fn pull_to(&mut self, inbox: &str) {
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{}.C", self.name);
        self.client.publish(
            &subject,
            inbox,
            "",
            json!({"batch": 1, "expires": 100 * MS}).to_string(),
        );
    }

    /// Checks that the consumer has nothing to deliver.
    #[track_caller]
    pub fn expect_nothing(&mut self) {
        let answer = self.ask("C", &json!({"batch": 1, "expires": 100 * MS}));
        assert!(answer.headers.starts_with("NATS/1.0 408"), "{answer:?}");
    }

    /// Sends an acknowledgement of any kind, and waits for its confirmation.
    #[track_caller]
    pub fn answer(&mut self, delivery: &Delivery, text: &str) {
        let answer = self.client.request(&delivery.message.reply, "", text);
        assert!(answer.headers.is_empty(), "{answer:?}");
    }

    /// Sends one without a reply subject.
    pub fn tell(&mut self, delivery: &Delivery, text: &str) {
        self.client.publish(&delivery.message.reply, "", "", text);
    }

    /// Subscribes to the consumer's advisories of one kind.
    pub fn advisories(&mut self, kind: &str) -> u32 {
        self.client.subscribe(&format!("$JS.EVENT.ADVISORY.CONSUMER.{kind}.{}.C", self.name))
    }

    #[track_caller]
    pub fn info(&mut self) -> Value {
        self.client.api_ok(&format!("CONSUMER.INFO.{}.C", self.name), &Value::Null)
    }

    /// Waits until the consumer's information has `value` at this JSON pointer.
    #[track_caller]
    pub fn await_info(&mut self, pointer: &str, value: u64) -> Value {
        eventually(&format!("{pointer} is {value}"), || {
            Some(self.info()).filter(|info| info.pointer(pointer).is_some_and(|it| *it == value))
        })
    }

    #[track_caller]
    pub fn messages(&mut self, stream: &str) -> u64 {
        let info = self.client.api_ok(&format!("STREAM.INFO.{stream}"), &Value::Null);
        info["state"]["messages"].as_u64().unwrap()
    }

    /// Waits until the stream has `source` messages, and the target `letters`.
    #[track_caller]
    pub fn await_messages(&mut self, source: u64, letters: u64) {
        let names = [self.name.clone(), self.target_name()];
        eventually(&format!("{source} messages and {letters} letters are stored"), || {
            (names.each_ref().map(|name| self.messages(name)) == [source, letters]).then_some(())
        });
    }

    /// The letter at a sequence of the target.
    #[track_caller]
    pub fn letter(&mut self, seq: u64) -> Message {
        let api = format!("STREAM.MSG.GET.{}", self.target_name());
        let stored = self.client.api_ok(&api, &json!({"seq": seq}))["message"].take();
        let text = |field: &str| stored[field].as_str().unwrap_or_default().to_owned();
        let bytes = |field: &str| data_encoding::BASE64.decode(text(field).as_bytes()).unwrap();
        let headers = String::from_utf8(bytes("hdrs")).unwrap();
        Message { subject: text("subject"), reply: String::new(), headers, body: bytes("data") }
    }

    /// The consumer's entry in `/jsz` of `server`.
    pub fn monitored(&self, server: &Server) -> Value {
        self.monitored_stream(server)["consumer_detail"][0].take()
    }

    /// The stream's entry there.
    pub fn monitored_stream(&self, server: &Server) -> Value {
        let jsz = server.get("/jsz?acc=A&consumers=true");
        let mut streams =
            jsz["account_details"][0]["stream_detail"].as_array().into_iter().flatten();
        streams.find(|stream| stream["name"] == *self.name).cloned().unwrap_or_default()
    }

    /// A series of the `STREAM` or the `CONSUMER` in `/metrics`. `more` follows its labels.
    pub fn series(&self, kind: &str, name: &str, more: &str) -> String {
        let consumer = if kind == "STREAM" { "" } else { r#",consumer="C""# };
        let (kind, stream) = (kind.to_lowercase(), &self.name);
        format!(r#"nats_{kind}_{name}{{account="A",stream="{stream}"{consumer}{more}}}"#)
    }

    /// Makes the server at this index the leader of the `STREAM` or the `CONSUMER`.
    pub fn move_leader(&mut self, kind: &str, to: usize) {
        let name = if kind == "STREAM" { self.name.clone() } else { format!("{}.C", self.name) };
        self.client.move_leader(kind, &name, &format!("n{}", to + 1));
    }

    /// Waits until the server at this index leads the consumer, and connects to it.
    pub fn follow(&mut self, servers: &[Server], at: usize) {
        let series = self.series("CONSUMER", "leader", "");
        eventually("the server serves the consumer", || {
            (super::metric(&servers[at], &series) == Some(1.0)).then_some(())
        });
        self.client = servers[at].client("a");
    }

    /// Gives the consumer another leader, and connects to that.
    pub fn fail_over(&mut self, servers: &[Server]) {
        let next = (super::leader_in(&self.info()) + 1) % servers.len();
        self.move_leader("CONSUMER", next);
        self.follow(servers, next);
    }

    /// Restarts a single server, as upstream's if that is given.
    pub fn restart(&mut self, server: &mut Server, program: Option<std::path::PathBuf>) {
        self.client.flush();
        server.stop();
        server.program = program;
        server.run();
        self.client = server.client("a");
    }
}

/// The value of a header.
pub fn header<'a>(message: &'a Message, key: &str) -> Option<&'a str> {
    message.headers.lines().find_map(|line| Some(line.strip_prefix(key)?.strip_prefix(':')?.trim()))
}
