//! The replay of dead letters.

use super::scene::{Delivery, Scene, header, statements};
use nats_testkit::{JETSTREAM, Server, cluster};
use serde_json::{Value, json};

statements!(
    a_message_comes_back_with_its_own_headers_each_time,
    all_letters_of_the_consumer_go_back_in_order,
    only_the_stream_gets_a_message_and_obeys_no_old_header,
    a_refusal_says_why_and_keeps_the_letter,
    a_full_stream_ends_the_replay,
    only_the_consumer_that_failed_gets_it_again,
    a_consumer_that_acks_all_does_not_keep_what_it_passes_over,
    an_interest_stream_needs_a_consumer,
);

impl Scene {
    fn replay(&mut self, consumer: &str, body: &Value) -> Value {
        self.client.api(&format!("CONSUMER.REPLAY.{}.{consumer}", self.name), body)
    }

    /// Replays letters of `C`; returns how many, and how many remain.
    #[track_caller]
    fn replayed(&mut self, body: &Value) -> [u64; 2] {
        let answer = self.replay("C", body);
        ["replayed", "remaining"]
            .map(|it| answer[it].as_u64().unwrap_or_else(|| panic!("{answer}")))
    }

    #[track_caller]
    fn expect_refusal(&mut self, consumer: &str, body: &Value, part: &str) {
        let answer = self.replay(consumer, body);
        let description = answer["error"]["description"].as_str().unwrap_or_default();
        assert!(description.contains(part), "{answer}");
    }

    /// Stores a letter as any client could. `rest` is its subject after the stream's name.
    #[track_caller]
    fn write_letter(&mut self, rest: &str, headers: &str, body: &str) {
        let ack = self.client.request(&format!("$DLQ.{}.{rest}", self.name), headers, body).json();
        assert!(ack["error"].is_null(), "{ack}");
    }

    /// Stores letters of `C` on the subject `a` of the stream, with these numbers as their bodies.
    fn write_letters(&mut self, numbers: std::ops::Range<u64>) {
        let rest = format!("C.{}.a", self.name);
        numbers.for_each(|n| self.write_letter(&rest, "", &n.to_string()));
    }
}

fn a_message_comes_back_with_its_own_headers_each_time(s: &mut Scene) {
    s.stream(&json!({"retention": "workqueue"}));
    s.target(&json!({}));
    s.consumer(&json!({"metadata": {"ext.dead_letter": "term"}}));
    let own = "Colour: red\r\nColour: blue\r\nDlq-Reason: mine\r\nNats-Own: 1\r\n\r\n";
    s.publish_with("a", &format!("NATS/1.0\r\nNats-Msg-Id: first\r\n{own}"), "job");
    let mut delivery = s.expect(1, 1);
    for seq in 1..=3 {
        s.answer(&delivery, "+TERM no paper");
        assert_eq!(s.replayed(&json!({"seq": seq})), [1, 0]);
        delivery = s.expect(seq + 1, 1);
        let Delivery { message, .. } = &delivery;
        let id = header(message, "Nats-Msg-Id").unwrap();
        assert_eq!(message.headers, format!("NATS/1.0\r\nNats-Msg-Id: {id}\r\n{own}"));
        assert_eq!((&message.subject, &message.body[..]), (&format!("{}.a", s.name), &b"job"[..]));
    }
    s.await_messages(1, 0);
}

fn all_letters_of_the_consumer_go_back_in_order(s: &mut Scene) {
    s.stream(&json!({}));
    s.consumer(&json!({}));
    s.target(&json!({}));
    s.write_letters(0..5);
    s.write_letter(&format!("OTHER.{}.a", s.name), "", "other");
    s.write_letters(5..10);
    assert_eq!(s.replayed(&json!({"seq": 1})), [1, 9]);
    let mut left = 9;
    while left > 0 {
        let [replayed, remaining] = s.replayed(&Value::Null);
        assert!(replayed > 0 && remaining < left);
        left = remaining;
    }
    assert_eq!(s.replayed(&Value::Null), [0, 0]);
    s.await_messages(10, 1);
    (0..10).for_each(|n| assert_eq!(s.next().message.body, n.to_string().as_bytes()));
}

