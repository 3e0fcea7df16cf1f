//! Which of JetStream's subjects cross a leaf connection.
//!
//! Each side may have its own JetStream, so the API stays on its side, and clients reach the other
//! one by the name of its domain. The exception is the system account between servers of one
//! domain: through it, the leaf node extends the hub's JetStream cluster.

use super::Leaf;
use crate::broker::Account;
use crate::broker::links::JETSTREAM_LOCAL;
use crate::config::jetstream::JetStreamOptions;
use crate::config::leafnode::RemoteLeaf;
use std::sync::atomic::Ordering;

const OF_SERVERS: [&str; 2] = ["$JSC.>", "$NRG.>"];

/// Notified of each leaf connection before it carries messages.
pub trait Watcher: Send + Sync {
    /// Called on the connection's task when the handshake is complete.
    fn joins(&self, leaf: &Leaf);
}

crate::base::debug_by_name!(Watcher);

/// Whether an account uses the other side's JetStream without naming a domain.
fn is_transparent(options: &JetStreamOptions, account: &Account) -> bool {
    options.account_default_domain.get(&account.name).is_some_and(String::is_empty)
}

fn is_same_domain(options: &JetStreamOptions, account: &Account, other: &str) -> bool {
    let takes_part = options.enabled || !options.domain.is_empty() || options.will_extend();
    // The requests of a transparent account would arrive twice.
    let doubles =
        account.is_system && options.account_default_domain.values().any(String::is_empty);
    options.domain == other && takes_part && !doubles
}

impl Leaf {
    /// The subjects that are denied for incoming and for outgoing messages.
    pub(super) fn jetstream_denies(&self, account: &Account) -> [Vec<String>; 2] {
        let options = &self.ctx.settings.load().options.jetstream;
        let is_same = is_same_domain(options, account, &self.ctl().domain);
        if is_transparent(options, account) || is_same && account.is_system {
            return Default::default();
        }
        let both =
            JETSTREAM_LOCAL.into_iter().chain(OF_SERVERS.into_iter().filter(|_| account.is_system));
        let both: Vec<_> = both.map(str::to_owned).collect();
        // Another leaf node of the hub may have the same domain by mistake.
        let keeps_own = !is_same && options.enabled && !options.domain.is_empty();
        let own = keeps_own.then(|| format!("$JS.{}.API.>", options.domain));
        [both.clone(), both.into_iter().chain(own).collect()]
    }

    /// Whether both sides form one JetStream cluster through this connection.
    pub fn extends_jetstream(&self) -> bool {
        let (options, ctl) = (&self.ctx.settings.load().options.jetstream, self.ctl());
        ctl.account.is_system && is_same_domain(options, &ctl.account, &ctl.domain)
    }

    /// Whether the peer can be a member of Raft groups whose traffic is in `account`: some leaf
    /// connection shares the system account, and this one is within the domain.
    #[cold]
    pub(super) fn may_replicate(&self, account: &Account) -> bool {
        let Some(system) = self.ctx.accounts.system() else { return false };
        let options = &self.ctx.settings.load().options.jetstream;
        let here = system.stats.leaf_connections.load(Ordering::Relaxed);
        let is_shared = here + system.elsewhere.total().leafs > 0 || self.remote.is_some();
        account.is_system || is_shared && is_same_domain(options, system, &self.ctl().domain)
    }

    /// The remote's options, if the connection is solicited and its handshake is complete.
    pub fn hub(&self) -> Option<&RemoteLeaf> {
        self.remote.as_deref().filter(|_| self.ctl().is_admitted)
    }

    /// Logs what the connection means for JetStream, and tells the watcher.
    pub(super) fn announce_domain(&self) {
        let (own, account) =
            (&self.ctx.settings.load_full().options.jetstream.domain, self.account());
        let (other, server) = {
            let mut ctl = self.ctl();
            ctl.is_admitted = true;
            (ctl.domain.clone(), ctl.name.clone())
        };
        if self.extends_jetstream() {
            self.log_info(&format!("Extending JetStream domain {other:?} as System Account connected from server {server}"));
        } else if account.is_system {
            self.log_info("JetStream not extended, domains differ");
        } else if *own != other {
            self.log_info(&format!("JetStream using domains: local {own:?}, remote {other:?}"));
        }
        if let Some(watcher) = self.ctx.leafs.as_ref().and_then(|leafs| leafs.watcher.get()) {
            watcher.joins(self);
        }
    }
}
