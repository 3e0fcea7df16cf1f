//! What a seed draws before its run begins. Each seed switches on only some of the faults and
//! workloads, since a run with all of them seldom gets far with any.

use nats_server::base::Rng;
use nats_server::base::fs::CrashFs;
use nats_server::base::sim::{Delay, Settings};
use std::time::Duration;

/// One of this many seeds has MQTT devices.
const MQTT_ONE_IN: u64 = 6;
/// One of this many seeds has disks with Windows' rules.
const WINDOWS_ONE_IN: u64 = 7;

/// An extension of JetStream that a consumer uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension {
    DeadLetters,
    OrderPerKey,
}

/// Something that goes wrong for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill,
    PowerCut,
    Stop,
    LameDuck,
    Pause,
    Wipe,
    Damage,
    FullDisk,
    SlowDisk,
    /// No change of the disk ends.
    StalledDisk,
    /// Some operations fail, and at last the machine is reset.
    IoErrors,
    Isolate,
    /// Any links are cut, also in one direction only.
    Partition,
    Reset,
    /// The server is away, and returns behind slow links, so that its catch-ups take long.
    SlowReturn,
    ClockStep,
    /// All servers end at once.
    Outage,
}

/// Something that an operator does to a stream while clients use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    StepDown,
    Scale,
    Move,
    RecreateStream,
    RecreateConsumer,
    /// Takes a backup, deletes the stream and restores it.
    Restore,
}

/// Something that is done, besides single publishes, to the stream whose content a model knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Batch,
    Purge,
    Delete,
    Update,
    DirectGet,
    /// Publishes an earlier message's id again.
    Repeat,
    /// Creates, resets, pauses and deletes consumers, fetches and acks.
    Consume,
    StepDown,
}

/// A stream, its clients, and a second stream that copies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Keeps all messages, and has a consumer.
    Log,
    WorkQueue,
    Interest,
    /// Keeps the last message of each key.
    KeyValue,
    Mirrored,
    Sourced,
    /// A work queue whose only reader is a stream that sources it.
    SourcedQueue,
    /// A work queue that sources a log.
    SourcingQueue,
}

/// An event that begins on a healthy cluster, and has a promise of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drill {
    HandOver,
    Replace,
    StaleReplica,
    MissedDeletion,
    DamagedMinority,
    DamagedReplicas,
    Blackout,
    PowerCutAtRest,
    Rollback,
    UnknownEntry,
    PlannedWork,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub servers: usize,
    pub has_leaf: bool,
    /// MQTT devices use the cluster, too.
    pub has_mqtt: bool,
    /// So does a consumer with each of these extensions.
    pub extensions: &'static [Extension],
    /// A user and a stream have rate limits.
    pub has_rates: bool,
    /// The filter of a consumer changes again and again.
    pub changes_filters: bool,
    /// For how long backups are kept, if there are any.
    pub keeps_backups: Option<Duration>,
    /// Unless this is empty, there is a stream with drawn limits (`content/`).
    pub operations: Vec<Operation>,
    /// That stream keeps the last messages of many subjects, so that a wrong one stays for long.
    pub has_mailboxes: bool,
    /// `None` syncs before each acknowledgement.
    pub sync_interval: Option<Duration>,
    pub sync_time: Duration,
    /// Encrypts the stores.
    pub cipher: Option<&'static str>,
    /// The disks follow Windows' rules for open files and names.
    pub is_windows: bool,
    pub meta_compact: u64,
    /// `max_outstanding_catchup`. With a small one, each few messages take a round trip.
    pub catch_up_bytes: Option<u64>,
    pub drift_ppm: u64,
    pub in_memory: bool,
    /// How many stream names are in use at a time.
    pub names: usize,
    pub shapes: Vec<Shape>,
    /// The numbers of replicas that streams may have.
    pub replicas: Vec<usize>,
    pub changes: Vec<Change>,
    /// The longest pauses between two messages of a publisher, two changes and two faults.
    pub publish_pause: Duration,
    pub change_pause: Duration,
    pub fault_pause: Duration,
    pub payload_max: u64,
    pub faults: Vec<Fault>,
    pub clock_step_max: Duration,
    /// How many servers may have a fault at once, and for how long each.
    pub faulty_max: usize,
    pub fault_time: Duration,
    /// How long faults are injected.
    pub length: Duration,
    pub drill: Option<Drill>,
    pub world: Settings,
    /// Whether the log tells what happens to each message.
    pub logs_messages: bool,
}

fn pick<T: Copy>(rng: &mut Rng, options: &[T]) -> T {
    options[rng.below(options.len() as u64) as usize]
}

/// At least one of the options.
fn some<T: Copy>(rng: &mut Rng, options: &[T]) -> Vec<T> {
    let (first, one_in) = (rng.below(options.len() as u64) as usize, 2 + rng.below(3));
    let kept = options.iter().enumerate().filter(|(at, _)| *at == first || rng.below(one_in) == 0);
    kept.map(|(_, option)| *option).collect()
}

fn millis(rng: &mut Rng, options: &[u64]) -> Duration {
    Duration::from_millis(pick(rng, options))
}

