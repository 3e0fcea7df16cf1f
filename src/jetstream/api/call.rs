//! A request as its handler gets it: its names and body, and the ways to answer later.

use super::Role;
use super::cluster::ClusterApi;
use super::overdue::Patience;
use crate::base::blocking_task::BoxFuture;
use crate::base::json::{self, Decoder};
use crate::jetstream::common::request::{Request, TransferredTerm};
use crate::jetstream::common::requester::Requester;
use crate::jetstream::common::response::{Answer, PREFIX};
use crate::jetstream::consumer::DeliveryPause;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::AdvisoryClient;
use crate::jetstream::stream::JsAccount;
use crate::model::ClientInfo;
use crate::model::api::CreateConsumerRequest;
use crate::wire::{headers, subject};
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// The Go types of request fields, for JSON error messages that match upstream's.
const GO_TYPES: &[(&str, &str)] = &[
    ("offset", "int"),
    ("batch", "int"),
    ("chunk_size", "int"),
    ("window_size", "int"),
    ("JSApiMsgGetRequest.max_bytes", "int"),
    ("max_consumers", "int"),
    ("num_replicas", "int"),
    ("max_deliver", "int"),
    ("max_waiting", "int"),
    ("max_ack_pending", "int"),
    ("max_batch", "int"),
    ("config.max_bytes", "int"),
    ("backoff", "[]time.Duration"),
    ("sources", "[]*server.StreamSource"),
    ("subject_transforms", "[]server.SubjectTransformConfig"),
];

/// How JetStream runs on this server.
pub(super) enum Mode {
    Single,
    Clustered(Arc<ClusterApi>),
    /// It has left its cluster, and must not act as a single server. No handler runs.
    Stopping,
}

/// A request as its handler gets it.
pub struct Call<'a> {
    /// The requesting account.
    pub account: &'a Arc<JsAccount>,
    /// The request.
    pub request: &'a Request,
    pub(super) mode: Mode,
    /// The body of a `CONSUMER.CREATE`, if it was decoded to pick the server that handles it.
    pub(super) new_consumer: RefCell<Option<Result<CreateConsumerRequest, ApiError>>>,
    /// The leadership transfer that the request has met on this server.
    pub(super) transferred: RefCell<Option<Arc<TransferredTerm>>>,
    /// Why this server handles the request.
    pub(super) role: Role,
    /// Header block of the answer.
    pub(super) headers: RefCell<Vec<u8>>,
    /// What the handler waits for before it answers.
    pub(super) awaited: RefCell<Option<BoxFuture<Resume>>>,
    /// Set if the request need not keep its line for all of that wait.
    pub(super) patience: Cell<Option<Patience>>,
    /// A blocking task to start after the response is sent.
    pub(super) after: RefCell<Option<BoxFuture>>,
    /// Excludes an error response from the API error count.
    pub(super) skips_error_count: Cell<bool>,
    /// The response is deferred until a proposal commits.
    is_late: Cell<bool>,
    /// Keeps a consumer from delivering before the response is sent.
    pub(super) delivery_pause: Cell<Option<DeliveryPause>>,
}

