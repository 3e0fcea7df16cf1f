//! Keeps a client or a leaf node from telling JetStream to publish where its user is denied that.
//!
//! Only the connection's own server knows the user, so it reads the request before it leaves.
//! `allow` lists do not count: they seldom name the subjects that consumers deliver to.
//! docs/security.md, "Subjects that JetStream publishes to", has the rules.

use super::replies::{APIS, Requester, destinations};
use crate::auth::permissions::Checker;
use crate::base::limits::{MAX_CONFIG_SUBJECT, RESPONDER_SEARCH_MAX};
use crate::base::long_step;
use crate::base::sorted::SortedMap;
use crate::broker::Account;
use crate::config::accounts::{ImportKind, ImportedSubjects};
use crate::model::{RePublish, SubjectTransformConfig};
use crate::wire::json::Decoder;
use crate::wire::mqtt::topic::copies_of;
use crate::wire::parser::parse_size;
use crate::wire::transform::Transform;
use crate::wire::{headers, subject};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Prefixes of the deliver subjects that the servers behind a leaf node choose.
const OF_SERVERS: [&[u8]; 4] = [b"$JS.M.", b"$JS.S.", b"$MQTT.sub.", b"$MQTT.deliver."];
/// Decoding a request of this many bytes is a long step.
const LONG_REQUEST: usize = 64 << 10;

/// A message that a user has sent.
pub(super) struct Sent<'a> {
    /// Its subject after mappings.
    pub to: &'a [u8],
    pub header_size: &'a [u8],
    /// The headers and the body.
    pub payload: &'a [u8],
    /// False if it is known that no service import takes it.
    pub may_be_relayed: bool,
}

