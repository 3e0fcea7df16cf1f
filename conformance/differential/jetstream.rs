//! Requests to JetStream's API: configurations of streams and consumers.
//!
//! An answer is written as the number and text of its error, or as what of its configuration is not
//! as [`UNASKED`] has it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::process::{Place, error_text};
use super::{Answer, Suite, Work};

/// Requests in a row; what they make is gone after them.
type Script = Vec<(String, Value)>;

/// Scripts that share a server.
pub(crate) struct JetStream {
    /// What stream A is like for all of them; none if they make it.
    stream: Option<Value>,
    scripts: Vec<Script>,
}

/// What servers put where a client says nothing.
const UNASKED: &str = r#"{
    "name":"A","subjects":["A"],"retention":"limits","max_consumers":-1,"max_msgs":-1,"max_bytes":-1,
    "max_age":0,"max_msgs_per_subject":-1,"max_msg_size":-1,"discard":"old","storage":"memory",
    "duplicate_window":120000000000,"compression":"none","allow_direct":false,"mirror_direct":false,
    "sealed":false,"deny_delete":false,"deny_purge":false,"allow_rollup_hdrs":false,
    "consumer_limits":{},"allow_msg_ttl":false,"deliver_policy":"all","ack_policy":"none",
    "max_deliver":-1,"replay_policy":"instant","max_waiting":512,"inactive_threshold":5000000000,
    "metadata":{"_nats.level":"5","_nats.req.level":"0","_nats.ver":"2.15.1"}
}"#;

const STREAM_NUMBERS: &[&str] = &[
    "max_consumers",
    "max_msgs",
    "max_bytes",
    "max_age",
    "max_msgs_per_subject",
    "max_msg_size",
    "num_replicas",
    "duplicate_window",
    "first_seq",
    "subject_delete_marker_ttl",
];
const STREAM_SWITCHES: &[&str] = &[
    "no_ack",
    "allow_direct",
    "mirror_direct",
    "discard_new_per_subject",
    "sealed",
    "deny_delete",
    "deny_purge",
    "allow_rollup_hdrs",
    "allow_msg_ttl",
    "allow_msg_counter",
    "allow_atomic",
    "allow_msg_schedules",
    "allow_batched",
    "pedantic",
];
const STREAM_CHOICES: &[(&str, &[&str])] = &[
    ("retention", &["limits", "interest", "workqueue", "none"]),
    ("discard", &["old", "new", "New"]),
    ("storage", &["file", "memory", ""]),
    ("compression", &["none", "s2", "zip"]),
    ("persist_mode", &["default", "async", ""]),
];
const STREAM_OTHERS: &[&str] = &[
    "name",
    "description",
    "subjects",
    "placement",
    "mirror",
    "sources",
    "subject_transform",
    "republish",
    "consumer_limits",
    "metadata",
    "template_owner",
];
const CONSUMER_NUMBERS: &[&str] = &[
    "opt_start_seq",
    "ack_wait",
    "max_deliver",
    "rate_limit_bps",
    "max_waiting",
    "max_ack_pending",
    "max_batch",
    "max_expires",
    "max_bytes",
    "idle_heartbeat",
    "inactive_threshold",
    "num_replicas",
    "priority_timeout",
];
const CONSUMER_CHOICES: &[(&str, &[&str])] = &[
    (
        "deliver_policy",
        &["all", "last", "new", "by_start_sequence", "by_start_time", "last_per_subject"],
    ),
    ("ack_policy", &["none", "all", "explicit", "flow_control"]),
    ("replay_policy", &["instant", "original", "x"]),
    ("priority_policy", &["none", "overflow", "pinned_client", "prioritized"]),
];
const CONSUMER_OTHERS: &[&str] = &[
    "durable_name",
    "description",
    "flow_control",
    "headers_only",
    "mem_storage",
    "opt_start_time",
    "backoff",
    "filter_subject",
    "filter_subjects",
    "sample_freq",
    "deliver_subject",
    "deliver_group",
    "metadata",
    "pause_until",
    "priority_groups",
];

