//! Which subjects a stream may take, and where it may publish them again.

use super::stream_configs::{made, refusal, update_refusal};
use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::cases::server::deployments::{Deployment, Topology};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire that_are_no_subjects => ["TestJetStreamAddStreamBadSubjects"],
    cluster of_other_streams => ["TestJetStreamAddStreamOverlappingSubjects", "TestJetStreamProperErrorDueToOverlapSubjects"],
    cluster of_the_server => ["TestJetStreamAddStreamOverlapWithJSAPISubjects", "TestJetStreamAuditStreams"],
    wire that_overlap_each_other => ["TestJetStreamStreamSubjectsOverlap"],
    wire of_other_streams_by_update => ["TestJetStreamStreamUpdateSubjectsOverlapOthers"],
    wire published_again_in_a_circle => ["TestJetStreamStreamRepublishCycle"],
    wire published_again_as_others => ["TestJetStreamImplicitRePublishAfterSubjectTransform"],
    wire turned_into_others => [],
    wire turned_into_others_by_update => ["TestJetStreamBadSubjectMappingStream"],
}

async fn that_are_no_subjects(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for subject in ["foo.bar.", "..", ".*", ".>", " x", "y ", "a..b", "", "a.>.b"] {
        let config = json!({"name": "S", "storage": "memory", "subjects": [subject]});
        assert_eq!(refusal(&mut js, config).await, "10052 invalid subject", "{subject:?}");
    }
}

async fn of_other_streams(cx: Cx) {
    crate::exercises!("js_errors", "400|10065");
    for topology in [Topology::Single, Topology::R1] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        let subjects = ["foo", "bar", "baz.*", "foo.bar.baz.>"];
        made(&mut js, json!({"name": "ok", "storage": "memory", "subjects": subjects})).await;
        for config in [
            json!({"name": "foo"}),
            json!({"name": "a", "subjects": ["baz", "bar"]}),
            json!({"name": "b", "subjects": [">"], "no_ack": true}),
            json!({"name": "c", "subjects": ["baz.33"]}),
            json!({"name": "baz", "subjects": ["baz.>"]}),
            json!({"name": "d", "subjects": ["*.33"], "no_ack": true}),
            json!({"name": "e", "subjects": ["*.>"], "no_ack": true}),
            json!({"name": "f", "subjects": ["foo.bar", "*.bar.>"], "no_ack": true}),
        ] {
            let text = "10065 subjects overlap with an existing stream";
            assert_eq!(refusal(&mut js, config.clone()).await, text, "{config}");
        }
    }
}

async fn of_the_server(cx: Cx) {
    for topology in [Topology::Single, Topology::R1] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        let jetstream = "subjects that overlap with jetstream api require no-ack to be true";
        let system = "subjects that overlap with system api require no-ack to be true";
        for (subjects, text) in [
            (json!(["$JS.API.foo", "$JS.API.bar"]), jetstream),
            (json!(["$JS.API.>"]), jetstream),
            (json!(["$JS.API.*"]), jetstream),
            (json!(["$JS.>"]), jetstream),
            (json!(["$JSC.a"]), jetstream),
            (json!(["$NRG.a"]), jetstream),
            (json!(["*.>"]), jetstream),
            (json!(["$SYS.>"]), system),
            (json!(["$SYS.REQ.a"]), system),
            (json!([">"]), "capturing all subjects requires no-ack to be true"),
        ] {
            let config = json!({"name": "S", "subjects": subjects});
            assert_eq!(refusal(&mut js, config).await, format!("10052 {text}"), "{subjects}");
        }
        let config = json!({"name": "S", "subjects": [">"], "no_ack": true, "num_replicas": 3});
        let text = "10052 capturing all subjects requires replicas of 1";
        assert_eq!(refusal(&mut js, config).await, text);
        for subject in ["$JS.>", "$JSC.>", "$SYS.>"] {
            made(&mut js, json!({"name": "S", "subjects": [subject], "no_ack": true})).await;
            site.delete("S").await;
        }
        for (name, subject) in [("h", "$JS.EVENT.>"), ("i", "$SYS.ACCOUNT.>")] {
            made(&mut js, json!({"name": name, "subjects": [subject]})).await;
            site.delete(name).await;
        }
        let config = made(&mut js, json!({"name": "j", "subjects": [">"], "no_ack": true})).await;
        assert_eq!(config["no_ack"], true);
    }
}

async fn that_overlap_each_other(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let overlapping = json!({"name": "S", "subjects": ["foo.*", "foo.A"]});
    let text = "10052 subject \"foo.*\" overlaps with \"foo.A\"";
    assert_eq!(refusal(&mut js, overlapping.clone()).await, text);
    made(&mut js, json!({"name": "S", "subjects": ["foo.*"]})).await;
    assert_eq!(update_refusal(&mut js, overlapping).await, text);
    let text = "10052 subject \"foo.bar.*\" overlaps with \"foo.*.bar\"";
    let config = json!({"name": "S", "subjects": ["foo.bar.*", "foo.*.bar"]});
    assert_eq!(update_refusal(&mut js, config).await, text);
    let config = json!({"name": "T", "subjects": ["a", "b", "a"]});
    assert_eq!(refusal(&mut js, config).await, "10052 subject \"a\" overlaps with \"a\"");
}