impl Requester<'_> {
    /// A subject that the user is denied, and that the message tells JetStream to use.
    #[inline(never)]
    pub(super) fn denied_target(&self, user: &Checker, sent: &Sent<'_>) -> Option<Vec<u8>> {
        let header_len = parse_size(sent.header_size).unwrap_or(0);
        let (block, body) = sent.payload.split_at_checked(header_len)?;
        let denied = self
            .denied_by_schedule(user, sent.to, block)
            .or_else(|| self.denied_by_request(user, self.account, sent.to, body));
        if denied.is_some() || !sent.may_be_relayed {
            return denied;
        }
        let (mut left, mut followed) = (self.account.relayed_to(sent.to), Vec::new());
        while let Some((exporter, target)) = left.pop() {
            for to in destinations(&exporter, &target).unwrap_or_else(|| vec![target]) {
                long_step::count(1);
                let step = (exporter.id, to.clone());
                if followed.contains(&step) {
                    continue;
                } else if followed.len().max(left.len()) >= RESPONDER_SEARCH_MAX {
                    return Some(sent.to.to_vec());
                }
                followed.push(step);
                if let Some(denied) = self.denied_by_request(user, &exporter, &to, body) {
                    return Some(denied);
                }
                left.extend(exporter.relayed_to(&to));
            }
        }
        None
    }

    fn denied_by_schedule(&self, user: &Checker, to: &[u8], block: &[u8]) -> Option<Vec<u8>> {
        if block.is_empty() {
            return None;
        }
        // An import may cut a line at a bare line end.
        let named = |key| headers::value(block, key)?.split(u8::is_ascii_whitespace).next();
        let target = named(b"Nats-Schedule-Target")?;
        let is_leaf = self.endpoint.kind.is_server();
        if user.denies_publish(target) || user.denies_publish_by_mqtt(target) {
            // A leaf node also delivers stored schedules to consumers and mirrors.
            return (!is_leaf || self.is_stored(to)).then(|| target.to_vec());
        }
        let is_hidden = |subject| user.denies_delivery(subject, None);
        let source = named(b"Nats-Schedule-Source")?;
        (!is_leaf && is_hidden(source) && !is_hidden(target)).then(|| target.to_vec())
    }

    /// Checks a request to the API of `owner`.
    fn denied_by_request(
        &self,
        user: &Checker,
        owner: &Account,
        to: &[u8],
        body: &[u8],
    ) -> Option<Vec<u8>> {
        if !subject::is_api_request(to) {
            return None;
        }
        long_step::count(1 + body.len() / 256);
        let targets = long_step::run_if(body.len() > LONG_REQUEST, || targets(to, body));
        // Each matching import would take a copy of it.
        if targets.iter().any(|target| target.len() > MAX_CONFIG_SUBJECT) {
            return Some(to.to_vec());
        }
        let mut seen = targets.into_iter().flat_map(|target| self.as_seen(owner, target));
        seen.find(|target| self.is_denied(user, target))
    }

    /// The subjects of the user's account that messages to `pattern` in `owner` arrive on.
    fn as_seen(&self, owner: &Account, pattern: Vec<u8>) -> Vec<Vec<u8>> {
        if owner.id == self.account.id {
            return vec![pattern];
        }
        let imports = self.account.imports();
        let streams = imports.iter().filter(|import| {
            import.account == owner.name && matches!(import.kind, ImportKind::Stream { .. })
        });
        let seen = streams.filter_map(|import| {
            let common = subject::intersection(&pattern, import.subject.as_bytes())?;
            ImportedSubjects::new(import).ok()?.seen(&common)
        });
        seen.collect()
    }

    /// Whether a `deny` names any subject of `pattern`, other than an inbox of the user.
    fn is_denied(&self, user: &Checker, pattern: &[u8]) -> bool {
        let is_inbox = |to: &[u8]| {
            // A mirror or source puts `M.<id>` or `S.<id>` after its `external.deliver`.
            let is_of_source = subject::is_literal(to)
                && matches!(to.rsplit(|byte| *byte == b'.').nth(1), Some(b"M" | b"S"));
            let is_of_server = is_of_source || OF_SERVERS.iter().any(|own| to.starts_with(own));
            (to.starts_with(b"_") || is_of_server && self.endpoint.kind.is_server())
                && user.can_subscribe(to, None)
        };
        if user.denies_publish_by_mqtt(pattern) {
            return true;
        }
        if subject::is_literal(pattern) {
            return user.denies_publish(pattern) && !is_inbox(pattern);
        }
        // Many users are denied parts of an API, and many mirrors republish to `>`. What the server
        // republishes is never a request.
        let is_open = matches!(subject::tokens(pattern).next(), Some(b"*" | b">"));
        let denials = user.listed().publish.iter().flat_map(|side| &side.deny);
        denials.map(|denied| denied.trim().to_owned()).any(|denied| {
            let is_api = APIS.iter().any(|api| denied.as_bytes().starts_with(api));
            let common = |denied: &String| subject::intersection(pattern, denied.as_bytes());
            match common(&denied) {
                _ if is_open && is_api => false,
                Some(common) => !is_inbox(&common),
                None => !is_open && copies_of(&[denied]).iter().any(|copy| common(copy).is_some()),
            }
        })
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Configured<T: Default> {
    config: T,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Snapshot {
    deliver_subject: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Consumer {
    deliver_subject: String,
    metadata: SortedMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stream {
    subjects: Vec<String>,
    subject_transform: Option<SubjectTransformConfig>,
    republish: Option<RePublish>,
}

impl Stream {
    fn target(self) -> Option<Vec<u8>> {
        let RePublish { mut src, mut dest, .. } = self.republish?;
        // If a transform covers all subjects, `>` to `>` means its destination.
        if let Some(transform) = self.subject_transform
            && matches!((&*src, &*dest), ("" | ">", ">"))
            && self.subjects == [transform.src]
        {
            (src, dest) = (transform.dest.clone(), transform.dest);
        }
        Some(Transform::new(&src, &dest).ok()??.results())
    }
}

/// Reads some fields of a request with the API's decoder. If that fails, it does so in the API too.
fn read<T: DeserializeOwned + Default>(body: &[u8]) -> T {
    Decoder::default().decode(body).unwrap_or_default()
}

/// The patterns of the subjects that a request to the API has JetStream publish to. Mappings do not
/// apply to them.
fn targets(to: &[u8], body: &[u8]) -> Vec<Vec<u8>> {
    // The second token may name a domain.
    let start = if subject::tokens(to).nth(2) == Some(b"API") { 3 } else { 2 };
    let mut tokens = subject::tokens(to).skip(start);
    let given = |subject: String| (!subject.is_empty()).then(|| subject.into_bytes());
    match [(); 5].map(|()| tokens.next().unwrap_or(b"*")) {
        [b"STREAM", b"CREATE" | b"UPDATE", ..] => Vec::from_iter(read::<Stream>(body).target()),
        [b"STREAM", b"RESTORE", ..] => {
            Vec::from_iter(read::<Configured<Stream>>(body).config.target())
        }
        [b"STREAM", b"SNAPSHOT", ..] => {
            Vec::from_iter(given(read::<Snapshot>(body).deliver_subject))
        }
        [b"CONSUMER", b"CREATE", stream, name, _]
        | [b"CONSUMER", b"DURABLE", b"CREATE", stream, name] => {
            let Consumer { deliver_subject, metadata } = read::<Configured<_>>(body).config;
            let letters = || [b"$DLQ", stream, name, b">"].join(&b'.');
            let letters = metadata.contains_key("ext.dead_letter").then(letters);
            given(deliver_subject).into_iter().chain(letters).collect()
        }
        _ => Vec::new(),
    }
}
