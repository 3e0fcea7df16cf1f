//! Attaches a leaf connection to its account after the handshake, and detaches it at the end.

use super::Leaf;
use super::copies::{extend_for_letters, extend_for_mqtt};
use crate::auth::permissions::{Checker, CheckerIds};
use crate::auth::users::{Permissions, SubjectPermission};
use crate::broker::endpoint::Owner;
use crate::broker::interest::{Announcer, Interest};
use crate::broker::{Account, CloseReason, Kind};
use crate::conn::context::Phase;
use crate::conn::peer::keep_alive::KeptAlive;
use crate::wire::subject::LOOP_DETECTION;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

impl Leaf {
    /// Sets the connection's `user` and permissions, and adds the JetStream subjects that must not cross it.
    ///
    /// # Errors
    /// If they are invalid. The connection is closed then, and must not be told anything.
    pub(super) fn limit(
        &self,
        mut permissions: Permissions,
        account: &Account,
        user: Option<String>,
    ) -> Result<(), CloseReason> {
        self.endpoint.set_mark(self.ctx.mark_of(account, user, &self.endpoint));
        extend_for_mqtt(&mut permissions, self.remote.is_some());
        extend_for_letters(&mut permissions);
        let [incoming, outgoing] = self.jetstream_denies(account);
        let with = |side: Option<SubjectPermission>, denied: Vec<String>| {
            let mut side = side.unwrap_or_default();
            side.deny.extend(denied);
            Some(side)
        };
        let inbound = permissions.clone();
        let permissions = Permissions {
            publish: with(permissions.publish, incoming),
            subscribe: with(permissions.subscribe, outgoing),
            ..permissions
        };
        let compile = |permissions| {
            Checker::compile(&Arc::new(permissions), &CheckerIds::default()).map(Arc::new)
        };
        match compile(inbound).and_then(|inbound| Ok((inbound, compile(permissions)?))) {
            Ok((inbound, checker)) => {
                self.inbound.store(Some(inbound));
                let now = self.ctx.hub.env.clock().now();
                self.permissions.store(Some(checker.clone()));
                self.endpoint.set_permissions(Some(checker), now);
                Ok(())
            }
            Err(e) => {
                self.log_error(&format!("Permissions of a leafnode: {e}"));
                self.endpoint.close(CloseReason::ProtocolViolation);
                Err(CloseReason::ProtocolViolation)
            }
        }
    }

    /// Counts the connection against its account's limit; closes it if the limit is reached.
    pub(super) fn count_in(&self) -> Result<(), CloseReason> {
        let account = self.account();
        if !account.admit_leaf() {
            self.exceeds_account_connections();
            return Err(CloseReason::MaxAccountConnectionsExceeded);
        }
        self.ctl().counted = true;
        self.ctx.counted(&account);
        Ok(())
    }

    /// Announces this side's current interest, and then every change.
    pub(super) fn join(self: &Arc<Self>) {
        self.announce_domain();
        let (account, seed) = (self.account(), self.ctx.hub.seed);
        let announcer: Weak<dyn Announcer> = Arc::<Self>::downgrade(self) as _;
        let except = Arc::downgrade(&self.endpoint);
        let interest = Interest::new(seed, &account.name, self.kind(), except, announcer);
        let interest = Arc::new(match self.ctl().isolated {
            true => interest.without_leafs(),
            false => interest,
        });
        interest.want(&self.loop_subject());
        // Mappings apply on this side, so the peer must forward their source subjects.
        let mapped = mapped(&account);
        mapped.iter().for_each(|source| interest.want(source));
        account.sublist.follow(&interest);
        account.count_importers(&interest);
        {
            let mut ctl = self.ctl();
            (ctl.interest, ctl.mapped) = (Some(interest.clone()), mapped);
        }
        interest.announce_all();
        self.send_ping();
        if let Some(observer) = self.ctx.observer() {
            observer.joined(self.info());
        }
    }

    /// Announces the mapping sources that a reload added or removed.
    pub fn follow_mappings(&self) {
        let (now, before, interest) = {
            let mut ctl = self.ctl();
            let now = mapped(&ctl.account);
            (now.clone(), std::mem::replace(&mut ctl.mapped, now), ctl.interest.clone())
        };
        if let Some(interest) = interest {
            interest.want_instead(&before, &now);
        }
    }

    /// Closes the connection because its account exceeds its leaf node limit.
    pub(in crate::conn) fn exceeds_account_connections(&self) {
        self.send_err_and_log("maximum account active connections exceeded");
        self.endpoint.close(CloseReason::MaxAccountConnectionsExceeded);
    }

    /// The loop detection subject of this server and account.
    pub(super) fn loop_subject(&self) -> Vec<u8> {
        let id = &self.ctx.info.load().server_id;
        [LOOP_DETECTION, id.as_bytes(), b".", self.account().id.to_string().as_bytes()].concat()
    }

    /// Removes the connection and its subscriptions from the account and the registry.
    pub(super) fn leave(&self) {
        let (account, interest, counted) = {
            let mut ctl = self.ctl();
            (ctl.account.clone(), ctl.interest.clone(), std::mem::take(&mut ctl.counted))
        };
        if counted {
            account.stats.leaf_connections.fetch_sub(1, Ordering::Relaxed);
            self.ctx.counted(&account);
        }
        if let Some(interest) = interest {
            account.sublist.forget(&interest);
        }
        self.list_as_closed();
        if self.ctx.phase() != Phase::ShuttingDown {
            self.subs.end();
        }
        // Unregister last: a reconnect would take leftover subscriptions for a loop.
        self.ctl().interest = None;
        if let Some(leafs) = &self.ctx.leafs {
            leafs.remove(self);
        }
        self.review_importers();
    }

    /// Closes the connection in favour of a new one. Drops its subscriptions at once, since
    /// announcing them on the new connection would look like a loop.
    pub(super) fn replace(&self) {
        let reason = CloseReason::DuplicateRemoteLeafnodeConnection;
        self.send_err_and_log(reason.as_str());
        self.endpoint.close(reason);
        self.subs.end();
    }

    /// Whether the other side is a leaf node of this server.
    pub(super) fn is_hub(&self) -> bool {
        self.kind() == Kind::Leaf
    }
}

/// The subjects that an account maps to others.
fn mapped(account: &Account) -> Vec<Vec<u8>> {
    let mappings = account.mappings();
    let sources = mappings.iter().flat_map(|mappings| mappings.sources());
    sources.map(<[u8]>::to_vec).collect()
}
