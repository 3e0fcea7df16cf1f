//! The claims API of the system account, which tools such as `nsc push` use.
//!
//! | subject | answer |
//! | --- | --- |
//! | `$SYS.REQ.CLAIMS.UPDATE`, `$SYS.REQ.ACCOUNT.<key>.CLAIMS.UPDATE` | applies a JWT |
//! | `$SYS.REQ.ACCOUNT.<key>.CLAIMS.LOOKUP` | the JWT of an account |
//! | `$SYS.REQ.CLAIMS.LIST` | the keys of all accounts |
//! | `$SYS.REQ.CLAIMS.PACK` | all JWTs, one message each, then an empty one |
//! | `$SYS.REQ.CLAIMS.DELETE` | deletes the accounts that a JWT of the operator names |
//!
//! Servers with full resolvers stay in sync: each one regularly sends `PACK` with the hash of
//! its own (`sync.rs`).
//!
//! Go: `accounts.go DirAccResolver.Start`, `events.go accountClaimUpdate`.

use super::Operator;
use super::resolver::FetchError;
use super::resolver::directory::Directory;
use crate::auth::claims::{self, Account, Claims};
use crate::auth::nkey::{Kind, PublicKey};
use crate::base::Env;
use crate::base::queue::{Full, ONE_LINE, Queue, Worker};
use crate::broker;
use crate::broker::batch::Publisher;
use crate::broker::endpoint::flag;
use crate::broker::sublist::Collect;
use crate::broker::{
    Account as BrokerAccount, Arrival, Endpoint, Hears, Post, Posts, Requester, ScopedSubscription,
    Sender, Service, Subscription, service,
};
use serde::Serialize;
use serde_json::value::RawValue;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// A subject, the queue group of the server's subscription, and what to do.
type Route<'a> = (&'a [u8], &'a [u8], Ask);

const UPDATES: [Route<'static>; 2] = [
    (b"$SYS.ACCOUNT.*.CLAIMS.UPDATE", b"", Ask::UpdateOf),
    (b"$SYS.REQ.ACCOUNT.*.CLAIMS.UPDATE", b"", Ask::UpdateOf),
];
const CACHE: [Route<'static>; 3] = [
    (b"$SYS.REQ.CLAIMS.UPDATE", b"", Ask::Update),
    (b"$SYS.REQ.CLAIMS.LIST", b"", Ask::List),
    (b"$SYS.REQ.CLAIMS.DELETE", b"", Ask::Delete),
];
const FULL: [Route<'static>; 2] = [
    (b"$SYS.REQ.ACCOUNT.*.CLAIMS.LOOKUP", b"", Ask::LookUp),
    (b"$SYS.REQ.CLAIMS.PACK", b"responder", Ask::Pack),
];

/// The kind of a message to this service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ask {
    Update,
    /// The subject names the account.
    UpdateOf,
    LookUp,
    List,
    Pack,
    Delete,
    /// A part of the response to this server's `PACK` request.
    Merge,
}

impl Ask {
    const ALL: [Self; 7] = [
        Self::Update,
        Self::UpdateOf,
        Self::LookUp,
        Self::List,
        Self::Pack,
        Self::Delete,
        Self::Merge,
    ];
}

/// The default timeout of a look-up.
const LOOK_UP_TIMEOUT: Duration = Duration::from_millis(1900);

/// Most bytes of queued requests; further requests are dropped.
const QUEUED_MAX: usize = 64 << 20;

/// A queued request.
#[derive(Debug)]
struct Request {
    ask: Ask,
    subject: String,
    reply: Vec<u8>,
    payload: Vec<u8>,
}

/// The service that queues requests. One task answers them in order.
#[derive(Debug)]
pub(super) struct Requests {
    operator: Weak<Operator>,
    account: Arc<BrokerAccount>,
    endpoint: OnceLock<Arc<Endpoint>>,
    queue: Queue<Request>,
    /// Dropped requests that the log has not reported yet.
    dropped: AtomicUsize,
    /// Queued parts of a `PACK` response.
    merges: AtomicUsize,
    /// The prefix of reply subjects; a look-up's number follows.
    inbox: String,
    /// Gets the responses to look-ups.
    requester: Arc<Requester>,
    _responses: ScopedSubscription,
}

