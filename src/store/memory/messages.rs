//! The messages of a memory store by sequence. They are in segments that exist only where there are
//! messages and shrink with them, so gaps of any length cost nothing.

use crate::store::stream::{NewMessage, StoredMessage};
use std::collections::BTreeMap;
use std::mem;
use std::ops::RangeInclusive;
use zeroize::Zeroize;

/// Number of sequences in a segment.
const SPAN: u64 = 512;
/// A segment shrinks when it has more than this many slots for each message.
const SLOTS_PER_MESSAGE: u64 = 4;
/// Bytes counted for the sequence and time of every message.
const OVERHEAD: u64 = 16;

/// A message in memory. The messages of a subject are linked, so that the first and the last one
/// are always known; 0 ends the list.
#[derive(Debug)]
pub struct Message {
    bytes: Box<[u8]>,
    subject_len: usize,
    headers_len: usize,
    pub time_ns: i64,
    /// Time to live in seconds. A negative value means forever, whatever the stream's limit on age.
    pub ttl_s: i64,
    pub prev: u64,
    pub next: u64,
}

impl Message {
    pub fn new(message: NewMessage<'_>, time_ns: i64, prev: u64) -> Self {
        let mut bytes = Vec::with_capacity((size_of(&message) - OVERHEAD) as usize);
        bytes.extend_from_slice(message.subject);
        bytes.extend_from_slice(message.headers);
        bytes.extend_from_slice(message.payload);
        Self {
            bytes: bytes.into(),
            subject_len: message.subject.len(),
            headers_len: message.headers.len(),
            time_ns,
            ttl_s: message.ttl_s,
            prev,
            next: 0,
        }
    }

    pub fn subject(&self) -> &[u8] {
        &self.bytes[..self.subject_len]
    }

    pub fn headers(&self) -> &[u8] {
        &self.bytes[self.subject_len..][..self.headers_len]
    }

    /// The bytes that the message counts against the stream's limits.
    pub fn size(&self) -> u64 {
        self.bytes.len() as u64 + OVERHEAD
    }

    /// When the message's own time to live ends.
    pub fn expires_ns(&self) -> Option<i64> {
        let ttl_ns = self.ttl_s.saturating_mul(1_000_000_000);
        (self.ttl_s > 0).then(|| self.time_ns.saturating_add(ttl_ns))
    }

    pub fn copy_to(&self, seq: u64, out: &mut StoredMessage) {
        out.set(seq, self.time_ns, &self.bytes, (self.subject_len, self.headers_len));
    }

    /// Overwrites the message's bytes.
    pub fn wipe(&mut self) {
        self.bytes.zeroize();
    }
}

/// The bytes that a new message will count against the stream's limits.
pub fn size_of(message: &NewMessage<'_>) -> u64 {
    (message.subject.len() + message.headers.len() + message.payload.len()) as u64 + OVERHEAD
}

/// What the allocator takes for `len` bytes: it has four sizes for each doubling, and from 16 KiB on
/// whole pages, the first of which it fills in part.
pub fn allocated(len: usize) -> usize {
    const PAGE: usize = 4096;
    match len {
        ..=128 => len.next_multiple_of(16),
        129..16384 => len.next_multiple_of(len.next_power_of_two() / 8),
        _ => len.next_multiple_of(PAGE) + PAGE,
    }
}

/// Messages by sequence.
#[derive(Debug, Default)]
pub struct Messages {
    segments: BTreeMap<u64, Segment>,
    len: u64,
    footprint: usize,
}

#[derive(Debug, Default)]
struct Segment {
    /// Ascending by sequence. A removed message leaves its slot empty until the segment shrinks.
    slots: Vec<(u64, Option<Message>)>,
    len: u64,
}

impl Segment {
    /// The memory for its slots, and for its place in a map whose nodes may be half empty.
    fn footprint(&self) -> usize {
        match self.slots.capacity() * mem::size_of::<(u64, Option<Message>)>() {
            0 => 0,
            slots => allocated(slots) + 2 * mem::size_of::<(u64, Self)>(),
        }
    }

    /// The index of the first slot with this sequence or a later one.
    fn index(&self, seq: u64) -> usize {
        let Some((first, _)) = self.slots.first() else { return 0 };
        // Without gaps, the distance from the first slot is the index.
        let guess = seq.saturating_sub(*first).min(SPAN) as usize;
        match self.slots.get(guess) {
            Some((found, _)) if *found == seq => guess,
            None if self.slots.last().is_some_and(|(last, _)| *last < seq) => self.slots.len(),
            _ => self.slots.partition_point(|(found, _)| *found < seq),
        }
    }

    fn slot(&mut self, seq: u64) -> Option<&mut Option<Message>> {
        let at = self.index(seq);
        self.slots.get_mut(at).filter(|(found, _)| *found == seq).map(|(_, slot)| slot)
    }
}