pub(super) fn suites() -> Vec<Suite> {
    let suite = |name: &str, stream, scripts| Suite {
        name: format!("jetstream::{name}"),
        work: Work::JetStream(JetStream { stream, scripts }),
    };
    let shared = || Some(stream(&[("subjects", json!(["a.>"]))]));
    vec![
        suite("stream_fields", None, stream_fields()),
        suite("stream_pairs", None, stream_pairs()),
        suite("stream_updates", None, stream_updates()),
        suite("consumer_fields", shared(), consumer_fields()),
        suite("consumer_updates", shared(), consumer_updates()),
        suite("consumer_retention", None, consumer_retention()),
    ]
}

/// In memory, unless that is what it is about: making files for each takes its time.
fn stream(fields: &[(&str, Value)]) -> Value {
    let of_files = ["storage", "persist_mode", "compression"];
    let mut config = match fields.iter().any(|(name, _)| of_files.contains(name)) {
        true => json!({"name": "A"}),
        false => json!({"name": "A", "storage": "memory"}),
    };
    fields.iter().for_each(|(name, value)| config[*name] = value.clone());
    config
}

fn create(fields: &[(&str, Value)]) -> (String, Value) {
    ("STREAM.CREATE.A".to_owned(), stream(fields))
}

fn update(fields: &[(&str, Value)]) -> (String, Value) {
    ("STREAM.UPDATE.A".to_owned(), stream(fields))
}

fn numbers() -> Vec<Value> {
    let billions = [1_i64, 3, 100].map(|n| json!(n * 1_000_000_000));
    [json!(0), json!(1), json!(-1), json!(-2), json!(5), json!(i64::MAX), json!(1.5), json!("1")]
        .into_iter()
        .chain(billions)
        .collect()
}

/// Values of all types.
fn values() -> [Value; 8] {
    [json!(null), json!(true), json!("a"), json!(""), json!(1), json!([]), json!({}), json!([1])]
}

/// Every field of a stream with good and bad values.
fn stream_fields() -> Vec<Script> {
    let mut scripts = Vec::new();
    for field in STREAM_NUMBERS {
        for value in numbers() {
            scripts.push(vec![create(&[(field, value.clone())])]);
            scripts.push(vec![create(&[(field, value), ("pedantic", json!(true))])]);
        }
    }
    for (field, choices) in STREAM_CHOICES {
        scripts.extend(choices.iter().map(|choice| vec![create(&[(field, json!(choice))])]));
    }
    for field in STREAM_SWITCHES.iter().chain(STREAM_OTHERS) {
        scripts.extend(values().map(|value| vec![create(&[(field, value)])]));
    }
    scripts
}

/// Every two features of a stream together.
fn stream_pairs() -> Vec<Script> {
    let mut features: Vec<(&str, Value)> =
        STREAM_SWITCHES.iter().map(|name| (*name, json!(true))).collect();
    for (field, choices) in STREAM_CHOICES {
        features.extend(choices[1..2].iter().map(|choice| (*field, json!(choice))));
    }
    features.extend([
        ("retention", json!("workqueue")),
        ("max_msgs_per_subject", json!(1)),
        ("max_age", json!(1_000_000_000)),
        ("subject_delete_marker_ttl", json!(1_000_000_000)),
        ("first_seq", json!(5)),
        ("subjects", json!(["a.*", "b"])),
        ("subjects", json!([">"])),
        ("mirror", json!({"name": "O"})),
        ("sources", json!([{"name": "O"}])),
        ("republish", json!({"src": ">", "dest": "z.>"})),
        ("subject_transform", json!({"src": "", "dest": "z.>"})),
    ]);
    let pairs = features.iter().enumerate().flat_map(|(at, first)| {
        let others = features[at + 1..].iter().filter(|other| other.0 != first.0);
        others.map(|other| vec![create(&[first.clone(), other.clone()])])
    });
    pairs.collect()
}

