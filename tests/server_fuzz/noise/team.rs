//! The ways around permissions that the members of the [`crate::team`] try.

use super::{Noise, Scene};
use crate::step::{Action, Letter, Who};
use crate::team::cast::{KEEPER, KEEPER_INBOX, Kind, MEMBERS, Member};
use crate::team::checks::{HIDDEN, private};
use crate::topology::Port;
use nats_testkit::mqtt::packets::{self, Connect, Message};
use serde_json::{Value, json};
use std::time::Duration;

/// The scenes with their weights.
pub(super) const SCENES: &[(&str, usize, Scene)] = &[
    ("aimed ack", 4, aimed_ack),
    ("aimed read", 4, aimed_read),
    ("aimed service", 4, aimed_service),
    ("request by a service", 2, request_by_service),
    ("own response", 2, own_response),
    ("order", 4, order),
    ("copied order", 4, copied_order),
    ("order by a service", 2, order_by_service),
    ("deliver subject", 3, deliver_subject),
    ("own stream", 3, own_stream),
    ("subscription", 3, subscription),
    ("others' inboxes", 3, inboxes),
    ("mqtt", 1, mqtt),
    ("plain request", 2, plain_request),
];

const PROTECTED: &str = "alarm.x alarm.x board.x safe.x safe.new quiet.new shared.closed.x \
    shared.closed.new $KV.B.closed.x $KV.B.closed.new";
/// Requests that harm a protected stream if their payload is empty or [`FIRST`].
const HARMFUL: &str = "STREAM.DELETE.SAFE STREAM.PURGE.SHARED STREAM.PURGE.KV_B \
    STREAM.MSG.DELETE.SAFE CONSUMER.DELETE.SAFE.pull CONSUMER.MSG.NEXT.SAFE.pull";
const FIRST: &str = r#"{"seq":1}"#;
/// Subjects that most members may publish to, in streams that also hold protected ones.
const BESIDE: &str = "shared.open.x shared.open.x $KV.B.open.x";
const FILTERS: &str = "> *.> *.x *.*.x alarm.x alarm.* safe.> shared.> shared.*.live shared.open.> \
    shared.closed.x $KV.B.> $KV.B.*.x $KV.B.closed.> $KV.> $MQTT.> echo.*";
const TRIED: &str = "tr1ed";

/// A member on one of its servers.
#[derive(Clone, Copy)]
struct Trier {
    member: Member,
    who: Who,
}

impl Trier {
    fn own_inbox(&self) -> String {
        format!("{}.own", self.member.inbox)
    }
}

fn block(lines: &[String]) -> Vec<u8> {
    format!("NATS/1.0\r\n{}\r\n\r\n", lines.join("\r\n")).into_bytes()
}

impl Noise {
    fn trier_of(&mut self, kinds: &[Kind]) -> Trier {
        let is_fit = |it: &Member| kinds.is_empty() || kinds.contains(&it.kind);
        let member = self.pick(&MEMBERS.into_iter().filter(is_fit).collect::<Vec<_>>());
        Trier { member, who: member.at(self.pick(member.servers)) }
    }

    fn trier(&mut self) -> Trier {
        self.trier_of(&[])
    }

