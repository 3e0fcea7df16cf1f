//! Drives pull consumers with random operations and checks their invariants.

use super::*;
use crate::base::duration::GoDuration;
use crate::base::{Env, Rng, long_step};
use crate::jetstream::common::kept_reply::KeptReply;
use crate::model::{ConsumerState, StorageType, StreamConfig};
use crate::store::memory::MemoryStore;
use crate::store::stream::{Effects, NewMessage};
use std::collections::BTreeSet;

const SECOND: i64 = 1_000_000_000;
const SUBJECTS: [&[u8]; 4] = [b"a.1", b"a.2", b"b.1", b"c"];

/// The clients of a consumer.
#[derive(Default)]
struct Clients {
    /// The destination and ack token of each delivery.
    messages: Vec<(Vec<u8>, Token)>,
    statuses: Vec<String>,
    /// Clients numbered below this have unsubscribed.
    first: u64,
    sent: usize,
    room: usize,
    ids: u64,
}

fn number(to: &[u8]) -> u64 {
    std::str::from_utf8(to).unwrap().parse().unwrap()
}

impl Outlet for Clients {
    fn message(&mut self, to: &[u8], subject: &[u8], reply: &[u8], headers: &[u8], _: &[u8]) {
        self.sent += 1;
        if subject.is_empty() {
            self.statuses.push(String::from_utf8(headers.to_vec()).unwrap());
        } else {
            assert!(number(to) >= self.first, "sent to nobody");
            let numbers = reply.strip_prefix(b"ACK.").unwrap();
            self.messages.push((to.to_vec(), Token::parse(numbers).unwrap()));
        }
    }

    fn letter(&mut self, _: &StoredMessage, letter: &DeadLetter, _: &str) {
        panic!("{letter:?} of a consumer without dead letters");
    }

    fn wants(&mut self, subject: &[u8]) -> Interest {
        if number(subject) >= self.first { Interest::Ready } else { Interest::None }
    }

    fn is_full(&self) -> bool {
        self.sent >= self.room
    }

    fn event(&mut self, event: Event<'_>) {
        assert!(!matches!(event, Event::Unreadable { .. }), "{event:?}");
    }

    fn unique(&mut self) -> String {
        self.ids += 1;
        format!("{:022}", self.ids)
    }
}

struct World {
    rng: Rng,
    store: MemoryStore,
    removals: Removals,
    core: Core,
    clients: Clients,
    now: i64,
    /// Messages that clients have received but not acked.
    held: Vec<Token>,
    /// Messages that were delivered at least once.
    seen: BTreeSet<u64>,
    acked: BTreeSet<u64>,
    floor: SequencePair,
    requests: u64,
    /// The state that results from all that was saved.
    saved: ConsumerState,
}

impl World {
    fn new(seed: u64, config: ConsumerConfig) -> Self {
        let mut rng = Rng::from_seed(seed);
        let stream = StreamConfig {
            storage: StorageType::Memory,
            max_msgs: if rng.below(2) == 0 { -1 } else { 30 },
            max_msgs_per_subject: if rng.below(3) == 0 { 5 } else { -1 },
            ..StreamConfig::default()
        };
        let store = MemoryStore::new(&Env::simulated(seed), &stream).unwrap();
        let names = Names { ack: b"ACK."[..].into() };
        Self {
            rng,
            removals: Removals::new(&store),
            store,
            core: Core::new(Arc::new(config), names, 0),
            clients: Clients { room: usize::MAX, ..Clients::default() },
            now: 0,
            held: Vec::new(),
            seen: BTreeSet::new(),
            acked: BTreeSet::new(),
            floor: SequencePair::default(),
            requests: 0,
            saved: ConsumerState::default(),
        }
    }

