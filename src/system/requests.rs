//! Routes and answers requests to the system account.

use super::System;
use super::elsewhere;
use super::inbox::INBOX;
use super::message::{Body, Encoding, Message};
use super::parameters::{self as form, Form, Parameters};
use super::queues::{Job, Place};
use super::subscribers::{NSUBS, counted_account};
use crate::base::json;
use crate::base::limits::SYSTEM_DOCUMENT_MAX;
use crate::broker;
use crate::broker::batch::Publisher;
use crate::broker::links::request_info::{Asker, asker};
use crate::broker::{Account, Arrival, Posts, Sender, Service};
use crate::conn::{Client, Context};
use crate::monitor::documents::Document;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::sync::Arc;

/// What a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A document that monitoring also has over HTTP.
    Document(Document),
    /// The server's name and id.
    Identity,
    /// The server's statistics.
    Statsz,
    /// The event about an account's connections.
    Connections,
    /// The requester's user info.
    User,
    /// How many subscriptions a subject has.
    Subscribers,
    /// This server's share of that count, requested by another server.
    LocalSubscribers,
    /// Read the configuration again.
    Reload,
    /// Disconnect a client.
    Kick,
    /// Send a client a lame duck INFO.
    SendAway,
    /// An event or response from another server; it gets no reply.
    Event,
    /// A profile of the process.
    Profile,
}

/// A kind of request by the last token of its subject.
type Route = (&'static str, Kind, Form);

/// Requests to `$SYS.REQ.SERVER.<id>.` and to all servers (`$SYS.REQ.SERVER.PING.`).
const OF_SERVERS: [Route; 15] = [
    ("IDZ", Kind::Identity, form::PLAIN),
    ("STATSZ", Kind::Statsz, form::STATSZ),
    ("VARZ", Kind::Document(Document::Varz), form::VARZ),
    ("SUBSZ", Kind::Document(Document::Subsz), form::SUBSZ),
    ("CONNZ", Kind::Document(Document::Connz), form::CONNZ),
    ("ROUTEZ", Kind::Document(Document::Routez), form::ROUTEZ),
    ("GATEWAYZ", Kind::Document(Document::Gatewayz), form::GATEWAYZ),
    ("LEAFZ", Kind::Document(Document::Leafz), form::LEAFZ),
    ("ACCOUNTZ", Kind::Document(Document::Accountz), form::ACCOUNTZ),
    ("JSZ", Kind::Document(Document::Jsz), form::JSZ),
    ("HEALTHZ", Kind::Document(Document::Healthz), form::HEALTHZ),
    ("PROFILEZ", Kind::Profile, form::PROFILEZ),
    ("EXPVARZ", Kind::Document(Document::Expvarz), form::EXPVARZ),
    ("IPQUEUESZ", Kind::Document(Document::Ipqueuesz), form::IPQUEUESZ),
    ("RAFTZ", Kind::Document(Document::Raftz), form::RAFTZ),
];

/// Requests to `$SYS.REQ.SERVER.<id>.` alone.
const OF_ONE_SERVER: [Route; 3] = [
    ("RELOAD", Kind::Reload, form::PLAIN),
    ("KICK", Kind::Kick, form::CLIENT),
    ("LDM", Kind::SendAway, form::CLIENT),
];

/// Requests to `$SYS.REQ.ACCOUNT.<account>.`.
const ABOUT_ACCOUNTS: [Route; 7] = [
    ("SUBSZ", Kind::Document(Document::Subsz), form::SUBSZ),
    ("CONNZ", Kind::Document(Document::Connz), form::CONNZ),
    ("LEAFZ", Kind::Document(Document::Leafz), form::LEAFZ),
    ("JSZ", Kind::Document(Document::AccountJsz), form::JSZ),
    ("INFO", Kind::Document(Document::Account), form::ACCOUNT),
    ("STATZ", Kind::Document(Document::AccountStatz), form::ACCOUNT_STATZ),
    ("CONNS", Kind::Connections, form::CONNS),
];

const USER: Route = ("INFO", Kind::User, form::PLAIN);
const EVENT: Route = ("", Kind::Event, form::PLAIN);
const SUBSCRIBERS: Route = ("SUBSCRIBERS", Kind::Subscribers, form::PLAIN);
const LOCAL_SUBSCRIBERS: Route = ("NSUBS", Kind::LocalSubscribers, form::PLAIN);

/// Requests in the system account that only the client's own server answers.
pub(super) const LOCAL: [&str; 3] =
    ["$SYS.REQ.USER.INFO", "$SYS.REQ.USER.*.INFO", "$SYS.DEBUG.SUBSCRIBERS"];

/// The request subjects that server `id` subscribes to in the system account.
pub(super) fn subjects(id: &str) -> Vec<String> {
    let mut subjects = vec!["$SYS.REQ.SERVER.PING".to_owned(), NSUBS.to_owned()];
    subjects.extend(LOCAL.map(str::to_owned));
    for (name, ..) in &OF_SERVERS {
        subjects.push(format!("$SYS.REQ.SERVER.PING.{name}"));
    }
    for (name, ..) in OF_SERVERS.iter().chain(&OF_ONE_SERVER) {
        subjects.push(format!("$SYS.REQ.SERVER.{id}.{name}"));
    }
    for (name, ..) in &ABOUT_ACCOUNTS {
        subjects.push(format!("$SYS.REQ.ACCOUNT.*.{name}"));
    }
    subjects
}

/// A queued request.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) subject: String,
    reply: Vec<u8>,
    encoding: Encoding,
    pub(super) payload: Vec<u8>,
    /// The account in which the request arrived and the response is published.
    pub(super) account: Arc<Account>,
    /// The name of the account that asks; empty if it is not known.
    pub(super) asker: String,
    /// The id of the requesting client, if it is known and one of this server.
    client: Option<u64>,
    /// The account for which the work is done, unless that is the system account.
    pub(super) tenant: Option<String>,
}

