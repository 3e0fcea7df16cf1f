//! Requests to JetStream's API.

use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::Value;

use crate::Result;
use crate::conn::{Conn, Target};
use crate::frames::Messages;

/// Requests of [`Api::all`] that await their answer at most.
const IN_FLIGHT: usize = 64;

/// A connection that asks and waits.
pub struct Api {
    conn: Conn,
    inbox: String,
    /// Received bytes that no answer has been made of.
    seen: Vec<u8>,
}

impl Api {
    pub fn connect(target: &Target) -> Result<Api> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let mut conn = target.connect()?;
        let inbox = format!("_INBOX.api{}", NEXT.fetch_add(1, Relaxed));
        conn.send(format!("SUB {inbox} 1\r\n").as_bytes())?;
        conn.sync()?;
        Ok(Api { conn, inbox, seen: Vec::new() })
    }

    /// Gives up on an answer after this time.
    pub fn set_patience(&self, patience: Duration) -> Result<()> {
        self.conn.set_read_timeout(patience)
    }

    /// Sends a request to `$JS.API.<subject>`; an answer with an error is an error.
    pub fn request(&mut self, subject: &str, body: &Value) -> Result<Value> {
        self.send(subject, body)?;
        self.answer().map_err(|why| format!("{subject}: {why}"))
    }

    /// Sends many requests, some of them at a time.
    pub fn all(&mut self, requests: impl Iterator<Item = (String, Value)>) -> Result<()> {
        let mut open = 0;
        for (subject, body) in requests {
            self.send(&subject, &body)?;
            open += 1;
            if open == IN_FLIGHT {
                self.answer()?;
                open -= 1;
            }
        }
        (0..open).try_for_each(|_| self.answer().map(drop))
    }

    fn send(&mut self, subject: &str, body: &Value) -> Result<()> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let line = format!("PUB $JS.API.{subject} {} {}\r\n{body}\r\n", self.inbox, body.len());
        self.conn.send(line.as_bytes())
    }

    fn answer(&mut self) -> Result<Value> {
        let (mut piece, mut pongs) = ([0; 16 * 1024], Vec::new());
        loop {
            let mut messages = Messages::new(&self.seen);
            let message = messages.next(&mut pongs)?;
            let answer = message.map(|message| match serde_json::from_slice(message.payload) {
                Ok(answer) => Ok(answer),
                Err(_) => Err(format!("the server says {}", message.headers.escape_ascii())),
            });
            let taken = self.seen.len() - messages.rest().len();
            self.seen.drain(..taken);
            if !pongs.is_empty() {
                self.conn.send(&pongs)?;
                pongs.clear();
            }
            if let Some(answer) = answer {
                let answer: Value = answer?;
                return match answer.get("error") {
                    Some(error) => Err(error.to_string()),
                    None => Ok(answer),
                };
            }
            match self.conn.read(&mut piece) {
                Ok(0) => return Err("the server has closed the connection".into()),
                Ok(count) => self.seen.extend_from_slice(&piece[..count]),
                Err(e) => return Err(format!("awaiting an answer: {e}")),
            }
        }
    }
}
