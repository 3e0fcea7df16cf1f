//! Dead letters.

use super::scene::{Delivery, MS, Scene, header, statements};
use super::{config, leader_in, metric};
use nats_testkit::{PATIENT_LINKS, Server, cluster, eventually, oracle};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

statements!(
    the_last_delivery_is_followed_by_one_letter,
    a_lowered_max_deliver_ends_a_queued_redelivery,
    a_letter_has_the_message_and_the_reason,
    headers_that_no_stream_would_take_are_left_out,
    the_source_keeps_a_message_until_its_letter_is_stored,
    letters_without_a_target_stop_no_deliveries,
    refused_letters_hold_up_no_others,
    a_late_nak_makes_no_letter_of_another_workers_message,
    a_delay_after_the_last_delivery_holds_no_letter,
    the_pauses_between_retries_grow,
    a_full_target_is_reported_and_tried_again,
    term_is_answered_after_the_letter_is_stored,
    late_terms_hold_no_more_texts_than_max_ack_pending,
    a_late_ack_ends_the_retries,
    two_consumers_make_two_letters,
    a_letter_gets_no_letter,
    a_removed_message_is_counted,
    advisories_are_published_once,
    other_reasons_and_a_removed_key_give_no_letter,
);

/// A consumer with letters for both reasons.
fn both(max_deliver: i64) -> Value {
    json!({"max_deliver": max_deliver, "metadata": {"ext.dead_letter": "max_deliver,term"}})
}

fn with(mut config: Value, field: &str, value: Value) -> Value {
    config[field] = value;
    config
}

fn queue() -> Value {
    json!({"retention": "workqueue"})
}

impl Scene {
    /// Takes the next message, and gives this answer without waiting for a confirmation.
    fn fail_next(&mut self, answer: &str) -> Delivery {
        let delivery = self.next();
        self.tell(&delivery, answer);
        delivery
    }

    /// Subscribes to the stream's letters.
    fn watch_letters(&mut self) -> u32 {
        self.client.subscribe(&format!("$DLQ.{}.>", self.name))
    }

    fn await_error(&mut self, part: &str) {
        eventually(&format!("ext says {part:?}"), || {
            self.info()["ext"]["dead_letter"]["error"].as_str()?.contains(part).then_some(())
        });
    }
}

fn the_last_delivery_is_followed_by_one_letter(s: &mut Scene) {
    s.stream(&json!({}));
    s.target(&json!({}));
    s.consumer(&both(3));
    s.publish("naked");
    for count in 1..=3 {
        assert_eq!(s.messages(&s.target_name()), 0);
        let delivery = s.expect(1, count);
        s.answer(&delivery, "-NAK");
    }
    s.await_messages(1, 1);
    s.consumer(&with(both(3), "ack_wait", json!(100 * MS)));
    s.publish("ignored");
    (1..=3).for_each(|count| drop(s.expect(2, count)));
    s.await_messages(2, 2);
    let info = s.await_info("/ext/dead_letter/stored", 2);
    assert_eq!(info["ext"]["active"], json!(["dead_letter"]));
    assert_eq!([&info["num_ack_pending"], &info["num_redelivered"]], [0, 0]);
    assert_eq!(info["ack_floor"]["stream_seq"], 2);
    s.expect_nothing();
    for letter in [s.letter(1), s.letter(2)] {
        assert_eq!(header(&letter, "Dlq-Reason"), Some("max_deliver"));
        assert_eq!(header(&letter, "Dlq-Deliveries"), Some("3"));
    }
}

fn headers_that_no_stream_would_take_are_left_out(s: &mut Scene) {
    s.stream(&json!({}));
    s.target(&json!({}));
    s.consumer(&both(-1));
    let headers = format!("NATS/1.0\r\nLong: {}\r\nColour: red\r\n\r\n", "x".repeat(64_000));
    s.publish_with("a", &headers, "payload");
    let delivery = s.expect(1, 1);
    s.answer(&delivery, "+TERM");
    let letter = s.letter(1);
    let found = ["Long", "Colour", "Dlq-Headers-Dropped"].map(|key| header(&letter, key));
    assert_eq!(found, [None, Some("red"), Some("1")]);
}

