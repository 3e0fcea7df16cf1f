//! Plays a script. A step is the name of a connection, a verb, and its words.
//!
//! | step | ends |
//! | --- | --- |
//! | `connect`, `subscribe`, `unsubscribe`, `publish` with QoS 1 or 2, `pubrel ID` | with the answer |
//! | `publish` with QoS 0, `raw BYTES`, and `puback`, `pubrec`, `pubcomp` with `#N` or an id | with the answer to a PINGREQ |
//! | `disconnect`, `drop`, `closed` | when the server has closed the connection |
//! | `take N` | when N packets of the server's own have come, and shows them |
//! | `gather N` | the same, but shows them sorted; `a+b gather N` does not tell who got which |
//! | `quiet` | with the answer to a PINGREQ, and shows what has come and was not taken |
//! | `await-retained TOPIC` | when a new subscriber gets a retained message |
//!
//! No step ends by time, unless the server fails to answer. PUBLISH and PUBREL wait until a step
//! takes them, since they may overtake answers. `#N` is the Nth identifier that the server has
//! chosen for a client. At its end, a script is `quiet` on each open connection.

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use super::encode;
use super::show::Packet;

/// How long a step waits for a server that fails to answer.
const PATIENCE: Duration = Duration::from_secs(8);
const PINGREQ: [u8; 2] = [0xc0, 0];
const PINGRESP: u8 = 0xd0;

/// The index of a connection, and its next packet; `None` once the server has closed it.
type Event = (usize, Option<Packet>);

struct Conn {
    name: String,
    stream: TcpStream,
    answers: VecDeque<Packet>,
    /// The packets of the server's own.
    deliveries: VecDeque<Packet>,
    is_closed: bool,
    /// The answer has told that it is closed.
    is_over: bool,
}

struct Player {
    server: SocketAddr,
    conns: Vec<Conn>,
    events: (Sender<Event>, Receiver<Event>),
    /// The identifiers that the server has chosen, by the name of the connection.
    identifiers: BTreeMap<String, Vec<u16>>,
    /// Makes the client ids differ from those of other scripts.
    prefix: String,
    text: String,
}

/// Returns what the connections received, a packet in each line.
pub(super) fn play(steps: &str, prefix: &str, server: SocketAddr) -> String {
    let mut player = Player::new(prefix, server);
    for step in steps.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let step = step.replace('~', prefix);
        let words: Vec<&str> = step.split_whitespace().collect();
        player.step(words[0], words[1], &words[2..]);
    }
    (0..player.conns.len()).for_each(|at| player.quiet(at));
    player.text.replace(prefix, "~")
}

fn read_packet(stream: &mut impl Read) -> Option<Packet> {
    let mut byte = || {
        let mut byte = [0];
        stream.read_exact(&mut byte).ok().map(|()| byte[0])
    };
    let (first, mut len) = (byte()?, 0);
    for shift in [0, 7, 14, 21] {
        let digit = byte()?;
        len |= usize::from(digit & 127) << shift;
        if digit < 128 {
            break;
        }
    }
    let mut body = vec![0; len];
    stream.read_exact(&mut body).ok().map(|()| Packet { first, body })
}

