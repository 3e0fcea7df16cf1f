//! A blocking client that checks nothing that it sends.

use crate::nats::{self, Decoder, Message, Operation};
use crate::socket::Socket;
use crate::{PATIENCE, eventually};
use serde_json::{Value, json};
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU32, Ordering};

pub struct Client {
    /// The texts of all `-ERR` so far.
    pub errors: Vec<String>,
    socket: Socket,
    input: Decoder,
    received: HashMap<u32, VecDeque<Message>>,
    sids: u32,
    pongs: u32,
}

impl Client {
    /// Logs in with these fields in the `CONNECT`.
    #[track_caller]
    pub fn connect(port: u16, fields: &Value) -> Self {
        Self::try_connect(port, fields).expect("the server admits the client")
    }

    /// Logs in, or returns the errors that the server sent before it closed the connection.
    pub fn try_connect(port: u16, fields: &Value) -> Result<Self, Vec<String>> {
        let mut connect =
            json!({"verbose": false, "headers": true, "no_responders": true, "protocol": 1});
        connect.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let mut client = Self::open(port);
        client.send(format!("CONNECT {connect}\r\n"));
        if client.ping() { Ok(client) } else { Err(client.errors) }
    }

    /// Connects to any port of a server, and sends nothing.
    pub fn open(port: u16) -> Self {
        let (socket, input) = (Socket::open(port), Decoder::default());
        Self { errors: Vec::new(), socket, input, received: HashMap::new(), sids: 0, pongs: 0 }
    }

    /// Waits this many times as long as usual for the server.
    pub fn stretch_patience(&self, times: u32) {
        self.socket.set_patience(PATIENCE * times);
    }

