//! Requests by which a replica under repair reads the records of another member, with or without a leader.
//!
//! They are sent as info requests. A leader that knows no such request, like upstream's, answers with the
//! stream's info, and is then asked for a catch-up of the same sequences.

use super::catch_up::{Progress, SyncRequest};
use super::damage::{Damage, logged_seqs};
use super::entries::{Entry, Gap, Message};
use super::scrub::Step;
use super::{FinalState, Replica};
use crate::base::codec::{Cursor, put_bytes};
use crate::base::json;
use crate::jetstream::group::{Group, ReplicaState};
use crate::jetstream::stream::Stream;
use crate::raft::wire::PeerId;
use crate::store::file::state::Gaps;
use crate::store::stream::StoredMessage;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The most ranges of sequences in one request.
pub(super) const RANGES_MAX: usize = 2048;
/// A catch-up that stands in for a request is broken off after this many bytes.
const CATCH_UP_BYTES: usize = 16 << 20;
/// Begins an answer.
const MARK: u8 = 1;

/// What a member is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Wanted {
    /// Which of the sequences it has, and the sum of their content.
    Summary,
    /// Their messages, too.
    Messages,
    /// Its [`FinalState`], if it leads.
    FinalState,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RecordsRequest {
    group: String,
    member: String,
    wanted: Wanted,
    seqs: Vec<(u64, u64)>,
}

/// The start of an answer. Messages or the final state follow.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Head {
    applied: u64,
    last_seq: u64,
    leads: bool,
    /// The answer is about the sequences up to this one.
    through: u64,
    removed: Vec<(u64, u64)>,
    /// Those of the removed messages that the replicas have given up.
    #[serde(default)]
    lost: Vec<(u64, u64)>,
    /// The member has no sound record of these, and does not know them to be removed.
    unknown: Vec<(u64, u64)>,
    sum: u64,
}

/// What a member has of the first of the sequences that it was asked for.
#[derive(Debug, Default)]
pub(super) struct Page {
    /// It has not applied all that the asking replica has.
    pub lags: bool,
    pub last_seq: u64,
    /// It leads, and has compared its messages with those of the others.
    pub leads: bool,
    /// The sequences that the page is about.
    pub seqs: Gaps,
    /// Those with sound records, and the wrapping sum of their fingerprints.
    pub held: Gaps,
    pub sum: u64,
    pub removed: Gaps,
    /// Those of the removed messages that the replicas have given up.
    pub lost: Gaps,
    pub messages: Vec<StoredMessage>,
}

/// A member's answer.
enum Answer {
    Known(Head, Vec<u8>),
    /// The member leads, and knows no such request.
    Foreign,
}

impl Page {
    /// Adds the next message, if it was asked for.
    fn add(&mut self, message: &Message<'_>, asked: &Gaps) -> Option<()> {
        // As in a catch-up, the field holds the message's own sequence.
        let Message { last_seq: seq, time_ns, subject, headers, payload, .. } = *message;
        (asked.contains(seq) && self.messages.last().is_none_or(|last| last.seq < seq))
            .then_some(())?;
        let mut stored = StoredMessage::default();
        stored.set_parts(seq, time_ns, subject, headers, payload);
        self.messages.push(stored);
        Some(())
    }
}

impl Replica {
    /// The answer to a request, if it is this member's to give. Blocks.
    pub(super) fn answer_records_request(
        &self,
        stream: &Arc<Stream>,
        request: &RecordsRequest,
    ) -> Option<Vec<u8>> {
        let is_meant = request.member == self.ctx.peer_id().to_string();
        let group = self.group().filter(|group| is_meant && group.name == request.group)?;
        let leads = self.leads() && !self.awaits_first_comparison();
        let mut head = Head { applied: group.status().applied, leads, ..Head::default() };
        let body = match (request.wanted, self.state()) {
            (Wanted::FinalState, ReplicaState::Leading(term)) if leads => {
                FinalState::encode(term, stream.lock().store.get())?
            }
            (Wanted::FinalState, _) => return None,
            _ => self.read_page(stream, &group, request, &mut head)?,
        };
        let mut answer = vec![MARK];
        put_bytes(&mut answer, &json::compact(&head));
        answer.extend(body);
        Some(answer)
    }

    /// Fills in `head`, and returns the encoded messages.
    fn read_page(
        &self,
        stream: &Arc<Stream>,
        group: &Group,
        request: &RecordsRequest,
        head: &mut Head,
    ) -> Option<Vec<u8>> {
        let asked = Gaps::from_iter(request.seqs.iter().take(RANGES_MAX).copied());
        let ((first, last), doubted) = (asked.bounds()?, self.state.lock().damage.doubted(&asked));
        let (mut held, mut body, mut part) = (Gaps::default(), Vec::new(), Vec::new());
        let mut state = stream.lock();
        head.last_seq = state.store.get().last_seq();
        let step = Step::read(state.store.get_mut(), asked.ranges(), &mut |found| {
            held.push(found.seq, found.seq);
            head.sum = head.sum.wrapping_add(found.fingerprint());
            if request.wanted == Wanted::Messages {
                part.clear();
                Message::of_stored(found).encode(&mut part);
                put_bytes(&mut body, &part);
            }
        });
        drop(state);
        let (Step { damaged, next, .. }, is_beyond) = (step.ok()?, first > head.last_seq);
        // It would be wrong to give up what this member is about to apply.
        if is_beyond && logged_seqs(group).iter().any(|seq| asked.contains(*seq)) {
            return None;
        }
        head.through = if is_beyond { last } else { next.map_or(head.last_seq, |next| next - 1) };
        let absent = asked.within(&Gaps::of(0, head.through)).without(&held);
        let unknown = if is_beyond && !head.leads { asked } else { doubted.union(&damaged) };
        let removed = absent.without(&unknown);
        head.lost = removed.within(&stream.lost_messages().seqs).ranges().to_vec();
        head.removed = removed.ranges().to_vec();
        head.unknown = absent.within(&unknown).ranges().to_vec();
        if !damaged.is_empty() {
            stream.begin_repair(Damage::of(damaged));
        }
        Some(body)
    }

