//! What replicas answer when a message is missing, damaged, late or too much.

use super::cluster::cluster;
use crate::Cx;
use serde_json::json;

crate::cases! {
    "",
    cluster deleting_outside_the_range => [],
}

async fn deleting_outside_the_range(cx: Cx) {
    crate::exercises!("js_errors", "400|10043");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for (storage, code) in [("memory", 10043), ("file", 10057)] {
        js.stream(storage, 3, json!({"storage": storage})).await;
        js.publish_many(storage, 4).await;
        let delete = format!("STREAM.MSG.DELETE.{storage}");
        js.ask(&delete, json!({"seq": 1})).await;
        for seq in [0, 1, 9] {
            let answer = js.try_ask(&delete, json!({"seq": seq})).await;
            assert_eq!(answer["error"]["err_code"], code, "{storage} {seq}: {answer}");
        }
    }
}
