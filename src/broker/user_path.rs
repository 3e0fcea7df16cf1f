//! Leads an answer to the user who asked, and to nobody else.
//!
//! A reply subject where its user may not publish gets that user's path in front ([`crate::wire::mark`]).
//! Streams, APIs and service imports answer on the subject that they got. Clients see no path, so one
//! that may publish to the bare subject answers there. For one that only `allow_responses` lets answer,
//! its server restores the path.
//!
//! A message on a path follows the interest in the bare subject, and each server leaves out the
//! subscriptions of other users. Upstream's servers take a path for an ordinary subject. For them, a
//! connection that uses its path subscribes to all of it: that is its [`Beacon`].

use super::account::Account;
use super::endpoint::{Endpoint, flag};
use super::scoped::ScopedSubscription;
use super::sub::Subscription;
use super::sublist::{Collect, Sublist};
use crate::base::long_step;
use crate::base::sorted::SortedSet;
use crate::wire::mark;
use std::sync::{Arc, OnceLock};

/// Tells other servers where the answers on a user's path are awaited. It gets no message itself.
#[derive(Debug, Default)]
pub(crate) struct Beacon(OnceLock<Box<ScopedSubscription>>);

impl Beacon {
    /// Announces the path of the user of `endpoint`, unless that is done.
    pub(crate) fn light(&self, account: &Arc<Account>, endpoint: &Arc<Endpoint>) {
        self.0.get_or_init(|| {
            let all = endpoint.mark().path_to(b">");
            Box::new(ScopedSubscription::new(account, endpoint, &String::from_utf8_lossy(&all)))
        });
    }
}

/// The pieces of a look-up, for use after its lock is released.
#[derive(Default)]
struct Pieces(Vec<Vec<Arc<Subscription>>>);

impl Collect for Pieces {
    fn plain(&mut self, subs: &[Arc<Subscription>]) {
        long_step::count(subs.len() / 16);
        self.0.push(subs.to_vec());
    }

    fn group(&mut self, subs: &[Arc<Subscription>]) {
        self.plain(subs);
    }
}

impl Sublist {
    /// Passes the subscriptions to `found` that get a message on `subject`, which has a path.
    #[cold]
    pub(super) fn collect_on_path(&self, subject: &[u8], found: &mut dyn Collect) {
        let [of_path, of_bare] = [subject, mark::bare(subject)].map(|subject| {
            let mut pieces = Pieces::default();
            self.collect_as_written(subject, &mut pieces);
            pieces.0
        });
        let address = |sub: &Arc<Subscription>| sub.endpoint().as_ptr().addr();
        let mut beacons = SortedSet::new();
        for sub in of_path.iter().flatten() {
            beacons.insert(address(sub));
        }
        for mut subs in of_bare {
            subs.retain(|sub| {
                sub.endpoint().upgrade().is_some_and(|to| {
                    // Only one member of a group gets the message, so it must be where the user is.
                    let may_have_user = || {
                        beacons.contains(&address(sub))
                            || sub.queue().is_empty() && to.knows_paths()
                    };
                    to.mark().after_own_path(subject).is_some()
                        || to.kind.is_server() && may_have_user()
                })
            });
            match subs.first().map(|sub| sub.queue().is_empty()) {
                Some(true) => found.plain(&subs),
                Some(false) => found.group(&subs),
                None => {}
            }
        }
    }
}

impl Endpoint {
    /// Whether the server at the other end hides paths from its clients, and delivers along them.
    pub(crate) fn knows_paths(&self) -> bool {
        self.flags() & (flag::PATHS | flag::NOTICES) != 0
    }
}

impl Account {
    /// Whether the user of the `marked` inbox subscribes there. Wildcards in place of the mark are
    /// those of others.
    pub(crate) fn is_inbox_in_use(&self, marked: &[u8]) -> bool {
        self.sublist.find(marked, |sub| mark::is_marked_inbox(sub.subject())).is_some()
    }

    /// A subscription of `endpoint` that is `wanted` and gets the answers on `reply`, as its client wrote it.
    pub(crate) fn own_subscription(
        &self,
        endpoint: &Endpoint,
        reply: &[u8],
        wanted: impl Fn(&Subscription) -> bool,
    ) -> Option<Arc<Subscription>> {
        let find = |subject: &[u8]| {
            let is_own = |sub: &Subscription| std::ptr::eq(sub.endpoint().as_ptr(), endpoint);
            self.sublist.find(subject, |sub| is_own(sub) && wanted(sub))
        };
        let may_be_marked = endpoint.flags() & flag::GRANTS != 0 && reply.starts_with(mark::INBOX);
        find(reply).or_else(|| may_be_marked.then(|| find(&endpoint.mark().on_inbox(reply)))?)
    }
}
