//! What an account makes JetStream hold or do counts against limits.

mod budget;
mod configs;
mod consumer_costs;
mod consumers;
mod errors;
mod groups;
mod in_flight;
mod memory;
mod overhead;
mod time;

use nats_testkit::{Client, JETSTREAM, Server};
use serde_json::{Value, json};

/// The account A with these JetStream limits, B without any, and the system account.
fn accounts(limits: &str) -> String {
    format!(
        "{JETSTREAM}
        accounts {{
            A {{ jetstream: {{ {limits} }}, users: [{{user: a, password: a}}] }}
            B {{ jetstream: on, users: [{{user: b, password: b}}] }}
            SYS {{}}
        }}
        system_account: SYS"
    )
}

/// A server, and a client of the account that has these limits.
fn start(limits: &str) -> (Server, Client) {
    let server = Server::start(&accounts(limits));
    let client = server.client("a");
    (server, client)
}

/// Sends `STREAM.CREATE` or `STREAM.UPDATE`.
fn configure(client: &mut Client, verb: &str, name: &str, mut config: Value) -> Value {
    config["name"] = json!(name);
    client.api(&format!("STREAM.{verb}.{name}"), &config)
}

#[track_caller]
fn stream(client: &mut Client, name: &str, config: Value) {
    assert_eq!(error(&configure(client, "CREATE", name, config)), "");
}

/// Creates or updates a consumer of the stream S.
fn consumer(client: &mut Client, name: &str, config: Value) -> Value {
    client.api(&format!("CONSUMER.CREATE.S.{name}"), &json!({"stream_name": "S", "config": config}))
}

/// The description of an answer's error; empty if it has none.
fn error(answer: &Value) -> &str {
    answer["error"]["description"].as_str().unwrap_or_default()
}

#[track_caller]
fn assert_refused(answer: &Value, why: &str) {
    assert!(error(answer).contains(why), "expected {why:?}, not {:.200}", answer.to_string());
}

fn headers(lines: &[&str]) -> String {
    format!("NATS/1.0\r\n{}\r\n\r\n", lines.join("\r\n"))
}

/// `count` subjects, in which a number replaces `#`.
fn numbered(pattern: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| pattern.replace('#', &n.to_string())).collect()
}
