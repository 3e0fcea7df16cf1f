//! `$SYS.REQ.BACKUP.RESTORE`: one server reads streams from the target, and gives each to `STREAM.RESTORE` of its
//! account, as a client would. So the account's limits and the cluster's placement apply.

use super::Backups;
use crate::backup::{Ahead, Error, Export, Found, Header, Selection, in_stages, parse_time};
use crate::base::json::{self, Decoder, is_zero};
use crate::base::text::quote;
use crate::broker::batch::Publisher;
use crate::broker::{
    Account, Arrival, Endpoint, Hears, Post, Posts, Requester, ScopedSubscription, Sender, Service,
    Subscription, service,
};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::AdvisoryClient;
use crate::jetstream::metadata;
use crate::jetstream::stream::JsAccount;
use crate::model::{StreamConfig, StreamState, Time};
use crate::store::file::layout;
use crate::wire::subject;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Mutex;

const SUBJECT: &[u8] = b"$SYS.REQ.BACKUP.RESTORE";
const CHUNK_BYTES: usize = 256 << 10;
/// How long the answer to a request or a chunk may take.
const PATIENCE: Duration = Duration::from_secs(30);
/// The same for the last chunk. Its answer waits for the replicas, and is an error once they stall.
const LAST_PATIENCE: Duration = Duration::from_secs(24 * 3600);
/// A restore ends after five seconds without a chunk, so it gets an empty piece while the target is slow.
const FILL_AFTER: Duration = Duration::from_secs(1);

#[derive(Default, Deserialize)]
#[serde(default, rename = "BackupRestoreRequest")]
struct Request {
    site: Option<String>,
    account: Option<String>,
    /// Without it, all streams that are missing.
    stream: Option<String>,
    at: Option<String>,
    #[serde(rename = "as")]
    copy_name: Option<String>,
}

#[derive(Default, Serialize)]
struct Response {
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<ApiError>,
    restored: Vec<Restored>,
    #[serde(skip_serializing_if = "is_zero")]
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct Restored {
    account: String,
    stream: String,
    /// When it had this state.
    time: Time,
    messages: u64,
}

/// What is used of the API's answers.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    error: Option<ApiError>,
    deliver_subject: String,
    state: StreamState,
}

/// Takes the requests, until it is dropped.
pub(super) struct Requests {
    backups: Arc<Backups>,
    system: Arc<Account>,
    endpoint: Arc<Endpoint>,
    subscription: Arc<Subscription>,
    /// Locked during a restore.
    running: Arc<Mutex<()>>,
}

impl Requests {
    /// `None` without a system account.
    pub fn listen(backups: &Arc<Backups>) -> Option<Arc<Self>> {
        let system = backups.ctx.system.clone()?;
        let requests = Arc::new_cyclic(|me: &Weak<Self>| {
            let endpoint = service::endpoint(&backups.ctx.hub, me.clone());
            let subscription =
                Subscription::new(Arc::downgrade(&endpoint), SUBJECT, b"backup", b"1");
            let subscription = Arc::new(subscription.preferred());
            Self {
                backups: backups.clone(),
                system,
                endpoint,
                subscription,
                running: Arc::default(),
            }
        });
        requests.system.sublist.insert(requests.subscription.clone()).expect("a valid subject");
        Some(requests)
    }

    fn respond(&self, to: &[u8], response: &Response, posts: &mut Posts) {
        let (account, payload) = (&self.system, &json::compact(response));
        posts.post(&Post { account, to, subject: to, reply: b"", headers: b"", payload });
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        self.system.sublist.remove(&self.subscription);
        self.subscription.close();
    }
}