async fn of_other_streams_by_update(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    made(&mut js, json!({"name": "TEST", "subjects": ["TEST"]})).await;
    let more = json!({"name": "TEST", "subjects": ["TEST", "foo.a"]});
    js.ask("STREAM.UPDATE.TEST", more).await;
    made(&mut js, json!({"name": "TEST2", "subjects": ["TEST2"]})).await;
    for subject in ["foo.a", "foo.*"] {
        let config = json!({"name": "TEST2", "subjects": ["TEST2", subject]});
        let text = "10065 subjects overlap with an existing stream";
        assert_eq!(update_refusal(&mut js, config).await, text);
    }
}

async fn published_again_in_a_circle(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for (src, dest) in [("foo.>", "foo.>"), ("bar.bar", "foo.bar"), ("baz", "bar.bar")] {
        let subjects = ["foo.>", "bar.*", "baz"];
        let republish = json!({"src": src, "dest": dest});
        let config = json!({"name": "RPC", "subjects": subjects, "republish": republish});
        let text = "10052 stream configuration for republish destination forms a cycle";
        assert_eq!(refusal(&mut js, config).await, text);
    }
}

/// Who names no subjects publishes again what the stream's subjects are turned into.
async fn published_again_as_others(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let config = |subjects: &[&str]| {
        json!({
            "name": "S", "subjects": subjects, "subject_transform": {"src": "a.>", "dest": "b.>"},
            "republish": {"dest": ">"},
        })
    };
    let text = "10052 stream configuration for republish destination forms a cycle";
    assert_eq!(refusal(&mut js, config(&["a.>", "c.>"])).await, text);
    made(&mut js, config(&["a.>"])).await;
    let mut listener = server.raw_connected().await;
    listener.send("SUB b.> 1\r\n").await;
    listener.flush().await;
    js.publish("a.hello", "", "").await;
    assert_eq!(listener.read_msg().await.subject, "b.hello");
    assert_eq!(update_refusal(&mut js, config(&["c.>"])).await, text);
}

async fn turned_into_others(cx: Cx) {
    crate::exercises!("js_errors", "400|10155", "400|10156");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for (src, dest, text) in [
        ("a..b", "c", "10155 stream transform source: invalid subject a..b"),
        ("a", "b..c", "10156 stream transform: invalid mapping destination: invalid transform"),
        (
            "a",
            "{{x(1)}}",
            "10156 stream transform: invalid mapping destination: unknown function in {{x(1)}}",
        ),
        (
            "a.*",
            "b.$2",
            "10156 stream transform: invalid mapping destination: wildcard index out of range in $2: [2]",
        ),
    ] {
        let transform = json!({"src": src, "dest": dest});
        let config = json!({"name": "S", "subject_transform": transform});
        assert_eq!(refusal(&mut js, config).await, text);
    }
    let transform = json!({"src": "a.>", "dest": "b.>"});
    let config = json!({
        "name": "S", "subjects": ["a.>"], "subject_transform": transform,
        "republish": {"src": ">", "dest": ">"},
    });
    let config = made(&mut js, config).await;
    assert_eq!(config["subject_transform"], transform);
    // Everything that is turned into something else can be published there.
    assert_eq!(config["republish"], json!({"src": "b.>", "dest": "b.>"}));
}

async fn turned_into_others_by_update(cx: Cx) {
    crate::exercises!("js_errors", "400|10145", "400|10146", "400|10151", "400|10154");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    made(&mut js, json!({"name": "S"})).await;
    let mapping = "invalid mapping destination";
    let range = "wildcard index out of range in {{split(3,1)}}: [3]";
    let arguments = "too many arguments passed to the function in {{wildcard(1)}}{{split(3,1)}}";
    let origin = |transform: &Value| json!({"name": "O", "subject_transforms": [transform]});
    for (src, dest, texts) in [
        (
            "events.*",
            "events.{{split(3,1)}}",
            [
                format!("10146 source transform: {mapping}: {range}"),
                format!("10154 mirror transform: {mapping}: {range}"),
                format!("10156 stream transform: {mapping}: {range}"),
            ],
        ),
        (
            "events.*",
            "events.{{wildcard(1)}}{{split(3,1)}}",
            [
                format!("10146 source transform: {mapping}: {arguments}"),
                format!("10154 mirror transform: {mapping}: {arguments}"),
                format!("10156 stream transform: {mapping}: {arguments}"),
            ],
        ),
        (
            "events.>.*",
            "events.{{split(1,1)}}",
            [
                "10145 source transform source: invalid subject events.>.*".to_owned(),
                "10151 mirror transform source: invalid subject events.>.*".to_owned(),
                "10155 stream transform source: invalid subject events.>.*".to_owned(),
            ],
        ),
    ] {
        let transform = json!({"src": src, "dest": dest});
        for (config, text) in [
            json!({"name": "S", "sources": [origin(&transform)]}),
            json!({"name": "S", "mirror": origin(&transform)}),
            json!({"name": "S", "subject_transform": transform}),
        ]
        .into_iter()
        .zip(texts)
        {
            assert_eq!(update_refusal(&mut js, config).await, text);
        }
    }
}
