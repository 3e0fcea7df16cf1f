//! Header blocks: every header that the server knows, in the groups in which they take effect.

use super::text::LARGE;
use super::{Noise, TAINT};
use crate::topology::ZONES;
use serde_json::json;

pub type Headers = Vec<(String, String)>;

/// Headers that servers write, or that take effect alone.
const SINGLE: &str = "Nats-Msg-Id Nats-Expected-Stream Nats-Expected-Last-Sequence \
    Nats-Expected-Last-Msg-Id Nats-Expected-Last-Subject-Sequence \
    Nats-Expected-Last-Subject-Sequence-Subject Nats-Rollup Nats-TTL Nats-Incr \
    Nats-Counter-Sources Nats-Stream-Source Nats-Stream-Identity Nats-Stream Nats-Subject \
    Nats-Sequence Nats-Time-Stamp Nats-Last-Sequence Nats-Last-Consumer Nats-Last-Stream \
    Nats-Consumer-Stalled Nats-Marker-Reason Nats-Msg-Size Nats-Num-Pending Nats-Pin-Id Nats-Read \
    Nats-Required-Api-Level Nats-Scheduler Nats-Schedule-Next Nats-Batch-Commit Nats-Trace-Hop \
    Nats-Trace-Origin-Account Nats-Request-Info KV-Operation Nmqtt-Pub Nmqtt-PubRel \
    Nmqtt-Subject Nmqtt-Mapped Nmqtt-RTopic Nmqtt-RFlags Nmqtt-ROrigin Nmqtt-RSource \
    Nmqtt-Retain Nmqtt-Confirm Accept-Encoding traceparent Uber-Trace-Id X-B3-Sampled Status Description";

const VALUES: &str = r#"1 1 2 0 +1 1s never sub all purge eob PURGE DEL MaxAge snappy gzip true %s
    %a s0.a x.y %t {"S0":{"s0.a":"1"}} 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"#;

pub fn block(headers: &Headers) -> Vec<u8> {
    let lines: String = headers.iter().map(|(name, text)| format!("{name}: {text}\r\n")).collect();
    format!("NATS/1.0\r\n{lines}\r\n").into_bytes()
}

