//! A client that reads what has arrived, without waiting.

use super::topology::CLIENT_PORT;

use nats_server::base::Env;
use nats_server::base::net::Stream;
use nats_testkit::nats::{self, Decoder, Operation};
use std::time::Duration;
use tokio::time::timeout;

/// The payload that stands for the status "no responders".
pub const NO_RESPONDERS: &str = "503";

pub struct Client {
    pub server: usize,
    pub account: &'static str,
    stream: Stream,
}

#[derive(Debug)]
pub struct Message {
    pub subject: String,
    pub sid: String,
    pub reply: Option<String>,
    pub payload: String,
}

impl Client {
    pub async fn connect(env: &Env, server: usize, account: &'static str) -> Self {
        let port = (CLIENT_PORT + server) as u16;
        let stream = env.net().connect("127.0.0.1", port).await.expect("the server listens");
        let client = Self { server, account, stream };
        let options = r#""pass":"p","verbose":false,"headers":true,"no_responders":true"#;
        client.send(&format!("CONNECT {{\"user\":\"{account}\",{options}}}")).await;
        client
    }

    pub async fn send(&self, line: &str) {
        self.stream.write_all(format!("{line}\r\n").as_bytes()).await.expect("the server reads");
    }

    pub async fn publish(&self, subject: &str, reply: &str, payload: &str) {
        let bytes = nats::publish(subject, reply, "", payload.as_bytes());
        self.stream.write_all(&bytes).await.expect("the server reads");
    }

    /// The messages so far. The servers must be at rest.
    pub async fn messages(&self) -> Vec<Message> {
        let (mut input, mut chunk) = (Decoder::default(), vec![0; 64 << 10]);
        while let Ok(read) = timeout(Duration::ZERO, self.stream.read(&mut chunk)).await {
            let read = read.expect("the server writes");
            assert!(read > 0, "the server has closed the connection");
            input.push(&chunk[..read]);
        }
        let text = |bytes: &[u8]| str::from_utf8(bytes).expect("text").to_owned();
        let mut messages = Vec::new();
        while let Some(operation) = input.pop() {
            match operation {
                Operation::Message(it) => messages.push(Message {
                    subject: text(it.subject),
                    sid: text(it.sid),
                    reply: (!it.reply.is_empty()).then(|| text(it.reply)),
                    payload: match it.headers.starts_with(b"NATS/1.0 503") {
                        true => NO_RESPONDERS.to_owned(),
                        false => text(it.body),
                    },
                }),
                Operation::Info(_) | Operation::Ping => {}
                Operation::Error(line) | Operation::Unknown(line) => panic!("{}", text(line)),
                other => panic!("unexpected {other:?}"),
            }
        }
        assert!(input.is_empty(), "the last operation is incomplete");
        messages
    }
}
