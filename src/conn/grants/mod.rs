//! Judges a message that no ordinary permission allows by its user's grants (`auth::grants`).
//!
//! ```text
//! mod.rs        the grant that each subject needs
//! filters.rs    the granted part of a filter
//! gets.rs       gets, stream information and lists
//! consumers.rs  creating consumers
//! streams.rs    configuring, purging and copying streams
//! asker.rs      what only JetStream knows: owners, subjects of sequences, names
//! memory.rs     what marks the consumers of a connection's user
//! ```
//!
//! The client's own server decides, since only it knows the user; JetStream knows nothing of grants. A body
//! that matters is sent on as it was understood, encoded anew, so that repeated keys or other capitals
//! cannot mean something else to the server that answers. What is not known here is refused.
//!
//! The match cache knows nothing of grants. A reader asks here only about a message that it would
//! otherwise refuse, so other users pay nothing. It pauses while `asker.rs` waits for JetStream;
//! the judging itself does no I/O. The guards then hold as for any message.
//!
//! A consumer outlasts its request, so each of its deliveries is checked too (`Checker::may_get_delivery`).

mod asker;
mod consumers;
mod filters;
mod gets;
mod memory;
mod streams;

pub(super) use asker::{Finding, is_missing};
pub use gets::{Listing, Search, Subjects};
pub(super) use memory::Memory;

use crate::auth::grants::Grants;
use crate::auth::permissions::Checker;
use crate::base::json::{self, Decoder};
use crate::base::limits::{MAX_CONFIG_SUBJECT, REFUSED_NAME_MAX};
use crate::base::long_step;
use crate::base::text::quote;
use crate::broker::Assets;
use crate::model::StreamConfig;
use crate::model::api::ApiRequest;
use crate::wire::{ack, subject};
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// The prefix of requests to the account's own JetStream.
pub(super) const API: &str = "$JS.API.";
/// Decoding a request of this many bytes is a long step.
const LONG_REQUEST: usize = 64 << 10;
const PULL_FIELDS: [&str; 10] = [
    "batch",
    "expires",
    "group",
    "id",
    "idle_heartbeat",
    "max_bytes",
    "min_ack_pending",
    "min_pending",
    "no_wait",
    "priority",
];

/// What becomes of a message that is not refused.
#[derive(Debug)]
pub enum Decision {
    /// It goes on as it is.
    Pass,
    /// This request goes on in its place.
    Send(Rewritten),
    /// That depends on what JetStream says.
    Ask(Question),
}

/// A request as it was checked.
#[derive(Debug)]
pub struct Rewritten {
    /// Its subject, if that differs from the client's.
    pub subject: Option<String>,
    /// Its body.
    pub body: Vec<u8>,
}

impl Decision {
    fn send(body: &impl serde::Serialize) -> Self {
        Self::Send(Rewritten { subject: None, body: json::compact(body) })
    }
}

/// What the server must find out for a request.
#[derive(Debug)]
pub enum Question {
    /// Whether a consumer is a temporary one of the user.
    Owner {
        /// Its stream.
        stream: String,
        /// Its name.
        name: String,
        /// The grant that the request needs otherwise, after `$CAN.`.
        verb: &'static str,
    },
    /// Which of the user's filters has the wanted message.
    Message(Search),
    /// The stored subjects within several filters.
    Subjects(Subjects),
    /// The streams or consumers that the user has grants for.
    List(Listing),
}

/// Why a message is refused, for its sender and the log.
#[derive(Debug, thiserror::Error)]
#[error("not granted: {0}")]
pub struct Refused(String);

/// Quotes the beginning of what a client wrote, so that it fits into a status line.
fn shown(text: &str) -> String {
    quote(&text.as_bytes()[..text.floor_char_boundary(REFUSED_NAME_MAX)])
}

impl Refused {
    pub(super) fn because(why: impl Into<String>) -> Self {
        Self(why.into())
    }