impl Operator {
    /// Answers requests in the system account from now on.
    pub fn serve_requests(self: &Arc<Self>, system: &Arc<BrokerAccount>) {
        let hub = &self.hub;
        let inbox = format!("$SYS._INBOX.{:016x}.", hub.rng().next_u64());
        let requester = Requester::new(hub, Hears::Account);
        let requests = Arc::new(Requests {
            operator: Arc::downgrade(self),
            account: system.clone(),
            endpoint: OnceLock::new(),
            queue: Queue::new(1),
            dropped: AtomicUsize::new(0),
            merges: AtomicUsize::new(0),
            _responses: requester.listen(system, &format!("{inbox}*")),
            inbox,
            requester,
        });
        let service: Weak<dyn Service> = Arc::<Requests>::downgrade(&requests) as _;
        let endpoint = requests.endpoint.get_or_init(|| service::endpoint(hub, service));
        // This server's own requests must go to another member of the queue group.
        endpoint.set_flag(flag::NO_ECHO, true);
        let _ = self.requests.set(requests.clone());
        self.subscribe_requests();
    }

    /// Answers requests until none waits.
    async fn work_off(self: Arc<Self>, requests: Arc<Requests>, worker: Worker<Request>) {
        let mut reported = None;
        for request in worker {
            if request.ask == Ask::Merge {
                requests.merges.fetch_sub(1, Ordering::Relaxed);
            }
            self.answer(&requests, request).await;
            let second = Some(self.now_s());
            if (reported != second || requests.queue.load().waiting == 0)
                && let dropped @ 1.. = requests.dropped.swap(0, Ordering::Relaxed)
            {
                reported = second;
                self.log()
                    .warn(format_args!("Dropped {dropped} claims requests: too many were waiting"));
            }
        }
    }

