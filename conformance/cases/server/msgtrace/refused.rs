//! Messages that cannot be traced, or not be published.

use super::{DEST, ONLY, PARENT, SOON, client, events, listen, publish, trace, user};
use crate::Cx;
use serde_json::json;

crate::cases! {
    "server/msgtrace_test.go",
    wire messages_that_are_too_long => ["TestMsgTraceIngressMaxPayloadError", "TestMsgTraceIngressMaxPayloadErrorDoesNotScanPayloadForTraceDest", "TestMsgTraceIngressMaxPayloadErrorRequiresPublishPermissionForTraceDest"],
    wire messages_that_are_denied => ["TestMsgTraceIngressErrors"],
    wire traces_to_denied_subjects => ["TestMsgTraceIngressRequiresPublishPermissionForTraceDest", "TestMsgTraceIngressRejectsReservedTraceDest"],
}

async fn messages_that_are_too_long(cx: Cx) {
    let server = cx
        .server(
            "max_payload: 1024\naccounts { A { users: [
                { user: tracer, password: pwd }
                { user: pub, password: pwd, permissions { publish: foo } } ] } }",
        )
        .await;
    server.allow_errors("maximum payload exceeded");
    server.allow_errors("Publish Violation");
    let mut tracer = user(&server, "tracer", "").await;
    listen(&mut tracer, &["my.trace"]).await;
    let block = |lines: &str| format!("NATS/1.0\r\n{lines}\r\n");
    let send = async |name: &str, head: &str, body: &str| {
        let mut c = user(&server, name, "").await;
        c.send(format!("HPUB foo {} 2048\r\n{head}{body}", head.len())).await;
        c.read_to_close().await
    };
    let dest = "Nats-Trace-Dest:my.trace\r\n";
    for only in ["", "Nats-Trace-Only:true\r\n"] {
        let said = send("tracer", &block(&format!("{dest}{only}")), "AAAA").await;
        assert!(said.contains("-ERR 'Maximum Payload Violation'"), "{said}");
        let told = trace(&mut tracer).await;
        assert_eq!(
            (told["events"].as_array().unwrap().len(), &told["request"]["msgsize"]),
            (1, &json!(2048))
        );
        let error = events(&told, "in")[0]["error"].to_string();
        assert!(error.contains("maximum payload exceeded"), "{error}");
    }
    // Nothing asks for a trace here: the payload does, or one who may not publish it.
    send("tracer", "NATS/1.0\r\n", &format!("AA\r\n{dest}")).await;
    send("pub", &block(dest), "AAAA").await;
    tracer.expect_nothing(SOON).await;
}

async fn messages_that_are_denied(cx: Cx) {
    let server = cx
        .server(
            "accounts { A { users: [ { user: a, password: pwd, permissions {
                subscribe: [my.trace, foo], publish { allow: [foo, 'bar.>', my.trace], deny: bar.baz } } } ] } }",
        )
        .await;
    server.allow_errors("Publish Violation");
    let mut tracer = user(&server, "a", "").await;
    listen(&mut tracer, &["my.trace", "foo"]).await;
    for headers in [&[DEST, ONLY][..], &[DEST]] {
        let mut c = user(&server, "a", "").await;
        for (subject, problem) in [
            ("bar.baz", "Permissions Violation for Publish to \"bar.baz\""),
            ("_GR_.foo", "Permissions Violation for Publish to \"_GR_.foo\""),
            ("foo _R_.bar", "Permissions Violation for Publish with Reply of \"_R_.bar\""),
        ] {
            c.send(publish(subject, headers, "hello")).await;
            c.expect_err(problem).await;
            let told = trace(&mut tracer).await;
            assert_eq!(told["events"].as_array().unwrap().len(), 1, "{told}");
            assert_eq!(events(&told, "in")[0]["error"], problem);
        }
    }
}

async fn traces_to_denied_subjects(cx: Cx) {
    for dest in ["my.trace", "_GR_.trace", "$NRG.trace"] {
        let server = cx
            .server(&format!(
                "accounts {{ A {{ trace_dest: '{dest}', users: [
                    {{ user: sub, password: pwd }}
                    {{ user: pub, password: pwd, permissions {{ publish: {} }} }} ] }} }}",
                if dest == "my.trace" { "foo" } else { "\">\"" }
            ))
            .await;
        server.allow_errors("Publish Violation");
        let mut sub = user(&server, "sub", "").await;
        listen(&mut sub, &["foo", "my.trace"]).await;
        for asks in [PARENT, ("Nats-Trace-Dest", dest)] {
            for headers in [&[asks, ONLY][..], &[asks]] {
                let mut c = user(&server, "pub", "").await;
                c.send(publish("foo", headers, "hello")).await;
                c.expect_err(&format!("Permissions Violation for Publish to \"{dest}\"")).await;
                c.flush().await;
            }
        }
        // Neither the messages nor traces came.
        let mut last = client(&server, "", json!({"user": "sub", "pass": "pwd"})).await;
        last.send("PUB foo 4\r\nlast\r\n").await;
        assert_eq!(sub.read_msg().await.payload, "last", "{dest}");
    }
}
