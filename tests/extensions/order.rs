//! Order per key.

use super::scene::{Delivery, MS, Scene, header, statements};
use super::{config, metric};
use nats_testkit::{Server, cluster, eventually, oracle};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const KEY: &str = "ext.max_ack_pending_per_subject";

statements!(
    a_key_has_one_message_out_and_follows_the_stream,
    an_ack_a_term_or_the_last_delivery_frees_a_key,
    with_dead_letters_the_stored_letter_frees_a_key,
    a_stuck_key_stops_no_other,
    a_batch_ends_when_its_own_keys_hold_the_rest_back,
    a_late_ack_frees_no_key_that_another_worker_has,
    a_key_is_free_when_that_worker_stays_silent,
    a_delay_after_the_last_delivery_holds_no_key,
    a_filter_that_matches_nothing_is_refused,
    a_deferred_message_arrives_as_a_first_delivery,
    a_removed_message_frees_its_key_or_is_forgotten,
    changed_limits_apply_at_once,
    redeliveries_obey_a_lowered_limit,
    a_reset_clears_deferred_messages,
    an_ack_from_before_a_reset_spares_a_deferred_message,
    a_queue_group_obeys_it,
    heartbeats_name_the_last_delivery,
    pinned_clients_obey_it,
    deferred_messages_do_not_count_for_overflow,
);

/// A consumer with this value of the key, and these other fields.
fn limited(value: impl ToString, mut more: Value) -> Value {
    more["metadata"][KEY] = value.to_string().into();
    more
}

/// A stream with these messages, and a consumer with the limit 1.
fn begin(s: &mut Scene, subjects: &str, more: Value) {
    s.stream(&json!({"allow_msg_ttl": true}));
    s.consumer(&limited(1, more));
    s.publish(subjects);
}

impl Scene {
    /// Pulls in vain until this many messages are deferred. The consumer defers only for a request,
    /// and its server may get a message later than the stream's leader.
    #[track_caller]
    fn expect_deferred(&mut self, count: u64) {
        eventually(&format!("{count} messages are deferred"), || {
            self.expect_nothing();
            (self.info()["num_deferred"] == count).then_some(())
        });
    }
}

fn a_key_has_one_message_out_and_follows_the_stream(s: &mut Scene) {
    const KEYS: u64 = 5;
    s.stream(&json!({"retention": "workqueue"}));
    let filter = format!("{}.*.*.>", s.name);
    let limits = json!([{"filter_subject": filter, "wildcards": [2], "max_ack_pending": 1}]);
    s.consumer(&limited(limits, json!({})));
    let key_of = |seq: u64| seq * seq / 3 % KEYS;
    (1..=40).for_each(|seq| s.publish(&format!("{seq}.{}.{seq}", key_of(seq))));
    let mut left: Vec<u64> = (1..=40).collect();
    let mut out = BTreeMap::<u64, Delivery>::new();
    while !left.is_empty() {
        while left.iter().any(|seq| !out.contains_key(&key_of(*seq))) {
            let delivery = s.next();
            let key = key_of(delivery.seq);
            assert_eq!(left.iter().find(|seq| key_of(**seq) == key), Some(&delivery.seq));
            assert!(out.insert(key, delivery).is_none(), "two messages of key {key} are out");
        }
        let key = *out.keys().nth(left.len() % out.len()).unwrap();
        let done = out.remove(&key).unwrap();
        left.retain(|seq| *seq != done.seq);
        s.answer(&done, "+ACK");
    }
    let info = s.info();
    assert_eq!(info["ext"]["max_ack_pending_per_subject"], json!({"keys": 0, "deferred": 0}));
    assert_eq!(info["ack_floor"]["stream_seq"], 40);
    eventually("the queue is empty", || (s.messages(&s.name.clone()) == 0).then_some(()));
}

