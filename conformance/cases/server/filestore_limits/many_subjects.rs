//! A limit for each subject that comes to a store with very many subjects and blocks.

use crate::cases::server::filestore_damage::stream::{Stream, options, subjects};
use nats_server::base::Rng;
use nats_server::model::StreamConfig;
use nats_server::store::stream::StreamStore;
use std::time::{Duration, Instant};

crate::cases! {
    "server/jetstream_cluster_long_test.go",
    library one_of_each_is_left => ["TestLongFileStoreEnforceMsgPerSubjectLimit"],
}

/// Upstream's test has ten times as many updates, which is more than a case has time for.
fn one_of_each_is_left() {
    const SUBJECTS: usize = 100_000;
    const UPDATES: usize = 500_000;
    let mut stream = Stream::on_disk(&subjects(&["key.*"]), options(None, 1024));
    let mut last = Vec::from_iter((0..SUBJECTS).map(|key| stream.put(&format!("key.{key}"), b"")));
    // The first subjects are never updated, so the first blocks stay and the gaps lie behind them.
    let (mut rng, untouched) = (Rng::from_seed(1), SUBJECTS / 20);
    for _ in 0..UPDATES {
        let key = untouched + rng.below((SUBJECTS - untouched) as u64) as usize;
        last[key] = stream.put(&format!("key.{key}"), b"");
    }
    stream.reopen();

    let config = StreamConfig { max_msgs_per_subject: 1, ..stream.store.config().clone() };
    let start = Instant::now();
    stream.store.update_config(&config, stream.now).unwrap();
    assert!(start.elapsed() < Duration::from_secs(60), "{:?}", start.elapsed());
    assert_eq!(stream.span(), (SUBJECTS as u64, 1, (SUBJECTS + UPDATES) as u64));
    for key in (0..SUBJECTS).step_by(97) {
        assert_eq!(stream.filtered(&format!("key.{key}")), (1, last[key], last[key]));
    }
}