fn a_lowered_max_deliver_ends_a_queued_redelivery(s: &mut Scene) {
    s.stream(&json!({}));
    s.target(&json!({}));
    s.consumer(&both(10));
    s.publish("naked");
    for count in 1..=3 {
        let delivery = s.expect(1, count);
        s.answer(&delivery, "-NAK");
    }
    s.consumer(&both(2));
    s.expect_nothing();
    s.await_messages(1, 1);
}

fn a_letter_has_the_message_and_the_reason(s: &mut Scene) {
    s.stream(&json!({"allow_rollup_hdrs": true, "allow_msg_ttl": true}));
    s.target(&json!({}));
    s.consumer(&with(both(-1), "headers_only", json!(true)));
    let name = s.name.clone();
    let headers = format!(
        "NATS/1.0\r\nNats-Expected-Stream: {name}\r\nNats-Rollup: all\r\nNats-TTL: 1h\r\n\
         Nats-Msg-Id: mine\r\nDlq-Reason: forged\r\nColour: red\r\nEmpty:\r\n\r\n"
    );
    s.publish_with("a.b", &headers, "payload");
    let delivery = s.expect(1, 1);
    s.answer(&delivery, "+TERM cannot\r\nNats-Rollup: all");
    let letter = s.letter(1);
    assert_eq!(letter.subject, format!("$DLQ.{name}.C.{name}.a.b"));
    assert_eq!(letter.body, b"payload");
    let time = s.api("STREAM.MSG.GET", &json!({"seq": 1}))["message"]["time"].take();
    let nanoseconds = delivery.message.reply.rsplit('.').nth(1).unwrap();
    for (key, value) in [
        ("Nats-Msg-Id", &*format!("{name}.C.1.{nanoseconds}")),
        ("Dlq-Stream", &name),
        ("Dlq-Consumer", "C"),
        ("Dlq-Subject", &format!("{name}.a.b")),
        ("Dlq-Sequence", "1"),
        ("Dlq-Time", time.as_str().unwrap()),
        ("Dlq-Deliveries", "1"),
        ("Dlq-Reason", "term"),
        ("Dlq-Text", "cannot  Nats-Rollup: all"),
        ("Dlq-Nats-Rollup", "all"),
        ("Dlq-Nats-TTL", "1h"),
        ("Dlq-Nats-Msg-Id", "mine"),
        ("Dlq-Dlq-Reason", "forged"),
        ("Colour", "red"),
        ("Empty", ""),
    ] {
        assert_eq!(header(&letter, key), Some(value), "{key} in {}", letter.headers);
    }
    assert_eq!(letter.headers.matches("\nNats-").count(), 1, "{}", letter.headers);
}

fn the_source_keeps_a_message_until_its_letter_is_stored(s: &mut Scene) {
    for retention in ["workqueue", "interest"] {
        s.name.push('x');
        s.stream(&json!({"retention": retention}));
        s.consumer(&both(1));
        s.publish("a b");
        s.fail_next("+TERM");
        s.fail_next("-NAK");
        s.await_error("no stream has confirmed");
        assert_eq!(s.messages(&s.name.clone()), 2);
        s.target(&json!({}));
        s.await_messages(0, 2);
    }
}