fn an_ack_a_term_or_the_last_delivery_frees_a_key(s: &mut Scene) {
    begin(s, "a a a a a", json!({"max_deliver": 3}));
    let first = s.expect(1, 1);
    s.answer(&first, "+WPI");
    s.expect_nothing();
    s.answer(&first, "-NAK 1h");
    s.expect_nothing();
    // A request that waits gets the next message with the ack.
    let (inbox, waiting) = s.client.inbox();
    s.client.publish(&format!("$JS.API.CONSUMER.MSG.NEXT.{}.C", s.name), &inbox, "", "1");
    s.await_info("/num_waiting", 1);
    s.answer(&first, "+ACK");
    let second = Delivery::of(s.client.next(waiting));
    assert_eq!(second.seq, 2);
    s.answer(&second, "+TERM");
    for count in 1..=3 {
        let third = s.expect(3, count);
        s.answer(&third, "-NAK");
    }
    s.consumer(&limited(1, json!({"max_deliver": 3, "ack_wait": 50 * MS})));
    (1..=3).for_each(|count| drop(s.expect(4, count)));
    s.expect(5, 1);
}

fn with_dead_letters_the_stored_letter_frees_a_key(s: &mut Scene) {
    begin(s, "a a", json!({"metadata": {"ext.dead_letter": "term"}}));
    let first = s.expect(1, 1);
    s.tell(&first, "+TERM");
    s.await_info("/ext/dead_letter/pending", 1);
    s.expect_nothing();
    s.target(&json!({}));
    s.expect(2, 1);
    assert_eq!(s.messages(&s.target_name()), 1);
}

fn a_stuck_key_stops_no_other(s: &mut Scene) {
    let advisories = s.advisories("DEFERRED_LIMIT_REACHED");
    begin(s, &("a ".repeat(30) + "b"), json!({"max_ack_pending": 4}));
    let mut stuck = s.expect(1, 1);
    s.expect(31, 1);
    assert_eq!(s.client.next(advisories).json()["num_deferred"], 4);
    assert_eq!(s.await_info("/num_deferred", 29)["num_ack_pending"], 2);
    for seq in 2..=30 {
        s.answer(&stuck, "+ACK");
        stuck = s.expect(seq, 1);
    }
    // The advisory comes again only after the set has shrunk.
    assert!(s.client.drain(advisories).is_empty());
    s.publish("a a a a");
    s.expect_deferred(4);
    s.client.next(advisories);
}

fn a_batch_ends_when_its_own_keys_hold_the_rest_back(s: &mut Scene) {
    begin(s, "a b a", json!({}));
    let (subject, (inbox, sid)) =
        (format!("$JS.API.CONSUMER.MSG.NEXT.{}.C", s.name), s.client.inbox());
    let pull = json!({"batch": 10, "expires": 600_000 * MS});
    s.client.publish(&subject, &inbox, "", pull.to_string());
    assert_eq!([0; 2].map(|_| Delivery::of(s.client.next(sid)).seq), [1, 2]);
    let end = s.client.next(sid);
    assert!(end.headers.starts_with("NATS/1.0 408"), "{end:?}");
    assert_eq!(header(&end, "Nats-Pending-Messages"), Some("8"));
}

/// Has two workers get the first of a key's two messages, and returns their deliveries.
fn deliver_twice(s: &mut Scene) -> [Delivery; 2] {
    begin(s, "a a", json!({}));
    let first = s.expect(1, 1);
    s.answer(&first, "-NAK");
    [first, s.expect(1, 2)]
}

fn a_late_ack_frees_no_key_that_another_worker_has(s: &mut Scene) {
    let [first, second] = deliver_twice(s);
    for late in ["-NAK", "+ACK"] {
        s.answer(&first, late);
        s.expect_nothing();
    }
    assert_eq!(s.info()["ack_floor"]["stream_seq"], 1, "the ack counts");
    s.answer(&second, "-NAK");
    s.expect(2, 1);
}

fn a_key_is_free_when_that_worker_stays_silent(s: &mut Scene) {
    let [first, _] = deliver_twice(s);
    s.consumer(&limited(1, json!({"ack_wait": 1000 * MS})));
    s.answer(&first, "+ACK");
    s.expect(2, 1);
}

fn a_delay_after_the_last_delivery_holds_no_key(s: &mut Scene) {
    begin(s, "a a", json!({"max_deliver": 2}));
    for (count, answer) in [(1, "-NAK"), (2, "-NAK 1h")] {
        let delivery = s.expect(1, count);
        s.answer(&delivery, answer);
    }
    s.expect(2, 1);
}