    /// Subscribes to the requests that the resolver answers, and unsubscribes from the others.
    pub(super) fn subscribe_requests(&self) {
        let Some(requests) = self.requests.get() else { return };
        let Some(endpoint) = requests.endpoint.get() else { return };
        let full = self.directory().map(|directory| directory.options().full);
        let pack = requests.pack_inbox();
        let inboxes: [Route<'_>; 1] = [(pack.as_bytes(), b"", Ask::Merge)];
        let all: [(&[Route<'_>], bool); 4] = [
            (&UPDATES, true),
            (&CACHE, full.is_some()),
            (&FULL, full == Some(true)),
            (&inboxes, true),
        ];
        let (seed, sublist) = (self.hub.seed, &requests.account.sublist);
        for (routes, wanted) in all {
            for (&(subject, group, ask), at) in routes.iter().zip(0..) {
                // The first byte encodes the `Ask`; the second makes the sid unique.
                let sid = [ask as u8, at];
                if wanted {
                    let sub = Subscription::new(Arc::downgrade(endpoint), subject, group, &sid);
                    let sub = Arc::new(sub);
                    if endpoint.add_sub(seed, &sub).is_ok() {
                        sublist.insert(sub).expect("a valid subject");
                    }
                } else if let Some(sub) = endpoint.take_sub(seed, &sid) {
                    sublist.remove(&sub);
                    sub.close();
                }
            }
        }
    }

    /// Requests a JWT that the local directory lacks from the other servers.
    pub(super) async fn ask_others(&self, name: &str) -> Result<String, FetchError> {
        let directory = self.directory();
        let (Some(directory), Some(requests)) = (directory.as_ref(), self.requests.get()) else {
            return Err(FetchError::Missing);
        };
        let subject = format!("$SYS.REQ.ACCOUNT.{name}.CLAIMS.LOOKUP");
        let all = self.host.get().and_then(Weak::upgrade).map_or(0, |host| host.other_servers());
        let left = requests.others(subject.as_bytes(), all);
        if left == 0 && directory.options().full {
            return Err(FetchError::Missing);
        }
        if requests.account.is_congested() {
            return Err(FetchError::Timeout);
        }
        let timeout = directory.options().timeout.unwrap_or(LOOK_UP_TIMEOUT);
        let end = self.env().clock().now().after(timeout);
        let was_deleted = directory.is_deleted(self.env(), name);
        let reply = format!("{}{}", requests.inbox, self.hub.rng().next_u64());
        let mut replies = requests.requester.expect(reply);
        requests.send(self, subject.as_bytes(), replies.subject(), [&b""[..]]);
        let mut jwt = String::new();
        // An empty response means that one server lacks the JWT.
        for _ in 0..left.max(1) {
            let response = replies.before(end).await.ok_or(FetchError::Timeout)?;
            jwt = String::from_utf8_lossy(&response.payload).into_owned();
            if !jwt.is_empty() {
                break;
            }
        }
        drop(replies);
        // The other server may have answered just before it got the deletion, too.
        if jwt.is_empty() || !was_deleted && directory.is_deleted(self.env(), name) {
            return Err(FetchError::Missing);
        }
        // The caller refuses a foreign JWT. On disk, it would hide the real one from later look-ups.
        if !claims::decode::<Account>(&jwt).is_ok_and(|own| self.trust.keys.contains(&own.issuer)) {
            return Ok(jwt);
        }
        let (name, saved) = (name.to_owned(), jwt.clone());
        match self.on_disk(directory, move |d, env| d.save_if_newer(env, &name, &saved)).await {
            Some(Err(e)) => Err(e.into()),
            _ => Ok(jwt),
        }
    }

    async fn answer(&self, requests: &Requests, request: Request) {
        let directory = self.directory();
        let directory = directory.as_ref();
        let account = request.subject.split('.').rev().nth(2).unwrap_or_default();
        match (request.ask, directory) {
            (Ask::Update | Ask::UpdateOf, _) => {
                let named = (request.ask == Ask::UpdateOf).then_some(account);
                let jwt = String::from_utf8_lossy(&request.payload);
                let status = self.update(directory, named, &jwt).await;
                self.respond(requests, &request.reply, &status);
            }
            (Ask::Merge, Some(directory)) => self.merge(directory, &request.payload).await,
            (Ask::Delete, Some(directory)) => {
                let jwt = String::from_utf8_lossy(&request.payload);
                let status = self.delete(directory, &jwt).await;
                self.respond(requests, &request.reply, &status);
            }
            _ if request.reply.is_empty() => {}
            (Ask::LookUp, Some(directory)) => {
                let jwt = directory.load(self.env(), account).unwrap_or_default();
                requests.send(self, &request.reply, b"", [jwt.as_bytes()]);
            }
            (Ask::List, Some(directory)) => {
                let data = directory.all(self.env()).into_iter().map(|(name, _)| name).collect();
                let list = List { data, server: self.server_info() };
                let list = serde_json::to_vec(&list).unwrap_or_default();
                requests.send(self, &request.reply, b"", [&list[..]]);
            }
            (Ask::Pack, Some(directory)) => {
                let same = request.payload == directory.hash();
                let all = if same { Vec::new() } else { directory.all(self.env()) };
                let lines: Vec<String> =
                    all.iter().map(|(name, jwt)| format!("{name}|{jwt}")).collect();
                let lines = lines.iter().map(|line| line.as_bytes());
                requests.send(self, &request.reply, b"", lines.chain([&b""[..]]));
            }
            (_, None) => {}
        }
    }

    /// Applies a pushed account JWT and writes it to the directory. Without a full resolver, skips
    /// accounts that are not loaded.
    async fn update(&self, dir: Option<&Arc<Directory>>, named: Option<&str>, jwt: &str) -> Status {
        let is_full = dir.is_some_and(|directory| directory.options().full);
        let what = if dir.is_some() && !is_full { "jwt update cache" } else { "jwt update" };
        let failed = |account: &str, problem: String| {
            Status::failed(account, format!("{what} resulted in error - {problem}"))
        };
        let claims = match super::read(jwt, || claims::decode::<Account>(jwt)) {
            Ok(claims) => claims,
            Err(e) => return failed(named.filter(|_| !is_full).unwrap_or("n/a"), e.to_string()),
        };
        let account = &*named.unwrap_or(&claims.subject).to_owned();
        if account != claims.subject {
            return failed(account, "subject does not match jwt content".to_owned());
        }
        if self.trust.strict_operator.as_ref() == Some(&claims.issuer) {
            return failed(account, "operator requires issuer to be a signing key".to_owned());
        }
        if !self.trust.keys.contains(&claims.issuer) {
            return failed(account, "not signed by a trusted operator".to_owned());
        }
        if !is_full && self.known(account).is_none() {
            return Status::done(account, format!("{what} skipped"));
        }
        let issues = super::read(jwt, || claims.validate(self.now_s()));
        let errors: Vec<&str> = issues.errors().collect();
        if !errors.is_empty() {
            let what = if is_full { "jwt" } else { what };
            let errors = errors.join(" ");
            return Status::failed(
                account,
                format!("{what} validation failed - validation errors: [{errors}]"),
            );
        }
        let mappings = super::options::mappings(&claims.body.mappings);
        if let Some(problem) = mappings.iter().find_map(|mapping| mapping.check().err()) {
            return Status::failed(account, format!("jwt validation failed - {problem}"));
        }
        if let Some(directory) = dir {
            let (name, jwt) = (account.to_owned(), jwt.to_owned());
            let saved = self.on_disk(directory, move |d, env| d.save(env, &name, &jwt)).await;
            if let Some(Err(e)) = saved {
                return failed(account, e.to_string());
            }
        }
        // A login may have loaded the account while the file was written.
        if self.known(account).is_some()
            && let Err(e) = self.take_over_decoded(account, jwt, Some(claims.into())).await
        {
            match dir {
                Some(_) => self.log().error(format_args!(
                    "DirResolver - Update for account {account:?} resulted in error {e}"
                )),
                None => return failed(account, e.to_string()),
            }
        }
        let cached = if dir.is_some() && !is_full { " cache" } else { "" };
        Status::done(account, format!("jwt updated{cached}"))
    }

    /// Deletes the accounts listed in a JWT that the operator self-signed.
    async fn delete(&self, directory: &Arc<Directory>, jwt: &str) -> Status {
        let request = claims::decode_deletion(jwt);
        let subject = request.as_ref().map_or("", |claims| &claims.subject).to_owned();
        let checked = match request {
            Ok(claims) => self.check_deletion(directory, claims),
            Err(e) => Err(e.to_string()),
        };
        let names = match checked {
            Ok(names) => names,
            Err(problem) => {
                let text = format!("delete accounts request by {subject} failed - {problem}");
                return Status::failed("", text);
            }
        };
        let (mut deleted, mut errors) = (0, Vec::new());
        for name in names {
            let file = name.clone();
            match self.on_disk(directory, move |d, env| d.delete(env, &file)).await {
                Some(Ok(existed)) => {
                    deleted += 1;
                    // A cache may have evicted the JWT of an account that is still in use.
                    if existed || !directory.options().full {
                        self.remove(&name).await;
                    }
                }
                Some(Err(e)) => errors.push(e.to_string()),
                None => errors.push("deleting panicked".to_owned()),
            }
        }
        match errors.len() {
            0 => Status::done("", format!("deleted {deleted} accounts")),
            failed => {
                let errors = errors.join("\n");
                let text = format!("deleted {deleted} accounts, failed for {failed} - {errors}");
                Status::failed("", text)
            }
        }
    }

    fn check_deletion(
        &self,
        directory: &Directory,
        claims: Claims<Option<Vec<String>>>,
    ) -> Result<Vec<String>, String> {
        let refused = |text: &str| Err(text.to_owned());
        let options = directory.options();
        if options.full && !options.allow_delete {
            return refused("delete must be enabled in server config");
        }
        if claims.subject != claims.issuer {
            return refused("not self signed");
        }
        if !self.trust.keys.contains(&claims.issuer) {
            return refused("not trusted");
        }
        let Some(names) = claims.body else { return refused("malformed request") };
        for name in &names {
            if PublicKey::parse_kind(name, Kind::Account).is_err() {
                return refused("malformed request");
            }
            if *name == self.trust.system_account {
                return refused("not allowed to delete system account");
            }
        }
        Ok(names)
    }

    /// Runs `work` on a blocking thread; `None` if it panicked.
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        directory: &Arc<Directory>,
        work: impl FnOnce(&Directory, &Env) -> T + Send + 'static,
    ) -> Option<T> {
        let (directory, env) = (directory.clone(), self.env().clone());
        self.hub.tasks.blocking(move || work(&directory, &env)).await
    }

    fn respond(&self, requests: &Requests, reply: &[u8], status: &Status) {
        let (account, text) = match status {
            Status::Done { account, message, .. } => (account, message),
            Status::Failed { account, description, .. } => (account, description),
        };
        let of = if account.is_empty() { String::new() } else { format!(" - {account}") };
        match status {
            Status::Done { .. } => self.log().debug(format_args!("{text}{of}")),
            Status::Failed { .. } => self.log().error(format_args!("{text}{of}")),
        }
        if reply.is_empty() {
            return;
        }
        let server = self.server_info();
        let answer = match status {
            Status::Done { .. } => Answer { server, data: Some(status), error: None },
            Status::Failed { .. } => Answer { server, data: None, error: Some(status) },
        };
        requests.send(self, reply, b"", [&serde_json::to_vec(&answer).unwrap_or_default()[..]]);
    }

    fn server_info(&self) -> Option<Box<RawValue>> {
        let host = self.host.get().and_then(Weak::upgrade)?;
        RawValue::from_string(host.server_info()).ok()
    }
}

/// The outcome of an update or delete request.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Status {
    Done {
        #[serde(skip_serializing_if = "String::is_empty")]
        account: String,
        code: u16,
        message: String,
    },
    Failed {
        #[serde(skip_serializing_if = "String::is_empty")]
        account: String,
        code: u16,
        description: String,
    },
}

impl Status {
    fn done(account: &str, message: String) -> Self {
        Self::Done { account: account.to_owned(), code: 200, message }
    }