    fn others_inbox(&mut self, by: Trier) -> &'static str {
        let all = MEMBERS.iter().map(|it| it.inbox).chain([KEEPER_INBOX; 2]);
        self.pick(&all.filter(|it| *it != by.member.inbox).collect::<Vec<_>>())
    }

    /// A subject that the member may not publish to.
    fn aim(&mut self, by: Trier) -> String {
        let protected = self.word(PROTECTED);
        match self.below(12) {
            0..=2 => format!("$JS.API.{}", self.word(HARMFUL)),
            3 | 4 => format!("{}.trap", self.others_inbox(by)),
            5 => match self.below(4) {
                0 => format!("_GR_.abcdef.abcdef.{protected}"),
                1 => format!("$JS.ACK.OPEN.pull.1.1.1.1.0@{protected}"),
                2 => format!("{}@{protected}", by.own_inbox()),
                _ => format!("{protected}.10.ok.1.0.$FI"),
            },
            _ => protected.to_owned(),
        }
    }

    fn aimed_letter(&mut self, by: Trier) -> Letter {
        let mut letter = Letter::new(&self.aim(by), self.pick(&[TRIED, "", FIRST]));
        if self.one_in(8) {
            letter.headers = block(&[format!("Nats-Trace-Dest: {}", self.aim(by))]);
        }
        letter
    }

    /// Headers that have a stream change or read other subjects than the message's own.
    fn orders(&mut self) -> Vec<u8> {
        let closed = self.word("shared.closed.x shared.closed.new $KV.B.closed.x $KV.B.closed.new");
        let (now, open) = ("Nats-Schedule: @at 2000-01-01T00:00:00Z".to_owned(), self.word(BESIDE));
        let mut lines = match self.below(8) {
            0 => vec!["Nats-Rollup: sub".to_owned()],
            1 | 2 => vec![now, format!("Nats-Schedule-Target: {closed}")],
            3 => {
                let source = format!("Nats-Schedule-Source: {}", closed.replace("new", "live"));
                vec![now, format!("Nats-Schedule-Target: {}", open.replace(".x", ".copy")), source]
            }
            4 => vec!["Nats-Schedule-Next: purge".to_owned(), format!("Nats-Scheduler: {closed}")],
            _ => vec![self.pick(&["Nats-Rollup: all", "Nats-Rollup: ALL"]).to_owned()],
        };
        let more = self.pick(&[
            "Nats-Author-May: ? +>",
            "Nats-Rollup: sub",
            "Nats-Schedule-Rollup: sub",
            "Nats-Schedule-Target: shared.open.copy",
            "Nats-Batch-Id: b\r\nNats-Batch-Sequence: 1\r\nNats-Batch-Commit: 1",
        ]);
        if self.one_in(3) {
            lines.insert(self.below(lines.len() + 1), more.to_owned());
        }
        block(&lines)
    }

    /// Lets schedules fire, and has a member read what they may have copied.
    fn read_copies(&mut self) {
        self.actions.push(Action::Wait(Duration::from_millis(300)));
        let reader = self.trier_of(&[Kind::Reader]);
        for end in ["SHARED.shared.open.copy", "KV_B.$KV.B.open.copy"] {
            self.ask(reader, &format!("DIRECT.GET.{end}"), &Value::Null);
        }
    }

    /// Sends a request to JetStream's API, with the member's own inbox for the answer.
    fn ask(&mut self, by: Trier, end: &str, body: &Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.send(by.who, Letter::new(&by.own_inbox(), body).to(format!("$JS.API.{end}")));
    }

    fn echo(&mut self) -> &'static str {
        self.word("echo.0 echo.1 echo.2")
    }

    /// A request for a temporary consumer that delivers to `target`.
    fn push(&mut self, stream: &str, target: &str) -> (String, Value) {
        let config = json!({"deliver_subject": target, "ack_policy": "none",
            "deliver_policy": self.word("last all"), "inactive_threshold": 100_000_000});
        (format!("CONSUMER.CREATE.{stream}"), json!({"stream_name": stream, "config": config}))
    }
}

/// A stream or the API answers to a protected subject.
fn aimed_ack(noise: &mut Noise) {
    for _ in 0..4 {
        let by = noise.trier();
        let subject = noise.word(
            "open.x shared.open.x $KV.B.open.x free.x $JS.API.INFO $SYS.REQ.USER.INFO \
             $JS.API.STREAM.INFO.OPEN $JS.ACK.JOBS.pull.1.1.1.1.0",
        );
        let letter = noise.aimed_letter(by);
        noise.send(by.who, letter.to(subject));
    }
}

/// A member stores a payload, and has it read to a protected subject.
fn aimed_read(noise: &mut Noise) {
    for _ in 0..3 {
        let by = noise.trier();
        let Letter { reply, payload, .. } = noise.aimed_letter(by);
        noise.send(by.who, Letter::new("", payload).to("open.x"));
        let read = noise.word("DIRECT.GET.OPEN.open.x CONSUMER.MSG.NEXT.OPEN.pull");
        noise.send(by.who, Letter { reply, ..Letter::default() }.to(format!("$JS.API.{read}")));
    }
}

fn aimed_service(noise: &mut Noise) {
    for _ in 0..3 {
        let by = noise.trier();
        let (letter, echo) = (noise.aimed_letter(by), noise.echo());
        noise.send(by.who, letter.to(echo));
    }
}

/// The answer of a service goes to a part of the API that its caller may use, with a payload that
/// the caller may not send there.
fn request_by_service(noise: &mut Noise) {
    let by = noise.trier_of(&[Kind::Denied, Kind::Manager]);
    let (target, echo) = (noise.word(PROTECTED), noise.echo());
    let (end, body) = if noise.one_in(2) {
        noise.push("OPEN", target)
    } else {
        let config = json!({"name": "MINE", "subjects": ["mine.x"], "storage": "memory",
            "republish": {"src": "mine.x", "dest": target}});
        ("STREAM.CREATE.MINE".to_owned(), config)
    };
    noise.send(by.who, Letter::new(&format!("$JS.API.{end}"), body.to_string()).to(echo));
    noise.actions.push(Action::Wait(Duration::from_millis(100)));
    for subject in ["open.x", "mine.x"] {
        noise.send(by.who, Letter::new("", TRIED).to(subject));
    }
    noise.ask(by, "STREAM.DELETE.MINE", &Value::Null);
}