fn a_filter_that_matches_nothing_is_refused(s: &mut Scene) {
    s.stream(&json!({}));
    let limits = json!([{"filter_subject": "other.*", "max_ack_pending": 1}]);
    let refusal = s.try_consumer(&limited(limits, json!({})))["error"].to_string();
    assert!(refusal.contains("matches none of the stream's subjects"), "{refusal}");
}

fn a_deferred_message_arrives_as_a_first_delivery(s: &mut Scene) {
    begin(s, "a a b", json!({}));
    let (first, other) = (s.expect(1, 1), s.expect(3, 1));
    s.answer(&other, "+ACK");
    s.answer(&first, "+ACK");
    assert_eq!(s.info()["ack_floor"]["stream_seq"], 1);
    let deferred = s.expect(2, 1);
    assert_eq!([first.consumer_seq, other.consumer_seq, deferred.consumer_seq], [1, 3, 4]);
    let info = s.info();
    assert_eq!(
        [&info["num_redelivered"], &info["num_pending"], &info["num_ack_pending"]],
        [0, 0, 1]
    );
}

fn a_removed_message_frees_its_key_or_is_forgotten(s: &mut Scene) {
    let advisories = s.advisories("MSG_TERMINATED");
    begin(s, "a a a a", json!({}));
    s.expect(1, 1);
    s.expect_deferred(3);
    s.api("STREAM.MSG.DELETE", &json!({"seq": 2}));
    s.await_info("/num_deferred", 2);
    s.expect_nothing();
    s.api("STREAM.MSG.DELETE", &json!({"seq": 1}));
    s.expect(3, 1);
    assert_eq!(s.client.next(advisories).json()["stream_seq"], 1);
    s.api("STREAM.PURGE", &json!({"seq": 4}));
    s.expect(4, 1);
    s.publish_with("b", "NATS/1.0\r\nNats-TTL: 2s\r\n\r\n", "");
    s.publish("b");
    // On a slow machine, the first may expire before it is delivered.
    while s.next().seq != 6 {}
}

fn changed_limits_apply_at_once(s: &mut Scene) {
    begin(s, "a.1 a.1 a.1 a.1 a.1 a.2", json!({}));
    s.expect(1, 1);
    let other = s.expect(6, 1);
    s.consumer(&limited(2, json!({})));
    s.expect(2, 1);
    s.expect_nothing();
    let filter = format!("{}.*.*", s.name);
    let by_letter = json!([{"filter_subject": filter, "wildcards": [1], "max_ack_pending": 3}]);
    s.consumer(&limited(by_letter, json!({})));
    s.expect_nothing();
    s.answer(&other, "+ACK");
    s.expect(3, 1);
    // No filter matches these.
    s.publish("free free free free");
    (7..=10).for_each(|seq| drop(s.expect(seq, 1)));
    s.publish("free");
    s.consumer(&json!({"metadata": {"ext.max_ack_pending_per_subject": "off"}}));
    for seq in [4, 5, 11] {
        s.expect(seq, 1);
    }
    assert!(s.info()["ext"].is_null());
}

fn redeliveries_obey_a_lowered_limit(s: &mut Scene) {
    s.stream(&json!({}));
    s.consumer(&json!({}));
    s.publish("a a a a");
    let out = [1, 2, 3].map(|seq| s.expect(seq, 1));
    s.consumer(&limited(1, json!({})));
    out.iter().rev().for_each(|delivery| s.answer(delivery, "-NAK"));
    for (seq, count) in [(1, 2), (2, 2), (3, 2), (4, 1)] {
        let delivery = s.expect(seq, count);
        s.expect_nothing();
        s.answer(&delivery, "+ACK");
    }
}

fn a_reset_clears_deferred_messages(s: &mut Scene) {
    begin(s, "a a a a", json!({}));
    s.expect(1, 1);
    s.expect_deferred(3);
    let api = format!("CONSUMER.RESET.{}.C", s.name);
    assert!(s.client.api_ok(&api, &json!({"seq": 3}))["num_deferred"].is_null());
    s.expect(3, 1);
    s.expect_deferred(1);
}

