//! Services of other accounts: how many answers they may send, and for how long.

use crate::Cx;
use crate::cases::server::accounts::{Asker, answer, enter};
use crate::kit::{Raw, Server};

crate::cases! {
    "test/services_test.go",
    wire streamed_answers => ["TestServiceImportWithStreamed", "TestServiceImportWithStreamedResponseAndEOF"],
    wire services_do_not_mix_their_answers => ["TestServiceExportsResponseFiltering"],
    wire answers_after_the_threshold_are_dropped => ["TestServiceExportsPruningCleanup", "TestServiceExportsResponseThreshold"],
    wire each_chunk_renews_the_threshold => ["TestServiceExportsResponseThresholdChunked"],
    wire a_service_that_may_only_answer => ["TestServiceAllowResponsesPerms"],
    not_applicable "TestServiceExportsAutoDirectCleanup" => "It counts pending answers with a Go method; no client can see them",
}

async fn started(cx: &Cx, user: &str, export: &str) -> (Server, Raw, Asker) {
    let server = cx
        .server(&format!(
            "accounts {{
               A {{ users: [{{user: a, password: a, {user}}}], exports: [{{service: foo, {export}}}, {{service: bar}}] }}
               B {{ users: [{{user: b, password: b}}], imports: [
                 {{service: {{account: A, subject: foo}}, to: foo_request}}, {{service: {{account: A, subject: bar}}, to: baz}}
               ] }} }}"
        ))
        .await;
    let mut service = enter(&server, "a").await;
    service.send("SUB foo 1\r\n").await;
    service.flush().await;
    let asker = Asker::new(&server, "b").await;
    (server, service, asker)
}

async fn streamed_answers(cx: Cx) {
    let (_server, mut service, mut b) = started(&cx, "", "response: stream").await;
    for _ in 0..10 {
        let reply = b.send("foo_request", "XOXO").await;
        let request = service.read_msg().await;
        for part in ["world-1", "world-2", "world-3", "world-4", ""] {
            answer(&mut service, &request, part).await;
            assert_eq!(b.raw.read_msg().await.brief(), format!("{reply} inbox {part}"));
        }
        answer(&mut service, &request, "late").await;
        service.flush().await;
        b.raw.flush().await;
    }
}

async fn services_do_not_mix_their_answers(cx: Cx) {
    let (_server, mut service, mut b) = started(&cx, "", "response: singleton").await;
    service.send("SUB bar 2\r\n").await;
    service.flush().await;
    let replies = [b.send("foo_request", "1").await, b.send("baz", "2").await];
    let requests = service.read_msgs(2).await;
    assert_eq!(requests[0].brief(), "foo 1 1");
    assert_eq!(requests[1].brief(), "bar 2 2");
    for (request, reply) in requests.iter().zip(&replies).rev() {
        answer(&mut service, request, reply).await;
        assert_eq!(b.raw.read_msg().await.brief(), format!("{reply} inbox {reply}"));
    }
}

async fn answers_after_the_threshold_are_dropped(cx: Cx) {
    crate::exercises!("gap_areas", "9.2");
    let (_server, mut service, mut b) =
        started(&cx, "", "response: stream, threshold: '100ms'").await;
    b.send("foo_request", "").await;
    let request = service.read_msg().await;
    answer(&mut service, &request, "in time").await;
    assert_eq!(b.raw.read_msg().await.payload, "in time");
    // Upstream looks for overdue answers once per threshold.
    b.raw.expect_nothing(std::time::Duration::from_millis(400)).await;
    answer(&mut service, &request, "too late").await;
    service.flush().await;
    b.raw.flush().await;
}

async fn each_chunk_renews_the_threshold(cx: Cx) {
    let (_server, mut service, mut b) =
        started(&cx, "", "response: chunked, threshold: '400ms'").await;
    b.send("foo_request", "").await;
    let request = service.read_msg().await;
    for part in 0..8 {
        b.raw.expect_nothing(std::time::Duration::from_millis(100)).await;
        answer(&mut service, &request, &part.to_string()).await;
        assert_eq!(b.raw.read_msg().await.payload, part.to_string());
    }
}

async fn a_service_that_may_only_answer(cx: Cx) {
    let may = "permissions: {subscribe: foo, allow_responses: true}";
    let (server, mut service, mut b) = started(&cx, may, "response: singleton").await;
    server.allow_errors("Publish Violation");
    b.send("foo_request", "help").await;
    let request = service.read_msg().await;
    answer(&mut service, &request, "Hello").await;
    assert_eq!(b.raw.read_msg().await.payload, "Hello");
    service.send("PUB bar 0\r\n\r\n").await;
    service.expect_err("Permissions Violation for Publish to \"bar\"").await;
}
