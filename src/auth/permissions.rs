//! Compiles [`Permissions`], so that they can be checked for every message.
//!
//! A denial takes precedence. A subscription with wildcards is allowed if an allowed subject covers
//! it and no denied subject does. A denied subject may lie *within* it; delivery then filters its
//! messages ([`Checker::needs_delivery_filter`]). A subject with a user's path counts as the subject
//! behind that. Go: `client.go setPermissions canSubscribe
//! pubAllowed checkDenySub`.

use super::grants::{self, Grants, is_grant};
use super::subject_set::{QueueMatch, Star, SubjectSet};
use super::users::{Permissions, ResponsePermission, SubjectPermission};
use crate::base::long_step;
use crate::base::tally::Reservation;
use crate::base::text::quote;
use crate::model::api::ApiRequest;
use crate::wire::mqtt::topic::{CARRIERS, Carried, carried, stored_will};
use crate::wire::{ack, mark, subject};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Default number of responses per request.
const RESPONSES_MAX_DEFAULT: i32 = 1;
/// Default time for a response.
const RESPONSES_EXPIRE_DEFAULT: Duration = Duration::from_secs(2 * 60);

/// Allocates server-unique IDs for compiled permissions, for use as cache keys.
#[derive(Clone, Debug, Default)]
pub struct CheckerIds(Arc<AtomicU64>);

impl CheckerIds {
    fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// An invalid entry in a permission list. The texts are upstream's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{list}: {problem}")]
pub struct PermissionError {
    /// `publish allow`, `publish deny`, `subscribe allow` or `subscribe deny`.
    pub list: &'static str,
    /// The entry, and what is wrong with it.
    pub problem: String,
}

/// Compiled permissions, which are immutable and fast to check.
#[derive(Debug)]
pub struct Checker {
    id: u64,
    publish: Lists,
    subscribe: Lists,
    /// The denied subjects for subscriptions, to find subscriptions whose messages must be
    /// filtered.
    subscribe_denied: Vec<Box<[u8]>>,
    responses: Option<ResponsePermission>,
    /// The `$CAN.` entries, which are in none of the lists above.
    grants: Option<Box<Grants>>,
    /// See [`Checker::has_private_inbox`].
    has_private_inbox: bool,
    /// Whether an ordinary entry may allow subscribing to an inbox. This saves most requests a search.
    lists_inboxes: bool,
    /// The same for publishing.
    publishes_to_inboxes: bool,
    /// The permissions as configured.
    listed: Permissions,
    /// Its part of an account's budget, if it counts against one.
    _charge: Option<Reservation>,
}

#[derive(Debug, Default)]
struct Lists {
    /// `None` allows everything.
    allow: Option<SubjectSet>,
    /// `None` denies nothing.
    deny: Option<SubjectSet>,
}

impl Lists {
    /// Whether MQTT or a dead letter passes on messages under `subject` whose own subject is denied.
    fn denies_carried(&self, mut subject: &[u8], counts_any: bool) -> bool {
        /// The dead letter of a retained birth certificate has three prefixes.
        const PREFIXES_MAX: usize = 3;
        let Some(deny) = &self.deny else { return false };
        for _ in 0..PREFIXES_MAX {
            subject = mark::bare(subject);
            match carried(subject).or_else(|| subject::of_letter(subject).map(Carried::Of)) {
                None => break,
                Some(Carried::Of(own))
                    if !deny.matches_plain(mark::bare(own), Star::CoversRest) =>
                {
                    subject = own
                }
                Some(Carried::Of(_)) => return true,
                Some(Carried::Any) => return counts_any,
            }
        }
        false
    }
}

impl Checker {
    /// Compiles `permissions`. Fails if any entry or grant is invalid, because silently ignoring a
    /// denial would be a security hole.
    pub fn compile(permissions: &Permissions, ids: &CheckerIds) -> Result<Self, PermissionError> {
        let responses = permissions.response.map(with_defaults);
        let none = SubjectPermission::default();
        let publish = permissions.publish.as_ref().unwrap_or(&none);
        let subscribe = permissions.subscribe.as_ref().unwrap_or(&none);
        let grants = compile_grants(publish, subscribe)?;
        let names_inboxes = |entries: &[String]| {
            let mut subjects = entries.iter().filter_map(|entry| entry.split_whitespace().next());
            subjects.any(|subject| subject::collide(subject.as_bytes(), b"_INBOX.>"))
        };
        let publishes_to_inboxes = publish.allow.as_deref().is_none_or(names_inboxes);
        let publish = Lists {
            allow: match &publish.allow {
                Some(allow) => {
                    let implied = grants.iter().map(|_| grants::USER_INFO.to_owned());
                    let allow = Vec::from_iter(allow.iter().cloned().chain(implied));
                    Some(compile_list(&allow, "publish allow", Queues::Refused)?)
                }
                // A user that may respond to requests may publish nothing else, unless it is
                // listed.
                None if responses.is_some() => Some(SubjectSet::default()),
                None => None,
            },
            deny: compile_denials(&publish.deny, "publish deny", Queues::Refused)?,
        };
        let allow = subscribe.allow.as_deref().unwrap_or_default();
        let subscribe_denied = subscribe.deny.iter().filter_map(|entry| {
            entry.split_whitespace().next().map(|subject| subject.as_bytes().into())
        });
        Ok(Self {
            id: ids.next(),
            _charge: None,
            publish,
            subscribe_denied: subscribe_denied.collect(),
            subscribe: Lists {
                // As upstream, an empty list allows everything here, but not for publishing.
                // With grants it allows only their inboxes.
                allow: match allow.is_empty() && grants.is_none() {
                    true => None,
                    false => Some(compile_list(allow, "subscribe allow", Queues::Allowed)?),
                },
                deny: compile_denials(&subscribe.deny, "subscribe deny", Queues::Allowed)?,
            },
            responses,
            has_private_inbox: !allow.is_empty()
                && !allow.iter().any(|entry| entry.starts_with(['_', '>']))
                && !grants.as_ref().is_some_and(Grants::has_inbox),
            lists_inboxes: names_inboxes(allow),
            publishes_to_inboxes,
            grants: grants.map(Box::new),
            listed: permissions.clone(),
        })
    }

