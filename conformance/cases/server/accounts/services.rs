//! Services that accounts offer to each other.

use serde_json::{Value, json};

use crate::Cx;
use crate::cases::traffic::received;
use crate::kit::{PATIENCE, Raw, Server, eventually};
use std::cell::Cell;

use super::{Asker, answer, enter};

crate::cases! {
    "server/accounts_test.go",
    wire a_request_and_its_answer => ["TestCrossAccountRequestReply"],
    wire requests_with_wildcards => ["TestServiceExportWithWildcards", "TestServiceImportWithWildcards", "TestAccountImportsWithWildcardSupport"],
    wire one_answer_or_many => ["TestCrossAccountServiceResponseTypes"],
    wire nobody_offers_the_service => ["TestAccountServiceImportNoResponders"],
    wire one_subject_for_services_of_two_accounts => ["TestAccountMultipleServiceImportsWithSameSubjectFromDifferentAccounts"],
    wire requests_follow_mappings => ["TestAccountServiceImportWithRouteMappings"],
    wire services_behind_services => [],
    wire services_learn_who_asks => [],
    wire a_service_asks_back => [],
    wire reserved_replies_are_refused => [],
    wire the_service_is_gone_after_a_reload => ["TestAccountRemoveServiceImport"],
    wire services_of_one_subject_go_one_by_one => ["TestAccountRemoveServiceImport"],
    wire reloads_lose_no_request => ["TestAccountReloadServiceImportPanic"],
    wire an_account_imports_from_itself => ["TestAccountImportOwnExport"],
}

/// Two accounts with a user each, `a` and `b`. The first exports what the second imports.
fn accounts(exports: &str, imports: &str) -> String {
    format!(
        "accounts {{ A {{ users: [{{user: a, password: a}}], exports: [{exports}] }}
                     B {{ users: [{{user: b, password: b}}], imports: [{imports}] }} }}"
    )
}

/// Connects a user that serves this subject.
async fn serving(server: &Server, user: &str, subject: &str) -> Raw {
    let mut service = enter(server, user).await;
    service.send(format!("SUB {subject} 1\r\n")).await;
    service.flush().await;
    service
}

/// The header that tells a service who asks.
fn request_info(headers: Option<&str>) -> Value {
    let line = headers
        .and_then(|block| block.lines().find_map(|line| line.strip_prefix("Nats-Request-Info: ")));
    serde_json::from_str(line.expect("a request has the header")).expect("it is JSON")
}

/// Waits until the services of account A owe no answer.
async fn nothing_is_owed(server: &Server) {
    eventually(PATIENCE, async || {
        let accountz = server.json("/accountz?acc=A").await;
        accountz["account_detail"]["responses"].as_object().is_none_or(|all| all.is_empty())
    })
    .await;
}

async fn a_request_and_its_answer(cx: Cx) {
    let config = accounts(
        "{service: test.request}",
        "{service: {account: A, subject: test.request}, to: foo}",
    );
    let server = cx.server(&config).await;
    let mut service = serving(&server, "a", "test.request").await;
    let mut b = Asker::new(&server, "b").await;
    for round in ["1", "2"] {
        let reply = b.send("foo", "help").await;
        let request = service.read_msg().await;
        assert_eq!(request.brief(), "test.request 1 help");
        // It sees a reply subject of its own account.
        let seen = request.reply.clone().unwrap();
        assert!(seen.starts_with("_R_.") && seen.split('.').count() == 3, "{seen}");
        answer(&mut service, &request, round).await;
        assert_eq!(b.raw.read_msg().await.brief(), format!("{reply} inbox {round}"));
        // A second answer goes nowhere.
        answer(&mut service, &request, "again").await;
        service.flush().await;
        b.raw.flush().await;
    }
    // Without a reply subject it is a plain message.
    b.raw.send("PUB foo 1\r\nx\r\n").await;
    let message = service.read_msg().await;
    assert_eq!((message.brief().as_str(), message.reply), ("test.request 1 x", None));
    // The service's own subject is no subject of the other account.
    b.raw.send("PUB test.request 1\r\nx\r\n").await;
    b.raw.flush().await;
    service.flush().await;
}

