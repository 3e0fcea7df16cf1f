//! Service imports: relays requests to the exporting account and responses back.
//!
//! Each import is a subscription of the importing account's relay. The relay republishes requests
//! in the exporting account, with a reply subject that leads to that account's relay.

mod responders;

use super::super::account::Account;
use super::super::batch::Publisher;
use super::super::cache::Importers;
use super::super::endpoint::{Endpoint, flag};
use super::super::hub::Hub;
use super::super::kind::Kind;
use super::super::posts::{Post, Posts, Provenance};
use super::super::service::{self, Arrival, Hears, Sender, Service};
use super::super::sub::Subscription;
use super::super::trace::{Trace, untraced};
use super::latency::{Measured, Metric, Outcome};
use super::owed::{Debts, Owed, Pending, Reply, SweepTimer};
use super::request_info::RequestInfo;
use super::{ExportId, ImportId, Passed, Terms};
use crate::base::limits::WAITING_REPORTS_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::{Sort as _, SortedMap};
use crate::base::tally::Tally;
use crate::base::{Mono, json};
use crate::broker::no_responders;
use crate::broker::posts::Dropped;
use crate::config::accounts::{Import, ImportedSubjects, ServiceResponse};
use crate::wire::ack;
use crate::wire::headers;
use crate::wire::mark;
use crate::wire::subject::collide;
use crate::wire::transform::TransformError;
use arc_swap::ArcSwap;
use hashbrown::HashMap;
use responders::reaches;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

/// Longest chain of imports that a message may pass.
const RELAYED_MAX: usize = 32;

/// Most stream imports that a service import of the same exporter is compared with.
const TWO_WAY_SEARCH_MAX: usize = 64;

/// How long the responder's server has to send its part of a measurement.
const REMOTE_LATENCY_TIMEOUT: Duration = Duration::from_secs(2);

/// Prefix of JetStream ack subjects, which work from any account.
const ACK: &[u8] = b"$JS.ACK.";

/// The id of the subscription that gets the answers of this account's services.
const ANSWERS: &[u8] = b"answers";

/// A service of another account.
#[derive(Debug)]
pub(super) struct ServiceImport {
    id: ImportId,
    exporter: Weak<Account>,
    /// Whether the account also imports these subjects as a stream.
    is_two_way: bool,
    subjects: ImportedSubjects,
    /// Whether the service gets the requester's details.
    share: bool,
    terms: Terms,
}

impl ServiceImport {
    /// `streamed` are the subjects of the streams that the account imports from the same exporter.
    pub(super) fn new(
        import: &Import,
        share: bool,
        exporter: &Arc<Account>,
        streamed: &[String],
    ) -> Result<Self, TransformError> {
        let terms = exporter.links.terms(exporter.id, &import.subject).unwrap_or_default();
        let subjects = ImportedSubjects::new(import)?;
        let id = ImportId::new(import, &import.account);
        let overlaps = |stream: &String| collide(stream.as_bytes(), subjects.there.as_bytes());
        let is_two_way = streamed.len() > TWO_WAY_SEARCH_MAX || streamed.iter().any(overlaps);
        if is_two_way {
            exporter.links.has_two_way_importer.store(true, Ordering::Relaxed);
        }
        Ok(Self { id, exporter: Arc::downgrade(exporter), is_two_way, subjects, share, terms })
    }

    /// The importers of the exporter's streams that get a message of `account` without a reply subject.
    fn importers(&self, account: &Account) -> Importers {
        if self.is_two_way { Importers::AllBut(account.id) } else { Importers::All }
    }
}

/// Relays service requests and responses between one account and the others.
#[derive(Debug)]
pub(super) struct Relay {
    hub: Arc<Hub>,
    account: Weak<Account>,
    endpoint: Arc<Endpoint>,
    imports: Mutex<HashMap<u64, Arc<ServiceImport>>>,
    next_id: AtomicU64,
    /// The exporting accounts, without duplicates.
    exporters: ArcSwap<Vec<Weak<Account>>>,
    pub(super) debts: Debts,
    /// Reports of latency that wait for the part of another server.
    reports: Arc<Tally>,
    listening: Once,
}

