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