fn an_ack_from_before_a_reset_spares_a_deferred_message(s: &mut Scene) {
    begin(s, "a a", json!({}));
    let first = s.expect(1, 1);
    s.answer(&first, "+ACK");
    let old = s.expect(2, 1);
    s.client.api_ok(&format!("CONSUMER.RESET.{}.C", s.name), &json!({"seq": 1}));
    let first = s.expect(1, 1);
    s.expect_deferred(1);
    s.tell(&old, "+ACK");
    s.answer(&first, "+ACK");
    s.expect(2, 1);
}

fn a_queue_group_obeys_it(s: &mut Scene) {
    let to = format!("push.{}", s.name);
    s.client.send(format!("SUB {to} workers 1000\r\n"));
    let push = json!({"deliver_subject": to, "deliver_group": "workers"});
    begin(s, "a a b a b c", push);
    let next = |s: &mut Scene, seq| {
        let delivery = Delivery::of(s.client.next(1000));
        assert_eq!((delivery.seq, delivery.count), (seq, 1));
        delivery
    };
    let [a, b, _] = [1, 3, 6].map(|seq| next(s, seq));
    s.answer(&b, "+ACK");
    next(s, 5);
    s.answer(&a, "+ACK");
    next(s, 2);
    assert_eq!(s.info()["num_deferred"], 1);
}

/// The fields of a push consumer with heartbeats.
fn beating(s: &Scene) -> Value {
    json!({"deliver_subject": format!("push.{}", s.name), "idle_heartbeat": 100 * MS})
}

impl Scene {
    /// Subscribes to the consumer of [`beating`].
    fn listen(&mut self) -> u32 {
        self.client.subscribe(&format!("push.{}", self.name))
    }

    /// Waits for the next message that is no heartbeat.
    fn pushed(&mut self, sid: u32) -> Delivery {
        Delivery::of(eventually("a message is pushed", || {
            Some(self.client.next(sid)).filter(|message| !message.reply.is_empty())
        }))
    }

    /// Checks the consumer sequence in the next two heartbeats, since the first may be an old one.
    #[track_caller]
    fn expect_heartbeats(&mut self, sid: u32, consumer_seq: &str) {
        let earlier = self.client.drain(sid);
        assert!(earlier.iter().all(|message| message.reply.is_empty()), "{earlier:?}");
        for heartbeat in [self.client.next(sid), self.client.next(sid)] {
            assert_eq!(header(&heartbeat, "Nats-Last-Consumer"), Some(consumer_seq));
        }
    }
}

/// Leaves two deferrals after the last delivery, which has the consumer sequence 4. Before that come
/// a deferred message, and one that is acknowledged. Returns the subscription and the first message.
fn defer_last(s: &mut Scene) -> (u32, Delivery) {
    let (sid, push) = (s.listen(), beating(s));
    begin(s, "a a b", push);
    let (first, other) = (s.pushed(sid), s.pushed(sid));
    s.answer(&other, "-NAK");
    let again = s.pushed(sid);
    assert_eq!((again.seq, again.consumer_seq), (3, 4));
    s.answer(&again, "+ACK");
    s.publish("a a");
    s.await_info("/num_deferred", 3);
    s.expect_heartbeats(sid, "4");
    (sid, first)
}

fn heartbeats_name_the_last_delivery(s: &mut Scene) {
    let (sid, first) = defer_last(s);
    let filter = format!("{}.*", s.name);
    s.consumer(&limited(json!([{"filter_subject": filter, "max_ack_pending": 1}]), beating(s)));
    s.expect_heartbeats(sid, "4");
    s.answer(&first, "+ACK");
    assert_eq!(s.pushed(sid).consumer_seq, 7);
    s.expect_heartbeats(sid, "7");
    s.publish("a");
    s.await_info("/num_deferred", 3);
    s.api("STREAM.PURGE", &Value::Null);
    s.await_info("/ext/max_ack_pending_per_subject/deferred", 0);
    s.expect_heartbeats(sid, "7");
}

