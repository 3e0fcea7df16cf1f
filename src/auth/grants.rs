//! Grants: entries of `allow` lists that begin with `$CAN.`, and name what a user may do with a
//! stream, a consumer or a bucket. `conn::grants` judges requests by them; docs/grants.md lists them.

use super::subject_set::{Star, SubjectSet};
use crate::base::long_step;
use crate::base::text::quote;
use crate::wire::subject::{self, strict_subset_match};

/// The grant of a user's own inboxes, the only one for subscribing.
pub const INBOX: &str = "$CAN.inbox";

/// The request that any grant includes. Its answer concerns only the user who asks.
pub(super) const USER_INFO: &str = "$SYS.REQ.USER.INFO";

/// The forms of the grants for publishing, after `$CAN.`.
const FORMS: [&str; 9] = [
    "info.STREAM",
    "read.STREAM[.filter]",
    "consume.STREAM.CONSUMER",
    "own.STREAM.CONSUMER",
    "manage.STREAM",
    "kv-read.BUCKET[.keys]",
    "kv-write.BUCKET[.keys]",
    "object-read.BUCKET",
    "object-write.BUCKET",
];

/// So many prefixes are quicker to compare than to search.
const PREFIXES_MAX: usize = 8;

/// The prefixes of a bucket's stream and of its subjects.
pub(crate) const KEY_VALUE: (&str, &str) = ("KV_", "$KV.");
pub(crate) const OBJECTS: (&str, &str) = ("OBJ_", "$O.");

/// Whether an entry of a permission list is meant as a grant, well-formed or not.
pub fn is_grant(entry: &str) -> bool {
    entry.trim_start().starts_with("$CAN.")
}

/// The streams or consumers that a grant names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Names {
    One(String),
    /// All that begin with this, which may be empty.
    After(&'static str),
}

impl Names {
    fn new(prefix: &'static str, name: &str) -> Self {
        if name == "*" { Self::After(prefix) } else { Self::One(format!("{prefix}{name}")) }
    }

    fn has(&self, name: &[u8]) -> bool {
        match self {
            Self::One(own) => own.as_bytes() == name,
            Self::After(prefix) => {
                name.starts_with(prefix.as_bytes()) && !matches!(name, b"*" | b">")
            }
        }
    }
}

/// What a grant allows in its streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    Info,
    /// Reading within a filter.
    Read(String),
    /// Reading, publishing and purging within a filter.
    Write(String),
    Consume(Names),
    Own(Names),
    Manage,
}

/// One grant of a list for publishing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub streams: Names,
    pub right: Right,
}

impl Grant {
    /// Reads an entry for which [`is_grant`] holds. The error names it, and says what to write.
    pub(crate) fn parse(entry: &str) -> Result<Self, String> {
        Self::read(entry.trim()).map_err(|why| format!("grant {} {why}", quote(entry.as_bytes())))
    }

    fn read(entry: &str) -> Result<Self, String> {
        if entry == INBOX {
            return Err("belongs under subscribe".to_owned());
        }
        let rest = entry.strip_prefix("$CAN.").ok_or("does not begin with $CAN.")?;
        if !subject::is_valid_subject(rest.as_bytes()) || rest.contains(char::is_whitespace) {
            return Err("is not a valid subject".to_owned());
        }
        if rest.split('.').any(|token| token.len() > 1 && token.contains(['*', '>'])) {
            return Err("has a wildcard within a token; * stands for a whole name".to_owned());
        }
        let mut parts = rest.splitn(3, '.');
        let (verb, name, more) = (parts.next().unwrap_or_default(), parts.next(), parts.next());
        let Some(form) = FORMS.iter().find(|form| form.split('.').next() == Some(verb)) else {
            return Err(format!("is unknown; after $CAN. write one of {}", FORMS.join(", ")));
        };
        let misfit = || format!("does not have the form $CAN.{form}; a name may be *");
        let is_name = |name: &str| !name.contains(['.', '>', '/', '\\']);
        let name = name.filter(|name| is_name(name)).ok_or_else(misfit)?;
        let keys = |subjects: &str| format!("{subjects}{name}.{}", more.unwrap_or(">"));
        let (prefix, right) = match (verb, more) {
            ("info", None) => ("", Right::Info),
            ("manage", None) => ("", Right::Manage),
            ("read", _) => ("", Right::Read(more.unwrap_or(">").to_owned())),
            ("consume", Some(it)) if is_name(it) => ("", Right::Consume(Names::new("", it))),
            ("own", Some(it)) if is_name(it) => ("", Right::Own(Names::new("", it))),
            ("kv-read", _) => (KEY_VALUE.0, Right::Read(keys(KEY_VALUE.1))),
            ("kv-write", _) => (KEY_VALUE.0, Right::Write(keys(KEY_VALUE.1))),
            ("object-read", None) => (OBJECTS.0, Right::Read(keys(OBJECTS.1))),
            ("object-write", None) => (OBJECTS.0, Right::Write(keys(OBJECTS.1))),
            _ => return Err(misfit()),
        };
        Ok(Self { streams: Names::new(prefix, name), right })
    }
}