fn only_the_stream_gets_a_message_and_obeys_no_old_header(s: &mut Scene) {
    s.stream(&json!({"allow_rollup_hdrs": true, "allow_atomic": true}));
    s.consumer(&json!({}));
    s.target(&json!({}));
    s.publish("a");
    let orders = [
        "Dlq-Subject: elsewhere",
        "Dlq-Nats-Rollup: all",
        "Dlq-Nats-Expected-Last-Sequence: 0",
        "Dlq-Nats-Batch-Id: b",
        "Dlq-Nats-Schedule: @every 1s",
        "Dlq-Nats-Incr: +1",
        "Dlq-Nats-TTL: 1s",
        "Dlq-Nats-Stream-Source: X 1",
    ];
    let headers = format!("NATS/1.0\r\n{}\r\n\r\n", orders.join("\r\n"));
    s.write_letter(&format!("C.{}.b", s.name), &headers, "");
    let overheard = [format!("{}.>", s.name), "elsewhere".into()].map(|it| s.client.subscribe(&it));
    assert_eq!(s.replayed(&Value::Null), [1, 0]);
    s.await_messages(2, 0);
    assert!(overheard.into_iter().all(|sid| s.client.drain(sid).is_empty()));
}

fn a_refusal_says_why_and_keeps_the_letter(s: &mut Scene) {
    let (all, first) = (Value::Null, json!({"seq": 1}));
    s.expect_refusal("C", &all, "stream not found");
    let transform = json!({"src": format!("{}.t.>", s.name), "dest": format!("{}.t.t.>", s.name)});
    s.stream(&json!({"subject_transform": transform}));
    s.expect_refusal("C", &all, "no stream stores letters");
    s.consumer(&json!({}));
    s.target(&json!({}));
    s.expect_refusal("C", &first, "has no letter 1");
    let foreign = format!("foreign.{}", s.name);
    let overheard = s.client.subscribe(&foreign);
    s.write_letter(&format!("C.{foreign}"), "", "");
    s.write_letter(&format!("C.{}.t.t.a", s.name), "", "");
    s.expect_refusal("C", &all, "does not take the subject foreign");
    s.expect_refusal("C", &json!({"seq": 2}), "would rename");
    s.expect_refusal("OTHER", &first, "no letter of this consumer");
    s.expect_refusal("*", &all, "without wildcards");
    s.expect_refusal("C", &json!({"sequence": 1}), "invalid JSON");
    let update = format!("STREAM.UPDATE.{}", s.target_name());
    let info = format!("STREAM.INFO.{}", s.target_name());
    let mut config = s.client.api_ok(&info, &all)["config"].take();
    config["deny_delete"] = json!(true);
    s.client.api_ok(&update, &config);
    s.expect_refusal("C", &first, "denies deleting");
    s.await_messages(0, 2);
    assert!(s.client.drain(overheard).is_empty());
}

fn a_full_stream_ends_the_replay(s: &mut Scene) {
    s.stream(&json!({"max_msgs": 2, "discard": "new"}));
    s.consumer(&json!({}));
    s.target(&json!({}));
    s.write_letters(0..4);
    s.expect_refusal("C", &Value::Null, "letter 3: maximum messages exceeded");
    s.await_messages(2, 2);
}

fn only_the_consumer_that_failed_gets_it_again(s: &mut Scene) {
    s.stream(&json!({"retention": "interest"}));
    s.consumer(&json!({"metadata": {"ext.dead_letter": "term"}}));
    s.consumer(&json!({"durable_name": "shipping"}));
    s.target(&json!({}));
    let ship = |s: &mut Scene| {
        let delivery = Delivery::of(s.ask("shipping", &json!({"batch": 1})));
        s.answer(&delivery, "+ACK");
        [delivery.seq, delivery.consumer_seq]
    };
    s.publish("a");
    assert_eq!(ship(s), [1, 1]);
    let first = s.expect(1, 1);
    s.answer(&first, "+TERM");
    s.await_messages(0, 1);
    assert_eq!(s.replayed(&Value::Null), [1, 0]);
    let again = s.expect(2, 1);
    s.answer(&again, "+ACK");

    // No publisher can hide a message in that way.
    s.publish_with("a", &format!("NATS/1.0\r\nNats-Replay-For: {}.C\r\n\r\n", s.name), "");
    assert_eq!(ship(s), [3, 2]);
    let last = s.expect(3, 1);
    s.answer(&last, "+ACK");
    s.await_messages(0, 0);
}