fn letters_without_a_target_stop_no_deliveries(s: &mut Scene) {
    s.stream(&json!({}));
    let letters = s.watch_letters();
    s.consumer(&with(both(-1), "max_ack_pending", json!(40)));
    s.publish(&["a"; 41].join(" "));
    (0..40).for_each(|_| drop(s.fail_next("+TERM")));
    let mut seen = BTreeSet::new();
    while seen.len() < 40 {
        let letter = s.client.next(letters);
        seen.insert(header(&letter, "Dlq-Sequence").unwrap().to_owned());
        // Only a stream's answer counts.
        s.client.publish(&letter.reply, "", "", "{}");
    }
    assert_eq!(s.await_info("/ext/dead_letter/pending", 40)["num_ack_pending"], 40);
    s.await_error("no stream has confirmed");
    s.expect(41, 1);
    s.target(&json!({}));
    s.await_messages(41, 40);
    assert!(s.await_info("/ext/dead_letter/stored", 40)["ext"]["dead_letter"]["error"].is_null());
}

fn refused_letters_hold_up_no_others(s: &mut Scene) {
    s.stream(&queue());
    s.target(&json!({"max_msg_size": 1024}));
    s.consumer(&with(both(-1), "max_ack_pending", json!(4)));
    for _ in 0..40 {
        s.publish_with("large", "", &"x".repeat(1000));
        s.fail_next("+TERM");
    }
    s.publish("small");
    let small = s.expect(41, 1);
    s.answer(&small, "+TERM why");
    assert_eq!(header(&s.letter(1), "Dlq-Text"), Some("why"));
    s.await_error("exceeds maximum");
    s.await_messages(40, 1);
}

fn a_late_nak_makes_no_letter_of_another_workers_message(s: &mut Scene) {
    s.stream(&json!({}));
    s.consumer(&both(2));
    s.publish("a");
    let first = s.fail_next("-NAK");
    let second = s.expect(1, 2);
    s.answer(&first, "-NAK");
    assert_eq!(s.info()["ext"]["dead_letter"]["pending"], 0);
    s.answer(&second, "-NAK");
    assert_eq!(s.info()["ext"]["dead_letter"]["pending"], 1);
}

fn a_delay_after_the_last_delivery_holds_no_letter(s: &mut Scene) {
    s.stream(&queue());
    s.target(&json!({}));
    s.consumer(&both(1));
    s.publish("a");
    s.fail_next("-NAK 1h");
    s.await_messages(0, 1);
}

fn the_pauses_between_retries_grow(s: &mut Scene) {
    s.stream(&json!({}));
    let letters = s.watch_letters();
    s.consumer(&both(-1));
    s.publish("a");
    let start = Instant::now();
    s.fail_next("+TERM");
    for least in [0, 500, 1500, 3500].map(Duration::from_millis) {
        s.client.next(letters);
        assert!(start.elapsed() >= least, "{:?}", start.elapsed());
    }
}

fn a_full_target_is_reported_and_tried_again(s: &mut Scene) {
    s.stream(&queue());
    s.target(&json!({"max_msgs": 1, "discard": "new"}));
    s.consumer(&both(-1));
    s.publish("a b");
    let first = s.next();
    s.answer(&first, "+TERM");
    s.fail_next("+TERM");
    s.await_error("maximum messages exceeded");
    s.await_messages(1, 1);
    s.client.api_ok(&format!("STREAM.PURGE.{}", s.target_name()), &Value::Null);
    s.await_messages(0, 1);
}

fn term_is_answered_after_the_letter_is_stored(s: &mut Scene) {
    s.stream(&json!({}));
    s.consumer(&both(-1));
    s.publish("a");
    let (delivery, (inbox, answers)) = (s.next(), s.client.inbox());
    s.client.publish(&delivery.message.reply, &inbox, "", "+TERM");
    s.await_error("no stream has confirmed");
    assert!(s.client.drain(answers).is_empty());
    s.target(&json!({}));
    assert!(s.client.next(answers).headers.is_empty());
    assert_eq!(s.messages(&s.target_name()), 1);
}

