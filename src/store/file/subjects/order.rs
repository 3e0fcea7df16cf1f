//! The subjects in sorted order, for filters with wildcards.
//!
//! Subjects are sorted by bytes, except that the separator comes before all others. Subjects with
//! the same first tokens are therefore adjacent. A walk jumps from one possible match to the next
//! by binary search.
//!
//! Sorting costs as much as checking every subject several times, so it happens only after that
//! much checking. Subjects that were added later are checked one by one, until sorting them would
//! have cost the same. The [`Signature`]s of their chunks, and a search for a pattern's text in the
//! buffer of names, spare most checks.

use super::signature::{CHUNK_LEN, Probe, Signature};
use super::{Entries, SubjectId};
use crate::base::long_step;
use crate::wire::subject::{FULL_WILDCARD, SEPARATOR, WILDCARD, tokens};
use memchr::memmem::Finder;
use std::cell::Cell;
use std::cmp::Ordering;
use std::ops::{ControlFlow, Range};

/// Up to this many subjects are never sorted.
const UNSORTED_MAX: usize = 256;
/// The cost of sorting a subject, in checks whether a subject matches.
const SORTING_COST: usize = 8;
/// Searching this many names for a text costs about as much as one check.
const NAMES_PER_CHECK: usize = 16;
/// So does asking this many signatures.
const PROBES_PER_CHECK: usize = 2;
/// If more patterns than this may match in a chunk,
/// checking every name is cheaper than a search for each.
const SEARCHES_MAX: usize = 8;
/// Sorting this many subjects is a long step.
const LONG_SORT: usize = 16 * 1024;

/// Number of names to prefetch at a time.
const AHEAD: usize = 16;

/// Ids in the order of their names.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    /// The ids `0..sorted.len()`, sorted by name.
    sorted: Vec<SubjectId>,
    /// One for each full chunk of the other ids.
    signatures: Vec<Signature>,
    /// Number of linear checks of unsorted subjects since the last sort.
    asked: Cell<usize>,
}

impl Order {
    /// Makes the signatures of full chunks. Call it after adding a subject, while the processor's cache
    /// has the names.
    #[inline]
    pub(super) fn sign(&mut self, entries: &Entries) {
        let mut start = self.sorted.len() + self.signatures.len() * CHUNK_LEN;
        while start + CHUNK_LEN <= entries.len() {
            let names = (start..start + CHUNK_LEN).map(|id| entries.name(id as SubjectId));
            self.signatures.push(Signature::new(names));
            start += CHUNK_LEN;
        }
    }

    /// Sorts the subjects if it is worth it. Call it before each walk.
    pub(super) fn prepare(&mut self, entries: &Entries) {
        let unsorted = entries.len() - self.sorted.len();
        if unsorted > UNSORTED_MAX && self.asked.get() >= SORTING_COST * unsorted {
            long_step::run_if(unsorted >= LONG_SORT, || self.sort(entries));
        }
    }

    /// Merges all new subjects into the sorted list.
    pub(super) fn sort(&mut self, entries: &Entries) {
        self.signatures = Vec::new();
        let new = sorted(entries, self.unsorted(entries));
        let mut old = self.sorted.len();
        self.sorted.reserve_exact(new.len());
        self.sorted.resize(entries.len(), 0);
        // Work from the end, so that old ids move away before new ones take their places.
        let mut free = self.sorted.len();
        for id in new.into_iter().rev() {
            let name = entries.name(id);
            let is_before = |old: &SubjectId| compare(entries.name(*old), name).is_lt();
            let at = self.sorted[..old].partition_point(is_before);
            free -= old - at;
            self.sorted.copy_within(at..old, free);
            old = at;
            free -= 1;
            self.sorted[free] = id;
        }
        self.asked.set(0);
    }

    /// The ids that are not sorted yet.
    pub(super) fn unsorted(&self, entries: &Entries) -> Range<SubjectId> {
        self.sorted.len() as SubjectId..entries.len() as SubjectId
    }

