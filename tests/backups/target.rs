//! What backups ask of their target, and what happens while it fails.

use super::{backed_up, config, create, info, messages_at, noise, publish};
use crate::metrics::scrape::Scrape;
use nats_testkit::s3::{Mode, Store};
use nats_testkit::{Server, cluster, eventually};
use rustix::process::Signal;
use serde_json::json;

/// The bytes of messages that the target has been sent.
fn sent(target: &Store) -> usize {
    target
        .state()
        .requests
        .iter()
        .filter(|it| it.key.ends_with(".msgs"))
        .map(|it| it.body.len())
        .sum()
}

#[test]
fn a_message_goes_up_once_whoever_leads_and_an_idle_stream_asks_nothing() {
    const LEN: usize = 100_000;
    let target = Store::start();
    let servers = cluster(3, &config(&target, ""));
    let mut client = servers[0].client("a");
    create(&mut client, "S", &json!({"num_replicas": 3}));
    let mut first = None;
    for (count, leader) in (1..).zip(["n1", "n2", "n3", "n1"]) {
        client.move_leader("STREAM", "S", leader);
        publish(&mut client, "S.a", noise(count, LEN));
        backed_up(&mut client, "S");
        let one = *first.get_or_insert(sent(&target));
        assert!(
            one > LEN / 2 && sent(&target) < one * count as usize + LEN / 4,
            "{}",
            sent(&target)
        );
    }
    let requests = target.state().requests.len();
    for _ in 0..5 {
        backed_up(&mut client, "S");
    }
    let later = target.state().requests.split_off(requests);
    assert!(later.is_empty(), "{:?}", Vec::from_iter(later.iter().map(|it| (&it.method, &it.key))));
}

#[test]
fn a_target_that_fails_holds_up_no_client_and_shows_in_monitoring() {
    let target = Store::start();
    let server = Server::start(&config(&target, "key: SECRET_OF_BACKUPS"));
    let mut client = server.client("a");
    create(&mut client, "S", &json!({}));
    backed_up(&mut client, "S");

    target.set_mode(Mode::Hangs);
    let requests = target.state().requests.len();
    publish(&mut client, "S.a", "first");
    eventually("a request hangs", || (target.state().requests.len() > requests).then_some(()));
    publish(&mut client, "S.a", "second");
    client.api_ok("STREAM.PURGE.S", &json!({"seq": 2}));
    eventually("the age grows", || {
        (Scrape::of(&server, "").one("nats_stream_backup_age_seconds", "") > 1.0).then_some(())
    });

    target.set_mode(Mode::Denies);
    let error = eventually("/varz has the cause", || {
        server.get("/varz")["backup"]["error"].as_str().map(str::to_owned)
    });
    assert!(error.contains("AccessDenied"), "{error}");
    assert_eq!(
        Scrape::of(&server, "").one("nats_jetstream_backup_failing", r#"cause="target""#),
        1.0
    );
    assert_eq!(info(&mut client, "S")["backup"]["error"], "target");
    let shown = server.log() + &server.page("/varz") + &server.page("/jsz?streams=1&config=1");
    assert!(!shown.contains("SECRET_OF") && !shown.contains("X-Amz"), "{shown}");

    target.set_mode(Mode::Serves);
    assert_eq!(messages_at(&server, &backed_up(&mut client, "S")), ["2 second"]);
    eventually("the failure is over", || server.get("/varz")["backup"]["error"].as_null());
}

#[test]
fn a_reload_begins_and_ends_backups() {
    let (target, without) =
        (Store::start(), format!("{}{}", nats_testkit::JETSTREAM, nats_testkit::ACCOUNTS));
    let server = Server::start(&without);
    let mut client = server.client("a");
    create(&mut client, "S", &json!({}));
    publish(&mut client, "S.a", "old");
    server.configure(&config(&target, ""));
    server.signal(Signal::HUP);
    assert_eq!(messages_at(&server, &backed_up(&mut client, "S")), ["1 old"]);
    server.configure(&without);
    server.signal(Signal::HUP);
    eventually("they have ended", || info(&mut client, "S")["backup"].as_null());
}

#[test]
fn names_stay_inside_the_prefix() {
    let target = Store::start();
    let server = Server::start(&config(&target, "").replace("C {", "'ü ?#%2F' {"));
    let mut client = server.client("c");
    for name in ["%2e%2e", "a?b#c", "CON"] {
        create(&mut client, name, &json!({}));
        backed_up(&mut client, name);
    }
    for key in target.state().bucket.0.keys() {
        let is_plain = key.chars().all(|it| it.is_ascii_alphanumeric() || "/-_.".contains(it));
        assert!(key.starts_with("site/") && key.split('/').count() == 3 && is_plain, "{key}");
    }
}