    /// The user lacks the grant of these tokens.
    fn needs(tokens: &[&str]) -> Self {
        Self(format!("this needs {}", shown(&format!("$CAN.{}", tokens.join(".")))))
    }

    fn unknown() -> Self {
        Self::because("grants do not know this request")
    }
}

type Judged = Result<Decision, Refused>;

fn require(is_granted: bool, grant: &[&str]) -> Result<(), Refused> {
    if is_granted { Ok(()) } else { Err(Refused::needs(grant)) }
}

/// A body without blanks around it. Some clients say in JSON that they have none.
fn content(body: &[u8]) -> &[u8] {
    match body.trim_ascii() {
        b"null" | b"[]" | b"\"\"" => b"",
        body => body,
    }
}

/// Reads a body with the API's decoder, which refuses unknown fields but for those in `also`.
fn decode<T: DeserializeOwned + Default>(
    body: &[u8],
    also: &'static [&'static str],
) -> Result<T, Refused> {
    let decoded = Decoder { strict: true, also, ..Decoder::default() }.decode(content(body));
    decoded.map_err(|e| Refused(format!("the body is not understood: {}", shown(&e.to_string()))))
}

/// Passes a request whose fields, if they are all `known`, cannot exceed its grant.
fn pass_with(known: &[&str], body: &[u8]) -> Judged {
    // A pull may be a bare number.
    let body = content(body);
    if body.iter().all(u8::is_ascii_digit) {
        return Ok(Decision::Pass);
    }
    let members = json::check(body).ok().and_then(|()| json::members(body));
    let members = members.ok_or_else(|| Refused::because("the body is no JSON object"))?;
    match members.iter().find(|(name, _)| !known.contains(&name.as_str())) {
        Some((name, _)) => Err(Refused(format!("grants do not know the field {}", shown(name)))),
        None => Ok(Decision::Pass),
    }
}

/// Whether grants have a say about messages to `to`, so that a refusal is answered.
pub(super) fn concerns(to: &[u8]) -> bool {
    is_put(to) || to.starts_with(b"$JS.")
}

/// Whether `to` is the subject of a key or an object.
pub(super) fn is_put(to: &[u8]) -> bool {
    to.starts_with(b"$KV.") || to.starts_with(b"$O.")
}

/// Whether a message to `published` reaches the account's own JetStream as `to`: unchanged, or without
/// the prefix of this server's domain.
pub(super) fn is_undiverted(published: &[u8], to: &[u8]) -> bool {
    let in_domain = || {
        let mut tokens = subject::tokens(published.strip_prefix(b"$JS.")?);
        tokens.nth(1).filter(|token| *token == b"API").and(tokens.rest())
    };
    published == to || in_domain() == Some(to.strip_prefix(API.as_bytes()).unwrap_or(to))
}

/// A user with grants.
#[derive(Clone, Copy)]
pub struct Holder<'a> {
    user: &'a Checker,
    grants: &'a Grants,
    /// The account's streams, if this server knows them and the decision may depend on them.
    assets: Option<&'a dyn Assets>,
}

impl<'a> Holder<'a> {
    /// `None` if the user has no grants.
    #[inline]
    pub fn of(user: &'a Checker) -> Option<Self> {
        Some(Self { user, grants: user.grants()?, assets: None })
    }

    /// The same user, for a request to the API.
    pub fn knowing(self, assets: Option<&'a dyn Assets>) -> Self {
        Self { assets, ..self }
    }

    fn config_of(self, stream: &str) -> Option<Arc<StreamConfig>> {
        self.assets?.stream_config(stream)
    }

    /// Refuses a message to `to` if a `deny` names that.
    pub(super) fn check_denials(self, to: &[u8]) -> Result<(), Refused> {
        match self.user.denies_publish(to) {
            true => Err(Refused::because("the user is denied publishing to this subject")),
            false => Ok(()),
        }
    }

