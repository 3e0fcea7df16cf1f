//! One run of one stream: its consumers are captured, then its messages, and what the target lacks is sent.

use super::{Backups, TICKS};
use crate::backup::{Documents, Error, Header, Series, document};
use crate::base::container::cores;
use crate::base::{Mono, json};
use crate::jetstream::common::erasures::StreamId;
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::context::BackupFailure;
use crate::jetstream::metadata;
use crate::jetstream::stream::{BackupStatus, Increment, Stream};
use crate::model::{ConsumerConfig, ConsumerState, StreamConfig, StreamState, Time};
use crate::store::stream::StoreError;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::sync::SemaphorePermit;

/// A segment ends with the block that gives it so many bytes.
const SEGMENT_BYTES_MIN: u64 = 2 << 20;
/// Reading and compressing bulks of messages takes at most one in so many parts of the machine's time.
const PACE_PARTS: f64 = 16.0;

/// What a leader keeps between the runs of a stream.
#[derive(Default)]
pub(super) struct Cursor {
    /// The tick at which the next run begins.
    pub due_tick: u64,
    /// With the term of the stream's group in which it was opened.
    series: Option<(Series, u64)>,
    was_overtaken: bool,
}

/// Why a run has ended early.
enum Unfinished {
    /// Another server may lead the stream.
    NotLeader,
    Failed(Error),
}

impl From<Error> for Unfinished {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// The document of a consumer: what an archive has, and what tells it from an earlier one of its name.
#[derive(Serialize, Deserialize)]
struct Kept {
    config: ConsumerConfig,
    state: ConsumerState,
    created: Time,
}

/// A run that is under way.
struct Run<'a> {
    backups: &'a Backups,
    id: &'a StreamId,
    stream: &'a Arc<Stream>,
    turn: Option<SemaphorePermit<'a>>,
    /// When the state was captured that the target has by now.
    captured: Option<(Time, Mono)>,
}

impl Cursor {
    /// Backs a stream up, and updates its status.
    pub async fn run(
        &mut self,
        backups: &Backups,
        (id, stream): (&StreamId, &Arc<Stream>),
        tick: u64,
    ) {
        let turn = backups.turns.acquire().await.ok();
        let mut run = Run { backups, id, stream, turn, captured: None };
        let outcome = Box::pin(self.advance(&mut run)).await;
        let is_overtaken = matches!(outcome, Err(Unfinished::Failed(Error::Overtaken)));
        // A former leader, or a write whose answer was lost, explains one conflict.
        let is_passing =
            matches!(outcome, Err(Unfinished::NotLeader)) || is_overtaken && !self.was_overtaken;
        if is_passing || is_overtaken {
            self.series = None;
        }
        self.was_overtaken = is_overtaken;
        self.due_tick = tick + if is_passing { 1 } else { TICKS.into() };
        let failure = match outcome {
            Err(Unfinished::Failed(error)) if !is_passing => Some(BackupFailure::from(error)),
            _ => None,
        };
        stream.backup.rcu(|before| {
            let mut status = BackupStatus::clone(before.as_ref()?);
            if let Some((time, since)) = run.captured {
                (status.time, status.since) = (Some(time), since);
            }
            if !is_passing {
                status.failure.clone_from(&failure);
            }
            Some(Arc::new(status))
        });
    }

    async fn advance(&mut self, run: &mut Run<'_>) -> Result<(), Unfinished> {
        let Run { backups, id, stream, .. } = *run;
        let (name, erased) = (backups.series_of(id), backups.ctx.erasures.of(id));
        let term = stream.group().map_or(0, |group| group.status().term);
        let series = match self.series.take().filter(|(_, opened_in)| *opened_in == term) {
            Some((series, _)) => series,
            None => {
                let mut series =
                    Series::open(&backups.repository, name.clone(), backups.options.keep).await?;
                if let Some((seq, time_ns)) = run.read(stream.last_among(&series.stored())).await? {
                    series.expect_message(seq, time_ns).await?;
                }
                series
            }
        };
        let (series, _) = self.series.insert((series, term));
        run.update(series).await?;
        if !erased.is_empty() {
            backups.repository.erase(&name, &erased).await?;
            backups.ctx.erasures.remove(id, &erased);
        }
        Ok(series.review().await?)
    }
}

