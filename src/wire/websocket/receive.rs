//! Decodes incoming WebSocket frames into a byte stream.

use super::deflate::{InflateError, Inflater};
use super::frame::{BadFrame, Close, Head, Opcode, close_payload, control, mask, status};

/// Limit on queued pongs, bytes. Beyond it only the newest pong is kept.
const PONGS_MAX: usize = 16 * 1024;

/// An incremental frame decoder. It buffers input only for compressed messages.
#[derive(Debug)]
pub struct Receiver {
    /// Whether the peer must mask its frames.
    masked: bool,
    /// Whether messages may be compressed.
    compressed: bool,
    /// Whether messages may be text.
    takes_text: bool,
    /// The message whose last frame is still to come.
    message: Option<Message>,
    /// The frame whose payload is being received.
    payload: Option<Payload>,
    inflater: Option<Box<Inflater>>,
    answers: Answers,
    ended: Option<Ended>,
}

#[derive(Clone, Copy, Debug)]
struct Message {
    compressed: bool,
}

#[derive(Clone, Copy, Debug)]
struct Payload {
    left: u64,
    mask: Option<[u8; 4]>,
    compressed: bool,
    /// Whether the message ends with this frame.
    last: bool,
}

/// How far [`Receiver::read`] got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Received {
    /// Input bytes consumed. The caller must pass the rest again on the next call.
    pub used: usize,
    /// Bytes written to the output.
    pub written: usize,
}

/// Control frames to send in response to the peer's frames.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Answers {
    /// Encoded pong frames.
    pub pongs: Vec<u8>,
    /// The payload of a close frame, which comes after all other output.
    pub close: Option<Vec<u8>>,
}

/// Why the receiver stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The peer sent a close frame.
    Closed,
    /// A frame violated the protocol.
    Frame(BadFrame),
    /// A compressed message was corrupt or too long.
    Message(InflateError),
}

impl Receiver {
    /// Receives from a peer that masks its frames if `masked`, and may compress if `compressed`.
    pub fn new(masked: bool, compressed: bool) -> Self {
        Self {
            masked,
            compressed,
            takes_text: true,
            message: None,
            payload: None,
            inflater: None,
            answers: Answers::default(),
            ended: None,
        }
    }

    /// Accepts only binary messages from now on.
    pub fn refuse_text(&mut self) {
        self.takes_text = false;
    }

    /// Decodes the frames in `input`, unmasking in place, and writes their payloads to `out`. A
    /// compressed message may inflate to at most `max` bytes. If nothing is written, the receiver
    /// needs more input or has ended.
    pub fn read(&mut self, input: &mut [u8], out: &mut [u8], max: usize) -> Received {
        let mut done = Received::default();
        while self.ended.is_none() {
            match self.step(&mut input[done.used..], &mut out[done.written..], max) {
                Ok(Some(step)) => {
                    done.used += step.used;
                    done.written += step.written;
                }
                Ok(None) => break,
                Err(end) => self.end(end),
            }
        }
        done
    }

    /// Why the receiver stopped, if it has.
    pub fn ended(&self) -> Option<Ended> {
        self.ended
    }

    /// Takes the frames to send.
    pub fn take_answers(&mut self) -> Answers {
        std::mem::take(&mut self.answers)
    }

    /// Frees the inflater unless a message is in progress.
    pub fn rest(&mut self) {
        let is_pending = self.inflater.as_ref().is_some_and(|inflater| inflater.is_pending());
        if self.message.is_none() && self.payload.is_none() && !is_pending {
            self.inflater = None;
        }
    }

    fn end(&mut self, end: Ended) {
        self.ended = Some(end);
        let payload = match end {
            // The queued close frame already echoes the peer's status.
            Ended::Closed => return,
            Ended::Frame(bad) => close_payload(status::PROTOCOL_ERROR, &bad.to_string()),
            Ended::Message(e @ InflateError::TooLong) => {
                close_payload(status::TOO_BIG, &e.to_string())
            }
            Ended::Message(e) => close_payload(status::INVALID_DATA, &e.to_string()),
        };
        self.answers.close = Some(payload);
    }

