//! The subjects of a stream: how many messages each has, and where the first and the last are.
//!
//! All names are in one buffer. Each subject also takes an entry of 40 bytes and a slot of 8 bytes
//! in the hash table: the entry's number and 32 bits of its hash, so that the table grows without
//! reading names. A subject without messages keeps its entry, because it may return, until
//! [`Subjects::maintain`] finds too many of them. Filters with wildcards find their subjects in
//! sorted order; see [`order`].
//!
//! Empty subjects and those with the byte 0x7f have no entry. In upstream's tree 0x7f marks the end
//! of a subject, and replicas must agree on which subjects are indexed.

mod groups;
mod order;
mod signature;

use crate::base::long_step;
use crate::base::sorted::Sort as _;
use crate::ds::generic_sublist::SimpleSublist;
use crate::ds::keep_break;
use crate::store::stream::Filter;
use crate::wire::subject::{has_empty_token, is_literal, matches};
use hashbrown::hash_table::Entry as TableEntry;
use hashbrown::{DefaultHashBuilder, HashTable};
use order::Order;
use std::cell::RefCell;
use std::hash::BuildHasher;
use std::ops::ControlFlow;

/// The state of a subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubjectState {
    /// Number of messages.
    pub messages: u64,
    /// The block of the first message, or an earlier one.
    pub first_block: u32,
    /// The block of the last message, or a later one.
    pub last_block: u32,
    /// Sequence of the first message; 0 if it is unknown and must be searched for from
    /// `first_block` on.
    pub first_seq: u64,
    /// Sequence of the last message; 0 if it is unknown and must be searched for from `last_block`
    /// back.
    pub last_seq: u64,
}

/// Identifies a subject until [`Subjects::clear`] or [`Subjects::maintain`] is called.
pub type SubjectId = u32;

/// With fewer entries without messages than this, compacting is not worth it.
const DEAD_MIN: usize = 4096;
/// Names of entries without messages may take this many bytes, however few the others take.
const DEAD_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Copy, Debug)]
struct Slot {
    hash: u32,
    id: SubjectId,
}

impl Slot {
    fn table_hash(&self) -> u64 {
        table_hash(self.hash)
    }
}

/// The table uses the lowest bits for the slot and the highest ones for the tag.
fn table_hash(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// Where the name ends in the buffer. It begins at the end of the previous one.
    end: usize,
    state: SubjectState,
}

/// Names and states, by id.
#[derive(Clone, Debug, Default)]
struct Entries {
    list: Vec<Entry>,
    arena: Vec<u8>,
    /// A bit for each length that a name has had; see [`length_bit`].
    lengths: u128,
}

fn length_bit(len: usize) -> u128 {
    1 << len.min(u128::BITS as usize - 1)
}

impl Entries {
    fn len(&self) -> usize {
        self.list.len()
    }

    fn name(&self, id: SubjectId) -> &[u8] {
        let at = id as usize;
        let start = if at == 0 { 0 } else { self.list[at - 1].end };
        &self.arena[start..self.list[at].end]
    }

    /// Prefetches entries, then names, into the CPU cache. Handles only the first 64 ids.
    fn look_ahead(&self, ids: &[SubjectId]) {
        let mut ends = [0; 64];
        for (end, id) in ends.iter_mut().zip(ids) {
            *end = self.list.get(*id as usize).map_or(0, |entry| entry.end);
        }
        let bytes =
            ends.iter().take(ids.len()).filter_map(|end| self.arena.get(end.wrapping_sub(1)));
        std::hint::black_box(bytes.fold(0, |all, byte| all ^ byte));
    }

    /// Adds a subject; `None` if all ids are used.
    // Inlined, so that the state stays in registers. Copying it through memory would wait for
    // earlier writes that miss the cache, which takes a quarter of the time for opening a large
    // stream.
    #[inline(always)]
    fn push(&mut self, name: &[u8], state: SubjectState) -> Option<SubjectId> {
        let id = SubjectId::try_from(self.list.len()).ok()?;
        self.lengths |= length_bit(name.len());
        reserve(&mut self.arena, name.len());
        self.arena.extend_from_slice(name);
        reserve(&mut self.list, 1);
        self.list.push(Entry { end: self.arena.len(), state });
        Some(id)
    }

    fn iter(&self) -> impl Iterator<Item = (SubjectId, &[u8], &SubjectState)> {
        let mut start = 0;
        (0..).zip(&self.list).map(move |(id, entry)| {
            let name = &self.arena[start..entry.end];
            start = entry.end;
            (id, name, &entry.state)
        })
    }
}

