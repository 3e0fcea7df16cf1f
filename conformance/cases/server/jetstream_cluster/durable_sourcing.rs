//! The consumers that mirrors and sources keep on their origins, on a single server and in a cluster.

use super::cluster::{ELECTION, cluster};
use super::js::{Js, SECOND, stream};
use super::replicas::stored_copy;
use crate::Cx;
use crate::cases::js::ON;
use crate::kit::{eventually, never, patience};
use async_nats::ConnectOptions;
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster origins_of_each_retention => ["TestJetStreamClusterDurableStreamSourceServerManaged"],
    cluster they_leave_room_for_others => ["TestJetStreamDurableStreamSourcesWQFwcExclusivity", "TestJetStreamDurableStreamSourcesWQFilterExclusivity", "TestJetStreamDurableStreamSourcesMaxConsumers"],
    cluster they_go_with_their_reader => ["TestJetStreamDurableStreamMirrorDeletesConsumerAfterMirrorRemoval", "TestJetStreamDurableStreamMirrorDeletesConsumerAfterStreamRemoval", "TestJetStreamDurableStreamSourceDeletesConsumerAfterStreamRemoval"],
    cluster they_follow_updates => ["TestJetStreamDurableStreamSourceDeletesConsumerAfterSourceUpdate"],
    cluster schedules_between_sourced_jobs => ["TestJetStreamClusterScheduledMessagesWithWorkQueueSource"],
    wire a_heartbeat_ends_the_backoff => ["TestJetStreamDurableProbeShortCircuitsBackoff"],
}

/// Runs `check` with one replica on a single server, and with three in a cluster.
async fn alone_and_clustered(cx: &Cx, check: impl AsyncFn(&Js, u8)) {
    let server = cx.server(ON).await;
    check(&Js::connect(&[server.url()], ConnectOptions::new()).await, 1).await;
    let cluster = cluster(cx, 3).await;
    check(&cluster.js(0).await, 3).await;
}

/// Waits until a stream has so many consumers. Returns their names.
#[track_caller]
fn consumers<'a>(js: &'a Js, stream: &str, count: usize) -> impl Future<Output = Value> + use<'a> {
    let listed =
        js.await_answer(&format!("CONSUMER.NAMES.{stream}"), move |names| names["total"] == count);
    let running = js.await_answer(&format!("STREAM.INFO.{stream}"), move |info| {
        info["state"]["consumer_count"] == count
    });
    async move {
        running.await;
        listed.await["consumers"].take()
    }
}

async fn origins_of_each_retention(cx: Cx) {
    alone_and_clustered(&cx, async |js, replicas| {
        for origin in ["limits", "interest", "workqueue"] {
            js.stream(origin, replicas, json!({"retention": origin})).await;
            js.consumer(origin, "C", json!({})).await;
            assert_eq!(js.publish(origin, origin).await, 1);
            let name = &format!("from_{origin}");
            js.stream(name, replicas, json!({"sources": [{"name": origin}]})).await;
            let sources = js.holds(name, 1).await["sources"].take();
            assert!(sources[0]["error"].is_null() && sources[1].is_null(), "{sources}");
            assert_eq!(stored_copy(js, name, 1).await.unwrap().payload, origin);
        }
    })
    .await;
}

async fn they_leave_room_for_others(cx: Cx) {
    alone_and_clustered(&cx, async |js, replicas| {
        let both = json!([{"src": "PARTS.a"}, {"src": "PARTS.b"}]);
        for (origin, limit, transforms, filters) in [
            ("WHOLE", -1, Value::Null, &[""][..]),
            ("PARTS", -1, both, &["PARTS.a", "PARTS.b"]),
            ("LIMITED", 1, Value::Null, &[""]),
        ] {
            let subjects = [format!("{origin}.a"), format!("{origin}.b")];
            let config =
                json!({"subjects": subjects, "retention": "workqueue", "max_consumers": limit});
            js.stream(origin, replicas, config).await;
            let mirror = json!({"mirror": {"name": origin, "subject_transforms": transforms}});
            js.stream(&format!("M_{origin}"), 1, mirror).await;
            consumers(js, origin, 1).await;
            for (number, filter) in filters.iter().enumerate() {
                js.consumer(origin, &format!("C{number}"), json!({"filter_subject": filter})).await;
            }
            consumers(js, origin, 1 + filters.len()).await;
        }
    })
    .await;
}

async fn they_go_with_their_reader(cx: Cx) {
    alone_and_clustered(&cx, async |js, replicas| {
        js.stream("O", replicas, json!({"retention": "workqueue"})).await;
        let (mirror, sources) =
            (json!({"mirror": {"name": "O"}}), json!({"sources": [{"name": "O"}]}));
        for (name, config, verb) in
            [("PROMOTED", &mirror, "UPDATE"), ("M", &mirror, "DELETE"), ("S", &sources, "DELETE")]
        {
            js.stream(name, 1, config.clone()).await;
            consumers(js, "O", 1).await;
            let request = if verb == "UPDATE" { stream(name, 1, json!({})) } else { Value::Null };
            js.ask(&format!("STREAM.{verb}.{name}"), request).await;
            consumers(js, "O", 0).await;
        }
    })
    .await;
}

