//! Finds the runs to restore, and lists and checks series.

use super::names::{Object, SeriesName};
use super::repository::Run;
use super::run::{self, Documents, Header, Segment, document};
use super::{Ahead, Error, Repository, segment};
use crate::base::duration::GoDuration;
use crate::base::sorted::{Sort as _, SortedMap, SortedSet};
use crate::model::Time;

/// Which backups are wanted. `None` selects all, or the newest.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// See [`Header::site`].
    pub site: Option<String>,
    /// The account.
    pub account: Option<String>,
    /// The stream. Only a stream that is named is found after its deletion.
    pub stream: Option<String>,
    /// The time whose state is wanted, in nanoseconds since the Unix epoch.
    pub at_ns: Option<i64>,
}

/// Reads a time in RFC 3339, or an age such as `15m`.
///
/// # Errors
/// If the text is neither.
pub fn parse_time(text: &str, now_ns: i64) -> Result<i64, String> {
    let age = GoDuration::parse_with_days(text).ok().filter(|age| age.0 >= 0);
    let time = Time::parse(text).ok().map(Time::unix_ns);
    time.or(age.map(|age| now_ns.saturating_sub(age.0))).ok_or_else(|| {
        format!(
            "{text:?} is no time: write one such as 2027-01-31T14:30:00Z, or an age such as 15m"
        )
    })
}

/// A run that can be restored.
#[derive(Clone, Debug)]
pub struct Found {
    pub(super) series: SeriesName,
    pub(super) number: u64,
    /// What it says of itself.
    pub header: Header,
    /// Whether its stream was deleted by the selected time.
    is_deleted: bool,
    /// Why the run after it cannot be read, which may be the one that is wanted.
    next_damage: Option<Error>,
}

impl Found {
    /// The warning that another stream has taken the name of this run's, which was never deleted.
    pub fn was_created_again(&self) -> String {
        let Header { messages, time, .. } = &self.header;
        format!(
            "{} was created again after a loss; the lost one has {messages} messages as of {time}, and returns if \
             you name that time",
            self.header.label()
        )
    }

    /// Whether it is a run of this series.
    pub fn is_of(&self, series: &SeriesName) -> bool {
        self.series == *series
    }
}

/// The result of a [`Selection`].
#[derive(Debug, Default)]
pub struct Chosen {
    /// A run of each stream.
    pub streams: Vec<Found>,
    /// A run of each resolver, the newest first.
    pub resolvers: Vec<Found>,
    /// Why a stream that may be selected has no run among them.
    pub errors: Vec<Error>,
    /// Why a better run than a chosen one may exist.
    pub warnings: Vec<String>,
}

/// A series in a list.
#[derive(Clone, Debug)]
pub struct Summary {
    /// Its last sound run.
    pub last: Header,
    /// The time of its first sound run.
    pub first: Time,
    /// When its stream was found deleted.
    pub deleted: Option<Time>,
    /// The size of its objects.
    pub stored_bytes: u64,
}

impl Selection {
    fn admits(&self, header: &Header) -> bool {
        let is = |wanted: &Option<String>, name: &str| wanted.as_ref().is_none_or(|it| it == name);
        is(&self.account, &header.account) && is(&self.stream, &header.stream)
    }

    /// The run of one stream, among those of all series with its name.
    fn pick(&self, mut runs: Vec<Found>, chosen: &mut Chosen) {
        let sites: SortedSet<_> = runs.iter().map(|it| it.header.site.clone()).collect();
        runs.order_by_key(|found| found.header.time.unix_ns());
        let Some(found) = runs.pop() else { return };
        let (label, time) = (found.header.label(), found.header.time);
        if sites.len() > 1 {
            let sites = Vec::from_iter(sites);
            let text = format!("{label} has backups of the sites {sites:?}; name one");
            return chosen.errors.push(Error::Selection(text));
        }
        // An application may have declared its stream on a new cluster before anybody restored it.
        if let Some(lost) =
            runs.last().filter(|before| !before.is_deleted && !found.header.is_restored)
        {
            chosen.warnings.push(lost.was_created_again());
        }
        match (&found.next_damage, self.at_ns) {
            _ if found.is_deleted && self.stream.is_none() => return,
            (Some(damage), None) => {
                let text = format!("{damage}; the last sound run of {label} has the time {time}");
                return chosen.errors.push(Error::Stream(text));
            }
            (Some(damage), Some(_)) => {
                chosen.warnings.push(format!("{label} is taken as of {time}, since {damage}"));
            }
            (None, _) => {}
        }
        chosen.streams.push(found);
    }
}

