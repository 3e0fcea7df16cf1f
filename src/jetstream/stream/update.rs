//! Updates the configuration of a running stream.

use super::{Stream, retention};
use crate::base::sorted::SortedSet;
use crate::broker::Subscription;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::stream_config;
use crate::model::StreamConfig;
use crate::store::stream::{Effects, NO_TIME};
use std::sync::Arc;

impl Stream {
    /// Applies a validated update of the configuration. A store that `has_log`, or is about to join its
    /// group, keeps its limits until the log changes them. Blocks.
    ///
    /// # Errors
    /// If consumers exceed the new limits, or on an I/O error.
    pub(crate) fn update(
        self: &Arc<Self>,
        new: StreamConfig,
        has_log: bool,
    ) -> Result<(), ApiError> {
        let replica = self.replica();
        let _role = replica.as_ref().map(|replica| replica.hold_role());
        let old = self.config();
        // In a cluster the update is decided, and a server that refused it would stay unhealthy.
        if !self.ctx.is_clustered() && old.consumer_limits != new.consumer_limits {
            let consumers = self.all_attached();
            let configs: Vec<_> = consumers.iter().map(|c| (c.name(), c.config())).collect();
            let configs = configs.iter().map(|(name, config)| (*name, &**config));
            stream_config::check_consumers(&old, &new, configs)?;
        }
        let new = Arc::new(new);
        let before = {
            let (_occupied, mut state) = (self.occupy(), self.lock());
            let store = state.store.get_mut();
            let before = store.fast_state();
            match has_log {
                true => store.update_config(&store.limits().applied_to(&new), NO_TIME),
                false => store.update_config(&new, self.ctx.now_ns()),
            }
            .map_err(errors::stream_update)?;
            state.set_config(new.clone());
            state.take_effects(&mut Effects::default());
            before
        };
        if let Some(account) = self.account.upgrade() {
            account.update_catalog(&self.name);
        }
        self.ctx.reservations.change(Some(&new), Some(&old));
        if self.leads() && !self.group().is_some_and(|group| group.is_draining()) {
            self.log_extensions(Some(&old));
            self.subscribe(&new.subjects);
        }
        if self.is_replicated() {
            self.enforce_limits();
        }
        self.begin();
        if old.retention != new.retention {
            self.all_attached()
                .iter()
                .for_each(|consumer| consumer.follow_retention(new.retention));
            retention::enforce(self);
        }
        let now = self.state();
        if old.retention != new.retention
            || (before.first_seq, before.num_deleted) != (now.first_seq, now.num_deleted)
        {
            retention::messages_removed(self);
        }
        if self.leads() {
            self.sourcing.follow(self, Some(&old));
        }
        Ok(())
    }

    /// Replaces the stream's subscriptions. Old ones end first, so that no message arrives twice.
    pub(super) fn subscribe(&self, subjects: &[String]) {
        let Some(account) = self.account.upgrade() else { return };
        let (endpoint, seed) = (self.endpoint(), self.ctx.hub.seed);
        let wanted: SortedSet<_> = subjects.iter().map(String::as_bytes).collect();
        for sub in endpoint.subs() {
            let stays = wanted.contains(sub.subject()) && !sub.is_withdrawn();
            if !stays && endpoint.remove_sub(seed, &sub) {
                account.account.sublist.remove(&sub);
                sub.close();
            }
        }
        for subject in subjects {
            // The subject doubles as the sid.
            let subject = subject.as_bytes();
            let sub = Arc::new(Subscription::new(Arc::downgrade(endpoint), subject, b"", subject));
            if endpoint.add_sub(seed, &sub).is_ok() && account.account.sublist.insert(sub).is_err()
            {
                self.ctx.hub.log.error(format_args!(
                    "Stream {} can not subscribe to {:?}",
                    self.name,
                    String::from_utf8_lossy(subject)
                ));
            }
        }
    }
}
