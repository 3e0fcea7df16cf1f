//! Dead letters: a message that is given up stays pending until a stream confirms its letter.

use super::pending::Held;
use super::{Core, Event, Outlet, Source, Token};
use crate::base::limits::HELD_BACK_MAX;
use crate::base::text::parse_u64;
use crate::jetstream::common::kept_reply::KeptReply;
use crate::jetstream::plan::extensions::DeadLetterReasons;
use crate::store::stream::{StoreError, StoredMessage};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The subjects of letters begin with this.
pub const LETTER_PREFIX: &str = "$DLQ.";
/// The most letters that wait for their target's answer.
const WINDOW: usize = 32;
/// The shortest and the longest pause between two rounds of up to [`WINDOW`] letters that have failed.
/// A letter fails if it has no answer after the shortest, though a later one counts.
const PAUSES: (i64, i64) = (500_000_000, 16_000_000_000);
/// A letter has this many bytes of the text of `+TERM`, and `ext` of a target's error.
const TEXT_MAX: usize = 1024;
/// How many repetitions of a `+TERM` wait for an answer.
const REPLIES_MAX: usize = 2;

/// Why a message was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It has used up its deliveries.
    MaxDeliver,
    /// A client has terminated it.
    Term,
}

/// The letter of one message, until it is stored.
#[derive(Debug)]
pub struct DeadLetter {
    /// Why the message was given up.
    pub reason: Reason,
    /// How often it was delivered.
    pub deliveries: u64,
    /// The text of `+TERM`.
    pub text: Box<str>,
    /// The reply subjects of `+TERM`.
    replies: Vec<KeptReply>,
    /// Ends the reply subject, so that only who has got the letter can answer it. It begins with the
    /// message's sequence, and is empty until the letter is sent.
    token: Box<str>,
    /// How often it was refused or got no answer.
    failures: u32,
    /// Whether its message is pending. One that was given up without a letter is not.
    is_pending: bool,
}

/// The dead letters of a consumer, since this server began to lead it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DeadLetterCounts {
    /// Letters that no stream has confirmed yet.
    pub pending: usize,
    /// Letters that a stream has confirmed.
    pub stored: u64,
    /// Messages that the stream removed before their letter was stored.
    pub missed: u64,
    /// Why letters are not stored.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// A consumer's dead letters.
#[derive(Debug, Default)]
pub struct DeadLetters {
    reasons: DeadLetterReasons,
    open: BTreeMap<u64, DeadLetter>,
    /// Each open letter is in one of these three. Those that were never sent go first.
    unsent: BTreeSet<u64>,
    /// Those that wait for an answer, and until when.
    awaited: Vec<(u64, i64)>,
    /// Those that wait for a round, after their number of failures. So one that is refused for good
    /// holds up no other.
    failed: BTreeSet<(u32, u64)>,
    /// When the next round begins, the pause before it, and how many letters it has sent.
    round: (i64, i64, usize),
    /// How many pending messages have a letter that has failed.
    set_aside: usize,
    /// The error is not logged yet.
    is_news: bool,
    /// The reply subjects of `+TERM` that can be answered now.
    answerable: Vec<KeptReply>,
    /// The reasons or the state have changed since the letters were compared with them.
    is_stale: bool,
    /// The letters are postponed until this time.
    not_before: i64,
    counts: DeadLetterCounts,
}

impl DeadLetters {
    fn add(&mut self, seq: u64, reason: Reason, deliveries: u64, text: &str, is_pending: bool) {
        let text = text[..text.floor_char_boundary(TEXT_MAX)].into();
        let (replies, token, failures) = Default::default();
        let letter = DeadLetter { reason, deliveries, text, replies, token, failures, is_pending };
        self.close(seq);
        self.open.insert(seq, letter);
        self.unsent.insert(seq);
    }

    /// Ends a message's letter, stored or not. Returns its reason, if it had one.
    pub(super) fn close(&mut self, seq: u64) -> Option<Reason> {
        let letter = self.open.remove(&seq)?;
        if !self.unsent.remove(&seq) && !self.failed.remove(&(letter.failures, seq)) {
            self.awaited.retain(|(other, _)| *other != seq);
        }
        self.set_aside -= usize::from(letter.is_pending && letter.failures > 0);
        self.answerable.extend(letter.replies);
        let has_failed =
            |(seq, _): &(u64, i64)| self.open.get(seq).is_some_and(|it| it.failures > 0);
        if self.failed.is_empty() && !self.awaited.iter().any(has_failed) {
            self.counts.error.clear();
        }
        Some(letter.reason)
    }

