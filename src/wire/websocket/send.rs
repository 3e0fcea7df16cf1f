//! Encodes outgoing bytes as WebSocket frames.

use super::deflate::Deflater;
use super::frame::{Head, Opcode, mask};
use crate::base::Rng;

/// Shorter messages are not compressed.
const COMPRESSED_MIN: usize = 65;

/// How a connection's output is framed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Framing {
    /// Whether messages are compressed.
    pub compressed: bool,
    /// Longest payload of a frame; `None` means no limit.
    pub frame_max: Option<usize>,
    /// Whether a compressed message must be one frame, however long.
    pub unsplit: bool,
    /// Whether to mask frames. The client side must, unless the server agreed otherwise.
    pub masked: bool,
}

impl Framing {
    /// Appends `parts` to `out` as frames. Compressed output is one message, fragmented if
    /// necessary; uncompressed output is a series of single-frame messages. Creates `deflater` on
    /// first use; `masks` supplies the masking keys.
    pub fn encode<'a>(
        &self,
        parts: impl Iterator<Item = &'a [u8]> + Clone,
        deflater: &mut Option<Deflater>,
        masks: &mut Rng,
        out: &mut Vec<u8>,
    ) {
        let len: usize = parts.clone().map(<[u8]>::len).sum();
        if len == 0 {
            return;
        }
        let worth_it = self.compressed && len >= COMPRESSED_MIN;
        if worth_it && let Some(packed) = deflater.get_or_insert_default().compress(parts.clone()) {
            return self.split(&packed, masks, out);
        }
        let frame_max = self.frame_max.unwrap_or(len);
        let (mut left, mut room, mut key) = (len, 0, None);
        for mut part in parts {
            while !part.is_empty() {
                if room == 0 {
                    room = left.min(frame_max);
                    left -= room;
                    key = self.masked.then(|| mask_key(masks));
                    Head { mask: key, ..head(true, true, false, room) }.encode(out);
                }
                let (now, rest) = part.split_at(part.len().min(room));
                append(now, &mut key, out);
                room -= now.len();
                part = rest;
            }
        }
    }

    /// Appends a compressed message.
    fn split(&self, packed: &[u8], masks: &mut Rng, out: &mut Vec<u8>) {
        let frame_max = self.frame_max.filter(|_| !self.unsplit).unwrap_or(packed.len()).max(1);
        let count = packed.chunks(frame_max).len();
        for (i, part) in packed.chunks(frame_max).enumerate() {
            let mut key = self.masked.then(|| mask_key(masks));
            Head { mask: key, ..head(i == 0, i + 1 == count, i == 0, part.len()) }.encode(out);
            append(part, &mut key, out);
        }
    }

    /// Appends already encoded, unmasked control frames, masking them if the connection requires
    /// it.
    pub fn controls(&self, mut frames: &[u8], masks: &mut Rng, out: &mut Vec<u8>) {
        if !self.masked {
            return out.extend_from_slice(frames);
        }
        while let Ok(Some((head, at))) = Head::decode(frames) {
            let (payload, rest) = frames[at..].split_at(head.len as usize);
            let mut key = Some(mask_key(masks));
            Head { mask: key, ..head }.encode(out);
            append(payload, &mut key, out);
            frames = rest;
        }
    }
}

fn mask_key(masks: &mut Rng) -> [u8; 4] {
    let mut key = [0; 4];
    masks.fill(&mut key);
    key
}

/// Appends part of a payload, masked with `key`, and rotates the key for the next part.
fn append(part: &[u8], key: &mut Option<[u8; 4]>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(part);
    if let Some(key) = key {
        *key = mask(&mut out[start..], *key);
    }
}

fn head(first: bool, last: bool, compressed: bool, len: usize) -> Head {
    let opcode = if first { Opcode::Binary } else { Opcode::Continuation };
    Head { opcode, last, compressed, mask: None, len: len as u64 }
}
