//! A client that reads what has arrived, without waiting.

use super::topology::CLIENT_PORT;

use nats_server::base::Env;
use nats_server::base::net::Stream;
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
        self.send(&format!("PUB {subject} {reply} {}\r\n{payload}", payload.len())).await;
    }

    /// The messages so far. The servers must be at rest.
    pub async fn messages(&self) -> Vec<Message> {
        let (mut input, mut chunk) = (Vec::new(), vec![0; 64 << 10]);
        while let Ok(read) = timeout(Duration::ZERO, self.stream.read(&mut chunk)).await {
            let read = read.expect("the server writes");
            assert!(read > 0, "the server has closed the connection");
            input.extend_from_slice(&chunk[..read]);
        }
        let (text, mut messages) = (String::from_utf8(input).expect("text"), Vec::new());
        let mut rest = text.as_str();
        while let Some((line, after)) = rest.split_once("\r\n") {
            rest = after;
            let fields: Vec<_> = line.split(' ').collect();
            let number = |field: &str| field.parse::<usize>().expect("a size");
            let (subject, sid, reply, headers, size) = match fields[..] {
                ["MSG", subject, sid, ref reply @ .., size] => (subject, sid, reply, "0", size),
                ["HMSG", subject, sid, ref reply @ .., head, size] => {
                    (subject, sid, reply, head, size)
                }
                ["INFO" | "PING", ..] => continue,
                _ => panic!("unexpected line {line:?}"),
            };
            let payload = match rest.starts_with("NATS/1.0 503") {
                true => NO_RESPONDERS,
                false => &rest[number(headers)..number(size)],
            };
            let reply = reply.first().map(|reply| reply.to_string());
            messages.push(Message {
                subject: subject.into(),
                sid: sid.into(),
                reply,
                payload: payload.into(),
            });
            rest = &rest[number(size) + "\r\n".len()..];
        }
        messages
    }
}
