//! A stream whose only server was removed, and which no other one fits, gets answers from the meta leader.

use super::{waits, with_cluster};
use serde_json::json;

const STREAM_OFFLINE: u64 = 10118;

#[test]
fn a_stream_without_a_server_is_offline_and_can_be_deleted() {
    with_cluster(async |cluster| {
        waits::begin(cluster, 3).await;
        let config = json!({"name": "T", "placement": {"tags": ["n2"]}});
        assert!(cluster.ask("$JS.API.STREAM.CREATE.T", config.clone()).await["config"].is_object());
        let answer = cluster.operate("SERVER.REMOVE", json!({"peer": "n2"})).await;
        assert!(answer.contains(r#""success":true"#), "{answer}");
        for (request, body) in [("INFO", json!({})), ("PURGE", json!({})), ("UPDATE", config)] {
            let answer = cluster.ask(&format!("$JS.API.STREAM.{request}.T"), body).await;
            assert_eq!(answer["error"]["err_code"], STREAM_OFFLINE, "{request}: {answer}");
        }
        let deleted = cluster.request("$JS.API.STREAM.DELETE.T", "").await.expect("an answer");
        assert_eq!(deleted.json()["success"], true);
    });
}