/// What consecutive requests of one publisher through one import have in common.
struct Hop {
    import: Arc<ServiceImport>,
    account: Arc<Account>,
    exporter: Arc<Account>,
    provenance: Provenance,
    info: RequestInfo,
    /// The subject in the exporting account, and whether it has a responder.
    to: Vec<u8>,
    has_responder: bool,
}

impl Hop {
    fn aim(&mut self, subject: &[u8]) {
        // The subject behind a path may be one that is not exported.
        let to = self.import.subjects.target(subject).filter(|to| !mark::has_path(to));
        self.to = to.unwrap_or_default();
        let passed = &self.provenance.relayed;
        self.has_responder =
            !self.to.is_empty() && reaches(&self.exporter, &self.to, passed, Importers::Nobody);
        self.info.renames = self.to != subject;
        self.info.via = self.import.is_two_way.then(|| self.to.clone());
    }

    /// Where a message with this reply subject comes from, if it has a recipient. One without a reply
    /// subject is an event of the exporter, so the importers of its streams get it, too.
    fn provenance(&self, reply: &[u8]) -> Option<Cow<'_, Provenance>> {
        let passed = &self.provenance.relayed;
        if !reply.is_empty() || self.to.is_empty() {
            return self.has_responder.then_some(Cow::Borrowed(&self.provenance));
        }
        let importers = self.import.importers(&self.account);
        (self.has_responder || reaches(&self.exporter, &self.to, passed, importers))
            .then(|| Cow::Owned(Provenance { importers, ..self.provenance.clone() }))
    }

    /// Whether requests need no more than a new reply subject and the header.
    fn is_plain(&self) -> bool {
        self.has_responder
            && self.import.terms.latency.is_none()
            && self.exporter.keeper().is_none()
    }

    /// The response that a request with this reply subject waits for.
    #[inline]
    fn owed(&self, reply: &[u8], now: Mono) -> Owed {
        Owed {
            requester: Arc::downgrade(&self.account),
            reply: Reply::from_slice(reply),
            terms: self.import.terms.clone(),
            since: now,
            measured: None,
        }
    }
}

impl Relay {
    pub(super) fn new(hub: &Arc<Hub>, account: &Arc<Account>) -> Arc<Self> {
        let relay = Arc::new_cyclic(|me: &Weak<Self>| {
            let service: Weak<dyn Service> = me.clone();
            Self {
                hub: hub.clone(),
                account: Arc::downgrade(account),
                endpoint: service::endpoint(hub, service),
                imports: Mutex::new(Rank::Leaf, HashMap::new()),
                next_id: AtomicU64::new(0),
                exporters: ArcSwap::default(),
                debts: Debts::new(hub.rng()),
                reports: Arc::default(),
                listening: Once::new(),
            }
        });
        relay.endpoint.set_flag(flag::RELAY, true);
        relay
    }

    #[inline]
    pub(super) fn listen_once(&self) {
        self.listening.call_once(|| self.listen());
    }

    /// Subscribes to the responses of this account's services. Deferred until the first request,
    /// because other servers load every account in which they see interest.
    fn listen(&self) {
        let Some(account) = self.account.upgrade() else { return };
        let (endpoint, pattern) = (Arc::downgrade(&self.endpoint), self.debts.pattern());
        let sub = self.add(Subscription::new(endpoint, pattern.as_bytes(), b"", ANSWERS));
        account.sublist.insert(sub).expect("a valid subject");
    }

    fn add(&self, sub: Subscription) -> Arc<Subscription> {
        let sub = Arc::new(sub);
        // Cannot fail: the ids are unique and the endpoint stays open.
        let _ = self.endpoint.add_sub(self.hub.seed, &sub);
        sub
    }