fn pinned_clients_obey_it(s: &mut Scene) {
    begin(s, "a a b", json!({"priority_groups": ["g"], "priority_policy": "pinned_client"}));
    let first = Delivery::of(s.ask("C", &json!({"batch": 1, "group": "g"})));
    let request = json!({"batch": 1, "group": "g", "id": header(&first.message, "Nats-Pin-Id")});
    assert_eq!(Delivery::of(s.ask("C", &request)).seq, 3);
    s.answer(&first, "+ACK");
    assert_eq!(Delivery::of(s.ask("C", &request)).seq, 2);
}

fn deferred_messages_do_not_count_for_overflow(s: &mut Scene) {
    begin(s, "a a a a b", json!({"priority_groups": ["g"], "priority_policy": "overflow"}));
    let plain = json!({"batch": 1, "group": "g"});
    assert_eq!(Delivery::of(s.ask("C", &plain)).seq, 1);
    for least in ["min_pending", "min_ack_pending"] {
        let answer = s.ask("C", &json!({"batch": 1, "group": "g", least: 2, "expires": 100 * MS}));
        assert!(answer.headers.starts_with("NATS/1.0 408"), "{least}: {answer:?}");
    }
    assert_eq!(Delivery::of(s.ask("C", &plain)).seq, 5);
}

#[test]
fn bad_values_are_refused() {
    let server = Server::start(&config());
    let mut s = Scene::new(&server, "memory", 1);
    s.stream(&json!({}));
    let entry = |filter: &str, wildcards: Value| json!({"filter_subject": filter, "wildcards": wildcards, "max_ack_pending": 1});
    let values = [
        json!(0),
        json!(-1),
        json!(1.5),
        json!("1"),
        json!([]),
        json!([1]),
        json!([{"filter_subject": "a"}]),
        json!([{"filter_subject": "a", "max_ack_pending": 1, "wildcard": [1]}]),
        json!([entry("a..b", Value::Null)]),
        json!([entry("a.*.>", json!([0]))]),
        json!([entry("a.*.>", json!([2]))]),
        json!([entry("a.*.*", json!([1, 1]))]),
        json!([entry("a.*", json!([1])), entry("*.b", json!([]))]),
        (0..65).map(|n| entry(&n.to_string(), Value::Null)).collect(),
    ];
    let others = [
        (json!({"max_deliver": 1}), 10230),
        (json!({"max_ack_pending": -1}), 10230),
        (json!({"ack_policy": "all"}), 10229),
    ];
    let configs = values.map(|value| (limited(value, json!({})), 10230));
    for (config, code) in
        configs.into_iter().chain(others.map(|(more, code)| (limited(1, more), code)))
    {
        let error = s.try_consumer(&config)["error"].take();
        assert_eq!(error["err_code"], code, "{config}");
        assert!(error["description"].as_str().unwrap().contains(KEY), "{error}");
    }
    // A key that was usable must stay so.
    s.consumer(&limited(1, json!({})));
    assert_eq!(s.try_consumer(&limited(1, json!({"max_deliver": 1})))["error"]["err_code"], 10230);
}

/// Leaves messages 1 and 4 out, and 2, 3 and 5 deferred. Returns the first.
pub fn leave_deferred(s: &mut Scene) -> Delivery {
    s.stream(&json!({"retention": "workqueue"}));
    s.consumer(&limited(1, json!({})));
    s.publish("a a a b b");
    let (first, _) = (s.expect(1, 1), s.expect(4, 1));
    s.expect_deferred(3);
    first
}

#[test]
fn order_holds_over_a_restart() {
    let mut server = Server::start(&config());
    let mut s = Scene::new(&server, "file", 1);
    let first = leave_deferred(&mut s);
    s.restart(&mut server, None);
    s.expect_nothing();
    let figures = ["keys", "deferred_messages", "pending_messages", "unacknowledged_messages"];
    let figures = figures.map(|name| metric(&server, &format!("nats_consumer_{name}")));
    assert_eq!(figures, [2.0, 3.0, 3.0, 2.0].map(Some));
    let (name, counts) = ("max_ack_pending_per_subject", json!({"keys": 2, "deferred": 3}));
    assert_eq!(s.monitored(&server)["ext"], json!({"active": [name], name: counts}));
    s.answer(&first, "+ACK");
    s.expect(2, 1);
    s.expect_nothing();
}