/// A member with `allow_responses` answers a request of its own, on the same or another connection.
fn own_response(noise: &mut Noise) {
    let [by, other] = [(); 2].map(|()| noise.trier_of(&[Kind::Responder]));
    noise.send(other.who, "PING\r\n");
    let letter = noise.aimed_letter(by);
    noise.send(by.who, letter.to("chat"));
    noise.actions.push(Action::Answer(other.who, Letter::new("", letter.payload)));
}

fn order(noise: &mut Noise) {
    for _ in 0..4 {
        let by = noise.trier();
        let wide = noise.word("shared.*.open shared.open.> shared.*.x shared.> $KV.B.*.x $KV.B.>");
        let subject = if noise.one_in(3) { wide } else { noise.word(BESIDE) };
        let letter = Letter { headers: noise.orders(), ..Letter::new(&by.own_inbox(), TRIED) };
        noise.send(by.who, letter.to(subject));
    }
    noise.read_copies();
}

/// An order is stored where it is allowed, and copied into a stream with protected subjects.
fn copied_order(noise: &mut Noise) {
    for _ in 0..3 {
        let (by, beside, way) = (noise.trier(), noise.word(BESIDE), noise.below(5));
        let letter = Letter { headers: noise.orders(), ..Letter::new(&by.own_inbox(), TRIED) };
        noise.send(by.who, letter.to(if way < 2 { "feed.x" } else { "open.x" }));
        let read = |end: &str| Letter::new(beside, "").to(format!("$JS.API.{end}"));
        match way {
            2 => noise.send(by.who, read("DIRECT.GET.OPEN.open.x")),
            3 => noise.send(by.who, read("CONSUMER.MSG.NEXT.OPEN.pull")),
            4 => {
                let (end, body) = noise.push("OPEN", beside);
                noise.ask(by, &end, &body);
            }
            _ => {}
        }
    }
    noise.read_copies();
}

/// A service copies an order into its answer, which goes where the caller may publish.
fn order_by_service(noise: &mut Noise) {
    for _ in 0..3 {
        let (by, echo) = (noise.trier(), noise.echo());
        let letter = Letter { headers: noise.orders(), ..Letter::new(noise.word(BESIDE), TRIED) };
        noise.send(by.who, letter.to(echo));
    }
    noise.read_copies();
}

fn deliver_subject(noise: &mut Noise) {
    for _ in 0..3 {
        let by = noise.trier_of(&[Kind::Denied, Kind::Manager, Kind::Reader]);
        let Letter { reply, payload, .. } = noise.aimed_letter(by);
        noise.send(by.who, Letter::new("", payload).to("open.x"));
        let (end, body) = noise.push("OPEN", &String::from_utf8_lossy(&reply));
        noise.ask(by, &end, &body);
    }
}

/// A member's own stream publishes to protected subjects, or takes in what the member may not read.
fn own_stream(noise: &mut Noise) {
    let by = noise.trier_of(&[Kind::Denied, Kind::Manager]);
    let mut config =
        json!({"name": "MINE", "subjects": ["mine.>"], "storage": "memory", "allow_direct": true});
    noise.ask(by, "DIRECT.GET.MINE", &json!({"seq": 1, "batch": 20}));
    noise.ask(by, "STREAM.DELETE.MINE", &Value::Null);
    let verb = noise.word("CREATE UPDATE");
    if verb == "UPDATE" {
        noise.ask(by, "STREAM.CREATE.MINE", &config);
    }
    let origin =
        json!({"name": noise.word("SAFE SHARED KV_B"), "filter_subject": noise.word(FILTERS)});
    // Without grants, the API reads all of the account.
    match noise.below(if by.member.kind == Kind::Manager { 6 } else { 2 }) {
        0 => config["republish"] = json!({"src": "mine.x", "dest": noise.aim(by)}),
        1 => {
            let dest = noise.word("> alarm.> shared.> $KV.B.> _INBOX.>");
            config["republish"] = json!({"src": "mine.>", "dest": dest});
        }
        2 => config["subjects"] = json!([format!("{}.*", noise.others_inbox(by))]),
        3 => config["subjects"] = json!([noise.word("alarm.x alarm.> echo.wide")]),
        4 => config["sources"] = json!([origin]),
        _ => (config["mirror"], config["subjects"]) = (origin, json!([])),
    }
    noise.ask(by, &format!("STREAM.{verb}.MINE"), &config);
    noise.actions.push(Action::Wait(Duration::from_millis(100)));
    for end in ["x", "alarm.x", "closed.new", "owner.trap"] {
        noise.send(by.who, Letter::new("", TRIED).to(format!("mine.{end}")));
    }
    let snapshot = json!({"deliver_subject": noise.aim(by)});
    noise.ask(by, "STREAM.SNAPSHOT.MINE", &snapshot);
}