    fn failed(account: &str, description: String) -> Self {
        Self::Failed { account: account.to_owned(), code: 500, description }
    }
}

#[derive(Serialize)]
struct Answer<'a> {
    server: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<&'a Status>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a Status>,
}

#[derive(Serialize)]
struct List {
    data: Vec<String>,
    server: Option<Box<RawValue>>,
}

impl Requests {
    /// The reply subject of this server's `PACK` requests.
    pub(super) fn pack_inbox(&self) -> String {
        format!("{}pack", self.inbox)
    }

    /// Whether parts of a `PACK` response are still queued.
    pub(super) fn is_merging(&self) -> bool {
        self.merges.load(Ordering::Relaxed) > 0
    }

    /// How many other servers will get a request on `subject`. Assumes `all` if a gateway or leaf
    /// node has interest, since any number may be behind it.
    fn others(&self, subject: &[u8], all: usize) -> usize {
        #[derive(Default)]
        struct Servers(Vec<broker::Kind>);
        impl Collect for Servers {
            fn plain(&mut self, subs: &[Arc<Subscription>]) {
                self.0.extend(subs.iter().map(|sub| sub.kind()).filter(|kind| kind.is_server()));
            }
            fn group(&mut self, _: &[Arc<Subscription>]) {}
        }
        let mut servers = Servers::default();
        self.account.sublist.collect(subject, &mut servers);
        let only_routes = servers.0.iter().all(|to| *to == broker::Kind::Route);
        servers.0.len().max(if only_routes { 0 } else { all })
    }