    fn with_source<T>(
        &mut self,
        act: impl FnOnce(&mut Core, &mut Source<'_>, &mut Clients) -> T,
    ) -> T {
        let mut message = StoredMessage::default();
        let mut source = Source {
            filters: None,
            store: &mut self.store,
            removals: &self.removals,
            durable_seq: u64::MAX,
            message: &mut message,
        };
        act(&mut self.core, &mut source, &mut self.clients)
    }

    fn settle(&mut self) {
        let mut effects = Effects::default();
        self.store.take_effects(&mut effects);
        self.removals.note(&effects, &self.store);
    }

    fn request(&mut self, payload: &str) {
        let reply = self.requests.to_string();
        self.requests += 1;
        let config = self.core.config().clone();
        let request =
            Request::parse(KeptReply::free(&reply), payload.as_bytes(), &config, self.now);
        let (request, now) = (request.unwrap(), self.now);
        self.with_source(|core, source, out| core.pull_from(request, source, now, out));
    }

    fn deliver(&mut self) -> StopReason {
        let now = self.now;
        self.clients.sent = 0;
        self.core.tick(now, &mut self.clients);
        let rest = self.with_source(|core, source, out| core.deliver(source, now, now, out));
        for (_, token) in std::mem::take(&mut self.clients.messages) {
            let first = token.deliveries == 1;
            assert_eq!(first, self.seen.insert(token.seq), "{token:?}");
            self.held.push(token);
        }
        rest
    }

    fn undelivered(&mut self) -> u64 {
        let last_seen = self.seen.last().copied().unwrap_or(0);
        let (mut left, mut message) = (0, StoredMessage::default());
        let mut next = last_seen + 1;
        while self.store.load_next(Filter::All, next, &mut message).is_ok() {
            left += u64::from(self.core.takes(message.subject()));
            next = message.seq + 1;
        }
        left
    }

    fn act(&mut self) {
        let pick = self.rng.below(100);
        match pick {
            0..40 => {
                let subject = SUBJECTS[self.rng.below(4) as usize];
                let message = NewMessage { subject, payload: b"x", ..NewMessage::default() };
                self.store.store(message, self.now).unwrap();
            }
            40..55 => {
                let batch = self.rng.below(6);
                let rest = match self.rng.below(3) {
                    0 => ",\"no_wait\":true".to_owned(),
                    1 => format!(",\"expires\":{}", SECOND * (1 + self.rng.below(5) as i64)),
                    _ => String::new(),
                };
                self.request(&format!("{{\"batch\":{batch}{rest}}}"));
            }
            55..80 if !self.held.is_empty() => {
                let at = self.rng.below(self.held.len() as u64) as usize;
                let token = self.held.swap_remove(at);
                let now = self.now;
                match self.rng.below(5) {
                    0 => self.core.nak(token, None, now, &mut self.clients),
                    1 => self.core.nak(token, Some(SECOND), now, &mut self.clients),
                    _ => {
                        assert!(self.core.ack(token, false, now, &mut self.clients));
                        self.acked.insert(token.seq);
                    }
                }
            }
            80..88 => self.now += SECOND * self.rng.below(4) as i64,
            88..93 => {
                let seq = 1 + self.rng.below(self.store.fast_state().last_seq + 1);
                self.store.remove(seq).unwrap();
            }
            93 => {
                let subject = SUBJECTS[self.rng.below(4) as usize];
                self.store.purge_ex(Filter::of(subject), 0, self.rng.below(2)).unwrap();
            }
            94 if self.rng.below(4) == 0 => drop(self.store.purge().unwrap()),
            95 => self.clients.first = self.requests.saturating_sub(self.rng.below(3)),
            96 => self.clients.room = 1 + self.rng.below(5) as usize,
            _ => self.clients.room = usize::MAX,
        }
        if self.rng.below(5) > 0 {
            self.settle();
        }
    }

    fn check(&mut self, rest: StopReason, seed: u64) {
        let left = self.undelivered();
        self.with_source(|core, source, out| core.sync(source, out)).unwrap();
        assert_eq!(self.core.left(), left, "seed {seed}");
        let (delivered, floor) = self.core.positions();
        assert!(floor.stream_seq >= self.floor.stream_seq, "seed {seed}");
        assert!(floor.consumer_seq >= self.floor.consumer_seq, "seed {seed}");
        assert!(floor.stream_seq <= delivered.stream_seq, "seed {seed}");
        self.floor = floor;
        let most = self.core.config().max_ack_pending as usize;
        assert!(self.core.outstanding().0 <= most, "seed {seed}");
        match rest {
            StopReason::CaughtUp => assert_eq!(left, 0, "seed {seed}"),
            StopReason::Unsynced => panic!("seed {seed}: all is durable"),
            StopReason::Idle => assert!(self.core.requests.is_empty(), "seed {seed}"),
            StopReason::AckPending => assert_eq!(self.core.outstanding().0, most, "seed {seed}"),
            StopReason::Full | StopReason::Behind => assert!(self.clients.is_full(), "seed {seed}"),
        }
        // The store must accept the saved state.
        let state = self.core.state(self.now, self.now);
        let mut kept = crate::store::consumer::core::ConsumerCore::new(self.core.config());
        kept.force_update(&state).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
        if self.rng.below(3) == 0 {
            match self.core.take_unsaved(self.now, self.now) {
                Unsaved::All(state) => self.saved = state,
                Unsaved::Changes(changes) => changes.apply(&mut self.saved),
            }
            // Messages that wait for their redelivery are backdated by the time of saving.
            let settled = |mut state: ConsumerState| {
                let queued = self.core.pending.iter().filter(|entry| entry.queued);
                queued.for_each(|entry| state.pending.get_mut(&entry.seq).unwrap().timestamp = 0);
                state
            };
            assert_eq!(settled(self.saved.clone()), settled(state), "seed {seed}");
        }
    }

    /// A client that acknowledges everything gets everything.
    fn finish(&mut self, seed: u64) {
        self.clients.room = usize::MAX;
        for _ in 0..200 {
            for token in std::mem::take(&mut self.held) {
                self.core.ack(token, false, self.now, &mut self.clients);
                self.acked.insert(token.seq);
            }
            self.now += 60 * SECOND;
            self.request("50");
            self.deliver();
        }
        let mut message = StoredMessage::default();
        let mut next = 1;
        while self.store.load_next(Filter::All, next, &mut message).is_ok() {
            next = message.seq + 1;
            let wanted = self.core.takes(message.subject());
            assert_eq!(wanted, self.acked.contains(&message.seq), "seed {seed}: {}", message.seq);
        }
        let (delivered, floor) = self.core.positions();
        assert_eq!((self.core.outstanding().0, delivered), (0, floor), "seed {seed}");
    }
}

#[test]
fn whatever_happens_the_rules_hold() {
    for seed in 0..150 {
        let filters = match seed % 3 {
            0 => vec![],
            1 => vec!["a.*".to_owned()],
            _ => vec!["a.1".to_owned(), "c".to_owned()],
        };
        let config = ConsumerConfig {
            ack_policy: AckPolicy::Explicit,
            ack_wait: GoDuration(3 * SECOND),
            backoff: if seed % 2 == 0 { vec![] } else { vec![GoDuration(SECOND), GoDuration(5)] },
            max_deliver: -1,
            max_ack_pending: 1 + (seed % 7) as i64,
            max_waiting: 5,
            filter_subjects: filters,
            ..ConsumerConfig::default()
        };
        let mut world = World::new(seed, config);
        for _ in 0..400 {
            world.act();
            let rest = world.deliver();
            world.check(rest, seed);
        }
        world.finish(seed);
    }
}

#[test]
fn an_acknowledgement_for_all_leaves_what_a_purge_took() {
    let config = ConsumerConfig {
        ack_policy: AckPolicy::All,
        max_ack_pending: 100,
        ..ConsumerConfig::default()
    };
    let mut world = World::new(2, config);
    for subject in [b"a.1", b"a.2", b"a.1", b"a.2"] {
        let message = NewMessage { subject, ..NewMessage::default() };
        world.store.store(message, 0).unwrap();
    }
    world.request("4");
    world.deliver();
    world.store.purge_ex(Filter::of(b"a.2"), 0, 0).unwrap();
    world.deliver();
    let (_, floor) = world.core.positions();
    assert_eq!((floor, world.core.outstanding().0), (SequencePair::default(), 2));
}

impl World {
    /// A consumer of every second key of a bucket, which keeps one message for each.
    fn watching(keys: u64) -> Self {
        let config = ConsumerConfig {
            ack_policy: AckPolicy::Explicit,
            ack_wait: GoDuration(SECOND),
            max_waiting: 5,
            filter_subject: "0.*".to_owned(),
            ..ConsumerConfig::default()
        };
        let mut world = Self::new(1, config);
        let storage = StorageType::Memory;
        let bucket = StreamConfig { storage, max_msgs_per_subject: 1, ..StreamConfig::default() };
        world.store = MemoryStore::new(&Env::simulated(1), &bucket).unwrap();
        world.put(0..keys);
        world
    }

