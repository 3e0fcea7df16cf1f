//! Messages that cross exports and imports.

use super::{DEST, ONLY, client, events, listen, publish, sorted, texts, trace, user};
use crate::Cx;
use crate::cases::jwt::{Account, Operator, Realm};
use crate::kit::{Raw, Server};
use serde_json::{Value, json};

crate::cases! {
    "server/msgtrace_test.go",
    wire requests_to_services => ["TestMsgTraceServiceImport"],
    wire imported_streams => ["TestMsgTraceStreamExport"],
    wire claims_allow_traces_of_requests => ["TestMsgTraceServiceJWTUpdate"],
    wire claims_allow_traces_of_streams => ["TestMsgTraceStreamJWTUpdate"],
}

/// Answers the next request with its own payload.
async fn answer(service: &mut Raw) {
    let request = service.read_msg().await;
    let (reply, payload) = (request.reply.unwrap(), request.payload);
    service.send(format!("PUB {reply} {}\r\n{payload}\r\n", payload.len())).await;
}

async fn requests_to_services(cx: Cx) {
    let config = |allow: bool| {
        format!(
            "accounts {{
                A {{ users: [{{ user: a, password: pwd }}], mappings = {{ bar: bozo }}
                    exports: [{{ service: '>', allow_trace: {allow} }}] }}
                B {{ users: [{{ user: b, password: pwd }}]
                    imports: [{{ service: {{ account: A, subject: '>' }} }}]
                    exports: [{{ service: '>', allow_trace: {allow} }}] }}
                C {{ users: [{{ user: c, password: pwd }}]
                    exports: [{{ service: '>', allow_trace: {allow} }}] }}
                D {{ users: [{{ user: d, password: pwd }}], mappings = {{ bat: baz }}
                    imports: [{{ service: {{ account: B, subject: bar }}, to: baz }}
                              {{ service: {{ account: C, subject: '>' }} }}] }}
            }}"
        )
    };
    let server = cx.server(&config(false)).await;
    // Nobody is to say that there is no service when a message is only traced.
    let options = json!({"user": "d", "pass": "pwd", "no_responders": false});
    let mut asker = client(&server, "Requestor", options).await;
    listen(&mut asker, &["my.trace", "answers"]).await;
    let mut first = user(&server, "a", "ServiceA").await;
    first.send("SUB * group 1\r\n").await;
    first.flush().await;
    let mut second = user(&server, "c", "ServiceC").await;
    listen(&mut second, &["baz"]).await;
    for allowed in [false, true, false] {
        server.reload(&config(allowed)).await;
        for only in [true, false] {
            let headers = if only { &[DEST, ONLY][..] } else { &[DEST] };
            asker.send(publish("bat answers", headers, "hello")).await;
            let told = trace(&mut asker).await;
            assert_eq!(events(&told, "in")[0]["acc"], "D");
            assert_eq!(events(&told, "sm"), [json!({"to": "baz"})]);
            let mut imports = vec![
                json!({"acc": "B", "from": "baz", "to": "bar"}),
                json!({"acc": "C", "from": "baz", "to": "baz"}),
            ];
            let mut leaves = Vec::new();
            if allowed {
                imports.push(json!({"acc": "A", "from": "bar", "to": "bozo"}));
                leaves = vec![
                    json!({"acc": "A", "kind": 0, "name": "ServiceA", "queue": "group", "sub": "*"}),
                    json!({"acc": "C", "kind": 0, "name": "ServiceC", "sub": "baz"}),
                ];
            }
            assert_eq!(sorted(&told, "si"), texts(&imports), "{told}");
            assert_eq!(sorted(&told, "eg"), texts(&leaves), "{told}");
            if !only {
                answer(&mut first).await;
                answer(&mut second).await;
                let answers = asker.read_msgs(2).await;
                assert!(answers.iter().all(|msg| msg.payload == "hello"), "{answers:?}");
            }
            first.flush().await;
            second.flush().await;
        }
    }
}