/// The fields used from a requester's description.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Described {
    acc: String,
    /// The last account that passed the request on.
    svc: String,
    /// The client's id, if the import shares it.
    id: Option<u64>,
}

impl Request {
    /// `None` for what the system service must not act on. Other services get here only through a
    /// subject that a client chose; the server's own requests are marked as internal.
    fn new(arrival: &Arrival<'_>, by: &Publisher<'_>) -> Option<Self> {
        let (account, sender) = (by.scope.account, arrival.sender(by));
        let subject = String::from_utf8_lossy(arrival.to).into_owned();
        let is_forged =
            elsewhere::is_told(&subject) && !(account.is_system && arrival.is_native(by));
        if matches!(sender, Sender::Answer | Sender::Service) || is_forged {
            return None;
        }
        let connection = by.connection().map(|from| from.id);
        let (asker, client) = match asker(arrival, by) {
            Asker::Nobody => (String::new(), None),
            Asker::Own => (account.name.clone(), connection),
            Asker::Described(info) => {
                let Described { acc, svc, id } = json::from_slice(info).unwrap_or_default();
                // An id means something only to the server that gave it. An exporter that passes the
                // request on would overhear the answer about that client.
                let id = id.filter(|_| account.is_system && svc.is_empty());
                let client = if sender == Sender::Import { id } else { connection };
                (if svc.is_empty() { acc } else { svc }, client)
            }
        };
        let (reply, payload) = (arrival.reply.to_vec(), arrival.payload.to_vec());
        let (account, encoding) = (account.clone(), Encoding::accepted(arrival.headers));
        let mut request =
            Self { subject, reply, encoding, payload, account, asker, client, tenant: None };
        request.tenant = if !request.account.is_system {
            Some(request.account.name.clone())
        } else if !arrival.is_native(by) {
            Some(request.asker.clone())
        } else if request.reply.starts_with(INBOX.as_bytes()) {
            // Another server passes on the request of an account.
            match request.route()? {
                ((_, Kind::LocalSubscribers, _), _) => Some(counted_account(&request.payload)?),
                (_, account) => account.map(str::to_owned),
            }
        } else {
            None
        };
        Some(request)
    }

    /// The memory that its texts take.
    pub(super) fn bytes(&self) -> usize {
        self.subject.len() + self.reply.len() + self.payload.len() + 2 * self.asker.len()
    }

    /// The message that answers it.
    pub(super) fn response(&self, body: Body) -> Message {
        let (account, subject) = (self.account.clone(), self.reply.clone());
        Message { account, subject, reply: Vec::new(), encoding: self.encoding, body }
    }

    /// A copy without the payload, for responding later.
    pub(super) fn without_payload(&self) -> Self {
        Self { payload: Vec::new(), ..self.clone() }
    }

    /// The requesting client; `None` if it disconnected or its import does not share its id.
    pub(super) fn client(&self, ctx: &Context) -> Option<Arc<Client>> {
        ctx.registry.get(self.client?)
    }