impl Right {
    /// The filter within which it allows reading.
    fn filter(&self) -> Option<&str> {
        match self {
            Self::Read(filter) | Self::Write(filter) => Some(filter),
            Self::Manage => Some(">"),
            Self::Info | Self::Consume(_) | Self::Own(_) => None,
        }
    }
}

/// Whether `pattern` matches all that `filter` does.
pub(crate) fn covers(pattern: &str, filter: &str) -> bool {
    strict_subset_match(filter.as_bytes(), pattern.as_bytes())
}

/// All grants of a user. They say nothing about its denials.
#[derive(Debug)]
pub struct Grants {
    all: Vec<Grant>,
    /// The subjects of the keys and objects that it may write.
    puts: SubjectSet,
    /// What comes before the `>` in the first of those. The match cache does not know grants, and a search for each
    /// put would take a tenth of its time.
    put_prefixes: Vec<Box<[u8]>>,
    has_inbox: bool,
}

impl Grants {
    /// Reads the grants among the allowed subjects for publishing; `None` if the user has none at all.
    pub(super) fn compile(allowed: &[String], has_inbox: bool) -> Result<Option<Self>, String> {
        let entries = allowed.iter().filter(|entry| is_grant(entry));
        let all: Vec<Grant> = entries.map(|entry| Grant::parse(entry)).collect::<Result<_, _>>()?;
        let puts = all.iter().filter_map(|grant| match &grant.right {
            Right::Write(filter) => Some((filter.as_bytes(), None)),
            _ => None,
        });
        let puts: Vec<_> = puts.collect();
        let prefixes = puts.iter().filter_map(|(filter, _)| filter.strip_suffix(b">"));
        let literal = prefixes.filter(|prefix| !prefix.contains(&b'*'));
        let put_prefixes = literal.take(PREFIXES_MAX).map(Box::from).collect();
        let puts = SubjectSet::of(puts);
        Ok((has_inbox || !all.is_empty()).then_some(Self { all, puts, put_prefixes, has_inbox }))
    }

    /// Whether [`INBOX`] is among them.
    pub(crate) fn has_inbox(&self) -> bool {
        self.has_inbox
    }

    /// Whether [`INBOX`] covers `subject`. The second token takes the user's mark, so it is no wildcard.
    #[inline]
    pub(super) fn is_inbox(&self, subject: &[u8]) -> bool {
        let is_own = |rest| {
            !subject::has_empty_token(rest) && !matches!(subject::token_at(rest, 1), b"*" | b">")
        };
        self.has_inbox && subject.strip_prefix(b"_INBOX.").is_some_and(is_own)
    }

    fn rights<'a>(&'a self, stream: &'a [u8]) -> impl Iterator<Item = &'a Right> {
        long_step::count(self.all.len() / 8);
        self.all.iter().filter(move |grant| grant.streams.has(stream)).map(|grant| &grant.right)
    }

    /// Whether there is one for any stream.
    pub(crate) fn has_streams(&self) -> bool {
        !self.all.is_empty()
    }

    /// Whether there is one for `stream`.
    pub(crate) fn shows(&self, stream: &str) -> bool {
        self.rights(stream.as_bytes()).next().is_some()
    }

