//! The guards for what a message tells JetStream to do: publish where its user is denied that.
//!
//! `allow` lists do not count for targets: they seldom name the subjects that consumers deliver to.

use super::replies::destinations;
use super::{Guarded, Refusal, Rule};
use crate::auth::permissions::Checker;
use crate::base::json::Decoder;
use crate::base::limits::{MAX_CONFIG_SUBJECT, RESPONDER_SEARCH_MAX};
use crate::base::long_step;
use crate::base::sorted::SortedMap;
use crate::broker::{Account, Assets};
use crate::config::accounts::{ImportKind, ImportedSubjects};
use crate::model::api::{ApiRequest, Names};
use crate::model::{RePublish, StreamConfig, StreamSource, SubjectTransformConfig};
use crate::wire::mqtt::topic::copies_of;
use crate::wire::parser::parse_size;
use crate::wire::transform::Transform;
use crate::wire::{mark, subject};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Prefixes of the requests that servers answer.
const APIS: [&[u8]; 3] = [b"$JS.", b"$JSC.", b"$SYS."];
/// Prefixes of key-value and object stores, which are streams wherever they are.
const BUCKETS: [&[u8]; 2] = [b"$KV.", b"$O."];
/// Prefixes of the deliver subjects that the servers behind a leaf node choose.
const OF_SERVERS: [&[u8]; 4] = [b"$JS.M.", b"$JS.S.", b"$MQTT.sub.", b"$MQTT.deliver."];
/// Decoding a request of this many bytes is a long step.
const LONG_REQUEST: usize = 64 << 10;
/// A stream whose origins have more subjects counts as having any.
const COPIED_SUBJECTS_MAX: usize = 256;

/// A message that a user has sent.
pub(crate) struct Sent<'a> {
    /// Its subject after mappings.
    pub to: &'a [u8],
    pub header_size: &'a [u8],
    /// The headers and the body.
    pub payload: &'a [u8],
    /// False if it is known that no service import takes it.
    pub may_be_relayed: bool,
}

