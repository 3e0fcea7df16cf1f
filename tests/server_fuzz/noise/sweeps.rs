//! Scenes that spoil each field of a configuration or each header in turn, all in the same way. A
//! check that one field lacks is then found as soon as any input has that field.

use super::headers::block;
use super::json::merge;
use super::{Noise, TAINT};
use crate::step::Letter;
use serde_json::{Value, json};

/// More than a line between servers may have.
const LONG: usize = 70_000;

impl Noise {
    /// Copies of the document, in each of which another place below `within` is spoilt.
    fn sweep(&mut self, value: &Value, within: &str) -> Vec<Vec<u8>> {
        match self.below(5) {
            0 => self.each_list(value, within),
            1 => Self::each_text(value, within, &"y".repeat(LONG)),
            // In most fields, -1 means that there is no limit.
            2 => ["-1", self.number()].map(|new| Self::each_number(value, within, new)).concat(),
            _ => Self::each_text(value, within, &self.protocol()),
        }
    }
}

/// Each configuration comes as a new stream and as an update, whose checks differ.
pub fn stream(noise: &mut Noise) {
    let (mut config, pointer) = noise.stream_config(2);
    let mut plain = noise.plain_stream(2);
    // One replica needs no election, and so is there for the next action.
    (config["num_replicas"], plain["num_replicas"]) = (1.into(), 1.into());
    for body in noise.sweep(&config, pointer) {
        noise.api("STREAM.DELETE.S2", "");
        for (operation, body) in
            [("CREATE", body.clone()), ("CREATE", plain.to_string().into()), ("UPDATE", body)]
        {
            noise.api(&format!("STREAM.{operation}.S2"), body);
        }
        noise.publish("s2.a", &Letter::new("inbox.a", TAINT));
    }
}

pub fn consumer(noise: &mut Noise) {
    let n = noise.below(2);
    let mut config = json!({"max_ack_pending": 10, "max_deliver": 3, "num_replicas": 1});
    merge(&mut config, noise.consumer_config(n, "c1"));
    let request = json!({"stream_name": format!("S{n}"), "config": config});
    for body in noise.sweep(&request, "/config") {
        noise.api(&format!("CONSUMER.DELETE.S{n}.c1"), "");
        noise.api(&format!("CONSUMER.CREATE.S{n}.c1"), body);
    }
}

/// Each header ends with text that would be protocol in a line.
pub fn headers(noise: &mut Noise) {
    // A line feed alone does not end a header for every reader.
    let end = noise.protocol().replace("\r\n", "\n");
    for headers in [noise.trace(), noise.asker(), noise.for_stream(0)] {
        for n in 0..headers.len() {
            let mut headers = headers.clone();
            headers[n].1.push_str(&end);
            let letter = Letter { headers: block(&headers), ..Letter::new("inbox.a", TAINT) };
            let subject = noise.word("x.y s0.b other.help.a");
            noise.publish(subject, &letter);
        }
    }
}
