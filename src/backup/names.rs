//! The names of series and of their objects.
//!
//! ```text
//! <account>-<stream>-<hash of both>-<time of creation>-<id of the key>/
//!     <run>.run
//!     <run>-<id>.base
//!     <run>-<id>-<first sequence>-<last sequence>-<version>.msgs
//!     <run>-<time>.ended
//! ```
//!
//! Each object begins with the number of the run that it was written for. If that run does not list it, no
//! later one does. A segment gets its next version when a message is erased from it.

use crate::base::sorted::{Sort as _, SortedMap};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fmt;

/// The most letters of an account's or a stream's name in the name of a series.
const LABEL_MAX: usize = 40;

/// The folder of a series. It has only letters, digits, `_` and `-`, whatever the stream's name is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct SeriesName(String);

fn is_plain(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_' || letter == '-'
}

/// What the series of all streams with these names begin with.
fn stem(account: &str, stream: &str) -> String {
    let label = |name: &str| {
        let letters = name.chars().take(LABEL_MAX).map(|it| if is_plain(it) { it } else { '_' });
        if name.is_empty() { "accounts".to_owned() } else { letters.collect() }
    };
    let hash = Sha256::digest(format!("{}:{account}{stream}", account.len()));
    format!("{}-{}-{}-", label(account), label(stream), HEXLOWER.encode(&hash[..8]))
}

impl SeriesName {
    pub(super) fn new(account: &str, stream: &str, created_ns: i64, key_id: &str) -> Self {
        Self(format!("{}{}-{key_id}", stem(account, stream), created_ns.cast_unsigned()))
    }

    /// Whether it is that of a stream with these names.
    pub fn is_of(&self, account: &str, stream: &str) -> bool {
        self.0.starts_with(&stem(account, stream))
    }

    pub(super) fn key_id(&self) -> &str {
        self.0.rsplit('-').next().unwrap_or_default()
    }

    pub(super) fn path(&self, object: &impl fmt::Display) -> String {
        format!("{self}/{object}")
    }
}

impl TryFrom<String> for SeriesName {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        let is_series = name.chars().all(is_plain)
            && matches!(name.rsplit('-').collect::<Vec<_>>()[..], [_, created, hash, _, _, ..]
                if created.parse::<u64>().is_ok() && hash.len() == 16);
        is_series.then_some(Self(name)).ok_or("not the name of a series")
    }
}

impl fmt::Display for SeriesName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// An object of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object {
    pub run: u64,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Run,
    /// Documents that several runs share.
    Base {
        id: u64,
    },
    Segment {
        id: u64,
        first: u64,
        last: u64,
        version: u64,
    },
    /// The stream was found deleted after this run. A later run revokes that.
    Ended {
        time_ns: i64,
    },
}

impl Object {
    pub fn run(run: u64) -> Self {
        Self { run, kind: Kind::Run }
    }

    /// The id by which runs list it.
    pub fn id(&self) -> Option<u64> {
        match self.kind {
            Kind::Base { id } | Kind::Segment { id, .. } => Some(id),
            Kind::Run | Kind::Ended { .. } => None,
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let (numbers, extension) = name.split_once('.')?;
        let numbers = numbers.split('-').map(|it| it.parse().ok()).collect::<Option<Vec<u64>>>()?;
        let (&run, rest) = numbers.split_first()?;
        let kind = match (extension, rest) {
            ("run", []) => Kind::Run,
            ("base", &[id]) => Kind::Base { id },
            ("msgs", &[id, first, last, version]) => Kind::Segment { id, first, last, version },
            ("ended", &[time]) => Kind::Ended { time_ns: time.cast_signed() },
            _ => return None,
        };
        let has_successor = numbers[0] < u64::MAX && numbers[numbers.len() - 1] < u64::MAX;
        Some(Self { run, kind }).filter(|object| has_successor && object.to_string() == name)
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}", self.run)?;
        match self.kind {
            Kind::Run => write!(f, ".run"),
            Kind::Base { id } => write!(f, "-{id}.base"),
            Kind::Segment { id, first, last, version } => {
                write!(f, "-{id}-{first}-{last}-{version}.msgs")
            }
            Kind::Ended { time_ns } => write!(f, "-{}.ended", time_ns.cast_unsigned()),
        }
    }
}

/// The objects of a series.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// In the order of their runs.
    pub objects: Vec<Object>,
    /// The numbers of the runs, ascending.
    pub runs: Vec<u64>,
    /// The files of writes to a folder that have not ended, each with its run.
    pub unfinished: Vec<(u64, String)>,
    pub bytes: u64,
    /// Bases, and the last version of each segment.
    by_id: SortedMap<u64, Object>,
}

impl Listing {
    /// Ignores files that no server has written.
    pub fn new(files: Vec<(String, u64)>) -> Self {
        let mut listing = Self::default();
        for (name, len) in files {
            let written = name.strip_suffix(".tmp").and_then(|it| it.rsplit_once('.'));
            let Some(object) = Object::parse(written.map_or(&name, |(name, _)| name)) else {
                continue;
            };
            listing.bytes = listing.bytes.saturating_add(len);
            match written {
                Some(_) => listing.unfinished.push((object.run, name)),
                None => listing.objects.push(object),
            }
        }
        listing.objects.order();
        for object in &listing.objects {
            listing.runs.extend((object.kind == Kind::Run).then_some(object.run));
            object.id().map(|id| listing.by_id.insert(id, *object));
        }
        listing
    }

    /// The base, or the last version of the segment, with this id.
    pub fn get(&self, id: u64) -> Option<Object> {
        self.by_id.get(&id).copied()
    }

    /// The number of the last run, or 0.
    pub fn last_run(&self) -> u64 {
        self.runs.last().copied().unwrap_or(0)
    }

    /// When the stream was first found deleted after the last run.
    pub fn ended_ns(&self) -> Option<i64> {
        self.objects.iter().find_map(|object| match object.kind {
            Kind::Ended { time_ns } if object.run >= self.last_run() => Some(time_ns),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_stays_in_its_folder() {
        let long = "\u{e4}".repeat(300);
        for (account, stream) in [("../..", "a/b"), ("$G", "con"), (&*long, &*long), ("", "")] {
            let name = SeriesName::new(account, stream, -1, "plain");
            assert_eq!(SeriesName::try_from(name.to_string()), Ok(name.clone()));
            assert!(name.is_of(account, stream) && name.0.len() < 255, "{name}");
        }
        assert!(!SeriesName::new("a", "b.c", 1, "plain").is_of("a", "b_c"));
        assert!(SeriesName::try_from("../a-b-0123456789abcdef-1-plain".to_owned()).is_err());
    }

    #[test]
    fn a_listing_knows_only_the_names_that_servers_write() {
        let names = [
            "0000000002.run",
            "0000000001.run",
            "0000000001-7-1-5-10.msgs",
            "0000000001-7-1-5-9.msgs",
            "0000000001-5.ended",
            "0000000003.run.abc.tmp",
            "3.run",
            "notes.txt",
        ];
        let listing = Listing::new(names.map(|name| (name.to_owned(), 1)).to_vec());
        assert_eq!((&listing.runs[..], listing.bytes, listing.ended_ns()), (&[1, 2][..], 6, None));
        assert_eq!(listing.get(7).unwrap().to_string(), names[2]);
        assert_eq!(listing.unfinished, [(3, names[5].to_owned())]);
    }
}
