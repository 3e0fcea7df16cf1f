//! Announces this server's interest on routes.

use crate::auth::permissions::Checker;
use crate::broker::Endpoint;
use crate::broker::interest::{Announcer, NO_CLUSTER, Wish};
use arc_swap::ArcSwap;
use std::sync::Arc;

/// The routes to which interest is announced.
#[derive(Debug, Default)]
pub struct Audience {
    links: ArcSwap<Vec<Link>>,
}

/// The part of a route that interest announcements need.
#[derive(Clone, Debug)]
pub(super) struct Link {
    pub endpoint: Arc<Endpoint>,
    pub accounts: Carries,
    /// Limits which interest is announced; `None` allows everything.
    pub permissions: Option<Arc<Checker>>,
    /// Whether the other server expects no origin in `LS-`.
    pub omits_unsub_origin: bool,
    /// Whether the other server knows the origin [`NO_CLUSTER`].
    pub marks_leafs: bool,
}

/// The accounts with dedicated routes. All routes share the list, since it can change.
pub(super) type Pinned = Arc<ArcSwap<Vec<String>>>;

/// The accounts that a route carries.
#[derive(Clone, Debug)]
pub(super) enum Carries {
    /// All accounts, since this is the only route to the peer.
    All,
    /// The accounts of this pool index, except those with a dedicated route.
    Pool { index: usize, size: usize, pinned: Pinned },
    /// One account: a dedicated route.
    One(String),
}

impl Carries {
    fn carries(&self, account: &str) -> bool {
        match self {
            Self::All => true,
            Self::Pool { index, size, pinned } => {
                !pinned.load().iter().any(|name| name == account) && place(*size, account) == *index
            }
            Self::One(name) => name == account,
        }
    }
}

/// An account's pool index, from the 32-bit FNV-1a hash of its name, as upstream computes it.
pub(super) fn place(size: usize, account: &str) -> usize {
    let hash = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(16_777_619);
    let hash = account.as_bytes().iter().fold(2_166_136_261, hash);
    hash as usize % size.max(1)
}

impl Audience {
    pub(super) fn add(&self, link: Link) {
        self.links.rcu(|links| [&links[..], std::slice::from_ref(&link)].concat());
    }

    pub(super) fn remove(&self, endpoint: &Arc<Endpoint>) {
        let others = |link: &&Link| !Arc::ptr_eq(&link.endpoint, endpoint);
        self.links.rcu(|links| links.iter().filter(others).cloned().collect::<Vec<_>>());
    }

    /// Replaces a route's permissions; returns its old and new link.
    pub(super) fn change(
        &self,
        endpoint: &Arc<Endpoint>,
        permissions: Option<Arc<Checker>>,
    ) -> Option<(Link, Link)> {
        let before = self.link_of(endpoint)?;
        let now = Link { permissions, ..before.clone() };
        self.links.rcu(|links| {
            let is_it = |link: &Link| Arc::ptr_eq(&link.endpoint, endpoint);
            let next = |link: &Link| if is_it(link) { now.clone() } else { link.clone() };
            links.iter().map(next).collect::<Vec<_>>()
        });
        Some((before, now))
    }

    pub(super) fn link_of(&self, endpoint: &Arc<Endpoint>) -> Option<Link> {
        let links = self.links.load();
        links.iter().find(|link| Arc::ptr_eq(&link.endpoint, endpoint)).cloned()
    }
}

impl Link {
    /// Whether the import permissions allow announcing this interest.
    pub(super) fn allows(&self, wish: &Wish<'_>) -> bool {
        self.permissions.as_ref().is_none_or(|allowed| allowed.can_publish(wish.subject))
    }

    /// Whether the route carries this account.
    pub(super) fn carries(&self, account: &str) -> bool {
        self.accounts.carries(account)
    }

    /// Tells the other server about interest in an account.
    pub(super) fn tell(&self, account: &str, wishes: &[Wish<'_>]) {
        let mut out = Vec::new();
        for wish in wishes.iter().filter(|wish| self.allows(wish)) {
            let wish = match wish.merged {
                _ if self.marks_leafs => *wish,
                Some(weight) if wish.origin == NO_CLUSTER => Wish { origin: &[], weight, ..*wish },
                Some(weight) => Wish { weight, ..*wish },
                None => continue,
            };
            match wish.weight == 0 && self.omits_unsub_origin {
                true => wish.write_without_origin(&mut out, &self.endpoint, account),
                false => wish.write_to(&mut out, &self.endpoint, account),
            }
        }
        if !out.is_empty() {
            self.endpoint.out.send_bytes(&self.endpoint, &out);
        }
    }
}

impl Announcer for Audience {
    fn tell(&self, account: &str, wishes: &[Wish<'_>]) {
        let links = self.links.load();
        links
            .iter()
            .filter(|link| link.carries(account))
            .for_each(|link| link.tell(account, wishes));
    }

    fn routes(&self) -> Vec<Arc<Endpoint>> {
        self.links.load().iter().map(|link| link.endpoint.clone()).collect()
    }

    fn routes_of(&self, account: &str) -> Vec<Arc<Endpoint>> {
        let links = self.links.load();
        let links = links.iter().filter(|link| link.carries(account));
        links.map(|link| link.endpoint.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_have_the_place_that_upstream_gives_them() {
        // Seen in upstream's /routez.
        assert_eq!(place(1, "$G"), 0);
        let pinned = Arc::new(ArcSwap::from_pointee(vec!["A".to_owned()]));
        let carries = |index| Carries::Pool { index, size: 3, pinned: pinned.clone() };
        assert_eq!((0..3).filter(|index| carries(*index).carries("$G")).count(), 1);
        assert!((0..3).all(|index| !carries(index).carries("A")));
        assert!(Carries::One("A".to_owned()).carries("A"));
    }
}