/// Reserves room for `more`, but grows only by a sixteenth, whereas a vector would double. The
/// system remaps large vectors instead of copying them.
fn reserve<T>(vec: &mut Vec<T>, more: usize) {
    const SMALL: usize = 64 * 1024;
    if vec.capacity() - vec.len() < more && vec.len() > SMALL {
        vec.reserve_exact(more.max(vec.len() / 16));
    }
}

/// Whether a subject can have an entry.
fn is_indexed(name: &[u8]) -> bool {
    !name.is_empty() && memchr::memchr(0x7f, name).is_none()
}

/// All subjects of a stream.
#[derive(Clone, Debug, Default)]
pub struct Subjects {
    table: HashTable<Slot>,
    entries: Entries,
    /// Number of entries with messages.
    live: usize,
    /// The length of their names.
    live_bytes: usize,
    order: RefCell<Order>,
    hasher: DefaultHashBuilder,
}

type Visitor<'a> = &'a mut dyn FnMut(SubjectId, &[u8], &SubjectState) -> ControlFlow<()>;

impl Subjects {
    /// Reserves room for this many subjects with this many bytes in all.
    pub fn with_capacity(subjects: usize, bytes: usize) -> Self {
        let (list, arena) = (Vec::with_capacity(subjects), Vec::with_capacity(bytes));
        let entries = Entries { list, arena, lengths: 0 };
        Self { table: HashTable::with_capacity(subjects), entries, ..Self::default() }
    }

    /// Number of subjects with messages.
    pub fn len(&self) -> usize {
        self.live
    }

    /// Number of entries without messages.
    pub fn dead(&self) -> usize {
        self.entries.len() - self.live
    }

    /// The memory that the subjects with messages need, bytes.
    pub fn live_memory(&self) -> usize {
        self.live_bytes + self.live * (size_of::<Entry>() + size_of::<Slot>())
    }

    /// Whether no subject has messages.
    pub fn is_empty(&self) -> bool {
        self.live == 0
    }

    /// The id of a subject with messages.
    pub fn find(&self, subject: &[u8]) -> Option<SubjectId> {
        let hash = self.hash(subject);
        let is = |slot: &Slot| slot.hash == hash && self.entries.name(slot.id) == subject;
        let id = self.table.find(table_hash(hash), is)?.id;
        (self.state(id).messages > 0).then_some(id)
    }

    /// Whether a subject may have this length. That is quicker to tell than [`Subjects::find`].
    pub fn may_have_len(&self, len: usize) -> bool {
        self.entries.lengths & length_bit(len) != 0
    }

    /// The state of a subject with messages.
    pub fn get(&self, subject: &[u8]) -> Option<&SubjectState> {
        self.find(subject).map(|id| self.state(id))
    }

    /// The name of a subject.
    pub fn name(&self, id: SubjectId) -> &[u8] {
        self.entries.name(id)
    }

    /// The state of a subject.
    pub fn state(&self, id: SubjectId) -> &SubjectState {
        &self.entries.list[id as usize].state
    }

    /// The state of a subject, to change where its messages are. Only [`Subjects::add`] and
    /// [`Subjects::remove`] change their number.
    pub fn state_mut(&mut self, id: SubjectId) -> &mut SubjectState {
        &mut self.entries.list[id as usize].state
    }