    /// How many pending messages take no place in `max_ack_pending`, or they would stop all others.
    pub(super) fn set_aside(&self) -> usize {
        self.set_aside.min(HELD_BACK_MAX)
    }

    /// Ends the letter of a message that the stream no longer has.
    pub(super) fn miss(&mut self, seq: u64) {
        self.counts.missed += u64::from(self.close(seq).is_some());
    }

    /// Forgets the letters from `seq` on, whose messages are to be delivered again.
    pub(super) fn forget_from(&mut self, seq: u64) {
        let answerable = self.answerable.len();
        while let Some(last) = self.open.keys().next_back().copied().filter(|last| *last >= seq) {
            self.close(last);
        }
        self.answerable.truncate(answerable);
    }

    /// When there is something to do.
    pub(super) fn next_due(&self) -> Option<i64> {
        let has_room = self.awaited.len() < WINDOW;
        let is_due =
            self.is_stale || !self.answerable.is_empty() || has_room && !self.unsent.is_empty();
        let round = (has_room && !self.failed.is_empty()).then_some(self.round.0);
        let times = self.awaited.iter().map(|(_, until)| *until).chain(round);
        times.chain(is_due.then_some(0)).min().map(|due| due.max(self.not_before))
    }

    /// Fails the letters whose answer is overdue.
    fn expire(&mut self, now: i64, most: usize) {
        while let Some((seq, _)) = self.awaited.iter().find(|(_, until)| *until <= now).copied() {
            let error = format!(
                "no stream has confirmed the letter of message {seq}: one must take its subject \
                 under {LETTER_PREFIX}>, acknowledge messages, and have a leader"
            );
            self.fail(seq, error, now, most);
        }
    }

    /// The message of the next letter to send.
    fn next(&mut self, now: i64, out: &mut dyn Outlet) -> Option<u64> {
        if self.awaited.len() >= WINDOW {
            return None;
        }
        let seq = self.unsent.pop_first().or_else(|| self.next_of_round(now))?;
        if let Some(letter) = self.open.get_mut(&seq).filter(|letter| letter.token.is_empty()) {
            letter.token = format!("{seq}-{}", out.unique()).into();
        }
        self.awaited.push((seq, now.saturating_add(PAUSES.0)));
        Some(seq)
    }

    fn next_of_round(&mut self, now: i64) -> Option<u64> {
        let (at, pause, sent) = &mut self.round;
        let (_, seq) = (*at <= now).then(|| self.failed.pop_first())??;
        *sent += 1;
        if *sent >= WINDOW || self.failed.is_empty() {
            *pause = (2 * *pause).clamp(PAUSES.0, PAUSES.1);
            (*at, *sent) = (now.saturating_add(*pause), 0);
        }
        Some(seq)
    }

    /// Has a letter that awaits its answer wait for a round, which begins at `retry_at` if this is its
    /// first failure. Beyond `most` such letters, it loses its text.
    fn fail(&mut self, seq: u64, error: String, retry_at: i64, most: usize) {
        self.is_news |= self.counts.error.is_empty();
        self.counts.error = error;
        let Some(at) = self.awaited.iter().position(|(other, _)| *other == seq) else { return };
        self.awaited.swap_remove(at);
        let Some(letter) = self.open.get_mut(&seq) else { return };
        if letter.failures == 0 {
            self.set_aside += usize::from(letter.is_pending);
            let earlier = if self.failed.is_empty() { retry_at } else { self.round.0 };
            self.round = (earlier.min(retry_at), PAUSES.0, 0);
            if self.set_aside > most {
                letter.text = Box::default();
            }
        }
        letter.failures = letter.failures.saturating_add(1);
        self.failed.insert((letter.failures, seq));
    }

    fn refused(&mut self, seq: u64, why: &str, now: i64, most: usize) {
        let why = &why[..why.floor_char_boundary(TEXT_MAX)];
        let error = format!("the letter of message {seq} is not stored: {why}");
        self.fail(seq, error, now.saturating_add(PAUSES.0), most);
    }

