//! Compares the stream's backups with the states that it had.

use super::model::{Acks, Retention};
use super::{Author, STREAM};
use crate::context::{Checked, Failure, SECOND};
use crate::{ensure, target};
use nats_server::backup::{Error, Export, Repository, Selection};
use nats_server::base::tasks::TaskScope;
use nats_server::config::backup::{BackupOptions, Location};
use nats_server::model::{ConsumerState, StreamState};
use nats_server::store::archive::Reader;
use nats_server::store::file::snapshot::Consumer;
use nats_server::store::s2_stream::Unpacker;
use std::collections::{BTreeMap, BTreeSet};
use std::io::BufReader;

/// What the leader had after a step.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Seen {
    pub last_seq: u64,
    pub held: BTreeSet<u64>,
}

/// What the checks of backups remember.
#[derive(Default)]
pub struct History {
    pub states: Vec<Seen>,
    /// The first of them that the newest backup may still follow.
    backed_up: usize,
    /// The sequences that were to be erased, and those of them that cannot have expired first.
    pub erased: BTreeSet<u64>,
    pub erased_for_sure: BTreeSet<u64>,
    /// The consumers that have begun again, so that a backup may have an earlier one of the name.
    pub restarted: BTreeSet<String>,
    /// Whether messages could ever expire.
    pub expires: bool,
}

/// What an export has.
struct Restorable {
    state: Seen,
    consumers: BTreeMap<String, ConsumerState>,
}

fn unreadable(error: impl std::fmt::Display) -> Failure {
    Failure { check: "backup unreadable", text: error.to_string() }
}

impl Author {
    /// The target as it is now.
    fn freeze(&self) -> Repository {
        let sim = &self.sim;
        sim.target.frozen.replace(sim.target.bucket.borrow().clone());
        let key = sim.plan.cipher.map_or("", |_| target::KEY).to_owned().into();
        let location = Location::parse(&target::url()).expect("a valid URL");
        let options = BackupOptions {
            key,
            endpoint: target::frozen_endpoint(),
            ..BackupOptions::at(location)
        };
        Repository::new(&sim.env, &TaskScope::new(), &options).expect("valid options")
    }

    /// The last backup at or before a time, if there is one.
    async fn export(
        &self,
        repository: &Repository,
        at_ns: Option<i64>,
    ) -> Checked<Option<Restorable>> {
        let (account, stream) = (Some("APP".to_owned()), Some(STREAM.to_owned()));
        let chosen =
            match repository.choose(&Selection { site: None, account, stream, at_ns }).await {
                Err(Error::Selection(_)) => return Ok(None),
                chosen => chosen.map_err(unreadable)?,
            };
        let damage = chosen.errors.iter().find(|error| error.is_damage());
        damage.map_or(Ok(()), |error| Err(unreadable(error)))?;
        let Some(found) = chosen.streams.first() else { return Ok(None) };
        let mut export = Export::begin(repository, found, None).await.map_err(unreadable)?;
        let mut archive = Vec::new();
        while let Some(piece) = export.next().await.map_err(unreadable)? {
            archive.extend(piece);
        }
        let mut reader = Reader::new(BufReader::new(Unpacker::new(&archive[..])));
        let (mut state, mut held, mut consumers) =
            (StreamState::default(), BTreeSet::new(), BTreeMap::new());
        while let Some(entry) = reader.next_entry().map_err(unreadable)?.filter(|it| !it.is_end()) {
            let (name, mut content) = (String::from_utf8_lossy(&entry.name), Vec::new());
            reader.read_to_end(&mut content).map_err(unreadable)?;
            if entry.sequence > 0 {
                self.check_message(
                    entry.sequence,
                    &name,
                    Some(&content[entry.header_size as usize..]),
                )?;
                held.insert(entry.sequence);
            } else if let Some(name) = name.strip_prefix("consumers/") {
                let consumer: Consumer = serde_json::from_slice(&content).map_err(unreadable)?;
                consumers.insert(name.to_owned(), consumer.state);
            } else {
                state = serde_json::from_slice(&content).map_err(unreadable)?;
            }
        }
        Ok(Some(Restorable { state: Seen { last_seq: state.last_seq, held }, consumers }))
    }