impl Run<'_> {
    fn now(&self) -> (Time, Mono) {
        let ctx = &self.backups.ctx;
        (Time::from_unix_ns(ctx.now_ns()), ctx.hub.env.clock().now())
    }

    fn unreadable(&self, why: impl std::fmt::Display) -> Error {
        Error::Stream(format!(
            "stream '{} > {}' cannot be read: {why}",
            self.id.account, self.id.stream
        ))
    }

    /// The result of reading the store. The next run must not meet the same damage.
    async fn read<T>(&self, outcome: Result<T, StoreError>) -> Result<T, Unfinished> {
        match outcome {
            Ok(read) => Ok(read),
            Err(StoreError::Closed) => Err(Unfinished::NotLeader),
            Err(error) => {
                if error.is_damage() {
                    self.stream.check_all().await;
                }
                Err(self.unreadable(error).into())
            }
        }
    }

    /// Writes a run, unless the last one has the stream's state.
    async fn update(&mut self, series: &mut Series) -> Result<(), Unfinished> {
        // Consumers that are captured before the messages can only be behind them.
        let mut documents = self.consumers(series).await;
        let mut captured = self.now();
        self.describe(&self.stream.state(), &mut documents);
        let (mut left, mut is_bounded) = (u64::MAX, true);
        while !series.has(&documents) {
            captured = self.now();
            let increment = self.stream.increment(|held| series.plan(held), is_bounded);
            let increment = self.read(increment).await?;
            self.confirm().await?;
            self.send(series, &increment).await?;
            if increment.left == 0 {
                self.describe(&increment.state, &mut documents);
                documents.insert(
                    document::REMEMBERED.to_owned(),
                    json::compact(increment.remembered()).into(),
                );
                series.commit(self.header(captured.0, &increment.state), documents.clone()).await?;
            } else if is_bounded {
                // Parts would never catch up with publishers that are faster than the target.
                is_bounded = increment.left < std::mem::replace(&mut left, increment.left);
                self.let_others_pass().await;
            } else {
                return Err(self
                    .unreadable("its blocks do not have the messages that it lists")
                    .into());
            }
        }
        self.captured = Some(captured);
        Ok(())
    }

    fn header(&self, time: Time, state: &StreamState) -> Header {
        let config = self.stream.config();
        let origins =
            config.mirror.iter().chain(&config.sources).filter(|it| it.external.is_none());
        Header {
            time,
            site: self.backups.site(),
            account: self.id.account.clone(),
            stream: self.id.stream.clone(),
            is_restored: metadata::has_predecessors(&config.metadata),
            origins: origins.map(|origin| origin.name.clone()).collect(),
            is_mirror: config.mirror.is_some(),
            last_seq: state.last_seq,
            messages: state.messages,
            bytes: state.bytes,
            ..Header::default()
        }
    }

    /// Fails unless the captured state is the stream's. That of a former leader would undo a later run.
    async fn confirm(&self) -> Result<(), Unfinished> {
        if let Some(group) = self.stream.group() {
            group.confirm_leader().await.map_err(|_| Unfinished::NotLeader)?;
        }
        match self.stream.leads() {
            true if self.stream.is_readable() => Ok(()),
            true => Err(self.unreadable("its replica waits for a repair").into()),
            false => Err(Unfinished::NotLeader),
        }
    }

    async fn let_others_pass(&mut self) {
        self.turn = None;
        self.turn = self.backups.turns.acquire().await.ok();
    }

    async fn send(&mut self, series: &mut Series, increment: &Increment) -> Result<(), Unfinished> {
        let (mut writer, pieces) = (series.segment_writer(), increment.pieces());
        let env = &self.backups.ctx.hub.env;
        for piece in 0..pieces {
            let mut pace = None;
            if increment.is_in_files() || pieces > 1 {
                let next = **pace.insert(self.backups.pace.lock().await);
                if next > env.clock().now() {
                    env.clock().sleep_until(next).await;
                }
            }
            let began = env.clock().now();
            let read = increment.visit(piece, &mut |message| {
                writer.push(message);
                Ok(())
            });
            if writer.open_bytes() >= SEGMENT_BYTES_MIN || piece + 1 == pieces {
                writer.cut();
            }
            if let Some(mut next) = pace {
                let took = env.clock().now().since(began);
                *next = began.after(took.mul_f64(PACE_PARTS / cores(env) as f64));
            }
            if let Err(error) = read {
                self.stream.check_all().await;
                return Err(self.unreadable(error).into());
            }
            series.send(&mut writer).await?;
            if increment.is_in_files() && writer.open_bytes() == 0 && piece + 1 < pieces {
                self.let_others_pass().await;
            }
        }
        Ok(())
    }

    /// Adds the documents of the stream itself.
    fn describe(&self, state: &StreamState, documents: &mut Documents) {
        let mut config = StreamConfig::clone(&self.stream.config());
        metadata::note_backup(&mut config.metadata, &self.stream.identity(), state.last_seq);
        documents.insert(document::CONFIG.to_owned(), json::compact(&config).into());
        documents.insert(document::STATE.to_owned(), json::compact(state).into());
    }

    /// The documents of the durable consumers.
    async fn consumers(&self, series: &Series) -> Documents {
        let (stream, mut documents) = (self.stream, Documents::new());
        let (replica, mut is_answered) = (stream.replica(), true);
        for (name, created, config) in self.durable_consumers() {
            let key = format!("{}{name}", document::CONSUMERS);
            // A follower may lag, which only repeats messages after a restore.
            let own = stream.consumer(&name).ok().filter(|own| own.created == created);
            let mut state = own.map(|own| own.snapshot());
            if let Some(replica) = replica.as_ref().filter(|_| state.is_none() && is_answered) {
                state = replica.ask_position(&name).await;
                is_answered = state.is_some();
            }
            // A consumer whose server is down must not hold up the backups of its stream.
            let earlier = || {
                let earlier: Kept = json::from_slice_exactly(series.document(&key)?).ok()?;
                (earlier.created == created).then_some(earlier.state)
            };
            let mut state: ConsumerState = state.or_else(earlier).unwrap_or_default();
            // These times are computed from the clock, and so would look like changes.
            state.pending.values_mut().for_each(|pending| pending.timestamp = 0);
            let config = ConsumerConfig { name, ..config };
            documents.insert(key, json::compact(&Kept { config, state, created }).into());
        }
        documents
    }

    /// Each with its name and the time of its creation.
    fn durable_consumers(&self) -> Vec<(String, Time, ConsumerConfig)> {
        let mut all = Vec::new();
        let mut add = |name: &str, created, config: &ConsumerConfig| {
            let is_kept = !config.durable_name.is_empty() && !config.direct;
            all.extend(is_kept.then(|| (name.to_owned(), created, config.clone())));
        };
        match self.stream.account.upgrade().and_then(|account| account.node()) {
            Some(node) => {
                let table = node.table();
                let assigned = table.get(&self.id.account, &self.id.stream).into_iter();
                let consumers = assigned.flat_map(|assigned| assigned.consumers.values());
                consumers.for_each(|it| add(&it.name, it.created, &it.config));
            }
            None => self
                .stream
                .consumers()
                .iter()
                .for_each(|it| add(&it.name, it.created, &it.config())),
        }
        all
    }
}