async fn requests_with_wildcards(cx: Cx) {
    crate::exercises!("gap_areas", "9.4");
    for (exported, who, imported, asked, seen) in [
        ("ngs.update.*", "accounts: [B]", "to: 'ngs.update'", "ngs.update", "ngs.update.$1"),
        ("test.*", "", "", "test.22", "test.22"),
        ("ngs.update.*", "", "to: 'ngs.update'", "ngs.update", "ngs.update.$1"),
        ("test.*", "", "to: 'foo.*'", "foo.22", "test.22"),
        ("request.*.*", "", "to: 'my.$2.$1'", "my.a.b", "request.b.a"),
        ("all.>", "", "", "all.of.it", "all.of.it"),
    ] {
        let subject = if exported == "ngs.update.*" { "ngs.update.$1" } else { exported };
        let config = accounts(
            &format!("{{service: '{exported}', {who}}}"),
            &format!("{{service: {{account: A, subject: '{subject}'}}, {imported}}}"),
        );
        let server = cx.server(&config).await;
        let mut service = serving(&server, "a", ">").await;
        let mut b = Asker::new(&server, "b").await;
        let reply = b.send(asked, "22").await;
        let request = service.read_msg().await;
        assert_eq!(request.brief(), format!("{seen} 1 22"));
        answer(&mut service, &request, "23").await;
        // The service hears its own answer, too.
        service.read_msg().await;
        assert_eq!(b.raw.read_msg().await.brief(), format!("{reply} inbox 23"));
        nothing_is_owed(&server).await;
    }
}

async fn one_answer_or_many(cx: Cx) {
    for kind in ["singleton", "stream", "chunked"] {
        let config = accounts(
            &format!("{{service: test, response: {kind}}}"),
            "{service: {account: A, subject: test}}",
        );
        let server = cx.server(&config).await;
        let mut service = serving(&server, "a", "test").await;
        let mut b = Asker::new(&server, "b").await;
        let reply = b.send("test", "").await;
        let request = service.read_msg().await;
        for part in ["1", "2", "3", "", "4"] {
            answer(&mut service, &request, part).await;
        }
        service.flush().await;
        // An empty message ends the answer.
        let parts = if kind == "singleton" { &["1"][..] } else { &["1", "2", "3", ""][..] };
        for part in parts {
            assert_eq!(b.raw.read_msg().await.brief(), format!("{reply} inbox {part}"));
        }
        b.raw.flush().await;
        // An answer that has not ended is owed no more when its requester goes,
        b.send("test", "").await;
        let request = service.read_msg().await;
        let count = if kind == "singleton" { 1 } else { 10 };
        for _ in 0..count {
            answer(&mut service, &request, "part").await;
        }
        b.raw.read_msgs(count).await;
        drop(b);
        nothing_is_owed(&server).await;
        // or when nobody ever listened for it.
        let mut deaf = enter(&server, "b").await;
        deaf.send("PUB test nobody 0\r\n\r\n").await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "part").await;
        nothing_is_owed(&server).await;
    }
}

async fn nobody_offers_the_service(cx: Cx) {
    let config = accounts("{service: test}", "{service: {account: A, subject: test}, to: mine}");
    let server = cx.server(&config).await;
    let mut b = Asker::new(&server, "b").await;
    let answer = b.ask("mine", "").await;
    assert_eq!(answer.headers.as_deref(), Some("NATS/1.0 503\r\nNats-Subject: mine\r\n\r\n"));
    // It is there now, and then no more.
    let mut service = serving(&server, "a", "test").await;
    b.send("mine", "").await;
    service.read_msg().await;
    service.send("UNSUB 1\r\n").await;
    service.flush().await;
    let answer = b.ask("mine", "").await;
    assert_eq!(answer.headers.as_deref(), Some("NATS/1.0 503\r\nNats-Subject: mine\r\n\r\n"));
}

async fn one_subject_for_services_of_two_accounts(cx: Cx) {
    let server = cx
        .server(
            "accounts {
               A { users: [{user: a, password: a}], exports: [{service: SvcReq}] }
               C { users: [{user: c, password: c}], exports: [{service: SvcReq}] }
               B { users: [{user: b, password: b}], imports: [
                 {service: {account: A, subject: SvcReq}}, {service: {account: C, subject: SvcReq}}
               ] } }",
        )
        .await;
    let mut b = Asker::new(&server, "b").await;
    let mut services = Vec::new();
    for user in ["a", "c"] {
        services.push(serving(&server, user, "SvcReq").await);
    }
    b.send("SvcReq", "both").await;
    let mut answers = Vec::new();
    for (service, name) in services.iter_mut().zip(["a", "c"]) {
        let request = service.read_msg().await;
        answer(service, &request, name).await;
        answers.push(b.raw.read_msg().await.payload);
    }
    assert_eq!(answers, ["a", "c"]);
}