    /// Whether there is one for every stream.
    pub(crate) fn shows_all(&self) -> bool {
        self.all.iter().any(|grant| grant.streams == Names::After(""))
    }

    /// Whether they allow information on a consumer. An empty name asks for all.
    pub(crate) fn shows_consumer(&self, stream: &str, name: &str) -> bool {
        self.rights(stream.as_bytes()).any(|right| *right == Right::Info)
            || self.consumes(stream.as_bytes(), name.as_bytes())
    }

    /// Whether they allow the pulls and acks of any consumer.
    pub(crate) fn has_consumers(&self) -> bool {
        long_step::count(self.all.len() / 8);
        let mut rights = self.all.iter().map(|grant| &grant.right);
        rights.any(|right| matches!(right, Right::Consume(_) | Right::Own(_) | Right::Manage))
    }

    /// Whether they allow pulls and acks.
    pub(crate) fn consumes(&self, stream: &[u8], name: &[u8]) -> bool {
        self.rights(stream).any(|right| match right {
            Right::Consume(names) | Right::Own(names) => names.has(name),
            right => *right == Right::Manage,
        })
    }

    /// Whether they allow getting a message that is stored under `subject` from a consumer. Only `consume`
    /// leaves the choice of messages to another user, so only it holds for a subject that `is_denied`.
    pub(super) fn delivers(
        &self,
        stream: &[u8],
        name: &[u8],
        subject: &[u8],
        is_denied: bool,
    ) -> bool {
        self.rights(stream).any(|right| match right {
            Right::Consume(names) => names.has(name),
            Right::Own(names) => !is_denied && names.has(name),
            right => {
                !is_denied
                    && right.filter().is_some_and(|it| subject::matches(subject, it.as_bytes()))
            }
        })
    }

    /// Whether they allow creating, changing and deleting a consumer. An empty name asks for all.
    pub(crate) fn owns(&self, stream: &str, name: &str) -> bool {
        self.rights(stream.as_bytes()).any(|right| match right {
            Right::Own(names) => names.has(name.as_bytes()),
            right => *right == Right::Manage,
        })
    }

    pub(crate) fn manages(&self, stream: &str) -> bool {
        self.rights(stream.as_bytes()).any(|right| *right == Right::Manage)
    }

    /// The filters within which they allow reading.
    pub(crate) fn filters<'a>(&'a self, stream: &'a str) -> impl Iterator<Item = &'a str> {
        self.rights(stream.as_bytes()).filter_map(Right::filter)
    }

    /// The streams in which they allow reading the literal `subject`; `*` stands for all. A grant for all buckets
    /// counts as that, since its filter has only their subjects.
    pub(crate) fn streams_to_read<'a>(
        &'a self,
        subject: &'a [u8],
    ) -> impl Iterator<Item = &'a str> {
        long_step::count(self.all.len() / 8);
        let reads = |filter: &str| subject::matches(subject, filter.as_bytes());
        let grants = self.all.iter().filter(move |grant| grant.right.filter().is_some_and(reads));
        grants.map(|grant| match &grant.streams {
            Names::One(name) => name,
            Names::After(_) => "*",
        })
    }

    /// The patterns of the keys and objects that they allow writing.
    pub(crate) fn written(&self) -> impl Iterator<Item = &str> {
        self.all.iter().filter_map(|grant| match &grant.right {
            Right::Write(filter) => Some(&**filter),
            _ => None,
        })
    }

    /// Whether one for writing covers all of `filter`.
    pub(crate) fn writes(&self, stream: &str, filter: &str) -> bool {
        self.rights(stream.as_bytes())
            .any(|it| matches!(it, Right::Write(own) if covers(own, filter)))
    }

    /// Whether they allow writing the keys or objects of `pattern`.
    pub(crate) fn puts(&self, pattern: &[u8]) -> bool {
        let mut rests = self.put_prefixes.iter().filter_map(|it| pattern.strip_prefix(&**it));
        rests.any(|rest| !rest.is_empty() && !subject::has_empty_token(rest))
            || self.puts.matches_plain(pattern, Star::CoversToken)
    }
}
