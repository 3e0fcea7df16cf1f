//! Applies a reloaded `cluster` block to open routes: their permissions and their authorization.

use super::telling::Link;
use super::{Route, greeting};
use crate::broker::interest::Wish;
use crate::broker::{CloseReason, Kind};
use crate::config::options::Options;
use crate::conn::context::Context;
use crate::wire::server_info::ServerInfo;
use std::sync::Arc;

impl Context {
    /// Applies reloaded settings to the open routes.
    pub fn review_routes(&self, before: &Options, now: &Options) {
        let Some(routes) = &self.routes else { return };
        let accounts = self.accounts.all();
        for route in routes.registered() {
            accounts.iter().for_each(|account| route.subs.adopt(account));
        }
        let (before, now) = (&before.cluster, &now.cluster);
        if (&before.username, &before.password) != (&now.username, &now.password) {
            for route in routes.registered() {
                self.tasks.spawn_abortable(async move {
                    if !route.is_admitted().await {
                        let name = route.ctl().said_id.clone();
                        let user = route.ctl().login.as_ref().map(|login| login.user.clone());
                        route.endpoint.close(route.refuse_login(&name, &user.unwrap_or_default()));
                    }
                });
            }
        }
        if before.name != now.name && !now.name.is_empty() {
            self.rename_cluster(&now.name);
        }
        if before.permissions != now.permissions {
            routes.registered().iter().for_each(|route| route.change_permissions());
        }
    }
}

impl Route {
    /// Applies changed route permissions.
    fn change_permissions(&self) {
        let (Some(routes), Some(index)) = (&self.ctx.routes, self.ctl().index) else { return };
        // Servers of protocol version 0 cannot update permissions without a reconnect.
        if self.ctl().remote.as_ref().is_some_and(|remote| remote.proto == 0) {
            return self.end(CloseReason::RouteRemoved, false);
        }
        let now = self.apply_permissions();
        let Some((before, link)) = routes.audience.change(&self.endpoint, now) else { return };
        self.introduce(index, greeting::USUAL);
        self.tell_changes(&before, &link);
        self.forget_refused();
    }

    /// Announces or withdraws the interest that only one of `before` and `now` allows.
    fn tell_changes(&self, before: &Link, now: &Link) {
        self.each_interest(now, |account, wishes| {
            let changed = |wish: &&Wish<'_>| before.allows(wish) != now.allows(wish);
            let changed: Vec<_> = wishes.iter().filter(changed).copied().collect();
            now.tell(account, &changed);
            let gone: Vec<_> = changed
                .iter()
                .map(|wish| Wish { weight: 0, merged: wish.merged.and(Some(0)), ..*wish })
                .collect();
            before.tell(account, &gone);
        });
    }

    /// Calls `tell` with the local interest of each account that the route carries.
    pub(super) fn each_interest(&self, link: &Link, tell: impl Fn(&str, &[Wish<'_>])) {
        for account in self.ctx.accounts.all().iter().filter(|account| link.carries(&account.name))
        {
            for interest in account.sublist.interests() {
                if interest.is_for(Kind::Route) {
                    interest.all(|wishes| tell(&account.name, wishes));
                }
            }
        }
    }

    /// Ends those subscriptions of the other server that this one does not export any more.
    fn forget_refused(&self) {
        let Some(permissions) = self.ctl().permissions.clone() else { return };
        self.subs.end_where(|_, sub| !permissions.can_subscribe(sub.subject(), None));
    }

    /// Records the peer's changed permissions. If its exports changed, resends the local interest,
    /// since the peer dropped the subscriptions that it denied.
    pub(super) fn follow_remote(&self, before: &ServerInfo, info: ServerInfo) {
        if (&before.import, &before.export) == (&info.import, &info.export) {
            return;
        }
        let offers = before.export != info.export;
        let remote = ServerInfo { import: info.import, export: info.export, ..before.clone() };
        self.ctl().remote = Some(Arc::new(remote));
        let link = self.ctx.routes.as_ref().and_then(|r| r.audience.link_of(&self.endpoint));
        if let Some(link) = link.filter(|_| offers) {
            self.each_interest(&link, |account, wishes| link.tell(account, wishes));
        }
    }
}