    /// Replaces the imported services, without a moment in which a request finds none. A subject that
    /// stays keeps its subscription, which requests on other threads may have matched already.
    pub(super) fn set_imports(&self, imports: Vec<ServiceImport>) {
        let Some(account) = self.account.upgrade() else { return };
        let mut exporters: Vec<_> = imports.iter().map(|import| import.exporter.clone()).collect();
        exporters.order_by_key(|exporter| exporter.upgrade().map(|account| account.id));
        exporters.dedup_by(|one, other| Weak::ptr_eq(one, other));
        self.exporters.store(Arc::new(exporters));
        let subs = self.endpoint.subs();
        let mut before = SortedMap::<&[u8], VecDeque<_>>::new();
        let mut numbered: Vec<_> = subs.iter().filter_map(|sub| Some((id(sub)?, sub))).collect();
        numbered.order_by_key(|(id, _)| *id);
        for (id, sub) in numbered {
            before.entry(sub.subject()).or_default().push_back((id, sub));
        }
        let mut coming = Vec::new();
        for import in imports {
            let same = before.get_mut(import.subjects.here.as_bytes());
            if let Some((id, _)) = same.and_then(VecDeque::pop_front) {
                self.imports.lock().insert(id, Arc::new(import));
                continue;
            }
            let id = self.next_id.fetch_add(1, Ordering::Relaxed);
            let (endpoint, sid) = (Arc::downgrade(&self.endpoint), id.to_string());
            let subject = import.subjects.here.as_bytes();
            // Every server of a cluster relays the requests of its own clients.
            let sub = Subscription::new(endpoint, subject, b"", sid.as_bytes()).internal();
            let sub = self.add(sub);
            self.imports.lock().insert(id, Arc::new(import));
            coming.extend(account.sublist.coming(sub));
        }
        let gone: Vec<_> = before.into_values().flatten().collect();
        let going = gone.iter().map(|(_, sub)| account.sublist.going(Arc::clone(sub)));
        account.sublist.apply(&mut going.chain(coming).collect());
        account.sublist.invalidate();
        for (id, sub) in gone {
            self.endpoint.remove_sub(self.hub.seed, sub);
            self.imports.lock().remove(&id);
        }
    }

    /// See [`Account::exporters_of`].
    pub(super) fn targets(&self, own: &Account, subject: &[u8]) -> Vec<(Arc<Account>, Vec<u8>)> {
        let target = |sub: Arc<Subscription>| {
            let is_own = std::ptr::eq(sub.endpoint().as_ptr(), Arc::as_ptr(&self.endpoint));
            let import = is_own.then(|| self.import(&sub))??;
            Some((import.exporter.upgrade()?, import.subjects.target(subject)?))
        };
        own.sublist.matching(subject).into_iter().filter_map(target).collect()
    }

    fn import(&self, sub: &Subscription) -> Option<Arc<ServiceImport>> {
        self.imports.lock().get(&id(sub)?).cloned()
    }

    /// Prepares messages that matched `sub`; `None` if they are not relayed.
    fn hop(&self, sub: &Subscription, by: &Publisher<'_>, asks: bool) -> Option<Hop> {
        // The requester's own server has relayed them already.
        if matches!(by.endpoint.kind, Kind::Route | Kind::Gateway) {
            return None;
        }
        let (import, account) = (self.import(sub)?, self.account.upgrade()?);
        let exporter = import.exporter.upgrade()?;
        if by.connection().is_some_and(|link| import.id.is_applied_by(link)) {
            return None;
        }
        // Clients choose reply subjects, so they could aim a server's reply at an API they may not
        // call, such as stream deletion. Other servers would take it for a real request.
        if exporter.is_system && !asks {
            return None;
        }
        let passed = passes(by.scope.relayed, import.terms.export)?;
        let is_from_hub = by.scope.from == Kind::Hub;
        // A hub of upstream's does not say whether it has relayed the request itself.
        let may_have_relayed =
            |hub: &&Arc<Endpoint>| is_from_hub && hub.flags() & flag::NOTICES == 0;
        let provenance = Provenance {
            // The hub sends a request to each server of a leaf node cluster, so do not route it on.
            from: if is_from_hub { Kind::Hub } else { Kind::Client },
            hub: by.connection().filter(may_have_relayed).cloned(),
            ..Provenance::relayed(if asks { passed } else { as_answer(passed) })
        };
        Some(Hop {
            exporter,
            provenance,
            info: RequestInfo::new(by, import.share),
            to: Vec::new(),
            has_responder: false,
            import,
            account,
        })
    }