    fn send(&self, message: &StoredMessage, out: &mut dyn Outlet) {
        if let Some(letter) = self.open.get(&message.seq) {
            out.letter(message, letter, &letter.token);
        }
    }
}

impl Core {
    /// Applies the configured reasons. Letters whose reason is gone end at the next turn.
    pub(super) fn configure_letters(&mut self, reasons: DeadLetterReasons) {
        if reasons.any() || self.letters.is_some() {
            let letters = self.letters.get_or_insert_default();
            (letters.reasons, letters.is_stale) = (reasons, true);
        }
    }

    /// Whether the consumer has dead letters turned on, or still has some to end.
    pub fn has_letters(&self) -> bool {
        self.letters.is_some()
    }

    /// The figures of its dead letters.
    pub fn letter_counts(&self) -> Option<DeadLetterCounts> {
        let letters = self.letters.as_ref()?;
        Some(DeadLetterCounts { pending: letters.open.len(), ..letters.counts.clone() })
    }

    /// Opens the letter of a pending message that has used up its deliveries, if it gets one.
    pub(super) fn exhaust_with_letter(&mut self, seq: u64) -> bool {
        let deliveries = self.deliveries(seq);
        let Some(letters) = self.letters.as_mut().filter(|it| it.reasons.max_deliver) else {
            return false;
        };
        letters.add(seq, Reason::MaxDeliver, deliveries, "", true);
        self.pending.hold(seq, Held::Exhausted);
        true
    }

    /// Handles `+TERM` if the message gets a letter or has one. `reply` gets the number of letters,
    /// and its subject is answered when this one is stored.
    /// Returns false if the message is to be terminated as usual.
    pub fn term_with_letter(
        &mut self,
        token: Token,
        text: &str,
        reply: impl FnOnce(usize) -> Option<KeptReply>,
        now: i64,
        out: &mut dyn Outlet,
    ) -> bool {
        let Token { seq, consumer_seq, deliveries } = token;
        let Some(letters) = &self.letters else { return false };
        let (had, held) = (letters.open.get(&seq).map(|it| it.reason), self.pending.held(seq));
        let is_known = held.is_some() || self.redelivered.contains_key(&seq);
        if had.is_none() && !(letters.reasons.term && is_known) {
            return false;
        }
        if held == Some(Held::Deferred) {
            // No client has had it yet.
            return true;
        }
        // A message that was given up earlier has no place in `max_ack_pending`, which would bound
        // what the client makes its letter hold.
        let has_place = held.is_some() || letters.open.len() < self.most_pending();
        let counted = self.deliveries(seq);
        self.worker_finished(token, now);
        let Some(letters) = &mut self.letters else { return false };
        if had.is_none() {
            letters.add(
                seq,
                Reason::Term,
                counted,
                if has_place { text } else { "" },
                held.is_some(),
            );
            self.pending.hold(seq, Held::Terminated);
        }
        if has_place
            && let Some(reply) = reply(letters.open.len())
            && let Some(letter) = letters.open.get_mut(&seq)
        {
            letter.replies.insert(0, reply);
            letter.replies.truncate(REPLIES_MAX);
        }
        if had != Some(Reason::Term) {
            out.event(Event::Terminated { seq, consumer_seq, deliveries, reason: text });
        }
        self.last_used = now;
        true
    }

    /// Sends the letters that are due.
    pub fn send_letters(&mut self, source: &mut Source<'_>, now: i64, out: &mut dyn Outlet) {
        if self.letters.as_ref().is_some_and(|letters| letters.is_stale) {
            // Messages that are gone by now are not missed.
            if self.sync(source, out).is_err() {
                return self.postpone_letters(now);
            }
            self.review_letters();
        }
        let most = self.most_pending();
        self.letters.iter_mut().for_each(|letters| letters.expire(now, most));
        while !out.is_full()
            && let Some(letters) = &mut self.letters
            && let Some(seq) = letters.next(now, out)
        {
            match source.store.load(seq, source.message) {
                // A letter of a letter could get one in turn, without end.
                Ok(()) if source.message.subject().starts_with(LETTER_PREFIX.as_bytes()) => {
                    self.end_without_letter(seq);
                }
                Ok(()) => letters.send(source.message, out),
                // This replica of the stream lags, or is being repaired.
                Err(error) if seq > source.store.last_seq() || out.repairs(&error) => {}
                Err(StoreError::NotFound | StoreError::Eof) => {
                    self.forget_removed(seq, out);
                    self.letters.iter_mut().for_each(|letters| letters.miss(seq));
                }
                Err(error) => {
                    out.event(Event::Unreadable { error: &error });
                    letters.refused(seq, &error.to_string(), now, most);
                }
            }
        }
    }

