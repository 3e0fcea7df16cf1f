//! The backlogs of an interest stream's deleted consumers, until a leader has removed them.
//!
//! That may take long, or fall to the next leader. A consumer that is created meanwhile must not inherit
//! the rest: under a size limit it would displace wanted messages. So a backlog is judged by the consumers
//! at the time of the deletion.

use super::Replica;
use crate::base::Mono;
use crate::base::lock::{Mutex, Rank};
use crate::broker::service;
use crate::ds::generic_sublist::GenericSublist;
use crate::jetstream::stream::readers::filters;
use crate::jetstream::stream::{Stream, retention};
use crate::model::ConsumerConfig;
use crate::store::stream::{Filter, StoredMessage};
use crate::wire::subject;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// After this time, a follower relies on a leader having removed a backlog.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// The most backlogs that a replica remembers.
const KEPT_MAX: usize = 64;
/// The most messages that are read per hold of the stream's lock.
const BATCH_MAX: usize = 256;

/// The backlogs that a replica remembers, oldest first.
#[derive(Debug)]
pub(super) struct Backlogs(Mutex<VecDeque<Backlog>>);

impl Default for Backlogs {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, VecDeque::new()))
    }
}

#[derive(Debug)]
struct Backlog {
    deleted_at: Mono,
    /// These cover the deleted consumer's subjects.
    filters: Vec<Vec<u8>>,
    seqs: Range<u64>,
    /// The other consumers at that time.
    others: Vec<(Arc<ConsumerConfig>, Hold)>,
}

/// Which messages of its subjects a consumer keeps: those from this time and sequence on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Hold {
    time_ns: i64,
    seq: u64,
}

impl Hold {
    fn covers(&self, time_ns: i64, seq: u64) -> bool {
        self.time_ns <= time_ns && self.seq <= seq
    }
}

fn holds(stream: &Stream, since: impl Fn(&str) -> i64) -> Vec<(Arc<ConsumerConfig>, Hold)> {
    let consumers = stream.all_attached().into_iter();
    consumers
        .map(|it| (it.config(), Hold { time_ns: since(it.name()), seq: it.in_progress().start }))
        .collect()
}

impl Replica {
    /// Remembers the messages of `filters` within `seqs`, which a consumer had until just now. All
    /// other consumers must be open. Blocks.
    pub fn note_backlog(&self, stream: &Stream, filters: &[&[u8]], seqs: Range<u64>) {
        let mut message = StoredMessage::default();
        let has_any = |filter: &&&[u8]| {
            stream
                .lock()
                .store
                .get_mut()
                .load_next(Filter::of(filter), seqs.start, &mut message)
                .is_ok()
        };
        let filters: Vec<_> = filters.iter().filter(has_any).map(|it| it.to_vec()).collect();
        if filters.is_empty() {
            return;
        }
        let now = stream.ctx.hub.env.clock().now();
        let backlog =
            Backlog { deleted_at: now, filters, seqs, others: holds(stream, |_| i64::MIN) };
        let mut all = self.backlogs.0.lock();
        all.retain(|it| now.since(it.deleted_at) < KEPT_FOR);
        if all.len() == KEPT_MAX {
            all.pop_front();
        }
        all.push_back(backlog);
    }

    /// As a leader that knows all consumers, removes the remembered backlogs in the background. Blocks.
    pub fn remove_backlogs(&self, stream: &Arc<Stream>) {
        let (now, mut all) =
            (stream.ctx.hub.env.clock().now(), std::mem::take(&mut *self.backlogs.0.lock()));
        all.retain(|it| now.since(it.deleted_at) < KEPT_FOR);
        let Some(node) = self.node().filter(|_| !all.is_empty()) else { return };
        // This server may have heard of a deletion late, so a consumer also keeps what was published
        // after its creation.
        let present = holds(stream, |name| {
            let assigned = node.consumer(self.assignment().account(), &stream.name, name);
            assigned.map_or(i64::MIN, |it| it.created.unix_ns())
        });
        let (own, term) = (stream.clone(), self.group().map(|group| group.term()));
        stream.spawn_blocking(move || {
            let goes_on = || {
                own.leads()
                    && own.group().map(|group| group.term()) == term
                    && retention::drops_unwanted(&own)
            };
            all.iter().for_each(|backlog| backlog.remove(&own, &present, goes_on));
        });
    }
}

impl Backlog {
    fn remove(
        &self,
        stream: &Arc<Stream>,
        present: &[(Arc<ConsumerConfig>, Hold)],
        goes_on: impl Fn() -> bool,
    ) {
        let mut holds = GenericSublist::<Hold>::new();
        for (config, hold) in self.others.iter().chain(present) {
            for filter in filters(config) {
                let is_covered =
                    holds.first_of(filter).is_some_and(|it| it.covers(hold.time_ns, hold.seq));
                if !is_covered && holds.insert(filter, *hold).is_err() {
                    return;
                }
            }
        }
        for filter in &self.filters {
            let takes_all = |config: &ConsumerConfig| {
                filters(config).any(|own| subject::strict_subset_match(filter, own))
            };
            let wider = self.others.iter().filter(|(config, _)| takes_all(config));
            let mut rest =
                self.seqs.start..wider.fold(self.seqs.end, |end, (_, it)| end.min(it.seq));
            while !rest.is_empty() && goes_on() {
                let gone = next_unheld(stream, Filter::of(filter), &mut rest, &holds);
                service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                    stream.remove_done(&gone, posts)
                });
            }
        }
    }
}

/// Takes a batch of messages off `rest`, and returns those that nobody keeps.
fn next_unheld(
    stream: &Stream,
    filter: Filter<'_>,
    rest: &mut Range<u64>,
    holds: &GenericSublist<Hold>,
) -> Vec<u64> {
    let (mut state, mut message, mut unheld) =
        (stream.lock(), StoredMessage::default(), Vec::new());
    for _ in 0..BATCH_MAX {
        let found = state.store.get_mut().load_next(filter, rest.start, &mut message);
        if found.is_err() || message.seq >= rest.end {
            rest.start = rest.end;
            break;
        }
        rest.start = message.seq + 1;
        let mut is_held = false;
        holds.for_each_match(message.subject(), |hold| {
            is_held |= hold.covers(message.time_ns, message.seq)
        });
        unheld.extend((!is_held).then_some(message.seq));
    }
    unheld
}
