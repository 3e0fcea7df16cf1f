//! `/connz`: open and recently closed connections.

mod entry;
mod sort;

pub use entry::{SubDetail, rounded};

use super::Monitor;
use super::json::{Lazy, Time};
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::broker::Subscription;
use crate::broker::account::GLOBAL_ACCOUNT;
use crate::conn::client::Snapshot;
use crate::wire::subject;
use entry::{Details, Entry, Shown};
use serde::Serialize;
use sort::SortBy;
use std::sync::Arc;

/// Default page size.
pub(super) const LIMIT: usize = 1024;

#[derive(Serialize)]
struct Connz<'a> {
    server_id: String,
    now: Time,
    num_connections: usize,
    total: usize,
    offset: usize,
    limit: usize,
    /// `null` where the account asked for does not exist.
    connections: Option<Lazy<'a, Entry>>,
}

/// Which connections are asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    Closed,
    Any,
}

impl State {
    fn parse(text: &str) -> Result<Self, Refusal> {
        match text.to_lowercase().as_str() {
            "" | "open" => Ok(Self::Open),
            "closed" => Ok(Self::Closed),
            "any" | "all" => Ok(Self::Any),
            _ => Err(Refusal(format!("Error decoding state for {text}"))),
        }
    }
}

#[derive(Debug)]
struct Wanted<'a> {
    sort: SortBy,
    shown: Shown,
    offset: usize,
    limit: usize,
    cid: u64,
    state: State,
    user: &'a str,
    account: &'a str,
    mqtt_client: &'a str,
    /// Selects clients with a subscription that matches this subject.
    subject: &'a str,
}

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    let auth = query.bool("auth")?;
    let (subs, subs_detail) = query.subs()?;
    let offset = usize::try_from(query.int("offset")?).unwrap_or(0);
    let limit = usize::try_from(query.int("limit")?).ok().filter(|n| *n > 0).unwrap_or(LIMIT);
    let cid = query.uint("cid")?;
    let state = State::parse(query.text("state"))?;
    monitor.count("/connz");
    let sort = SortBy::parse(query.text("sort"))?;
    if state != State::Closed {
        sort.check_open()?;
    }
    // As upstream, HTTP has no such parameter.
    let subject = if monitor.over_http { "" } else { query.text("filter_subject") };
    let subject = if subject == ">" { "" } else { subject };
    if !subject.is_empty() && query.text("acc").is_empty() {
        let text = "filter by subject only valid with account filtering";
        return Err(Refusal(text.to_owned()));
    }
    let wanted = Wanted {
        sort,
        shown: Shown { auth, subs, subs_detail },
        offset,
        limit: if cid > 0 { 1 } else { limit },
        cid,
        state,
        user: query.text("user"),
        account: query.text("acc"),
        mqtt_client: query.text("mqtt_client"),
        subject,
    };
    monitor.reply(&connz(monitor, &wanted))
}

fn connz<'a>(monitor: &'a Monitor, wanted: &Wanted<'_>) -> Connz<'a> {
    let mut connz = Connz {
        server_id: String::new(),
        now: monitor.now(),
        num_connections: 0,
        total: 0,
        offset: wanted.offset,
        limit: wanted.limit,
        connections: None,
    };
    if !wanted.account.is_empty() && monitor.ctx.accounts.get(wanted.account).is_none() {
        return connz;
    }
    connz.server_id = monitor.server_id();
    let (total, mut found) = wanted.find(monitor);
    connz.total = total;
    wanted.sort.sort(&mut found, connz.now);
    let page = found.into_iter().skip(wanted.offset).take(wanted.limit);
    let (shown, now) = (wanted.shown, connz.now);
    connz.num_connections = page.len();
    connz.connections = Some(Lazy::new(page.map(move |s| {
        Entry::new(&s, shown.details(monitor, &s), shown, monitor.name_tag(&s.account), now)
    })));
    connz
}