fn late_terms_hold_no_more_texts_than_max_ack_pending(s: &mut Scene) {
    s.stream(&json!({}));
    let metadata = json!({"ext.dead_letter": "term"});
    s.consumer(&json!({"max_deliver": 1, "max_ack_pending": 1, "metadata": metadata}));
    let given_up = [0; 2].map(|_| {
        s.publish("a");
        let delivery = s.fail_next("-NAK");
        s.await_info("/num_ack_pending", 0);
        delivery
    });
    given_up.iter().for_each(|delivery| s.tell(delivery, "+TERM why"));
    s.await_info("/ext/dead_letter/pending", 2);
    s.target(&json!({}));
    s.await_messages(2, 2);
    let texts = [1, 2].map(|seq| header(&s.letter(seq), "Dlq-Text").map(str::to_owned));
    assert_eq!(texts.iter().flatten().collect::<Vec<_>>(), ["why"]);
}

fn a_late_ack_ends_the_retries(s: &mut Scene) {
    s.stream(&queue());
    s.consumer(&both(1));
    s.publish("a");
    let delivery = s.fail_next("-NAK");
    s.await_info("/ext/dead_letter/pending", 1);
    // These neither end the letter nor bring the message back.
    s.answer(&delivery, "-NAK");
    s.answer(&delivery, "+WPI");
    s.expect_nothing();
    s.answer(&delivery, "+ACK");
    assert_eq!(s.info()["ext"]["dead_letter"], json!({"pending": 0, "stored": 0, "missed": 0}));
    s.target(&json!({}));
    s.await_messages(0, 0);
}

fn two_consumers_make_two_letters(s: &mut Scene) {
    s.stream(&json!({"retention": "interest"}));
    s.target(&json!({}));
    for name in ["C", "D"] {
        s.consumer(&with(both(-1), "durable_name", json!(name)));
    }
    s.publish("a");
    for (seq, name) in [(1, "C"), (2, "D")] {
        let delivery = Delivery::of(s.ask(name, &json!({"batch": 1})));
        s.answer(&delivery, "+TERM");
        assert_eq!(header(&s.letter(seq), "Dlq-Consumer"), Some(name));
    }
    s.await_messages(0, 2);
}

fn a_letter_gets_no_letter(s: &mut Scene) {
    let subjects = json!([format!("{}.>", s.name), format!("$DLQ.{}.>", s.name)]);
    s.stream(&with(queue(), "subjects", subjects));
    s.consumer(&both(1));
    s.publish("a");
    s.fail_next("+TERM");
    let letter = s.expect(2, 1);
    s.answer(&letter, "+TERM");
    s.publish("b");
    s.fail_next("-NAK");
    assert_eq!(s.fail_next("-NAK").seq, 4);
    s.await_info("/num_ack_pending", 0);
    s.expect_nothing();
    // As without dead letters, a work queue keeps the message that has used up its deliveries.
    eventually("only that letter is left", || {
        let state = s.api("STREAM.INFO", &Value::Null)["state"].take();
        (state["messages"] == 1 && state["first_seq"] == 4 && state["last_seq"] == 4).then_some(())
    });
}

fn a_removed_message_is_counted(s: &mut Scene) {
    s.stream(&json!({"max_msgs": 2}));
    s.consumer(&both(1));
    s.publish("a b");
    s.fail_next("-NAK");
    let (terminated, (inbox, answers)) = (s.next(), s.client.inbox());
    s.client.publish(&terminated.message.reply, &inbox, "", "+TERM");
    s.await_info("/ext/dead_letter/pending", 2);
    s.publish("c");
    s.await_info("/ext/dead_letter/missed", 1);
    s.api("STREAM.PURGE", &Value::Null);
    s.client.next(answers);
    let info = s.info();
    assert_eq!(info["ext"]["dead_letter"], json!({"pending": 0, "stored": 0, "missed": 2}));
    assert_eq!(info["num_ack_pending"], 0);
}

