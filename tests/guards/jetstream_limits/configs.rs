//! Names, subjects and lists in configurations.

use super::*;
use crate::kit::cluster;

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
fn a_transform_cannot_blow_a_subject_up() {
    let (_server, mut client) = start("");
    let transform = json!({"src": "s.*", "dest": vec!["$1"; 100].join(".")});
    let config = json!({"subjects": ["s.*"], "storage": "memory", "subject_transform": transform});
    stream(&mut client, "S", config);
    assert_eq!(client.request("s.short", "", "").json()["seq"], 1);
    let answer = client.request(&format!("s.{}", "x".repeat(3000)), "", "").json();
    assert_refused(&answer, "transformed subject is longer");
}