async fn they_follow_updates(cx: Cx) {
    alone_and_clustered(&cx, async |js, replicas| {
        js.stream("O", replicas, json!({"subjects": ["a", "b"], "retention": "workqueue"})).await;
        js.stream("T", replicas, json!({"retention": "workqueue"})).await;
        let read = async |sources: Value| {
            js.ask("STREAM.UPDATE.S", stream("S", 1, json!({"sources": sources}))).await;
        };
        js.stream("S", 1, json!({"sources": [{"name": "O"}]})).await;
        consumers(js, "O", 1).await;
        read(json!([{"name": "O", "filter_subject": "a"}, {"name": "O", "filter_subject": "b"}]))
            .await;
        consumers(js, "O", 2).await;
        read(Value::Null).await;
        consumers(js, "O", 0).await;

        // Two origins have consumers of one name.
        read(json!([{"name": "O"}, {"name": "T"}])).await;
        let names = consumers(js, "O", 1).await;
        assert_eq!(consumers(js, "T", 1).await, names);
        read(json!([{"name": "T"}])).await;
        consumers(js, "O", 0).await;
        assert_eq!(consumers(js, "T", 1).await, names);

        // A consumer of the user replaces the server's, and is never deleted.
        read(json!([{"name": "O"}])).await;
        consumers(js, "O", 1).await;
        js.consumer("O", "OWN", json!({"deliver_subject": "deliver"})).await;
        consumers(js, "O", 2).await;
        let own = json!([{"name": "O", "consumer": {"name": "OWN", "deliver_subject": "deliver"}}]);
        read(own.clone()).await;
        assert_eq!(consumers(js, "O", 1).await, json!(["OWN"]));
        // Nor is one that only has the name of the server's.
        js.consumer("O", names[0].as_str().unwrap(), json!({"sourcing": true})).await;
        let lacks_one = async || js.ask("CONSUMER.NAMES.O", Value::Null).await["total"] != 2;
        consumers(js, "O", 2).await;
        read(Value::Null).await;
        never(Duration::from_millis(500), lacks_one).await;
        read(own).await;
        js.ask("STREAM.DELETE.S", Value::Null).await;
        never(Duration::from_millis(500), lacks_one).await;
    })
    .await;
}

async fn schedules_between_sourced_jobs(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for replicas in [1, 3] {
        let (jobs, done) = (&format!("JOBS{replicas}"), &format!("DONE{replicas}"));
        let config = json!({
            "subjects": [format!("{jobs}.>")], "retention": "workqueue", "allow_msg_schedules": true,
        });
        js.stream(jobs, replicas, config).await;
        let (target, info) = (format!("{jobs}.target"), format!("STREAM.INFO.{jobs}"));
        // The two that fire leave the sequences 2 and 6, with the two others between them.
        for (name, seconds, last) in [("a", 1, 2), ("b", 3600, 3), ("c", 3600, 4), ("d", 1, 6)] {
            let due = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + seconds);
            let pattern = format!("@at {}", due.unwrap());
            let headers = [("Nats-Schedule", &*pattern), ("Nats-Schedule-Target", &target)];
            js.publish_with(&format!("{jobs}.{name}"), &headers, "").await;
            js.await_answer(&info, |info| info["state"]["last_seq"] == last).await;
        }
        js.stream(done, replicas, json!({"sources": [{"name": jobs, "filter_subject": target}]}))
            .await;
        js.holds(done, 2).await;
        eventually(ELECTION, async || stored_copy(&js, jobs, 6).await.is_none()).await;
        assert_eq!(js.holds(jobs, 2).await["state"]["first_seq"], 3);
        assert!(stored_copy(&js, jobs, 4).await.is_some());
    }
}

/// The consumer is there and sends heartbeats, but the requests to reset it get no answer.
async fn a_heartbeat_ends_the_backoff(cx: Cx) {
    let server = cx.server(ON).await;
    let js = Js::connect(&[server.url()], ConnectOptions::new()).await;
    js.stream("O", 1, json!({})).await;
    let check = async |name: &str| {
        let (subject, api) = (format!("to.{name}"), format!("silent.{name}"));
        let config = json!({"deliver_subject": subject, "ack_policy": "flow_control", "idle_heartbeat": SECOND});
        js.consumer("O", name, config).await;
        let mut requests = js.subscribe(&format!("{api}.>")).await;
        let origin = json!({
            "name": "O", "external": {"api": api}, "consumer": {"name": name, "deliver_subject": subject},
        });
        let config =
            if name == "M" { json!({"mirror": origin}) } else { json!({"sources": [origin]}) };
        js.stream(name, 1, config).await;
        // A request times out after five seconds. A backoff would add ten, and then twenty.
        for number in 0..3 {
            let request = tokio::time::timeout(patience(Duration::from_secs(12)), requests.next());
            assert!(request.await.is_ok(), "{name}: no request {number}");
        }
    };
    tokio::join!(check("M"), check("S"));
}
