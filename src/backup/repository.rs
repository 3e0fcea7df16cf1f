//! Reads and writes the objects of series.

use super::Error;
use super::names::{Listing, Object, SeriesName};
use super::run::{self, Changes, Contents, Documents, Header, Segment};
use super::seal::Seal;
use super::target::Target;
use crate::base::Env;
use crate::base::tasks::TaskScope;
use crate::config::backup::BackupOptions;
use std::sync::Arc;

/// The backups at one URL, as one key opens them. Clones share it.
#[derive(Clone)]
pub struct Repository {
    pub(super) env: Env,
    pub(super) tasks: TaskScope,
    pub(super) target: Arc<Target>,
    seal: Arc<Seal>,
    key_id: Arc<str>,
}

/// A run without its base.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub number: u64,
    pub header: Header,
    pub changes: Changes,
}

/// Gives `None` for damage, and keeps other errors.
pub(super) fn unless_damaged<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    read.map(Some).or_else(|error| if error.is_damage() { Ok(None) } else { Err(error) })
}

impl Repository {
    /// Asks the target nothing yet.
    ///
    /// # Errors
    /// If the options and the environment's variables give no usable address.
    pub fn new(env: &Env, tasks: &TaskScope, options: &BackupOptions) -> Result<Self, Error> {
        // A slow target must not look like a slow store.
        let (env, seal) = (env.ungated(), Seal::new(&options.key));
        let target = Arc::new(Target::new(&env, tasks, options)?);
        Ok(Self {
            env,
            tasks: tasks.clone(),
            target,
            key_id: seal.key_id().into(),
            seal: seal.into(),
        })
    }

    /// The series of a stream.
    pub fn series_of(&self, account: &str, stream: &str, created_ns: i64) -> SeriesName {
        SeriesName::new(account, stream, created_ns, &self.key_id)
    }

    /// Whether a series has this repository's key.
    pub fn opens(&self, series: &SeriesName) -> bool {
        *series.key_id() == *self.key_id
    }

    /// The series of all keys.
    ///
    /// # Errors
    /// If the target fails.
    pub async fn all_series(&self) -> Result<Vec<SeriesName>, Error> {
        let folders = self.target.folders().await?;
        Ok(folders.into_iter().filter_map(|name| name.try_into().ok()).collect())
    }

    pub(super) fn now_ns(&self) -> i64 {
        self.env.clock().wall_ns()
    }

    /// A random id for a segment or a base.
    pub(super) fn new_id(&self) -> u64 {
        let mut id = [0; 8];
        self.env.entropy(&mut id);
        u64::from_le_bytes(id) >> 1
    }

    pub(super) async fn list(&self, series: &SeriesName) -> Result<Listing, Error> {
        Ok(Listing::new(self.target.files(&series.to_string()).await?))
    }

    /// Writes an object. Returns false if it exists, which may be from an earlier try of this call.
    pub(super) async fn put(
        &self,
        series: &SeriesName,
        object: Object,
        content: Vec<u8>,
    ) -> Result<bool, Error> {
        let path = series.path(&object);
        self.target.put(&path, self.seal.close(&self.env, &path, content)).await
    }

    pub(super) async fn get(&self, series: &SeriesName, object: Object) -> Result<Vec<u8>, Error> {
        let path = series.path(&object);
        let Some(sealed) = self.target.get(&path).await? else { return Err(Error::Missing(path)) };
        self.seal.open(&path, sealed).ok_or(Error::Damaged(path))
    }

    async fn decoded(&self, series: &SeriesName, object: Object) -> Result<Run, Error> {
        let decoded = run::decode(&self.get(series, object).await?);
        let (header, changes) = decoded.ok_or_else(|| Error::Damaged(series.path(&object)))?;
        Ok(Run { number: object.run, header, changes })
    }

    pub(super) async fn run(&self, series: &SeriesName, number: u64) -> Result<Run, Error> {
        self.decoded(series, Object::run(number)).await
    }

    /// The documents of a run's base.
    pub(super) async fn base(&self, series: &SeriesName, run: &Run) -> Result<Documents, Error> {
        let Some(base) = run.header.base() else { return Ok(Documents::new()) };
        Ok(run::apply(Documents::new(), &self.decoded(series, base).await?.changes))
    }

    /// A run's contents, and the documents of its base.
    pub(super) async fn contents(
        &self,
        series: &SeriesName,
        run: &Run,
    ) -> Result<(Contents, Documents), Error> {
        let base = self.base(series, run).await?;
        let contents = Contents::decode(run::apply(base.clone(), &run.changes));
        Ok((contents.ok_or_else(|| Error::Damaged(series.path(&Object::run(run.number))))?, base))
    }

    /// The last version of a segment, and its content. `listed` was that a while ago.
    pub(super) async fn segment(
        &self,
        series: &SeriesName,
        segment: &Segment,
        listed: Option<Object>,
    ) -> Result<(Object, Vec<u8>), Error> {
        let mut object = listed.unwrap_or_else(|| segment.object());
        loop {
            match self.get(series, object).await {
                Err(missing @ Error::Missing(_)) => {
                    let last = self.list(series).await?.get(segment.id);
                    object = last.filter(|last| *last > object).ok_or(missing)?;
                }
                content => return Ok((object, content?)),
            }
        }
    }

    /// The last sound run at or before a time.
    pub(super) async fn last_run_until(
        &self,
        series: &SeriesName,
        runs: &[u64],
        time_ns: i64,
    ) -> Result<Option<Run>, Error> {
        let (mut low, mut high, mut found) = (0, runs.len(), None);
        while low < high {
            let middle = if time_ns == i64::MAX { high - 1 } else { low + (high - low) / 2 };
            let (mut at, mut sound) = (middle + 1, None);
            while at > low && sound.is_none() {
                at -= 1;
                sound = unless_damaged(self.run(series, runs[at]).await)?;
            }
            match sound {
                Some(run) if run.header.time.unix_ns() > time_ns => high = at,
                run => (low, found) = (middle + 1, run.or(found)),
            }
        }
        Ok(found)
    }
}