    async fn ask_member(
        &self,
        group: &Group,
        (member, wait): (PeerId, Duration),
        wanted: Wanted,
        seqs: &Gaps,
    ) -> Option<Answer> {
        let (name, seqs) = (group.name.clone(), seqs.ranges().to_vec());
        let request = RecordsRequest { group: name, member: member.to_string(), wanted, seqs };
        let end = self.ctx.hub.env.clock().now().after(wait);
        let mut answers = self.node()?.request_all(&self.info_subject(), &json::compact(&request));
        loop {
            if let [MARK, rest @ ..] = &answers.before(end).await?.payload[..] {
                let mut rest = Cursor::new(rest);
                let head = json::from_slice_exactly(rest.prefixed()?).ok()?;
                return Some(Answer::Known(head, rest.rest().to_vec()));
            } else if group.leader() == Some(member) {
                return Some(Answer::Foreign);
            }
        }
    }

    /// The part with the leader's final state, which is empty if the leader knows no such thing.
    pub(super) async fn ask_final_state(
        &self,
        group: &Group,
        leader: (PeerId, Duration),
    ) -> Option<Vec<u8>> {
        Some(match self.ask_member(group, leader, Wanted::FinalState, &Gaps::default()).await? {
            Answer::Known(_, part) => part,
            Answer::Foreign => Vec::new(),
        })
    }

    /// The first page of `seqs` from a member that answers within a time.
    pub(super) async fn ask_page(
        &self,
        group: &Arc<Group>,
        member: (PeerId, Duration),
        wanted: Wanted,
        seqs: &Gaps,
    ) -> Option<Page> {
        let asked = Gaps::from_iter(seqs.ranges().iter().take(RANGES_MAX).copied());
        let Answer::Known(head, body) = self.ask_member(group, member, wanted, &asked).await?
        else {
            return self.catch_up_page(group, *asked.ranges().first()?).await;
        };
        let seqs = Some(asked.within(&Gaps::of(0, head.through))).filter(|it| !it.is_empty())?;
        let removed = seqs.within(&Gaps::from_iter(head.removed));
        let lost = removed.within(&Gaps::from_iter(head.lost));
        let held = seqs.without(&removed).without(&Gaps::from_iter(head.unknown));
        let Head { applied, last_seq, leads, sum, .. } = head;
        let lags = applied < group.status().applied;
        let mut page = Page {
            lags,
            last_seq,
            leads,
            seqs,
            held: held.clone(),
            sum,
            removed,
            lost,
            messages: vec![],
        };
        let mut body = Cursor::new(&body);
        while !body.is_empty() {
            page.add(&Message::decode(body.prefixed()?)?, &held)?;
        }
        (wanted == Wanted::Summary || page.messages.len() as u64 == held.len()).then_some(page)
    }

    /// The page that a catch-up from the leader amounts to.
    async fn catch_up_page(&self, group: &Arc<Group>, (first, last): (u64, u64)) -> Option<Page> {
        let request = SyncRequest {
            peer: self.ctx.peer_id().to_string(),
            first_seq: first,
            last_seq: last,
            delete_ranges: true,
            min_applied: group.status().applied,
            ..SyncRequest::default()
        };
        let mut page = Page { last_seq: u64::MAX, leads: true, ..Page::default() };
        let (asked, mut next, mut bytes) = (Gaps::of(first, last), first, 0);
        let mut take = |part: &[u8]| {
            match Entry::decode(part)? {
                Entry::Gap(Gap { first, num, .. }) if first == next => {
                    next = next.saturating_add(num)
                }
                Entry::Message(body) => {
                    let mut buffer = Vec::new();
                    let message = body.message(&mut buffer).filter(|it| it.last_seq == next)?;
                    if !message.is_skipped() {
                        page.add(&message, &asked)?;
                    }
                    (next, bytes) = (next + 1, bytes + part.len() + message.payload.len());
                }
                _ => return None,
            }
            Some(next > last).filter(|is_complete| *is_complete || bytes < CATCH_UP_BYTES)
        };
        let take_all =
            |parts: &[&[u8]]| match parts.iter().map(|it| take(it)).find(|it| *it != Some(false)) {
                Some(Some(_)) => Progress::Complete,
                Some(None) => Progress::Refused,
                None => Progress::Partial,
            };
        // What has arrived counts, however the catch-up ends.
        _ = self.fetch(group, &request, take_all).await;
        page.seqs = Some(Gaps::of(first, last.min(next - 1))).filter(|it| !it.is_empty())?;
        page.held = page.messages.iter().map(|it| (it.seq, it.seq)).collect();
        page.sum = page.messages.iter().fold(0, |sum, it| sum.wrapping_add(it.fingerprint()));
        page.removed = page.seqs.without(&page.held);
        Some(page)
    }
}
