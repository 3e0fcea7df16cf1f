//! Traces that an account wants of messages with `traceparent`.

use super::{DEST, ONLY, PARENT, SOON, events, listen, publish, trace, user};
use crate::Cx;
use crate::cases::jwt::{Operator, Realm};
use crate::cases::peers::{formed, knows, route_to};
use crate::kit::{Raw, Server};
use serde_json::json;

crate::cases! {
    "server/msgtrace_test.go",
    cluster which_headers_ask => ["TestMsgTraceTriggeredByExternalHeader"],
    cluster a_part_of_the_messages => ["TestMsgTraceAccountDestWithSampling", "TestMsgTraceParseAccountDestWithSampling"],
    wire claims_name_the_subject => ["TestMsgTraceAccountTraceDestJWTUpdate", "TestMsgTraceAccDestWithSamplingJWTUpdate"],
}

fn config(name: &str, first: Option<&Server>, of_b: &str) -> String {
    let routes = first.map(route_to).unwrap_or_default();
    format!(
        "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}] }}
         accounts {{ A {{ users: [{{ user: a, password: pwd }}], trace_dest: acc.trace }}
            B {{ users: [{{ user: b, password: pwd }}], {of_b} }} }}"
    )
}

/// Two servers of a cluster.
async fn pair(cx: &Cx, of_b: &str) -> [Server; 2] {
    let first = cx.server(&config("A", None, of_b)).await;
    let second = cx.server(&config("B", Some(&first), of_b)).await;
    let servers = [first, second];
    servers.iter().for_each(Server::allow_lost_peers);
    formed(&servers).await;
    servers
}

async fn which_headers_ask(cx: Cx) {
    let servers = pair(&cx, "").await;
    let [first, second] = &servers;
    let mut reader = user(second, "a", "").await;
    listen(&mut reader, &["foo"]).await;
    knows(first, "foo", true).await;
    let mut tracer = user(first, "a", "").await;
    listen(&mut tracer, &["acc.trace", "my.trace"]).await;
    knows(second, "acc.trace", true).await;
    knows(second, "my.trace", true).await;
    let with =
        |flags: &str| format!("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-{flags}");
    let [sampled, others, not] = ["01", "25", "00"].map(with);
    let (sampled, others, not) = (sampled.as_str(), others.as_str(), not.as_str());
    for (headers, traced, delivered) in [
        (&[("traceparent", sampled)][..], "acc.trace", true),
        (&[("TraceParent", sampled)], "acc.trace", true),
        (&[("traceparent", others)], "acc.trace", true),
        (&[("traceparent", not)], "", true),
        (&[("traceparent", sampled), ONLY], "acc.trace", true),
        (&[("traceparent", not), ONLY], "", true),
        (&[DEST, ("traceparent", sampled)], "my.trace", true),
        (&[DEST, ("traceparent", not)], "my.trace", true),
        (&[DEST, ONLY, ("traceparent", sampled)], "my.trace", false),
        (&[DEST, ONLY, ("traceparent", not)], "my.trace", false),
    ] {
        tracer.send(publish("foo", headers, "hello")).await;
        if delivered {
            assert_eq!(reader.read_msg().await.payload, "hello");
        }
        if !traced.is_empty() {
            for told in tracer.read_msgs(2).await {
                assert_eq!(told.subject, traced, "{headers:?}");
            }
        }
        tracer.flush().await;
        reader.flush().await;
    }
    tracer.expect_nothing(SOON).await;

    // The other account wants traces from the next reload on.
    let mut tracer = user(first, "b", "").await;
    listen(&mut tracer, &["acc.trace", "foo"]).await;
    tracer.send(publish("foo", &[PARENT], "hello")).await;
    assert_eq!(tracer.read_msg().await.subject, "foo");
    tracer.expect_nothing(SOON).await;
    first.reload(&config("A", None, "trace_dest: acc.trace")).await;
    tracer.send(publish("foo", &[PARENT], "hello")).await;
    let mut subjects = tracer.read_msgs(2).await;
    subjects.sort_by(|a, b| a.subject.cmp(&b.subject));
    assert_eq!(subjects[0].subject, "acc.trace");
}

/// Sends 400 messages, and a last one with a trace of its own. Returns the traces, by what the messages
/// came from.
async fn sample(tracer: &mut Raw) -> [usize; 2] {
    tracer.send(publish("foo", &[PARENT], "hello").repeat(400)).await;
    tracer.send(publish("last", &[("Nats-Trace-Dest", "acc.trace")], "")).await;
    let mut counts = [0; 2];
    let mut ended = false;
    loop {
        let told = match ended {
            false => trace(tracer).await,
            true => {
                // Traces of the other server may still be on their way.
                match tokio::time::timeout(SOON * 2, tracer.read_msg()).await {
                    Ok(msg) => super::parse(&msg),
                    Err(_) => return counts,
                }
            }
        };
        let came = &events(&told, "in")[0];
        match came["subj"] == "last" {
            true => ended = true,
            false => counts[usize::from(came["kind"] != 0)] += 1,
        }
    }
}

async fn a_part_of_the_messages(cx: Cx) {
    let with = |sampling: &str| format!("msg_trace: {{ dest: acc.trace {sampling} }}");
    let servers = pair(&cx, &with("")).await;
    let [first, second] = &servers;
    let mut reader = user(second, "b", "").await;
    listen(&mut reader, &["foo"]).await;
    knows(first, "foo", true).await;
    let mut tracer = user(first, "b", "").await;
    listen(&mut tracer, &["acc.trace"]).await;
    knows(second, "acc.trace", true).await;
    for (sampling, percent) in
        [("", 100), (", sampling: \"25%\"", 25), (", sampling: 20", 20), ("", 100)]
    {
        first.reload(&config("A", None, &with(sampling))).await;
        second.reload(&config("B", Some(first), &with(sampling))).await;
        let [here, there] = sample(&mut tracer).await;
        assert_eq!(here, there, "{sampling}");
        let expected = 4 * percent;
        assert!(here <= expected * 3 / 2 && here >= expected / 2, "{sampling}: {here}");
        assert!(percent < 100 || here == 400, "{here}");
    }
    // Without a subject there is nothing to sample.
    let exit = cx.check_config("accounts { A { msg_trace: { sampling: 50 } } }").await;
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
}

async fn claims_name_the_subject(cx: Cx) {
    let realm = Realm::with(&cx, Operator::new(), "type: full", "").await;
    let account = realm.operator.account(json!({}));
    realm.update(&account, json!({})).await;
    let mut tracer = realm.server.raw().await;
    let mut options = account.user(json!({})).options(&tracer.info().await);
    options["headers"] = json!(true);
    tracer.connect(options).await;
    listen(&mut tracer, &["acc.trace"]).await;
    for (wanted, expected) in [
        (json!(null), 0..=0),
        (json!({"dest": "acc.trace"}), 400..=400),
        (json!({"dest": "acc.trace", "sampling": 25}), 50..=150),
        (json!({"dest": "acc.trace", "sampling": 100}), 400..=400),
        (json!(null), 0..=0),
    ] {
        let claims = match wanted.is_null() {
            true => json!({}),
            false => json!({"nats": {"trace": wanted}}),
        };
        realm.update(&account, claims).await;
        let [here, there] = sample(&mut tracer).await;
        assert!(expected.contains(&here) && there == 0, "{wanted}: {here}");
    }
}