    /// Keeps `charge` for as long as the checker lives.
    pub(crate) fn holding(self, charge: Option<Reservation>) -> Self {
        Self { _charge: charge, ..self }
    }

    /// The permissions as they were configured, without defaults.
    pub fn listed(&self) -> &Permissions {
        &self.listed
    }

    /// The server-unique ID of these permissions.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The permission to respond to requests, with defaults.
    pub fn responses(&self) -> Option<ResponsePermission> {
        self.responses
    }

    /// The user's grants, if it has any.
    #[inline]
    pub fn grants(&self) -> Option<&Grants> {
        self.grants.as_deref()
    }

    /// Whether the user has `$CAN.inbox`.
    #[inline]
    pub(crate) fn has_inboxes(&self) -> bool {
        self.grants().is_some_and(Grants::has_inbox)
    }

    /// Whether `subject` is an inbox that only `$CAN.inbox` allows, so that it needs the user's mark. No
    /// other check counts that grant, since it gives no right to the subject as it is written.
    #[inline]
    pub(crate) fn has_inbox(&self, subject: &[u8]) -> bool {
        self.grants().is_some_and(|grants| grants.is_inbox(subject))
            && !(self.lists_inboxes && self.is_listed(subject))
    }

    /// False if the user may publish to no inbox.
    pub(crate) fn publishes_to_inboxes(&self) -> bool {
        self.publishes_to_inboxes
    }

