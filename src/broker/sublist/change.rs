//! Adds and removes many subscriptions at once.
//!
//! A client that subscribes to many subjects sends many lines at once. The session checks and
//! hashes those of one read outside the lock and applies them together. Connections that subscribe
//! at the same time then rarely wait for each other.

use super::{Index, InvalidSubject, Sublist};
use crate::base::limits;
use crate::base::long_step;
use crate::base::tasks::TaskScope;
use crate::broker::endpoint::{Endpoint, flag};
use crate::broker::interest::weight;
use crate::broker::kind::Kind;
use crate::broker::sub::Subscription;
use crate::wire::line::has_separator;
use crate::wire::subject::{self, Shape};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Most changes during one hold of the lock; threads that match subjects wait no longer than this.
const CHANGES_PER_HOLD: usize = 64;

/// A subscription to add or remove.
#[derive(Debug)]
pub struct Change {
    sub: Arc<Subscription>,
    comes: bool,
    /// The hash of the subject, if it is literal.
    literal: Option<u64>,
}

impl Sublist {
    /// Prepares adding `sub`.
    ///
    /// # Errors
    /// [`InvalidSubject`] for empty tokens, white space, or a `>` that is not last; also for white
    /// space in the queue group.
    pub fn coming(&self, sub: Arc<Subscription>) -> Result<Change, InvalidSubject> {
        if has_separator(sub.queue()) {
            return Err(InvalidSubject);
        }
        let literal = match subject::shape(sub.subject()).ok_or(InvalidSubject)? {
            Shape::Literal => Some(self.seed.hash(sub.subject())),
            Shape::Pattern => {
                if subject::token_count(sub.subject()) > limits::MAX_PATTERN_TOKENS {
                    return Err(InvalidSubject);
                }
                None
            }
        };
        Ok(Change { sub, comes: true, literal })
    }

    /// Whether the account's stream imports have room for a client's subscription to `subject`.
    #[inline]
    pub(crate) fn imports_have_room_for(&self, subject: &[u8]) -> bool {
        self.exporters.load().as_ref().is_none_or(|exporters| exporters.has_room_for(subject))
    }

    /// Whether a client or leaf node may add a subscription to `subject`, given the memory that the
    /// account's long patterns take. Those of streams and other servers count, but are not refused.
    #[inline]
    pub(crate) fn has_room_for(&self, subject: &[u8]) -> bool {
        let more = deep_tokens(subject);
        more == 0
            || subject::is_literal(subject)
            || self.index.read().deep_tokens + more <= limits::MAX_ACCOUNT_PATTERN_TOKENS
    }

    /// Prepares removing `sub`, which was added before.
    pub fn going(&self, sub: Arc<Subscription>) -> Change {
        let literal = subject::is_literal(sub.subject()).then(|| self.seed.hash(sub.subject()));
        Change { sub, comes: false, literal }
    }

    /// Applies and removes all `changes` in order. Returns how many subscriptions it added, and how
    /// many it found and removed.
    pub fn apply(&self, changes: &mut Vec<Change>) -> (u64, u64) {
        let (mut inserted, mut removed) = (0, 0);
        let mut interests = Vec::new();
        // Beforehand, since whoever sees a subscription may publish to it at once.
        if !changes.is_empty()
            && let Some(exporters) = &*self.exporters.load()
        {
            exporters.prepare(changes.iter().filter(|it| it.comes).map(|it| &it.sub));
        }
        for some in changes.chunks(CHANGES_PER_HOLD) {
            long_step::count(some.len());
            let mut index = self.index.write();
            let before = index.count;
            for change in some {
                if change.comes {
                    index.insert(change.literal, change.sub.clone());
                    inserted += 1;
                } else if index.remove(change.literal, &change.sub) {
                    removed += 1;
                } else {
                    continue;
                }
                for interest in &index.interests {
                    if let Some(key) = interest.key(&change.sub) {
                        interest.count(&key, weight(&change.sub, change.comes));
                    }
                }
            }
            self.total.fetch_add(index.count.wrapping_sub(before), Ordering::Relaxed);
            interests.clone_from(&index.interests);
        }
        let changed = inserted + removed > 0;
        if changed {
            // Before the announcement, or a peer's first message could meet a stale cached match.
            self.generation.fetch_add(1, Ordering::AcqRel);
            self.stats.inserts.fetch_add(inserted, Ordering::Relaxed);
            self.stats.removes.fetch_add(removed, Ordering::Relaxed);
        }
        if changed && let Some(exporters) = &*self.exporters.load() {
            exporters.update(changes.iter().map(|change| (&change.sub, change.comes)));
            let gone = changes.iter().filter(|change| !change.comes);
            exporters.lost_interest(self, gone.map(|change| change.sub.subject()));
        }
        for interest in interests {
            interest.announce(changes.iter().filter_map(|change| interest.key(&change.sub)));
        }
        // Drop the subscriptions after unlocking, since this may free them.
        changes.clear();
        (inserted, removed)
    }

