//! A connection that publishes, asks and waits on the caller's thread.

use std::io::{Read, Write};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::Value;

use crate::Result;
use crate::conn::{Conn, Target};
use crate::frames::{Message, Messages, last_number};

/// The least room for one read.
const READ: usize = 64 * 1024;

/// A message to publish.
pub struct Request {
    subject: String,
    headers: String,
    payload: Vec<u8>,
}

impl Request {
    pub fn new(subject: impl Into<String>, payload: impl Into<Vec<u8>>) -> Request {
        Request { subject: subject.into(), headers: String::new(), payload: payload.into() }
    }

    /// A request to `$JS.API.<subject>`.
    pub fn api(subject: &str, body: &Value) -> Request {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        Request::new(format!("$JS.API.{subject}"), body)
    }

    pub fn with_headers(self, lines: &str) -> Request {
        Request { headers: format!("NATS/1.0\r\n{lines}\r\n\r\n"), ..self }
    }
}

/// Its output leaves when it waits for input.
pub struct Client {
    conn: Conn,
    inbox: String,
    output: Vec<u8>,
    input: Vec<u8>,
    unread: Range<usize>,
}

impl Client {
    pub fn connect(target: &Target) -> Result<Client> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let mut conn = target.connect()?;
        let inbox = format!("_INBOX.client{}", NEXT.fetch_add(1, Relaxed));
        conn.send(format!("SUB {inbox}.* 1\r\n").as_bytes())?;
        conn.sync()?;
        Ok(Client { conn, inbox, output: Vec::new(), input: Vec::new(), unread: 0..0 })
    }

    /// Gives up on a message after this time.
    pub fn set_patience(&self, patience: Duration) -> Result<()> {
        self.conn.set_read_timeout(patience)
    }

    /// Subscribes at once; no message may be on its way.
    pub fn subscribe(&mut self, subject: &str) -> Result<()> {
        self.conn.send(format!("SUB {subject} {subject}\r\n").as_bytes())?;
        self.conn.sync()
    }

    /// Publishes a message. With a number it has a reply subject, which ends in that number.
    pub fn send(&mut self, request: &Request, number: Option<u64>) {
        let (Request { subject, headers, payload }, out) = (request, &mut self.output);
        // A Vec takes everything.
        let _ = write!(out, "{}PUB {subject} ", if headers.is_empty() { "" } else { "H" });
        if let Some(number) = number {
            let _ = write!(out, "{}.{number} ", self.inbox);
        }
        if !headers.is_empty() {
            let _ = write!(out, "{} ", headers.len());
        }
        let _ = write!(out, "{}\r\n{headers}", headers.len() + payload.len());
        out.extend_from_slice(payload);
        out.extend_from_slice(b"\r\n");
    }

    pub fn flush(&mut self) -> Result<()> {
        self.conn.send(&self.output)?;
        self.output.clear();
        Ok(())
    }

    /// Waits for the next message, and passes it to `take`.
    pub fn receive<T>(&mut self, take: impl FnOnce(&Message) -> Result<T>) -> Result<T> {
        loop {
            let mut messages = Messages::new(&self.input[self.unread.clone()]);
            let message = messages.next(&mut self.output)?;
            self.unread.start = self.unread.end - messages.rest().len();
            if let Some(message) = message {
                return take(&message);
            }
            self.flush()?;
            self.read()?;
        }
    }

    /// Sends a request whose answer is a [`document`].
    pub fn ask(&mut self, request: &Request) -> Result<Value> {
        self.send(request, Some(0));
        self.receive(document).map_err(|why| format!("{}: {why}", request.subject))
    }

    /// Sends requests, so many at a time. `check` gets each answer with its request's position.
    pub fn ask_all(
        &mut self,
        in_flight: usize,
        requests: impl Iterator<Item = Request>,
        mut check: impl FnMut(u64, &Message) -> Result<()>,
    ) -> Result<()> {
        let mut take = |answer: &Message| check(last_number(answer.subject()).0 as u64, answer);
        let mut open = 0;
        for (number, request) in (0..).zip(requests) {
            self.send(&request, Some(number));
            open += 1;
            if open == in_flight {
                self.receive(&mut take)?;
                open -= 1;
            }
        }
        (0..open).try_for_each(|_| self.receive(&mut take))
    }

    fn read(&mut self) -> Result<()> {
        if self.unread.start > 0 {
            self.input.copy_within(self.unread.clone(), 0);
            self.unread = 0..self.unread.len();
        }
        self.input.resize(self.input.len().max(self.unread.end + READ), 0);
        match self.conn.read(&mut self.input[self.unread.end..]) {
            Ok(0) => return Err("the server has closed the connection".into()),
            Ok(count) => self.unread.end += count,
            Err(e) => return Err(format!("awaiting an answer: {e}")),
        }
        Ok(())
    }
}

/// The JSON of an answer; one that holds an error is an error.
pub fn document(answer: &Message) -> Result<Value> {
    let document: Value = serde_json::from_slice(answer.payload)
        .map_err(|_| format!("the server says {}", answer.headers.escape_ascii()))?;
    match document.get("error") {
        Some(error) => Err(error.to_string()),
        None => Ok(document),
    }
}
