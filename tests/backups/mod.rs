//! The backups that servers keep: each promise of `docs/backups.md`. The simulator checks them under faults.

mod content;
mod copies;
mod damage;
mod retention;
mod seaweed;
mod sharing;
mod target;

use nats_testkit::s3::{BUCKET, Store};
use nats_testkit::{ACCOUNTS, Client, Server, eventually, server_binary};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

/// JetStream and the accounts, with backups to `target` that have `more` settings.
pub fn config(target: &Store, more: &str) -> String {
    let at =
        format!("endpoint: '{}', access_key: ACCESS, secret_key: SECRET_OF_S3", target.endpoint);
    config_for(&format!("s3://{BUCKET}/site"), &format!("{at}, {more}"))
}

fn config_for(url: &str, more: &str) -> String {
    format!(
        "jetstream {{ store_dir: '<store>', backup {{ url: '{url}', every: '200ms', {more} }} }}{ACCOUNTS}"
    )
}

/// Creates a stream that takes the subjects under its name.
pub fn create(client: &mut Client, name: &str, more: &Value) {
    let config =
        nats_testkit::issuer::with(json!({"name": name, "subjects": [format!("{name}.>")]}), more);
    client.api_ok(&format!("STREAM.CREATE.{name}"), &config);
}

/// Returns the sequence.
pub fn publish(client: &mut Client, subject: &str, body: impl AsRef<[u8]>) -> u64 {
    let ack = client.request(subject, "", body).json();
    ack["seq"].as_u64().filter(|seq| *seq > 0).unwrap_or_else(|| panic!("{ack}"))
}

fn info(client: &mut Client, stream: &str) -> Value {
    client.api_ok(&format!("STREAM.INFO.{stream}"), &Value::Null)
}

/// Waits until the backup has all that the stream has now. Returns a time at which it had that state.
pub fn backed_up(client: &mut Client, stream: &str) -> String {
    let time =
        |value: &Value| Some(nats_server::model::Time::parse(value.as_str()?).unwrap().unix_ns());
    let now = time(&info(client, stream)["ts"]);
    eventually("the backup has caught up", || {
        let told = info(client, stream)["backup"]["time"].take();
        (time(&told) > now).then(|| told.as_str().unwrap().to_owned())
    })
}

/// The bodies of a stream's messages, each after its sequence.
fn messages(client: &mut Client, stream: &str) -> Vec<String> {
    let state = info(client, stream)["state"].take();
    let get = |seq| {
        let got = client.api(&format!("STREAM.MSG.GET.{stream}"), &json!({"seq": seq}));
        let body =
            data_encoding::BASE64.decode(got["message"]["data"].as_str()?.as_bytes()).unwrap();
        Some(format!("{seq} {}", String::from_utf8_lossy(&body)))
    };
    (state["first_seq"].as_u64().unwrap()..=state["last_seq"].as_u64().unwrap())
        .filter_map(get)
        .collect()
}

fn try_restore(server: &Server, request: &Value) -> Value {
    server.client("sys").request("$SYS.REQ.BACKUP.RESTORE", "", request.to_string()).json()
}

#[track_caller]
fn restore(server: &Server, request: &Value) -> Value {
    let answer = try_restore(server, request);
    assert!(answer["error"].is_null(), "{answer}");
    answer
}

/// The messages that the stream `S` of the account A had at a time.
#[track_caller]
fn messages_at(server: &Server, at: &str) -> Vec<String> {
    let (mut client, metadata) =
        (server.client("a"), json!({"account": "A", "stream": "S", "at": at, "as": "COPY"}));
    restore(server, &metadata);
    let found = messages(&mut client, "COPY");
    client.api_ok("STREAM.DELETE.COPY", &Value::Null);
    found
}

/// Runs `nats-server backup` in the server's folder. Returns its exit code and all that it printed.
fn command(server: &Server, args: &str) -> (i32, String) {
    let mut command = Command::new(server_binary());
    let output =
        command.arg("backup").args(args.split(' ')).current_dir(server.path(".")).output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

/// Restores an exported stream as `nats stream restore` does.
fn upload(client: &mut Client, folder: &Path) {
    let request: Value =
        serde_json::from_slice(&std::fs::read(folder.join("backup.json")).unwrap()).unwrap();
    let begun = client.api_ok(
        &format!("STREAM.RESTORE.{}", request["config"]["name"].as_str().unwrap()),
        &request,
    );
    let to = begun["deliver_subject"].as_str().unwrap();
    for chunk in std::fs::read(folder.join("stream.arc.s2")).unwrap().chunks(128 << 10) {
        client.request(to, "", chunk);
    }
    let ended = client.request(to, "", "").json();
    assert!(ended["error"].is_null(), "{ended}");
}

/// Bytes that do not compress.
fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut rng = nats_server::base::Env::simulated(seed).rng();
    rng.letters(len).into_bytes()
}