/// The rest of a handler that has waited.
pub(super) type Resume = Box<dyn FnOnce(&Call<'_>) -> Answer + Send>;

impl<'a> Call<'a> {
    pub(super) fn new(account: &'a Arc<JsAccount>, request: &'a Request) -> Self {
        Self {
            account,
            request,
            mode: match ClusterApi::of(&account.ctx) {
                Some(cluster) => Mode::Clustered(cluster),
                None if account.ctx.is_clustered() => Mode::Stopping,
                None => Mode::Single,
            },
            new_consumer: RefCell::default(),
            transferred: RefCell::new(request.transferred.clone()),
            role: Role::Leader,
            headers: RefCell::default(),
            awaited: RefCell::default(),
            patience: Cell::default(),
            after: RefCell::default(),
            skips_error_count: Cell::default(),
            is_late: Cell::default(),
            delivery_pause: Cell::default(),
        }
    }
}

impl Call<'_> {
    /// The cluster, for a request that a single server refuses.
    pub(super) fn required_cluster(&self) -> Result<&Arc<ClusterApi>, ApiError> {
        match &self.mode {
            Mode::Clustered(cluster) => Ok(cluster),
            Mode::Single | Mode::Stopping => Err(errors::CLUSTER_REQUIRED),
        }
    }

    /// Token `index`, counted from 0, of what comes after `$JS.API.`.
    pub fn name(&self, index: usize) -> String {
        let token = subject::token_at(&self.request.subject[PREFIX.len()..], index + 1);
        String::from_utf8_lossy(token).into_owned()
    }

    /// Decodes the payload; an empty one gives the defaults.
    ///
    /// # Errors
    /// If the body is not JSON of the expected form.
    pub fn body<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        self.read(&self.decoder(""))
    }

    /// The client that sent it. A request of the server's own, as for a mirror, names its account.
    pub fn client(&self) -> AdvisoryClient {
        if let Some(client) = &self.request.relayed {
            return AdvisoryClient::Elsewhere(client.for_advisory());
        }
        let info = self.request.from.as_deref().cloned().unwrap_or_else(|| ClientInfo {
            account: self.account.account.name.clone(),
            ..ClientInfo::default()
        });
        let server = self.account.ctx.identity.name.clone();
        AdvisoryClient::Here(Box::new(ClientInfo { server, ..info }))
    }

    /// Logs who has asked for a change that has passed its checks. The server's own requests are left out.
    pub(super) fn log_change(&self, verb: &str, kind: &str, names: &[&str]) {
        if let Some(who) = self.client().describe() {
            let (account, names) = (&self.account.account.name, names.join(" > "));
            let what = crate::base::text::quote(format!("{account} > {names}").as_bytes());
            self.account.ctx.hub.log.info(format_args!("{who} {verb} the {kind} {what}"));
        }
    }

    /// The requesting client, in the form that assignments and proposals use.
    pub fn requester(&self) -> Requester {
        let cluster = &self.account.ctx.cluster_name();
        match &self.request.relayed {
            Some(client) => client.clone().in_cluster(cluster),
            None => Requester::of_account(&self.account.account.name, cluster),
        }
    }

    /// Adds a header to the answer. Of errors, only those of a message get and of a stream's
    /// identity keep it.
    pub fn answer_with(&self, key: &str, value: &str) {
        headers::append(&mut self.headers.borrow_mut(), key.as_bytes(), value.as_bytes());
    }

    /// Leaves the response until the proposal is committed. If this server has lost the leadership,
    /// the client gets no response and retries.
    pub fn answer_later(&self) -> Answer {
        self.is_late.set(true);
        Ok(b"{}".to_vec())
    }

    /// Whether [`Call::answer_later`] deferred the response.
    pub fn is_late(&self) -> bool {
        self.is_late.get()
    }

    /// Answers with `then` once `awaited` has completed, which may block on the disk. The next
    /// request about the stream waits for that. The handler returns this function's result.
    pub fn answer_after<T: Send + 'static>(
        &self,
        awaited: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(&Call<'_>, T) -> Answer + Send + 'static,
    ) -> Answer {
        *self.awaited.borrow_mut() = Some(Box::pin(async move {
            let output = awaited.await;
            Box::new(move |call: &Call<'_>| then(call, output)) as Resume
        }));
        Ok(b"{}".to_vec())
    }

    /// Schedules a blocking task for after the response.
    pub fn afterwards(&self, task: impl Future<Output = ()> + Send + 'static) {
        *self.after.borrow_mut() = Some(Box::pin(task));
    }

    /// The subject after `$JS.API.`, from token `index` on.
    pub fn rest(&self, index: usize) -> String {
        let mut tokens = subject::tokens(&self.request.subject[PREFIX.len()..]);
        match index.checked_sub(1).and_then(|before| tokens.nth(before)) {
            Some(_) => String::from_utf8_lossy(tokens.rest().unwrap_or_default()).into_owned(),
            None => String::new(),
        }
    }

    /// The decoder for bodies. Errors name the type `name`, or its Rust name if that is empty.
    pub(super) fn decoder(&self, name: &'static str) -> Decoder {
        let strict = !self.account.ctx.options.load().no_strict;
        Decoder { name, strict, also: &[], types: GO_TYPES }
    }

    /// The payload as `decoder` reads it.
    ///
    /// # Errors
    /// If the body is not JSON of the expected form.
    pub(super) fn read<T: DeserializeOwned + Default>(
        &self,
        decoder: &Decoder,
    ) -> Result<T, ApiError> {
        decoder.decode(&self.request.payload).map_err(errors::invalid_json)
    }

    /// Like [`Call::body`], but ignores a payload that is not a JSON object or array.
    ///
    /// # Errors
    /// See [`Call::body`].
    pub fn optional_body<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        match self.request.payload.trim_ascii_start() {
            [b'{' | b'[', ..] => self.body(),
            _ => Ok(T::default()),
        }
    }

    /// Like [`Call::body`], but requires a non-empty payload.
    ///
    /// # Errors
    /// If the payload is empty or malformed.
    pub fn required_body<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        self.require_body()?;
        self.body()
    }

    /// Requires a non-empty payload.
    ///
    /// # Errors
    /// If the payload is empty or `{}`.
    pub fn require_body(&self) -> Result<(), ApiError> {
        if self.is_body_empty() { Err(errors::BAD_REQUEST) } else { Ok(()) }
    }

    /// Whether the payload is empty, or an object without fields.
    fn is_body_empty(&self) -> bool {
        let payload = &self.request.payload;
        payload.is_empty()
            || json::parse(payload)
                .is_ok_and(|value| value.as_object().is_some_and(serde_json::Map::is_empty))
    }

    /// Requires an empty payload.
    ///
    /// # Errors
    /// If the payload is neither empty nor `{}`.
    pub fn no_body(&self) -> Result<(), ApiError> {
        match self.is_body_empty() {
            true => Ok(()),
            false => Err(errors::NOT_EMPTY_REQUEST),
        }
    }
}
