//! Restores of archives in both formats, well-formed but with bad contents.

use super::text::LARGE;
use super::{Noise, TAINT};
use crate::peer::INBOX;
use crate::step::{Action, Letter};
use nats_server::base::codec::{put_uvarint, put_varint};
use nats_server::store::archive::MAGIC;
use nats_server::wire::s2;
use serde_json::{Value, json};

const MB: usize = 1 << 20;
const NOW_NS: i64 = 1_767_225_600_000_000_000;

/// A compressed stream, in which long runs cost the generator little.
pub struct Packed(pub Vec<u8>);

impl Packed {
    pub fn new() -> Self {
        let mut stream = Vec::new();
        s2::encode_identifier(&mut stream);
        Self(stream)
    }

    pub fn add(&mut self, bytes: &[u8]) {
        bytes.chunks(MB).for_each(|block| s2::encode_block(block, &mut self.0));
    }

    /// Adds about so many megabytes of a repeated text.
    pub fn add_run(&mut self, text: &[u8], megabytes: usize) {
        let mut chunk = Vec::new();
        s2::encode_block(&text.repeat(MB / text.len()), &mut chunk);
        self.0.extend_from_slice(&chunk.repeat(megabytes));
    }
}

fn entry_head(name: &[u8], time: i64, sequence: u64, headers: usize, payload: usize) -> Vec<u8> {
    let mut head = Vec::new();
    put_uvarint(&mut head, name.len() as u64);
    put_varint(&mut head, time);
    [sequence, headers as u64, payload as u64].iter().for_each(|n| put_uvarint(&mut head, *n));
    [&head, name].concat()
}

fn tar_head(name: &str, size: usize) -> Vec<u8> {
    let mut head = vec![0; 512];
    let mut put = |at: usize, text: &[u8]| head[at..at + text.len()].copy_from_slice(text);
    put(0, &name.as_bytes()[..name.len().min(100)]);
    put(124, format!("{size:011o}").as_bytes());
    put(148, b"        0");
    put(257, b"ustar\x0000");
    let sum: u32 = head.iter().map(|byte| u32::from(*byte)).sum();
    head[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    head
}

/// What is wrong with an archive. With more than one flaw, hardly any would be restored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flaw {
    State,
    Consumer,
    ConsumerName,
    ConsumerSize,
    Subject,
    Headers,
    Position,
}

impl Noise {
    fn part(&mut self, value: Value, is_spoilt: bool) -> Vec<u8> {
        if is_spoilt { self.spoilt(value, "") } else { value.to_string().into_bytes() }
    }

    fn archive(&mut self) -> Packed {
        use Flaw::*;
        let flaws = [State, Consumer, ConsumerName, ConsumerSize, Subject, Headers, Position];
        // Subjects travel furthest.
        let flaw = if self.one_in(3) { Subject } else { self.pick(&flaws) };
        let (mut packed, consumers, messages) = (Packed::new(), self.below(3), 1 + self.below(3));
        let state = json!({"messages": messages, "bytes": 100, "first_seq": 1,
            "last_seq": messages, "consumer_count": consumers});
        let state = self.part(state, flaw == State);
        packed
            .add(&[&MAGIC, &entry_head(b"state.json", 0, 0, 0, state.len())[..], &state].concat());
        for n in 0..consumers {
            self.add_consumer(&mut packed, &format!("r{n}"), flaw);
        }
        for sequence in 1..=messages as u64 {
            self.add_message(&mut packed, sequence, flaw);
        }
        packed.add(&entry_head(b"", 0, 0, 0, 0));
        packed
    }