fn a_consumer_that_acks_all_does_not_keep_what_it_passes_over(s: &mut Scene) {
    s.stream(&json!({"retention": "interest"}));
    s.consumer(&json!({"metadata": {"ext.dead_letter": "term"}}));
    s.consumer(&json!({"durable_name": "all", "ack_policy": "all"}));
    s.target(&json!({}));
    s.publish("a");
    let open = Delivery::of(s.ask("all", &json!({"batch": 1})));
    let first = s.expect(1, 1);
    s.answer(&first, "+TERM");
    s.await_messages(1, 1);
    assert_eq!(s.replayed(&Value::Null), [1, 0]);
    let again = s.expect(2, 1);
    assert!(s.ask("all", &json!({"batch": 1, "no_wait": true})).is_status());
    s.answer(&again, "+ACK");
    s.answer(&open, "+ACK");
    s.await_messages(0, 0);
}

fn an_interest_stream_needs_a_consumer(s: &mut Scene) {
    s.stream(&json!({"retention": "interest"}));
    s.target(&json!({}));
    s.write_letters(0..1);
    s.expect_refusal("C", &Value::Null, "has no consumer");
    s.consumer(&json!({}));
    nats_testkit::eventually("the consumer is known", || {
        (s.replay("C", &Value::Null)["replayed"] == 1).then_some(())
    });
    s.expect(1, 1);
}

#[test]
fn replays_at_once_from_all_servers_store_each_message_once() {
    let servers = cluster(3, &super::config());
    let mut s = Scene::new(&servers[0], "file", 3);
    s.stream(&json!({}));
    s.consumer(&json!({}));
    s.target(&json!({}));
    s.move_leader("STREAM", 1);
    s.client.move_leader("STREAM", &s.target_name(), "n3");
    s.write_letters(0..50);
    let api = format!("CONSUMER.REPLAY.{}.C", s.name);
    std::thread::scope(|scope| {
        for mut client in servers.iter().map(|server| server.client("a")) {
            let api = &api;
            scope.spawn(move || while client.api(api, &Value::Null)["remaining"] != 0 {});
        }
    });
    s.await_messages(50, 0);
}

#[test]
fn a_letter_that_outlives_its_replay_is_not_stored_again() {
    let mut server = Server::start(&super::config());
    let mut s = Scene::new(&server, "file", 1);
    s.stream(&json!({}));
    s.consumer(&json!({}));
    s.target(&json!({}));
    s.write_letters(0..2);
    s.restart(&mut server, None);
    // The files of the letters are put back, as if a crash had come before their deletion.
    let streams = server.store().join("jetstream/A/streams");
    let block = streams.join(s.target_name()).join("msgs/1.blk");
    let before = std::fs::read(&block).unwrap();
    assert_eq!(s.replayed(&json!({"seq": 1})), [1, 1]);
    server.stop();
    std::fs::remove_dir_all(block.parent().unwrap()).unwrap();
    std::fs::create_dir(block.parent().unwrap()).unwrap();
    std::fs::write(&block, before).unwrap();
    // The manifest would not know of it either.
    std::fs::remove_dir_all(server.store().join("jetstream/.snap-staging")).unwrap();
    server.run();
    s.client = server.client("a");
    assert_eq!(s.replayed(&Value::Null), [2, 0]);
    s.await_messages(2, 0);
}

#[test]
fn one_permission_is_enough_through_a_domain_or_an_import() {
    let config = r#"
        accounts {
            A {
                jetstream: on
                users: [
                    {user: a, password: a}
                    {user: r, password: r, permissions: {publish: "$JS.API.CONSUMER.REPLAY.>"}}
                ]
                exports: [{service: "$JS.API.CONSUMER.REPLAY.>"}]
            }
            B {
                users: [{user: b, password: b}]
                imports: [{service: {account: A, subject: "$JS.API.CONSUMER.REPLAY.>"}, to: "again.>"}]
            }
            SYS {}
        }
        system_account: SYS"#;
    let config = format!("{}{config}", JETSTREAM.replace('{', "{ domain: D,"));
    for servers in [vec![Server::start(&config)], cluster(3, &config)] {
        let mut s = Scene::new(&servers[0], "file", 1);
        s.stream(&json!({}));
        s.consumer(&json!({}));
        s.target(&json!({}));
        s.write_letters(0..2);
        for (seq, user, prefix) in [(1, "r", "$JS.D.API.CONSUMER.REPLAY"), (2, "b", "again")] {
            let (subject, body) = (format!("{prefix}.{}.C", s.name), json!({"seq": seq}));
            let answer = servers[0].client(user).request(&subject, "", body.to_string()).json();
            assert_eq!(answer["replayed"], 1, "{answer}");
        }
        s.await_messages(2, 0);
    }
}
