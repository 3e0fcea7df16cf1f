//! Publishes that await their acknowledgement, and gets that await their value: a fixed number of
//! them in flight on each connection, every one with a reply subject of its own.

use std::collections::HashMap;
use std::io::Write;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::stream::Stream;
use crate::Result;
use crate::conn::Target;
use crate::frames::{Message, Messages, TAG, Track, last_number, tag};
use crate::subscribe::{self, Receive, Shared, Subscriber};

/// Digits of a subject's number, and of a reply subject's or an id.
const SUBJECT: usize = 7;
const REPLY: usize = 9;

/// Where a payload holds the time of sending: behind the tag, in nanoseconds since [`BEGUN`].
pub const SENT: std::ops::Range<usize> = TAG..TAG + 8;
static BEGUN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The time as payloads hold it.
pub fn clock(now: Instant) -> u64 {
    now.saturating_duration_since(*BEGUN).as_nanos() as u64
}

#[derive(Clone, Copy, PartialEq)]
pub enum Ask {
    /// Publishes this many bytes.
    Publish(usize),
    /// The same with a `Nats-Msg-Id`.
    PublishWithId(usize),
    /// Gets the last message of a subject; all subjects have one, published in their order.
    Get,
}

/// When a request may go out, if fewer than allowed are in flight.
#[derive(Clone)]
pub enum Pace {
    AtOnce,
    /// At once, until there were so many.
    Count(u64),
    /// So many a second.
    Rate(f64),
    /// When those who follow have received all but the last messages.
    Followed {
        followers: Arc<Shared>,
        count: u64,
        ahead: u64,
    },
}

/// One client's requests.
pub struct Requester {
    client: usize,
    stream: Stream,
    ask: Ask,
    pace: Pace,
    begun: Instant,
    shared: Arc<Shared>,
    template: Template,
    /// A request in flight has a place; the numbers of a place's requests leave the same rest.
    places: Vec<Place>,
    free: Vec<usize>,
    sent: u64,
    acknowledged: Track,
    /// Nanoseconds from a request to its answer, while the window was open.
    times: Vec<u32>,
    carry: Vec<u8>,
    answers: Vec<u8>,
}

#[derive(Clone)]
struct Place {
    /// The number in the reply subject of its present or next request.
    number: usize,
    /// How many requests the client had made before.
    sequence: u64,
    sent: Instant,
}

/// A request whose digits are written anew each time.
struct Template {
    bytes: Vec<u8>,
    /// Where the digits of the subject and of the reply subject begin, and the payload.
    subject: usize,
    reply: usize,
    payload: usize,
}

impl Template {
    fn new(client: usize, stream: &Stream, ask: Ask) -> Template {
        let (size, prefix) = match ask {
            Ask::Publish(size) | Ask::PublishWithId(size) => (size, stream.prefix.to_owned()),
            Ask::Get => (0, format!("$JS.API.DIRECT.GET.{}.{}", stream.name, stream.prefix)),
        };
        let has_id = matches!(ask, Ask::PublishWithId(_));
        let mut bytes = format!("{}PUB {prefix}", if has_id { "H" } else { "" }).into_bytes();
        let subject = bytes.len();
        let _ = write!(bytes, "{:0SUBJECT$} _INBOX.{client}.", 0); // A Vec takes everything.
        let reply = bytes.len();
        let headers = format!("NATS/1.0\r\nNats-Msg-Id: {client}-{:0REPLY$}\r\n\r\n", 0);
        let _ = match headers.len() {
            len if has_id => write!(bytes, "{:0REPLY$} {len} {}\r\n{headers}", 0, len + size),
            _ => write!(bytes, "{:0REPLY$} {size}\r\n", 0),
        };
        let payload = bytes.len();
        bytes.resize(payload + size, b'x');
        bytes.extend_from_slice(b"\r\n");
        Template { bytes, subject, reply, payload }
    }
}

