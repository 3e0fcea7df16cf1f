//! A mixed cluster of three with a browser: n1 serves the console, and n2 is upstream's.

use super::browser::Tab;
use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, cluster_of, eventually, oracle};
use serde_json::{Value, json};

pub const LOGIN: &str = "console { login: true }\n";

pub struct Scene {
    pub servers: Vec<Server>,
    /// A client of the account A, on n1.
    pub client: Client,
    pub tab: Tab,
}

impl Scene {
    /// With the console open, as `user`.
    pub fn of(user: &str) -> Option<Self> {
        Self::with(&format!("{JETSTREAM}{ACCOUNTS}"), "", user)
    }

    /// With `config` on all servers, and `own` on n1 alone.
    pub fn with(config: &str, own: &str, user: &str) -> Option<Self> {
        let (oracle, mut tab) = (oracle::binary()?, Tab::start()?);
        // Otherwise the console finds that upstream's server syncs less than the others.
        let config = config.replace("store_dir", "sync_interval: always, store_dir");
        let config = format!("{config}\nauthorization {{ timeout: 60 }}");
        let servers = cluster_of(3, &config, |server, at, config| match at {
            0 => server.configure(&format!("{config}\n{LOGIN}{own}")),
            1 => server.program = Some(oracle.clone()),
            _ => {}
        });
        tab.open(&servers[0]);
        tab.log_in(user);
        Some(Self { client: servers[0].client("a"), servers, tab })
    }
}

/// One server with JetStream and without users, with its console open, and a client.
pub fn single(config: &str) -> Option<(Tab, Server, Client)> {
    let mut tab = Tab::start()?;
    let server = Server::start(&format!("{JETSTREAM}{LOGIN}{config}"));
    tab.open(&server);
    let client = server.client("");
    Some((tab, server, client))
}

/// Creates a stream that takes `<name in lower case>.>`.
#[track_caller]
pub fn add_stream(client: &mut Client, name: &str, settings: Value) {
    let config = json!({"name": name, "subjects": [format!("{}.>", name.to_lowercase())]});
    let config = merged(config, settings);
    // A new meta leader places nothing on servers whose statistics it has not heard yet.
    eventually(&format!("{name} is created"), || {
        let answer = client.api(&format!("STREAM.CREATE.{name}"), &config);
        assert!(answer["error"].is_null() || answer["error"]["err_code"] == 10005, "{answer}");
        answer["error"].is_null().then_some(())
    });
}

#[track_caller]
pub fn add_consumer(client: &mut Client, stream: &str, name: &str, settings: Value) {
    let config = merged(json!({"durable_name": name, "ack_policy": "explicit"}), settings);
    let request = json!({"stream_name": stream, "config": config});
    client.api_ok(&format!("CONSUMER.CREATE.{stream}.{name}"), &request);
}

fn merged(mut base: Value, more: Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

/// The answer to a request that needs a leader, once that can be reached and has answered it.
#[track_caller]
fn answered(
    client: &mut Client,
    subject: &str,
    headers: &str,
    body: &[u8],
) -> nats_testkit::Message {
    eventually(&format!("{subject} has a responder"), || {
        Some(client.request(subject, headers, body))
            .filter(|answer| !answer.headers.starts_with("NATS/1.0 503"))
    })
}

/// Stores a message. `headers` are lines, each with its end.
#[track_caller]
pub fn store(client: &mut Client, subject: &str, headers: &str, body: impl AsRef<[u8]>) {
    let block =
        if headers.is_empty() { String::new() } else { format!("NATS/1.0\r\n{headers}\r\n") };
    let ack = answered(client, subject, &block, body.as_ref()).json();
    assert!(ack["error"].is_null(), "{ack}");
}

/// Takes a message from `STREAM.CONSUMER`, and answers it with `ack` unless that is empty.
#[track_caller]
pub fn pull(client: &mut Client, consumer: &str, ack: &str) {
    let message = answered(client, &format!("$JS.API.CONSUMER.MSG.NEXT.{consumer}"), "", b"");
    if !ack.is_empty() {
        client.request(&message.reply, "", ack);
    }
}

/// The answer of an API that takes no body.
#[track_caller]
pub fn info(client: &mut Client, path: &str) -> Value {
    client.api(path, &Value::Null)
}

/// The headers and payload of a subject's last message.
#[track_caller]
pub fn last(client: &mut Client, stream: &str, subject: &str) -> (String, String) {
    let request = json!({"last_by_subj": subject});
    let message = &client.api_ok(&format!("STREAM.MSG.GET.{stream}"), &request)["message"];
    let text = |field: &str| {
        let encoded = message[field].as_str().unwrap_or_default();
        String::from_utf8(data_encoding::BASE64.decode(encoded.as_bytes()).unwrap()).unwrap()
    };
    (text("hdrs"), text("data"))
}