fn delay(rng: &mut Rng, usual_micros: &[u64]) -> Delay {
    Delay {
        usual: Duration::from_micros(pick(rng, usual_micros)),
        rare: millis(rng, &[2, 10, 40]),
        rare_one_in: pick(rng, &[0, 20, 200]),
    }
}

impl Plan {
    pub fn empty_disk(&self) -> CrashFs {
        CrashFs::either(self.is_windows.into())
    }

    pub fn draw(seed: u64) -> Self {
        use {Change::*, Drill::*, Fault::*, Shape::*};
        let rng = &mut Rng::from_seed(!seed);
        let servers = pick(rng, &[1, 3, 3, 3, 3, 3, 3, 5, 5, 5]);
        let faults = [
            Kill, PowerCut, Stop, LameDuck, Pause, Wipe, Damage, FullDisk, SlowDisk, Isolate,
            Partition, Reset, SlowReturn, ClockStep, Outage,
        ];
        let disk_faults = [FullDisk, StalledDisk, IoErrors, Damage, PowerCut];
        let shapes =
            [Log, WorkQueue, Interest, KeyValue, Mirrored, Sourced, SourcedQueue, SourcingQueue];
        let replicas: &[usize] = pick(rng, &[&[3][..], &[1, 3], &[1, 3], &[1, 3, 3, 5]]);
        let mut plan = Self {
            servers,
            has_leaf: rng.below(6) == 0,
            has_mqtt: seed.is_multiple_of(MQTT_ONE_IN),
            extensions: match seed % 12 {
                1 => &[Extension::DeadLetters],
                7 => &[Extension::OrderPerKey],
                11 => &[Extension::DeadLetters, Extension::OrderPerKey],
                _ => &[],
            },
            has_rates: matches!(seed % 12, 3 | 11),
            changes_filters: seed % 12 == 10,
            keeps_backups: (seed % 12 == 4)
                .then(|| Duration::from_secs([45, 3600][(seed / 12 % 2) as usize])),
            operations: Vec::new(),
            has_mailboxes: false,
            sync_interval: pick(rng, &[None, Some(1 + seed / 24 % 2), Some(120)])
                .map(Duration::from_secs),
            sync_time: millis(rng, &[0, 1, 5, 25]),
            cipher: (rng.below(5) == 0).then(|| pick(rng, &["chacha", "aes"])),
            is_windows: seed.is_multiple_of(WINDOWS_ONE_IN),
            meta_compact: pick(rng, &[2, 8, 1024]),
            catch_up_bytes: pick(rng, &[None, None, Some(1), Some(2000)]),
            drift_ppm: pick(rng, &[0, 100, 30_000]),
            in_memory: rng.below(8) == 0,
            names: pick(rng, &[1, 2, 3]),
            shapes: some(rng, &shapes),
            replicas: replicas.iter().map(|count| servers.min(*count)).collect(),
            changes: some(rng, &[StepDown, Scale, Move, RecreateStream, RecreateConsumer, Restore]),
            publish_pause: millis(rng, &[200, 800, 800, 2000]),
            change_pause: millis(rng, &[2000, 10_000, 30_000]),
            fault_pause: millis(rng, &[3000, 10_000, 25_000]),
            payload_max: pick(rng, &[1, 1, 1, 500, 500, 20_000]),
            faults: [some(rng, &faults), some(rng, &disk_faults)].concat(),
            clock_step_max: millis(rng, &[3000, 60_000, 60_000, 300_000]),
            faulty_max: pick(rng, &[1, 2, servers]),
            fault_time: millis(rng, &[2000, 15_000, 45_000]),
            length: millis(rng, &[20_000, 60_000, 90_000]),
            drill: None,
            logs_messages: false,
            world: Settings {
                network: delay(rng, &[50, 500, 5000]),
                job: delay(rng, &[0, 200, 3000]),
                task: delay(rng, &[0, 0, 100]),
                short_read_one_in: pick(rng, &[0, 3, 50]),
                buggify: rng.below(4) > 0,
                ..Settings::default()
            },
        };
        let drills = [HandOver, HandOver, Replace, Blackout, Blackout, Rollback, UnknownEntry];
        let drill = pick(rng, &drills);
        plan.drill = (rng.below(2) == 0 && plan.allows(drill)).then_some(drill);
        if plan.drill.is_none() && plan.allows(PlannedWork) && rng.below(3) == 0 {
            plan.drill = Some(PlannedWork);
        }
        if plan.drill.is_none() && plan.allows(StaleReplica) {
            plan.drill = Some(StaleReplica);
        }
        if plan.allows(PowerCutAtRest) && rng.below(3) == 0 {
            plan.drill = Some(PowerCutAtRest);
        }
        if seed % 12 == 4 {
            use Operation::{Batch, Consume, Delete, DirectGet, Purge, Repeat, Update};
            plan.operations =
                some(rng, &[Batch, Purge, Delete, DirectGet, Repeat, Operation::StepDown]);
            plan.operations.extend(some(rng, &[Update, Consume, Consume]));
        }
        plan.focus(seed);
        let has_more = plan.has_rates || plan.changes_filters || !plan.operations.is_empty();
        if plan.has_mqtt || !plan.extensions.is_empty() || has_more {
            plan.spare_only_copies();
        }
        if plan.extensions.len() > 1 {
            // These runs are about the extensions, so they avoid what README lists as not kept.
            plan.replicas = vec![servers.min(3)];
        }
        plan
    }

