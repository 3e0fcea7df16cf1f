//! Switches a clustered consumer between follower, unreplicated leader and group leader.

use super::{Proposals, Replica};
use crate::broker::{Account, Post, Posts};
use crate::jetstream::consumer::outlet::answer;
use crate::jetstream::consumer::{Consumer, fresh_core};
use crate::jetstream::stream::{JsAccount, Stream};
use crate::model::{DeliverPolicy, RetentionPolicy};
use std::sync::Arc;

/// The status that has a client pull again.
pub(super) fn leadership_change<'a>(account: &'a Arc<Account>, reply: &'a [u8]) -> Post<'a> {
    Post { headers: b"NATS/1.0 409 Leadership Change\r\n\r\n", ..answer(account, reply) }
}

impl Replica {
    /// Prepares the consumer to deliver: from the committed state if it was a follower, else from
    /// its current position. It starts when the caller's hold ends. Returns the
    /// statuses that end the previous leader's pull requests, or the output that has waited for a group which has ended. Blocks.
    pub(super) fn deliver(
        &self,
        consumer: &Arc<Consumer>,
        stream: &Arc<Stream>,
        account: &JsAccount,
        term: u64,
    ) -> Result<Posts, String> {
        let config = consumer.config();
        let (found, requests, pin, last_times, recovered_seq) = {
            let mut committed = self.committed.lock();
            let found = committed.has_begun.then(|| committed.core.state().clone());
            (
                found,
                std::mem::take(&mut committed.requests),
                // A leader in between may have ended the pin.
                committed.pin.take().filter(|it| it.1.saturating_add(1) == term).map(|it| it.0),
                committed.last_times,
                committed.recovered_seq(&config),
            )
        };
        let (is_new, was_follower) = (found.is_none(), consumer.state.lock().is_follower);
        let core =
            was_follower.then(|| fresh_core(stream, account, &consumer.name, &config, found));
        let (core, group) = (core.transpose()?, self.group());
        let has_files = consumer.kept.lock().is_some();
        let (mut ended, mut has_left_group) = (Posts::default(), false);
        consumer.publish(|posts| {
            let state = &mut *consumer.state.lock();
            if let Some(core) = core {
                (state.core, state.recovered_seq) = (core, recovered_seq);
                state.core.set_last_times(last_times);
                pin.into_iter().for_each(|pin| state.core.inherit_pin(pin));
                (state.is_follower, state.busy, state.again) = (false, false, false);
                consumer.watch_interest(state);
                for reply in &requests {
                    ended.post_unmapped(&leadership_change(&account.account, reply));
                }
            }
            if let Some(mut proposals) = state.proposals.take() {
                has_left_group = group.is_none();
                proposals.release(u64::MAX, if has_left_group { &mut ended } else { &mut *posts });
            }
            // In a group, the log keeps the state and tells the stream what is acknowledged.
            state.volatile = group.is_some() || !has_files;
            state.core.set_collects_updates(group.is_some());
            state.core.report_done(
                group.is_none() && stream.config().retention != RetentionPolicy::Limits,
            );
            let Some(group) = group else { return };
            let (proposals, wall_ns) =
                (Proposals::new(group, term, requests), consumer.ctx.now_ns());
            if was_follower && is_new {
                state.core.replicate_start();
            } else if !was_follower || !self.committed.lock().is_in_log {
                // The consumer predates its group, so propose its state. On failure, the next term
                // retries.
                let own = state.core.state(consumer.now(), wall_ns);
                proposals.propose_state(&own, wall_ns, posts);
                self.committed.lock().replace(own);
            }
            state.proposals = Some(proposals);
            // A successor without this start would begin at a later end, and skip the messages between.
            let begins_at_end = !matches!(
                config.deliver_policy,
                DeliverPolicy::All | DeliverPolicy::ByStartSequence
            );
            if was_follower && is_new && begins_at_end {
                consumer.replicate(state, posts.mark(), false, posts);
                state.proposals.iter_mut().for_each(|proposals| proposals.guard_start());
            }
        });
        // No log has what the released output tells.
        if has_left_group && let Err(e) = consumer.save_now() {
            consumer.warn_unsaved(&e);
            return Ok(Posts::default());
        }
        Ok(ended)
    }
}

impl Consumer {
    /// Stops delivering. Drops the pull requests, which the next leader ends.
    pub(super) fn stop_delivering(&self) {
        let mut state = self.state.lock();
        (state.is_follower, state.proposals, state.listeners) = (true, None, None);
        state.pending_held = None;
        state.letter_inbox = None;
        state.requests.clear();
        state.core.take_requests();
    }
}
