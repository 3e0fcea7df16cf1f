//! A connection to a server. A task reads all that arrives and shows it to the checks.

use crate::step::{Letter, Who, mqtt_connect, mqtt_id, websocket_frame, websocket_request};
use crate::topology::Port;
use crate::{checks, meter, team, time};
use nats_server::base::Env;
use nats_server::base::net::Stream;
use nats_testkit::nats::{self, Message, Operation};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

/// How long a write waits for a server to read.
const WRITE_PATIENCE: Duration = Duration::from_secs(3);
/// How many reply subjects a connection remembers.
const REPLIES: usize = 3;
/// The reply subject of requests whose answer is kept.
pub const INBOX: &str = "inbox.kept";

#[derive(Default)]
pub struct Seen {
    pub is_closed: bool,
    pub pongs: usize,
    /// The last reply subjects.
    pub replies: VecDeque<Vec<u8>>,
    /// The last payload that came to a subject that starts with [`INBOX`], with that subject.
    pub answer: Option<(Vec<u8>, Vec<u8>)>,
    /// The last bytes that came.
    pub last: Vec<u8>,
    /// The messages that a connection of the [`team`] has not looked at, by their subscriptions.
    pub mail: Vec<(u64, Message)>,
    /// What the checks count.
    pub tally: checks::Tally,
}

pub struct Peer {
    pub who: Who,
    stream: Rc<Stream>,
    pub seen: Rc<RefCell<Seen>>,
}

impl Peer {
    /// Connects without sending anything.
    pub async fn open(network: &Env, who: Who, port: u16) -> Self {
        let stream = network.net().connect("127.0.0.1", port).await.expect("the server listens");
        let peer = Self { who, stream: Rc::new(stream), seen: Rc::default() };
        tokio::task::spawn_local(read(who, peer.stream.clone(), peer.seen.clone()));
        peer
    }

    pub async fn login(network: &Env, who: Who) -> Self {
        let peer = Self::open(network, who, who.port.of(who.server)).await;
        if who.port == Port::Mqtt {
            let id = mqtt_id(who);
            peer.write(&mqtt_connect(0xc0, &[id.as_bytes(), who.user.as_bytes(), b"p"])).await;
            let is_answered = || {
                let seen = peer.seen.borrow();
                (seen.is_closed || !seen.last.is_empty()).then_some(())
            };
            time::until(WRITE_PATIENCE, is_answered).await;
            return peer;
        }
        if who.port == Port::WebSocket {
            let offer = b"Sec-WebSocket-Extensions: permessage-deflate\r\n";
            peer.write(&websocket_request("/", if who.server == 0 { offer } else { b"" })).await;
            time::pass(time::MOMENT).await;
        }
        let connect = json!({
            "user": who.user, "pass": "p", "name": who.user, "server_id": "RAW", "protocol": 1,
            "headers": true, "no_responders": true, "verbose": false, "notices": who.server == 0,
        });
        peer.send(format!("CONNECT {connect}\r\n").as_bytes()).await;
        time::pass(time::MOMENT).await;
        peer
    }

    pub fn is_closed(&self) -> bool {
        self.seen.borrow().is_closed
    }

    pub async fn send(&self, bytes: &[u8]) {
        match self.who.port {
            Port::WebSocket => self.write(&websocket_frame(0x82, bytes)).await,
            _ => self.write(bytes).await,
        }
    }

    /// Writes bytes as they are. Gives the connection up if the server does not read them.
    pub async fn write(&self, mut bytes: &[u8]) {
        let mut waited = Duration::ZERO;
        while !bytes.is_empty() {
            match self.stream.try_write(bytes) {
                Ok(written) => {
                    meter::sent(written);
                    (bytes, waited) = (&bytes[written..], Duration::ZERO);
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock && waited < WRITE_PATIENCE => {
                    let pause = waited.max(time::MOMENT);
                    tokio::select! {
                        biased;
                        _ = self.stream.writable() => {}
                        () = time::pass(pause) => waited += pause,
                    }
                }
                Err(_) => return self.stream.shutdown(),
            }
        }
    }

    /// Sends a request and returns its answer, if that is JSON. The connection must have
    /// subscribed to the subjects below [`INBOX`].
    pub async fn request(&self, subject: &str, body: &str, patience: Duration) -> Option<Value> {
        let number = {
            let tally = &mut self.seen.borrow_mut().tally;
            tally.requests += 1;
            tally.requests
        };
        let inbox = format!("{INBOX}.{}.{number}", self.who.server);
        self.send(&Letter::new(&inbox, body).to(subject)).await;
        let answer = || self.seen.borrow_mut().answer.take_if(|it| it.0 == inbox.as_bytes());
        serde_json::from_slice(&time::until(patience, answer).await?.1).ok()
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.stream.shutdown();
    }
}

async fn read(who: Who, stream: Rc<Stream>, seen: Rc<RefCell<Seen>>) {
    let (mut chunk, mut input) = (vec![0; 64 << 10], Vec::new());
    while let Ok(n @ 1..) = stream.read(&mut chunk).await {
        meter::received(n);
        let (bytes, mut seen) = (&chunk[..n], seen.borrow_mut());
        checks::bytes(who, bytes);
        team::checks::bytes(who, bytes);
        seen.last = bytes[n.saturating_sub(200)..].to_vec();
        if who.port == Port::Client && who.user != checks::STRANGER {
            input.extend_from_slice(bytes);
            let mut used = 0;
            while let Some(length) = operation(who, &input[used..], &stream, &mut seen) {
                used += length;
            }
            input.drain(..used);
        }
    }
    seen.borrow_mut().is_closed = true;
}

/// Takes the first operation of the input and returns its length, if it is complete.
fn operation(who: Who, input: &[u8], stream: &Stream, seen: &mut Seen) -> Option<usize> {
    let (operation, len) = nats::decode(input)?;
    match operation {
        Operation::Message(message) => {
            checks::message(who, &message, &input[..len], &mut seen.tally);
            if team::cast::has(who.user) {
                team::checks::message(who, &message, &input[..len]);
                match team::cast::answer(who, &message) {
                    // An answer that does not fit is missed by its caller.
                    Some(answer) => drop(stream.try_write(&answer)),
                    None => seen.mail.push((message.sid_number(), message.to_message())),
                }
            }
            if message.subject.starts_with(INBOX.as_bytes()) {
                seen.answer = Some((message.subject.to_vec(), message.body.to_vec()));
            }
            if !message.reply.is_empty() {
                seen.replies.push_front(message.reply.to_vec());
                seen.replies.truncate(REPLIES);
            }
        }
        Operation::Pong => seen.pongs += 1,
        Operation::Unknown(line) => checks::garbled(line),
        _ => {}
    }
    Some(len)
}
