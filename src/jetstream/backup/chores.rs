//! The work beside the runs of streams: it ends the series of deleted streams, carries out the erasures that this
//! server has seen as a follower, and backs up the resolver's JWTs.
//!
//! A server removes only series that it has listed in its store. So a cluster that starts empty removes nothing,
//! and neither does a second one with the same target.

use super::{Backups, Resolver};
use crate::backup::{Documents, Error, Header, Series, SeriesName, document};
use crate::base::Mono;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::jetstream::common::erasures::StreamId;
use crate::jetstream::context::BackupFailure;
use crate::jetstream::errors;
use crate::jetstream::plan::extensions::StreamExtensions;
use crate::jetstream::stream::Stream;
use crate::model::{StreamConfig, Time};
use crate::store::file::state::Gaps;
use std::sync::Arc;
use std::time::Duration;

const FILE: &str = "backups.json";
/// How often the target's series are listed, to notice that somebody has removed those of idle streams.
const LIST_EVERY: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(super) struct Chores {
    /// The series of the streams that this server has or had. `None` until their file is read.
    known: Option<SortedMap<SeriesName, StreamId>>,
    is_unsaved: bool,
    /// When each series whose stream is gone needs work again, in nanoseconds since the Unix epoch.
    retired: SortedMap<SeriesName, i64>,
    /// The erasures that were pending at the last time.
    erasures: Vec<(StreamId, Gaps)>,
    /// With the digest of the JWTs in its last run.
    jwts: Option<(Series, Option<[u8; 32]>)>,
    listed: Option<Mono>,
    /// The series in the target, if they were just listed.
    pub existing: Option<SortedSet<SeriesName>>,
    /// Why the last time has failed.
    pub failure: Option<BackupFailure>,
}

impl Chores {
    /// Adds the series of these streams to the list in the store, and one for the JWTs. Blocks.
    pub fn remember(
        &mut self,
        backups: &Backups,
        streams: &SortedMap<StreamId, Arc<Stream>>,
    ) -> Result<(), String> {
        let known = match &mut self.known {
            Some(known) => known,
            None => self.known.insert(backups.ctx.read_list(FILE)?.into_iter().collect()),
        };
        let has_jwts = backups.resolver.as_ref().is_some_and(|it| it.digest().is_some());
        let jwts = has_jwts.then(|| {
            jwts_id(known).cloned().unwrap_or_else(|| StreamId {
                account: String::new(),
                stream: String::new(),
                created_ns: backups.ctx.now_ns(),
            })
        });
        for id in streams.keys().chain(&jwts) {
            known.entry(backups.series_of(id)).or_insert_with(|| {
                self.is_unsaved = true;
                id.clone()
            });
        }
        if self.is_unsaved {
            backups.ctx.write_list(FILE, &Vec::from_iter(known.iter()))?;
            self.is_unsaved = false;
        }
        Ok(())
    }

    /// Does all that is due.
    pub async fn run(&mut self, backups: &Backups) {
        let mut outcome = Box::pin(self.erase(backups)).await;
        if let Some(resolver) = &backups.resolver {
            outcome = outcome.and(Box::pin(self.back_up_jwts(backups, &**resolver)).await);
        }
        outcome = outcome.and(Box::pin(self.retire(backups)).await);
        self.failure = outcome.and(Box::pin(self.list(backups)).await).err().map(Into::into);
    }

    /// A stream's leader carries out its erasures with the next run. The other replicas do so later, in case
    /// that has died.
    async fn erase(&mut self, backups: &Backups) -> Result<(), Error> {
        let pending = &backups.ctx.erasures;
        let now = pending
            .streams()
            .into_iter()
            .map(|id| (pending.of(&id), id))
            .map(|(seqs, id)| (id, seqs));
        for (id, seqs) in std::mem::replace(&mut self.erasures, now.collect()) {
            let stream =
                backups.accounts.get(&id.account).and_then(|it| it.stream(&id.stream).ok());
            let is_led = stream
                .is_some_and(|it| it.backup.load().is_some() && it.id().as_ref() == Some(&id));
            if !is_led && !pending.of(&id).within(&seqs).is_empty() {
                backups.repository.erase(&backups.series_of(&id), &seqs).await?;
                pending.remove(&id, &seqs);
            }
        }
        Ok(())
    }