    /// All subjects with messages, in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &SubjectState)> {
        self.iter_live().map(|(_, name, state)| (name, state))
    }

    /// Adds a subject without checking whether it exists already; it must not.
    #[inline]
    pub fn insert_unique(&mut self, name: &[u8], state: SubjectState) {
        if !is_indexed(name) {
            return;
        }
        let hash = self.hash(name);
        // An archive's index may repeat a subject, and each repetition would make the next slower.
        let is_it = |slot: &Slot| slot.hash == hash && self.entries.name(slot.id) == name;
        if self.table.find(table_hash(hash), is_it).is_some() {
            return;
        }
        let Some(id) = self.entries.push(name, state) else { return };
        self.order.get_mut().sign(&self.entries);
        if state.messages > 0 {
            self.live += 1;
            self.live_bytes += name.len();
        }
        self.table.insert_unique(table_hash(hash), Slot { hash, id }, Slot::table_hash);
    }

    /// Counts message `seq` in `block`, which is newer than all others of the subject. `None` if
    /// the subject cannot have an entry.
    pub fn add(&mut self, subject: &[u8], block: u32, seq: u64) -> Option<SubjectId> {
        let (id, state) = self.count(subject)?;
        if state.messages == 1 {
            (state.first_block, state.first_seq) = (block, seq);
        }
        (state.last_block, state.last_seq) = (block, seq);
        Some(id)
    }

    /// Counts message `seq` in `block`, which is older than all others of the subject. Returns how
    /// many there were before; 0 if the subject cannot have an entry.
    pub fn add_older(&mut self, subject: &[u8], block: u32, seq: u64) -> u64 {
        let Some((_, state)) = self.count(subject) else { return 0 };
        if state.messages == 1 {
            (state.last_block, state.last_seq) = (block, seq);
        }
        (state.first_block, state.first_seq) = (block, seq);
        state.messages - 1
    }

    /// Decrements a subject's message count and returns the new count. The caller updates the first
    /// and last position.
    pub fn remove(&mut self, id: SubjectId) -> u64 {
        self.remove_many(id, 1)
    }

    /// [`Subjects::remove`] for `count` messages.
    pub(super) fn remove_many(&mut self, id: SubjectId, count: u64) -> u64 {
        if (1..=count).contains(&self.state(id).messages) {
            self.live -= 1;
            self.live_bytes -= self.entries.name(id).len();
        }
        let state = &mut self.entries.list[id as usize].state;
        state.messages = state.messages.saturating_sub(count);
        state.messages
    }

    /// Removes all subjects and frees their memory.
    pub fn clear(&mut self) {
        *self = Self { hasher: self.hasher.clone(), ..Self::default() };
    }

    /// Whether the names of entries without messages take too much memory to wait. No limit of a
    /// stream or an account counts them.
    pub fn is_bloated(&self) -> bool {
        self.entries.arena.len().saturating_sub(self.live_bytes)
            > self.live_bytes.max(DEAD_BYTES_MAX)
    }

    /// Removes the entries without messages if there are many and they outweigh the others.
    /// Returns whether ids have changed.
    pub fn maintain(&mut self) -> bool {
        let worth = self.dead() > self.live.max(DEAD_MIN) || self.is_bloated();
        if worth {
            self.compact();
        }
        worth
    }

    /// Prefetches the data that [`Subjects::add`] and similar functions need for these subjects, so
    /// that the cache misses overlap. Useful in a large table, for batches of up to 64.
    pub fn look_ahead<'n>(&self, names: impl IntoIterator<Item = &'n [u8]>) {
        // Do one kind of work at a time: the shorter each step, the more memory accesses run in
        // parallel.
        let (mut hashes, mut ids) = ([0; 64], [0; 64]);
        let mut count = 0;
        for (name, hash) in names.into_iter().zip(&mut hashes) {
            *hash = self.hash(name);
            count += 1;
        }
        for (hash, id) in hashes.iter().zip(&mut ids).take(count) {
            let found = self.table.find(table_hash(*hash), |slot| slot.hash == *hash);
            *id = found.map_or(0, |slot| slot.id);
        }
        self.entries.look_ahead(&ids[..count]);
    }

    /// Passes every matching subject with messages to `f`, until it breaks. Without wildcards,
    /// subjects come in the order in which they were added. Otherwise their order is unspecified,
    /// but the same in every run.
    pub fn try_for_each<B>(
        &self,
        filter: Filter<'_>,
        mut f: impl FnMut(SubjectId, &[u8], &SubjectState) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let mut flow = ControlFlow::Continue(());
        let _ =
            self.visit(filter, &mut |id, name, state| keep_break(f(id, name, state), &mut flow));
        flow
    }

    fn visit(&self, filter: Filter<'_>, f: Visitor<'_>) -> ControlFlow<()> {
        match filter {
            Filter::All => self.iter_live().try_for_each(|(id, name, state)| f(id, name, state)),
            Filter::Literal(subject) => match self.find(subject) {
                Some(id) => f(id, subject, self.state(id)),
                None => ControlFlow::Continue(()),
            },
            Filter::Pattern(pattern) => {
                self.walk([&[pattern][..]], |name| matches(name, pattern), f)
            }
            Filter::Set(set) => self.visit_set(set, f),
        }
    }

    /// Memory in use, bytes, including reserved memory.
    pub fn memory(&self) -> usize {
        self.table.allocation_size()
            + self.entries.list.capacity() * size_of::<Entry>()
            + self.entries.arena.capacity()
            + self.order.borrow().memory()
    }

    fn hash(&self, name: &[u8]) -> u32 {
        self.hasher.hash_one(name) as u32
    }

    fn iter_live(&self) -> impl Iterator<Item = (SubjectId, &[u8], &SubjectState)> {
        self.entries
            .iter()
            .inspect(|_| long_step::count(1))
            .filter(|(_, _, state)| state.messages > 0)
    }

    /// Counts a message of a subject, and creates its entry if necessary.
    fn count(&mut self, subject: &[u8]) -> Option<(SubjectId, &mut SubjectState)> {
        let hash = self.hash(subject);
        let entries = &self.entries;
        let is = |slot: &Slot| slot.hash == hash && entries.name(slot.id) == subject;
        let id = match self.table.entry(table_hash(hash), is, Slot::table_hash) {
            TableEntry::Occupied(slot) => slot.get().id,
            TableEntry::Vacant(_) if !is_indexed(subject) => return None,
            TableEntry::Vacant(slot) => {
                let id = self.entries.push(subject, SubjectState::default())?;
                slot.insert(Slot { hash, id });
                self.order.get_mut().sign(&self.entries);
                id
            }
        };
        let state = &mut self.entries.list[id as usize].state;
        if state.messages == 0 {
            self.live += 1;
            self.live_bytes += subject.len();
        }
        state.messages += 1;
        Some((id, state))
    }

    fn visit_set(&self, set: &SimpleSublist, f: Visitor<'_>) -> ControlFlow<()> {
        let mut patterns = Vec::new();
        set.for_each_subject(|pattern| patterns.push(pattern.to_vec()));
        long_step::count(patterns.len());
        if patterns.iter().all(|pattern| is_literal(pattern)) {
            patterns.order();
            let mut ids = patterns.iter().filter_map(|subject| self.find(subject));
            return ids.try_for_each(|id| f(id, self.name(id), self.state(id)));
        }
        // A set does not match subjects with empty tokens.
        let is_meant = |name: &[u8]| set.has_interest(name) && !has_empty_token(name);
        let groups = groups::groups(patterns);
        self.walk(groups.iter().map(Vec::as_slice), is_meant, &mut |id, name, state| {
            if is_meant(name) { f(id, name, state) } else { ControlFlow::Continue(()) }
        })
    }

    /// Passes every subject that matches a pattern of one of the [`groups`] to `f`. Searches the
    /// sorted subjects and checks the others one by one.
    fn walk<'p, P: AsRef<[u8]> + 'p>(
        &self,
        groups: impl IntoIterator<Item = &'p [P]>,
        matches_any: impl Fn(&[u8]) -> bool,
        f: Visitor<'_>,
    ) -> ControlFlow<()> {
        if let Ok(mut order) = self.order.try_borrow_mut() {
            // The borrow fails in a nested walk from `f`, which then uses the order as it is.
            order.prepare(&self.entries);
        }
        let mut f = |id: SubjectId, name: &[u8]| match self.state(id) {
            state if state.messages > 0 => f(id, name, state),
            _ => ControlFlow::Continue(()),
        };
        let order = self.order.borrow();
        let mut patterns: Vec<&[u8]> = Vec::new();
        for group in groups {
            patterns.extend(group.iter().map(P::as_ref));
            for (i, pattern) in group.iter().enumerate() {
                order.walk(&self.entries, pattern.as_ref(), |id, name| {
                    let came = group[..i].iter().any(|earlier| matches(name, earlier.as_ref()));
                    if came { ControlFlow::Continue(()) } else { f(id, name) }
                })?;
            }
        }
        order.sift(&self.entries, &patterns, |id| {
            let name = self.entries.name(id);
            let is_meant = self.state(id).messages > 0 && matches_any(name);
            if is_meant { f(id, name) } else { ControlFlow::Continue(()) }
        })
    }

    /// Removes all entries without messages.
    fn compact(&mut self) {
        let Entries { list, arena, .. } = &mut self.entries;
        // Maps old ids to new ones.
        let mut kept: Vec<Option<SubjectId>> = Vec::with_capacity(list.len());
        let (mut next, mut start, mut end) = (0, 0, 0);
        for at in 0..list.len() {
            let mut entry = list[at];
            let name = start..entry.end;
            start = name.end;
            if entry.state.messages == 0 {
                kept.push(None);
                continue;
            }
            kept.push(Some(next));
            let len = name.len();
            arena.copy_within(name, end);
            end += len;
            entry.end = end;
            list[next as usize] = entry;
            next += 1;
        }
        list.truncate(next as usize);
        arena.truncate(end);
        list.shrink_to_fit();
        arena.shrink_to_fit();
        self.table.retain(|slot| match kept[slot.id as usize] {
            Some(id) => {
                slot.id = id;
                true
            }
            None => false,
        });
        self.table.shrink_to_fit(Slot::table_hash);
        self.order.get_mut().renumber(&self.entries, &kept);
    }
}

#[cfg(test)]
mod tests;
