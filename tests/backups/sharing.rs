//! Streams of one name, and clusters with one URL, do not mix.

use super::{backed_up, command, config, create, messages, messages_at, publish, restore};
use nats_testkit::Server;
use nats_testkit::s3::Store;
use serde_json::{Value, json};

#[test]
fn a_stream_that_is_created_again_leaves_the_first_one_restorable() {
    let target = Store::start();
    let server = Server::start(&config(&target, ""));
    let mut client = server.client("a");
    let times = ["first", "second"].map(|body| {
        create(&mut client, "S", &json!({}));
        publish(&mut client, "S.a", body);
        let time = backed_up(&mut client, "S");
        client.api_ok("STREAM.DELETE.S", &Value::Null);
        time
    });
    assert_eq!(times.map(|at| messages_at(&server, &at)), [["1 first"], ["1 second"]]);
    restore(&server, &json!({"account": "A", "stream": "S"}));
    assert_eq!(messages(&mut client, "S"), ["1 second"]);
}

#[test]
fn a_restore_names_a_lost_stream_that_an_application_has_created_again() {
    let target = Store::start();
    let lost = Server::start(&config(&target, ""));
    let mut client = lost.client("a");
    create(&mut client, "S", &json!({}));
    publish(&mut client, "S.a", "old");
    backed_up(&mut client, "S");
    drop(lost);

    let server = Server::start(&config(&target, ""));
    let mut client = server.client("a");
    create(&mut client, "S", &json!({}));
    let early = restore(&server, &json!({}));
    backed_up(&mut client, "S");
    assert_eq!(restore(&server, &json!({})), early);
    let time =
        early["warnings"][0].as_str().unwrap().split_once("has 1 messages as of ").unwrap().1;
    assert_eq!(messages_at(&server, time.split(',').next().unwrap()), ["1 old"]);
}

#[test]
fn two_sites_share_a_url() {
    let target = Store::start();
    let sites = ["east", "west"].map(|name| {
        let mut server = Server::stopped(name, &config(&target, ""));
        server.run();
        let mut client = server.client("a");
        create(&mut client, "S", &json!({}));
        publish(&mut client, "S.a", name);
        backed_up(&mut client, "S");
        server
    });
    assert_eq!(sites.each_ref().map(|server| messages_at(server, "0s")), [["1 east"], ["1 west"]]);
    restore(&sites[0], &json!({"site": "west", "account": "A", "stream": "S", "as": "THEIRS"}));
    assert_eq!(messages(&mut sites[0].client("a"), "THEIRS"), ["1 west"]);
    let (code, said) = command(&sites[0], "export -c server.conf out --stream S");
    assert!(code != 0 && said.contains("east") && said.contains("west"), "{said}");
    assert_eq!(command(&sites[0], "export -c server.conf out --stream S --site west").0, 0);
}
