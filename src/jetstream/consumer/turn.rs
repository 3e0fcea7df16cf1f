//! Which thread delivers, and for how long.
//!
//! A thread holds the consumer until the messages of its turn are delivered, which keeps them in
//! order. After a few turns a task takes over, so that a long backlog does not hold up a
//! connection.

use super::core::{Room, Source, StopReason};
use super::outlet::Out;
use super::{Consumer, State};
use crate::base::disk::DiskUse;
use crate::broker::{Endpoint, Posts, Work};
use crate::jetstream::common::overhead::Kind;
use crate::jetstream::stream::{self, Stream, retention};
use crate::model::PriorityPolicy;
use crate::store::stream::StoredMessage;
use std::future::poll_fn;
use std::sync::{Arc, Weak};

/// The most consecutive turns on a connection's thread.
const TURNS: u32 = 4;
/// A client with more unread bytes than this gets no more messages until it has read some.
const UNREAD: usize = 256 * 1024;

/// The callbacks by which the stream and the broker run a consumer.
#[derive(Debug)]
pub struct Steps {
    woken: Arc<Step>,
    pub(super) delivered: Arc<Step>,
}

/// A callback that runs the consumer.
#[derive(Debug)]
pub struct Step {
    consumer: Weak<Consumer>,
    /// The call means that the output of the last turn is delivered.
    delivered: bool,
    disk_use: DiskUse,
}

impl Steps {
    pub(super) fn new(consumer: &Weak<Consumer>, disk_use: DiskUse) -> Self {
        let step = |delivered| Arc::new(Step { consumer: consumer.clone(), delivered, disk_use });
        Self { woken: step(false), delivered: step(true) }
    }

    /// Whether work under the consumer's lock may wait for the disk.
    pub(super) fn disk_use(&self) -> DiskUse {
        self.woken.disk_use
    }
}

impl Work for Step {
    fn disk_use(&self) -> DiskUse {
        self.disk_use
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        let Some(consumer) = self.consumer.upgrade() else { return };
        let mut state = consumer.state.lock();
        if self.delivered {
            state.busy = false;
            if !std::mem::take(&mut state.again) {
                state.turns = 0;
                return;
            }
            state.turns += 1;
            if state.turns >= TURNS {
                state.turns = 0;
                consumer.continue_in_task(None);
                return;
            }
        } else {
            state.listed = false;
        }
        drop(state);
        consumer.run(posts);
    }
}

impl Work for Consumer {
    fn disk_use(&self) -> DiskUse {
        self.steps.disk_use()
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        let mut state = self.state.lock();
        if state.busy {
            state.again = true;
            return;
        }
        if !state.closed && !state.is_follower && !self.is_delivery_paused() {
            self.checked(&mut state, posts, |state, posts| self.turn(state, posts));
        }
    }
}

/// A stream's messages as a consumer reads them.
pub(super) fn source<'a>(
    messages: &'a mut stream::State,
    message: &'a mut StoredMessage,
) -> Source<'a> {
    let stream::State { store, removals, readers, .. } = messages;
    let (filters, durable_seq) = (readers.filter_index(store.get()), readers.durable_seq());
    Source { store: store.get_mut(), removals, filters, durable_seq, message }
}

