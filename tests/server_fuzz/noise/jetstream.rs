//! Scenes of JetStream's clients.

use super::clients::IN_LINE;
use super::headers::block;
use super::json::merge;
use super::text::LARGE;
use super::{Noise, TAINT};
use crate::step::{Action, Letter, Who};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The requests that have no scene of their own.
const REQUESTS: &str = "INFO STREAM.NAMES STREAM.LIST STREAM.INFO.%s STREAM.PURGE.%s \
    STREAM.MSG.GET.%s STREAM.MSG.DELETE.%s STREAM.SNAPSHOT.%s STREAM.LEADER.STEPDOWN.%s \
    STREAM.PEER.REMOVE.%s STREAM.PEER.EVACUATE.%s STREAM.CANCEL_MOVE.%s CONSUMER.NAMES.%s \
    CONSUMER.LIST.%s CONSUMER.INFO.%s.%c CONSUMER.DELETE.%s.%c CONSUMER.PAUSE.%s.%c \
    CONSUMER.RESET.%s.%c CONSUMER.UNPIN.%s.%c CONSUMER.REPLAY.%s.%c \
    CONSUMER.LEADER.STEPDOWN.%s.%c \
    CONSUMER.PEER.REMOVE.%s.%c CONSUMER.PEER.EVACUATE.%s.%c DIRECT.GET.%s DIRECT.GET.%s.s0.a \
    CONSUMER.MSG.NEXT.%s.%c";

impl Noise {
    /// Replaces a stream by one with this configuration.
    fn renew_stream(&mut self, config: &Value) {
        let name = config["name"].as_str().expect("a name");
        self.api(&format!("STREAM.DELETE.{name}"), "");
        self.api(&format!("STREAM.CREATE.{name}"), config.to_string());
        self.elect(config);
    }

    /// Waits for the election of a replicated stream's leader.
    fn elect(&mut self, config: &Value) {
        if config["num_replicas"] == 2 {
            self.wait(1);
        }
    }

    /// Creates a consumer that pushes to `target`, or else is pulled from.
    pub(super) fn plain_consumer(&mut self, stream: &str, name: &str, target: Option<&str>) {
        let mut config = json!({"durable_name": name, "ack_policy": "explicit", "max_deliver": 2});
        if let Some(target) = target {
            config = json!({"durable_name": name, "ack_policy": "none", "deliver_subject": target});
        }
        // One replica needs no election, and so is there for the next action.
        config["num_replicas"] = self.pick(&[1, 1, 1, 0]).into();
        let request = json!({"stream_name": stream, "config": config});
        self.api(&format!("CONSUMER.CREATE.{stream}.{name}"), request.to_string());
    }

    /// The body of the request with this subject.
    fn request_body(&mut self, end: &str) -> Value {
        let (subject, time) = (self.filled("s0.a s1.a s0.> s1.* >"), self.time());
        let is = |part: &str| end.contains(part);
        let all = if is("GET") {
            let one = self.pick(&[
                json!({"seq": 1}),
                json!({"last_by_subj": subject}),
                json!({"next_by_subj": subject, "seq": 1, "batch": 10}),
                json!({"start_time": time, "batch": 10, "max_bytes": 10_000}),
                json!({"multi_last": [subject], "up_to_seq": 9, "batch": 10}),
                json!({"multi_last": [subject], "up_to_time": time, "no_hdr": true}),
            ]);
            return one;
        } else if is("NEXT") {
            json!({
                "batch": 10, "max_bytes": 100_000, "expires": 2_000_000_000, "no_wait": true,
                "idle_heartbeat": 500_000_000, "group": "g", "min_pending": 1,
                "min_ack_pending": 1, "id": "pin", "priority": 1,
            })
        } else if is("SNAPSHOT") {
            let to = self.target();
            return json!({"deliver_subject": to, "no_consumers": self.one_in(2),
                "chunk_size": 1024, "window_size": 1_000_000, "jsck": self.one_in(2)});
        } else if is("PURGE") {
            json!({"seq": 2, "filter": subject, "keep": 1})
        } else if is("MSG.DELETE") || is("RESET") {
            return json!({"seq": 1 + self.below(4), "no_erase": self.one_in(2)});
        } else if is("PEER") || is("STEPDOWN") {
            json!({"peer": self.word("n0 n1"), "placement": {"preferred": "n1", "tags": ["t"]}})
        } else if is("PAUSE") || is("UNPIN") {
            return json!({"pause_until": time, "group": "g"});
        } else {
            json!({"offset": 0, "subject": subject, "subjects_filter": subject,
                "deleted_details": true})
        };
        self.some_of(2, all)
    }

    /// The prefix of the own account's API, or of the part that the other account exports.
    fn prefix(&mut self) -> &'static str {
        self.word("$JS.API $JS.API other.API")
    }
}