impl Service for Requests {
    fn hears(&self) -> Hears {
        Hears::Servers
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        for arrival in
            arrivals.iter().filter(|it| it.sender(by) == Sender::Connection && !it.reply.is_empty())
        {
            let strict = Decoder { strict: true, ..Decoder::default() };
            let begun =
                strict.decode(arrival.payload).map_err(errors::invalid_json).and_then(|request| {
                    let busy = |_| {
                        errors::stream_restore("this server is restoring already; ask again later")
                    };
                    Ok((request, self.running.clone().try_lock_owned().map_err(busy)?))
                });
            let (request, running) = match begun {
                Ok(begun) => begun,
                Err(error) => {
                    self.respond(
                        arrival.reply,
                        &Response { error: Some(error), ..Response::default() },
                        posts,
                    );
                    continue;
                }
            };
            let client = by.connection().and_then(|from| from.owner());
            let client =
                client.and_then(|owner| AdvisoryClient::Here(Box::new(owner.info())).describe());
            let (requests, reply) = (self.clone(), arrival.reply.to_vec());
            self.backups.spawn(async move {
                let backups = &requests.backups;
                let who = client.unwrap_or_else(|| "A client of another server".to_owned());
                let mut response = Response::default();
                if let Err(error) = Box::pin(backups.restore(request, &mut response)).await {
                    backups
                        .ctx
                        .hub
                        .log
                        .warn(format_args!("Restoring from backups has failed: {error}"));
                    response.error = Some(errors::stream_restore(error));
                }
                for Restored { account, stream, time, .. } in &response.restored {
                    let what = quote(format!("{account} > {stream}").as_bytes());
                    backups.ctx.hub.log.info(format_args!(
                        "{who} restores the stream {what} from the backup of {time}"
                    ));
                }
                drop(running);
                service::publish(&backups.ctx.hub, &requests.endpoint, |posts| {
                    requests.respond(&reply, &response, posts);
                });
            });
        }
    }
}

/// When the stream of a name was created, and its configuration.
fn existing(account: &JsAccount, name: &str) -> Option<(Time, Arc<StreamConfig>)> {
    match account.node() {
        Some(node) => {
            node.stream(&account.account.name, name).map(|it| (it.created, it.config.clone()))
        }
        None => account.stream(name).ok().map(|it| (it.created, it.config())),
    }
}

fn refused(text: impl Into<String>) -> Error {
    Error::Selection(text.into())
}

impl Backups {
    async fn restore(
        self: &Arc<Self>,
        request: Request,
        response: &mut Response,
    ) -> Result<(), Error> {
        let Request { site, account, stream, at, copy_name } = request;
        if stream.is_some() && account.is_none() || copy_name.is_some() && stream.is_none() {
            return Err(refused("\"as\" needs \"stream\", and that needs \"account\""));
        }
        let at_ns = at.map(|at| parse_time(&at, self.ctx.now_ns())).transpose().map_err(refused)?;
        let is_named = stream.is_some();
        let selection =
            Selection { site: site.or_else(|| Some(self.site())), account, stream, at_ns };
        let chosen = self.repository.choose(&selection).await?;
        response.warnings = chosen.warnings;
        let mut errors = chosen.errors;
        errors.extend(self.restore_jwts(&chosen.resolvers).await.err());
        let mut streams = chosen.streams;
        if !is_named {
            streams.retain(|found| self.is_missing(found, &mut response.warnings));
        }
        for stage in in_stages(streams) {
            let (backups, copy_name) = (self.clone(), copy_name.clone());
            let mut restores = Ahead::new(&self.tasks, stage, move |found: Found| {
                let (backups, name) = (backups.clone(), copy_name.clone());
                async move {
                    let restored = Box::pin(backups.restore_stream(&found, name.as_deref())).await;
                    restored.map_err(|error| {
                        Error::Stream(format!("{}: {error}", found.header.label()))
                    })
                }
            });
            while let Some(outcome) = restores.next().await {
                outcome.map_or_else(|error| errors.push(error), |it| response.restored.push(it));
            }
        }
        let errors = Vec::from_iter(errors.iter().map(Error::to_string));
        if errors.is_empty() { Ok(()) } else { Err(Error::Stream(errors.join("; "))) }
    }

    /// Pushes the JWTs that the resolver lacks.
    async fn restore_jwts(&self, runs: &[Found]) -> Result<(), Error> {
        let (Some(resolver), Some(system)) = (&self.resolver, &self.ctx.system) else {
            return Ok(());
        };
        let (client, mut outcome) = (Client::new(self, system), Ok(()));
        for (key, jwt) in self.repository.jwts(runs).await? {
            if resolver.lacks(&key) {
                let pushed = client.ask("$SYS.REQ.CLAIMS.UPDATE", &jwt, PATIENCE).await;
                let failed = |error| Error::Stream(format!("the JWT of account {key:?}: {error}"));
                outcome = outcome.and(pushed.map(drop).map_err(failed));
            }
        }
        outcome
    }

