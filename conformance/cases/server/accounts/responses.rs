//! The answers that services owe to other accounts, and requests that could come twice.

use super::{Asker, answer, enter};
use crate::Cx;
use crate::cases::sites::{self, next_json, subscribed};
use crate::kit::{PATIENCE, Server, eventually};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/accounts_test.go",
    wire answers_end_with_their_requester => ["TestServiceImportReverseEntriesBulkRemoval"],
    wire each_export_has_its_threshold => ["TestServiceImportReverseEntriesSharedReplySubject"],
    wire a_lost_answer_among_others => ["test/service_latency_test.go::TestServiceLatencyLossTest"],
    wire a_service_within_an_imported_stream => ["test/service_latency_test.go::TestServiceAndStreamStackOverflow"],
    cluster a_request_is_imported_once => [],
    wire events_of_the_system_are_imported => ["server/opts_test.go::TestParseExport"],
    not_applicable "TestAccountDefaultPermsRaceDuringAuth" => "writes a field of a Go struct from two goroutines for the race detector, and asserts nothing",
    not_applicable "TestAccountRemoveCbJSWriteRace" => "reads a field of a Go struct beside an internal call for the race detector",
    not_applicable "TestAccountSendTrackingLatencyRcRace" => "writes a field of a Go struct from two goroutines for the race detector, and asserts nothing",
    not_applicable "TestRemoveAllServiceImportSubsNoRaceUnderConcurrentReaders" => "reads fields of a Go struct beside an internal call for the race detector, and asserts nothing",
    not_applicable "TestAccountTrackLatencyRemoteLeaks" => "counts the entries of a private map of a Go client, which no message or endpoint shows",
    wire each_request_of_a_burst_is_served_or_refused => [],
}

const ACCOUNTS: &str = "A { users: [{user: a, password: a}], exports: [{service: slow}
        {service: quick, threshold: '2s', latency: {sampling: headers, subject: results}}] }
    B { users: [{user: b, password: b}], imports: [
        {service: {account: A, subject: slow}}, {service: {account: A, subject: quick}}] }";

/// The answers that account A owes, by the reply subject that its services see.
async fn owed(server: &Server) -> serde_json::Map<String, Value> {
    let accountz = server.json("/accountz?acc=A").await;
    accountz["account_detail"]["responses"].as_object().cloned().unwrap_or_default()
}

async fn answers_end_with_their_requester(cx: Cx) {
    crate::exercises!("gap_areas", "9.9");
    let server = cx.server(&sites::with_system(ACCOUNTS)).await;
    let mut service = subscribed(enter(&server, "a").await, &["slow"]).await;
    let mut stays = subscribed(enter(&server, "b").await, &["inbox.kept"]).await;
    stays.send("PUB slow inbox.kept 0\r\n\r\n").await;
    let kept = service.read_msg().await;
    let entry = &owed(&server).await[kept.reply.as_ref().unwrap()];
    assert_eq!((&entry["account"], &entry["subject"]), (&json!("B"), &json!("inbox.kept")));
    for (inbox, count, closes) in [
        ("inbox.1", 15, false),
        ("inbox.1", 1600, false),
        ("inbox.*", 1600, false),
        ("inbox.*", 5, true),
    ] {
        let mut b = subscribed(enter(&server, "b").await, &[inbox]).await;
        b.send("PUB slow inbox.1 0\r\n\r\n".repeat(count)).await;
        service.read_msgs(count).await;
        assert_eq!(owed(&server).await.len(), count + 1);
        match closes {
            true => drop(b),
            false => b.send("UNSUB 1\r\n").await,
        }
        eventually(PATIENCE, async || owed(&server).await.len() == 1).await;
    }
    answer(&mut service, &kept, "ok").await;
    assert_eq!(stays.read_msg().await.payload, "ok");
    eventually(PATIENCE, async || owed(&server).await.is_empty()).await;
}

/// An answer with a long threshold does not keep later ones with a short one, on the same subject.
async fn each_export_has_its_threshold(cx: Cx) {
    crate::exercises!("gap_areas", "9.2");
    let server = cx.server(&sites::with_system(ACCOUNTS)).await;
    let mut service = subscribed(enter(&server, "a").await, &["slow", "quick"]).await;
    let mut b = subscribed(enter(&server, "b").await, &["inbox"]).await;
    b.send("PUB slow inbox 0\r\n\r\n".repeat(3)).await;
    let slow = service.read_msgs(3).await;
    assert_eq!(owed(&server).await.len(), 3);
    b.send("PUB quick inbox 0\r\n\r\n".repeat(1600)).await;
    let quick = service.read_msgs(1600).await;
    eventually(PATIENCE, async || owed(&server).await.len() == 3).await;
    answer(&mut service, &quick[0], "late").await;
    for (request, left) in slow.iter().zip([2, 1, 0]) {
        answer(&mut service, request, "in time").await;
        service.flush().await;
        assert_eq!(b.read_msg().await.payload, "in time");
        assert_eq!(owed(&server).await.len(), left);
    }
}