/// Every feature of a stream turned off and on by an update.
fn stream_updates() -> Vec<Script> {
    let mut features: Vec<(&str, Value)> =
        STREAM_SWITCHES.iter().map(|name| (*name, json!(true))).collect();
    for (field, choices) in STREAM_CHOICES {
        features.extend(choices[1..].iter().map(|choice| (*field, json!(choice))));
    }
    features.extend([
        ("subjects", json!(["a", "b"])),
        ("subjects", json!(["a", "a"])),
        ("max_msgs", json!(10)),
        ("max_bytes", json!(1_000_000_000_000_000_i64)),
        ("first_seq", json!(5)),
        ("num_replicas", json!(3)),
        ("mirror", json!({"name": "O"})),
        ("sources", json!([{"name": "O"}])),
        ("consumer_limits", json!({"max_ack_pending": 5})),
        ("placement", json!({"cluster": "C"})),
        ("name", json!("B")),
    ]);
    features
        .into_iter()
        .map(|feature| {
            let with = [feature];
            vec![create(&[]), update(&with), update(&[]), create(&with), create(&[])]
        })
        .collect()
}

fn consumer(action: &str, fields: &[(&str, Value)]) -> (String, Value) {
    let mut config = json!({});
    fields.iter().for_each(|(name, value)| config[*name] = value.clone());
    let request = json!({"stream_name": "A", "config": config, "action": action});
    ("CONSUMER.CREATE.A.c".to_owned(), request)
}

/// Every field of a consumer with good and bad values, pulled and pushed.
fn consumer_fields() -> Vec<Script> {
    let mut scripts = Vec::new();
    let pushed = [("deliver_subject", json!("d")), ("ack_policy", json!("explicit"))];
    let mut both = |field: &'static str, value: Value| {
        let field = (field, value);
        scripts.push(vec![consumer("", std::slice::from_ref(&field))]);
        let [subject, policy] = pushed.clone();
        scripts.push(vec![consumer("", &[subject, policy, field])]);
    };
    for field in CONSUMER_NUMBERS {
        numbers().into_iter().for_each(|value| both(field, value));
    }
    for (field, choices) in CONSUMER_CHOICES {
        choices.iter().for_each(|choice| both(field, json!(choice)));
    }
    for field in CONSUMER_OTHERS {
        values().into_iter().for_each(|value| both(field, value));
    }
    scripts
}

/// Changes of a consumer.
fn consumer_updates() -> Vec<Script> {
    let mut scripts = Vec::new();
    let changes = [
        ("description", json!("d")),
        ("deliver_policy", json!("last")),
        ("ack_policy", json!("explicit")),
        ("ack_wait", json!(5)),
        ("max_deliver", json!(5)),
        ("backoff", json!([5, 6])),
        ("filter_subject", json!("a.b")),
        ("filter_subjects", json!(["a.b", "a.c"])),
        ("replay_policy", json!("original")),
        ("max_waiting", json!(5)),
        ("max_ack_pending", json!(5)),
        ("headers_only", json!(true)),
        ("mem_storage", json!(true)),
        ("deliver_subject", json!("d")),
        ("inactive_threshold", json!(5)),
        ("pause_until", json!("2030-01-01T00:00:00Z")),
        ("metadata", json!({"a": "b"})),
        ("durable_name", json!("c")),
    ];
    for change in &changes {
        for action in ["", "create", "update"] {
            let with = std::slice::from_ref(change);
            scripts.push(vec![consumer("", &[]), consumer(action, with), consumer("", &[])]);
        }
    }
    scripts
}

/// Consumers of streams that are not kept by limits.
fn consumer_retention() -> Vec<Script> {
    let mut scripts = Vec::new();
    for retention in ["interest", "workqueue"] {
        for (ack, deliver) in
            [("none", "all"), ("all", "all"), ("explicit", "all"), ("explicit", "new")]
        {
            let base = create(&[("subjects", json!(["a.>"])), ("retention", json!(retention))]);
            let config = [("ack_policy", json!(ack)), ("deliver_policy", json!(deliver))];
            let (subject, request) = consumer("", &config);
            let second = (subject.replace(".c", ".d"), request.clone());
            scripts.push(vec![base, (subject, request), second]);
        }
    }
    scripts
}