    /// The request's route and the account that it concerns; `None` means all accounts.
    fn route(&self) -> Option<(&'static Route, Option<&str>)> {
        let find =
            |routes: &'static [Route], name: &str| routes.iter().find(|(own, ..)| *own == name);
        if elsewhere::is_told(&self.subject) {
            return Some((&EVENT, None));
        }
        let tokens: SmallVec<[&str; 4]> = self.subject.split('.').skip(2).collect();
        // Clients of other accounts only ask about their own, whatever subject they use.
        let own = (!self.account.is_system).then_some(self.account.name.as_str());
        match (&tokens[..], own) {
            (["USER", ..], _) => Some((&USER, None)),
            (["SUBSCRIBERS"], _) => Some((&SUBSCRIBERS, None)),
            ([_, "PING", name], Some(own)) => Some((find(&ABOUT_ACCOUNTS, name)?, Some(own))),
            (["ACCOUNT", "NSUBS"], None) => Some((&LOCAL_SUBSCRIBERS, None)),
            (["SERVER", "PING"], None) => Some((find(&OF_SERVERS, "STATSZ")?, None)),
            (["SERVER", _, name], None) => {
                let route = find(&OF_SERVERS, name).or_else(|| find(&OF_ONE_SERVER, name));
                Some((route?, None))
            }
            (["ACCOUNT", "PING", "STATZ"], None) => Some((find(&ABOUT_ACCOUNTS, "STATZ")?, None)),
            (["ACCOUNT", account, name], None) => {
                Some((find(&ABOUT_ACCOUNTS, name)?, Some(*account)))
            }
            _ => None,
        }
    }
}

/// An error in an answer.
#[derive(Serialize)]
struct Problem<'a> {
    error: ApiError<'a>,
}

#[derive(Serialize)]
struct ApiError<'a> {
    code: u16,
    description: &'a str,
}

pub(super) fn problem(code: u16, description: &str) -> Vec<u8> {
    json::compact(&Problem { error: ApiError { code, description } })
}

/// A JSON object with the response's fields besides `server`; `None` sends no response.
pub(super) type Fields = Option<Vec<u8>>;

/// Status of a malformed request.
pub(super) const BAD_REQUEST: u16 = 400;
/// Status of a valid request that failed.
const FAILED: u16 = 500;

impl Service for System {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, _: &mut Posts) {
        if self.has_ended() {
            return;
        }
        for arrival in arrivals {
            let Some(request) = Request::new(arrival, by) else { continue };
            let Some(((_, kind, _), _)) = request.route() else { continue };
            // Only the client's own server answers on internal subscriptions, except that a hub
            // also answers monitoring requests from its leaf nodes.
            let is_for_others = match by.endpoint.kind {
                broker::Kind::Route | broker::Kind::Gateway => true,
                from => from.is_server() && !matches!(kind, Kind::Document(_)),
            };
            if is_for_others && arrival.sub.kind() == broker::Kind::Internal {
                continue;
            }
            if request.subject.starts_with(INBOX) {
                self.requester.deliver(arrival);
                continue;
            }
            // Most servers have nothing to say, and need not wake a thread for that.
            if *kind == Kind::LocalSubscribers && is_for_others && self.counts_nothing(&request) {
                continue;
            }
            let tenant = request.tenant.clone();
            let lane = match (&tenant, kind) {
                (Some(account), _) => Place::Of(account),
                (_, Kind::Document(_) | Kind::Subscribers | Kind::LocalSubscribers) => Place::Slow,
                _ => Place::Quick,
            };
            self.queue(lane, Job::Respond(request));
        }
    }
}

