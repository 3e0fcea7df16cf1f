//! Claims of a user: who may connect, and what the user may do.

use super::sources::{Network, time_of_day};
use super::token::{Body, Claims, ClaimsError, Document, read, read_raw};
use super::{Issues, subjects};
use crate::auth::claims::issues::quote;
use crate::auth::nkey::{Kind, PublicKey};
use crate::auth::users::{Permissions, ResponsePermission, SubjectPermission};
use crate::base::json::Raw;
use serde::Deserialize;
use std::time::Duration;

/// "No limit" in claims.
pub const NO_LIMIT: i64 = -1;

/// Allowed and denied subjects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Subjects {
    /// Allowed subjects; `None` allows everything that is not denied.
    pub allow: Option<Vec<String>>,
    /// Denied subjects.
    pub deny: Vec<String>,
}

impl Subjects {
    fn to_options(&self) -> Option<SubjectPermission> {
        let allows = self.allow.as_ref().is_some_and(|allow| !allow.is_empty());
        (allows || !self.deny.is_empty()).then(|| SubjectPermission {
            allow: self.allow.as_deref().map(matchable),
            deny: matchable(&self.deny),
        })
    }

    fn check(&self, with_queues: bool, issues: &mut Issues) {
        for entry in self.allow.iter().flatten().chain(&self.deny) {
            match entry.split(' ').collect::<Vec<_>>()[..] {
                [subject] => subjects::check(subject, issues),
                [subject, queue] => {
                    subjects::check(subject, issues);
                    subjects::check(queue, issues);
                    if !with_queues {
                        issues.error(format!(
                            "Permission Subject \"{entry}\" is not allowed to contain queue"
                        ));
                    }
                }
                _ => {
                    issues.error(format!("Permission Subject \"{entry}\" contains too many spaces"))
                }
            }
        }
    }
}

/// Leaves out entries such as `a.>.b`. They are valid in claims, but match no subject.
fn matchable(entries: &[String]) -> Vec<String> {
    let goes_on = |subject: &str| subject.starts_with(">.") || subject.contains(".>.");
    entries.iter().filter(|entry| !entry.split(' ').any(goes_on)).cloned().collect()
}

/// Permission to respond to requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Responses {
    /// Responses per request.
    pub max: i64,
    /// Time allowed for a response, in nanoseconds.
    pub ttl: i64,
}

/// What a user may publish and subscribe to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Grants {
    /// Publishing.
    #[serde(rename = "pub")]
    pub publish: Subjects,
    /// Subscribing.
    #[serde(rename = "sub")]
    pub subscribe: Subjects,
    /// Responding to requests.
    pub resp: Option<Responses>,
}

impl Grants {
    /// The permissions; `None` if the claims name none.
    pub fn to_options(&self) -> Option<Permissions> {
        let response = self.resp.map(|resp| ResponsePermission {
            max_msgs: i32::try_from(resp.max.clamp(-1, i64::from(i32::MAX))).unwrap_or(-1),
            expires: u64::try_from(resp.ttl).ok().map(Duration::from_nanos),
        });
        let mut subscribe = self.subscribe.to_options();
        // An empty list would allow all subscriptions.
        if let Some(SubjectPermission { allow: Some(left), deny }) = &mut subscribe
            && left.is_empty()
            && self.subscribe.allow.as_ref().is_some_and(|listed| !listed.is_empty())
        {
            deny.push(">".to_owned());
        }
        let permissions = Permissions { publish: self.publish.to_options(), subscribe, response };
        (permissions != Permissions::default()).then_some(permissions)
    }

    pub(super) fn check(&self, issues: &mut Issues) {
        self.subscribe.check(true, issues);
        self.publish.check(false, issues);
    }
}

/// A daily time range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct TimeRange {
    /// Start time, such as `08:00:00`.
    pub start: String,
    /// End time.
    pub end: String,
}

/// A user's permissions and limits; also the template of a scoped signing key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// Publishing.
    #[serde(rename = "pub")]
    pub publish: Subjects,
    /// Subscribing.
    #[serde(rename = "sub")]
    pub subscribe: Subjects,
    /// Responding to requests.
    pub resp: Option<Responses>,
    /// Networks to connect from; empty allows all.
    #[serde(deserialize_with = "networks")]
    pub src: Vec<String>,
    /// When the user may be connected; empty means always.
    pub times: Vec<TimeRange>,
    /// Time zone of `times`; empty means the server's.
    pub times_location: String,
    /// Most subscriptions.
    pub subs: Option<i64>,
    /// Not enforced; see [`DATA_IGNORED`].
    pub data: Option<i64>,
    /// Largest payload.
    pub payload: Option<i64>,
    /// The user need not sign the nonce.
    pub bearer_token: bool,
    /// The user must connect through a trusted proxy.
    pub proxy_required: bool,
    /// Types of connections; empty allows all.
    pub allowed_connection_types: Vec<String>,
}