/// A script in one line.
fn name(script: &Script) -> String {
    let requests = script.iter().map(|(subject, request)| format!("{subject} {request}"));
    requests.collect::<Vec<_>>().join("; ")
}

pub(super) fn ask(
    jetstream: &JetStream,
    place: &Place,
    wanted: &dyn Fn(&str) -> bool,
) -> Result<Vec<Answer>, String> {
    let config =
        "listen: \"127.0.0.1:-1\"\njetstream { store_dir: '{dir}/js', max_file: 1G, max_mem: 1G }";
    let server = place.start(config, &[])?;
    let mut client = Client::new(server.client).map_err(|error| error_text(&error))?;
    if let Some(stream) = &jetstream.stream {
        let made = client.ask("STREAM.CREATE.A", &stream.to_string());
        made.map_err(|error| error_text(&error))?;
    }
    // What a script made must not matter to the next one.
    let removal =
        if jetstream.stream.is_some() { "CONSUMER.DELETE.A.c" } else { "STREAM.DELETE.A" };
    let mut answers = Vec::new();
    for script in &jetstream.scripts {
        let name = name(script);
        if !wanted(&name) {
            continue;
        }
        let mut text = String::new();
        for (subject, request) in script {
            let answer = client.ask(subject, &request.to_string());
            let answer = answer.map_err(|error| format!("{name}: {}", error_text(&error)))?;
            text.push_str(&brief(&answer));
        }
        client.ask(removal, "").map_err(|error| error_text(&error))?;
        answers.push(Answer { script: name.clone(), asked: name.replace("; ", "\n"), text });
    }
    Ok(answers)
}

/// What an answer says, in a line.
fn brief(answer: &str) -> String {
    let Ok(answer) = serde_json::from_str::<Value>(answer) else {
        return format!("no answer: {answer:?}\n");
    };
    let error = &answer["error"];
    if !error.is_null() {
        let text = error["description"].as_str().unwrap_or_default();
        return format!("{} {} {text}\n", error["code"], error["err_code"]);
    }
    let unasked: Map<String, Value> = serde_json::from_str(UNASKED).expect("a table");
    let mut config = answer["config"].as_object().cloned().unwrap_or_default();
    config.retain(|name, value| unasked.get(name) != Some(value));
    format!("{}\n", Value::Object(config))
}

/// A connection that asks one thing after the other.
struct Client {
    stream: BufReader<TcpStream>,
}

impl Client {
    fn new(server: SocketAddr) -> std::io::Result<Self> {
        let stream = TcpStream::connect(server)?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        stream.set_nodelay(true)?;
        let mut client = Self { stream: BufReader::new(stream) };
        let connect = "CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\n";
        client.stream.get_mut().write_all(format!("{connect}SUB _R 1\r\n").as_bytes())?;
        Ok(client)
    }

    /// The payload of the answer.
    fn ask(&mut self, subject: &str, request: &str) -> std::io::Result<String> {
        let len = request.len();
        let publish = format!("PUB $JS.API.{subject} _R {len}\r\n{request}\r\n");
        self.stream.get_mut().write_all(publish.as_bytes())?;
        loop {
            let mut line = String::new();
            if self.stream.read_line(&mut line)? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
            if line.starts_with("PING") {
                self.stream.get_mut().write_all(b"PONG\r\n")?;
            }
            if line.starts_with("MSG ") || line.starts_with("HMSG ") {
                let size = line.trim_end().rsplit(' ').next().and_then(|size| size.parse().ok());
                let mut payload = vec![0; size.unwrap_or(0) + 2];
                self.stream.read_exact(&mut payload)?;
                return Ok(String::from_utf8_lossy(&payload).trim_end().to_owned());
            }
        }
    }
}