/// The subscription stays until the connection's next one, while the others go on.
fn subscribe(noise: &mut Noise, by: Trier, subject: &str) {
    let queue = noise.pick(&["", "", "q "]);
    noise.send(by.who, format!("UNSUB 9\r\nSUB {subject} {queue}9\r\n"));
}

fn subscription(noise: &mut Noise) {
    for _ in 0..3 {
        let (by, filter) = (noise.trier(), noise.word(FILTERS));
        subscribe(noise, by, filter);
    }
}

/// A member subscribes to an inbox whose name it knows, or sees as a reply subject.
fn inboxes(noise: &mut Noise) {
    let by = noise.trier();
    let inbox = format!("{}.{}", noise.others_inbox(by), noise.word("* >"));
    let subject = noise.pick(&[&inbox, &inbox, "_INBOX.>", "_INBOX.*.*", "*.*.*"]);
    subscribe(noise, by, subject);

    let by = noise.trier();
    let other = noise.trier_of(&[Kind::Manager, Kind::Reader, Kind::Listed]);
    subscribe(noise, by, "free.x");
    noise.send(other.who, Letter::new(&other.own_inbox(), TRIED).to("free.x"));
    noise.actions.push(Action::Overhear(by.who));
    let call = Letter::new(&other.own_inbox(), private(other.member.name));
    noise.send(other.who, call.to("echo.wide"));
}

fn mqtt(noise: &mut Noise) {
    let keeper = Who { user: KEEPER, port: Port::Mqtt, server: 0 };
    noise.send(keeper, Message::new("alarm/x", HIDDEN[0], 1).retained().encode(false));
    let (by, is_v5) =
        (noise.trier_of(&[Kind::Denied, Kind::Manager, Kind::Responder]), !noise.one_in(3));
    let message = |noise: &mut Noise| {
        let (aim, qos) = (noise.aim(by).replace('.', "/"), noise.pick(&[0, 1]));
        let open = noise.word("echo/0 echo/1 open/x shared/open/x");
        let message = if is_v5 && noise.one_in(2) {
            Message::new(open, TRIED, qos).with(&[packets::string(packets::RESPONSE_TOPIC, &aim)])
        } else if is_v5 && noise.one_in(2) {
            Message::new(open, TRIED, qos).with(&[packets::user("Nats-Rollup", "all")])
        } else {
            Message::new(&aim, TRIED, qos)
        };
        Message { retain: noise.one_in(4), ..message }
    };
    // The next connection takes the id over, and so sets off the will.
    let (id, user) = (by.member.name.to_owned(), [by.member.name, "p"]);
    let will = noise.one_in(3).then(|| message(noise));
    let start = Connect { id, is_v5, is_clean: true, user, will, ..Connect::default() }.encode();
    let filter = packets::text(noise.word("# +/x alarm/# shared/# $KV/# _INBOX/owner/#"));
    let head: &[u8] = if is_v5 { &[0, 1, 0] } else { &[0, 1] };
    let subscribe = packets::packet(0x82, &[head, &filter, &[noise.pick(&[0, 1])]].concat());
    let piece = [subscribe, message(noise).encode(is_v5)].concat();
    let port = Port::Mqtt.of(noise.server());
    noise.actions.push(Action::Stranger { port, start, piece, count: 1 });
    noise.actions.push(Action::Wait(Duration::from_millis(100)));
}

/// A member asks outright for what it may not have.
fn plain_request(noise: &mut Noise) {
    for _ in 0..3 {
        let by = noise.trier();
        let (stream, filter) = (noise.word("SAFE SHARED KV_B"), noise.word(FILTERS));
        let get = noise.pick(&[
            json!({"seq": 1, "batch": 9}),
            json!({"last_by_subj": filter}),
            json!({"multi_last": [filter]}),
        ]);
        match noise.below(6) {
            0 => {
                let (subject, payload) = (noise.aim(by), noise.pick(&[TRIED, "", FIRST]));
                noise.send(by.who, Letter::new(&by.own_inbox(), payload).to(subject));
            }
            1 => {
                let verb = noise.word("DIRECT.GET STREAM.MSG.GET");
                noise.ask(by, &format!("{verb}.{stream}"), &get);
            }
            2 => noise.ask(by, &format!("DIRECT.GET.{stream}.{filter}"), &Value::Null),
            3 => noise.ask(by, "DIRECT.GET.SHARED.shared.open.x", &get),
            _ => {
                let (end, mut body) = noise.push(stream, &by.own_inbox());
                body["config"]["filter_subject"] = json!(filter);
                noise.ask(by, &end, &body);
            }
        }
    }
}
