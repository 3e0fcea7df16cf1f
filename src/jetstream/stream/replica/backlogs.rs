//! The backlogs of an interest stream's deleted consumers, until a leader has removed them.
//!
//! That may take long, or fall to the next leader. A consumer that is created meanwhile must not inherit
//! the rest: under a size limit it would displace wanted messages. So a backlog is judged by the consumers
//! at the time of the deletion.
//!
//! A follower may hear of that late, when other consumers have passed messages on to newer ones. So for it
//! each consumer holds all that it can ever have needed, and any further deletion or update voids the backlog.

use super::Replica;
use crate::base::Mono;
use crate::base::lock::{Mutex, Rank};
use crate::broker::service;
use crate::ds::generic_sublist::GenericSublist;
use crate::jetstream::stream::readers::filters;
use crate::jetstream::stream::{Stream, StreamConsumer, retention};
use crate::model::ConsumerConfig;
use crate::store::stream::{Filter, StoredMessage};
use crate::wire::subject;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// After this time, a follower relies on a leader having removed a backlog.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// The most messages that are read per hold of the stream's lock.
const BATCH_MAX: usize = 256;

/// The backlog that a replica remembers, and since when.
#[derive(Debug)]
pub(super) struct Remembered(Mutex<Option<(Backlog, Mono)>>);

impl Default for Remembered {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, None))
    }
}

/// The messages that a consumer had until its deletion.
#[derive(Debug)]
pub struct Backlog {
    /// These cover its subjects.
    filters: Vec<Vec<u8>>,
    seqs: Range<u64>,
    /// The other consumers.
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

impl Replica {
    /// Remembers a backlog, in case this replica leads soon.
    pub fn remember_backlog(&self, mut backlog: Backlog, now: Mono) {
        backlog.others.iter_mut().for_each(|(_, hold)| hold.seq = 0);
        *self.backlog.0.lock() = Some((backlog, now));
    }

    /// To be called before any change of the consumers but a creation.
    pub fn forget_backlog(&self) {
        *self.backlog.0.lock() = None;
    }

    /// As a leader that knows all consumers, removes the remembered backlog. Blocks.
    pub fn remove_remembered_backlog(&self, stream: &Arc<Stream>) {
        let Some(node) = self.node().filter(|_| self.backlog.0.lock().is_some()) else { return };
        let since_creation = |consumer: Arc<dyn StreamConsumer>| {
            let assigned =
                node.consumer(self.assignment().account(), &stream.name, consumer.name());
            (
                consumer.config(),
                Hold { time_ns: assigned.map_or(i64::MIN, |it| it.created.unix_ns()), seq: 0 },
            )
        };
        // First, so that a change in between has made this replica forget.
        let present: Vec<_> = stream.all_attached().into_iter().map(since_creation).collect();
        let Some((mut backlog, since)) = self.backlog.0.lock().take() else { return };
        if stream.ctx.hub.env.clock().now().since(since) < KEPT_FOR {
            backlog.others.extend(present);
            backlog.remove_in_background(stream);
        }
    }
}

impl Backlog {
    /// The messages of `filters` within `seqs`, if there are any. All other consumers must be open. Blocks.
    pub fn find(stream: &Stream, filters: &[&[u8]], seqs: Range<u64>) -> Option<Self> {
        let mut message = StoredMessage::default();
        let has_any = |filter: &&&[u8]| {
            let mut state = stream.lock();
            state.store.get_mut().load_next(Filter::of(filter), seqs.start, &mut message).is_ok()
        };
        let filters: Vec<_> = filters.iter().filter(has_any).map(|it| it.to_vec()).collect();
        let unacknowledged = |other: Arc<dyn StreamConsumer>| {
            (other.config(), Hold { time_ns: i64::MIN, seq: other.in_progress().start })
        };
        let others = || stream.all_attached().into_iter().map(unacknowledged).collect();
        (!filters.is_empty()).then(|| Self { filters, seqs, others: others() })
    }

    /// Removes the messages that no other consumer holds, while this server leads.
    pub fn remove_in_background(self, stream: &Arc<Stream>) {
        let term = |stream: &Stream| stream.group().map(|group| group.term());
        let (own, began_in) = (stream.clone(), term(stream));
        stream.spawn_blocking(move || {
            self.remove(&own, || {
                own.leads() && term(&own) == began_in && retention::drops_unwanted(&own)
            });
        });
    }

    fn remove(&self, stream: &Arc<Stream>, goes_on: impl Fn() -> bool) {
        let mut holds = GenericSublist::<Hold>::new();
        for (config, hold) in &self.others {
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
            let wider = self
                .others
                .iter()
                .filter(|(config, hold)| hold.time_ns == i64::MIN && takes_all(config));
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