impl Messages {
    pub fn len(&self) -> u64 {
        self.len
    }

    /// The memory that they take, bytes.
    pub fn footprint(&self) -> usize {
        self.footprint
    }

    pub fn get(&self, seq: u64) -> Option<&Message> {
        // Most calls are for a recent message, and the last segment needs no search.
        let last = self.segments.last_key_value().filter(|(at, _)| **at == seq / SPAN);
        let (_, segment) = last.or_else(|| self.segments.get_key_value(&(seq / SPAN)))?;
        segment.slots.get(segment.index(seq)).filter(|(found, _)| *found == seq)?.1.as_ref()
    }

    pub fn get_mut(&mut self, seq: u64) -> Option<&mut Message> {
        let segment = match self.segments.last_key_value() {
            Some((at, _)) if *at == seq / SPAN => self.segments.last_entry()?.into_mut(),
            _ => self.segments.get_mut(&(seq / SPAN))?,
        };
        segment.slot(seq)?.as_mut()
    }

    pub fn insert(&mut self, seq: u64, message: Message) {
        let segment = self.segments.entry(seq / SPAN).or_default();
        let at = segment.index(seq);
        if segment.slots.get(at).is_none_or(|(found, _)| *found != seq) {
            if segment.slots.len() == segment.slots.capacity() {
                self.footprint -= segment.footprint();
                segment.slots.reserve(1);
                self.footprint += segment.footprint();
            }
            segment.slots.insert(at, (seq, None));
        }
        self.footprint += allocated(message.bytes.len());
        let old = segment.slots[at].1.replace(message);
        self.footprint -= old.as_ref().map_or(0, |old| allocated(old.bytes.len()));
        let new = u64::from(old.is_none());
        segment.len += new;
        self.len += new;
    }

    pub fn remove(&mut self, seq: u64) -> Option<Message> {
        let at = seq / SPAN;
        let segment = self.segments.get_mut(&at)?;
        let message = segment.slot(seq)?.take()?;
        segment.len -= 1;
        self.len -= 1;
        self.footprint -= allocated(message.bytes.len());
        if segment.len == 0 {
            self.footprint -= segment.footprint();
            self.segments.remove(&at);
        } else if segment.slots.len() as u64 > segment.len * SLOTS_PER_MESSAGE {
            // Limits count only messages, so empty slots must not outweigh them.
            self.footprint -= segment.footprint();
            segment.slots.retain(|(_, message)| message.is_some());
            segment.slots.shrink_to_fit();
            self.footprint += segment.footprint();
        }
        Some(message)
    }

    /// The messages between these sequences, ascending.
    pub fn range(
        &self,
        seqs: RangeInclusive<u64>,
    ) -> impl DoubleEndedIterator<Item = (u64, &Message)> {
        let (first, last) = seqs.into_inner();
        // The map would panic for a range that ends before it begins.
        let segments = self.segments.range(first / SPAN..=(last / SPAN).max(first / SPAN));
        segments.flat_map(move |(_, segment)| {
            let from = segment.index(first);
            let to = last.checked_add(1).map_or(segment.slots.len(), |end| segment.index(end));
            let slots = segment.slots.get(from..to).unwrap_or_default();
            slots.iter().filter_map(|(seq, message)| Some((*seq, message.as_ref()?)))
        })
    }

    /// The first and last sequences of stretches without gaps, ascending. Stretches may touch.
    pub fn stretches(&self) -> impl Iterator<Item = (u64, u64)> {
        self.segments.values().flat_map(|segment| {
            let ends = segment.slots.first().zip(segment.slots.last());
            let ends = ends.map(|(first, last)| (first.0, last.0));
            let whole = ends.filter(|(first, last)| last - first + 1 == segment.len);
            let slots = if whole.is_some() { &[] } else { &segment.slots[..] };
            let held = slots.iter().filter(|(_, message)| message.is_some());
            whole.into_iter().chain(held.map(|(seq, _)| (*seq, *seq)))
        })
    }

    /// All messages, ascending.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut Message)> {
        let slots = self.segments.values_mut().flat_map(|segment| &mut segment.slots);
        slots.filter_map(|(seq, message)| Some((*seq, message.as_mut()?)))
    }

    /// The number of messages from `seq` on.
    pub fn count_from(&self, seq: u64) -> u64 {
        let segment = seq / SPAN;
        let partial = self.segments.get(&segment).map_or(0, |segment| {
            let slots = &segment.slots[segment.index(seq)..];
            slots.iter().filter(|(_, message)| message.is_some()).count() as u64
        });
        let full = self.segments.range(segment.saturating_add(1)..).map(|(_, s)| s.len);
        partial + full.sum::<u64>()
    }
}
