//! Streams that copy messages of batches: to them these are messages like all others.

use super::sites::{BatchSite, everywhere};
use crate::Cx;
use crate::cases::js::Js;
use crate::kit::{PATIENCE, eventually};
use serde_json::json;

crate::cases! {
    "server/jetstream_batching_test.go",
    cluster without_the_headers_of_the_batch => ["TestJetStreamAtomicBatchPublishSourceAndMirror"],
    cluster without_their_reply_subjects => ["TestJetStreamFastBatchPublishSourceAndMirror"],
}

async fn without_the_headers_of_the_batch(cx: Cx) {
    crate::exercises!("js_errors", "400|10198");
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        site.create(js, "TEST", json!({"subjects": ["foo"], "allow_atomic": true})).await;
        for seq in 1..=3 {
            let commit = if seq == 3 { "Nats-Batch-Commit: 1\r\n" } else { "" };
            let lines = format!("Nats-Batch-Id: b\r\nNats-Batch-Sequence: {seq}\r\n{commit}");
            let whole = r#"{"stream":"TEST","seq":3,"batch":"b","count":3}"#;
            assert_eq!(js.publish("foo", &lines, "").await, if seq == 3 { whole } else { "" });
        }
        let text = "stream mirrors can not also use atomic publishing";
        are_copied(js, site, "allow_atomic", (10198, text)).await;
    })
    .await;
}

async fn without_their_reply_subjects(cx: Cx) {
    crate::exercises!("js_errors", "400|10209");
    everywhere(&cx, "", async |js: &mut Js, site: &BatchSite| {
        site.create(js, "TEST", json!({"subjects": ["foo"], "allow_batched": true})).await;
        js.send("foo", "_R.x.b.10.fail.1.0.$FI", "", "").await;
        js.raw.read_msg().await;
        js.send("foo", "_R.x.b.10.fail.2.1.$FI", "", "").await;
        js.send("foo", "_R.x.b.10.fail.3.2.$FI", "", "").await;
        let whole = js.answer_to("_R.x.b.10.fail.3.2.$FI").await.payload;
        assert_eq!(whole, r#"{"stream":"TEST","seq":3,"batch":"b","count":3}"#);
        let text = "stream mirrors can not also use batch publishing";
        are_copied(js, site, "allow_batched", (10209, text)).await;
    })
    .await;
}

/// A mirror and a stream with a source get the first and the third message of stream TEST.
async fn are_copied(js: &mut Js, site: &BatchSite, feature: &str, of_mirrors: (u16, &str)) {
    js.ask("STREAM.MSG.DELETE.TEST", json!({"seq": 2})).await;
    let mirror = json!({"name": "M", "mirror": {"name": "TEST"}, feature: true});
    let refused = js.try_ask("STREAM.CREATE.M", mirror).await;
    let (code, text) = of_mirrors;
    let error = json!({"code": 400, "err_code": code, "description": text});
    assert_eq!(refused["error"], error);
    site.create(js, "M", json!({"mirror": {"name": "TEST"}})).await;
    site.create(js, "S", json!({"sources": [{"name": "TEST"}], feature: true})).await;
    for (name, extent) in [("M", [2, 1, 3]), ("S", [2, 1, 2])] {
        eventually(3 * PATIENCE, async || js.extent(name).await == extent).await;
    }
    for seq in [1, 3] {
        assert_eq!(js.stored("M", seq).await.expect("a message").headers, "");
    }
    for (seq, origin) in [(1, 1), (2, 3)] {
        let headers = js.stored("S", seq).await.expect("a message").headers;
        assert!(headers.starts_with(&format!("Nats-Stream-Source: TEST {origin} > > foo")));
        assert_eq!(headers.lines().count(), 1, "{headers}");
    }
}