    /// Forwards messages that matched one import. `asks` tells whether they are requests.
    fn relay_all(
        &self,
        arrivals: &[Arrival<'_>],
        by: &Publisher<'_>,
        asks: bool,
        posts: &mut Posts,
    ) {
        let Some(mut hop) = self.hop(arrivals[0].sub, by, asks) else {
            return arrivals.iter().for_each(|_| posts.reached_nobody());
        };
        for arrivals in arrivals.chunk_by(|one, next| one.to == next.to) {
            hop.aim(arrivals[0].to);
            self.request_all(arrivals, by, &hop, posts);
        }
    }

    /// Forwards requests to one subject. Usually none needs attention of its own, and all become
    /// pending under one lock.
    fn request_all(
        &self,
        arrivals: &[Arrival<'_>],
        by: &Publisher<'_>,
        hop: &Hop,
        posts: &mut Posts,
    ) {
        let from = by.scope.account;
        if ack::is_made_up(&hop.to) {
            self.hub.warn_dropped(&from.name, Dropped::MadeUpAck);
            for Arrival { to: subject, reply: to, .. } in arrivals {
                let headers = &no_responders::headers(subject);
                if is_mapped(to) {
                    let (reply, payload) = (b"", b"");
                    posts.post_unmapped(&Post {
                        account: from,
                        to,
                        subject: to,
                        reply,
                        headers,
                        payload,
                    });
                }
            }
            return;
        }
        let all_ask = arrivals.iter().all(|arrival| is_mapped(arrival.reply));
        if !all_ask || posts.trace.is_some() || !hop.is_plain() {
            for arrival in arrivals {
                if !self.request(arrival, by, hop, posts) {
                    posts.reached_nobody();
                }
            }
            return;
        }
        let (account, to) = (&hop.exporter, &*hop.to);
        let mut is_malformed = false;
        account.relay(&self.hub).owe_all(|pending| {
            for arrival in arrivals {
                let Some(headers) = hop.info.headers(arrival, by) else {
                    posts.reached_nobody();
                    is_malformed = true;
                    continue;
                };
                let headers = &if arrival.headers.is_empty() { headers } else { untraced(headers) };
                let payload = arrival.payload;
                let reply = &pending.add(hop.owed(arrival.reply, by.now));
                let post = Post { account, to, subject: to, reply, headers, payload };
                posts.enclose(&post, &hop.provenance, None);
            }
        });
        if is_malformed {
            self.hub.warn_dropped(&from.name, Dropped::MalformedHeaders);
        }
    }

    /// Forwards a request. Returns whether it may have a responder.
    fn request(
        &self,
        arrival: &Arrival<'_>,
        by: &Publisher<'_>,
        hop: &Hop,
        posts: &mut Posts,
    ) -> bool {
        let Hop { import, exporter, to, .. } = hop;
        let trace = posts.trace();
        let Some(headers) = hop.info.headers(arrival, by) else {
            self.hub.warn_dropped(&by.scope.account.name, Dropped::MalformedHeaders);
            return false;
        };
        let mut measured = match &import.terms.latency {
            Some(latency) => Measured::new(latency, arrival.headers, by, import.share),
            None => None,
        };
        let mut tell = |measured: &Measured, outcome| {
            let report = measured.report(&self.hub, outcome, None);
            post_metric(posts, exporter, measured, &report);
        };
        if arrival.reply.is_empty()
            && let Some(measured) = measured.take()
        {
            tell(&measured, Outcome::BadRequest);
        }
        if let Some(trace) = &trace {
            trace.import_service(by.endpoint, &exporter.name, arrival.to, to);
            if trace.only && !import.terms.allow_trace {
                return false;
            }
        }
        let Some(provenance) = hop.provenance(arrival.reply) else {
            if let Some(measured) = &measured {
                tell(measured, Outcome::Unavailable);
            }
            return false;
        };
        let reply = match arrival.reply {
            // The service's response would acknowledge a message of its own account.
            reply if reply.starts_with(ACK) && exporter.takes_ack(reply) => Reply::new(),
            reply if !is_mapped(reply) => Reply::from_slice(reply),
            _ if trace.as_ref().is_some_and(|trace| trace.only) => Reply::new(),
            reply => {
                let owed = Owed { measured: measured.clone(), ..hop.owed(reply, by.now) };
                let reply = exporter.relay(&self.hub).expect_response(owed);
                if let Some(measured) = measured {
                    measured.expect_remote(exporter, &reply);
                }
                reply
            }
        };
        let mut headers = untraced(headers);
        let allowed = trace.as_ref().filter(|_| import.terms.allow_trace);
        if trace.is_some() {
            let dest = allowed.map(|trace| exporter.relay(&self.hub).owe_trace(trace, by));
            let dest = dest.as_deref().unwrap_or(headers::TRACE_DEST_DISABLED);
            headers::replace(headers.to_mut(), headers::TRACE_DEST, dest);
        }
        let post = Post {
            account: exporter,
            to,
            subject: to,
            reply: &reply,
            headers: &headers,
            payload: arrival.payload,
        };
        posts.enclose(&post, &provenance, allowed.cloned());
        let keeper = exporter.keeper().filter(|_| trace.is_none_or(|trace| !trace.only));
        if let Some(keeper) = keeper {
            let mappings = exporter.mappings();
            let mapped = mappings.and_then(|all| all.select(to, &mut self.hub.rng()));
            keeper.keep(mapped.as_deref().unwrap_or(to), &headers, arrival.payload, posts);
        }
        true
    }

    /// Creates a subject in this account that relays other servers' reports to the trace's
    /// destination.
    fn owe_trace(self: &Arc<Self>, trace: &Trace, by: &Publisher<'_>) -> Reply {
        let terms = Terms { response: ServiceResponse::Stream, ..Terms::default() };
        self.expect_response(Owed {
            requester: Arc::downgrade(&trace.account),
            reply: trace.dest.as_slice().into(),
            terms,
            since: by.now,
            measured: None,
        })
    }

    /// Adds a pending response and returns the reply subject for the responder.
    fn expect_response(self: &Arc<Self>, owed: Owed) -> Reply {
        self.owe_all(|pending| pending.add(owed))
    }

    /// Lets `add`, which must take no lock, add pending responses.
    fn owe_all<T>(self: &Arc<Self>, add: impl FnOnce(&mut Pending<'_>) -> T) -> T {
        self.listen_once();
        let mut pending = self.debts.lock();
        let added = add(&mut pending);
        let overflowed = pending.overflowed;
        if let Some(timer) = pending.unlock() {
            self.start_sweeps(timer);
        }
        if overflowed && let Some(account) = self.account.upgrade() {
            self.hub.log.warn(format_args!(
                "Too many requests wait for the services of account {:?}: the oldest get no \
                 response. Answer them, or lower the export's response_threshold",
                account.name
            ));
        }
        added
    }

    /// Forwards responses to the requesters' accounts.
    fn answer_all(
        self: &Arc<Self>,
        mut arrivals: &[Arrival<'_>],
        by: &Publisher<'_>,
        posts: &mut Posts,
    ) {
        while let Some(first) = arrivals.first() {
            let done = self.answer_plain(arrivals, by, posts).unwrap_or(0);
            if done == 0 && !self.answer(first, by, posts) {
                posts.reached_nobody();
            }
            arrivals = &arrivals[done.max(1)..];
        }
    }

    /// Forwards the leading responses that end their request and go the same way as the first, and
    /// counts them. Nothing depends on whether they have a recipient, so that is not checked.
    fn answer_plain(
        &self,
        arrivals: &[Arrival<'_>],
        by: &Publisher<'_>,
        posts: &mut Posts,
    ) -> Option<usize> {
        // Declared first, so that the last reference to an account is not dropped under the lock.
        let account;
        let mut pending = self.debts.lock();
        let first = pending.get(arrivals.first()?.to).filter(|_| posts.trace.is_none())?;
        let export = first.terms.export;
        let provenance = Provenance::relayed(as_answer(passes(by.scope.relayed, export)?));
        account = first.requester.upgrade()?;
        let forwarded = arrivals.iter().take_while(|arrival| {
            let Arrival { to, subject, reply, headers, payload, .. } = **arrival;
            reply.is_empty()
                && to == subject
                && pending.remove_if(to, |owed| {
                    let goes =
                        owed.is_plain() && owed.is_to(&account) && owed.terms.export == export;
                    if goes {
                        let (account, to) = (&account, &*owed.reply);
                        let headers = &untraced(headers.into());
                        let post = Post { account, to, subject: to, reply, headers, payload };
                        posts.enclose(&post, &provenance, None);
                    }
                    goes
                })
        });
        Some(forwarded.count())
    }

    /// Relays a response to the requester's account. Returns whether it has a recipient there.
    fn answer(
        self: &Arc<Self>,
        arrival: &Arrival<'_>,
        by: &Publisher<'_>,
        posts: &mut Posts,
    ) -> bool {
        let Some(owed) = self.debts.get(arrival.to) else { return false };
        let trace = posts.trace();
        let (Some(account), Some(requester)) = (self.account.upgrade(), owed.requester.upgrade())
        else {
            return false;
        };
        if let Some(trace) = &trace {
            trace.import_service(by.endpoint, &requester.name, arrival.to, &owed.reply);
            if trace.only {
                return true;
            }
        }
        let passed = passes(by.scope.relayed, owed.terms.export).map(as_answer);
        let reached =
            passed.as_ref().is_some_and(|p| reaches(&requester, &owed.reply, p, Importers::Nobody));
        let is_end = arrival.headers.is_empty() && arrival.payload.is_empty();
        if let Some(measured) = self.debts.answered(arrival.to, !reached || is_end, by.now) {
            let outcome = if reached { Outcome::Answered } else { Outcome::Unavailable };
            let report = measured.report(&self.hub, outcome, by.connection());
            let may_wait = self.reports.bytes() < WAITING_REPORTS_MAX;
            match by.endpoint.kind.is_server() && reached && may_wait {
                true => self.report_with_remote(account.clone(), measured, report),
                false => post_metric(posts, &account, &measured, &report),
            }
        }
        let Some(passed) = passed.filter(|_| reached) else { return false };
        let reply = match arrival.reply {
            reply if !is_mapped(reply) => Reply::from_slice(reply),
            // The response is itself a request, so map its reply subject in the other direction.
            reply => {
                let terms = Terms { latency: None, ..owed.terms.clone() };
                let back = Owed {
                    requester: Arc::downgrade(&account),
                    reply: reply.into(),
                    terms,
                    since: by.now,
                    measured: None,
                };
                requester.relay(&self.hub).expect_response(back)
            }
        };
        // Messages of a consumer keep their subject.
        let subject = if arrival.to == arrival.subject { &owed.reply } else { arrival.subject };
        let mut headers = untraced(arrival.headers.into());
        if trace.is_some() {
            headers::replace(headers.to_mut(), headers::TRACE_DEST, headers::TRACE_DEST_DISABLED);
        }
        let post = Post {
            account: &requester,
            to: &owed.reply,
            subject,
            reply: &reply,
            headers: &headers,
            payload: arrival.payload,
        };
        posts.enclose(&post, &Provenance::relayed(passed), None);
        true
    }

    /// Publishes the latency of a request answered on another server, merged with that server's
    /// measurement. A leaf node that does not share the system account sends none, and counts as
    /// the responder.
    fn report_with_remote(
        self: &Arc<Self>,
        account: Arc<Account>,
        measured: Arc<Measured>,
        mut report: Metric,
    ) {
        let (relay, mut held) = (self.clone(), self.reports.reserve());
        held.set(json::compact(&report).len());
        self.hub.tasks.spawn_abortable(async move {
            let _held = held;
            let part = async { measured.take_remote()?.value().await };
            if let Some(Some(part)) =
                relay.hub.env.clock().timeout(REMOTE_LATENCY_TIMEOUT, part).await
            {
                report.merge(part);
            }
            service::publish(&relay.hub, &relay.endpoint, |posts| {
                post_metric(posts, &account, &measured, &report);
            });
        });
    }

    /// Starts a task that expires overdue responses, from `at` until none is pending.
    fn start_sweeps(self: &Arc<Self>, SweepTimer { at, mut replaced }: SweepTimer) {
        let (relay, clock) = (Arc::downgrade(self), self.hub.env.clock().clone());
        self.hub.tasks.spawn_abortable(async move {
            let mut planned = Some(at);
            while let Some(at) = planned {
                if clock.timeout(at.since(clock.now()), &mut replaced).await.is_some() {
                    return;
                }
                let Some(relay) = relay.upgrade() else { return };
                let (overdue, next) = relay.debts.sweep(at, clock.now());
                relay.give_up(&overdue, Outcome::TimedOut);
                planned = next;
            }
        });
    }

    /// Drops the pending responses for `subject`, which lost its last subscriber in this account,
    /// and reports the sampled ones.
    pub(super) fn lost_interest(&self, subject: &[u8]) {
        let Some(account) = self.account.upgrade() else { return };
        for exporter in self.exporters.load().iter().filter_map(Weak::upgrade) {
            let Some(relay) = exporter.links.relay.get().cloned() else { continue };
            let forgiven = relay.debts.forgive(&account, subject);
            if forgiven.iter().any(|owed| owed.measured.is_some())
                && relay.reports.bytes() < WAITING_REPORTS_MAX
            {
                let (mut held, account) = (relay.reports.reserve(), account.clone());
                held.set(forgiven.iter().map(Owed::bytes).sum());
                // Publish from a task, since a delivery may be in progress on this thread.
                self.hub.tasks.spawn(async move {
                    let _turn = account.turns.lock().await;
                    relay.give_up(&forgiven, Outcome::Abandoned);
                    drop(held);
                });
            }
        }
    }

    /// Publishes latency events for sampled requests that will get no response.
    fn give_up(&self, owed: &[Owed], outcome: Outcome) {
        let measured: Vec<_> = owed.iter().filter_map(|owed| owed.measured.as_ref()).collect();
        let Some(account) = self.account.upgrade().filter(|_| !measured.is_empty()) else { return };
        service::publish(&self.hub, &self.endpoint, |posts| {
            for measured in measured {
                let report = measured.report(&self.hub, outcome, None);
                post_metric(posts, &account, measured, &report);
            }
        });
    }
}

impl Service for Relay {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        for arrivals in arrivals.chunk_by(|one, next| Arc::ptr_eq(one.sub, next.sub)) {
            if arrivals[0].sub.sid() == ANSWERS {
                self.answer_all(arrivals, by, posts);
                continue;
            }
            let asks = |arrival: &Arrival<'_>| arrival.sender(by) != Sender::Answer;
            for arrivals in arrivals.chunk_by(|one, next| asks(one) == asks(next)) {
                self.relay_all(arrivals, by, asks(&arrivals[0]), posts);
            }
        }
    }

    fn hears(&self) -> Hears {
        Hears::Deliveries
    }

    fn takes_traces(&self) -> bool {
        true
    }
}

/// Whether a reply subject is replaced in the other account. Ack subjects stay unchanged, so that
/// consumers work through an import.
fn is_mapped(reply: &[u8]) -> bool {
    !reply.is_empty() && !reply.starts_with(ACK)
}

/// The id of the import that a subscription is for.
fn id(sub: &Subscription) -> Option<u64> {
    std::str::from_utf8(sub.sid()).ok()?.parse().ok()
}

fn post_metric(posts: &mut Posts, account: &Arc<Account>, measured: &Measured, report: &Metric) {
    let payload = &json::compact(report);
    let to = measured.latency.subject.as_bytes();
    posts.post(&Post { account, to, subject: to, reply: b"", headers: b"", payload });
}

/// Adds an export to those that a message has passed. `None` for a cycle: an account that imports
/// all subjects of another would otherwise send it the answers, too.
fn passes(passed: &[ExportId], export: ExportId) -> Option<Passed> {
    let fresh = !passed.contains(&export) && passed.len() < RELAYED_MAX;
    fresh.then(|| passed.iter().copied().chain([export]).collect())
}

/// Marks a message as one that no service may take for a request.
fn as_answer(mut passed: Passed) -> Passed {
    if !passed.contains(&ExportId::ANSWER) {
        passed.push(ExportId::ANSWER);
    }
    passed
}
