//! Tests a stream on a simulated disk that loses unsynced writes.

use super::*;
use crate::base::Env;
use crate::base::fs::{CrashFs, Fault};
use crate::base::lock::{Mutex, Rank};
use crate::base::tasks::TaskScope;
use crate::broker::Service;
use crate::broker::account::Accounts;
use crate::broker::batch::Publisher;
use crate::broker::hash::Seed;
use crate::broker::{Endpoint, Hub, Subscription, service};
use crate::config::accounts::AccountJetStream;
use crate::config::jetstream::JetStreamOptions;
use crate::jetstream::assets::creation::create_stream;
use crate::jetstream::context::Context;
use crate::jetstream::{Identity, JetStream};
use crate::logging::Logger;
use std::path::Path;
use std::sync::Weak;

/// Collects the subject and payload of acks and advisories.
#[derive(Debug)]
struct Answers(Mutex<Vec<(String, String)>>);

impl Service for Answers {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let answers = arrivals.iter().map(|one| (text(one.subject), text(one.payload)));
        self.0.lock().extend(answers);
    }
}

/// JetStream of a server, without the server.
pub(in crate::jetstream) struct Bench {
    fs: CrashFs,
    hub: Arc<Hub>,
    pub account: Arc<JsAccount>,
    answers: Arc<Answers>,
    publisher: Arc<Endpoint>,
}

impl Bench {
    pub fn new(fs: CrashFs, sync_always: bool) -> Self {
        let env = Env::simulated_on(7, Arc::new(fs.clone()));
        let tasks = TaskScope::new();
        let hub = Arc::new(Hub::new(env.clone(), Logger::none(&env), tasks.clone()));
        let accounts = Accounts::new(Seed(1), None, Default::default());
        let options = JetStreamOptions { sync_always, ..JetStreamOptions::default() };
        let dir = Path::new("/js").to_owned();
        env.fs().create_dir_all(&dir).and_then(|()| env.fs().sync_dir(Path::new("/"))).unwrap();
        let who = Identity::default();
        let system = Some(accounts.global().clone());
        let features = crate::config::feature_flags::Features::new(&Default::default());
        let ctx = Context::new(hub.clone(), who, system, options, dir, features, &tasks);
        let jetstream = JetStream::new(ctx);
        jetstream.run_alone().unwrap();
        let account = jetstream.enable(accounts.global(), AccountJetStream::default());
        let answers = Arc::new(Answers(Mutex::new(Rank::Leaf, Vec::new())));
        let service: Weak<dyn Service> = Arc::<Answers>::downgrade(&answers) as _;
        let publisher = service::endpoint(&hub, service);
        for subject in [b"_R.>".as_slice(), b"$JS.EVENT.ADVISORY.SERVER.*"] {
            let sub = Subscription::new(Arc::downgrade(&publisher), subject, b"", b"1");
            account.account.sublist.insert(Arc::new(sub)).unwrap();
        }
        Self { fs, hub, account, answers, publisher }
    }

    pub fn publish(&self, subject: &str, reply: &str, payload: &[u8]) {
        self.publish_with(subject, reply, "", payload);
    }

    fn publish_with(&self, subject: &str, reply: &str, headers: &str, payload: &[u8]) {
        service::publish(&self.hub, &self.publisher, |posts| {
            posts.post(&Post {
                account: &self.account.account,
                to: subject.as_bytes(),
                subject: subject.as_bytes(),
                reply: reply.as_bytes(),
                headers: headers.as_bytes(),
                payload,
            });
        });
    }

    /// The subjects received so far.
    fn answered(&self) -> Vec<String> {
        self.answers.0.lock().iter().map(|(to, _)| to.clone()).collect()
    }

    /// Waits until so many answers have come. The log's job sends them, after its writes.
    async fn await_answers(&self, count: usize) {
        while self.answered().len() < count {
            tokio::task::yield_now().await;
        }
    }
}