    /// Adds a subscription.
    ///
    /// # Errors
    /// As [`Sublist::coming`].
    pub fn insert(&self, sub: Arc<Subscription>) -> Result<(), InvalidSubject> {
        let change = self.coming(sub)?;
        self.apply(&mut vec![change]);
        Ok(())
    }

    /// Tells other servers that a subscription has ended, while it still gets what they have sent.
    pub fn withdraw(&self, sub: &Arc<Subscription>) {
        let literal = self.going(sub.clone()).literal;
        let mut index = self.index.write();
        // Only a subscription that is in the index is counted.
        if !index.remove(literal, sub) {
            return;
        }
        index.insert(literal, sub.clone());
        let counted = index.interests.iter().filter_map(|it| Some((it.clone(), it.key(sub)?)));
        let counted: Vec<_> = counted.collect();
        counted.iter().for_each(|(interest, key)| interest.count(key, weight(sub, false)));
        sub.set_withdrawn();
        drop(index);
        counted.into_iter().for_each(|(interest, key)| interest.announce(std::iter::once(key)));
    }

    /// The routes that carry this account's messages.
    pub(in crate::broker) fn routes(&self) -> Vec<Arc<Endpoint>> {
        self.interests().iter().flat_map(|it| it.own_routes()).collect()
    }

    /// Completes when the servers of the cluster know the current interest, and what they sent before
    /// has arrived. It leaves out servers that count as dead. The caller needs a timeout.
    pub async fn flush_routes(&self) {
        let heard = self.routes().into_iter().filter(|it| it.flags() & flag::SILENT == 0);
        let pongs: Vec<_> = heard.filter_map(|it| it.owner()?.round_trip()).collect();
        for pong in pongs {
            // A route that has closed brings nothing more.
            let _ = pong.await;
        }
    }

    /// Completes when this server knows the interest that another cluster has by now. The caller needs a timeout.
    pub async fn flush_gateway(&self, cluster: &str) {
        if let Some(pong) = self.gateway_to(cluster).and_then(|it| it.owner()?.round_trip()) {
            // A gateway that has closed brings nothing more.
            let _ = pong.await;
        }
    }

    fn gateway_to(&self, cluster: &str) -> Option<Arc<Endpoint>> {
        self.interests().iter().find_map(|it| it.gateway_to(cluster))
    }

    /// Tells the gateway to a cluster which servers that cluster reports as silent.
    pub fn leave_silent_gateway(&self, cluster: &str, servers: &[String]) {
        if let Some(gateway) = self.gateway_to(cluster).and_then(|it| it.owner()) {
            gateway.leave_if_silent(servers);
        }
    }

    /// Has the queue groups of all accounts avoid the members behind each route to a server, until that route
    /// answers. It would take more than a minute to be closed as stale.
    pub fn avoid_server(&self, name: &str, tasks: &TaskScope) {
        for route in self.interests().iter().flat_map(|it| it.routes()) {
            let owner = route.owner().filter(|owner| owner.info().name == name);
            if let Some(pong) = owner.and_then(|owner| owner.round_trip()) {
                route.set_flag(flag::SILENT, true);
                let route = Arc::downgrade(&route);
                tasks.spawn_abortable(async move {
                    let _ = pong.await;
                    route.upgrade().inspect(|route| route.set_flag(flag::SILENT, false));
                });
            }
        }
    }

    /// Removes a subscription; returns whether it was there.
    pub fn remove(&self, sub: &Arc<Subscription>) -> bool {
        self.remove_batch([sub]) == 1
    }

    /// Removes many subscriptions; returns how many of them were there.
    pub fn remove_batch<'a>(&self, subs: impl IntoIterator<Item = &'a Arc<Subscription>>) -> u64 {
        let mut changes = subs.into_iter().map(|sub| self.going(sub.clone())).collect();
        self.apply(&mut changes).1
    }
}

impl Index {
    fn insert(&mut self, literal: Option<u64>, sub: Arc<Subscription>) {
        self.count += counts(&sub);
        match literal {
            Some(hash) => self.insert_literal(hash, sub),
            None => {
                self.deep_tokens += deep_tokens(sub.subject());
                self.wildcards.entry(sub.subject()).insert(sub);
            }
        }
    }

    fn remove(&mut self, literal: Option<u64>, sub: &Arc<Subscription>) -> bool {
        let removed = match literal {
            Some(hash) => self.remove_literal(hash, sub),
            None => self.wildcards.remove(sub),
        };
        if removed {
            self.count -= counts(sub);
            if literal.is_none() {
                self.deep_tokens -= deep_tokens(sub.subject());
            }
        }
        removed
    }
}

/// The tokens of a pattern that count against its account.
#[inline]
fn deep_tokens(pattern: &[u8]) -> usize {
    match pattern.len() > 2 * limits::FREE_PATTERN_TOKENS {
        true => subject::token_count(pattern).saturating_sub(limits::FREE_PATTERN_TOKENS),
        false => 0,
    }
}

/// A subscription's share of the count that monitoring shows: 0 for gateways, otherwise 1.
fn counts(sub: &Subscription) -> usize {
    usize::from(sub.kind() != Kind::Gateway)
}