fn advisories_are_published_once(s: &mut Scene) {
    let advisories = [s.advisories("MAX_DELIVERIES"), s.advisories("MSG_TERMINATED")];
    s.stream(&queue());
    s.consumer(&both(1));
    s.publish("a b");
    s.fail_next("-NAK");
    let terminated = s.fail_next("+TERM why");
    let [exhausted, reason] = advisories.map(|sid| s.client.next(sid).json());
    assert_eq!([&exhausted["stream_seq"], &exhausted["deliveries"]], [1, 1]);
    assert_eq!(reason["reason"], "why");
    s.tell(&terminated, "+TERM again");
    s.await_error("no stream has confirmed");
    s.target(&json!({}));
    s.await_messages(0, 2);
    s.expect_nothing();
    assert!(advisories.iter().all(|sid| s.client.drain(*sid).is_empty()));
}

fn other_reasons_and_a_removed_key_give_no_letter(s: &mut Scene) {
    let only = |reason: &str| json!({"max_deliver": 1, "metadata": {"ext.dead_letter": reason}});
    s.stream(&queue());
    s.consumer(&only("term"));
    s.publish("a b c");
    let exhausted = s.next();
    s.answer(&exhausted, "-NAK");
    assert_eq!(s.info()["ext"]["dead_letter"]["pending"], 0);
    // The message that the stream still has gets its letter now.
    s.consumer(&only("max_deliver"));
    s.await_info("/ext/dead_letter/pending", 1);
    let terminated = s.next();
    s.answer(&terminated, "+TERM");
    s.fail_next("-NAK");
    s.await_info("/ext/dead_letter/pending", 2);
    s.consumer(&json!({"max_deliver": 1, "metadata": {"ext.dead_letter": "off"}}));
    assert!(s.await_info("/num_ack_pending", 0)["ext"].is_null());
    s.target(&json!({}));
    s.await_messages(2, 0);
    s.consumer(&only("max_deliver"));
    s.await_messages(0, 2);
}

#[test]
fn bad_values_are_refused() {
    let server = Server::start(&config());
    let mut s = Scene::new(&server, "memory", 1);
    s.stream(&json!({}));
    let valued = |value: &str| json!({"metadata": {"ext.dead_letter": value}});
    let acks_all = with(valued("term"), "ack_policy", json!("all"));
    for config in [
        valued(""),
        valued("term,"),
        valued("$JS.API.STREAM.DELETE.S"),
        valued("max_deliver"),
        acks_all,
    ] {
        let error = s.try_consumer(&config)["error"]["description"].take();
        assert!(error.as_str().unwrap().starts_with("metadata \"ext.dead_letter\": "), "{error}");
    }
}

#[test]
fn the_log_tells_of_failing_letters_and_of_their_end() {
    let server = Server::start(&config());
    let mut s = Scene::new(&server, "memory", 1);
    s.stream(&json!({}));
    s.consumer(&both(1));
    s.publish("a");
    s.fail_next("+TERM");
    let await_line = |line| eventually(line, || server.log().contains(line).then_some(()));
    await_line("wait: no stream has confirmed the letter of message 1");
    s.consumer(&json!({"max_deliver": 1, "metadata": {"ext.dead_letter": "off"}}));
    await_line("An update has turned off ext.dead_letter of JetStream consumer 'A > ");
}

#[test]
fn a_letter_stays_in_its_account_and_is_not_mapped() {
    let mapped = "A { jetstream: on, mappings: {'$DLQ.>': 'elsewhere.>'},";
    let server = Server::start(&config().replace("A { jetstream: on,", mapped));
    let (mut s, mut other) = (Scene::new(&server, "memory", 1), server.client("b"));
    let (elsewhere, foreign) = (s.client.subscribe("elsewhere.>"), other.subscribe("$DLQ.>"));
    other.flush();
    s.stream(&queue());
    s.target(&json!({}));
    s.consumer(&both(1));
    s.publish("a");
    s.fail_next("-NAK");
    s.await_messages(0, 1);
    assert!(s.client.drain(elsewhere).is_empty() && other.drain(foreign).is_empty());
    let figures = ["extensions_active", "dead_letters_stored_total", "dead_letters_pending"];
    let figures = figures.map(|name| metric(&server, &format!("nats_consumer_{name}")));
    assert_eq!(figures, [Some(1.0), Some(1.0), Some(0.0)]);
    let counts = json!({"pending": 0, "stored": 1, "missed": 0});
    assert_eq!(
        s.monitored(&server)["ext"],
        json!({"active": ["dead_letter"], "dead_letter": counts})
    );
}

