//! Loads of MQTT clients: a publisher with a subscriber, and a crowd that is idle.

use std::io::Read;
use std::sync::atomic::Ordering::SeqCst;

use crate::args::Args;
use crate::conn::{Conn, Target};
use crate::flow::join;
use crate::frames::TAG;
use crate::sample::Sample;
use crate::server::{self, Server};
use crate::subscribe::{self, Receive, Shared, Subscriber};
use crate::{Result, crowd, measure};

const TOPIC: &str = "load/one";
/// Bytes of payload.
const SIZE: usize = 128;
/// Messages of one write.
const BATCH: u64 = 250;
/// Messages that the subscriber may lag, by QoS. Servers allow 1,024 without a PUBACK.
const WINDOW: [u64; 2] = [7_000, 1_000];

/// One client publishes at this QoS, 0 or 1, and another one receives at it.
pub fn flow(args: &Args, server: &Server, row: &'static str, qos: u8) -> Result<Sample> {
    let shared = Shared::new(1);
    let conn = subscribed(&server.far, "subscriber", TOPIC, qos)?;
    let inbox = Inbox { sample: publish(qos), next: 0, carry: Vec::new(), answers: Vec::new() };
    let reader = subscribe::start(vec![Subscriber { conn, inbox }], shared.clone());
    let (mut conn, gauges) = (connect(&server.far, "publisher")?, shared.clone());
    let publisher =
        std::thread::spawn(move || Ok((keep_publishing(&mut conn, qos, &gauges)?, conn)));
    let Args { seconds, syscalls, .. } = *args;
    let sample =
        measure::window(&server.pids(), row, seconds, syscalls, &shared.open, || shared.arrived());
    shared.stop.store(true, SeqCst);
    let (sent, _open) = join(publisher)?;
    shared.wait(|| reader.is_finished() || shared.arrived() >= sent);
    shared.done.store(true, SeqCst);
    join(reader)?;
    if shared.arrived() != sent {
        return Err(format!("{sent} messages were due and {} came", shared.arrived()));
    }
    sample
}

/// Connects clients that each subscribe to a topic of their own at QoS 1: `most` of them, or as
/// many as the limit of open files leaves room for.
pub fn idle(server: &Server, row: &'static str, most: usize) -> Result<Sample> {
    let count = server::raise_open_files().saturating_sub(200).min(most as u64) as usize;
    let device = |n| subscribed(&server.far, &format!("device{n}"), &format!("home/{n}"), 1);
    device(count)?; // The first client makes the streams.
    let (sample, conns) = measure::once(&server.pids(), row, count, || crowd::open(count, device))?;
    for mut conn in conns {
        exchange(&mut conn, &[0xc0, 0], &[0xd0, 0])?; // All of them are alive and served.
    }
    Ok(sample)
}

/// Returns how many messages it sent.
fn keep_publishing(conn: &mut Conn, qos: u8, shared: &Shared) -> Result<u64> {
    let one = publish(qos);
    let (mut batch, payload) = (one.repeat(BATCH as usize), one.len() - SIZE);
    let (mut sent, window) = (0, WINDOW[usize::from(qos)]);
    let id = |sequence: u64| ((sequence % 60_000 + 1) as u16).to_be_bytes();
    while shared.gauges[0].wait((sent + BATCH).saturating_sub(window), &shared.stop) {
        let mut acks = Vec::new();
        for (message, sequence) in batch.chunks_exact_mut(one.len()).zip(sent..) {
            message[payload..][..TAG].copy_from_slice(&sequence.to_le_bytes());
            if qos == 1 {
                message[payload - 2..payload].copy_from_slice(&id(sequence));
                if let Some(earlier) = sequence.checked_sub(window - BATCH) {
                    acks.extend([[0x40, 2], id(earlier)].as_flattened());
                }
            }
        }
        exchange(conn, &batch, &acks)?;
        sent += BATCH;
    }
    Ok(sent)
}

/// Checks that messages come once and in order, and acknowledges them.
struct Inbox {
    /// Every message looks like this one, but for its packet identifier and its tag.
    sample: Vec<u8>,
    next: u64,
    carry: Vec<u8>,
    answers: Vec<u8>,
}

impl Receive for Inbox {
    fn carry(&self) -> &[u8] {
        &self.carry
    }

    fn feed(&mut self, bytes: &[u8], fresh: &mut [u64]) -> Result<()> {
        let mut messages = bytes.chunks_exact(self.sample.len());
        for message in &mut messages {
            let (head, payload) = message.split_at(message.len() - SIZE);
            if head[..3] != self.sample[..3] || payload[..TAG] != self.next.to_le_bytes() {
                return Err(format!("message {} was due: {}", self.next, message.escape_ascii()));
            }
            if head[0] & 6 != 0 {
                self.answers.extend([0x40, 2, head[head.len() - 2], head[head.len() - 1]]);
            }
            self.next += 1;
            fresh[0] += 1;
        }
        messages.remainder().clone_into(&mut self.carry);
        Ok(())
    }

    fn answers(&mut self) -> &mut Vec<u8> {
        &mut self.answers
    }
}

/// A client with a clean session and no keep-alive.
fn connect(target: &Target, id: &str) -> Result<Conn> {
    let mut conn = Conn::Plain(target.dial()?);
    let connect = packet(0x10, &[&text("MQTT"), &[4, 2, 0, 0], &text(id)]);
    exchange(&mut conn, &connect, &[0x20, 2, 0, 0])?;
    Ok(conn)
}

fn subscribed(target: &Target, id: &str, topic: &str, qos: u8) -> Result<Conn> {
    let mut conn = connect(target, id)?;
    exchange(&mut conn, &packet(0x82, &[&[0, 1], &text(topic), &[qos]]), &[0x90, 3, 0, 1, qos])?;
    Ok(conn)
}

/// Sends `bytes` and fails unless the server answers `due`.
fn exchange(conn: &mut Conn, bytes: &[u8], due: &[u8]) -> Result<()> {
    conn.send(bytes)?;
    let mut answer = vec![0; due.len()];
    conn.read_exact(&mut answer).map_err(|e| format!("awaiting the server: {e}"))?;
    if answer == due { Ok(()) } else { Err(format!("the server answers {answer:?}")) }
}

fn publish(qos: u8) -> Vec<u8> {
    let id: &[u8] = if qos == 0 { &[] } else { &[0, 1] };
    packet(0x30 | qos << 1, &[&text(TOPIC), id, &[b'x'; SIZE]])
}

/// A packet of less than 16 KiB.
fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let head = match body.len() {
        length @ ..128 => vec![first, length as u8],
        length => vec![first, length as u8 | 0x80, (length >> 7) as u8],
    };
    [head, body].concat()
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}