    /// Whether a `deny` for subscribing may name a subject of `filter`, or one whose copy it matches.
    pub(crate) fn hides_some_of(&self, filter: &[u8]) -> bool {
        match subject::has_wildcard(filter) {
            true => self.needs_delivery_filter(filter, None),
            false => self.denies_subscribe(filter, None) || self.denies_delivery_as_copy(filter),
        }
    }

    /// Whether a subscription to `to`, or the user's path, may get a consumer's delivery, which has the
    /// reply subject `ack` and is stored under `subject`. This concerns the subscriptions where a user with
    /// grants can have deliveries sent. On others they are an ordinary permission.
    pub(crate) fn may_get_delivery(&self, to: &[u8], ack: &[u8], subject: &[u8]) -> bool {
        let Some((_, stream, consumer)) = ack::names(ack) else { return true };
        let is_denied = self.subscribe.deny.is_some()
            && (self.denies_subscribe(subject, None) || self.denies_delivery_as_copy(subject));
        let is_own_target = || {
            to.starts_with(b"_")
                || subject::is_named_inbox(to)
                || subject::is_literal(to) && self.can_publish(to)
        };
        self.grants().is_some_and(|it| it.delivers(stream, consumer, subject, is_denied))
            || !is_own_target()
            // An ack can ask for the next message.
            || self.can_publish(ack)
            || self.lists_request_for(stream, consumer)
    }

    /// Whether an ordinary entry allows pulling from a consumer, or creating it. The prefix of the API
    /// does not count, since a delivery may not tell its domain or account.
    fn lists_request_for(&self, stream: &[u8], consumer: &[u8]) -> bool {
        use ApiRequest::{ConsumerCreate, DurableCreate, Pull};
        let requests: [(ApiRequest, &[&[u8]]); 5] = [
            (Pull, &[stream, consumer]),
            (DurableCreate, &[stream, consumer]),
            (ConsumerCreate, &[stream]),
            (ConsumerCreate, &[stream, consumer]),
            (ConsumerCreate, &[stream, consumer, b">"]),
        ];
        let requests = requests
            .map(|(request, names)| [request.words().as_bytes(), &names.join(&b'.')].join(&b'.'));
        let entries = self.listed.publish.iter().flat_map(|side| side.allow.iter().flatten());
        let entries = entries.inspect(|_| long_step::count(1)).filter(|entry| !is_grant(entry));
        let mut of_api = entries.filter_map(|entry| Some(entry.trim().split_once(".API.")?.1));
        of_api.any(|entry| requests.iter().any(|it| subject::collide(entry.as_bytes(), it)))
    }

    /// Whether publishing to `subject` is allowed, apart from responses to requests and from grants.
    pub fn can_publish(&self, subject: &[u8]) -> bool {
        let subject = mark::bare(subject);
        let allowed = match &self.publish.allow {
            Some(allow) => allow.matches_plain(subject, Star::CoversToken),
            None => true,
        };
        allowed && !self.denies_publish(subject)
    }

    /// Whether there is any subject that the user may not publish to.
    pub fn restricts_publishing(&self) -> bool {
        self.publish.allow.is_some() || self.publish.deny.is_some()
    }

    /// Whether there is any subject that the user may not subscribe to.
    pub(crate) fn restricts_subscribing(&self) -> bool {
        self.subscribe.allow.is_some() || self.subscribe.deny.is_some()
    }

    /// Whether the user has a `deny` list.
    #[inline]
    pub(crate) fn has_denials(&self) -> bool {
        self.publish.deny.is_some() || self.subscribe.deny.is_some()
    }

    /// Whether publishing to `subject` is explicitly denied. Some kinds of connections need certain
    /// subjects to work, and only this is checked for them.
    pub fn denies_publish(&self, subject: &[u8]) -> bool {
        let denies = |deny: &SubjectSet| deny.matches_plain(mark::bare(subject), Star::CoversRest);
        self.publish.deny.as_ref().is_some_and(denies)
    }