async fn imported_streams(cx: Cx) {
    let config = |allow: bool| {
        let import = |to: &str| {
            format!(
                "imports: [{{ stream: {{ account: A, subject: 'info.*.*.>' }}, to: '{to}', \
                 allow_trace: {allow} }}]"
            )
        };
        format!(
            "accounts {{
                A {{ users: [{{ user: a, password: pwd }}], exports: [{{ stream: 'info.*.*.>' }}] }}
                B {{ users: [{{ user: b, password: pwd }}], {} }}
                C {{ users: [{{ user: c, password: pwd }}], {} }}
            }}",
            import("B.info.$2.$1.>"),
            import("C.info.$1.$2.>")
        )
    };
    let server = cx.server(&config(false)).await;
    let mut tracer = user(&server, "a", "Tracer").await;
    listen(&mut tracer, &["my.trace"]).await;
    let mut first = user(&server, "b", "sub1").await;
    listen(&mut first, &["B.info.*.*.>"]).await;
    let mut second = user(&server, "c", "sub2").await;
    second.send("SUB C.info.> my_queue 1\r\n").await;
    second.flush().await;
    for allowed in [false, true, false] {
        server.reload(&config(allowed)).await;
        for only in [true, false] {
            let headers = if only { &[DEST, ONLY][..] } else { &[DEST] };
            tracer.send(publish("info.11.22.bar", headers, "hello")).await;
            let told = trace(&mut tracer).await;
            let exports = [
                json!({"acc": "B", "to": "B.info.22.11.bar"}),
                json!({"acc": "C", "to": "C.info.11.22.bar"}),
            ];
            assert_eq!(sorted(&told, "se"), texts(&exports));
            let leaves = match allowed {
                false => Vec::new(),
                true => vec![
                    json!({"acc": "B", "kind": 0, "name": "sub1", "sub": "info.*.*.>"}),
                    json!({"acc": "C", "kind": 0, "name": "sub2", "sub": "info.*.*.>", "queue": "my_queue"}),
                ],
            };
            assert_eq!(sorted(&told, "eg"), texts(&leaves), "{told}");
            for (subscriber, subject) in
                [(&mut first, "B.info.22.11.bar"), (&mut second, "C.info.11.22.bar")]
            {
                if !only {
                    assert_eq!(subscriber.read_msg().await.subject, subject);
                }
                subscriber.flush().await;
            }
        }
    }
}

/// Connects a user of an account in operator mode.
async fn member(server: &Server, account: &Account, name: &str) -> Raw {
    let mut c = server.raw().await;
    let mut options = account.user(json!({})).options(&c.info().await);
    for (key, value) in [("name", json!(name)), ("headers", json!(true))] {
        options[key] = value;
    }
    c.connect(options).await;
    c.flush().await;
    c
}

/// A server, and two accounts of which the second imports what the first exports.
async fn realm(cx: &Cx, kind: &str, to: &str) -> (Realm, [Account; 2], [Value; 2]) {
    let realm = Realm::with(cx, Operator::new(), "type: full", "").await;
    let accounts = [realm.operator.account(json!({})), realm.operator.account(json!({}))];
    let export = json!({"nats": {"exports": [{"subject": "info", "type": kind}]}});
    let import = json!({"nats": {"imports": [
        {"account": accounts[0].key(), "subject": "info", "type": kind, "to": to},
    ]}});
    realm.update(&accounts[0], export.clone()).await;
    realm.update(&accounts[1], import.clone()).await;
    (realm, accounts, [export, import])
}

async fn claims_allow_traces_of_requests(cx: Cx) {
    let (realm, [exporter, importer], [mut export, _]) = realm(&cx, "service", "").await;
    let mut service = member(&realm.server, &exporter, "Service").await;
    listen(&mut service, &["info"]).await;
    let mut asker = member(&realm.server, &importer, "").await;
    listen(&mut asker, &["my.trace", "answers"]).await;
    for allowed in [false, true, false] {
        export["nats"]["exports"][0]["allow_trace"] = json!(allowed);
        realm.update(&exporter, export.clone()).await;
        asker.send(publish("info answers", &[DEST], "hello")).await;
        let told = trace(&mut asker).await;
        assert_eq!(events(&told, "in")[0]["acc"], importer.key());
        let import = json!({"acc": exporter.key(), "from": "info", "to": "info"});
        assert_eq!(events(&told, "si"), [import]);
        let leaves = events(&told, "eg");
        assert_eq!(leaves.len(), usize::from(allowed), "{told}");
        assert!(
            leaves.iter().all(|leave| leave["name"] == "Service" && leave["acc"] == exporter.key())
        );
        answer(&mut service).await;
        assert_eq!(asker.read_msg().await.payload, "hello");
    }
}

async fn claims_allow_traces_of_streams(cx: Cx) {
    let (realm, [exporter, importer], [_, mut import]) = realm(&cx, "stream", "b").await;
    let mut tracer = member(&realm.server, &exporter, "").await;
    listen(&mut tracer, &["my.trace"]).await;
    let mut reader = member(&realm.server, &importer, "BInfo").await;
    listen(&mut reader, &["b.info"]).await;
    for allowed in [false, true, false] {
        import["nats"]["imports"][0]["allow_trace"] = json!(allowed);
        realm.update(&importer, import.clone()).await;
        tracer.send(publish("info", &[DEST], "hello")).await;
        let told = trace(&mut tracer).await;
        assert_eq!(events(&told, "se"), [json!({"acc": importer.key(), "to": "b.info"})]);
        let leaves = events(&told, "eg");
        assert_eq!(leaves.len(), usize::from(allowed), "{told}");
        assert!(leaves.iter().all(|leave| leave["name"] == "BInfo" && leave["sub"] == "info"));
        assert_eq!(reader.read_msg().await.payload, "hello");
    }
}
