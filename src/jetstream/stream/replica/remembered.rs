//! The backlog of an interest stream's deleted consumer, in a group with upstream's servers.
//!
//! Those remove it without an entry, and create the next consumer without waiting (`backlogs.rs`). If their
//! leader ends before a follower has compared (`surplus.rs`), that consumer would inherit the backlog. So the
//! follower remembers it with the consumers at the time of the deletion, and removes it if it leads.
//!
//! A follower may hear of that late, when other consumers have passed messages on to newer ones. So for it
//! each consumer holds all that it can ever have needed, and any further deletion or update voids the backlog.

use super::Replica;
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

/// The messages that a consumer had until its deletion.
#[derive(Debug)]
pub(super) struct Backlog {
    /// These cover its subjects.
    filters: Vec<Vec<u8>>,
    seqs: Range<u64>,
    /// The other consumers.
    others: Vec<(Arc<ConsumerConfig>, Hold)>,
}

/// Which messages of its subjects a consumer keeps: those from this time on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Hold {
    time_ns: i64,
}

impl Replica {
    /// Remembers the messages of `filters` within `seqs`, in case this replica leads soon. All other
    /// consumers must be open. Blocks.
    pub fn remember_backlog(&self, stream: &Stream, filters: &[&[u8]], seqs: Range<u64>) {
        let Some((node, group)) = self.node().zip(self.group()) else { return };
        let is_ours = |peer| peer == node.id || node.peers().is_ours(peer);
        if !group.peers().into_iter().all(is_ours)
            && let Some(backlog) = Backlog::find(stream, filters, seqs)
        {
            let now = self.ctx.hub.env.clock().now();
            self.state.lock().backlog = Some((backlog, now));
        }
    }

    /// To be called before any change of the consumers but a creation.
    pub fn forget_backlog(&self) {
        self.state.lock().backlog = None;
    }

    /// As a leader that knows all consumers, removes the remembered backlog. Blocks.
    pub fn remove_remembered_backlog(&self, stream: &Arc<Stream>) {
        let Some(node) = self.node().filter(|_| self.state.lock().backlog.is_some()) else {
            return;
        };
        let since_creation = |consumer: Arc<dyn StreamConsumer>| {
            let assigned =
                node.consumer(self.assignment().account(), &stream.name, consumer.name());
            (
                consumer.config(),
                Hold { time_ns: assigned.map_or(i64::MIN, |it| it.created.unix_ns()) },
            )
        };
        // First, so that a change in between has made this replica forget.
        let present: Vec<_> = stream.all_attached().into_iter().map(since_creation).collect();
        let Some((mut backlog, since)) = self.state.lock().backlog.take() else { return };
        if stream.ctx.hub.env.clock().now().since(since) < KEPT_FOR {
            backlog.others.extend(present);
            backlog.remove_in_background(stream);
        }
    }
}

impl Backlog {
    /// The messages of `filters` within `seqs`, if there are any. Blocks.
    fn find(stream: &Stream, filters: &[&[u8]], seqs: Range<u64>) -> Option<Self> {
        let mut message = StoredMessage::default();
        let has_any = |filter: &&&[u8]| {
            let mut state = stream.lock();
            state.store.get_mut().load_next(Filter::of(filter), seqs.start, &mut message).is_ok()
        };
        let filters: Vec<_> = filters.iter().filter(has_any).map(|it| it.to_vec()).collect();
        let holds_all =
            |other: Arc<dyn StreamConsumer>| (other.config(), Hold { time_ns: i64::MIN });
        let others = || stream.all_attached().into_iter().map(holds_all).collect();
        (!filters.is_empty()).then(|| Self { filters, seqs, others: others() })
    }

    /// Removes the messages that no other consumer holds, while this server leads.
    fn remove_in_background(self, stream: &Arc<Stream>) {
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
                    holds.first_of(filter).is_some_and(|it| it.time_ns <= hold.time_ns);
                if !is_covered && holds.insert(filter, *hold).is_err() {
                    return;
                }
            }
        }
        for filter in &self.filters {
            let takes_all = |config: &ConsumerConfig| {
                filters(config).any(|own| subject::strict_subset_match(filter, own))
            };
            let is_held = self
                .others
                .iter()
                .any(|(config, hold)| hold.time_ns == i64::MIN && takes_all(config));
            let mut rest = self.seqs.clone();
            while !is_held && !rest.is_empty() && goes_on() {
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
        holds.for_each_match(message.subject(), |hold| is_held |= hold.time_ns <= message.time_ns);
        unheld.extend((!is_held).then_some(message.seq));
    }
    unheld
}