    fn add_consumer(&mut self, packed: &mut Packed, name: &str, flaw: Flaw) {
        let state = json!({"delivered": {"consumer_seq": 1, "stream_seq": 1},
            "ack_floor": {"consumer_seq": 0, "stream_seq": 0},
            "pending": {"1": {"sequence": 1, "timestamp": NOW_NS}}, "redelivered": {"1": 1}});
        let mut config = match flaw {
            Flaw::Consumer => self.consumer_config(2, name),
            _ => json!({"durable_name": name, "max_ack_pending": 10}),
        };
        config["ack_policy"] = "explicit".into();
        let is_spoilt = flaw == Flaw::Consumer && self.one_in(2);
        let consumer = self.part(json!({"config": config, "state": state}), is_spoilt);
        let name = if flaw == Flaw::ConsumerName { self.spoil(name, 1000) } else { name.into() };
        let blanks = if flaw == Flaw::ConsumerSize { self.size(60) } else { 0 };
        let size = consumer.len() + blanks * MB;
        packed.add(&entry_head(format!("consumers/{name}").as_bytes(), 0, 0, 0, size));
        packed.add(&consumer);
        packed.add_run(b" ", blanks);
    }

    fn add_message(&mut self, packed: &mut Packed, mut sequence: u64, flaw: Flaw) {
        let (mut subject, mut headers, mut time) = ("s2.a".to_owned(), Vec::new(), NOW_NS);
        match (flaw, self.one_in(2)) {
            (Flaw::Subject, _) => subject = self.spoil(&subject, LARGE / 4),
            (Flaw::Headers, true) => headers = self.headers(),
            (Flaw::Headers, false) => headers = super::headers::block(&self.for_stream(2)),
            (Flaw::Position, true) => time = self.pick(&[0, -1, i64::MAX, i64::MIN]),
            (Flaw::Position, false) => sequence = self.number().parse().unwrap_or(0),
            _ => {}
        }
        let head = entry_head(subject.as_bytes(), time, sequence, headers.len(), TAINT.len());
        packed.add(&[&head, &headers, TAINT.as_bytes()].concat());
    }

    fn tar(&mut self, config: &Value) -> Packed {
        let mut packed = Packed::new();
        let file = |packed: &mut Packed, name: &str, mut content: Vec<u8>| {
            packed.add(&tar_head(name, content.len()));
            content.resize(content.len().next_multiple_of(512), 0);
            packed.add(&content);
        };
        let is_spoilt = self.one_in(4);
        file(&mut packed, "meta.inf", self.part(config.clone(), is_spoilt));
        let pattern = self.word(
            "obs/c{n}/o.dat obs/c{n}/o.dat obs/c{n}/meta.inf obs/c{n}/meta.sum msgs/{n}.blk \
             msgs/index.db msgs/{n}.idx errors.txt ../{n}",
        );
        let megabytes = self.pick(&[0, 0, 1, 30, 60]);
        for n in 1..=self.size(12) {
            let name = self.maybe_spoil(20, &pattern.replace("{n}", &n.to_string()), 80);
            if megabytes == 0 {
                let consumer = self.consumer_config(2, &format!("c{n}"));
                file(&mut packed, &name, self.document(consumer));
            } else {
                packed.add(&tar_head(&name, megabytes * MB));
                packed.add_run(&[0], megabytes);
            }
        }
        packed.add(&[0; 1024]);
        packed
    }
}

pub fn restore(noise: &mut Noise) {
    let (config, pointer) = match noise.one_in(4) {
        true => noise.stream_config(2),
        false => (noise.plain_stream(2), "/none"),
    };
    let mut archive = if noise.one_in(2) { noise.tar(&config) } else { noise.archive() }.0;
    if noise.one_in(12) {
        noise.damage(&mut archive);
    }
    let request =
        noise.spoilt(json!({"config": config, "state": {}}), &format!("/config{pointer}"));
    noise.api("STREAM.DELETE.S2", "");
    let who = noise.client();
    noise.send(who, Letter::new(INBOX, request).to("$JS.API.STREAM.RESTORE.S2"));
    let chunks = archive.chunks(128 << 10).map(<[u8]>::to_vec).chain([Vec::new()]);
    noise.actions.push(Action::Chunks(who, chunks.collect()));
    noise.plain_consumer("S2", "c1", Some("x.y"));
}