    /// Passes the unsorted subjects that may match one of the patterns to `check`, by ascending id,
    /// until it breaks.
    pub(super) fn sift<B>(
        &self,
        entries: &Entries,
        patterns: &[&[u8]],
        mut check: impl FnMut(SubjectId) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let mut ids = self.unsorted(entries);
        let mut check = |id| {
            self.charge(1);
            check(id)
        };
        if ids.len() < NAMES_PER_CHECK.max(patterns.len()) || patterns.len() > CHUNK_LEN {
            return ids.try_for_each(check);
        }
        let probes: Vec<_> =
            patterns.iter().map(|it| (Probe::new(it), Finder::new(longest_text(it)))).collect();
        self.charge(self.signatures.len() * probes.len() / PROBES_PER_CHECK);
        let mut texts = Vec::new();
        for (nth, start) in ids.clone().step_by(CHUNK_LEN).enumerate() {
            let signature = self.signatures.get(nth);
            let likely =
                probes.iter().filter(|(probe, _)| signature.is_none_or(|it| it.may_match(probe)));
            texts.clear();
            texts.extend(likely.map(|(_, text)| text));
            let mut chunk = start..ids.end.min(start.saturating_add(CHUNK_LEN as SubjectId));
            match texts.len() {
                0 => {}
                1..=SEARCHES_MAX => self.search(entries, chunk, &texts, &mut check)?,
                _ => chunk.try_for_each(&mut check)?,
            }
        }
        ControlFlow::Continue(())
    }

    /// Passes those of `ids` to `check` whose names may contain one of the texts.
    fn search<B>(
        &self,
        entries: &Entries,
        ids: Range<SubjectId>,
        texts: &[&Finder<'_>],
        mut check: impl FnMut(SubjectId) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let search = |text: &Finder<'_>, from: SubjectId| {
            let found = next_with(entries, text, from..ids.end);
            self.charge((found.unwrap_or(ids.end) - from) as usize / NAMES_PER_CHECK);
            found
        };
        let mut searches: Vec<_> =
            texts.iter().map(|text| (search(text, ids.start), text)).collect();
        while let Some(id) = searches.iter().filter_map(|(next, _)| *next).min() {
            check(id)?;
            for (next, text) in searches.iter_mut().filter(|(next, _)| *next == Some(id)) {
                *next = search(text, id + 1);
            }
        }
        ControlFlow::Continue(())
    }

    /// Notes work that sorting would have saved.
    fn charge(&self, checks: usize) {
        long_step::count(checks);
        self.asked.set(self.asked.get().saturating_add(checks));
    }

    /// Applies new ids and drops those without one. The order of ids must stay the same.
    pub(super) fn renumber(&mut self, entries: &Entries, new: &[Option<SubjectId>]) {
        let ids = self.sorted.iter().filter_map(|id| new[*id as usize]);
        // Collect into a new list to release the old capacity.
        self.sorted = ids.collect();
        self.signatures = Vec::new();
        self.sign(entries);
    }

    /// Memory in use, bytes.
    pub(super) fn memory(&self) -> usize {
        self.sorted.capacity() * size_of::<SubjectId>() + size_of_val(&self.signatures[..])
    }

    /// Passes the sorted subjects that match `pattern` to `f`, in order, until it breaks.
    pub(super) fn walk<B>(
        &self,
        entries: &Entries,
        pattern: &[u8],
        mut f: impl FnMut(SubjectId, &[u8]) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let mut rest = &self.sorted[..];
        // Counts adjacent matches.
        let mut matches = 0;
        while let Some(id) = rest.first() {
            long_step::count(1);
            let name = entries.name(*id);
            let skip = match step(name, pattern) {
                Step::Match => {
                    f(*id, name)?;
                    matches += 1;
                    if matches % AHEAD == 0 {
                        entries.look_ahead(&rest[1..rest.len().min(AHEAD + 1)]);
                    }
                    1
                }
                Step::Next => 1,
                Step::Past(len) => {
                    let prefix = &name[..len];
                    leading(rest, |id| entries.name(id).starts_with(prefix))
                }
                Step::To(len, token) => {
                    let prefix = &name[..len];
                    leading(rest, |id| {
                        let tail = entries.name(id).strip_prefix(prefix);
                        tail.is_some_and(|tail| compare(tail, token).is_lt())
                    })
                }
            };
            rest = &rest[skip..];
        }
        ControlFlow::Continue(())
    }
}