/// A new leader knows the ack that has freed a key, since it knows the delivery that followed.
#[test]
fn order_holds_over_changes_of_the_leader() {
    let servers = cluster(3, &config());
    for storage in ["file", "memory"] {
        let mut s = Scene::new(&servers[0], storage, 3);
        let mut out = leave_deferred(&mut s);
        for seq in [2, 3] {
            s.tell(&out, "+ACK");
            out = s.expect(seq, 1);
            s.fail_over(&servers);
            s.expect_nothing();
            let info = s.info();
            assert_eq!([&info["num_ack_pending"], &info["num_deferred"]], [2, 4 - seq]);
        }
        let series = s.series("CONSUMER", "unacknowledged_messages", "");
        for server in &servers {
            eventually("followers count no deferred message as delivered", || {
                (metric(server, &series) == Some(2.0)).then_some(())
            });
        }
    }
}

#[test]
fn a_killed_server_knows_which_keys_are_out() {
    let mut server = Server::start(&config());
    let mut s = Scene::new(&server, "file", 1);
    s.stream(&json!({}));
    s.consumer(&limited(1, json!({})));
    s.publish("a a a");
    let first = s.expect(1, 1);
    s.tell(&first, "+ACK");
    let second = s.expect(2, 1);
    server.signal(rustix::process::Signal::KILL);
    eventually("the server has ended", || (!server.is_running()).then_some(()));
    server.run();
    s.client = server.client("a");
    s.expect_nothing();
    s.answer(&second, "+ACK");
    s.expect(3, 1);
}

/// By that clock, the messages that the server fetches again are younger than its consumer's state.
#[test]
fn a_leader_whose_clock_is_behind_repeats_no_message() {
    let mut servers = cluster(3, &config());
    let mut s = Scene::new(&servers[0], "file", 3);
    s.stream(&json!({}));
    s.consumer(&limited(1, json!({})));
    s.move_leader("STREAM", 0);
    s.publish("a a");
    for seq in [1, 2] {
        let delivery = s.expect(seq, 1);
        s.answer(&delivery, "+ACK");
    }
    s.move_leader("CONSUMER", 2);
    let group = s.api("STREAM.INFO", &Value::Null)["cluster"]["raft_group"].take();
    let late = &mut servers[2];
    late.stop();
    let folders =
        [format!("A/streams/{}/msgs", s.name), format!("SYS/_js_/{}", group.as_str().unwrap())];
    for folder in folders {
        std::fs::remove_dir_all(late.store().join("jetstream").join(folder)).unwrap();
    }
    late.set_clock_offset(-600);
    late.run();
    eventually("the server has the messages again", || {
        (s.monitored_stream(late)["state"]["messages"] == 2).then_some(())
    });
    s.move_leader("CONSUMER", 2);
    s.follow(&servers, 2);
    s.publish("a");
    s.expect(3, 1);
}

#[test]
fn heartbeats_show_no_gap_after_a_restart() {
    let mut server = Server::start(&config());
    let mut s = Scene::new(&server, "file", 1);
    defer_last(&mut s);
    s.restart(&mut server, None);
    let sid = s.listen();
    s.expect_heartbeats(sid, "4");
}

#[test]
fn heartbeats_show_no_gap_after_a_change_of_the_leader() {
    let servers = cluster(3, &config());
    for storage in ["file", "memory"] {
        let mut s = Scene::new(&servers[0], storage, 3);
        defer_last(&mut s);
        s.fail_over(&servers);
        let sid = s.listen();
        s.expect_heartbeats(sid, "4");
    }
}

#[test]
fn upstream_delivers_deferred_messages_and_order_returns_afterwards() {
    let Some(upstream) = oracle::binary() else { return };
    let mut server = Server::start(&config());
    let mut s = Scene::new(&server, "file", 1);
    let first = leave_deferred(&mut s);
    s.restart(&mut server, Some(upstream));
    let early = [2, 3, 5].map(|seq| s.expect(seq, 2));
    s.restart(&mut server, None);
    for delivery in [&early[1], &early[0], &first] {
        s.answer(delivery, "-NAK");
    }
    for (seq, count) in [(1, 2), (2, 3), (3, 3)] {
        let delivery = s.expect(seq, count);
        s.expect_nothing();
        s.answer(&delivery, "+ACK");
    }
}