/// Streams and consumers for the scenes to use, and listeners on both servers.
pub fn setup(noise: &mut Noise) {
    for server in [0, 1] {
        noise.send(Who::client(noise.account, server), "PING\r\n");
    }
    for n in 0..2 {
        let (config, name) = (noise.plain_stream(n), format!("S{n}"));
        noise.api(&format!("STREAM.CREATE.{name}"), config.to_string());
        noise.elect(&config);
        noise.plain_consumer(&name, "c0", None);
        noise.publish(&format!("s{n}.a"), &Letter::new("", TAINT));
    }
}

/// Creates or updates streams.
pub fn streams(noise: &mut Noise) {
    for _ in 0..=noise.below(3) {
        stream(noise);
    }
}

fn stream(noise: &mut Noise) {
    let n = noise.pick(&[0, 1, 2, 2, 2, 3, 3, 3]);
    let (config, pointer) = noise.stream_config(n);
    let is_update = n < 2 || noise.one_in(2) && pointer != "/mirror";
    if n >= 2 {
        noise.api(&format!("STREAM.DELETE.S{n}"), "");
    }
    if is_update {
        let plain = noise.plain_stream(n);
        noise.api(&format!("STREAM.CREATE.S{n}"), plain.to_string());
    }
    let body =
        if noise.one_in(5) { config.to_string().into() } else { noise.spoilt(config, pointer) };
    noise.api(&format!("STREAM.{}.S{n}", if is_update { "UPDATE" } else { "CREATE" }), body);
    let token = if noise.one_in(3) { "a".repeat(noise.size(IN_LINE)) } else { "a".to_owned() };
    noise.publish(&format!("s{n}.{token}"), &Letter::new("inbox.a", TAINT));
}

pub fn consumer(noise: &mut Noise) {
    let (n, name) = (noise.stream_number(), noise.word("c1 c2"));
    let config = noise.consumer_config(n, name);
    let action = noise.pick(&["", "", "create", "update"]);
    let pointer = match config["filter_subjects"].is_null() {
        true => noise.pick(&["", "/config", "/config"]),
        false => noise.pick(&["/config", "/config/filter_subjects"]),
    };
    let request = json!({"stream_name": format!("S{n}"), "config": config, "action": action});
    let body =
        if noise.one_in(4) { request.to_string().into() } else { noise.spoilt(request, pointer) };
    if action != "update" {
        noise.api(&format!("CONSUMER.DELETE.S{n}.{name}"), "");
    }
    let end = match noise.below(8) {
        0 => format!("CREATE.S{n}"),
        1 => format!("DURABLE.CREATE.S{n}.{name}"),
        2 => format!("CREATE.S{n}.{name}.s{n}.*"),
        _ => format!("CREATE.S{n}.{name}"),
    };
    let subject = format!("{}.CONSUMER.{end}", noise.prefix());
    noise.publish(&subject, &Letter::new("inbox.a", body));
}

/// More consumers than the account may have.
pub fn many_consumers(noise: &mut Noise) {
    let mut config = json!({"ack_policy": "none", "mem_storage": true, "num_replicas": 1});
    config[noise.word("direct sourcing headers_only")] = true.into();
    if noise.one_in(2) {
        config["deliver_subject"] = "x.y".into();
    }
    let key = noise.word("name durable_name description");
    let requests = (0..80).flat_map(|n| {
        config[key] = format!("m{n}").into();
        let request = json!({"stream_name": "S3", "config": config}).to_string();
        let name = if key == "description" { String::new() } else { format!(".m{n}") };
        Letter::new("inbox.a", request).to(format!("$JS.API.CONSUMER.CREATE.S3{name}"))
    });
    let (requests, who): (Vec<u8>, _) = (requests.collect(), noise.client());
    noise.renew_stream(&json!({"name": "S3", "subjects": ["s3.>"], "storage": "memory"}));
    noise.send(who, requests);
}

pub fn request(noise: &mut Noise) {
    let end = noise.filled(REQUESTS);
    let body = noise.request_body(&end);
    let mut letter = if noise.one_in(3) { noise.letter() } else { Letter::new("inbox.a", "") };
    letter.payload = if noise.one_in(5) { Vec::new() } else { noise.document(body) };
    let subject = noise.maybe_spoil(10, &format!("$JS.API.{end}"), IN_LINE);
    noise.publish(&subject, &letter);
}

/// Messages to a stream.
pub fn store(noise: &mut Noise) {
    let n = noise.stream_number();
    for _ in 0..=noise.below(3) {
        let mut letter = noise.letter();
        if !noise.one_in(3) {
            let headers = noise.for_stream(n);
            letter.headers = noise.spoilt_block(headers);
        }
        if noise.one_in(6) {
            let (flow, gap) = (noise.number(), noise.word("ok fail"));
            let (sequence, operation) = (noise.word("1 1 2 3 9"), noise.below(5));
            letter.reply = format!("inbox.b.{flow}.{gap}.{sequence}.{operation}.$FI").into();
        }
        let subject = format!("s{n}.{}", noise.word("a b b.c"));
        noise.publish(&subject, &letter);
    }
}

