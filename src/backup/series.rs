//! Adds runs to a series.

use super::names::{Kind, Listing, Object, SeriesName};
use super::removal::Pruned;
use super::repository::unless_damaged;
use super::run::{self, Contents, Documents, Header, Segment, document};
use super::{Error, Repository, SegmentWriter, segment};
use crate::store::file::state::Gaps;
use bytes::Bytes;
use std::time::Duration;

/// Segments are rewritten once their removed messages exceed the others by so many bytes.
const REMOVED_BYTES_MAX: u64 = 64 << 10;
/// Neighbours of fewer bytes are joined once there are so many, or a trickle would make a list without end.
const SMALL: (u64, usize) = (64 << 10, 256);
/// Documents of fewer bytes get no base.
const BASE_BYTES_MIN: u64 = 4 << 10;
/// A series that changes is listed so many times within `keep`.
const REVIEWS: i64 = 100;
/// Removed messages that share a segment with others are erased so many times within `keep`. Each time may send
/// the whole stream again. The times are fixed, so that changes of the leader add none.
const SWEEPS: i64 = 4;

/// A series as its writer knows it.
pub struct Series {
    repository: Repository,
    name: SeriesName,
    keep_ns: i64,
    last_run: u64,
    last_header: Header,
    base: Documents,
    /// That of the last run, and the segments that were sent since.
    contents: Contents,
    /// Whether the last run is not `contents`.
    is_outdated: bool,
    /// When old runs are to be removed.
    review_ns: Option<i64>,
    /// When removed messages are erased next, and those that this writer has erased.
    sweep_ns: i64,
    swept: Gaps,
}

impl Series {
    /// Reads the last run. If that is damaged, the next one sends all messages again.
    ///
    /// # Errors
    /// If the target fails.
    pub async fn open(
        repository: &Repository,
        name: SeriesName,
        keep: Duration,
    ) -> Result<Self, Error> {
        let (listing, mut last) = (repository.list(&name).await?, None);
        if let Some(number) = listing.runs.last()
            && let Some(run) = unless_damaged(repository.run(&name, *number).await)?
            && let Some(read) = unless_damaged(repository.contents(&name, &run).await)?
        {
            last = Some((run.header, read));
        }
        let is_outdated = last.is_none() || listing.ended_ns().is_some();
        let (last_header, (contents, base)) = last.unwrap_or_default();
        let has_removed = !contents.covered().without(&contents.held).is_empty();
        let mut series = Self {
            repository: repository.clone(),
            name,
            keep_ns: keep.as_nanos().try_into().unwrap_or(i64::MAX),
            last_run: listing.last_run(),
            last_header,
            base,
            contents,
            is_outdated,
            review_ns: (listing.runs.len() > 1 || has_removed).then_some(i64::MIN),
            sweep_ns: 0,
            swept: Gaps::default(),
        };
        series.plan_sweep();
        series.forget_missing(&listing);
        Ok(series)
    }

    /// Has the next run send again what somebody has removed from the target.
    fn forget_missing(&mut self, listing: &Listing) {
        let before = self.contents.segments.len();
        self.contents.segments.retain(|segment| listing.get(segment.id).is_some());
        self.is_outdated |= self.contents.segments.len() < before;
        if self.last_header.base().is_some_and(|_| listing.get(self.last_header.base_id).is_none())
        {
            (self.last_header, self.base, self.is_outdated) =
                (Header::default(), Documents::new(), true);
        }
    }

    /// A document of the last run.
    pub fn document(&self, name: &str) -> Option<&Bytes> {
        self.contents.documents.get(name)
    }

    /// Whether the last run has these documents. Ids do not count, since they change with time alone.
    pub fn has(&self, documents: &Documents) -> bool {
        let counts = |(name, _): &(&String, &Bytes)| *name != document::REMEMBERED;
        !self.is_outdated
            && self.contents.documents.iter().filter(counts).eq(documents.iter().filter(counts))
    }

    /// The sequences of the messages that need not be sent again.
    pub fn stored(&self) -> Gaps {
        self.contents.held.within(&self.contents.covered())
    }

