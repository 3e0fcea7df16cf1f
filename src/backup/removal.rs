//! Removes old runs, the series of deleted streams, and erased messages. Any number of servers may do so at once.

use super::names::{Kind, Listing, Object, SeriesName};
use super::repository::unless_damaged;
use super::{Ahead, Error, Repository, segment};
use crate::base::sorted::SortedSet;
use crate::store::file::state::Gaps;
use std::time::Duration;

/// How often an erasure begins again because another server has replaced a segment first.
const ERASE_TRIES: usize = 5;
/// For how long after a stream's deletion its last run may still be written.
const LATE_RUN_NS: i64 = 120_000_000_000;

/// What is left after old runs are removed.
#[derive(Default)]
pub(super) struct Pruned {
    /// When the next run can go.
    pub next_ns: Option<i64>,
    /// The number of the oldest run.
    pub oldest: u64,
    /// The sequences in its segments that no run holds.
    pub unheld: Gaps,
}

impl Repository {
    /// Deletes runs first, so that each one that is listed is whole.
    async fn delete(
        &self,
        series: &SeriesName,
        listing: &Listing,
        up_to_run: u64,
        stays: impl Fn(&Object) -> bool,
    ) -> Result<(), Error> {
        let (mut runs, mut others) = (Vec::new(), Vec::new());
        for object in listing.objects.iter().filter(|it| it.run <= up_to_run && !stays(it)) {
            if object.kind == Kind::Run { &mut runs } else { &mut others }
                .push(series.path(object));
        }
        let unfinished = listing.unfinished.iter().filter(|(run, _)| *run <= up_to_run);
        others.extend(unfinished.map(|(_, name)| series.path(name)));
        for paths in [runs, others] {
            let target = self.target.clone();
            let mut deleted = Ahead::new(&self.tasks, paths, move |path: String| {
                let target = target.clone();
                async move { target.delete(&path).await }
            });
            while let Some(outcome) = deleted.next().await {
                outcome?;
            }
        }
        Ok(())
    }

    /// Removes the runs before the one that was the last `keep_ns` ago, and what only they list.
    pub(super) async fn prune(
        &self,
        series: &SeriesName,
        listing: &Listing,
        keep_ns: i64,
    ) -> Result<Pruned, Error> {
        let (runs, now_ns) = (&listing.runs, self.now_ns());
        let Some(first) = runs.first() else { return Ok(Pruned::default()) };
        let again = || Pruned { next_ns: Some(now_ns), ..Pruned::default() };
        let oldest = self.last_run_until(series, runs, now_ns.saturating_sub(keep_ns)).await?;
        let oldest = oldest.map_or(*first, |run| run.number);
        let next = runs.iter().copied().find(|number| *number > oldest);
        // The oldest run lists all earlier objects that any later one does. That may not hold if a store has
        // ignored `If-None-Match` and let a former leader replace it, so two later ones count, too.
        let mut asked = vec![oldest, next.unwrap_or(oldest), listing.last_run()];
        asked.dedup();
        let (mut listed, mut next_ns, mut unheld) = (SortedSet::new(), None, None);
        for number in asked {
            let Some(run) = unless_damaged(self.run(series, number).await)? else {
                return Ok(again());
            };
            let Some((contents, _)) = unless_damaged(self.contents(series, &run).await)? else {
                return Ok(again());
            };
            listed.extend(contents.segments.iter().map(|it| it.id).chain([run.header.base_id]));
            unheld = Some(unheld.unwrap_or_else(|| contents.covered()).without(&contents.held));
            if Some(number) == next {
                next_ns = Some(run.header.time.unix_ns().saturating_add(keep_ns));
            }
        }
        let stays = |object: &Object| match object.id() {
            Some(id) => listed.contains(&id) && listing.get(id) == Some(*object),
            None => object.run == oldest,
        };
        self.delete(series, listing, oldest, stays).await?;
        Ok(Pruned { next_ns, oldest, unheld: unheld.unwrap_or_default() })
    }

    /// Marks the series of a deleted stream as ended, and removes it `keep` later. Returns when to call this
    /// again, in nanoseconds since the Unix epoch; `None` once the series is gone.
    ///
    /// # Errors
    /// If the target fails.
    pub async fn retire(&self, series: &SeriesName, keep: Duration) -> Result<Option<i64>, Error> {
        let (listing, now_ns) = (self.list(series).await?, self.now_ns());
        let keep_ns = keep.as_nanos().try_into().unwrap_or(i64::MAX);
        let ended_ns = listing.ended_ns().unwrap_or(now_ns);
        let end_ns = ended_ns.saturating_add(keep_ns);
        if end_ns <= now_ns {
            self.delete(series, &listing, u64::MAX, |_| false).await?;
            self.target.delete_folder(&series.to_string()).await;
            return Ok(None);
        }
        if listing.ended_ns().is_none() {
            let mark = Object { run: listing.last_run(), kind: Kind::Ended { time_ns: now_ns } };
            self.put(series, mark, Vec::new()).await?;
        }
        let next_ns = match self.opens(series) {
            true => self.prune(series, &listing, keep_ns).await?.next_ns,
            false => None,
        };
        let earliest_ns = now_ns.saturating_add(keep_ns / 100);
        let next_ns = next_ns.map_or(end_ns, |next_ns| next_ns.max(earliest_ns).min(end_ns));
        // A run that was under way may still arrive, and then needs another mark.
        let again_ns =
            Some(ended_ns.saturating_add(LATE_RUN_NS)).filter(|again_ns| now_ns < *again_ns);
        Ok(Some(again_ns.map_or(next_ns, |again_ns| again_ns.min(next_ns))))
    }

    /// Replaces each segment that has one of the messages `seqs` by a version without it.
    ///
    /// # Errors
    /// If the target fails.
    pub async fn erase(&self, series: &SeriesName, seqs: &Gaps) -> Result<(), Error> {
        self.erase_up_to(series, u64::MAX, seqs).await
    }

    /// The same for the segments that were sent for the runs up to `run`.
    pub(super) async fn erase_up_to(
        &self,
        series: &SeriesName,
        run: u64,
        seqs: &Gaps,
    ) -> Result<(), Error> {
        for _ in 0..ERASE_TRIES {
            let (listing, mut is_done) = (self.list(series).await?, true);
            for object in listing.objects.iter().filter(|object| object.run <= run) {
                is_done &= self.erase_from(series, &listing, *object, seqs).await?;
            }
            if is_done {
                return self.delete(series, &listing, listing.last_run(), |_| true).await;
            }
        }
        Err(Error::Overtaken)
    }

    /// Returns false if another server has replaced the object first.
    async fn erase_from(
        &self,
        series: &SeriesName,
        listing: &Listing,
        object: Object,
        seqs: &Gaps,
    ) -> Result<bool, Error> {
        let Kind::Segment { id, first, last, version } = object.kind else { return Ok(true) };
        if seqs.between(first, last).is_empty() {
            return Ok(true);
        }
        if listing.get(id) == Some(object) {
            let content = match self.get(series, object).await {
                Err(Error::Missing(_)) => return Ok(false),
                content => unless_damaged(content)?,
            };
            match content.and_then(|content| segment::erase(&content, seqs)) {
                Some((_, false)) => return Ok(true),
                Some((content, true)) => {
                    let kind = Kind::Segment { id, first, last, version: version + 1 };
                    if !self.put(series, Object { kind, ..object }, content).await? {
                        return Ok(false);
                    }
                }
                // No restore can use a damaged segment, but the message may be legible in it.
                None => {}
            }
        }
        self.target.delete(&series.path(&object)).await.map(|()| true)
    }
}