#[test]
fn after_a_kill_each_message_is_in_the_source_or_once_in_the_target() {
    const MESSAGES: u64 = 120;
    let mut server = Server::start(&config());
    let mut s = Scene::new(&server, "file", 1);
    s.stream(&queue());
    s.target(&json!({}));
    s.consumer(&with(both(1), "ack_wait", json!(200 * MS)));
    (0..MESSAGES).for_each(|_| s.publish("a"));
    for taken in [1, 7, 20, 33] {
        for n in 0..taken {
            s.fail_next(if n % 2 == 0 { "+TERM" } else { "-NAK" });
        }
        server.signal(Signal::KILL);
        eventually("the server is dead", || (!server.is_running()).then_some(()));
        server.run();
        s.client = server.client("a");
        assert!(s.messages(&s.name.clone()) + s.messages(&s.target_name()) >= MESSAGES);
    }
    let (subject, (inbox, _)) =
        (format!("$JS.API.CONSUMER.MSG.NEXT.{}.C", s.name), s.client.inbox());
    s.client.publish(&subject, &inbox, "", MESSAGES.to_string());
    s.await_messages(0, MESSAGES);
    let origin = |seq| header(&s.letter(seq), "Dlq-Sequence").unwrap().to_owned();
    assert_eq!((1..=MESSAGES).map(origin).collect::<BTreeSet<_>>().len() as u64, MESSAGES);
}

/// Leaves the letters of an exhausted and a terminated message unconfirmed.
fn leave_two_letters(s: &mut Scene) {
    s.stream(&queue());
    s.consumer(&both(2));
    s.publish("exhausted terminated");
    for count in 1..=2 {
        let delivery = s.expect(1, count);
        s.answer(&delivery, "-NAK");
    }
    s.fail_next("+TERM");
    s.await_info("/ext/dead_letter/pending", 2);
}

/// The letter is sent again without an advisory, and the `+TERM` is forgotten.
fn expect_resumed(s: &mut Scene, advisories: u32) {
    s.target(&json!({}));
    s.await_messages(1, 1);
    assert_eq!(header(&s.letter(1), "Dlq-Deliveries"), Some("2"));
    assert!(s.client.drain(advisories).is_empty());
    s.consumer(&with(both(2), "ack_wait", json!(MS)));
    s.expect(2, 2);
}

#[test]
fn a_restart_resumes_letters() {
    let mut server = Server::start(&config());
    let mut s = Scene::new(&server, "file", 1);
    leave_two_letters(&mut s);
    s.restart(&mut server, None);
    let advisories = s.advisories("MAX_DELIVERIES");
    expect_resumed(&mut s, advisories);
}

#[test]
fn a_new_leader_resumes_letters() {
    let servers = cluster(3, &config());
    for storage in ["file", "memory"] {
        let mut s = Scene::new(&servers[0], storage, 3);
        leave_two_letters(&mut s);
        let mut watcher = servers[0].client("a");
        let all =
            watcher.subscribe(&format!("$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.{}.C", s.name));
        watcher.flush();
        s.fail_over(&servers);
        let advisories = s.advisories("MAX_DELIVERIES");
        expect_resumed(&mut s, advisories);
        assert!(watcher.drain(all).iter().all(|advisory| advisory.json()["stream_seq"] == 2));
    }
}