/// Schedules of all kinds, and time for them to fall due.
pub fn schedules(noise: &mut Noise) {
    let mut config = noise.plain_stream(3);
    config["allow_msg_schedules"] = true.into();
    noise.renew_stream(&config);
    for n in 0..8 {
        let headers = block(&noise.schedule(3));
        noise.publish(&format!("s3.{n}"), &Letter { headers, ..Letter::new("inbox.a", TAINT) });
    }
    noise.wait(2);
    noise.api("STREAM.DELETE.S3", "");
}

/// Pulls messages and acknowledges them.
pub fn read(noise: &mut Noise) {
    let (who, end) = (noise.client(), noise.fill("CONSUMER.MSG.NEXT.%s.%c"));
    let (body, reply) = (noise.request_body(&end), noise.filled("inbox.a inbox.a x.y s1.a"));
    let pull = Letter::new(&reply, noise.document(body)).to(format!("{}.{end}", noise.prefix()));
    noise.send(who, pull);
    let (kind, body) = match noise.below(6) {
        0 => ("-NAK ", json!({"delay": 1_000_000})),
        1 => ("+NXT ", noise.request_body(&end)),
        2 => ("+TERM ", json!(TAINT)),
        _ => (noise.word("+ACK -NAK +WPI +TERM +NXT"), Value::Null),
    };
    let body = if body.is_null() { Vec::new() } else { noise.document(body) };
    let ack = Letter { payload: [kind.as_bytes(), &body].concat(), ..noise.letter() };
    noise.actions.push(Action::Answer(who, ack));
}

/// One large message in a fresh stream, then very many messages or requests that concern it.
pub fn repeat(noise: &mut Noise) {
    let mut config = noise.plain_stream(3);
    merge(&mut config, json!({"allow_msg_schedules": true, "storage": noise.word("file memory")}));
    noise.renew_stream(&config);
    let who = noise.client();
    noise.send(who, Letter::new("inbox.a", vec![b'x'; LARGE]).to("s3.a"));
    let (mut letter, mut count) =
        (Letter::new(noise.word("nobody nobody x.y"), ""), noise.size(600));
    let header = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let subject = match noise.below(6) {
        0 => "$JS.API.DIRECT.GET.S3.s3.a",
        1 => {
            letter.payload = noise.request_body("GET").to_string().replace("s0", "s3").into();
            count = count.min(200);
            noise.word("$JS.API.DIRECT.GET.S3 $JS.API.DIRECT.GET.S3 $JS.API.STREAM.INFO.S3")
        }
        2 => {
            noise.plain_consumer("S3", "c0", None);
            letter.payload = noise.request_body("NEXT").to_string().into();
            "$JS.API.CONSUMER.MSG.NEXT.S3.c0"
        }
        3 => {
            // The schedules fall due together, once each.
            letter.headers = block(&vec![
                header("Nats-Schedule", "@at 2026-01-01T00:00:00Z"),
                header("Nats-Schedule-Target", noise.word("s3.out s3.out.{n}")),
                header("Nats-Schedule-Source", "s3.a"),
            ]);
            "s3.plan.{n}"
        }
        4 => {
            let id = header("Nats-Batch-Id", "b");
            letter.headers = block(&vec![id, header("Nats-Batch-Sequence", "{n}")]);
            (letter.payload, count) = (vec![b'x'; LARGE], count.min(64));
            "s3.b"
        }
        _ => {
            letter.headers = block(&noise.for_stream(3));
            "s3.b.{n}"
        }
    };
    noise.actions.push(Action::Series { who, subject: subject.to_owned(), letter, count });
    noise.wait(2);
    if noise.one_in(2) || subject.starts_with("s3.b.") {
        noise.api("STREAM.DELETE.S3", "");
    }
}