    /// Consumes a frame's header or a part of its payload. Returns `None` if that needs more input
    /// or room.
    fn step(
        &mut self,
        input: &mut [u8],
        out: &mut [u8],
        max: usize,
    ) -> Result<Option<Received>, Ended> {
        if let Some(inflater) = self.inflater.as_mut().filter(|inflater| inflater.is_pending()) {
            if out.is_empty() {
                return Ok(None);
            }
            let written = inflater.read(out, max).map_err(Ended::Message)?;
            return Ok(Some(Received { used: 0, written }));
        }
        let Some(payload) = &mut self.payload else { return self.head(input) };
        let left = usize::try_from(payload.left).unwrap_or(usize::MAX);
        let room = if payload.compressed { usize::MAX } else { out.len() };
        let n = input.len().min(left).min(room);
        if n == 0 && left > 0 {
            return Ok(None);
        }
        let part = &mut input[..n];
        if let Some(key) = &mut payload.mask {
            *key = mask(part, *key);
        }
        payload.left -= n as u64;
        let Payload { left, last, compressed, .. } = *payload;
        if left == 0 {
            self.payload = None;
        }
        if !compressed {
            out[..n].copy_from_slice(part);
            return Ok(Some(Received { used: n, written: n }));
        }
        let inflater = self.inflater.get_or_insert_with(|| Box::new(Inflater::new()));
        inflater.push(part, left == 0 && last, max).map_err(Ended::Message)?;
        Ok(Some(Received { used: n, written: 0 }))
    }

    /// Begins the next frame. Control frames are handled whole.
    fn head(&mut self, input: &mut [u8]) -> Result<Option<Received>, Ended> {
        let Some((head, at)) = Head::decode(input).map_err(Ended::Frame)? else {
            return Ok(None);
        };
        if head.compressed && !self.compressed {
            return Err(Ended::Frame(BadFrame::NotNegotiated));
        }
        if head.mask.is_none() && self.masked {
            return Err(Ended::Frame(BadFrame::Unmasked));
        }
        if head.opcode.is_control() {
            // The cast is lossless: a control frame has at most `CONTROL_MAX` bytes.
            let end = at + head.len as usize;
            let Some(payload) = input.get_mut(at..end) else { return Ok(None) };
            if let Some(key) = head.mask {
                mask(payload, key);
            }
            self.control(head.opcode, payload)?;
            return Ok(Some(Received { used: end, written: 0 }));
        }
        let message = match (head.opcode, self.message) {
            (Opcode::Continuation, Some(message)) if !head.compressed => message,
            (Opcode::Continuation, _) => return Err(Ended::Frame(BadFrame::Continuation)),
            (Opcode::Text, _) if !self.takes_text => return Err(Ended::Frame(BadFrame::Text)),
            (_, Some(_)) => return Err(Ended::Frame(BadFrame::Interrupted)),
            (_, None) => Message { compressed: head.compressed },
        };
        self.message = (!head.last).then_some(message);
        let (left, mask, compressed) = (head.len, head.mask, message.compressed);
        self.payload = Some(Payload { left, mask, compressed, last: head.last });
        Ok(Some(Received { used: at, written: 0 }))
    }

    fn control(&mut self, opcode: Opcode, payload: &[u8]) -> Result<(), Ended> {
        match opcode {
            Opcode::Ping => {
                let pong = control(Opcode::Pong, payload);
                if self.answers.pongs.len() + pong.len() > PONGS_MAX {
                    self.answers.pongs.clear();
                }
                self.answers.pongs.extend(pong);
                Ok(())
            }
            Opcode::Close => {
                let close = match Close::decode(payload).map_err(Ended::Frame)? {
                    Close::Silent => Vec::new(),
                    Close::Status(code, text) => close_payload(code, &text),
                };
                self.answers.close = Some(close);
                Err(Ended::Closed)
            }
            _ => Ok(()),
        }
    }
}