fn write_digits(into: &mut [u8], mut number: u64) {
    for digit in into.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

impl Requester {
    /// How many requests may have gone out by now.
    fn allowed(&self) -> u64 {
        match &self.pace {
            _ if self.shared.stop.load(SeqCst) => self.sent,
            Pace::AtOnce => u64::MAX,
            Pace::Count(count) => *count,
            Pace::Rate(rate) => (self.begun.elapsed().as_secs_f64() * rate) as u64,
            Pace::Followed { followers, count, ahead } => followers.arrived() / count + ahead,
        }
    }

    fn request(&mut self, now: Instant) {
        let allowed = self.allowed();
        while self.sent < allowed
            && let Some(at) = self.free.pop()
        {
            let place = &mut self.places[at];
            (place.sequence, place.sent) = (self.sent, now);
            let Template { bytes, subject, reply, payload } = &mut self.template;
            if self.stream.subjects > 1 {
                let number = self.stream.subject(self.sent);
                write_digits(&mut bytes[*subject..*subject + SUBJECT], number);
            }
            write_digits(&mut bytes[*reply..*reply + REPLY], place.number as u64);
            if let Ask::PublishWithId(_) = self.ask {
                let end = *payload - "\r\n\r\n".len();
                write_digits(&mut bytes[end - REPLY..end], self.sent);
            }
            if self.ask != Ask::Get {
                let payload = &mut bytes[*payload..];
                payload[..TAG].copy_from_slice(&tag(self.client, self.sent).to_le_bytes());
                payload[SENT].copy_from_slice(&clock(now).to_le_bytes());
            }
            self.answers.extend_from_slice(bytes);
            self.sent += 1;
        }
    }

    fn answered(&mut self, message: &Message, now: Instant, record: bool) -> Result<()> {
        let (number, _) = last_number(message.subject());
        let count = self.places.len();
        let at = number % count;
        let place = &mut self.places[at];
        if place.number != number {
            let text = message.payload.escape_ascii();
            return Err(format!("an answer came twice, or to no request: {text}"));
        }
        match self.ask {
            Ask::Publish(_) | Ask::PublishWithId(_) => {
                self.acknowledged.add(acknowledged(message.payload)?)
            }
            Ask::Get => {
                let tag = message.payload.first_chunk::<TAG>().map(|tag| u64::from_le_bytes(*tag));
                if tag != Some(place.sequence % self.stream.subjects) {
                    let text = message.headers.escape_ascii();
                    return Err(format!("a get got something else: {text}"));
                }
            }
        }
        if record {
            let spent = now.duration_since(place.sent).as_nanos();
            self.times.push(spent.try_into().unwrap_or(u32::MAX));
        }
        place.number += count;
        self.free.push(at);
        Ok(())
    }
}

/// The sequence number that an acknowledgement states.
pub fn acknowledged(payload: &[u8]) -> Result<u64> {
    match last_number(payload.strip_suffix(b"}").unwrap_or_default()) {
        (sequence, before) if sequence > 0 && before.ends_with(b"\"seq\":") => Ok(sequence as u64),
        _ => Err(format!("not acknowledged: {}", payload.escape_ascii())),
    }
}

impl Receive for Requester {
    fn carry(&self) -> &[u8] {
        &self.carry
    }

    fn feed(&mut self, bytes: &[u8], fresh: &mut [u64]) -> Result<()> {
        let (now, record) = (Instant::now(), self.shared.open.load(SeqCst));
        let mut messages = Messages::new(bytes);
        while let Some(message) = messages.next(&mut self.answers)? {
            self.answered(&message, now, record)?;
            fresh[0] += 1;
        }
        self.carry.clear();
        self.carry.extend_from_slice(messages.rest());
        self.request(now);
        Ok(())
    }

    fn answers(&mut self) -> &mut Vec<u8> {
        &mut self.answers
    }

    fn pause(&self) -> Option<Duration> {
        if self.free.is_empty() || self.shared.stop.load(SeqCst) {
            return None;
        }
        match self.pace {
            Pace::Rate(rate) => {
                let due = Duration::from_secs_f64((self.sent + 1) as f64 / rate);
                Some(due.saturating_sub(self.begun.elapsed()))
            }
            Pace::Followed { .. } => Some(Duration::from_millis(1)),
            Pace::AtOnce | Pace::Count(_) => None,
        }
    }

    fn is_finished(&self) -> bool {
        let no_more = matches!(self.pace, Pace::Count(count) if self.sent >= count);
        self.free.len() == self.places.len() && (no_more || self.shared.stop.load(SeqCst))
    }
}

/// Clients whose requests are running.
pub struct Requests {
    pub shared: Arc<Shared>,
    reader: JoinHandle<Result<Vec<Subscriber<Requester>>>>,
}

impl Requests {
    /// Starts `clients`, each with so many requests in flight; they take the streams in turn.
    pub fn start(
        target: &Target,
        streams: &[Stream],
        (clients, in_flight): (usize, usize),
        ask: Ask,
        pace: Pace,
    ) -> Result<Requests> {
        let shared = Shared::new(1);
        let mut ready = Vec::with_capacity(clients);
        let begun = Instant::now();
        for (client, stream) in streams.iter().cycle().take(clients).enumerate() {
            let mut conn = target.connect()?;
            conn.send(format!("SUB _INBOX.{client}.* 1\r\n").as_bytes())?;
            conn.sync()?;
            let place = |number| Place { number, sequence: 0, sent: begun };
            let inbox = Requester {
                client,
                stream: *stream,
                ask,
                pace: pace.clone(),
                begun,
                shared: shared.clone(),
                template: Template::new(client, stream, ask),
                places: (0..in_flight).map(place).collect(),
                free: (0..in_flight).rev().collect(),
                sent: 0,
                acknowledged: Track::default(),
                times: Vec::new(),
                carry: Vec::new(),
                answers: Vec::new(),
            };
            ready.push(Subscriber { conn, inbox });
        }
        Ok(Requests { reader: subscribe::start(ready, shared.clone()), shared })
    }

    /// Makes no more requests and waits until all are answered.
    pub fn finish(self) -> Result<Done> {
        self.shared.stop.store(true, SeqCst);
        self.complete()
    }

    /// Waits until all requests are made and answered; fails if one is not, or if a stream's
    /// sequence numbers were not each given to one message.
    pub fn complete(self) -> Result<Done> {
        let reader = &self.reader;
        self.shared.wait(|| reader.is_finished());
        self.shared.done.store(true, SeqCst);
        let clients =
            self.reader.join().map_err(|_| "a thread of the generator panicked".to_owned())??;
        let mut done = Done { count: 0, times: Vec::new(), acknowledged: HashMap::new() };
        for Subscriber { inbox, .. } in clients {
            let open = inbox.places.len() - inbox.free.len();
            if open > 0 {
                return Err(format!("{open} of {} requests have no answer", inbox.sent));
            }
            done.count += inbox.sent;
            done.times.extend_from_slice(&inbox.times);
            let given = done.acknowledged.entry(inbox.stream.name).or_default();
            given.count += inbox.acknowledged.count;
            given.squares = given.squares.wrapping_add(inbox.acknowledged.squares);
        }
        for given in done.acknowledged.values() {
            let mut due = Track::default();
            (1..=given.count).for_each(|sequence| due.add(sequence));
            if due.squares != given.squares {
                return Err(format!("{} messages did not get a sequence number each", given.count));
            }
        }
        done.times.sort_unstable();
        Ok(done)
    }
}

/// Requests that were all answered.
pub struct Done {
    pub count: u64,
    /// By the name of the stream.
    pub acknowledged: HashMap<&'static str, Track>,
    /// Sorted nanoseconds.
    pub times: Vec<u32>,
}

/// Publishes `count` messages of `size` bytes to a new stream.
pub fn fill(target: &Target, stream: &Stream, count: u64, size: usize) -> Result<()> {
    let requests =
        Requests::start(target, &[*stream], (1, 1000), Ask::Publish(size), Pace::Count(count))?;
    requests.complete().map(drop).map_err(|why| format!("filling the stream: {why}"))
}
