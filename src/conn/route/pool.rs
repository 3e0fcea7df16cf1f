//! Changes the pool size and the accounts with dedicated routes while the cluster runs.
//!
//! ```text
//! the server that reloads                    each other server
//! pins the account
//! INFO with the account and a request id ->  pins the account, whatever its configuration says
//!                                        <-  INFO with the request id
//! connects the account's routes
//! ```
//!
//! A server that pins an account forgets the subscriptions that came over the pool. They come again
//! over the dedicated route, and each message would be delivered twice otherwise.

use super::telling::Carries;
use super::{Route, Routes};
use crate::broker::CloseReason;
use crate::config::cluster::ClusterOptions;
use crate::conn::context::Context;
use crate::wire::server_info::{ServerInfo, line};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// How long the other servers may take to pin an account.
const CONFIRMATION: Duration = Duration::from_secs(2);

/// A request to pin accounts. Each answer adds a permit.
#[derive(Debug)]
pub(super) struct PinRequest {
    id: String,
    answers: Semaphore,
}

impl Context {
    /// Applies changes of `pool_size` and `accounts`.
    pub fn change_pools(self: &Arc<Self>, before: &ClusterOptions, now: &ClusterOptions) {
        let Some(routes) = &self.routes else { return };
        let (were, are) = (&before.pinned_accounts, &now.pinned_accounts);
        let added: Vec<_> = are.iter().filter(|name| !were.contains(name)).cloned().collect();
        let request = Arc::new(PinRequest { id: self.nonce(), answers: Semaphore::new(0) });
        let mut asked = 0;
        for account in &added {
            routes.pin(account);
            asked += routes.ask_to_pin(account, &request, before.pool_size);
        }
        were.iter().filter(|name| !are.contains(name)).for_each(|account| routes.unpin(account));
        if before.pool_size != now.pool_size {
            // The size decides which route carries an account, so the pools start over.
            routes.set_pool_size(now.pool_size);
            let pooled = routes.all().into_iter().filter(|route| route.ctl().account.is_empty());
            pooled.for_each(|route| route.end(CloseReason::RouteRemoved, false));
            // The closed routes cannot confirm the pin requests.
            asked = 0;
        }
        if !added.is_empty() {
            self.tasks.spawn_abortable(self.clone().connect_pinned(added, request, asked));
        }
    }

    /// Solicits dedicated routes once the peers have confirmed the pin; until then they refuse
    /// them.
    async fn connect_pinned(
        self: Arc<Self>,
        accounts: Vec<String>,
        request: Arc<PinRequest>,
        asked: u32,
    ) {
        let answers = request.answers.acquire_many(asked);
        if self.hub.env.clock().timeout(CONFIRMATION, answers).await.is_none() {
            self.hub.log.warn(format_args!(
                "Timed out waiting for confirmation from all routes regarding per-account routes changes"
            ));
        }
        let options = &self.settings.load().options;
        accounts.iter().for_each(|account| self.solicit_configured(&options.routes, account));
    }
}

impl Routes {
    /// The routes that belong to pools.
    fn pooled(&self) -> impl Iterator<Item = Arc<Route>> {
        self.registered().into_iter().filter(|route| {
            let ctl = route.ctl();
            !ctl.alone && ctl.account.is_empty()
        })
    }

    /// Takes an account off the pools.
    fn pin(&self, account: &str) {
        self.set_pinned(account, true);
        self.pooled().for_each(|route| route.note_moved(account));
    }

    /// Asks the other servers to pin an account; returns how many were asked.
    fn ask_to_pin(&self, account: &str, request: &Arc<PinRequest>, pool_size: i64) -> u32 {
        let info = ServerInfo {
            route_pool_size: pool_size,
            route_account: account.to_owned(),
            route_acc_add_reqid: request.id.clone(),
            ..ServerInfo::default()
        };
        // Use the account's own pool route, so that the request follows its last subscription.
        let index = super::telling::place(usize::try_from(pool_size).unwrap_or(0), account);
        let mut asked = 0;
        for route in self.pooled().filter(|route| route.ctl().index == Some(index)) {
            route.ctl().pin_request = Some(request.clone());
            route.send(&line("INFO", &info));
            asked += 1;
        }
        asked
    }

    /// Puts an account back on the pools.
    fn unpin(&self, account: &str) {
        self.set_pinned(account, false);
        for route in self.all() {
            if route.ctl().account == account {
                route.end(CloseReason::RouteRemoved, true);
            } else if let Some(link) = self.audience.link_of(&route.endpoint)
                && matches!(link.accounts, Carries::Pool { .. })
            {
                // Its reader caches which accounts are pinned.
                route.review();
                route.each_interest(&link, |name, wishes| {
                    if name == account {
                        link.tell(name, wishes);
                    }
                });
            }
        }
    }
}

impl Route {
    /// Handles a request to pin an account, or the answer to one.
    pub(super) fn hear_pin(&self, mut info: ServerInfo) {
        let Some(routes) = &self.ctx.routes else { return };
        let account = std::mem::take(&mut info.route_account);
        if account.is_empty() {
            let request = self.ctl().pin_request.clone();
            if let Some(request) = request.filter(|request| request.id == info.route_acc_add_reqid)
            {
                request.answers.add_permits(1);
            }
        } else if self.ctx.operator.is_none() && self.ctx.accounts.get(&account).is_none() {
            self.log_error(&format!("Error looking up account {account:?}: account missing"));
        } else {
            routes.pin(&account);
            self.send(&line("INFO", &info));
        }
    }

    /// The other server has accepted this dedicated route. Forgets the subscriptions that were
    /// still under way in its pool when the account was pinned here.
    pub(super) fn take_over_from_pool(&self) {
        let Some(routes) = &self.ctx.routes else { return };
        let account = self.ctl().account.clone();
        let pool = routes.pooled().filter(|route| route.has_same_server(self));
        pool.for_each(|route| route.note_moved(&account));
    }

    /// The other server subscribes on this pooled route, so it has unpinned the account and closed
    /// its dedicated route. That may not be noticed yet, and messages would take both routes
    /// meanwhile.
    pub(super) fn take_over_from_dedicated(&self, account: &str) {
        for route in self.ctx.routes.iter().flat_map(|routes| routes.registered()) {
            let is_established = {
                let ctl = route.ctl();
                ctl.account == account && !ctl.takes_over
            };
            if is_established && route.has_same_server(self) {
                route.end(CloseReason::ClientClosed, false);
                route.subs.end();
            }
        }
    }

    fn has_same_server(&self, other: &Self) -> bool {
        let id = |route: &Self| route.ctl().remote.as_ref().map(|info| info.server_id.clone());
        id(self) == id(other)
    }

    /// Asks the reader to drop an account's subscriptions. Only the reader can do so safely, since
    /// its batch may be about to add some.
    fn note_moved(&self, account: &str) {
        self.ctl().moved.push(account.to_owned());
        self.review();
    }

    pub(super) fn forget_moved_accounts(&self) {
        let moved = std::mem::take(&mut self.ctl().moved);
        self.subs.end_where(|account, _| moved.iter().any(|name| name.as_bytes() == account));
    }
}