    async fn back_up_jwts(
        &mut self,
        backups: &Backups,
        resolver: &dyn Resolver,
    ) -> Result<(), Error> {
        let (digest, id) = (resolver.digest(), self.known.as_ref().and_then(jwts_id));
        let Some(name) = id.filter(|_| digest.is_some()).map(|id| backups.series_of(id)) else {
            return Ok(());
        };
        let (mut series, written) = match self.jwts.take() {
            Some(known) => known,
            None => (Series::open(&backups.repository, name, backups.options.keep).await?, None),
        };
        if written != digest {
            let (time, site) = (Time::from_unix_ns(backups.ctx.now_ns()), backups.site());
            let named = |(key, jwt): (_, String)| (format!("{}{key}", document::JWTS), jwt.into());
            let documents: Documents = resolver.jwts().into_iter().map(named).collect();
            if !series.has(&documents) {
                series.commit(Header { time, site, ..Header::default() }, documents).await?;
            }
        }
        series.review().await?;
        self.jwts = Some((series, digest));
        Ok(())
    }

    async fn retire(&mut self, backups: &Backups) -> Result<(), Error> {
        let Some(known) = &mut self.known else { return Ok(()) };
        let is_gone =
            |series: &SeriesName, id| !backups.repository.opens(series) || is_deleted(backups, id);
        let gone = known.iter().filter(|(series, id)| is_gone(series, id));
        let gone: SortedSet<_> = gone.map(|(series, _)| series.clone()).collect();
        self.retired.retain(|series, _| gone.contains(series));
        for series in gone {
            if self.retired.get(&series).is_some_and(|due_ns| backups.ctx.now_ns() < *due_ns) {
                continue;
            }
            match backups.repository.retire(&series, backups.options.keep).await? {
                Some(due_ns) => drop(self.retired.insert(series, due_ns)),
                None => self.is_unsaved |= known.remove(&series).is_some(),
            }
        }
        Ok(())
    }

    /// The first time, this shows a target that cannot be used even while there is no stream.
    async fn list(&mut self, backups: &Backups) -> Result<(), Error> {
        let now = backups.ctx.hub.env.clock().now();
        if self.listed.is_none_or(|listed| now.since(listed) >= LIST_EVERY) {
            let existing: SortedSet<_> =
                backups.repository.all_series().await?.into_iter().collect();
            let jwts = self.known.as_ref().and_then(jwts_id).map(|id| backups.series_of(id));
            self.jwts.take_if(|_| jwts.is_some_and(|series| !existing.contains(&series)));
            self.existing = self.listed.replace(now).map(|_| existing);
        }
        Ok(())
    }
}

/// The id of the series that has this server's JWTs.
fn jwts_id(known: &SortedMap<SeriesName, StreamId>) -> Option<&StreamId> {
    known.values().find(|id| id.stream.is_empty())
}

/// Whether a stream is certainly deleted, or left out of backups.
fn is_deleted(backups: &Backups, id: &StreamId) -> bool {
    let is_other = |created: Time, config: &StreamConfig| {
        created.unix_ns() != id.created_ns || StreamExtensions::skips_backup(config)
    };
    let Some(account) = backups.accounts.get(&id.account) else { return false };
    if backups.ctx.is_clustered() {
        return account.node().filter(|node| node.is_live() && node.is_current()).is_some_and(
            |node| {
                node.stream(&id.account, &id.stream)
                    .is_none_or(|it| is_other(it.created, &it.config))
            },
        );
    }
    // An account has subscriptions from the time that its streams are open, until it stops them.
    let is_serving = || account.endpoint().subs_len() > 0;
    let is_absent = || match account.stream(&id.stream) {
        Ok(stream) => is_other(stream.created, &stream.config()),
        Err(error) => {
            error == errors::STREAM_NOT_FOUND && !account.lost_streams.lock().contains(&id.stream)
        }
    };
    is_serving() && is_absent() && is_serving()
}
