//! Gets that a majority confirms.

use super::fleet::Fleet;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::ELECTION;
use crate::cases::server::jetstream_cluster::js::{Js, stream};
use crate::cases::server::jetstream_cluster::replicas::hand_lead;
use crate::kit::eventually;
use async_nats::HeaderMap;
use serde_json::{Value, json};

crate::cases! {
    "",
    better a_linearizable_get_needs_a_majority => "linearizable-get",
}

/// The response to a get of the last message, and whether it says that it is linearizable.
async fn get_last(js: &Js) -> (Value, bool) {
    let mut headers = HeaderMap::new();
    headers.insert("Nats-Read", "linearizable");
    let request = json!({"last_by_subj": "S"}).to_string().into();
    let asked = js.client.request_with_headers("$JS.API.STREAM.MSG.GET.S", headers, request);
    let response = asked.await.unwrap();
    let is_confirmed = response.headers.is_some_and(|all| all.get("Nats-Read").is_some());
    (serde_json::from_slice(&response.payload).unwrap(), is_confirmed)
}

async fn a_linearizable_get_needs_a_majority(cx: Cx) {
    crate::exercises!("field_statements", "J7");
    let mut fleet = Fleet::of_processes(&cx, &["", "", "2.15.1"]).await;
    let (js, config, ours) = (fleet.js(0), stream("S", 3, json!({})), !cx.on_upstream());
    eventually(ELECTION, async || js.poll("STREAM.CREATE.S", config.clone()).await.is_some()).await;
    hand_lead(&js, "S", 0).await;
    let (empty, is_confirmed) = get_last(&js).await;
    assert_eq!((&empty["error"]["err_code"], is_confirmed), (&json!(10037), ours));
    // In the second round, only upstream's follower is left to confirm.
    for follower in [1, 2] {
        let seq = js.publish("S", "").await;
        let (got, is_confirmed) = get_last(&js).await;
        assert_eq!((&got["message"]["seq"], is_confirmed), (&json!(seq), ours), "{got}");
        fleet.kill(follower).await;
    }
    let (got, is_confirmed) = get_last(&js).await;
    assert!(!is_confirmed);
    match ours {
        true => assert_eq!(got["error"]["err_code"], 10008, "{got}"),
        false => assert_eq!(got["message"]["seq"], 2, "{got}"),
    }
}