impl System {
    pub(super) fn respond(self: &Arc<Self>, request: &Request) {
        let Some(((name, kind, form), account)) = request.route() else { return };
        if *kind == Kind::Event {
            return self.hear(request);
        }
        // Without a reply subject, only `STATSZ` has an effect: it publishes the statistics event.
        if request.reply.is_empty() && *kind != Kind::Statsz {
            return;
        }
        match kind {
            Kind::Identity => return self.answer(request, Body::Plain(self.identity())),
            Kind::Subscribers => return self.count_everywhere(request),
            Kind::LocalSubscribers => return self.count_here(request),
            Kind::Document(_) if !request.account.is_system => self.forward(request, name),
            _ => {}
        }
        let said = match form.read(&request.payload) {
            Ok(said) if !said.concern(&self.ctx) => return,
            Ok(said) => said,
            Err(_) if request.reply.is_empty() => return,
            Err(error) => {
                return self.answer(request, Body::with_server(&problem(BAD_REQUEST, &error)));
            }
        };
        match kind {
            Kind::Statsz if request.reply.is_empty() => self.tell_statsz(),
            Kind::Statsz => self.answer(request, self.statsz()),
            Kind::Connections => self.answer_connections(request, account.unwrap_or_default()),
            Kind::Profile => self.answer_profile(request, said),
            Kind::Reload => self.reload(request),
            _ => {
                if let Some(fields) = self.fields(*kind, request, &said, account) {
                    self.answer(request, Body::with_server(&fields));
                }
            }
        }
    }

    /// Builds the response to a request that can be answered synchronously.
    fn fields(
        &self,
        kind: Kind,
        request: &Request,
        said: &Parameters,
        about: Option<&str>,
    ) -> Fields {
        let done = |done: Result<(), String>| match done {
            Ok(()) => b"{}".to_vec(),
            Err(error) => problem(FAILED, &error),
        };
        Some(match kind {
            Kind::Document(which) => {
                let mut query = said.query(about);
                if which == Document::Subsz && about.is_some() {
                    query = query.with("subs", "true");
                }
                match self.monitor.document(which, &query, self.document_max(request)) {
                    Ok(document) => data(&document?),
                    Err(error) => with_null(&problem(FAILED, &error)),
                }
            }
            Kind::User => data(&self.user(request)),
            Kind::Kick => done(self.kick(said)),
            Kind::SendAway => done(self.send_away(said)),
            // `respond` answers the other kinds itself.
            _ => return None,
        })
    }

    /// Most bytes of the document that answers `request`. No client takes more than `max_pending`,
    /// but the system account may ask for much that compresses well.
    fn document_max(&self, request: &Request) -> usize {
        let max_pending = usize::try_from(self.ctx.settings.load().options.max_pending);
        let of_tenant = max_pending.ok().filter(|_| request.tenant.is_some());
        of_tenant.map_or(SYSTEM_DOCUMENT_MAX, |max| max.min(SYSTEM_DOCUMENT_MAX))
    }

    pub(super) fn answer(&self, request: &Request, body: Body) {
        self.send_for(request, request.response(body));
    }

    /// Publishes a message that `request` causes. Other accounts than the system account wait for
    /// that in their own turn.
    pub(super) fn send_for(&self, request: &Request, message: Message) {
        if request.tenant.is_some() { self.publish(&message) } else { self.send(message) }
    }

    fn identity(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct Identity<'a> {
            name: &'a str,
            host: &'a str,
            id: &'a str,
        }
        let info = self.ctx.info.load();
        json::compact(&Identity { name: &info.server_name, host: &info.host, id: &info.server_id })
    }

    /// The server's statistics, as answers and events have them.
    pub(super) fn statsz(&self) -> Body {
        #[derive(Serialize)]
        struct Statsz<T> {
            statsz: T,
        }
        Body::with_server(&json::compact(&Statsz {
            statsz: self.monitor.statsz(self.other_servers()),
        }))
    }

    /// As upstream, only servers with connections of the account answer.
    fn answer_connections(&self, request: &Request, account: &str) {
        let account = self.ctx.accounts.get(account);
        let used = account.filter(|account| account.is_connected());
        if let Some(account) = used {
            self.answer(request, self.connections(&account));
        }
    }

    fn reload(self: &Arc<Self>, request: &Request) {
        let (account, subject) = (request.account.clone(), request.reply.clone());
        let (system, reloading) = (self.clone(), self.control.reload());
        self.ctx.tasks.spawn(async move {
            let fields = match reloading.await {
                Ok(()) => b"{}".to_vec(),
                Err(error) => problem(FAILED, &error),
            };
            let body = Body::with_server(&fields);
            let (reply, encoding) = (Vec::new(), Encoding::Plain);
            system.send(Message { account, subject, reply, encoding, body });
        });
    }
}

/// `{"data":...}`.
fn data(document: &[u8]) -> Vec<u8> {
    [b"{\"data\":", document, b"}"].concat()
}

/// An error in place of a document, as upstream writes it.
fn with_null(problem: &[u8]) -> Vec<u8> {
    [b"{\"data\":null,", &problem[1..]].concat()
}