impl Repository {
    /// Those of `series` that the key opens, and a warning if there are others.
    ///
    /// # Errors
    /// If it opens none of them.
    pub fn with_own_key(
        &self,
        mut series: Vec<SeriesName>,
    ) -> Result<(Vec<SeriesName>, Option<String>), Error> {
        let others = series.extract_if(.., |series| !self.opens(series)).count();
        let text = format!("{others} series of backups have another key, or none");
        match series.is_empty() && others > 0 {
            true => Err(Error::Selection(format!(
                "wrong or missing key: {text}. The key is `backup.key` in the configuration, or \
                 NATS_BACKUP_KEY for a command without -c"
            ))),
            false => Ok((series, (others > 0).then_some(text))),
        }
    }

    /// The runs that a selection means.
    ///
    /// # Errors
    /// If the target fails, the key is wrong, or nothing matches.
    pub async fn choose(&self, selection: &Selection) -> Result<Chosen, Error> {
        let mut all = self.all_series().await?;
        if let (Some(account), Some(stream)) = (&selection.account, &selection.stream) {
            all.retain(|series| series.is_of(account, stream));
        }
        let (all, warning) = self.with_own_key(all)?;
        let mut chosen = Chosen { warnings: Vec::from_iter(warning), ..Chosen::default() };
        let (repository, at_ns) = (self.clone(), selection.at_ns.unwrap_or(i64::MAX));
        let mut runs = Ahead::new(&self.tasks, all, move |it| repository.clone().find(it, at_ns));
        let (mut by_name, mut other_sites) = (SortedMap::new(), SortedSet::new());
        while let Some(found) = runs.next().await {
            let found = match found {
                Ok(Some(found)) if selection.admits(&found.header) => found,
                Ok(_) => continue,
                Err(error) if error.is_damage() => {
                    chosen.errors.push(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            let Header { site, account, stream, .. } = found.header.clone();
            if selection.site.as_ref().is_some_and(|wanted| *wanted != site) {
                other_sites.insert(site);
            } else if stream.is_empty() {
                chosen.resolvers.push(found);
            } else {
                by_name.entry((account, stream)).or_insert_with(Vec::new).push(found);
            }
        }
        if by_name.is_empty() && chosen.resolvers.is_empty() && chosen.errors.is_empty() {
            return Err(Error::Selection(match Vec::from_iter(other_sites) {
                sites if sites.is_empty() => format!(
                    "no backup has these names{}; `nats-server backup list` shows the names and times",
                    selection.at_ns.map_or("", |_| " and is as old as that time")
                ),
                sites => format!("only the sites {sites:?} have such backups; name one"),
            }));
        }
        by_name.into_values().for_each(|runs| selection.pick(runs, &mut chosen));
        self.align_mirrors(&mut chosen).await?;
        chosen.resolvers.order_by_key(|found| std::cmp::Reverse(found.header.time.unix_ns()));
        Ok(chosen)
    }

    pub(super) async fn find(self, series: SeriesName, at_ns: i64) -> Result<Option<Found>, Error> {
        let listing = self.list(&series).await?;
        let Some(first) = listing.runs.first() else { return Ok(None) };
        let Some(Run { number, header, .. }) =
            self.last_run_until(&series, &listing.runs, at_ns).await?
        else {
            return self.run(&series, *first).await.map(|_| None);
        };
        let next_damage = match number < listing.last_run() && header.time.unix_ns() < at_ns {
            true => self.run(&series, number + 1).await.err(),
            false => None,
        };
        if let Some(error) = next_damage.clone().filter(|error| !error.is_damage()) {
            return Err(error);
        }
        let is_deleted = listing.ended_ns().is_some_and(|ended_ns| ended_ns <= at_ns);
        Ok(Some(Found { series, number, header, is_deleted, next_damage }))
    }

    /// The JWTs that the runs of `resolvers` have, by the keys of their accounts. The first run that has a key counts.
    ///
    /// # Errors
    /// If the target fails, or a run is damaged.
    pub async fn jwts(&self, resolvers: &[Found]) -> Result<Documents, Error> {
        let mut jwts = Documents::new();
        for found in resolvers {
            let run = self.run(&found.series, found.number).await?;
            let (contents, _) = self.contents(&found.series, &run).await?;
            for (key, jwt) in run::under(&contents.documents, document::JWTS) {
                jwts.entry(key.to_owned()).or_insert(jwt.clone());
            }
        }
        Ok(jwts)
    }

    /// What a list says of a series; `None` if it has no run.
    ///
    /// # Errors
    /// If the target fails, or all runs are damaged.
    pub async fn summary(self, series: SeriesName) -> Result<Option<Summary>, Error> {
        let listing = self.list(&series).await?;
        let Some(last) = self.last_run_until(&series, &listing.runs, i64::MAX).await? else {
            let damaged = |number: &u64| Err(Error::Damaged(series.path(&Object::run(*number))));
            return listing.runs.last().map_or(Ok(None), damaged);
        };
        let mut first = last.header.time;
        for number in listing.runs.iter().take_while(|number| **number < last.number) {
            if let Ok(run) = self.run(&series, *number).await {
                first = run.header.time;
                break;
            }
        }
        let deleted = listing.ended_ns().map(Time::from_unix_ns);
        Ok(Some(Summary { last: last.header, first, deleted, stored_bytes: listing.bytes }))
    }

    /// Reads all that any run of a series needs, and returns what is missing or damaged. `progress` gets the
    /// numbers of the objects that are read, and of those known so far.
    ///
    /// # Errors
    /// If the target fails.
    pub async fn check(
        &self,
        series: &SeriesName,
        progress: &mut (dyn FnMut(usize, usize) + Send),
    ) -> Result<Vec<Error>, Error> {
        let listing = self.list(series).await?;
        // Each with the last run that it spoils.
        let mut problems = Vec::new();
        for pair in listing.runs.windows(2).filter(|pair| pair[0] + 1 < pair[1]) {
            problems.push((pair[0], Error::Missing(series.path(&Object::run(pair[0] + 1)))));
        }
        let (repository, own) = (self.clone(), series.clone());
        let mut runs = Ahead::new(&self.tasks, listing.runs.clone(), move |number| {
            let (repository, series) = (repository.clone(), own.clone());
            async move { repository.run(&series, number).await }
        });
        let (mut base, mut segments) = ((None, Ok(Documents::new())), SortedMap::new());
        for (done, number) in listing.runs.iter().copied().enumerate() {
            progress(done, listing.runs.len() + segments.len());
            let run = runs.next().await.unwrap_or(Err(Error::Stopped));
            if let Some(run) = run.as_ref().ok().filter(|run| run.header.base() != base.0) {
                base = (run.header.base(), self.base(series, run).await);
            }
            let damaged = || Error::Damaged(series.path(&Object::run(number)));
            let documents = run.and_then(|run| Ok(run::apply(base.1.clone()?, &run.changes)));
            match documents.and_then(|documents| run::segments(&documents).ok_or_else(damaged)) {
                Ok(listed) => segments.extend(listed.into_iter().map(|it| (it.id, (number, it)))),
                Err(error) if error.is_damage() => problems.push((number, error)),
                Err(error) => return Err(error),
            }
        }
        let (repository, own) = (self.clone(), series.clone());
        let listed = segments.values().map(|(_, it)| (*it, listing.get(it.id))).collect();
        let mut read = Ahead::new(&self.tasks, listed, move |(segment, object)| {
            repository.clone().check_segment(own.clone(), segment, object)
        });
        let last_runs = Vec::from_iter(segments.into_values().map(|(number, _)| number));
        for (done, number) in last_runs.iter().enumerate() {
            progress(listing.runs.len() + done, listing.runs.len() + last_runs.len());
            match read.next().await.unwrap_or(Err(Error::Stopped)) {
                Err(error) if error.is_damage() => problems.push((*number, error)),
                outcome => outcome?,
            }
        }
        // A server may have removed old runs meanwhile.
        let first = self.list(series).await?.runs.first().copied().unwrap_or(u64::MAX);
        problems.retain(|(number, _)| *number >= first);
        problems.dedup_by(|next, kept| next.1 == kept.1);
        Ok(problems.into_iter().map(|(_, error)| error).collect())
    }

    async fn check_segment(
        self,
        series: SeriesName,
        segment: Segment,
        listed: Option<Object>,
    ) -> Result<(), Error> {
        let (object, content) = self.segment(&series, &segment, listed).await?;
        let is_whole = segment::count(&content) == Some(segment.messages);
        is_whole.then_some(()).ok_or_else(|| Error::Damaged(series.path(&object)))
    }
}