    /// The first state from `from` on that a backup equals or follows. Erased messages do not count, since an
    /// erasure takes them out of all earlier backups, too.
    fn place(&self, backup: &Seen, from: usize) -> Option<usize> {
        let History { states, expires, erased, .. } = &self.history;
        // Otherwise messages go one by one between two steps.
        let is_exact = self.model.rules.retention == Retention::Limits && !expires;
        let held = &backup.held - erased;
        (from..states.len()).find(|at| {
            let (before, after) = (&states[*at], states.get(at + 1).unwrap_or(&states[*at]));
            let is_new = |seq: &u64| (before.last_seq + 1..=backup.last_seq).contains(seq);
            if is_exact {
                return before.last_seq == backup.last_seq && held == &before.held - erased;
            }
            [before.last_seq, after.last_seq].contains(&backup.last_seq)
                && (&after.held - erased).range(..=backup.last_seq).all(|seq| held.contains(seq))
                && held.iter().all(|seq| before.held.contains(seq) || is_new(seq))
        })
    }

    /// A restore may repeat messages, but must deliver each that has no ack.
    fn check_positions(&self, backup: &Restorable, is_current: bool) -> Checked {
        for (name, consumer) in self.model.consumers.iter().filter(|(_, it)| it.acks != Acks::None)
        {
            let Some(state) = backup.consumers.get(name) else {
                ensure!(!is_current, "backup behind", "it lacks the consumer {name}");
                continue;
            };
            let is_due =
                |seq: &u64| *seq > state.delivered.stream_seq || state.pending.contains_key(seq);
            let skipped = consumer.open.intersection(&backup.state.held).find(|seq| !is_due(seq));
            let is_same = is_current || !self.history.restarted.contains(name);
            ensure!(
                skipped.is_none() || !is_same,
                "backup skips",
                "{name} lacks {skipped:?} in {state:?}"
            );
            let is_ahead =
                state.delivered.stream_seq > backup.state.last_seq && !state.pending.is_empty();
            ensure!(
                !is_ahead,
                "backup skips",
                "{name} has {state:?} after {}",
                backup.state.last_seq
            );
        }
        Ok(())
    }

    /// Checks the newest backup and an earlier one. The last step's state must be among those seen.
    pub(super) async fn check_backups(&mut self) -> Checked {
        let repository = self.freeze();
        let earlier_ns =
            self.sim.env.clock().wall_ns() - self.sim.up_to(self.sim.now()).as_nanos() as i64;
        for at_ns in [Some(earlier_ns), None] {
            let Some(backup) = self.export(&repository, at_ns).await? else {
                ensure!(
                    at_ns.is_some() || self.history.backed_up == 0,
                    "backup goes back",
                    "none is left"
                );
                continue;
            };
            let place = self.place(&backup.state, 0);
            ensure!(place.is_some(), "backup of no state", "{:?} at {at_ns:?}", backup.state);
            self.check_positions(&backup, false)?;
            if at_ns.is_none() {
                let place = self.place(&backup.state, self.history.backed_up);
                ensure!(place.is_some(), "backup goes back", "{:?}", backup.state);
                self.history.backed_up = place.unwrap_or_default();
            }
            self.sim.world.count("content: backup");
        }
        Ok(())
    }

    /// Once the stream rests, its backup equals it, all objects are sound, and the target gets no more requests.
    pub(super) async fn verify_backups(&mut self) -> Checked {
        self.insist(async |me| {
            me.await_content().await?;
            let (repository, now) = (me.freeze(), me.history.states.last());
            let backup = me.export(&repository, None).await?;
            let state = backup.as_ref().map(|it| &it.state);
            ensure!(state == now, "backup behind", "it has {state:?}, and the stream {now:?}");
            backup.map_or(Ok(()), |backup| me.check_positions(&backup, true))?;
            let now_ns = me.sim.env.clock().wall_ns();
            for part in 0..10 {
                let at_ns = now_ns - me.sim.now().as_nanos() as i64 * part / 10;
                let held = me.export(&repository, Some(at_ns)).await?.map(|it| it.state.held);
                let left = &held.unwrap_or_default() & &me.history.erased_for_sure;
                ensure!(left.is_empty(), "erased stays", "a backup has {left:?}");
            }
            Ok(())
        })
        .await?;
        let repository = self.freeze();
        for series in repository.all_series().await.map_err(unreadable)? {
            let problems = repository.check(&series, &mut |_, _| {}).await.map_err(unreadable)?;
            problems.first().map_or(Ok(()), |problem| Err(unreadable(problem)))?;
        }
        self.insist(async |me| {
            let before = me.sim.target.requests.get();
            me.sim.sleep(10 * SECOND).await;
            ensure!(me.sim.target.requests.get() == before, "idle backups", "requests go on");
            Ok(())
        })
        .await
    }
}