    /// Forgets all segments, unless the [stored](Self::stored) message `seq` has this time. A stream that has lost
    /// its end uses those sequences again.
    ///
    /// # Errors
    /// If the target fails.
    pub async fn expect_message(&mut self, seq: u64, time_ns: i64) -> Result<(), Error> {
        let segments = &self.contents.segments;
        let stored_ns = match segments.get(segments.partition_point(|it| it.last < seq)) {
            None => None,
            Some(segment) if segment.last == seq => Some(segment.last_ns),
            Some(segment) => {
                unless_damaged(self.repository.segment(&self.name, segment, None).await)?
                    .and_then(|(_, content)| segment::time_of(&content, seq))
            }
        };
        if stored_ns != Some(time_ns) {
            self.contents.segments.clear();
            self.is_outdated = true;
        }
        Ok(())
    }

    /// Begins a run of a stream that holds these messages. Returns those that have to be sent.
    pub fn plan(&mut self, held: Gaps) -> Gaps {
        let unsent = held.without(&self.stored());
        keep_useful(&mut self.contents.segments, &held, &unsent);
        (self.contents.held, self.is_outdated) = (held, true);
        self.contents.held.without(&self.contents.covered())
    }

    /// A writer for the messages of [`Self::plan`].
    pub fn segment_writer(&self) -> SegmentWriter {
        SegmentWriter::beside(&self.contents.segments)
    }

    /// Sends the segments that `writer` has ended. They count for a later try, too.
    ///
    /// # Errors
    /// If the target fails.
    pub async fn send(&mut self, writer: &mut SegmentWriter) -> Result<(), Error> {
        for (segment, content) in writer.take_finished() {
            let segment =
                Segment { run: self.last_run + 1, id: self.repository.new_id(), ..segment };
            self.repository.put(&self.name, segment.object(), content).await?;
            let segments = &mut self.contents.segments;
            segments.insert(segments.partition_point(|it| it.last < segment.first), segment);
        }
        Ok(())
    }

    /// Writes the run, once all planned messages are sent.
    ///
    /// # Errors
    /// If the target fails. After [`Error::Overtaken`], open the series again.
    pub async fn commit(&mut self, header: Header, documents: Documents) -> Result<(), Error> {
        let unsent = self.contents.held.without(&self.contents.covered());
        assert!(unsent.is_empty(), "a run lacks the messages {:?}", unsent.bounds());
        (self.contents.documents, self.is_outdated) = (documents, true);
        let (number, all) = (self.last_run + 1, self.contents.encode());
        let mut changes = run::changes(&self.base, &all);
        let Header { base_run, base_id, changed_bytes, .. } = self.last_header;
        let changed_bytes = changed_bytes.saturating_add(run::size(&changes));
        let (mut header, mut new_base) =
            (Header { base_run, base_id, changed_bytes, ..header }, None);
        let whole = run::changes(&Documents::new(), &all);
        // The changes have cost as much as a new base does.
        if changed_bytes >= run::size(&whole) {
            header = Header { base_run: 0, base_id: 0, changed_bytes: 0, ..header };
            (changes, new_base) = (whole, Some(Documents::new()));
            if run::size(&changes) >= BASE_BYTES_MIN {
                (header.base_run, header.base_id) = (number, self.repository.new_id());
                let base = Object { run: number, kind: Kind::Base { id: header.base_id } };
                self.repository.put(&self.name, base, run::encode(&header, &changes)).await?;
                (changes, new_base) = (Vec::new(), Some(all));
            }
        }
        let run = run::encode(&header, &changes);
        if !self.repository.put(&self.name, Object::run(number), run).await? {
            return Err(Error::Overtaken);
        }
        if number > 1 {
            self.review_ns =
                Some(self.review_ns.unwrap_or(i64::MAX).min(self.earliest_review_ns()));
        }
        (self.last_run, self.last_header, self.is_outdated) = (number, header, false);
        new_base.into_iter().for_each(|base| self.base = base);
        Ok(())
    }

    fn plan_sweep(&mut self) {
        let (now_ns, every_ns) = (self.repository.now_ns(), (self.keep_ns / SWEEPS).max(1));
        self.sweep_ns = (now_ns - now_ns.rem_euclid(every_ns)).saturating_add(every_ns);
    }