    async fn account(&self, name: &str) -> Result<Arc<JsAccount>, Error> {
        if let Some(resolver) = self.resolver.clone().filter(|_| self.accounts.get(name).is_none())
        {
            resolver.load(name.to_owned()).await;
        }
        self.accounts
            .get(name)
            .ok_or_else(|| refused("the account has no JetStream on this server"))
    }

    /// Whether no stream has the name of a run's. It adds a warning if one does that has nothing of that stream.
    fn is_missing(&self, found: &Found, warnings: &mut Vec<String>) -> bool {
        let Header { account, stream, .. } = &found.header;
        let Some((created, config)) =
            self.accounts.get(account).and_then(|it| existing(&it, stream))
        else {
            return true;
        };
        let is_same = found.is_of(&self.repository.series_of(account, stream, created.unix_ns()));
        if !is_same && !metadata::has_predecessors(&config.metadata) {
            warnings.push(found.was_created_again());
        }
        false
    }

    async fn restore_stream(
        &self,
        found: &Found,
        copy_name: Option<&str>,
    ) -> Result<Restored, Error> {
        let (account, header) = (self.account(&found.header.account).await?, &found.header);
        let name = copy_name.unwrap_or(&header.stream);
        if !layout::is_asset_name(name) || !subject::is_valid_publish_subject(name.as_bytes()) {
            return Err(refused(format!("{name:?} cannot be the name of a stream")));
        }
        if existing(&account, name).is_some() {
            let text = format!(
                "the stream {name} exists; delete it, or restore a copy \"as\" another name"
            );
            return Err(refused(text));
        }
        let mut export = Export::begin(&self.repository, found, copy_name).await?;
        let client = Client::new(self, &account.account);
        let begun = client
            .ask(&format!("$JS.API.STREAM.RESTORE.{name}"), &export.request, PATIENCE)
            .await?;
        let to = Some(begun.deliver_subject).filter(|to| to.starts_with("$JS.SNAPSHOT.RESTORE."));
        let to = to.ok_or_else(|| refused("the answer to STREAM.RESTORE is not JetStream's"))?;
        let sent = client.send(&mut export, &to).await;
        // An archive without its end is refused, which frees the stream's name at once.
        let ended = client.ask(&to, b"", if sent.is_ok() { LAST_PATIENCE } else { PATIENCE }).await;
        let messages = sent.and(ended)?.state.messages;
        let (account, stream) = (header.account.clone(), name.to_owned());
        Ok(Restored { account, stream, time: header.time, messages })
    }
}

/// Makes requests in an account.
struct Client<'a> {
    backups: &'a Backups,
    account: &'a Arc<Account>,
    requester: Arc<Requester>,
    inbox: String,
    _replies: ScopedSubscription,
}

impl<'a> Client<'a> {
    fn new(backups: &'a Backups, account: &'a Arc<Account>) -> Self {
        let hub = &backups.ctx.hub;
        let (requester, inbox) =
            (Requester::new(hub, Hears::Account), format!("$JSC.R.{}", hub.rng().letters(16)));
        let _replies = requester.listen(account, &format!("{inbox}.*"));
        Self { backups, account, requester, inbox, _replies }
    }

    async fn ask(&self, to: &str, payload: &[u8], patience: Duration) -> Result<Answer, Error> {
        let (hub, account) = (&self.backups.ctx.hub, self.account);
        let mut replies =
            self.requester.expect(format!("{}.{}", self.inbox, hub.rng().letters(12)));
        let (subject, reply) = (to.as_bytes(), replies.subject());
        let request = Post { account, to: subject, subject, reply, headers: b"", payload };
        service::publish(hub, self.requester.endpoint(), |posts| posts.post(&request));
        let reply = replies.next(patience).await;
        let reply = reply.ok_or_else(|| Error::Stream(format!("{to} does not answer")))?;
        let answer: Answer = json::from_slice(&reply.payload).unwrap_or_default();
        match answer.error {
            Some(error) => Err(Error::Stream(error.description.into_owned())),
            None => Ok(answer),
        }
    }

    /// Sends an archive in chunks.
    async fn send(&self, export: &mut Export, to: &str) -> Result<(), Error> {
        loop {
            let next = self.backups.ctx.hub.env.clock().timeout(FILL_AFTER, export.next()).await;
            let Some(piece) = next.unwrap_or_else(|| Ok(Some(Export::filler())))? else {
                return Ok(());
            };
            for chunk in piece.chunks(CHUNK_BYTES) {
                self.ask(to, chunk, PATIENCE).await?;
            }
        }
    }
}
