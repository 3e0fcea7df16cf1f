//! An MQTT publisher and its subscribers.

use std::io::Read;
use std::sync::atomic::Ordering::SeqCst;

use super::client::{ACK, PUBACK, PUBCOMP, PUBREC, PUBREL, SIZE, Version};
use crate::args::Args;
use crate::conn::Conn;
use crate::flow::join;
use crate::frames::TAG;
use crate::sample::Sample;
use crate::server::Server;
use crate::subscribe::{self, Receive, Shared, Subscriber};
use crate::{Result, crowd, measure};

const TOPIC: &str = "load/one";
/// Most messages of one write.
const BATCH: u64 = 250;
/// Deliveries that may be under way to all subscribers.
const UNDER_WAY: u64 = 300_000;

#[derive(Clone, Copy)]
pub struct Plan {
    /// Of the publisher and the subscribers.
    pub qos: u8,
    pub subscribers: usize,
}

impl Plan {
    /// Messages that the subscribers may lag. Servers allow 1,024 without an ack.
    fn window(self) -> u64 {
        (UNDER_WAY / self.subscribers as u64).min(if self.qos == 0 { 7_000 } else { 1_000 })
    }
}

pub fn run(
    args: &Args,
    server: &Server,
    version: Version,
    row: &'static str,
    plan: Plan,
) -> Result<Sample> {
    let (shared, message) = (Shared::new(1), version.publish(TOPIC, plan.qos));
    let id_at = version.identifier_at(message.len());
    let conn = version.connect(&server.far, "publisher", true)?;
    let subscribers = crowd::open(plan.subscribers, |n| {
        let mut conn = version.connect(&server.far, &format!("subscriber{n}"), true)?;
        version.subscribe(&mut conn, &[TOPIC.into()], plan.qos)?;
        let inbox = Inbox { sample: message.clone(), id_at, ..Inbox::default() };
        Ok(Subscriber { conn, inbox })
    })?;
    let (reader, gauges) = (subscribe::start(subscribers, shared.clone()), shared.clone());
    let mut publisher =
        Publisher { conn, plan, message, id_at, sent: 0, acked: 0, unread: Vec::new() };
    let publisher = std::thread::spawn(move || publisher.run(&gauges).map(|()| publisher));
    let Args { seconds, syscalls, .. } = *args;
    let sample =
        measure::window(&server.pids(), row, seconds, syscalls, &shared.open, || shared.arrived());
    shared.stop.store(true, SeqCst);
    let publisher = join(publisher)?;
    let due = publisher.sent * plan.subscribers as u64;
    shared.wait(|| reader.is_finished() || shared.arrived() >= due);
    shared.done.store(true, SeqCst);
    join(reader)?;
    if shared.arrived() != due {
        return Err(format!("{due} messages were due and {} came", shared.arrived()));
    }
    sample
}

struct Publisher {
    conn: Conn,
    plan: Plan,
    /// Every message looks like this one, but for its packet identifier and its tag.
    message: Vec<u8>,
    id_at: usize,
    sent: u64,
    /// Messages that have their PUBACK or PUBCOMP, or need none.
    acked: u64,
    /// The start of an ack.
    unread: Vec<u8>,
}

fn identifier(sequence: u64) -> [u8; 2] {
    ((sequence % 60_000 + 1) as u16).to_be_bytes()
}

impl Publisher {
    /// Publishes until it is to stop, and then awaits the last acks.
    fn run(&mut self, shared: &Shared) -> Result<()> {
        let (window, length) = (self.plan.window(), self.message.len());
        let count = BATCH.min(window / 3);
        let mut batch = self.message.repeat(count as usize);
        loop {
            let oldest = (self.sent + count).saturating_sub(window);
            self.await_acks(oldest)?;
            if !shared.gauges[0].wait(oldest * self.plan.subscribers as u64, &shared.stop) {
                return self.await_acks(self.sent);
            }
            for (message, sequence) in batch.chunks_exact_mut(length).zip(self.sent..) {
                message[length - SIZE..][..TAG].copy_from_slice(&sequence.to_le_bytes());
                if self.plan.qos > 0 {
                    message[self.id_at..][..2].copy_from_slice(&identifier(sequence));
                }
            }
            self.conn.send(&batch)?;
            self.sent += count;
        }
    }

    /// Reads acks until `count` messages have their last one, and answers each PUBREC.
    fn await_acks(&mut self, count: u64) -> Result<()> {
        let mut piece = [0; 8192];
        while self.plan.qos > 0 && self.acked < count {
            match self.conn.read(&mut piece).map_err(|e| format!("awaiting an ack: {e}"))? {
                0 => return Err("the server closed the publisher's connection".into()),
                read => self.unread.extend_from_slice(&piece[..read]),
            }
            let (acks, mut releases) = (self.unread.as_chunks::<ACK>().0, Vec::new());
            for ack in acks {
                match *ack {
                    [PUBREC, 2, high, low] => releases.extend([PUBREL, 2, high, low]),
                    [PUBACK | PUBCOMP, 2, high, low] if [high, low] == identifier(self.acked) => {
                        self.acked += 1;
                    }
                    _ => return Err(format!("the ack of {} was due: {ack:?}", self.acked)),
                }
            }
            self.unread.drain(..acks.len() * ACK);
            self.conn.send(&releases)?;
        }
        Ok(())
    }
}

/// Checks that messages come once and in order, and acknowledges them.
#[derive(Default)]
struct Inbox {
    /// The publisher's message.
    sample: Vec<u8>,
    id_at: usize,
    next: u64,
    carry: Vec<u8>,
    answers: Vec<u8>,
}

impl Receive for Inbox {
    fn carry(&self) -> &[u8] {
        &self.carry
    }

    fn feed(&mut self, mut bytes: &[u8], fresh: &mut [u64]) -> Result<()> {
        loop {
            if let [PUBREL, 2, high, low, rest @ ..] = bytes {
                self.answers.extend([PUBCOMP, 2, *high, *low]);
                bytes = rest;
                continue;
            }
            let Some((message, rest)) = bytes.split_at_checked(self.sample.len()) else { break };
            let tag = &message[message.len() - SIZE..][..TAG];
            if message[..3] != self.sample[..3] || tag != self.next.to_le_bytes() {
                return Err(format!("message {} was due: {}", self.next, message.escape_ascii()));
            }
            if let qos @ 1.. = message[0] >> 1 & 3 {
                let kind = if qos == 1 { PUBACK } else { PUBREC };
                self.answers.extend([kind, 2, message[self.id_at], message[self.id_at + 1]]);
            }
            self.next += 1;
            fresh[0] += 1;
            bytes = rest;
        }
        bytes.clone_into(&mut self.carry);
        Ok(())
    }

    fn answers(&mut self) -> &mut Vec<u8> {
        &mut self.answers
    }
}