async fn requests_follow_mappings(cx: Cx) {
    let server = cx
        .server(
            "accounts {
               A { users: [{user: a, password: a}], exports: [{service: request}],
                   mappings = { request: request.v2 } }
               B { users: [{user: b, password: b}], imports: [{service: {account: A, subject: request}}] }
             }",
        )
        .await;
    let mut service = serving(&server, "a", "request.v2").await;
    let mut b = Asker::new(&server, "b").await;
    let reply = b.send("request", "v1?").await;
    let request = service.read_msg().await;
    assert_eq!(request.brief(), "request.v2 1 v1?");
    answer(&mut service, &request, "v2!").await;
    assert_eq!(b.raw.read_msg().await.brief(), format!("{reply} inbox v2!"));
}

const CHAIN: &str = "accounts {
    A { users: [{user: a, password: a}], exports: [{service: inner}] }
    M { users: [{user: m, password: m}], exports: [{service: middle}],
        imports: [{service: {account: A, subject: inner}, to: middle}] }
    B { users: [{user: b, password: b}],
        imports: [{service: {account: M, subject: middle}, to: outer}] } }";

async fn services_behind_services(cx: Cx) {
    crate::exercises!("gap_areas", "9.9");
    let server = cx.server(CHAIN).await;
    let mut b = Asker::new(&server, "b").await;
    let nobody = b.ask("outer", "").await;
    assert_eq!(nobody.headers.as_deref(), Some("NATS/1.0 503\r\nNats-Subject: outer\r\n\r\n"));
    let mut service = serving(&server, "a", "inner").await;
    let mut m = serving(&server, "m", "middle").await;
    let reply = b.send("outer", "far").await;
    let request = service.read_msg().await;
    assert_eq!(request.brief(), "inner 1 far");
    let info = request_info(request.headers.as_deref());
    assert_eq!((&info["acc"], &info["svc"]), (&json!("B"), &json!("M")));
    assert_eq!(m.read_msg().await.brief(), "middle 1 far");
    answer(&mut service, &request, "near").await;
    assert_eq!(b.raw.read_msg().await.brief(), format!("{reply} inbox near"));
}

async fn services_learn_who_asks(cx: Cx) {
    crate::exercises!("gap_areas", "9.1");
    let config = accounts(
        "{service: open}, {service: shared}",
        "{service: {account: A, subject: open}}, {service: {account: A, subject: shared}, share: true}",
    );
    let server = cx.server(&config).await;
    let mut service = serving(&server, "a", ">").await;
    let mut b = Asker::new(&server, "b").await;
    b.send("open", "").await;
    let info = request_info(service.read_msg().await.headers.as_deref());
    let fields: Vec<&str> = info.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!((fields, &info["acc"]), (vec!["acc", "rtt"], &json!("B")));
    b.send("shared", "").await;
    let info = request_info(service.read_msg().await.headers.as_deref());
    assert_eq!((&info["acc"], &info["user"]), (&json!("B"), &json!("b")));
    assert!(info["id"].is_u64() && info["host"] == "127.0.0.1" && info["server"].is_string());
    assert_eq!((&info["kind"], &info["client_type"]), (&json!("Client"), &json!("nats")));
    // What a client says about itself does not count.
    let lie = "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"X\"}\r\nOther: kept\r\n\r\n";
    b.raw.send(format!("HPUB open {0} {0}\r\n{lie}\r\n", lie.len())).await;
    let request = service.read_msg().await;
    assert_eq!(request_info(request.headers.as_deref())["acc"], "B");
    assert!(request.headers.unwrap().contains("Other: kept\r\n"));
}

/// A service may answer with a question; what answers that comes to the service.
async fn a_service_asks_back(cx: Cx) {
    crate::exercises!("gap_areas", "9.9");
    let config =
        accounts("{service: test, response: stream}", "{service: {account: A, subject: test}}");
    let server = cx.server(&config).await;
    let mut service = serving(&server, "a", "test").await;
    service.send("SUB back 2\r\n").await;
    service.flush().await;
    let mut b = Asker::new(&server, "b").await;
    b.send("test", "what?").await;
    let request = service.read_msg().await.reply.unwrap();
    service.send(format!("PUB {request} back 4\r\nwhy?\r\n")).await;
    let question = b.raw.read_msg().await;
    assert_eq!(question.payload, "why?");
    answer(&mut b.raw, &question, "so").await;
    assert_eq!(service.read_msg().await.brief(), "back 2 so");
}

async fn reserved_replies_are_refused(cx: Cx) {
    crate::exercises!("gap_areas", "9.9");
    let config = accounts("{service: test}", "{service: {account: A, subject: test}}");
    let server = cx.server(&config).await;
    server.allow_errors("Publish Violation");
    let mut b = enter(&server, "b").await;
    b.send("PUB test _R_.xxxxxx.yyyyyy 0\r\n\r\n").await;
    b.expect_err("Permissions Violation for Publish with Reply of \"_R_.xxxxxx.yyyyyy\"").await;
}