/// The longest part of a pattern without wildcards. Every match contains it.
fn longest_text(pattern: &[u8]) -> &[u8] {
    let parts = pattern.split(|byte| [WILDCARD, FULL_WILDCARD].contains(byte));
    parts.max_by_key(|part| part.len()).unwrap_or_default()
}

/// The first of these subjects in whose name the text begins. It may end in a later name.
fn next_with(entries: &Entries, text: &Finder<'_>, ids: Range<SubjectId>) -> Option<SubjectId> {
    let from = ids.start;
    let rest = entries.list.get(from as usize..ids.end as usize)?;
    let (end, name) = (rest.first()?.end, entries.name(from));
    // Where most names match, starting a search for each would only add to their checks.
    if name.starts_with(text.needle()) {
        return Some(from);
    }
    let start = end - name.len();
    let at = start + text.find(&entries.arena[start..rest.last()?.end])?;
    Some(from + leading(rest, |entry| entry.end <= at) as SubjectId)
}

/// How a walk proceeds after comparing a subject with the pattern.
enum Step<'p> {
    /// This subject matches.
    Match,
    /// This subject does not match, but the next one may.
    Next,
    /// Skip all subjects that share this subject's prefix of the given length.
    Past(usize),
    /// Among the subjects that share the prefix of the given length, skip to this token.
    To(usize, &'p [u8]),
}

fn step<'p>(name: &[u8], pattern: &'p [u8]) -> Step<'p> {
    let (mut have, mut want) = (tokens(name), tokens(pattern));
    // Where the current token begins.
    let mut at = 0;
    while let Some(token) = want.next() {
        let last = want.rest().is_none();
        if last && token == [FULL_WILDCARD] {
            let matches = have.rest().is_some_and(|rest| !rest.is_empty());
            return if matches { Step::Match } else { Step::Next };
        }
        let Some(actual) = have.next() else { return Step::Next };
        if token == [WILDCARD] {
            if last && actual.is_empty() {
                return Step::Next;
            }
        } else {
            match compare(actual, token) {
                Ordering::Less => return Step::To(at, token),
                Ordering::Equal => {}
                Ordering::Greater => return Step::Past(at),
            }
        }
        at += actual.len() + 1;
    }
    if have.rest().is_some() { Step::Past(at) } else { Step::Match }
}

/// Like `partition_point`, but by exponential search, which is fast if the result is small.
fn leading<T: Copy>(items: &[T], is_before: impl Fn(T) -> bool) -> usize {
    let mut end = 1;
    while end < items.len() && is_before(items[end]) {
        end *= 2;
    }
    let start = end / 2;
    start + items[start..end.min(items.len())].partition_point(|item| is_before(*item))
}

/// The rank of a byte in this order.
fn place(byte: u8) -> u8 {
    match byte {
        SEPARATOR => 0,
        ..SEPARATOR => byte + 1,
        _ => byte,
    }
}

fn compare(a: &[u8], b: &[u8]) -> Ordering {
    match a.iter().zip(b).find(|(a, b)| a != b) {
        Some((a, b)) => place(*a).cmp(&place(*b)),
        None => a.len().cmp(&b.len()),
    }
}

/// The ids sorted by name. Most comparisons only need the first eight bytes after the common
/// prefix.
fn sorted(entries: &Entries, ids: Range<SubjectId>) -> Vec<SubjectId> {
    let Some(first) = ids.clone().next().map(|id| entries.name(id)) else { return Vec::new() };
    let mut common = first.len();
    for id in ids.clone() {
        let same = entries.name(id).iter().zip(&first[..common]).take_while(|(a, b)| a == b);
        common = same.count();
    }
    let key = |id: SubjectId| {
        let mut key = [0; 8];
        for (key, byte) in key.iter_mut().zip(&entries.name(id)[common..]) {
            *key = place(*byte);
        }
        (u64::from_be_bytes(key), id)
    };
    let mut keys: Vec<(u64, SubjectId)> = ids.map(key).collect();
    keys.sort_unstable_by(|(a_key, a), (b_key, b)| {
        a_key.cmp(b_key).then_with(|| compare(entries.name(*a), entries.name(*b)))
    });
    keys.into_iter().map(|(_, id)| id).collect()
}