    /// Lets the letters wait, because they cannot be read or sent now.
    pub fn postpone_letters(&mut self, now: i64) {
        self.letters.iter_mut().for_each(|letters| letters.not_before = now + PAUSES.0);
    }

    /// Ends the letters whose reason is turned off. Opens those of messages that used up their
    /// deliveries under one of upstream's servers, or before dead letters were turned on.
    fn review_letters(&mut self) {
        let Some(letters) = &mut self.letters else { return };
        letters.is_stale = false;
        let reasons = letters.reasons;
        let is_off = |letter: &DeadLetter| match letter.reason {
            Reason::MaxDeliver => !reasons.max_deliver,
            Reason::Term => !reasons.term,
        };
        let off = letters.open.iter().filter(|(_, letter)| is_off(letter)).map(|(seq, _)| *seq);
        for seq in off.collect::<Vec<_>>() {
            self.end_without_letter(seq);
        }
        let dropped = self.redelivered.keys().filter(|seq| self.pending.get(**seq).is_none());
        let exhausted: Vec<_> = dropped.map(|seq| (*seq, self.deliveries(*seq))).collect();
        let Some(letters) = self.letters.as_mut().filter(|_| reasons.max_deliver) else { return };
        for (seq, deliveries) in exhausted {
            crate::base::long_step::count(1);
            if !letters.open.contains_key(&seq) {
                letters.add(seq, Reason::MaxDeliver, deliveries, "", false);
            }
        }
    }

    /// Does what a consumer without dead letters would have done with the message.
    fn end_without_letter(&mut self, seq: u64) {
        match self.letters.as_mut().and_then(|letters| letters.close(seq)) {
            Some(Reason::Term) => self.settle(seq),
            Some(Reason::MaxDeliver) if self.pending.get(seq).is_none() => {}
            Some(Reason::MaxDeliver) if self.is_exhausted(seq) => self.drop_exhausted(seq),
            Some(Reason::MaxDeliver) => {
                self.pending.hold(seq, Held::No);
                self.queue(seq);
            }
            None => {}
        }
    }

    /// Acknowledges a message on behalf of its client.
    fn settle(&mut self, seq: u64) {
        let entry = self.take_pending(seq);
        let consumer_seq = entry.map_or(self.delivered.consumer_seq, |entry| entry.consumer_seq);
        self.record_update(super::Update::Acked { consumer_seq, seq });
        if self.redelivered.remove(&seq).is_some() || entry.is_some() {
            self.is_done(seq);
        }
        self.changed = true;
    }

    /// Handles the target's answer to the letter with this token.
    pub fn letter_answered(&mut self, token: &[u8], answer: Result<(), &str>, now: i64) {
        let most = self.most_pending();
        let Some(letters) = &mut self.letters else { return };
        let Some(seq) = token.split(|byte| *byte == b'-').next().and_then(parse_u64) else {
            return;
        };
        let Some(letter) = letters.open.get(&seq).filter(|it| it.token.as_bytes() == token) else {
            return;
        };
        if let Err(why) = answer {
            return letters.refused(seq, why, now, most);
        }
        if letter.failures > 0 {
            // The target is back, or has room again.
            letters.round = (now, 0, 0);
        }
        letters.close(seq);
        letters.counts.stored += 1;
        self.settle(seq);
        self.last_ack = Some(now);
    }

    /// Why letters are not stored, once after they begin to fail.
    pub fn take_letter_error(&mut self) -> Option<String> {
        let letters = self.letters.as_mut()?;
        let is_news = std::mem::take(&mut letters.is_news) && !letters.counts.error.is_empty();
        is_news.then(|| letters.counts.error.clone())
    }

    /// The reply subjects of `+TERM` that can be answered once the state is kept.
    pub fn take_answerable(&mut self) -> Vec<KeptReply> {
        let Some(letters) = &mut self.letters else { return Vec::new() };
        let replies = std::mem::take(&mut letters.answerable);
        self.letters.take_if(|letters| !letters.reasons.any() && !letters.is_stale);
        replies
    }
}