impl Drop for Conn {
    fn drop(&mut self) {
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

impl Player {
    fn new(prefix: &str, server: SocketAddr) -> Self {
        let (conns, identifiers, text) = Default::default();
        Self { server, conns, events: channel(), identifiers, prefix: prefix.to_owned(), text }
    }

    fn step(&mut self, name: &str, verb: &str, words: &[&str]) {
        let all: Vec<usize> = name.split('+').map(|name| self.conn(name, verb)).collect();
        let at = all[0];
        match (verb, words) {
            ("connect", _) => {
                self.ask(at, &encode::connect(&format!("{}{name}", self.prefix), words));
            }
            ("subscribe", _) => self.ask(at, &encode::subscribe(words)),
            ("unsubscribe", _) => self.ask(at, &encode::unsubscribe(words)),
            ("publish", [topic, payload, more @ ..]) => match encode::qos(more) {
                0 => self.tell(at, &encode::publish(topic, payload, more)),
                _ => self.ask(at, &encode::publish(topic, payload, more)),
            },
            ("puback", [id, more @ ..]) => self.tell(at, &self.ack(name, 0x40, id, more)),
            ("pubrec", [id, more @ ..]) => self.tell(at, &self.ack(name, 0x50, id, more)),
            ("pubrel", [id, more @ ..]) => self.ask(at, &self.ack(name, 0x62, id, more)),
            ("pubcomp", [id, more @ ..]) => self.tell(at, &self.ack(name, 0x70, id, more)),
            ("raw", _) => self.tell(at, &encode::raw(words)),
            ("disconnect", _) => {
                self.send(at, &encode::with_reason(0xe0, &[], words));
                self.await_close(at);
            }
            ("drop", []) => {
                let _ = self.conns[at].stream.shutdown(Shutdown::Write);
                self.await_close(at);
            }
            ("closed", []) => self.await_close(at),
            ("take" | "gather", [count]) => {
                self.take(name, &all, count.parse().expect("a number"), verb == "gather");
            }
            ("quiet", []) => {
                self.quiet(at);
                self.say(name, "(quiet)");
            }
            ("await-retained", [topic]) => self.await_retained(name, topic),
            _ => panic!("no such step: {name} {verb} {words:?}"),
        }
    }

    /// The latest connection of this name. The first step opens it, and so does `connect` once it
    /// is over.
    fn conn(&mut self, name: &str, verb: &str) -> usize {
        let latest = self.conns.iter().rposition(|conn| conn.name == name);
        if let Some(at) = latest.filter(|at| verb != "connect" || !self.conns[*at].is_over) {
            return at;
        }
        let stream = TcpStream::connect(self.server).expect("the server listens");
        let _ = stream.set_nodelay(true);
        let mut reader = BufReader::new(stream.try_clone().expect("a socket can be shared"));
        let (at, events) = (self.conns.len(), self.events.0.clone());
        thread::spawn(move || {
            while let Some(packet) = read_packet(&mut reader) {
                let _ = events.send((at, Some(packet)));
            }
            let _ = events.send((at, None));
        });
        let (name, (answers, deliveries, is_closed, is_over)) = (name.into(), Default::default());
        self.conns.push(Conn { name, stream, answers, deliveries, is_closed, is_over });
        at
    }

    fn ack(&self, name: &str, first: u8, id: &str, words: &[&str]) -> Vec<u8> {
        let number: u16 = id.trim_start_matches('#').parse().expect("a number");
        let chosen = || self.identifiers.get(name)?.get(usize::from(number) - 1).copied();
        let id = if id.starts_with('#') { chosen().unwrap_or(u16::MAX) } else { number };
        encode::with_reason(first, &id.to_be_bytes(), words)
    }

    fn send(&mut self, at: usize, bytes: &[u8]) {
        // A server that has closed says so when it is read from.
        let _ = self.conns[at].stream.write_all(bytes);
    }

    fn say(&mut self, name: &str, line: &str) {
        if !line.is_empty() {
            self.text.push_str(&format!("{name}< {line}\n"));
        }
    }

    /// Receives until `is_done`. Returns false, and says so, if the server stays silent.
    fn receive(&mut self, name: &str, is_done: impl Fn(&[Conn]) -> bool) -> bool {
        let end = Instant::now() + PATIENCE;
        while !is_done(&self.conns) {
            match self.events.1.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok((at, Some(packet))) if packet.is_publish() || packet.is_release() => {
                    self.conns[at].deliveries.push_back(packet);
                }
                Ok((at, Some(packet))) => self.conns[at].answers.push_back(packet),
                Ok((at, None)) => self.conns[at].is_closed = true,
                Err(_) => {
                    self.say(name, "(silent)");
                    return false;
                }
            }
        }
        true
    }

    /// The next answer. At the end of the connection there is none, and that is shown.
    fn answer(&mut self, at: usize) -> Option<Packet> {
        let name = self.conns[at].name.clone();
        let has_news = |conns: &[Conn]| conns[at].is_closed || !conns[at].answers.is_empty();
        let has_come = self.receive(&name, has_news);
        let answer = self.conns[at].answers.pop_front();
        if has_come && answer.is_none() && !std::mem::replace(&mut self.conns[at].is_over, true) {
            self.show_deliveries(at);
            self.say(&name, "(closed)");
        }
        answer
    }

    fn show_answer(&mut self, at: usize, answer: &Packet) {
        self.say(&self.conns[at].name.clone(), &answer.text());
    }

    fn ask(&mut self, at: usize, packet: &[u8]) {
        self.send(at, packet);
        if let Some(answer) = self.answer(at) {
            self.show_answer(at, &answer);
            if answer.is_last() {
                self.await_close(at);
            }
        }
    }

    fn tell(&mut self, at: usize, bytes: &[u8]) {
        self.send(at, &[bytes, &PINGREQ].concat());
        while let Some(answer) = self.answer(at).filter(|answer| answer.first != PINGRESP) {
            self.show_answer(at, &answer);
        }
    }

    fn await_close(&mut self, at: usize) {
        while let Some(answer) = self.answer(at) {
            self.show_answer(at, &answer);
        }
    }

    fn quiet(&mut self, at: usize) {
        self.tell(at, &[]);
        self.show_deliveries(at);
    }

    fn show_deliveries(&mut self, at: usize) {
        let name = self.conns[at].name.clone();
        self.take(&name, &[at], self.conns[at].deliveries.len(), false);
    }

    fn take(&mut self, name: &str, all: &[usize], count: usize, sorts: bool) {
        self.receive(name, |conns| {
            all.iter().map(|at| conns[*at].deliveries.len()).sum::<usize>() >= count
                || all.iter().all(|at| conns[*at].is_closed)
        });
        let mut taken = Vec::new();
        for at in all {
            let deliveries = &mut self.conns[*at].deliveries;
            taken.extend(deliveries.drain(..deliveries.len().min(count - taken.len())));
        }
        if sorts {
            taken.sort_by_key(Packet::text);
        }
        for packet in taken {
            let label = packet.identifier().map(|id| {
                let chosen = self.identifiers.entry(name.to_owned()).or_default();
                let earlier = chosen.iter().rposition(|other| *other == id && packet.is_sequel());
                chosen.extend(earlier.is_none().then_some(id));
                format!(" #{}", earlier.map_or(chosen.len(), |at| at + 1))
            });
            self.say(name, &(packet.text() + &label.unwrap_or_default()));
        }
    }

    /// This server learns of a new retained topic a moment after it has stored the message.
    fn await_retained(&mut self, name: &str, topic: &str) {
        let (mut probe, end) = (Self::new(&self.prefix, self.server), Instant::now() + PATIENCE);
        probe.step("probe", "connect", &[]);
        while !probe.text.contains("< publish ") {
            if Instant::now() > end {
                return self.say(name, "(silent)");
            }
            probe.step("probe", "subscribe", &[topic]);
            probe.quiet(0);
        }
        probe.step("probe", "disconnect", &[]);
    }
}