async fn a_lost_answer_among_others(cx: Cx) {
    let server = cx.server(&sites::with_system(ACCOUNTS)).await;
    let mut service = subscribed(enter(&server, "a").await, &["quick", "results"]).await;
    let mut b = subscribed(enter(&server, "b").await, &["inbox"]).await;
    let block = "NATS/1.0\r\nX-B3-Sampled: 1\r\n\r\n";
    for answers in [false, true] {
        b.send(format!("HPUB quick inbox {0} {0}\r\n{block}\r\n", block.len())).await;
        let request = service.read_msg().await;
        match answers {
            true => answer(&mut service, &request, "ok").await,
            false => b.expect_nothing(Duration::from_millis(200)).await,
        }
    }
    let (answered, lost) = (next_json(&mut service).await, next_json(&mut service).await);
    assert_eq!((&answered["status"], &lost["status"]), (&json!(200), &json!(504)));
    let start =
        |metric: &Value| metric["start"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert!(start(&lost) < start(&answered), "{lost} {answered}");
    assert_eq!(b.read_msg().await.payload, "ok");
    b.flush().await;
}

/// The request matches the imported stream, too, and must not go round in a circle.
async fn a_service_within_an_imported_stream(cx: Cx) {
    let accounts = "accounts { A { users: [{user: a, password: a}], exports: [{stream: '>'}, {service: work}] }
        B { users: [{user: b, password: b}], imports: [
            {stream: {account: A, subject: '>'}}, {service: {account: A, subject: work}}] } }";
    let server = cx.server(accounts).await;
    for (serves, own) in [("work", "other"), ("work group", "other"), ("work group", "work group")]
    {
        let mut service = subscribed(enter(&server, "a").await, &[serves]).await;
        let mut b = subscribed(enter(&server, "b").await, &[own]).await;
        b.send("PUB work inbox 2\r\nhi\r\n".repeat(20)).await;
        if own != "other" {
            b.read_msgs(20).await;
        }
        b.flush().await;
        service.read_msgs(20).await;
        service.send("UNSUB 1\r\n").await;
        service.flush().await;
    }
}

/// Subscribers in the importing account draw the request to other servers, which have the import, too.
async fn a_request_is_imported_once(cx: Cx) {
    crate::exercises!("gap_areas", "5.4");
    let servers = sites::start([&cx; 3], ACCOUNTS, &["a", "b"]).await;
    let mut asker = Asker::new(&servers[0], "b").await;
    let mut subscribers = Vec::new();
    // The same subject crosses the links in two accounts, and each new subscriber must get it.
    for (server, user) in [(1, "a"), (1, "b"), (2, "b"), (2, "a"), (1, "a")] {
        subscribers.push((subscribed(enter(&servers[server], user).await, &["slow"]).await, user));
        sites::settle(&servers.each_ref(), user).await;
        let inbox = asker.send("slow", "").await;
        for (subscriber, user) in &mut subscribers {
            let reply = subscriber.read_msg().await.reply.unwrap();
            assert_eq!(reply == inbox, *user == "b", "{reply}");
            subscriber.expect_nothing(Duration::from_millis(20)).await;
        }
    }
}

async fn events_of_the_system_are_imported(cx: Cx) {
    let importer = |name: &str| {
        format!(
            "{name} {{ users: [{{user: {name}, password: {name}}}], imports: [
            {{service: {{account: E, subject: work.{name}}}, to: work}}
            {{stream: {{account: SYS, subject: '$SYS.SERVER.ACCOUNT.{name}.CONNS'}}}}] }}\n"
        )
    };
    let config = format!(
        "system_account: SYS, accounts {{
            SYS {{ exports: [{{stream: '$SYS.SERVER.ACCOUNT.*.CONNS', account_token_position: 4}}] }}
            E {{ users: [{{user: e, password: e}}], exports: [{{service: 'work.*', account_token_position: 2}}] }}
            {} }}", importer("one") + &importer("two"));
    let server = cx.server(&config).await;
    let mut service = subscribed(enter(&server, "e").await, &["work.*"]).await;
    for name in ["one", "two"] {
        let mut events = enter(&server, name).await;
        events.send("SUB $SYS.SERVER.> 1\r\n").await;
        // The event about this very connection may still come.
        crate::cases::peers::settle(&mut events).await;
        let mut asker = Asker::new(&server, name).await;
        while next_json(&mut events).await["conns"] != 2 {}
        asker.send("work", "").await;
        let request = service.read_msg().await;
        assert_eq!(request.subject, format!("work.{name}"));
        answer(&mut service, &request, name).await;
        assert_eq!(asker.raw.read_msg().await.payload, name);
        drop(asker);
        let event = next_json(&mut events).await;
        assert_eq!((&event["acc"], &event["conns"]), (&json!(name), &json!(1)));
    }
}

async fn each_request_of_a_burst_is_served_or_refused(cx: Cx) {
    crate::exercises!("gap_areas", "9.4");
    let config = "accounts {
        A { users: [{user: a, password: a}], exports: [{service: 'do.*'}] }
        B { users: [{user: b, password: b}], imports: [{service: {account: A, subject: 'do.*'}}] } }";
    let server = cx.server(config).await;
    let login = async |user: &str, subs: &str| {
        let mut client = server.raw().await;
        let options = serde_json::json!({
            "user": user, "pass": user, "verbose": false, "headers": true, "no_responders": true,
        });
        client.connect(options).await;
        client.send(subs).await;
        client.flush().await;
        client
    };
    let mut service = login("a", "SUB do.all 1\r\nSUB do.once 2\r\nUNSUB 2 1\r\n").await;
    let mut client = login("b", "SUB r.* 1\r\n").await;
    let burst = ["all", "all", "none", "all", "once", "once"].into_iter().enumerate();
    client
        .send(burst.map(|(n, to)| format!("PUB do.{to} r.{n} 0\r\n\r\n")).collect::<String>())
        .await;
    for refused in ["r.2", "r.5"] {
        let msg = client.read_msg().await;
        assert!(msg.subject == refused && msg.headers.unwrap().contains("503"));
    }
    for (request, n) in service.read_msgs(4).await.into_iter().zip([0, 1, 3, 4]) {
        service.send(format!("PUB {} 0\r\n\r\n", request.reply.unwrap())).await;
        assert_eq!(client.read_msg().await.subject, format!("r.{n}"));
    }
}