async fn the_service_is_gone_after_a_reload(cx: Cx) {
    let with = accounts("{service: test}", "{service: {account: A, subject: test}}");
    let server = cx.server(&with).await;
    let mut service = serving(&server, "a", "test").await;
    let mut b = Asker::new(&server, "b").await;
    for _ in 0..3 {
        b.send("test", "on").await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "yes").await;
        assert_eq!(b.raw.read_msg().await.payload, "yes");
        server.reload(&accounts("", "")).await;
        let nobody = b.ask("test", "off").await;
        assert!(nobody.headers.unwrap().starts_with("NATS/1.0 503"));
        service.flush().await;
        server.reload(&with).await;
    }
}

async fn services_of_one_subject_go_one_by_one(cx: Cx) {
    const USERS: [&str; 3] = ["x", "y", "z"];
    let config = |imported: &[&str]| {
        let exporter = "ME { users: [{user: ME, password: ME}], exports: [{service: far}] }";
        let exporters = USERS.map(|user| exporter.replace("ME", user));
        let imports = imported
            .iter()
            .map(|user| format!("{{service: {{account: {user}, subject: far}}, to: near}}"));
        format!(
            "accounts {{ {}\nB {{ users: [{{user: b, password: b}}], imports: [{}] }} }}",
            exporters.join("\n"),
            imports.collect::<Vec<_>>().join(", ")
        )
    };
    let server = cx.server(&config(&USERS)).await;
    let mut services = Vec::new();
    for user in USERS {
        services.push(serving(&server, user, "far").await);
    }
    let mut b = enter(&server, "b").await;
    let steps: [&[&str]; 4] = [&USERS, &["x", "z"], &["x"], &[]];
    for imported in steps {
        server.reload(&config(imported)).await;
        b.send("PUB near 0\r\n\r\n").await;
        b.flush().await;
        for (user, service) in USERS.iter().zip(&mut services) {
            if imported.contains(user) {
                assert_eq!(service.read_msg().await.subject, "far");
            }
            service.flush().await;
        }
    }
}

/// The oracle refuses a request now and then while it reloads, but its requester hears of that.
async fn reloads_lose_no_request(cx: Cx) {
    const BURST: usize = 50;
    let config = accounts("{service: test}", "{service: {account: A, subject: test}}");
    let server = cx.server(&config).await;
    let mut service = serving(&server, "a", "test").await;
    let mut b = serving(&server, "b", "reply").await;
    let done = Cell::new(false);
    let reloading = async {
        for _ in 0..200 {
            server.reload(&config).await;
        }
        done.set(true);
    };
    let asking = async {
        let (mut sent, mut back) = (0, Vec::new());
        let mut turn = async |count: usize| {
            b.send("PUB test reply 0\r\n\r\n".repeat(count)).await;
            back.extend(received(&mut b).await);
            for request in received(&mut service).await {
                answer(&mut service, &request, "ok").await;
            }
            back.len()
        };
        while !done.get() {
            sent += BURST;
            turn(BURST).await;
        }
        eventually(PATIENCE, async || turn(0).await >= sent).await;
        let answered = back.iter().filter(|msg| msg.payload == "ok").count();
        assert!(back.len() == sent && answered >= sent - sent / 10, "{answered} of {sent}");
    };
    tokio::join!(reloading, asking);
}

async fn an_account_imports_from_itself(cx: Cx) {
    let server = cx
        .server(
            "accounts { A { users: [{user: a, password: a}], exports: [{service: echo}],
                            imports: [{service: {account: A, subject: echo}, to: call}] } }",
        )
        .await;
    let mut service = serving(&server, "a", "echo").await;
    let mut a = Asker::new(&server, "a").await;
    let reply = a.send("call", "me").await;
    let request = service.read_msg().await;
    assert_eq!(request.brief(), "echo 1 me");
    answer(&mut service, &request, "you").await;
    assert_eq!(a.raw.read_msg().await.brief(), format!("{reply} inbox you"));
    // Under the same subject, and measured: the request comes as sent, and as imported.
    let server = cx
        .server(
            "accounts { A { users: [{user: a, password: a}]
                    exports: [{service: echo, accounts: [A], latency: {subject: results}}]
                    imports: [{service: {account: A, subject: echo}}] } }",
        )
        .await;
    let mut service = serving(&server, "a", "echo").await;
    let mut a = Asker::new(&server, "a").await;
    let reply = a.send("echo", "me").await;
    for request in service.read_msgs(2).await {
        answer(&mut service, &request, "you").await;
        assert_eq!(a.raw.read_msg().await.brief(), format!("{reply} inbox you"));
    }
    service.flush().await;
}
