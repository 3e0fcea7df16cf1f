//! The accounts that have JetStream on this server.

use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::jetstream::context::Context;
use crate::jetstream::stream::JsAccount;
use crate::jetstream::stream::losses::manifests;
use crate::store::file::{layout, spelling};
use std::io::ErrorKind;
use std::sync::Arc;

/// The accounts with JetStream, by name.
#[derive(Debug)]
pub struct EnabledAccounts {
    /// State shared by all of JetStream.
    pub ctx: Arc<Context>,
    by_name: Mutex<SortedMap<String, Arc<JsAccount>>>,
}

impl EnabledAccounts {
    /// No accounts.
    pub fn new(ctx: &Arc<Context>) -> Arc<Self> {
        Arc::new(Self { ctx: ctx.clone(), by_name: Mutex::new(Rank::JetStream, SortedMap::new()) })
    }

    /// Adds an account.
    pub fn insert(&self, account: &Arc<JsAccount>) {
        self.by_name.lock().insert(account.account.name.clone(), account.clone());
    }

    /// The account of that name.
    pub fn get(&self, name: &str) -> Option<Arc<JsAccount>> {
        self.by_name.lock().get(name).cloned()
    }

    /// All accounts, sorted by name.
    pub fn all(&self) -> Vec<Arc<JsAccount>> {
        self.by_name.lock().values().cloned().collect()
    }

    /// Whether the disk would give an account that has no JetStream yet the folder of another.
    /// Blocks.
    pub fn shares_folder(&self, name: &str) -> bool {
        let others = || {
            let system = self.ctx.system.iter().map(|system| system.name.clone());
            self.by_name.lock().keys().cloned().chain(system).collect()
        };
        spelling::is_of_another_account(self.ctx.hub.env.fs(), &self.ctx.dir, name, &others)
    }

    /// Removes an account and stops its streams. Blocks.
    pub fn stop(&self, name: &str) {
        let running = self.by_name.lock().remove(name);
        if let Some(running) = running {
            running.stop();
        }
    }

    /// Does so for all accounts. Blocks.
    pub fn stop_all(&self) {
        let accounts = std::mem::take(&mut *self.by_name.lock());
        accounts.into_values().for_each(|account| account.stop());
    }

    /// Deletes an account's streams, or its leftover files if it no longer has JetStream. Blocks.
    pub fn purge(&self, name: &str) {
        let log = &self.ctx.hub.log;
        if !layout::is_account_name(name) {
            return log.warn(format_args!("Purge request for the invalid account name {name:?}"));
        }
        let Some(account) = self.get(name) else {
            log.info(format_args!("Purge request for account {name} (hasAccount: false)"));
            if self.shares_folder(name) {
                return log.warn(format_args!("{}", spelling::refusal("account", name)));
            }
            let dir = self.ctx.account_dir(name);
            let removed = (manifests(&self.ctx, name).remove_all())
                .and_then(|()| self.ctx.hub.env.fs().remove_dir_all(&dir))
                .and_then(|()| self.ctx.log.forget(&dir));
            if let Err(e) = removed
                && e.kind() != ErrorKind::NotFound
            {
                log.warn(format_args!("Purge of account {name} failed: {e}"));
            }
            return;
        };
        let streams = account.streams();
        let count = streams.len();
        log.info(format_args!(
            "Purge request for account {name} (streams: {count}, hasAccount: true)"
        ));
        for stream in streams {
            if let Err(e) = account.delete_stream(&stream.name) {
                log.warn(format_args!("Purge of stream {name} > {} failed: {e}", stream.name));
            }
        }
    }
}
