//! Responses to API requests, and their audit advisories.

use super::account::AccountContext;
use super::request::ApiLane;
use super::requester::Requester;
use crate::base::{Mono, json};
use crate::broker::{Post, Posts, service};
use crate::jetstream::errors::ApiError;
use crate::jetstream::events::{self, AdvisoryClient, ApiAudit};
use crate::wire::headers;
use serde::Serialize;
use serde_json::value::RawValue;

/// The prefix of the API's subjects.
pub(in crate::jetstream) const PREFIX: &[u8] = b"$JS.API.";

/// The response's fields as a JSON object, or an error.
pub type Answer = Result<Vec<u8>, ApiError>;

pub const RESET: &str = "consumer_reset";

/// The extra fields that upstream includes in error responses, by response type.
const WITH_ERRORS: &[(&str, &str)] = &[
    ("stream_info", r#","total":0,"offset":0,"limit":0"#),
    ("stream_names", r#","total":0,"offset":0,"limit":0,"streams":null"#),
    ("stream_list", r#","total":0,"offset":0,"limit":0,"streams":[]"#),
    ("stream_purge", r#","purged":0"#),
    ("stream_restore", r#","deliver_subject":"""#),
    ("consumer_names", r#","total":0,"offset":0,"limit":0,"consumers":[]"#),
    ("consumer_list", r#","total":0,"offset":0,"limit":0,"consumers":[]"#),
    ("consumer_pause", r#","paused":false,"pause_until":"0001-01-01T00:00:00Z""#),
    (RESET, r#","reset_seq":0"#),
];

/// The parts of a request that its response and audit advisory need.
#[derive(Clone, Copy, Debug)]
pub struct RequestParts<'a> {
    pub subject: &'a [u8],
    pub reply: &'a [u8],
    pub payload: &'a [u8],
    pub client: &'a Option<AdvisoryClient>,
    /// The request came through the system account.
    pub relayed: bool,
    pub headers: &'a [u8],
}

/// A request whose response is deferred until the cluster has applied the change.
#[derive(Clone, Debug)]
pub struct DeferredResponse {
    subject: String,
    reply: String,
    client: Option<AdvisoryClient>,
    /// Header block of the answer.
    headers: Vec<u8>,
}

impl DeferredResponse {
    /// Rebuilds the request from the fields kept in an assignment or log entry.
    pub fn new(subject: &str, reply: &str, client: Option<&Requester>) -> Self {
        let client = client.map(|client| AdvisoryClient::Elsewhere(client.for_advisory()));
        Self { subject: subject.to_owned(), reply: reply.to_owned(), client, headers: Vec::new() }
    }

    /// Adds a header to the answer.
    pub fn answer_with(&mut self, key: &str, value: &str) {
        headers::append(&mut self.headers, key.as_bytes(), value.as_bytes());
    }

    /// Adds the answer to `posts`.
    pub fn post(&self, account: &AccountContext, kind: &str, answer: Answer, posts: &mut Posts) {
        account.requests.count(answer.is_err());
        self.add(account, &envelope(kind, answer), posts);
    }

    fn parts(&self) -> RequestParts<'_> {
        RequestParts {
            subject: self.subject.as_bytes(),
            reply: self.reply.as_bytes(),
            payload: b"",
            client: &self.client,
            relayed: true,
            headers: &self.headers,
        }
    }

    fn add(&self, account: &AccountContext, text: &[u8], posts: &mut Posts) {
        self.add_answer(account, text, posts);
        audit(account, &self.parts(), text, posts);
    }

    fn add_answer(&self, account: &AccountContext, text: &[u8], posts: &mut Posts) {
        let asked = self.parts();
        time_response(account, asked.subject, account.ctx.latencies.arrivals.take(asked.reply));
        answer(account, &asked, text, posts);
    }

    /// Like [`DeferredResponse::send`], but sends only the audit advisory, which so keeps its place
    /// among the others. The result sends the answer.
    pub fn audit_now(
        self,
        account: &AccountContext,
        kind: &str,
        answer: Answer,
    ) -> impl FnOnce(&AccountContext) + use<> {
        let (failed, text) = (answer.is_err(), envelope(kind, answer));
        if !self.reply.is_empty() {
            account.requests.count(failed);
            service::publish(&account.ctx.hub, account.endpoint(), |posts| {
                audit(account, &self.parts(), &text, posts)
            });
        }
        move |account| {
            service::publish(&account.ctx.hub, account.endpoint(), |posts| {
                self.add_answer(account, &text, posts)
            });
        }
    }

    /// Sends the answer. Not to be called from within a delivery.
    pub fn send(&self, account: &AccountContext, kind: &str, answer: Answer) {
        let failed = answer.is_err();
        self.pass_on(account, &envelope(kind, answer), failed);
    }

    /// Sends an already encoded response. Do not call it from within a delivery.
    pub fn pass_on(&self, account: &AccountContext, text: &[u8], failed: bool) {
        if !self.reply.is_empty() {
            account.requests.count(failed);
            service::publish(&account.ctx.hub, account.endpoint(), |posts| {
                self.add(account, text, posts);
            });
        }
    }
}

/// Adds a response and its audit advisory to `posts`.
pub fn post(account: &AccountContext, asked: &RequestParts<'_>, text: &[u8], posts: &mut Posts) {
    answer(account, asked, text, posts);
    audit(account, asked, text, posts);
}

/// Adds a response to `posts`.
pub fn answer(account: &AccountContext, asked: &RequestParts<'_>, text: &[u8], posts: &mut Posts) {
    let system = account.ctx.system.as_ref().filter(|_| asked.relayed);
    if !asked.reply.is_empty() {
        posts.post(&Post {
            account: system.unwrap_or(&account.account),
            to: asked.reply,
            subject: asked.reply,
            reply: b"",
            headers: asked.headers,
            payload: text,
        });
    }
}

/// Publishes the audit advisory of a request and its response.
fn audit(account: &AccountContext, asked: &RequestParts<'_>, answer: &[u8], posts: &mut Posts) {
    let event = ApiAudit {
        server: &account.ctx.identity.name,
        client: asked.client,
        subject: &String::from_utf8_lossy(asked.subject),
        request: &String::from_utf8_lossy(asked.payload),
        response: &String::from_utf8_lossy(answer),
    };
    events::publish(&account.ctx, &account.account, posts, &event);
}

/// Records how long a request has waited for its response, if it is known when it was `queued`.
pub fn time_response(account: &AccountContext, subject: &[u8], queued: Option<Mono>) {
    let (Some(queued), ctx) = (queued, &account.ctx) else { return };
    let histogram = match ApiLane::of(subject.strip_prefix(PREFIX).unwrap_or_default()) {
        ApiLane::Info => &ctx.latencies.api_info,
        ApiLane::Change => &ctx.latencies.api_change,
    };
    histogram.record(ctx.hub.env.clock().now().since(queued), 1);
}

/// The complete JSON response of type `kind`.
pub(in crate::jetstream) fn encode(kind: &str, answer: Answer) -> Box<RawValue> {
    let text = String::from_utf8_lossy(&envelope(kind, answer)).into_owned();
    RawValue::from_string(text).expect("answers are JSON")
}

/// Encodes a response with its `type` field first.
pub fn envelope(kind: &str, answer: Answer) -> Vec<u8> {
    #[derive(Serialize)]
    struct Refusal {
        error: ApiError,
    }
    let mut text = format!("{{\"type\":\"io.nats.jetstream.api.v1.{kind}_response\"").into_bytes();
    let (fields, more) = match answer {
        Ok(fields) => (fields, ""),
        Err(error) => {
            let more = WITH_ERRORS.iter().find(|(of, _)| *of == kind);
            (json::compact(&Refusal { error }), more.map_or("", |(_, more)| more))
        }
    };
    if fields.len() > 2 {
        text.push(b',');
    }
    text.extend_from_slice(&fields[1..fields.len() - 1]);
    text.extend_from_slice(more.as_bytes());
    text.push(b'}');
    text
}

/// The answer `{"success":true}`.
pub fn success() -> Answer {
    Ok(b"{\"success\":true}".to_vec())
}