    /// Whether `subject` is that of a denied one's copy for MQTT subscribers, or of its dead letter.
    /// This does not apply to servers, which store the messages of their own clients there.
    pub fn denies_publish_as_copy(&self, subject: &[u8]) -> bool {
        self.publish.denies_carried(subject, true)
            || stored_will(subject).is_some_and(|own| !self.can_publish(own))
    }

    /// Whether `subject` names the copy of a denied one. Unlike a client, a server may send the
    /// records that do not name their topic.
    pub(crate) fn denies_copy(&self, subject: &[u8]) -> bool {
        self.publish.denies_carried(subject, false)
    }

    /// Whether a client may publish to `subject`, or have the server do so.
    pub(crate) fn lets_client_publish(&self, subject: &[u8]) -> bool {
        self.can_publish(subject) && !self.denies_publish_as_copy(subject)
    }

    /// Whether a message on `subject` would show a client one to a denied subject; see
    /// [`Checker::denies_publish_as_copy`].
    pub fn denies_delivery_as_copy(&self, subject: &[u8]) -> bool {
        self.subscribe.denies_carried(subject, true)
    }

    /// Whether the user may get messages on the literal `subject`, if only in a queue group.
    pub(crate) fn can_receive(&self, subject: &[u8]) -> bool {
        self.is_listed(subject) && !self.denies_subscribe(subject, None)
    }

    fn is_listed(&self, subject: &[u8]) -> bool {
        self.subscribe.allow.as_ref().is_none_or(|allow| {
            allow.matches_plain(subject, Star::CoversToken)
                || allow.match_queue(subject, b"", Star::CoversToken) != QueueMatch::NoEntry
        })
    }

    /// Whether its inboxes are among the subjects that it is listed for, since none of those has the
    /// usual `_` in front.
    pub(crate) fn has_private_inbox(&self) -> bool {
        self.has_private_inbox
    }

    /// Whether the user may publish to all subjects of `pattern`.
    pub(crate) fn can_publish_all(&self, pattern: &[u8]) -> bool {
        self.can_publish(pattern) && !self.denies_some_of(pattern)
    }

    /// Whether a `deny` for publishing names any subject of `pattern`.
    pub(crate) fn denies_some_of(&self, pattern: &[u8]) -> bool {
        let mut denials = self.listed.publish.iter().flat_map(|side| &side.deny);
        denials.any(|denied| subject::collide(denied.trim().as_bytes(), pattern))
    }

    /// Whether subscribing to `subject` is allowed, as a member of `queue` if given.
    pub fn can_subscribe(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        let subject = mark::bare(subject);
        let allowed = match &self.subscribe.allow {
            Some(allow) => {
                let listed = |star| match queue {
                    Some(queue) => allow.match_queue(subject, queue, star),
                    None => QueueMatch::NoEntry,
                };
                match (listed(Star::CoversToken), listed(Star::CoversRest)) {
                    (QueueMatch::Listed, _) => true,
                    // Queue groups that are listed for a part of the subject restrict the whole
                    // subscription.
                    (QueueMatch::Unlisted, _) | (_, QueueMatch::Unlisted) => false,
                    _ => allow.matches_plain(subject, Star::CoversToken),
                }
            }
            None => true,
        };
        allowed && !self.denies_subscribe(subject, queue)
    }

    /// Whether subscribing to `subject` is explicitly denied.
    pub fn denies_subscribe(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        self.subscribe.deny.as_ref().is_some_and(|deny| {
            let subject = mark::bare(subject);
            deny.matches_plain(subject, Star::CoversRest)
                || queue.is_some_and(|q| {
                    deny.match_queue(subject, q, Star::CoversRest) == QueueMatch::Listed
                })
        })
    }

    /// Whether an allowed subscription may match denied subjects. [`Checker::denies_delivery`] must
    /// then be checked for its messages.
    pub fn needs_delivery_filter(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        let mut carriers = CARRIERS.into_iter().chain([subject::LETTERS.as_bytes()]);
        let mut denied = self.subscribe_denied.iter().inspect(|_| long_step::count(1));
        (queue.is_some() || subject::has_wildcard(subject))
            && denied.any(|denied| subject::collide(denied, subject))
            || self.subscribe.deny.is_some() && carriers.any(|it| subject::collide(it, subject))
    }

