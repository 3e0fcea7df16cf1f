//! Opens, changes and removes the streams and consumers of this server: on request on a single
//! server, and as the table assigns them in a cluster.
//!
//! | file | owns |
//! | --- | --- |
//! | `accounts.rs` | the accounts that have JetStream |
//! | `open.rs` | creating streams, and opening those on disk |
//! | `creation.rs` | new streams of a single server, which share their syncs |
//! | `upload.rs`, `restore.rs` | receiving an archive; making a stream of it |
//! | `reconcile.rs` | bringing streams and consumers in line with the table |
//! | `identity.rs` | what tells their folders from those of a successor |
//! | `unconfirmed.rs` | streams with one replica wait for a meta leader after a restart |
//! | `last_group.rs` | an only copy applies the log that a move or scaling has left |
//! | `failures.rs` | assignments that this server could not carry out |
//! | `orphans.rs` | streams on disk that the table does not assign to this server |
//! | `migration.rs`, `legacy.rs` | the group leader's part in a move or scaling |
//! | `restoring.rs` | restores in a cluster |
//! | `progress.rs` | how much of a stream other servers have stored |
//! | `takeover.rs` | asking leaders without a group's extensions to step down |
//! | `usage.rs` | account usage on other servers |

pub mod accounts;
pub mod creation;
mod failures;
mod identity;
mod last_group;
mod legacy;
mod migration;
pub mod open;
mod orphans;
mod progress;
mod reconcile;
pub mod reopen;
mod restore;
mod restoring;
mod takeover;
mod unconfirmed;
pub mod upload;
mod usage;

pub use unconfirmed::{CONFIRMATION_TIMEOUT, ELECTION_GRACE};

use crate::base::lock::{Mutex, Rank};
use crate::broker::Account;
use crate::jetstream::context::Context;
use crate::jetstream::group::Node;
use crate::jetstream::stream::JsAccount;
use accounts::EnabledAccounts;
use failures::Failures;
use migration::Migrations;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::oneshot;

/// Time between two rounds of upkeep.
pub const TICK: Duration = Duration::from_millis(250);

/// How long JetStream waits for the resolver.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The accounts of the server, with or without JetStream.
pub trait Accounts: Send + Sync {
    /// An account that the server has loaded.
    fn get(&self, name: &str) -> Option<Arc<Account>>;

    /// Starts to load an account through the resolver, if there is one. The channel signals the end.
    fn fetch(&self, name: &str) -> Option<oneshot::Receiver<()>>;
}

crate::base::debug_by_name!(Accounts);

/// The streams and consumers that a cluster has assigned to this server.
#[derive(Debug)]
pub struct Assets {
    ctx: Arc<Context>,
    node: Arc<Node>,
    enabled: Arc<EnabledAccounts>,
    /// All accounts of the server.
    pub server_accounts: Box<dyn Accounts>,
    /// Names the history of the meta log; see `identity.rs`.
    history: OnceLock<String>,
    /// Held while streams and consumers are brought in line with the table.
    reconciling: Mutex<()>,
    failures: Failures,
    unconfirmed: unconfirmed::Unconfirmed,
    migrations: Migrations,
    /// The store has to be compared with the table.
    needs_sweep: AtomicBool,
}

impl Assets {
    /// The assets of a server that has opened none yet.
    pub fn new(
        node: &Arc<Node>,
        enabled: &Arc<EnabledAccounts>,
        server_accounts: Box<dyn Accounts>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: node.ctx.clone(),
            node: node.clone(),
            enabled: enabled.clone(),
            server_accounts,
            history: OnceLock::new(),
            reconciling: Mutex::new(Rank::Assigned, ()),
            failures: Failures::default(),
            unconfirmed: Default::default(),
            migrations: Migrations::default(),
            needs_sweep: AtomicBool::new(false),
        })
    }

    /// Runs migrations, shares the accounts' usage and takes over groups with extensions, forever.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.clone().run_migrations(), self.share_usage(), self.take_over_extended());
    }

    /// Whether the store has to be compared with the table, and that is possible now.
    pub fn is_sweep_due(&self) -> bool {
        self.needs_sweep.load(Ordering::Relaxed) && self.node.is_live() && self.node.is_current()
    }

    /// An account's JetStream state, if it is enabled on this server.
    pub fn account(&self, name: &str) -> Option<Arc<JsAccount>> {
        self.enabled.get(name)
    }

    /// All accounts with JetStream.
    pub fn accounts(&self) -> Vec<Arc<JsAccount>> {
        self.enabled.all()
    }

    /// As [`Assets::account`], also for an account that no client of this server has used yet.
    pub async fn fetch_account(&self, name: &str) -> Option<Arc<JsAccount>> {
        if self.account(name).is_none()
            && let Some(fetched) = self.server_accounts.fetch(name)
        {
            self.ctx.hub.env.clock().timeout(FETCH_TIMEOUT, fetched).await;
        }
        self.account(name)
    }
}