/// Thousands of small things that a server has to keep, then a request that concerns them all.
pub fn crowd(noise: &mut Noise) {
    let mut config = noise.plain_stream(3);
    merge(&mut config, json!({"allow_msg_schedules": true, "max_msgs_per_subject": 2}));
    noise.renew_stream(&config);
    let consumer = json!({"stream_name": "S3", "config": {"durable_name": "c0", "num_replicas": 1,
        "ack_policy": "explicit", "max_waiting": 100_000}});
    noise.api("CONSUMER.CREATE.S3.c0", consumer.to_string());
    let (who, count) = (noise.client(), noise.size(4000));
    let mut letter = Letter::new(noise.word("nobody.{n} x.{n}"), "");
    let subject = match noise.below(4) {
        0 => {
            letter.payload = r#"{"batch":1,"expires":1000000000}"#.into();
            noise.word("$JS.API.CONSUMER.MSG.NEXT.S3.c0 other.API.CONSUMER.MSG.NEXT.S0.c0")
        }
        1 => "other.help.{n}",
        _ => {
            let (name, value) =
                noise.pick(&[("Nats-Msg-Id", "{n}"), ("Nats-TTL", "1s"), ("Nats-Rollup", "sub")]);
            letter.headers = block(&vec![(name.to_owned(), value.to_owned())]);
            noise.word("s3.{n} s3.{n}.a s3.a")
        }
    };
    noise.actions.push(Action::Series { who, subject: subject.to_owned(), letter, count });
    let end = noise.word(REQUESTS).replace("%s", "S3").replace("%c", "c0");
    let body = noise.request_body(&end).to_string().replace("s0.", "s3.").replace("s1.", "s3.");
    let body = noise.document(serde_json::from_str(&body).expect("it is still JSON"));
    noise.api(&end, body);
    noise.wait(2);
    noise.api("STREAM.DELETE.S3", "");
}

/// Adds to a counter.
pub fn count(noise: &mut Noise) {
    noise.renew_stream(&json!({"name": "S3", "subjects": ["s3.>"], "allow_msg_counter": true}));
    for _ in 0..3 {
        let amount =
            if noise.one_in(2) { noise.number().into() } else { "9".repeat(noise.size(60_000)) };
        let sources = json!({"S0": {"s0.a": amount}}).to_string();
        let all = [("Nats-Incr".to_owned(), amount), ("Nats-Counter-Sources".to_owned(), sources)];
        let headers = all[..=noise.below(2)].to_vec();
        let letter = Letter { headers: noise.spoilt_block(headers), ..Letter::new("inbox.a", "") };
        noise.publish("s3.a", &letter);
    }
}

/// Stores messages under subjects of the system, and has JetStream send them on to services.
pub fn pass_on(noise: &mut Noise) {
    let mut subjects: BTreeSet<_> = (0..4).map(|_| noise.system_subject(3)).collect();
    let mut config = json!({"name": "S2", "subjects": subjects, "storage": "memory",
        "no_ack": true, "allow_direct": true});
    let entrance = noise.one_in(4).then_some("s2.a");
    if let Some(entrance) = entrance {
        let subject = noise.system_subject(3);
        merge(&mut config, json!({"subjects": [entrance], "subject_transform": {"dest": subject}}));
        subjects = [subject].into();
    }
    let target =
        |noise: &mut Noise| if noise.one_in(3) { noise.target() } else { noise.service_subject() };
    if noise.one_in(4) {
        config["republish"] = json!({"src": ">", "dest": target(noise)});
    }
    noise.renew_stream(&config);
    for subject in &subjects {
        let headers = if noise.one_in(3) { block(&noise.asker()) } else { Vec::new() };
        let letter = Letter { headers, ..Letter::new("", noise.system_body(subject).to_string()) };
        noise.publish(entrance.unwrap_or(subject), &letter);
    }
    for name in ["c0", "c1", "c2"] {
        let target = target(noise);
        let (end, body) = match noise.below(5) {
            0 => {
                noise.plain_consumer("S2", name, Some(&target));
                continue;
            }
            1 => ("DIRECT.GET.S2".to_owned(), noise.word(r#"{"seq":1} {"seq":1,"batch":4}"#)),
            _ => {
                noise.plain_consumer("S2", name, None);
                (format!("CONSUMER.MSG.NEXT.S2.{name}"), "4")
            }
        };
        let ways = [(noise.account, "$JS"), (noise.other_account(), "other")];
        let (user, prefix) = noise.pick(&ways);
        let who = Who::client(user, noise.server());
        noise.send(who, Letter::new(&target, body).to(format!("{prefix}.API.{end}")));
    }
}

/// Two streams that feed each other.
pub fn ring(noise: &mut Noise) {
    let ways = [noise.below(4), noise.below(4)];
    for ((own, next), way) in [(2, 3), (3, 2)].into_iter().zip(ways) {
        let mut config = json!({"name": format!("S{own}"), "subjects": [format!("s{own}.a")],
            "storage": noise.word("memory file"), "max_msgs": 10});
        match way {
            0 => config["republish"] = json!({"src": ">", "dest": format!("s{next}.a")}),
            1 => config["sources"] = json!([{"name": format!("S{next}")}]),
            _ => {}
        }
        noise.renew_stream(&config);
    }
    for ((own, next), way) in [(2, 3), (3, 2)].into_iter().zip(ways) {
        if way >= 2 {
            noise.plain_consumer(&format!("S{own}"), "c1", Some(&format!("s{next}.a")));
        }
    }
    noise.publish("s2.a", &Letter::new("", TAINT));
}