#[test]
fn a_letter_waits_until_its_target_has_a_leader() {
    let mut servers = cluster(3, &config());
    let mut s = Scene::new(&servers[0], "file", 3);
    s.stream(&queue());
    s.target(&json!({"num_replicas": 1}));
    s.consumer(&both(-1));
    s.publish("a");
    let delivery = s.next();
    let down =
        leader_in(&s.client.api_ok(&format!("STREAM.INFO.{}", s.target_name()), &Value::Null));
    let up = (down + 1) % servers.len();
    s.move_leader("CONSUMER", up);
    s.follow(&servers, up);
    servers[down].stop();
    s.tell(&delivery, "+TERM");
    // The API may have lost its leader, too.
    let figure =
        |server: &Server, name: &str| s.monitored(server)["ext"]["dead_letter"][name].take();
    eventually("ext says why", || {
        figure(&servers[up], "error").as_str()?.contains("have a leader").then_some(())
    });
    assert_eq!(s.monitored_stream(&servers[up])["state"]["messages"], 1);
    servers[down].run();
    eventually("the letter is stored", || (figure(&servers[up], "stored") == 1).then_some(()));
}

#[test]
fn upstream_loses_nothing_and_its_exhausted_messages_get_letters_later() {
    let Some(upstream) = oracle::binary() else { return };
    let mut server = Server::start(&config());
    let mut s = Scene::new(&server, "file", 1);
    leave_two_letters(&mut s);
    s.restart(&mut server, Some(upstream));
    s.consumer(&with(both(2), "ack_wait", json!(100 * MS)));
    s.expect(2, 2);
    eventually("upstream has given both up", || {
        s.expect_nothing();
        (s.info()["num_ack_pending"] == 0).then_some(())
    });
    assert_eq!(s.messages(&s.name.clone()), 2);
    s.restart(&mut server, None);
    s.target(&json!({}));
    s.await_messages(0, 2);
    assert_eq!(header(&s.letter(2), "Dlq-Deliveries"), Some("2"));
}

#[test]
fn letters_wait_for_a_route_with_a_backlog() {
    const CONSUMERS: u64 = 80;
    let servers = cluster(2, &format!("{}{PATIENT_LINKS}max_pending: 2MB", config()));
    let mut s = Scene::new(&servers[0], "memory", 1);
    s.stream(&json!({}));
    let at = leader_in(&s.api("STREAM.INFO", &Value::Null));
    let (own, other) = (&servers[at], &servers[1 - at]);
    s.client = own.client("a");
    s.publish_with("large", "", &"x".repeat(500_000));
    let mut deliveries = Vec::new();
    for name in (0..CONSUMERS).map(|n| format!("C{n}")) {
        s.consumer(&with(with(both(1), "durable_name", json!(name)), "headers_only", json!(true)));
        deliveries.push(Delivery::of(s.ask(&name, &json!({"batch": 1}))));
    }
    let mut far = other.client("a");
    let sid = far.subscribe("$DLQ.>");
    eventually("the subscription has crossed", || {
        s.client.publish("$DLQ.probe", "", "", "");
        far.drain(sid).pop()
    });
    other.signal(Signal::STOP);
    for delivery in &deliveries {
        s.tell(delivery, "+TERM");
        s.client.flush();
    }
    let routes = own.get("/routez")["routes"].take();
    let pending = routes.as_array().unwrap().iter().map(|route| route["pending_size"].as_u64());
    let backlog = pending.max().flatten().unwrap();
    assert!(backlog < 8 << 20, "{backlog} bytes");
    drop(far);
    other.signal(Signal::CONT);
    let (name, subject) = (s.target_name(), format!("$DLQ.{}.>", s.name));
    let target = json!({"name": name, "subjects": [subject], "storage": "memory"}).to_string();
    // The meta group may be electing a leader, and then gives no answer.
    eventually("all letters are stored", || {
        s.client.publish(&format!("$JS.API.STREAM.CREATE.{name}"), "_INBOX.unheard", "", &target);
        let messages = servers.iter().filter_map(|server| server.get("/jsz")["messages"].as_u64());
        (messages.sum::<u64>() == 1 + CONSUMERS).then_some(())
    });
}