impl Consumer {
    /// Runs one turn: due deadlines, new pull requests, deliveries.
    fn turn(self: &Arc<Self>, state: &mut State, posts: &mut Posts) {
        let Some(stream) = self.stream.upgrade() else { return };
        let Some(account) = stream.account.upgrade() else { return };
        if state.recovered_seq.is_some() {
            self.check_recovered_position(state, &stream, posts);
        }
        let (now, wall_ns) = (self.now(), self.ctx.now_ns());
        let mark = posts.mark();
        let mut out = Out::new(self, &account.account, posts);
        out.letter_inbox = self.letter_inbox(state);
        let has_letters = out.letter_inbox.is_some();
        let room = match account.overhead.is_half_full(Kind::Pending) {
            false => Room::Ample,
            true if account.overhead.is_full(Kind::Pending) => {
                account.warn_of_overhead(Kind::Pending);
                Room::None
            }
            true => Room::Tight,
        };
        state.core.set_room(room);
        state.core.tick(now, &mut out);
        let rest = {
            let (mut messages, mut message) = (stream.lock(), StoredMessage::default());
            let mut source = source(&mut messages, &mut message);
            let mut requests = std::mem::take(&mut state.requests).into_iter();
            for request in requests.by_ref() {
                match stream.is_unreliable() {
                    true => state.core.pull(request, 0, now, &mut out),
                    false => state.core.pull_from(request, &mut source, now, &mut out),
                }
                if out.has_checked_enough() {
                    break;
                }
            }
            state.requests.extend(requests);
            if has_letters {
                // Nothing closes a route or gateway for its backlog, and no publisher waits for this.
                match stream.is_unreliable() || self.account.backlogged_link().is_some() {
                    true => state.core.postpone_letters(now),
                    false => state.core.send_letters(&mut source, now, &mut out),
                }
            }
            let rest = match stream.is_unreliable() {
                // Delivering now could skip messages. The replica wakes the consumer.
                true => StopReason::CaughtUp,
                // The first new message has come since the check above.
                false
                    if state.recovered_seq.is_some()
                        && stream.first_new_seq(source.store).is_some() =>
                {
                    StopReason::Full
                }
                false => state.core.deliver(&mut source, now, wall_ns, &mut out),
            };
            // Overflow requests may wait for more messages than there are.
            let overflows = state.core.config().priority_policy == PriorityPolicy::Overflow;
            let watches = overflows || state.recovered_seq.is_some();
            let sleeps = matches!(
                rest,
                StopReason::CaughtUp | StopReason::AckPending | StopReason::Unsynced
            );
            if rest == StopReason::Unsynced {
                stream.wake_after_sync(&mut messages, self.id);
            }
            if (watches || sleeps) && !state.listed {
                state.listed = true;
                messages.readers.sleep(self.id, self.steps.woken.clone());
            }
            rest
        };
        if state.core.pending_memory() > 0 {
            state
                .pending_held
                .get_or_insert_with(|| Box::new(account.overhead.charge(Kind::Pending)));
        }
        let (posted, behind) = out.finish();
        if rest == StopReason::Behind && !state.waits {
            state.waits = true;
            self.continue_in_task(behind);
        }
        let has_more = rest == StopReason::Full || !state.requests.is_empty();
        if posted || has_more {
            state.busy = true;
            state.again = has_more;
            let is_counted = state.core.acknowledges() || state.core.num_keys().is_some();
            match posted && is_counted && !state.volatile {
                true => self.send_after_save(state, mark, posts),
                false => posts.later(self.steps.delivered.clone()),
            }
        }
        if has_letters {
            self.answer_terms(state, posts);
        }
        self.report_done(&stream, state, posts);
        self.replicate(state, mark, has_letters, posts);
        self.after_change(state);
    }

    /// Reports finished messages to the stream, and has the waiting acknowledgements confirmed.
    pub(super) fn report_done(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        state: &mut State,
        posts: &mut Posts,
    ) {
        // The thread that confirms an ack removes its message first.
        match state.confirm.is_empty() {
            true => self.take_done(stream, state).into_iter().for_each(|done| posts.later(done)),
            false => self.save_soon(posts),
        }
    }

    /// The work that removes the finished messages, if the stream's retention needs that.
    pub(super) fn take_done(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        state: &mut State,
    ) -> Option<Arc<retention::Done>> {
        let mut done = state.core.take_done();
        if let Some(recovered) = state.recovered_seq {
            // An ack from before a power cut must not remove the new message of its sequence.
            done.retain(|seq| *seq > recovered || !stream.may_be_new(*seq));
        }
        (!done.is_empty()).then(|| Arc::new(retention::Done::new(stream, self, done)))
    }

    /// Hands the next turn to a task, which first waits for the client that is `behind` to read its
    /// output.
    fn continue_in_task(self: &Arc<Self>, behind: Option<Arc<Endpoint>>) {
        let consumer = self.clone();
        self.ctx.tasks.spawn_abortable(async move {
            if let Some(endpoint) = behind {
                endpoint.out.below(UNREAD).await;
                consumer.state.lock().waits = false;
            }
            poll_fn(|cx| consumer.account.long_steps.poll_admit(cx)).await;
            consumer.publish(|posts| posts.later(consumer.clone()));
        });
    }

    /// Whether a subscriber has too much unread output to get more.
    pub(super) fn is_behind(endpoint: &Endpoint) -> bool {
        endpoint.out.pending() > UNREAD
    }

    /// The state to save; in a group, the committed one.
    pub fn snapshot(&self) -> crate::model::ConsumerState {
        let (now, wall_ns) = (self.now(), self.ctx.now_ns());
        let state = self.state.lock();
        match self.replica().filter(|_| state.is_follower || state.proposals.is_some()) {
            Some(replica) => replica.committed(),
            None => state.core.state(now, wall_ns),
        }
    }
}
