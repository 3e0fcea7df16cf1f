//! Names, subjects and lists in configurations.

use super::*;
use nats_testkit::cluster;

fn refuses_bad_streams(client: &mut Client) {
    stream(client, "S", json!({}));
    let (long, broken) = ("x".repeat(70_000), "y 0\r\n\r\nPING");
    let external = json!({"api": "x.api"});
    let source = |more: Value| json!({"sources": [more]});
    for (config, why) in [
        (json!({"mirror": {"name": broken, "external": external}}), "name is invalid"),
        (json!({"mirror": {"name": "*", "external": external}}), "name is invalid"),
        (source(json!({"name": "O", "filter_subject": broken})), "invalid subject"),
        (json!({"republish": {"src": "*", "dest": vec!["$1"; 200].join(".x.")}}), "placeholders"),
        (json!({"placement": {"tags": [broken]}}), "control characters"),
        (json!({"subjects": [long]}), "too long"),
        (json!({"republish": {"src": "a", "dest": long}}), "too long"),
        (json!({"subject_transform": {"src": "a", "dest": long}}), "too long"),
        (source(json!({"name": long})), "too long"),
        (source(json!({"name": "O", "filter_subject": long})), "too long"),
        (source(json!({"name": "O", "external": {"api": long}})), "too long"),
        (source(json!({"name": "O", "external": {"api": "x", "deliver": long}})), "too long"),
        (source(json!({"name": "O", "consumer": {"name": "c", "deliver_subject": long}})), "long"),
        (json!({"subject_transform": {"src": "*", "dest": vec!["$1"; 200].join(".")}}), "placeh"),
    ] {
        assert_refused(&configure(client, "CREATE", "NEW", config.clone()), why);
        assert_refused(&configure(client, "UPDATE", "S", config.clone()), why);
        let mut restore = json!({"config": config, "state": {}});
        restore["config"]["name"] = json!("NEW");
        assert_refused(&client.api("STREAM.RESTORE.NEW", &restore), why);
    }
    for (config, why) in [
        (json!({"deliver_subject": long}), "too long"),
        (json!({"deliver_subject": "d", "deliver_group": broken}), "white space"),
        (json!({"filter_subject": long}), "too long"),
    ] {
        assert_refused(&consumer(client, "c", config), why);
    }
    assert_refused(&consumer(client, &"c".repeat(300), json!({})), "too long");
}

#[test]
fn a_server_refuses_bad_names_and_subjects() {
    let (_server, mut client) = start("");
    refuses_bad_streams(&mut client);
}

#[test]
fn a_cluster_refuses_bad_names_and_subjects() {
    let servers = cluster(2, &accounts(""));
    refuses_bad_streams(&mut servers[0].client("a"));
}

#[test]
fn long_lists_are_checked_in_time() {
    let (_server, mut client) = start("");
    let memory = |subjects| json!({"storage": "memory", "subjects": subjects});
    stream(&mut client, "S", memory(numbered("s.#.*", 15_000)));
    let mut others = numbered("t.#.*", 15_000);
    others.push("s.14999.x".to_owned());
    assert_refused(&configure(&mut client, "CREATE", "T", memory(others)), "overlap");
    let mut filters = numbered("s.#.*", 20_000);
    filters.push("s.19999.x".to_owned());
    assert_refused(&consumer(&mut client, "c", json!({"filter_subjects": filters})), "overlap");
}

#[test]
fn lists_have_limits() {
    let (_server, mut client) = start("");
    stream(&mut client, "S", json!({"allow_direct": true}));
    let layout = |n: u32| (0..8).map(|bit| if n >> bit & 1 == 1 { ".*" } else { ".a" }).collect();
    let layouts = (0..256).map(|n| format!("{n}{}", String::as_str(&layout(n)))).collect();
    let deep = numbered(&format!("#{}", ".a".repeat(1000)), 200);
    for (filters, why) in [(layouts, "wildcards"), (deep, "tokens"), (numbered("#", 40_000), "sub")]
    {
        assert_refused(&consumer(&mut client, "c", json!({"filter_subjects": filters})), why);
        let get = json!({"multi_last": filters}).to_string();
        assert!(client.request("$JS.API.DIRECT.GET.S", "", get).headers.contains("408"));
    }
}

#[test]
fn a_transform_cannot_blow_a_subject_up() {
    let (_server, mut client) = start("");
    let transform = json!({"src": "s.*", "dest": vec!["$1"; 100].join(".")});
    let config = json!({"subjects": ["s.*"], "storage": "memory", "subject_transform": transform});
    stream(&mut client, "S", config);
    assert_eq!(client.request("s.short", "", "").json()["seq"], 1);
    let answer = client.request(&format!("s.{}", "x".repeat(3000)), "", "").json();
    assert_refused(&answer, "transformed subject is longer");
}