impl Guarded<'_> {
    /// Why the user may not have JetStream do what the message says.
    #[inline(always)]
    pub(crate) fn check_orders(&self, user: &Checker, sent: &Sent<'_>) -> Option<Refusal> {
        user.has_denials().then(|| self.read_orders(user, sent))?
    }

    #[inline(never)]
    fn read_orders(&self, user: &Checker, sent: &Sent<'_>) -> Option<Refusal> {
        let header_len = parse_size(sent.header_size).unwrap_or(0);
        let target = self.denied_target(user, sent, sent.payload.get(header_len..)?)?;
        self.enforce(Rule::Target, &target)
    }

    /// A subject that the user is denied, and that the message tells JetStream to use.
    fn denied_target(&self, user: &Checker, sent: &Sent<'_>, body: &[u8]) -> Option<Vec<u8>> {
        let denied = self.denied_by_request(user, self.account, sent.to, body);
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
        let (request, names) = request_of(to)?;
        long_step::count(1 + body.len() / 256);
        // This server knows the streams and consumers of its own domain only.
        let assets = owner.assets().filter(|_| to.starts_with(b"$JS.API."));
        let targets = long_step::run_if(body.len() > LONG_REQUEST, || {
            let targets = targets(request, names, body, assets.as_deref());
            let is_denied = |target: &Vec<u8>| self.denied_in(user, owner, target).is_some();
            // Looking up what exists takes locks, and few requests need it.
            match assets.filter(|_| targets.iter().any(is_denied)) {
                Some(assets) => without(targets, &present_targets(request, names, &*assets)),
                None => targets,
            }
        });
        targets
            .iter()
            .find_map(|target| self.denied_in(user, owner, target))
            .map(|denied| if denied.len() > MAX_CONFIG_SUBJECT { to.to_vec() } else { denied })
    }

    /// The subject that the user is denied, if JetStream publishes to `target` in `owner`.
    fn denied_in(&self, user: &Checker, owner: &Account, target: &[u8]) -> Option<Vec<u8>> {
        // Each matching import would take a copy of it.
        if target.len() > MAX_CONFIG_SUBJECT {
            return Some(target.to_vec());
        }
        // A message on a user's path reaches that user's subscriptions to the subject behind it.
        let forms = std::iter::successors(Some(target), |it| mark::after_possible_path(it));
        let mut seen = forms.flat_map(|target| self.as_seen(owner, target.to_vec()));
        seen.find(|seen| self.is_denied(user, seen))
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
                || self.endpoint.mark().is_on_inbox(to)
        };
        if user.denies_publish_as_copy(pattern) {
            return true;
        }
        if subject::is_literal(pattern) {
            return user.denies_publish(pattern)
                && !is_inbox(pattern)
                && !self.is_private_inbox(user, pattern);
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

    /// Whether `to` is an inbox of the user although a `deny` names it, as one does that keeps users
    /// from forging each other's answers. A subject that the user may only read looks the same, but it
    /// has another name, and others listen there.
    fn is_private_inbox(&self, user: &Checker, to: &[u8]) -> bool {
        let is_alone =
            || user.has_private_inbox() && !self.account.has_other_listeners(to, self.endpoint);
        let is_served = || APIS.iter().any(|api| to.starts_with(api)) || self.is_stored(to);
        user.can_receive(to) && (subject::is_named_inbox(to) || is_alone()) && !is_served()
    }

    /// Whether a stream acknowledges messages to `to`, or may do so behind an import.
    fn is_stored(&self, to: &[u8]) -> bool {
        let subs = || self.account.sublist.matching(to);
        BUCKETS.iter().any(|bucket| to.starts_with(bucket))
            || subs().iter().any(|sub| sub.acknowledger(to).is_some())
            || self.ctx.hub.cluster_acknowledger(&self.account.name, to).is_some()
            || self.account.imports_service(to)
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
    mirror: Option<StreamSource>,
    sources: Vec<StreamSource>,
}

impl Stream {
    fn of(config: &StreamConfig) -> Self {
        Self {
            subjects: config.subjects.clone(),
            subject_transform: config.subject_transform.clone(),
            republish: config.republish.clone(),
            mirror: config.mirror.clone(),
            sources: config.sources.clone(),
        }
    }

    /// The patterns of what it republishes.
    fn targets(self, assets: Option<&dyn Assets>) -> Vec<Vec<u8>> {
        let Some(RePublish { mut src, mut dest, .. }) = self.republish.clone() else {
            return Vec::new();
        };
        if matches!((&*src, &*dest), ("" | ">", ">")) {
            match self.subject_transform {
                // If a transform covers all subjects, `>` to `>` means its destination.
                Some(transform) if self.subjects == [transform.src.as_str()] => {
                    (src, dest) = (transform.dest.clone(), transform.dest);
                }
                Some(_) => {}
                None => {
                    if let Some(copied) = assets.and_then(|assets| self.copied_subjects(assets)) {
                        return copied;
                    }
                }
            }
        }
        Vec::from_iter(Transform::new(&src, &dest).ok().flatten().map(|it| it.results()))
    }

    /// The subjects of a stream that only copies others, if their configurations tell those.
    fn copied_subjects(&self, assets: &dyn Assets) -> Option<Vec<Vec<u8>>> {
        let mut all = Vec::new();
        for source in self.mirror.iter().chain(&self.sources) {
            long_step::count(1);
            let is_plain = source.external.is_none() && source.subject_transforms.is_empty();
            let origin = assets.stream_config(&source.name).filter(|origin| {
                let copies = origin.mirror.is_some() || !origin.sources.is_empty();
                is_plain && !copies && origin.subject_transform.is_none()
            })?;
            if all.len() + origin.subjects.len() > COPIED_SUBJECTS_MAX {
                return None;
            }
            all.extend(origin.subjects.iter().map(|subject| subject.as_bytes().to_vec()));
        }
        Some(all).filter(|all| self.subjects.is_empty() && !all.is_empty())
    }
}

impl Consumer {
    /// The patterns of its deliveries and its dead letters.
    fn targets(self, names: Names<'_>) -> Vec<Vec<u8>> {
        let name = if names.consumer.is_empty() { b"*" } else { names.consumer };
        let letters = || [b"$DLQ", names.stream, name, b">"].join(&b'.');
        let letters = self.metadata.contains_key("ext.dead_letter").then(letters);
        given(self.deliver_subject).into_iter().chain(letters).collect()
    }
}

/// The patterns of what a stream republishes, whatever its origins store.
pub(crate) fn republished(config: &StreamConfig) -> Vec<Vec<u8>> {
    Stream::of(config).targets(None)
}

fn given(subject: String) -> Option<Vec<u8>> {
    (!subject.is_empty()).then(|| subject.into_bytes())
}

fn without(mut all: Vec<Vec<u8>>, present: &[Vec<u8>]) -> Vec<Vec<u8>> {
    all.retain(|target| !present.contains(target));
    all
}

/// Reads some fields of a request with the API's decoder. If that fails, it does so in the API too.
fn read<T: DeserializeOwned + Default>(body: &[u8]) -> T {
    Decoder::default().decode(body).unwrap_or_default()
}

/// The request that a subject of any domain's API makes.
pub(crate) fn request_of(to: &[u8]) -> Option<(ApiRequest, Names<'_>)> {
    let to = subject::split_return_path(to).map_or(to, |(_, to)| to);
    // The second token may name a domain.
    let api_at = if subject::tokens(to).nth(2) == Some(b"API") { 2 } else { 1 };
    let mut tokens = subject::tokens(to);
    tokens.nth(api_at)?;
    ApiRequest::parse(tokens.rest()?)
}

/// The patterns of the subjects that a request to the API has JetStream publish to. Mappings do not
/// apply to them.
fn targets(
    request: ApiRequest,
    names: Names<'_>,
    body: &[u8],
    assets: Option<&dyn Assets>,
) -> Vec<Vec<u8>> {
    use ApiRequest as R;
    match request {
        R::StreamCreate | R::StreamUpdate => read::<Stream>(body).targets(assets),
        R::StreamRestore => read::<Configured<Stream>>(body).config.targets(None),
        R::StreamSnapshot => Vec::from_iter(given(read::<Snapshot>(body).deliver_subject)),
        R::ConsumerCreate | R::DurableCreate => {
            read::<Configured<Consumer>>(body).config.targets(names)
        }
        // A replay publishes only what the stream has held. The others publish only their answers.
        R::AccountInfo
        | R::StreamNames
        | R::StreamList
        | R::StreamInfo
        | R::StreamPurge
        | R::StreamDelete
        | R::MessageGet
        | R::MessageDelete
        | R::DirectGet
        | R::ConsumerInfo
        | R::Pull
        | R::ConsumerDelete
        | R::ConsumerPause
        | R::ConsumerReset
        | R::ConsumerUnpin
        | R::ConsumerReplay
        | R::ConsumerNames
        | R::ConsumerList
        | R::StreamStepDown
        | R::ConsumerStepDown
        | R::StreamPeerRemove
        | R::StreamPeerEvacuate
        | R::StreamCancelMove
        | R::ConsumerPeerRemove
        | R::ConsumerPeerEvacuate => Vec::new(),
    }
}

/// The targets that the stream or consumer has already, which a request declares or updates.
fn present_targets(request: ApiRequest, names: Names<'_>, assets: &dyn Assets) -> Vec<Vec<u8>> {
    use ApiRequest::{ConsumerCreate, DurableCreate, StreamCreate, StreamUpdate};
    let [stream, name] = [names.stream, names.consumer].map(String::from_utf8_lossy);
    let present = if matches!(request, StreamCreate | StreamUpdate) {
        assets.stream_config(&stream).map(|it| Stream::of(&it).targets(Some(assets)))
    } else if matches!(request, ConsumerCreate | DurableCreate) {
        assets.consumer_config(&stream, &name).map(|config| {
            let deliver_subject = config.deliver_subject.clone();
            let metadata = config.metadata.iter().map(|(key, _)| (key.clone(), String::new()));
            Consumer { deliver_subject, metadata: metadata.collect() }.targets(names)
        })
    } else {
        None
    };
    present.unwrap_or_default()
}
