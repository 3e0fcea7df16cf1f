//! What docs/grants.md promises, shown on server processes.

mod configuration;
mod consumers;
mod deliveries;
mod elsewhere;
mod inboxes;
mod reading;
mod writing;

use nats_testkit::{Client, JETSTREAM, Message, Server, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

/// A user whose password is its name, with the grant for inboxes. `publish` has its entries, with blanks
/// between them. Those that begin with `!` are denied, and those with `?` denied for subscribing; those
/// with `+` are allowed for subscribing.
fn user(name: &str, publish: &str) -> String {
    let entries = || publish.split_whitespace();
    let marked = |mark| entries().filter_map(move |it| it.strip_prefix(mark));
    let list = |entries: Vec<&str>| format!("{entries:?}");
    format!(
        "{{user: {name}, password: {name}, permissions: {{
            publish: {{allow: {}, deny: {}}}, subscribe: {{allow: {}, deny: {}}} }} }}\n",
        list(entries().filter(|it| !it.starts_with(['!', '?', '+'])).collect()),
        list(marked('!').collect()),
        list(marked('+').chain(["$CAN.inbox"]).collect()),
        list(marked('?').collect()),
    )
}

/// The account A, with the user `admin` who may do anything, and these others.
fn account(users: &[(&str, &str)], more: &str) -> String {
    let users: String = users.iter().map(|(name, publish)| user(name, publish)).collect();
    format!("A {{ jetstream: on, users: [{{user: admin, password: admin}}\n{users}]\n{more} }}")
}

fn config(users: &[(&str, &str)]) -> String {
    format!("{JETSTREAM}accounts {{ {} }}\n", account(users, ""))
}

/// A server with [`fill`]'s streams, and a client of `admin`.
fn start(users: &[(&str, &str)]) -> (Server, Client) {
    start_with(&config(users))
}

fn start_with(config: &str) -> (Server, Client) {
    let server = Server::start(config);
    let mut admin = server.client("admin");
    fill(&mut admin, 1);
    (server, admin)
}

/// Creates the stream S with a message on each of `s.a.1`, `s.secret`, `s.b.1` and `s.a.2`, and the bucket
/// B with the keys `app.x` and `secret`. A message's body is its subject.
fn fill(admin: &mut Client, replicas: u64) {
    for (name, subject) in [("S", "s.>"), ("KV_B", "$KV.B.>")] {
        let config = json!({"name": name, "subjects": [subject], "num_replicas": replicas,
            "allow_direct": true, "allow_rollup_hdrs": true, "allow_msg_schedules": true});
        // A new meta leader places nothing on servers whose statistics it has not heard yet.
        eventually("the stream is created", || {
            let answer = admin.api(&format!("STREAM.CREATE.{name}"), &config);
            assert!(answer["error"].is_null() || answer["error"]["err_code"] == 10005, "{answer}");
            answer["error"].is_null().then_some(())
        });
    }
    for subject in ["s.a.1", "s.secret", "s.b.1", "s.a.2", "$KV.B.app.x", "$KV.B.secret"] {
        let ack = served(admin, subject, subject).json();
        assert!(ack["error"].is_null(), "{ack}");
    }
}

/// The answer to a request, once its leader's subscription has reached the client's server.
#[track_caller]
fn served(client: &mut Client, to: &str, body: &str) -> Message {
    eventually(&format!("{to} has a responder"), || {
        Some(client.request(to, "", body)).filter(|it| !it.headers.starts_with("NATS/1.0 503"))
    })
}

fn text(message: &Message) -> String {
    String::from_utf8_lossy(&message.body).into_owned()
}

fn creation(stream: &str, config: Value) -> Value {
    json!({"stream_name": stream, "config": config})
}

/// Creates a durable consumer of S with explicit acks.
#[track_caller]
fn durable(client: &mut Client, name: &str) {
    let config = json!({"durable_name": name, "ack_policy": "explicit"});
    client.api_ok(&format!("CONSUMER.CREATE.S.{name}"), &creation("S", config));
}

/// Checks that a message gets the usual violation, and an answer with the code 403 that has `why`.
#[track_caller]
fn assert_refused_with(client: &mut Client, to: &str, headers: &str, body: &str, why: &str) {
    let answer = client.request(to, headers, body);
    let said = match answer.headers.strip_prefix("NATS/1.0 403 ") {
        Some(status) => status.to_owned(),
        None => {
            assert!(answer.headers.is_empty(), "{to} {body}: {answer:?}");
            assert_eq!(answer.json()["error"]["code"], 403, "{to} {body}: {}", text(&answer));
            answer.json()["error"]["description"].as_str().unwrap().to_owned()
        }
    };
    assert!(said.contains(why), "{to} {body}: {said}");
    let mut errors = std::mem::take(&mut client.errors);
    // The client is pedantic, so it is also told of wildcards in its subjects.
    errors.retain(|error| error != "'Invalid Publish Subject'");
    let is_usual = |error: &String| error.starts_with("'Permissions Violation for Publish to");
    assert!(matches!(&errors[..], [error] if is_usual(error)), "{to}: {errors:?}");
}

/// The same for a request to `$JS.API.<path>`.
#[track_caller]
fn assert_refused(client: &mut Client, path: &str, body: &Value, why: &str) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    assert_refused_with(client, &format!("$JS.API.{path}"), "", &body, why);
}

/// Checks that an ack gets the usual violation, and no answer that its client would take for a confirmation.
#[track_caller]
fn assert_ack_refused(client: &mut Client, to: &str, body: &str) {
    let (inbox, sid) = client.inbox();
    client.publish(to, &inbox, "", body);
    let answers = client.drain(sid);
    assert!(answers.is_empty(), "{to}: {answers:?}");
    let violation = format!("'Permissions Violation for Publish to \"{to}\"'");
    assert_eq!(std::mem::take(&mut client.errors), [violation]);
}

/// Waits until a subscription has ended with a violation, and checks that it got no message `later`.
#[track_caller]
fn assert_delivery_refused(client: &mut Client, sid: u32) {
    eventually("the subscription ends", || {
        assert!(client.drain(sid).iter().all(|it| it.body != b"later"), "the delivery arrived");
        (!client.errors.is_empty()).then_some(())
    });
    let errors = std::mem::take(&mut client.errors);
    let is_usual = |error: &String| error.starts_with("'Permissions Violation for Subscription to");
    assert!(matches!(&errors[..], [error] if is_usual(error)), "{errors:?}");
}

fn reload(server: &Server, config: &str) {
    let count = || server.log().matches("Reloaded server conf").count();
    let before = count();
    server.configure(config);
    server.signal(Signal::HUP);
    eventually("it has reloaded", || (count() > before).then_some(()));
}

/// Waits until S has just these consumers.
#[track_caller]
fn await_consumers(admin: &mut Client, names: &[&str]) {
    eventually(&format!("the consumers are {names:?}"), || {
        (admin.api_ok("CONSUMER.NAMES.S", &Value::Null)["consumers"] == json!(names)).then_some(())
    });
}