fn config() -> StreamConfig {
    StreamConfig { name: "S".into(), subjects: vec!["foo".into()], ..StreamConfig::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_acknowledged_before_it_is_durable() {
    let bench = Bench::new(CrashFs::default(), true);
    create_stream(&bench.account, config(), false).unwrap();
    let mut checked = 0;
    for n in 0..400u64 {
        bench.publish("foo", &format!("_R.{n}"), &n.to_be_bytes());
        if n % 20 != 0 {
            continue;
        }
        // The sync thread may get no turn during this loop, which would then check nothing.
        while n == 200 && bench.answered().is_empty() {
            tokio::task::yield_now().await;
        }
        // Simulate a power loss: every acked message must survive.
        let answered = bench.answered();
        let crashed = Bench::new(bench.fs.crash(n), true);
        let stream = crashed.account.stream("S").unwrap();
        let mut found = StoredMessage::default();
        for (at, reply) in answered.iter().enumerate() {
            assert_eq!(*reply, format!("_R.{at}"), "answers come in order");
            stream.lock().store.get_mut().load(at as u64 + 1, &mut found).unwrap();
            assert_eq!(found.payload(), (at as u64).to_be_bytes());
        }
        checked += answered.len();
        tokio::task::yield_now().await;
    }
    bench.await_answers(400).await;
    assert!(checked > 0);
}

#[tokio::test]
async fn a_stream_of_a_cluster_takes_no_limits_from_its_table_before_it_has_joined_its_group() {
    let bench = Bench::new(CrashFs::default(), false);
    let stream = create_stream(&bench.account, config(), false).unwrap();
    (0..2).for_each(|_| bench.publish("foo", "", b""));
    stream.ctx.join(Weak::<()>::new());
    stream
        .update(StreamConfig { max_msgs: 1, ..StreamConfig::clone(&stream.config()) }, true)
        .unwrap();
    // The update has set a timer that does this.
    stream.enforce_limits();
    assert_eq!(stream.state().messages, 2);
}

#[tokio::test]
async fn a_batch_that_was_cut_short_is_removed() {
    let bench = Bench::new(CrashFs::default(), false);
    let stream =
        create_stream(&bench.account, StreamConfig { allow_atomic: true, ..config() }, false)
            .unwrap();
    let of = |seq: u64, commit: &str| {
        format!("NATS/1.0\r\nNats-Batch-Id: b\r\nNats-Batch-Sequence: {seq}\r\n{commit}\r\n")
    };
    let store = |stream: &Arc<Stream>, headers: &str| {
        let message = crate::store::stream::NewMessage {
            subject: b"foo",
            headers: headers.as_bytes(),
            ..Default::default()
        };
        stream.lock().store.get_mut().store(message, 1).unwrap();
        stream.lock().store.get_mut().flush().unwrap();
    };
    let last_seq = |bench: &Bench| {
        let killed = Bench::new(bench.fs.kill(), false);
        killed.account.stream("S").unwrap().state().last_seq
    };
    store(&stream, &of(1, ""));
    store(&stream, &of(2, "Nats-Batch-Commit: 1\r\n"));
    assert_eq!(last_seq(&bench), 2);
    store(&stream, &of(1, ""));
    store(&stream, &of(2, ""));
    assert_eq!(last_seq(&bench), 2);
    store(&stream, &of(3, "Nats-Batch-Commit: 1\r\n"));
    assert_eq!(last_seq(&bench), 5);
    store(&stream, &of(4, ""));
    assert_eq!(last_seq(&bench), 6, "the messages before it are not of its batch");
}

#[tokio::test]
async fn a_kill_within_a_batch_keeps_all_old_values_or_all_new_ones() {
    let atomic = StreamConfig { allow_atomic: true, subjects: vec!["k.*".into()], ..config() };
    for (config, rollup) in [
        (StreamConfig { max_msgs_per_subject: 1, ..atomic.clone() }, ""),
        (StreamConfig { max_msgs: 4, ..atomic.clone() }, ""),
        (StreamConfig { allow_rollup_hdrs: true, ..atomic }, "Nats-Rollup: sub\r\n"),
    ] {
        for operation in 1.. {
            let bench = Bench::new(CrashFs::default(), false);
            create_stream(&bench.account, config.clone(), false).unwrap();
            (1..=4).for_each(|key| bench.publish(&format!("k.{key}"), "_R.old", b"old"));
            bench.await_answers(4).await;
            let frozen_from = bench.fs.operations() + operation;
            bench.fs.fail_at(operation, Fault::Freeze);
            for key in 1..=4 {
                let (commit, reply) =
                    if key == 4 { ("Nats-Batch-Commit: 1\r\n", "_R.1") } else { ("", "") };
                let headers = format!(
                    "NATS/1.0\r\nNats-Batch-Id: b\r\nNats-Batch-Sequence: {key}\r\n{rollup}{commit}\r\n"
                );
                bench.publish_with(&format!("k.{key}"), reply, &headers, &vec![0; 300_000]);
            }
            // Other threads store rollups and write the files.
            let has_ack = || bench.answers.0.lock().iter().any(|(_, it)| it.contains("\"seq\":8"));
            while !has_ack() && bench.fs.operations() < frozen_from {
                tokio::task::yield_now().await;
            }
            let is_acked = has_ack();
            let state = Bench::new(bench.fs.kill(), false).account.stream("S").unwrap().state();
            assert!(state.messages >= 4 && [4, 8].contains(&state.last_seq), "{state:?}");
            if is_acked {
                assert_eq!((state.first_seq, state.last_seq), (5, 8));
                break;
            }
            assert!(operation < 100, "the batch is accepted");
        }
    }
}

#[tokio::test]
async fn a_batch_evicts_what_its_messages_would_one_by_one() {
    let bench = Bench::new(CrashFs::default(), false);
    let limits = StreamConfig { max_msgs_per_subject: 1, max_bytes: 3000, ..config() };
    let config = StreamConfig { allow_atomic: true, subjects: vec!["k.*".into()], ..limits };
    let stream = create_stream(&bench.account, config, false).unwrap();
    bench.publish("k.1", "", &[0; 1000]);
    for (seq, len, commit) in [(1, 2500, ""), (2, 1, "Nats-Batch-Commit: 1\r\n")] {
        let headers =
            format!("NATS/1.0\r\nNats-Batch-Id: b\r\nNats-Batch-Sequence: {seq}\r\n{commit}\r\n");
        bench.publish_with("k.2", "_R.1", &headers, &vec![0; len]);
    }
    assert_eq!((stream.state().messages, stream.state().first_seq), (1, 3));
}

#[tokio::test]
async fn a_disk_that_fails_ends_it() {
    let bench = Bench::new(CrashFs::default(), false);
    create_stream(&bench.account, config(), false).unwrap();
    bench.publish("foo", "_R.1", b"");
    bench.await_answers(1).await;
    bench.fs.fail_at(1, Fault::NoSpace);
    bench.publish("foo", "_R.2", b"");
    bench.account.ctx.broken().await;
    bench.await_answers(2).await;
    assert!(!bench.answered().contains(&"_R.2".to_owned()));
    let (subject, advisory) = &bench.answers.0.lock()[1];
    assert_eq!(subject, "$JS.EVENT.ADVISORY.SERVER.OUT_OF_STORAGE");
    let kind = "\"type\":\"io.nats.jetstream.advisory.v1.server_out_of_space\"";
    assert!(advisory.contains(kind) && advisory.contains("\"stream\":\"S\""), "{advisory}");
}

#[tokio::test]
async fn what_was_deleted_stays_so() {
    for always in [false, true] {
        let bench = Bench::new(CrashFs::default(), always);
        let stream = create_stream(&bench.account, config(), false).unwrap();
        (1..=3).for_each(|n| bench.publish("foo", &format!("_R.{n}"), b""));
        bench.await_answers(3).await;
        for (seq, erase) in [(1, false), (3, true)] {
            assert!(stream.delete_message(seq, erase).await.unwrap());
            let after = Bench::new(bench.fs.crash(seq), always).account.stream("S").unwrap();
            assert!(after.lock().store.get_mut().subject_for_seq(seq).is_err(), "{seq} {always}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_refuses_messages_while_too_much_waits_for_a_sync() {
    let bench = Bench::new(CrashFs::default(), true);
    create_stream(&bench.account, config(), false).unwrap();
    let stream = bench.account.stream("S").unwrap();
    let mut parked = bench.account.counts.parked.reserve();
    parked.set(crate::base::limits::MAX_PARKED_BYTES);
    bench.publish("foo", "_R.refused", b"");
    assert_eq!(bench.answered(), ["_R.refused"]);
    assert_eq!(stream.lock().store.get().last_seq(), 0);
    drop(parked);
    bench.publish("foo", "", b"");
    assert_eq!(stream.lock().store.get().last_seq(), 1);
}
