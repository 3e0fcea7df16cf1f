//! Reads all messages of a replica after each start and once a day, slowly and in turns with other streams.
//!
//! A store with a sound index opens without reading any, and a follower might never read them before the
//! other replicas are gone. The scrub also sums up their content, for comparisons.
//!
//! An only copy is read once after such a start, so that its losses show before a reader needs those messages.

use super::Replica;
use super::damage::Damage;
use super::state::Timer;
use crate::jetstream::context::Context;
use crate::jetstream::stream::{Store, Stream};
use crate::store::file::state::Gaps;
use crate::store::stream::{StoreError, StoredMessage, StreamStore};
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The most messages and bytes that are read per hold of the stream's lock.
const STEP: (usize, usize) = (1024, 256 << 10);
/// The scrub's pause after such a step. A smaller step has a part of it.
const PAUSE: Duration = Duration::from_millis(5);
/// More sequences than a block has.
const BLOCK_MESSAGES_MAX: u64 = 1 << 19;
/// The time from the end of one scrub to the next.
const INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// An only copy leaves the disk to the rest of the start for this long.
const ONLY_COPY_DELAY: Duration = Duration::from_secs(5);

/// What one hold of the stream's lock has read.
#[derive(Default)]
pub(super) struct Step {
    /// The messages whose records are damaged.
    pub damaged: Gaps,
    /// The sequence at which the next step begins, if this one has left any.
    pub next: Option<u64>,
    /// Its size in whole steps.
    size: f64,
}

impl Step {
    /// Passes the first sound messages among `seqs` to `visit`.
    pub fn read(
        store: &mut dyn StreamStore,
        seqs: &[(u64, u64)],
        visit: &mut dyn FnMut(&StoredMessage),
    ) -> Result<Self, StoreError> {
        let (mut step, mut messages, mut bytes) = (Self::default(), 0, 0);
        for range in seqs {
            store.inspect(*range, &mut |seq, message| {
                let Some(message) = message else {
                    step.damaged.push(seq, seq);
                    return ControlFlow::Continue(());
                };
                visit(message);
                (messages, bytes) = (messages + 1, bytes + message.len());
                step.size = f64::max(messages as f64 / STEP.0 as f64, bytes as f64 / STEP.1 as f64);
                step.next = (step.size >= 1.0).then_some(seq + 1);
                step.next.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
            })?;
            if step.next.is_some() {
                break;
            }
        }
        Ok(step)
    }
}

impl Stream {
    /// Passes all sound messages among `seqs` to `visit`, in steps. Returns the damaged ones. Blocks.
    pub(super) fn read_in_steps(
        &self,
        seqs: &Gaps,
        visit: &mut dyn FnMut(&StoredMessage),
    ) -> Result<Gaps, StoreError> {
        let mut damaged = Gaps::default();
        for &(first, last) in seqs.ranges() {
            let mut next = Some(first);
            while let Some(first) = next.filter(|next| *next <= last) {
                let step = Step::read(self.lock().store.get_mut(), &[(first, last)], visit)?;
                step.damaged.ranges().iter().for_each(|(first, last)| damaged.push(*first, *last));
                next = step.next;
            }
        }
        Ok(damaged)
    }

    /// One step of a scrub that began when the stream ended at `last`. Blocks.
    fn scrub_step(self: &Arc<Self>, (first, last): (u64, u64)) -> Option<Step> {
        let mut state = self.lock();
        // The sum of the block that was the last one also lacks the messages that it has got since.
        let is_summed = state.store.get().content_sum().is_some();
        let last = if is_summed { last } else { last.saturating_add(BLOCK_MESSAGES_MAX) };
        let step = Step::read(state.store.get_mut(), &[(first, last)], &mut |_| ()).ok()?;
        drop(state);
        if !step.damaged.is_empty() {
            self.meet(Damage::of(step.damaged.clone()));
        }
        Some(step)
    }

    /// Plans the scrub of a stream that was just opened, in case it has no other replicas.
    pub(in crate::jetstream) fn scrub_only_copy(self: &Arc<Self>) {
        let is_unread = matches!(&self.lock().store, Store::File(it) if it.has_trusted_index());
        let (ctx, weak, state) = (self.ctx.clone(), Arc::downgrade(self), self.state());
        if is_unread && state.messages > 0 && self.config().num_replicas <= 1 {
            self.ctx.tasks.spawn_abortable(async move {
                ctx.hub.env.clock().sleep(ONLY_COPY_DELAY).await;
                read_slowly(&ctx, &weak, state.last_seq).await;
            });
        }
    }
}

/// Scrubs a stream that ends at `last`. Returns whether all could be read.
async fn read_slowly(ctx: &Context, stream: &Weak<Stream>, last: u64) -> bool {
    let mut next = Some(1);
    while let Some(seq) = next {
        let _turn = ctx.scrubbing.lock().await;
        let Some(stream) = stream.upgrade() else { return false };
        let step = ctx.tasks.blocking(move || stream.scrub_step((seq, last))).await;
        let Some(step) = step.unwrap_or_default() else { return false };
        ctx.hub.env.clock().sleep(PAUSE.mul_f64(step.size)).await;
        next = step.next;
    }
    true
}

impl Replica {
    /// Begins a scrub, unless one is under way.
    pub(super) fn scrub(self: &Arc<Self>, stream: &Stream) {
        let (ctx, weak, last) = (self.ctx.clone(), Arc::downgrade(self), stream.state().last_seq);
        if std::mem::replace(&mut self.state.lock().is_scrubbing, true) {
            return;
        }
        let stream = self.stream.clone();
        self.ctx.tasks.spawn_abortable(async move {
            let is_whole = read_slowly(&ctx, &stream, last).await;
            let Some(replica) = weak.upgrade() else { return };
            replica.state.lock().is_scrubbing = false;
            replica.scrub_later();
            if is_whole {
                replica.compare_content_soon();
            }
        });
    }

    /// Begins a scrub ahead of its time, unless one is under way. May be called under the stream's lock.
    pub(super) fn scrub_soon(self: &Arc<Self>) {
        if let Some(stream) = self.stream.upgrade().filter(|_| !self.state.lock().is_scrubbing) {
            self.run_now(Timer::Scrub, &stream);
        }
    }

    /// Plans the next scrub.
    pub(super) fn scrub_later(self: &Arc<Self>) {
        self.set_timer(Timer::Scrub, INTERVAL);
    }
}