    /// Whether messages on the literal `subject` must not be delivered to a subscription, in
    /// `queue` if given.
    pub fn denies_delivery(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        self.denies_subscribe(subject, queue)
    }
}

fn with_defaults(response: ResponsePermission) -> ResponsePermission {
    ResponsePermission {
        max_msgs: match response.max_msgs {
            0 => RESPONSES_MAX_DEFAULT,
            n => n,
        },
        expires: match response.expires {
            Some(Duration::ZERO) => Some(RESPONSES_EXPIRE_DEFAULT),
            other => other,
        },
    }
}

/// Whether entries may have a queue group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queues {
    Allowed,
    Refused,
}

fn compile_grants(
    publish: &SubjectPermission,
    subscribe: &SubjectPermission,
) -> Result<Option<Grants>, PermissionError> {
    let wrong = |list, entry: &String, why: &str| {
        Err(PermissionError { list, problem: format!("grant {} {why}", quote(entry.as_bytes())) })
    };
    for (list, side) in [("publish deny", publish), ("subscribe deny", subscribe)] {
        if let Some(entry) = side.deny.iter().find(|entry| is_grant(entry)) {
            return wrong(list, entry, "cannot be denied; leave it out, or deny subjects");
        }
    }
    let inboxes = || subscribe.allow.iter().flatten().filter(|entry| is_grant(entry));
    if let Some(entry) = inboxes().find(|entry| entry.trim() != grants::INBOX) {
        return wrong(
            "subscribe allow",
            entry,
            "is not $CAN.inbox; all others belong under publish",
        );
    }
    let mut grants = publish.allow.iter().flatten().filter(|entry| is_grant(entry));
    // Without this default, a user with a grant for one key could listen to all.
    let is_default = subscribe.allow.as_ref().is_none_or(Vec::is_empty) && grants.next().is_some();
    Grants::compile(
        publish.allow.as_deref().unwrap_or_default(),
        is_default || inboxes().next().is_some(),
    )
    .map_err(|problem| PermissionError { list: "publish allow", problem })
}

fn compile_denials(
    entries: &[String],
    list: &'static str,
    queues: Queues,
) -> Result<Option<SubjectSet>, PermissionError> {
    if entries.is_empty() { Ok(None) } else { compile_list(entries, list, queues).map(Some) }
}

fn compile_list(
    entries: &[String],
    list: &'static str,
    queues: Queues,
) -> Result<SubjectSet, PermissionError> {
    let mut parts = Vec::with_capacity(entries.len());
    for entry in entries.iter().filter(|entry| !is_grant(entry)) {
        let (subject, queue) =
            split_entry(entry, queues).map_err(|problem| PermissionError { list, problem })?;
        parts.push((subject.as_bytes(), queue.map(str::as_bytes)));
    }
    Ok(SubjectSet::of(parts))
}