    /// Judges a message with the header `block` to a key or an object. It allocates only to refuse.
    ///
    /// # Errors
    /// If no grant allows it.
    pub fn put(self, to: &[u8], block: &[u8]) -> Result<(), Refused> {
        if !self.grants.puts(to) {
            let to = String::from_utf8_lossy(to);
            return Err(match to.strip_prefix("$KV.") {
                Some(key) => Refused::needs(&["kv-write", key]),
                None => Refused::needs(&["object-write", to.split('.').nth(1).unwrap_or("*")]),
            });
        }
        long_step::count(block.len() / 256);
        // Any spelling counts that some server might take for such a header.
        for line in block.split(|byte| matches!(byte, b'\r' | b'\n')) {
            let after = |name: &str| {
                let (head, rest) = line.trim_ascii_start().split_at_checked(name.len())?;
                head.eq_ignore_ascii_case(name.as_bytes()).then(|| rest.trim_ascii())
            };
            let is_elsewhere = |other: &[u8]| !self.grants.puts(other);
            let what = if after("Nats-Stream-Source:").is_some() {
                "the position of a source"
            } else if after("Nats-Expected-Last-Subject-Sequence-Subject:")
                .is_some_and(is_elsewhere)
            {
                "an expectation about a key that the user may not write"
            } else {
                continue;
            };
            return Err(Refused(format!("a message to a bucket must not have {what}")));
        }
        Ok(())
    }

    /// Judges an ack or a flow control reply on a server of `domain`. It allocates nothing for a
    /// consumer that a grant names.
    ///
    /// # Errors
    /// If no grant allows it.
    pub fn ack(self, to: &[u8], domain: &str) -> Judged {
        let (of, stream, name) = ack::names(to).ok_or_else(Refused::unknown)?;
        if of.is_some_and(|of| of != if domain.is_empty() { b"_" } else { domain.as_bytes() }) {
            return Err(Refused::because("grants do not cover another domain"));
        }
        if self.grants.consumes(stream, name) {
            return Ok(Decision::Pass);
        }
        let text = |name| str::from_utf8(name).map_err(|_| Refused::unknown());
        self.if_temporary("consume", text(stream)?, text(name)?)
    }

    /// Judges any other message under `$JS.`. `creator` marks the user's temporary consumers.
    ///
    /// # Errors
    /// If no grant allows it.
    pub fn request(self, to: &[u8], body: &[u8], creator: &str) -> Judged {
        let to = str::from_utf8(to).ok().filter(|to| is_filter(to)).ok_or_else(Refused::unknown)?;
        long_step::count(1 + body.len() / 256);
        if let Some(to) = to.strip_prefix(API) {
            return long_step::run_if(body.len() > LONG_REQUEST, || self.api(to, body, creator));
        }
        match to.split('.').take(4).collect::<Vec<_>>()[..] {
            [_, "SNAPSHOT", "ACK", stream] => self.manage(stream).map(|()| Decision::Pass),
            [_, _, "API", _] => Err(Refused::because("grants do not cover another domain")),
            _ => Err(Refused::unknown()),
        }
    }