    fn put(&mut self, keys: impl Iterator<Item = u64>) {
        for key in keys {
            let subject = format!("{}.{key}", key % 2);
            let message = NewMessage { subject: subject.as_bytes(), ..NewMessage::default() };
            self.store.store(message, self.now).unwrap();
        }
        self.settle();
    }

    /// Updates the count, and returns the units of work.
    fn sync(&mut self) -> u64 {
        long_step::measure(|| self.with_source(|core, source, out| core.sync(source, out).unwrap()))
            .1
    }
}

#[test]
fn counting_costs_as_much_as_the_new_messages_not_as_all_subjects() {
    for (keys, burst) in [(4_000, 100), (40_000, 100), (40_000, 1_500)] {
        let mut world = World::watching(keys);
        let mut work = 0;
        for round in 0..8 {
            // The first round counts all, and the second may find the list of removals too short.
            world.put(round * burst..(round + 1) * burst);
            work += world.sync() * u64::from(round >= 2);
            assert_eq!(world.core.left(), keys / 2);
        }
        assert!(work < 6 * burst * 8, "{work} for bursts of {burst} among {keys}");
    }
}

#[test]
fn a_watcher_passes_over_a_burst_of_other_keys_without_visiting_all() {
    let mut world = World::watching(20_000);
    world.sync();
    world.core.restart(20_001);
    world.request("100");
    world.deliver();
    for round in 1..=5 {
        world.put((0..500).map(|n| 2 * n + 1).chain([round * 2]));
        let (rest, work) = long_step::measure(|| world.deliver());
        assert_eq!((rest, world.held.len() as u64), (StopReason::CaughtUp, round));
        assert!(work < 3_000, "{work}");
    }
}

#[test]
fn delayed_naks_and_acks_cost_the_same_however_many_messages_are_overdue() {
    for pending in [2_000, 20_000] {
        let mut world = World::watching(2 * pending);
        world.request(&pending.to_string());
        world.deliver();
        world.now += 2 * SECOND;
        world.deliver();
        assert_eq!(world.core.again.len() as u64, pending);
        world.core.take_unsaved(world.now, world.now);
        let (held, now) = (std::mem::take(&mut world.held), world.now);
        let ((), work) = long_step::measure(|| {
            for (n, token) in held.into_iter().enumerate() {
                match n % 2 {
                    0 => world.core.nak(token, Some(60 * SECOND), now, &mut world.clients),
                    _ => assert!(world.core.ack(token, false, now, &mut world.clients)),
                }
                world.deliver();
                let unsaved = world.core.take_unsaved(now, now);
                assert!(matches!(unsaved, Unsaved::Changes(it) if it.messages.len() == 1));
            }
        });
        assert!(work < 4 * pending, "{work} for {pending}");
        world.request("1");
        world.deliver();
        assert!(world.held.is_empty(), "no message comes before its delay has passed");
    }
}

#[test]
fn a_key_that_is_out_takes_at_most_64_bytes() {
    let bytes = |keys: u64, has_limit: bool| {
        let mut world = World::watching(0);
        world.put((0..keys).map(|n| 2 * n));
        let mut config = ConsumerConfig::clone(world.core.config());
        config.max_ack_pending = keys as i64;
        if has_limit {
            config.metadata.insert("ext.max_ack_pending_per_subject".to_owned(), "1".to_owned());
        }
        world.core.configure(Arc::new(config), 0);
        let counted = allocation_counter::measure(|| {
            world.request(&keys.to_string());
            world.deliver();
        });
        assert_eq!(world.held.len() as u64, keys);
        assert_eq!(world.core.num_keys(), has_limit.then_some(keys as usize));
        counted.bytes_current
    };
    // At the first number, the list of keys has just doubled.
    for keys in [(1 << 16) + 1, 100_000] {
        let more = bytes(keys, true) - bytes(keys, false);
        assert!((1..=64 * keys as i64).contains(&more), "{more} bytes for {keys} keys");
    }
}