    /// Sends bytes. If the server has closed the connection, the next read shows that.
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.socket.send(bytes.as_ref());
    }

    /// Returns the subscription's id.
    pub fn subscribe(&mut self, subject: &str) -> u32 {
        self.sids += 1;
        self.send(format!("SUB {subject} {}\r\n", self.sids));
        self.sids
    }

    /// Subscribes to a new subject. Returns it, and the subscription's id.
    pub fn inbox(&mut self) -> (String, u32) {
        static INBOXES: AtomicU32 = AtomicU32::new(0);
        let inbox = format!("_INBOX.{}", INBOXES.fetch_add(1, Ordering::Relaxed));
        let sid = self.subscribe(&inbox);
        (inbox, sid)
    }

    /// `reply` may be empty. `headers` is empty, or the whole block from `NATS/1.0` on.
    pub fn publish(&mut self, subject: &str, reply: &str, headers: &str, body: impl AsRef<[u8]>) {
        self.send(nats::publish(subject, reply, headers, body.as_ref()));
    }

    /// The first answer.
    #[track_caller]
    pub fn request(&mut self, subject: &str, headers: &str, body: impl AsRef<[u8]>) -> Message {
        let (inbox, sid) = self.inbox();
        self.publish(subject, &inbox, headers, body);
        let answer = self.next(sid);
        self.send(format!("UNSUB {sid}\r\n"));
        answer
    }

    /// The answer of `$JS.API.<path>`. A `body` of null sends none.
    #[track_caller]
    pub fn api(&mut self, path: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.request(&format!("$JS.API.{path}"), "", body).json()
    }

    /// The answer of a request to the API that must succeed.
    #[track_caller]
    pub fn api_ok(&mut self, path: &str, body: &Value) -> Value {
        let answer = self.api(path, body);
        assert!(answer["error"].is_null(), "{path}: {answer}");
        answer
    }

    /// Waits until the info of a `STREAM` or `CONSUMER` names a leader that `is_wanted`.
    #[track_caller]
    pub fn await_leader(&mut self, kind: &str, name: &str, is_wanted: impl Fn(&str) -> bool) {
        self.poll_leader(kind, name, |_| {}, is_wanted);
    }

    /// Makes `server` the leader of a `STREAM` or `CONSUMER`.
    #[track_caller]
    pub fn move_leader(&mut self, kind: &str, name: &str, server: &str) {
        let subject = format!("$JS.API.{kind}.LEADER.STEPDOWN.{name}");
        let body = json!({"placement": {"preferred": server}}).to_string();
        let step_down = |client: &mut Self| client.publish(&subject, "_INBOX.unheard", "", &body);
        self.poll_leader(kind, name, step_down, |leader| leader == server);
    }

    /// Asks again without awaiting an answer: a request amid a change of the leader may get none.
    #[track_caller]
    fn poll_leader(
        &mut self,
        kind: &str,
        name: &str,
        on_other: impl Fn(&mut Self),
        is_wanted: impl Fn(&str) -> bool,
    ) {
        let (inbox, sid) = self.inbox();
        eventually(&format!("{name} has the wanted leader"), || {
            self.publish(&format!("$JS.API.{kind}.INFO.{name}"), &inbox, "", "");
            let info: Value = serde_json::from_slice(&self.drain(sid).pop()?.body).ok()?;
            let is_led = is_wanted(info["cluster"]["leader"].as_str()?);
            if !is_led {
                on_other(self);
            }
            is_led.then_some(())
        });
        self.send(format!("UNSUB {sid}\r\n"));
    }

    /// Waits for the subscription's next message.
    #[track_caller]
    pub fn next(&mut self, sid: u32) -> Message {
        loop {
            if let Some(message) = self.received.entry(sid).or_default().pop_front() {
                return message;
            }
            assert!(self.read(), "the server closed the connection: {:?}", self.errors);
        }
    }

    /// The subscription's messages that arrive before the answer to a `PING`.
    #[track_caller]
    pub fn drain(&mut self, sid: u32) -> Vec<Message> {
        self.flush();
        self.received.remove(&sid).unwrap_or_default().into()
    }

    /// Waits until the server has handled all that was sent.
    #[track_caller]
    pub fn flush(&mut self) {
        assert!(self.ping(), "the server closed the connection: {:?}", self.errors);
    }

    /// Whether the server answers a `PING` instead of closing the connection.
    #[track_caller]
    pub fn ping(&mut self) -> bool {
        let before = self.pongs;
        self.send("PING\r\n");
        while self.pongs == before && self.read() {}
        self.pongs > before
    }

    /// Reads until the server closes the connection.
    #[track_caller]
    pub fn expect_closed(&mut self) {
        while self.read() {}
    }

    /// Handles one operation, or waits for more input; false once the connection is closed.
    #[track_caller]
    fn read(&mut self) -> bool {
        match self.input.pop() {
            None => return self.socket.read().map(|bytes| self.input.push(bytes)).is_some(),
            Some(Operation::Message(delivery)) => {
                let message = delivery.to_message();
                for part in [delivery.subject, delivery.reply] {
                    let blank = memchr::memchr3(b'\t', b'\r', b'\x0c', part.trim_ascii());
                    assert!(blank.is_none(), "clients would split the arguments of {message:?}");
                }
                self.received.entry(delivery.sid_number() as u32).or_default().push_back(message);
            }
            Some(Operation::Ping) => self.send("PONG\r\n"),
            Some(Operation::Pong) => self.pongs += 1,
            Some(Operation::Error(text)) => self.errors.push(String::from_utf8_lossy(text).into()),
            // On the ports of routes and leaf nodes, lines of their protocols arrive.
            Some(Operation::Unknown(line)) => {
                let line = String::from_utf8_lossy(line);
                let words: Vec<_> = line.split_ascii_whitespace().collect();
                let is_message = matches!(words[..], ["MSG", ..] | ["HMSG", _, _, _, _, ..]);
                assert!(!is_message, "a malformed message: {line}");
            }
            Some(Operation::Ok | Operation::Info(_)) => {}
        }
        true
    }
}