fn owned(headers: &[(&str, &str)]) -> Headers {
    headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

impl Noise {
    /// The header in which servers say who asked.
    pub(super) fn asker(&mut self) -> Headers {
        let info = json!({
            "acc": self.fill("%a"), "id": self.below(24), "svc": self.fill("%a"), "user": TAINT,
            "server": self.word("n0 n1"), "cluster": "C", "kind": "Client", "rtt": 1,
            "reply": self.target(),
        });
        let info = if self.one_in(6) { self.spoilt(info, "") } else { info.to_string().into() };
        owned(&[("Nats-Request-Info", &String::from_utf8_lossy(&info))])
    }

    pub(super) fn trace(&mut self) -> Headers {
        let mut headers = owned(&[("Nats-Trace-Dest", &self.filled("x.y x.y x.y s0.a inbox.a"))]);
        if self.one_in(3) {
            let name = self.word("Nats-Trace-Only Nats-Trace-Hop Accept-Encoding");
            headers.push((name.to_owned(), self.word("true 1 gzip snappy").to_owned()));
        }
        headers
    }

    /// A schedule in stream `n`.
    pub(super) fn schedule(&mut self, n: usize) -> Headers {
        let at = format!("@at {}", self.time());
        let when =
            self.pick(&[&at, "@every 1s", "* * * * * *", "0 0 0 29 2 *", "0 30 2 * * 0", "@daily"]);
        let mut headers =
            owned(&[("Nats-Schedule", when), ("Nats-Schedule-Target", &format!("s{n}.out"))]);
        let (zone, source) = (self.pick(&ZONES).0, format!("s{n}.a"));
        let more = [
            ("Nats-Schedule-Time-Zone", zone),
            ("Nats-Schedule-Source", &source),
            ("Nats-Schedule-TTL", "5s"),
            ("Nats-Schedule-Rollup", "sub"),
        ];
        headers.extend(owned(&more).into_iter().filter(|_| self.one_in(3)));
        headers
    }

    /// Headers that mean something to stream `n`.
    pub(super) fn for_stream(&mut self, n: usize) -> Headers {
        match self.below(4) {
            0 => self.schedule(n),
            1 => {
                let (sequence, commit) = (self.word("1 1 2 3"), self.word("1 eob"));
                let all = [
                    ("Nats-Batch-Id", "b"),
                    ("Nats-Batch-Sequence", sequence),
                    ("Nats-Batch-Commit", commit),
                ];
                owned(&all[..2 + self.below(2)])
            }
            _ => self.single(),
        }
    }

    pub(super) fn single(&mut self) -> Headers {
        let value = if self.one_in(3) { self.number().to_owned() } else { self.filled(VALUES) };
        vec![(self.word(SINGLE).to_owned(), value)]
    }

    /// A block of any headers, or none.
    pub(super) fn headers(&mut self) -> Vec<u8> {
        let headers = match self.below(6) {
            0 => return Vec::new(),
            1 | 2 => self.asker(),
            3 | 4 if self.traces => self.trace(),
            3 => self.asker(),
            _ => self.single(),
        };
        self.spoilt_block(headers)
    }

    /// A block of these headers, mostly with a spoilt value, name or form.
    pub(super) fn spoilt_block(&mut self, mut headers: Headers) -> Vec<u8> {
        if self.one_in(4) {
            headers.extend(self.single());
        }
        let chosen = self.below(headers.len());
        let (name, value) = headers[chosen].clone();
        match self.below(16) {
            0..4 => {
                // A line feed alone does not end a header for every reader.
                let end = self.pick(&["\n", "\n", "\r", "\r\n"]);
                headers[chosen].1 = self.spoil(&value, LARGE / 4).replace("\r\n", end);
            }
            4 => headers[chosen].0 = self.look_alike(&name),
            5 => return self.repeated(&name, &value),
            6..9 => return self.malformed(block(&headers)),
            _ => {}
        }
        block(&headers)
    }

    fn look_alike(&mut self, name: &str) -> String {
        match self.below(8) {
            0 => name.to_lowercase(),
            1 => name.to_uppercase(),
            2 => format!("{name} "),
            _ => format!("{}{name}", self.pick(&["x", "x", " ", "A: b\n", "A: b\r", "A: "])),
        }
    }

    /// Runs of one header, of its look-alikes and of others.
    pub(super) fn repeated(&mut self, name: &str, value: &str) -> Vec<u8> {
        let (mut block, size) =
            (b"NATS/1.0\r\n".to_vec(), self.size(LARGE / 2).max(LARGE / 2 * self.below(2)));
        let value = if self.one_in(4) { value } else { "" };
        let mut names = [self.look_alike(name), name.to_owned()];
        names.rotate_left(usize::from(self.one_in(4)));
        for name in names {
            let line = format!("{name}:{value}\r\n");
            block.extend_from_slice(&line.as_bytes().repeat(size / line.len()));
        }
        [&block[..], b"\r\n"].concat()
    }

    pub(super) fn malformed(&mut self, mut block: Vec<u8>) -> Vec<u8> {
        match self.below(8) {
            0..3 => block.truncate(block.len() - self.pick(&[1, 2, 3, 4, 4, 5])),
            3 => block.truncate(1 + self.below(block.len())),
            4 => block.retain(|byte| *byte != b'\r'),
            5 => {
                let status = self.pick(&[" 100 Idle Heartbeat", " 503", " 409 x", "\r\n", "x"]);
                block.splice(8..8, status.bytes());
            }
            6 => block.extend_from_within(10..),
            _ => self.damage(&mut block),
        }
        block
    }
}
