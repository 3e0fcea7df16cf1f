//! Publish acks and errors, byte-compatible with upstream.

use crate::base::json;
use crate::base::text::quote;
use crate::jetstream::errors::ApiError;
use serde::Serialize;
use std::io::Write;

/// Fields of an acknowledgement besides the sequence.
#[derive(Clone, Copy, Debug)]
pub enum AckFields<'a> {
    /// No extra fields.
    Nothing,
    /// The message is a duplicate.
    Duplicate,
    /// The counter's new value.
    Value(&'a str),
    /// The id of a batch, and its number of messages.
    Batch(&'a str, u64),
    /// The only message of a batch is a duplicate.
    DuplicateBatch(&'a str, u64),
}

/// The pre-encoded prefix that all acks of a stream share.
#[derive(Clone, Debug)]
pub struct Acks {
    stream: String,
    opening: Vec<u8>,
}

impl Acks {
    /// Builds the prefix. An empty `domain` is omitted.
    pub fn new(stream: &str, domain: &str) -> Self {
        let mut opening = format!("{{\"stream\":{},", quote(stream.as_bytes()));
        if !domain.is_empty() {
            opening += &format!("\"domain\":{},", quote(domain.as_bytes()));
        }
        opening += "\"seq\":";
        Self { stream: stream.to_owned(), opening: opening.into_bytes() }
    }

    /// Replaces the contents of `out` with the acknowledgement of a sequence.
    pub fn write(&self, seq: u64, more: AckFields<'_>, out: &mut Vec<u8>) {
        out.clear();
        out.extend_from_slice(&self.opening);
        out.extend_from_slice(itoa::Buffer::new().format(seq).as_bytes());
        let id = |id: &str| quote(id.as_bytes());
        let written = match more {
            AckFields::Nothing => out.write_all(b"}"),
            AckFields::Duplicate => out.write_all(b",\"duplicate\": true}"),
            AckFields::Value(value) => write!(out, ",\"val\":\"{value}\"}}"),
            AckFields::Batch(batch, count) => {
                write!(out, ",\"batch\":{},\"count\":{count}}}", id(batch))
            }
            AckFields::DuplicateBatch(batch, count) => {
                write!(out, ",\"duplicate\": true,\"batch\":{},\"count\":{count}}}", id(batch))
            }
        };
        written.expect("writing into memory");
    }

    /// Encodes the error ack for a rejected message.
    pub fn refusal(&self, error: &ApiError) -> Vec<u8> {
        #[derive(Serialize)]
        struct Refusal<'a> {
            error: &'a ApiError,
            stream: &'a str,
            seq: u64,
        }
        json::compact(&Refusal { error, stream: &self.stream, seq: 0 })
    }
}

/// A flow control message to the publisher of a fast batch.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "type")]
pub enum Flow<'a> {
    /// Messages up to `seq` are processed; the next acknowledgement follows after `msgs` more.
    #[serde(rename = "ack")]
    Ack { seq: u64, msgs: u16 },
    /// The messages in `last_seq..seq` did not arrive.
    #[serde(rename = "gap")]
    Gap { last_seq: u64, seq: u64 },
    /// Message `seq` was refused.
    #[serde(rename = "err")]
    Err { seq: u64, error: &'a ApiError },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jetstream::errors;

    #[test]
    fn as_upstream_writes_them() {
        let acks = Acks::new("S", "");
        let mut out = Vec::new();
        let mut text = |acks: &Acks, more| {
            acks.write(7, more, &mut out);
            String::from_utf8(out.clone()).unwrap()
        };
        assert_eq!(text(&acks, AckFields::Nothing), r#"{"stream":"S","seq":7}"#);
        assert_eq!(
            text(&acks, AckFields::Duplicate),
            r#"{"stream":"S","seq":7,"duplicate": true}"#
        );
        assert_eq!(text(&acks, AckFields::Value("-3")), r#"{"stream":"S","seq":7,"val":"-3"}"#);
        let batch = r#"{"stream":"S","domain":"hub","seq":7,"batch":"a\"b","count":2}"#;
        assert_eq!(text(&Acks::new("S", "hub"), AckFields::Batch("a\"b", 2)), batch);
        let refusal = acks.refusal(&errors::STREAM_SEALED);
        let expected = r#"{"error":{"code":400,"err_code":10109,"description":"invalid operation on sealed stream"},"stream":"S","seq":0}"#;
        assert_eq!(String::from_utf8(refusal).unwrap(), expected);
        let flow = json::compact(&Flow::Ack { seq: 10, msgs: 5 });
        assert_eq!(flow, br#"{"type":"ack","seq":10,"msgs":5}"#);
    }
}