/// Deserializes `src` from a list or a comma-separated string.
fn networks<'de, D: serde::Deserializer<'de>>(reader: D) -> Result<Vec<String>, D::Error> {
    let raw = Raw::deserialize(reader)?;
    if !raw.0.starts_with(b"\"") {
        return read_raw(&raw);
    }
    let text: String = read_raw::<_, D::Error>(&raw)?;
    let parts = text.split(',').map(|part| part.trim().to_lowercase());
    Ok(parts.filter(|part| !part.is_empty()).collect())
}

/// The warning about a `data` limit. Nothing defines what it counts, or over which time, and JWTs
/// that are in use have any value there.
pub const DATA_IGNORED: &str = "the limit \"data\" is not enforced";

impl Limits {
    /// Whether `data` is set. Claims that leave it out have 0.
    pub fn limits_data(&self) -> bool {
        self.data > Some(0)
    }

    /// Sets limits that the claims leave out.
    pub(super) fn fill(&mut self, limit: i64) {
        for missing in [&mut self.subs, &mut self.data, &mut self.payload] {
            missing.get_or_insert(limit);
        }
    }

    /// Treats limits of 0 as unlimited, which is what an auth callout service means by omitting
    /// them.
    pub fn without_zeros(mut self) -> Self {
        for limit in [&mut self.subs, &mut self.payload] {
            *limit = limit.filter(|most| *most != 0).or(Some(NO_LIMIT));
        }
        self
    }

    /// What the user may publish and subscribe to.
    pub fn grants(&self) -> Grants {
        Grants { publish: self.publish.clone(), subscribe: self.subscribe.clone(), resp: self.resp }
    }

    /// Whether no field is set, as required of users issued by a scoped signing key.
    pub fn is_empty(&self) -> bool {
        let mut nothing = Self::default();
        nothing.fill(0);
        *self == nothing
    }

    fn check(&self, issues: &mut Issues) {
        self.grants().check(issues);
        for network in self.src.iter().filter(|text| Network::parse(text).is_none()) {
            let network = quote(network.as_bytes());
            issues.error(format!("invalid cidr {network} in user src limits"));
        }
        for range in &self.times {
            for (what, time) in [("start", &range.start), ("end", &range.end)] {
                if time.is_empty() {
                    let article = if what == "start" { "a" } else { "an" };
                    issues.error(format!("time ranges {what} must contain {article} {what}"));
                } else if time_of_day(time).is_none() {
                    let time = quote(time.as_bytes());
                    issues.error(format!("{what} in time range is invalid {time}"));
                }
            }
        }
    }
}

/// The body of a user JWT.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// Permissions and limits.
    pub limits: Limits,
    /// The account, if a signing key signed for it.
    pub issuer_account: String,
    /// Tags, which templates can use.
    pub tags: Vec<String>,
}

impl Body for User {
    const TYPE: &'static str = "user";
    const SIGNERS: &'static [Kind] = &[Kind::Account];

    fn read(document: &[u8], first_version: bool) -> Result<Self, ClaimsError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Others {
            issuer_account: String,
            tags: Vec<String>,
        }
        let mut limits = read::<Document<Limits>>(document)?.nats;
        limits.fill(if first_version { NO_LIMIT } else { 0 });
        let others: Document<Others> = read(document)?;
        let (issuer_account, tags) = match first_version {
            true => (others.issuer_account, others.tags),
            false => (others.nats.issuer_account, others.nats.tags),
        };
        Ok(Self { limits, issuer_account, tags })
    }
}

impl Claims<User> {
    /// The account of the user.
    pub fn account(&self) -> &str {
        match self.body.issuer_account.as_str() {
            "" => &self.issuer,
            account => account,
        }
    }

    /// Validates the claims as of Unix second `now_s`.
    pub fn validate(&self, now_s: i64) -> Issues {
        let mut issues = Issues::default();
        issues.check_time(self, now_s);
        self.body.limits.check(&mut issues);
        let account = &self.body.issuer_account;
        if !account.is_empty() && PublicKey::parse_kind(account, Kind::Account).is_err() {
            issues.error("account_id is not an account public key");
        }
        issues
    }
}