    /// Gives some seeds combinations that free draws seldom reach.
    fn focus(&mut self, seed: u64) {
        match seed % 24 {
            _ if self.servers == 1 => return,
            // Busy consumers in a power cut on all servers.
            5 => {
                self.shapes = vec![Shape::Log, Shape::WorkQueue, Shape::Interest];
                self.sync_interval = Some(Duration::from_secs(1 + seed / 24 % 2));
                self.publish_pause = Duration::from_millis(200);
                (self.length, self.drill) = (Duration::from_secs(10), Some(Drill::Blackout));
            }
            // Busy mirrors and sources change their groups.
            21 => {
                self.shapes = vec![Shape::Mirrored, Shape::Sourced, Shape::SourcingQueue];
                self.changes = vec![Change::Scale, Change::Scale, Change::StepDown];
                (self.publish_pause, self.change_pause) =
                    (Duration::from_millis(100), Duration::from_secs(2));
                // Slow syncs prolong the election of a new group.
                (self.sync_time, self.length) =
                    (Duration::from_millis(25), Duration::from_secs(20));
                return;
            }
            // Long catch-ups overlap with writes, deletions and limits. No fault excuses a difference.
            16 if (seed / 24).is_multiple_of(2) => {
                (self.has_mailboxes, self.catch_up_bytes) = (true, Some(1));
                self.operations = vec![Operation::Delete, Operation::Delete, Operation::Batch];
                (self.faults, self.faulty_max) = (vec![Fault::SlowReturn], 1);
                (self.publish_pause, self.fault_pause) =
                    (Duration::from_millis(200), Duration::from_secs(20));
                (self.fault_time, self.length) = (Duration::from_secs(15), Duration::from_secs(90));
                // Only an early snapshot makes the log too short for the replica.
                self.world.buggify = true;
            }
            // Only groups of five bear the damage of two servers.
            20 => {
                (self.servers, self.replicas, self.in_memory) = (5, vec![5], false);
                (self.shapes, self.changes) =
                    (vec![Shape::Log, Shape::WorkQueue], vec![Change::StepDown]);
                (self.length, self.drill) = (Duration::from_secs(10), Some(Drill::DamagedMinority));
                return;
            }
            // The drill has to find the records in the files.
            8 => (self.cipher, self.drill) = (None, Some(Drill::DamagedReplicas)),
            9 => (self.length, self.drill) = (Duration::from_secs(10), Some(Drill::MissedDeletion)),
            14 if self.servers == 3 => {
                (self.shapes, self.changes) = (vec![Shape::Log], vec![Change::StepDown]);
                (self.length, self.drill) = (Duration::from_secs(10), Some(Drill::Rollback));
            }
            // A consumer is replaced while a server is down, and a snapshot hides that.
            17 => {
                (self.shapes, self.changes) = (vec![Shape::Log], vec![Change::RecreateConsumer]);
                self.length = Duration::from_secs(20);
                (self.faults, self.meta_compact) = (vec![Fault::Kill, Fault::Stop], 2);
                (self.change_pause, self.fault_time) =
                    (Duration::from_secs(5), Duration::from_secs(45));
            }
            _ => return,
        }
        (self.replicas, self.in_memory) = (vec![3], false);
    }

    /// The streams of other workloads cannot be given up like a family, so no fault may take their
    /// only copy.
    fn spare_only_copies(&mut self) {
        self.names = 1;
        self.drill.take_if(|drill| matches!(drill, Drill::Blackout | Drill::PowerCutAtRest));
        for fault in self.faults.iter_mut().filter(|_| self.servers == 1) {
            if matches!(fault, Fault::Wipe | Fault::Damage)
                || matches!(fault, Fault::PowerCut | Fault::IoErrors)
                    && self.sync_interval.is_some()
            {
                *fault = Fault::Kill;
            }
        }
    }

    /// The storage of streams that must outlast a restart: memory needs replicas for that.
    pub fn lasting_storage(&self) -> &'static str {
        if self.in_memory && self.servers > 1 { "memory" } else { "file" }
    }

    fn allows(&self, drill: Drill) -> bool {
        match drill {
            _ if self.servers == 1 => false,
            Drill::Blackout => {
                !self.in_memory && self.sync_interval.is_some_and(|it| it.as_secs() < 10)
            }
            Drill::PowerCutAtRest | Drill::DamagedReplicas => !self.in_memory,
            // The meta group needs a leader while two servers are of no use.
            Drill::StaleReplica | Drill::DamagedMinority => !self.in_memory && self.servers == 5,
            Drill::MissedDeletion => !self.in_memory,
            Drill::Rollback => !self.in_memory && self.servers == 3,
            Drill::HandOver | Drill::Replace | Drill::UnknownEntry | Drill::PlannedWork => true,
        }
    }
}