impl Shown {
    /// Collects the subscriptions and certificates for an entry of the page.
    fn details(self, monitor: &Monitor, s: &Snapshot) -> Details {
        let with_subs = self.subs || self.subs_detail;
        // The snapshots of closed clients and of leaf nodes hold their subscriptions.
        let Some(client) = monitor.ctx.registry.get(s.cid).filter(|_| s.stop_ns.is_none()) else {
            let subs = if with_subs { s.subs.clone() } else { Vec::new() };
            return Details { subs, peer_certs: Vec::new() };
        };
        let subs = with_subs.then(|| client.subs()).filter(|_| client.account().name == s.account);
        Details {
            subs: subs.unwrap_or_default(),
            peer_certs: if self.auth { client.peer_certs() } else { Vec::new() },
        }
    }
}

impl Wanted<'_> {
    fn is_interested(&self, subs: impl FnOnce() -> Vec<Arc<Subscription>>) -> bool {
        let subject = self.subject.as_bytes();
        subject.is_empty() || subs().iter().any(|s| subject::collide(subject, s.subject()))
    }

    /// The number of clients in the account or on the server, and those that may be wanted.
    fn open_clients(&self, monitor: &Monitor) -> (usize, Vec<Arc<crate::conn::Client>>) {
        let (registry, accounts) = (&monitor.ctx.registry, &monitor.ctx.accounts);
        let is_filtered = self.cid > 0
            || [self.user, self.mqtt_client, self.subject].iter().any(|it| !it.is_empty());
        // The registry is sorted by id, so later clients cannot be on such a page.
        let max = match self.sort == SortBy::Cid && !is_filtered {
            true => self.offset.saturating_add(self.limit),
            false => usize::MAX,
        };
        match (self.account, self.cid) {
            ("", 0) => registry.oldest(max),
            ("", cid) => (registry.num_open(), Vec::from_iter(registry.get(cid))),
            (name, _) => accounts
                .get(name)
                .map(|it| registry.oldest_of_account(it.id, max))
                .unwrap_or_default(),
        }
    }

    /// Returns the connection count before the finer filters, and the matching connections.
    fn find(&self, monitor: &Monitor) -> (usize, Vec<Arc<Snapshot>>) {
        let registry = &monitor.ctx.registry;
        // As upstream, closed connections never match the global account's name.
        let in_account = |s: &Snapshot| {
            self.account.is_empty() || s.account == self.account && s.account != GLOBAL_ACCOUNT
        };
        let mut total = 0;
        let mut found = Vec::new();
        if self.state != State::Closed {
            let (open, clients) = self.open_clients(monitor);
            total += open;
            let one_of = |cid| self.cid == 0 || cid == self.cid;
            let open = clients.iter().filter(|c| {
                one_of(c.cid())
                    && (self.user.is_empty() || c.listed_user() == self.user)
                    && self.is_interested(|| c.subs())
            });
            found.extend(open.map(|c| Arc::new(c.snapshot())));
            // A client may have logged in to another account meanwhile.
            found.retain(|s: &Arc<Snapshot>| self.account.is_empty() || s.account == self.account);
            let leafs = monitor.ctx.leafs.iter().flat_map(|leafs| leafs.all());
            let with_subs = self.shown.subs || self.shown.subs_detail || !self.subject.is_empty();
            let mut leafs: Vec<_> = leafs.filter_map(|leaf| leaf.as_client(with_subs)).collect();
            leafs.retain(|leaf| self.account.is_empty() || leaf.account == self.account);
            total += leafs.len();
            leafs.retain(|leaf| one_of(leaf.cid) && self.is_interested(|| leaf.subs.clone()));
            found.extend(leafs.into_iter().map(Arc::new));
        }
        if self.state != State::Open {
            let mut closed = registry.closed();
            closed.retain(|s| in_account(s));
            total += closed.len();
            match self.cid {
                0 => found.extend(closed),
                // Search closed connections only if no open one has this ID.
                cid if found.is_empty() => found.extend(closed.into_iter().find(|s| s.cid == cid)),
                _ => {}
            }
        }
        found.retain(|s| self.user.is_empty() || s.user == self.user);
        found.retain(|s| self.mqtt_client.is_empty() || s.mqtt_client == self.mqtt_client);
        (total, found)
    }
}