    fn earliest_review_ns(&self) -> i64 {
        self.repository.now_ns().saturating_add(self.keep_ns / REVIEWS)
    }

    /// Removes what is older than `keep`, if the time for that has come, and notices missing objects.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub async fn review(&mut self) -> Result<(), Error> {
        if self.review_ns.is_none_or(|due| self.repository.now_ns() < due) {
            return Ok(());
        }
        self.review_ns = Some(self.earliest_review_ns());
        let listing = self.repository.list(&self.name).await?;
        if listing.last_run() != self.last_run {
            return Err(Error::Overtaken);
        }
        self.forget_missing(&listing);
        let Pruned { mut next_ns, oldest, unheld } =
            self.repository.prune(&self.name, &listing, self.keep_ns).await?;
        let unswept = unheld.without(&self.swept);
        if self.repository.now_ns() >= self.sweep_ns {
            self.plan_sweep();
            if !unswept.is_empty() {
                self.repository.erase_up_to(&self.name, oldest, &unswept).await?;
                self.swept = unheld;
            }
        } else if !unswept.is_empty() {
            next_ns = Some(next_ns.unwrap_or(i64::MAX).min(self.sweep_ns));
        }
        self.review_ns = next_ns.map(|next_ns| next_ns.max(self.earliest_review_ns()));
        Ok(())
    }
}

/// Drops the segments that have no held message, and those whose messages are to be sent again.
fn keep_useful(segments: &mut Vec<Segment>, held: &Gaps, unsent: &Gaps) {
    let count = |seqs: &Gaps, segment: &Segment| seqs.between(segment.first, segment.last).len();
    // A repair can bring back a message between the others.
    segments.retain(|segment| count(held, segment) > 0 && count(unsent, segment) == 0);
    let held_bytes = |it: &Segment| {
        let bytes = u128::from(it.bytes) * u128::from(count(held, it).min(it.messages));
        bytes / u128::from(it.messages)
    };
    let all_bytes: u128 = segments.iter().map(|segment| u128::from(segment.bytes)).sum();
    if all_bytes > 2 * segments.iter().map(held_bytes).sum::<u128>() + u128::from(REMOVED_BYTES_MAX)
    {
        segments.retain(|segment| 2 * held_bytes(segment) >= segment.bytes.into());
    }
    let groups = || segments.chunk_by(|one, next| one.bytes.max(next.bytes) < SMALL.0);
    if segments.len() - groups().count() >= SMALL.1 {
        *segments = groups().filter(|group| group.len() == 1).flatten().copied().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Segments of ten messages.
    fn segments(sizes: impl IntoIterator<Item = u64>) -> Vec<Segment> {
        let segment = |(n, bytes): (u64, u64)| Segment {
            first: 10 * n + 1,
            last: 10 * n + 10,
            messages: 10,
            bytes,
            ..Segment::default()
        };
        (0..).zip(sizes).map(segment).collect()
    }

    fn kept(mut segments: Vec<Segment>, held: &[(u64, u64)], unsent: &[(u64, u64)]) -> Vec<u64> {
        let [held, unsent] = [held, unsent].map(|ranges| ranges.iter().copied().collect::<Gaps>());
        keep_useful(&mut segments, &held, &unsent);
        segments.iter().map(|segment| segment.first).collect()
    }

    #[test]
    fn segments_stay_while_most_of_all_is_held() {
        let three = || segments([1 << 20; 3]);
        assert_eq!(kept(three(), &[(10, 30)], &[]), [1, 11, 21]);
        assert_eq!(kept(three(), &[(11, 35)], &[(31, 35)]), [11, 21]);
        assert_eq!(kept(three(), &[(1, 30)], &[(15, 15)]), [1, 21]);
        assert_eq!(kept(three(), &[(1, 1), (11, 11), (21, 30)], &[]), [21]);
    }

    #[test]
    fn many_small_neighbours_are_joined() {
        let with_small = |count| segments([100, 1 << 20].into_iter().chain(vec![100; count]));
        assert_eq!(kept(with_small(SMALL.1), &[(1, 9999)], &[]).len(), 2 + SMALL.1);
        assert_eq!(kept(with_small(SMALL.1 + 1), &[(1, 9999)], &[]), [1, 11]);
    }
}
