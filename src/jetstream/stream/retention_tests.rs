//! The work of interest retention, in the units of [`long_step`].

use super::*;
use crate::base::Rng;
use crate::base::fs::CrashFs;
use crate::jetstream::assets::creation::create_stream;
use crate::jetstream::errors::ApiError;
use crate::jetstream::stream::ingest::tests::Bench;
use crate::model::{ConsumerState, StorageType, StreamConfig};
use std::ops::Range;
use std::sync::atomic::AtomicU64;

/// A consumer that has acknowledged all messages up to its floor.
#[derive(Debug)]
struct Reader {
    id: u64,
    name: String,
    config: Arc<ConsumerConfig>,
    floor: AtomicU64,
}

impl StreamConsumer for Reader {
    fn id(&self) -> u64 {
        self.id
    }
    fn name(&self) -> &str {
        &self.name
    }
    fn created_ns(&self) -> i64 {
        0
    }
    fn config(&self) -> Arc<ConsumerConfig> {
        self.config.clone()
    }
    fn is_direct(&self) -> bool {
        false
    }
    fn leads(&self) -> bool {
        true
    }
    fn needs(&self, seq: u64, to: &[u8]) -> bool {
        seq >= self.in_progress().start
            && filters_or_all(&self.config).any(|own| subject::matches(to, own))
    }
    fn in_progress(&self) -> Range<u64> {
        let next = self.floor.load(Ordering::Relaxed) + 1;
        next..next
    }
    fn snapshot(&self) -> ConsumerState {
        ConsumerState::default()
    }
    fn follow_retention(&self, _: RetentionPolicy) {}
    fn stream_purged(self: Arc<Self>, _: u64, _: &mut Posts) {}
    fn redirect_source(&self) {}
    fn stop(&self) {}
    fn delete(&self) -> Result<(), ApiError> {
        Ok(())
    }
}

fn interest_stream() -> (Bench, Arc<Stream>) {
    let bench = Bench::new(CrashFs::default(), false);
    let config = StreamConfig {
        name: "S".into(),
        subjects: vec!["s.*".into()],
        retention: RetentionPolicy::Interest,
        storage: StorageType::Memory,
        ..StreamConfig::default()
    };
    let stream = create_stream(&bench.account, config, false).unwrap();
    (bench, stream)
}

fn reader(stream: &Arc<Stream>, filter: &str, floor: u64) -> Arc<Reader> {
    let id = stream.lock().readers.next_id();
    let config = Arc::new(ConsumerConfig { filter_subject: filter.into(), ..Default::default() });
    let reader = Arc::new(Reader { id, name: id.to_string(), config, floor: floor.into() });
    stream.lock().readers.insert(reader.clone(), reader.config());
    stream.attach(reader.clone(), true);
    reader
}

#[tokio::test]
async fn an_ack_costs_the_same_however_many_consumers_there_are() {
    const MESSAGES: u64 = 6;
    for consumers in [100, 1_000] {
        let ((bench, stream), mut rng) = (interest_stream(), Rng::from_seed(1));
        // The first half is done before the second begins.
        let filter = |n: u64| if n < consumers / 2 { "s.*" } else { "" };
        let mut readers: Vec<_> = (0..consumers).map(|n| reader(&stream, filter(n), 0)).collect();
        (0..MESSAGES).for_each(|_| bench.publish("s.a", "", b""));
        let mut work = 0;
        for seq in 1..=MESSAGES {
            for reader in &readers {
                assert_eq!(stream.state().first_seq, seq, "a consumer still needs it");
                reader.floor.store(seq, Ordering::Relaxed);
                let done = Arc::new(Done::new(&stream, reader, vec![seq]));
                let run =
                    || service::publish(&stream.ctx.hub, stream.endpoint(), |to| done.run(to));
                work += long_step::measure(run).1;
            }
            match seq {
                1 => {}
                2 => readers.reverse(),
                _ => readers.sort_by_cached_key(|_| rng.below(1 << 40)),
            }
        }
        assert_eq!(stream.state().messages, 0);
        assert!(work < 20 * consumers * MESSAGES, "{work} for {consumers} consumers");
    }
}

#[tokio::test]
async fn deleting_a_consumer_reads_only_what_it_may_have_kept() {
    const MESSAGES: u64 = 10_000;
    let (bench, stream) = interest_stream();
    let slow = reader(&stream, "", 0);
    (0..MESSAGES).for_each(|n| bench.publish(["s.a", "s.b"][n as usize % 2], "", b""));
    let delete = |reader: Arc<Reader>| {
        let (deleted, work) = long_step::measure(|| stream.delete_consumer(&reader.name));
        deleted.unwrap();
        (stream.state().messages, work < MESSAGES / 4)
    };
    assert_eq!(delete(reader(&stream, "s.a", MESSAGES - 10)), (MESSAGES, true));
    assert_eq!(delete(reader(&stream, "s.a", 0)), (MESSAGES, true));

    let (ahead, narrow) = (reader(&stream, "s.*", 100), reader(&stream, "s.a", 100));
    slow.floor.store(MESSAGES, Ordering::Relaxed);
    assert_eq!(delete(reader(&stream, "s.*", 0)).0, MESSAGES - 100);
    assert_eq!(delete(ahead).0, (MESSAGES - 100) / 2, "the other filter covers only half");
    assert_eq!(delete(narrow).0, 0);
}

#[tokio::test]
async fn deleting_a_consumer_with_many_filters_reads_the_stream_once() {
    const MESSAGES: u64 = 2_000;
    let (bench, stream) = interest_stream();
    reader(&stream, "", 0);
    (0..MESSAGES).for_each(|n| bench.publish(&format!("s.{n}"), "", b""));
    let filter_subjects = (0..1_000).map(|n| format!("*.x{n}")).collect();
    let config = ConsumerConfig { filter_subjects, ..Default::default() };
    let ((), work) = long_step::measure(|| consumer_removed(&stream, &config, 1));
    assert!(work < 4 * MESSAGES, "{work}");
}