/// Splits `"subject"` or `"subject queue"`; the error says what is wrong.
///
/// A no-break space, or another blank outside ASCII, is a valid part of a subject. At either end it
/// was probably copied by accident, and the denial would then match nothing.
pub(crate) fn split_entry(entry: &str, queues: Queues) -> Result<(&str, Option<&str>), String> {
    let is_valid = |text: &str| subject::is_valid_subject(text.as_bytes());
    let wrong = |text: &str| {
        let text = quote(text.as_bytes());
        Err(format!("subject {text} is not a valid subject"))
    };
    let parts: Vec<&str> = entry.split_whitespace().collect();
    match (parts.as_slice(), queues) {
        ([subject], _) if is_valid(entry) && is_valid(subject) => Ok((subject, None)),
        ([subject, _], Queues::Allowed) if !is_valid(subject) => wrong(subject),
        ([_, queue], Queues::Allowed) if !is_valid(queue) => {
            Err(format!("queue {} is not a valid queue", quote(queue.as_bytes())))
        }
        ([subject, queue], Queues::Allowed) => Ok((subject, Some(queue))),
        (_, Queues::Refused) if is_valid(entry) && is_valid(entry.trim()) => {
            Ok((entry.trim(), None))
        }
        _ => wrong(entry),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(allow: Option<&[&str]>, deny: &[&str]) -> Option<SubjectPermission> {
        let own = |entries: &[&str]| entries.iter().map(|e| (*e).to_owned()).collect();
        Some(SubjectPermission { allow: allow.map(own), deny: own(deny) })
    }

    fn checker(permissions: Permissions) -> Checker {
        Checker::compile(&permissions, &CheckerIds::default()).unwrap()
    }

    fn subscriber(allow: Option<&[&str]>, deny: &[&str]) -> Checker {
        checker(Permissions { subscribe: list(allow, deny), ..Default::default() })
    }

    #[test]
    fn publish_allow_and_deny() {
        let all = checker(Permissions::default());
        assert!(all.can_publish(b"any.thing"));
        let some = checker(Permissions {
            publish: list(Some(&["foo.*", "bar.>"]), &["bar.secret.>", "foo.x"]),
            ..Default::default()
        });
        assert!(some.can_publish(b"foo.a") && some.can_publish(b"bar.a.b"));
        for refused in ["foo", "foo.a.b", "foo.x", "bar.secret.a", "other", "", "foo..a", "foo."] {
            assert!(!some.can_publish(refused.as_bytes()), "{refused}");
        }
        let none = checker(Permissions { publish: list(Some(&[]), &[]), ..Default::default() });
        assert!(!none.can_publish(b"a"));
    }

    #[test]
    fn subscribe_with_wildcards() {
        let c = subscriber(Some(&["foo.*", "bar.>"]), &["foo.x", "bar.private.>"]);
        for granted in ["foo.a", "foo.*", "bar.>", "bar.*.x", "bar.a"] {
            assert!(c.can_subscribe(granted.as_bytes(), None), "{granted}");
        }
        for refused in ["foo.x", ">", "*.*", "foo.>", "bar.private.>", "bar.private.*", "foo"] {
            assert!(!c.can_subscribe(refused.as_bytes(), None), "{refused}");
        }
        assert!(c.needs_delivery_filter(b"foo.*", None));
        assert!(c.needs_delivery_filter(b"bar.>", None));
        assert!(!c.needs_delivery_filter(b"foo.a", None));
        assert!(!c.needs_delivery_filter(b"bar.public.>", None));
        assert!(c.denies_delivery(b"foo.x", None) && !c.denies_delivery(b"foo.y", None));
        assert!(!subscriber(None, &["foo.*"]).can_subscribe(b"foo.>", None));
    }

    #[test]
    fn an_empty_allow_list_allows_subscriptions() {
        assert!(subscriber(Some(&[]), &[]).can_subscribe(b">", None));
    }

    #[test]
    fn queue_groups() {
        let c = subscriber(Some(&["foo v1", "bar *.prod", "baz"]), &["baz dev.*", "qux"]);
        assert!(c.can_subscribe(b"foo", Some(b"v1")));
        assert!(!c.can_subscribe(b"foo", Some(b"v2")));
        assert!(!c.can_subscribe(b"foo", None), "only in the group");
        assert!(c.can_subscribe(b"bar", Some(b"a.prod")));
        assert!(!c.can_subscribe(b"bar", Some(b"a.dev")));
        assert!(c.can_subscribe(b"baz", Some(b"any")));
        assert!(!c.can_subscribe(b"baz", Some(b"dev.1")));
        assert!(c.can_subscribe(b"baz", None));
        let c = subscriber(None, &["foo.> q"]);
        assert!(c.can_subscribe(b"foo.a", None) && c.can_subscribe(b">", Some(b"q")));
        assert!(c.needs_delivery_filter(b">", Some(b"q")));
        assert!(c.denies_delivery(b"foo.a", Some(b"q")) && !c.denies_delivery(b"foo.a", None));
        let c = subscriber(Some(&["foo.>", "foo.a v1"]), &[]);
        assert!(!c.can_subscribe(b"foo.a", Some(b"v2")), "a listed group narrows the subject");
        assert!(c.can_subscribe(b"foo.b", Some(b"v2")));
        let c = subscriber(Some(&[">", "foo.* v1"]), &[]);
        assert!(!c.can_subscribe(b"foo.>", Some(b"v2")), "narrowed in a part");
        assert!(c.can_subscribe(b"foo.>", Some(b"v1")) && c.can_subscribe(b"foo.>", None));
    }

    #[test]
    fn responders_publish_nothing_else() {
        let response = ResponsePermission { max_msgs: 0, expires: Some(Duration::ZERO) };
        let c = checker(Permissions { response: Some(response), ..Default::default() });
        assert!(!c.can_publish(b"a"));
        let filled = c.responses().unwrap();
        assert_eq!((filled.max_msgs, filled.expires), (1, Some(Duration::from_secs(120))));
        let unlimited = ResponsePermission { max_msgs: -1, expires: None };
        let c = checker(Permissions {
            publish: list(Some(&["a"]), &[]),
            response: Some(unlimited),
            ..Default::default()
        });
        assert_eq!(c.responses(), Some(unlimited));
        assert!(c.can_publish(b"a") && !c.can_publish(b"b"));
    }

    #[test]
    fn bad_entries_are_named() {
        let fails = |permissions: Permissions| {
            let compiled = Checker::compile(&permissions, &CheckerIds::default());
            compiled.unwrap_err().to_string()
        };
        let publish = |allow| Permissions { publish: list(Some(allow), &[]), ..Default::default() };
        let subscribe = |deny| Permissions { subscribe: list(None, deny), ..Default::default() };
        assert_eq!(
            fails(publish(&["a", "foo.>.bar"])),
            "publish allow: subject \"foo.>.bar\" is not a valid subject"
        );
        assert_eq!(
            fails(publish(&["foo queue"])),
            "publish allow: subject \"foo queue\" is not a valid subject"
        );
        assert_eq!(
            fails(subscribe(&["foo..bar q"])),
            "subscribe deny: subject \"foo..bar\" is not a valid subject"
        );
        assert_eq!(
            fails(subscribe(&["foo q..a"])),
            "subscribe deny: queue \"q..a\" is not a valid queue"
        );
        assert_eq!(
            fails(subscribe(&["a b c"])),
            "subscribe deny: subject \"a b c\" is not a valid subject"
        );
    }

    #[test]
    fn blanks_that_cannot_be_seen_are_no_part_of_a_subject() {
        for blank in ["\u{a0}", "\u{2009}", "\u{3000}"] {
            let (after, before) = (format!("secret.>{blank}"), format!("{blank}plan"));
            let denied = list(None, &[&after, &before]);
            let c = checker(Permissions {
                publish: denied.clone(),
                subscribe: denied,
                ..Default::default()
            });
            for subject in [&b"secret.pay"[..], b"plan"] {
                assert!(!c.can_publish(subject) && !c.can_subscribe(subject, None), "{blank:?}");
            }
            assert!(c.needs_delivery_filter(b">", None));
            let c = subscriber(Some(&[&format!("foo{blank}v1")]), &[]);
            assert!(c.can_subscribe(b"foo", Some(b"v1")) && !c.can_subscribe(b"foo", None));
        }
    }

    #[test]
    fn ids_differ() {
        let ids = CheckerIds::default();
        let permissions = Permissions::default();
        let id = || Checker::compile(&permissions, &ids).unwrap().id();
        assert_ne!(id(), id());
    }
}
