//! Upstream's server as a process, and as much of a client as its API needs.

use crate::{Client, Message, Server};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The oracle's binary from `$NATS_SERVER_UPSTREAM`. Without one, the test is skipped.
pub fn binary() -> Option<PathBuf> {
    let path = crate::paths::path_in("NATS_SERVER_UPSTREAM");
    if path.is_none() {
        crate::skips::skip("no oracle: NATS_SERVER_UPSTREAM is not set");
    }
    path
}

/// An empty folder for a test. No other test may use its name.
pub fn folder(name: &str) -> PathBuf {
    let root = crate::scratch().join(name);
    let _ = std::fs::remove_dir_all(&root);
    std::fs::create_dir_all(&root).unwrap();
    root
}

/// A server of upstream's, with one client.
pub struct Oracle {
    server: Server,
    client: Client,
    /// The subscription for the answers to [`Self::publish`].
    replies: u32,
    /// Whether it had to look for expiries in the messages.
    pub looked_for_expiries: bool,
}

impl Oracle {
    /// Starts it on a configuration; what it logs as a warning or an error meanwhile fails the test.
    pub fn start(binary: &Path, config: &Path) -> Self {
        // A store that was not stopped does not know all of them.
        const EXPIRIES: &str = "TTL state is outdated; attempting to recover";
        let mut server = Server::stopped("oracle", &std::fs::read_to_string(config).unwrap());
        server.program = Some(binary.to_owned());
        server.run();
        let log = server.log();
        let (log, _) = log.split_once("Server is ready").unwrap();
        for line in log.lines().filter(|line| line.contains("[ERR]") || line.contains("[WRN]")) {
            assert!(line.contains(EXPIRIES), "{line}");
        }
        // A status would pass for an empty answer.
        let mut client = Client::connect(server.port, &json!({"no_responders": false}));
        let replies = client.subscribe("reply");
        Self { server, client, replies, looked_for_expiries: log.contains(EXPIRIES) }
    }

    /// Ends it as an operator does, and waits until it has.
    pub fn stop(mut self) {
        self.server.stop();
    }

    /// Publishes with a reply subject.
    pub fn publish(&mut self, subject: &str, headers: &str, payload: &[u8]) {
        self.client.publish(subject, "reply", headers, payload);
    }

    /// The next message that comes to that reply subject.
    pub fn receive(&mut self) -> Message {
        self.client.next(self.replies)
    }

    /// The answer to a publication; null if it is empty.
    pub fn answer(&mut self) -> Value {
        let message = self.receive();
        if message.body.is_empty() { Value::Null } else { message.json() }
    }

    /// A request to the API that must succeed.
    #[track_caller]
    pub fn request(&mut self, api: &str, body: &Value) -> Value {
        self.client.api_ok(api, body)
    }

    /// A snapshot of a stream, as it is sent.
    pub fn snapshot(&mut self, stream: &str) -> Vec<u8> {
        let (inbox, chunks) = self.client.inbox();
        let body = json!({ "deliver_subject": inbox, "chunk_size": 4096 });
        self.request(&format!("STREAM.SNAPSHOT.{stream}"), &body);
        let mut archive = Vec::new();
        loop {
            let chunk = self.client.next(chunks);
            if chunk.body.is_empty() {
                let status = chunk.headers;
                assert!(status.is_empty() || status.contains(" 204"), "{status}");
                return archive;
            }
            archive.extend_from_slice(&chunk.body);
            if !chunk.reply.is_empty() {
                self.client.publish(&chunk.reply, "", "", "");
            }
        }
    }

    /// Restores a stream from a snapshot; the answer to its end.
    pub fn restore(&mut self, stream: &str, config: &Value, archive: &[u8]) -> Value {
        let body = json!({ "config": config, "state": {} });
        let answer = self.request(&format!("STREAM.RESTORE.{stream}"), &body);
        let subject = answer["deliver_subject"].as_str().unwrap().to_owned();
        for chunk in archive.chunks(4096) {
            self.publish(&subject, "", chunk);
            let answer = self.answer();
            assert!(answer["error"].is_null(), "{answer}");
        }
        self.publish(&subject, "", b"");
        let answer = self.answer();
        assert!(answer["error"].is_null(), "{answer}");
        answer
    }
}