    /// `to` is the subject after [`API`].
    fn api(self, to: &str, body: &[u8], creator: &str) -> Judged {
        use ApiRequest as R;
        let (request, names) = ApiRequest::parse(to.as_bytes()).ok_or_else(Refused::unknown)?;
        // They are parts of a text, cut at dots.
        let [stream, name, filter] = [names.stream, names.consumer, names.filter]
            .map(|it| str::from_utf8(it).unwrap_or_default());
        let (grants, filter) = (self.grants, Some(filter).filter(|it| !it.is_empty()));
        let managed = |known| self.manage(stream).and_then(|()| pass_with(known, body));
        let owned = |known| {
            require(grants.owns(stream, name), &["own", stream, name])?;
            pass_with(known, body)
        };
        let or_temporary = |is_granted: bool, verb, known| {
            let passed = pass_with(known, body)?;
            if is_granted { Ok(passed) } else { self.if_temporary(verb, stream, name) }
        };
        let consumes = || grants.consumes(names.stream, names.consumer);
        match request {
            R::AccountInfo => {
                require(grants.has_streams(), &["info", "*"]).and_then(|()| pass_with(&[], body))
            }
            R::StreamNames => self.list(None, false, body),
            R::StreamList => self.list(None, true, body),
            R::StreamInfo => self.stream_info(stream, body),
            R::MessageGet => self.get(stream, body, false),
            R::DirectGet => match filter {
                None => self.get(stream, body, true),
                Some(last) => self.get_last(stream, last, body),
            },
            R::StreamCreate => self.configure(stream, body),
            R::StreamUpdate => self.manage(stream).and_then(|()| self.configure(stream, body)),
            R::StreamPurge => self.purge(stream, body),
            R::StreamSnapshot => self.snapshot(stream, body),
            R::StreamDelete => managed(&[]),
            R::MessageDelete => {
                let passed = managed(&["seq", "no_erase"])?;
                self.check_removal(stream).map(|()| passed)
            }
            R::StreamStepDown | R::ConsumerStepDown => managed(&["placement"]),
            R::ConsumerNames => self.list(Some(stream), false, body),
            R::ConsumerList => self.list(Some(stream), true, body),
            R::ConsumerCreate | R::DurableCreate => {
                self.create(stream, name, filter, body, creator)
            }
            R::ConsumerInfo => {
                or_temporary(consumes() || grants.shows_consumer(stream, name), "consume", &[])
            }
            R::Pull => or_temporary(consumes(), "consume", &PULL_FIELDS),
            R::ConsumerDelete => or_temporary(grants.owns(stream, name), "own", &[]),
            R::ConsumerPause => owned(&["pause_until"]),
            R::ConsumerReset => owned(&["seq"]),
            R::ConsumerUnpin => owned(&["group"]),
            R::ConsumerReplay => {
                self.check_replay(stream, name).and_then(|()| pass_with(&["seq"], body))
            }
            R::StreamRestore
            | R::StreamCancelMove
            | R::StreamPeerRemove
            | R::StreamPeerEvacuate
            | R::ConsumerPeerRemove
            | R::ConsumerPeerEvacuate => {
                Err(Refused::because("no grant allows restores or changes of peers"))
            }
        }
    }

    /// A manager has many ways to copy or rename messages. So if a `deny` hides a part of the stream,
    /// `manage` counts only as `read` and `own`.
    fn manage(self, stream: &str) -> Result<(), Refused> {
        require(self.grants.manages(stream), &["manage", stream])?;
        match self.is_hidden(stream, ">") {
            true => Err(Refused(format!(
                "the user is denied subscribing to a subject that {} may hold, so it cannot manage that stream",
                shown(stream)
            ))),
            false => Ok(()),
        }
    }

    /// Lets a reader use a consumer that no grant names, if it is a temporary one of its own.
    fn if_temporary(self, verb: &'static str, stream: &str, name: &str) -> Judged {
        let is_reader = self.grants.filters(stream).next().is_some();
        require(is_reader && is_name(stream) && is_name(name), &[verb, stream, name])?;
        Ok(Decision::Ask(Question::Owner { stream: stream.into(), name: name.into(), verb }))
    }
}

/// Whether a subject or a pattern is valid, and of a length that JetStream takes.
fn is_filter(text: &str) -> bool {
    text.len() <= 2 * MAX_CONFIG_SUBJECT && subject::is_valid_subject(text.as_bytes())
}

/// Whether the name of a stream or a consumer can be one token of the server's own request.
fn is_name(name: &str) -> bool {
    const LEN_MAX: usize = 255;
    name.len() <= LEN_MAX
        && !name.contains('.')
        && subject::is_valid_publish_subject(name.as_bytes())
}