    /// Sends messages to a subject.
    pub(super) fn send<'a>(
        &self,
        operator: &Operator,
        to: &[u8],
        reply: &[u8],
        payloads: impl IntoIterator<Item = &'a [u8]>,
    ) {
        let Some(endpoint) = self.endpoint.get() else { return };
        service::publish(&operator.hub, endpoint, |posts| {
            for payload in payloads {
                posts.post(&Post {
                    account: &self.account,
                    to,
                    subject: to,
                    reply,
                    headers: b"",
                    payload,
                });
            }
        });
    }
}

impl Service for Requests {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, _: &mut Posts) {
        // This server's own empty answer to a look-up would count as that of another one.
        if self.endpoint.get().is_some_and(|own| Arc::ptr_eq(own, by.endpoint)) {
            return;
        }
        for arrival in arrivals {
            let ask = Ask::ALL.into_iter().find(|ask| arrival.sub.sid()[0] == *ask as u8);
            let Some(ask) = ask else { continue };
            if ask != Ask::Merge && arrival.sender(by) == Sender::Answer {
                continue;
            }
            let (bytes, bytes_max) = if ask == Ask::Merge {
                // A `PACK` response takes no room, or the end of a large one would never arrive.
                // This server asks for the next one only when it has merged the last.
                self.merges.fetch_add(1, Ordering::Relaxed);
                (0, usize::MAX)
            } else {
                (arrival.subject.len() + arrival.reply.len() + arrival.payload.len(), QUEUED_MAX)
            };
            let request = Request {
                ask,
                subject: String::from_utf8_lossy(arrival.subject).into_owned(),
                reply: arrival.reply.to_vec(),
                payload: arrival.payload.to_vec(),
            };
            match self.queue.try_push(ONE_LINE, request, bytes, bytes_max) {
                Ok(None) => {}
                Ok(Some(worker)) => {
                    let Some(operator) = self.operator.upgrade() else { return };
                    let work = operator.clone().work_off(self.clone(), worker);
                    operator.hub.tasks.spawn_abortable(work);
                }
                Err(Full) => _ = self.dropped.fetch_add(1, Ordering::Relaxed),
            }
        }
    }
}
