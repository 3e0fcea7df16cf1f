//! Small requests that ask for much time.

use super::*;

#[test]
fn a_time_zone_without_a_last_rule_is_answered() {
    let (_server, mut client) = start("");
    let schedule = headers(&[
        "Nats-Schedule: 0 0 0 29 2 *",
        "Nats-Schedule-Time-Zone: right/UTC",
        "Nats-Schedule-Target: S.out",
    ]);
    stream(&mut client, "PLAIN", json!({}));
    assert_refused(&client.request("PLAIN", &schedule, "").json(), "schedules is disabled");
    stream(&mut client, "S", json!({"subjects": ["S.*"], "allow_msg_schedules": true}));
    // Not every machine has that zone.
    let answer = client.request("S.plan", &schedule, "").json();
    assert!(answer["seq"] == 1 || error(&answer).contains("time zone"), "{answer}");
}

#[test]
fn filters_are_matched_against_subjects_of_many_tokens() {
    let (_server, mut client) = start("");
    stream(&mut client, "S", json!({"subjects": ["s.>"], "storage": "memory"}));
    let deep = ".a".repeat(1900);
    for subject in numbered(&format!("s.#{deep}"), 200) {
        client.publish(&subject, "", "", "");
    }
    client.flush();
    let filters = [format!("s.*{deep}"), "s.other".to_owned()];
    let config = json!({"filter_subjects": filters, "deliver_policy": "last_per_subject"});
    assert_eq!(consumer(&mut client, "c", config)["num_pending"], 200);
}
