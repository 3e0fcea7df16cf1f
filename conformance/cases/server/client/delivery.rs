//! Who gets what is published, and in what order.

use std::collections::BTreeMap;

use serde_json::json;

use crate::Cx;
use crate::kit::{Raw, Server};

crate::cases! {
    "server/client_test.go",
    wire a_message_comes_back => ["TestClientSimplePubSub", "TestClientSimplePubSubWithReply", "TestClientNoBodyPubSubWithReply"],
    wire answers_keep_the_order_of_operations => ["TestClientSimplePubSub"],
    wire without_echo_nothing_comes_back => ["TestClientPubSubNoEcho"],
    wire a_queue_group_shares => ["TestClientPubWithQueueSub"],
    wire without_echo_the_others_of_the_group_get_it => ["TestClientPubWithQueueSubNoEcho"],
    wire a_longer_subject_is_another => ["TestTwoTokenPubMatchSingleTokenSub"],
    wire wildcard_characters_in_a_token_are_literal => ["TestWildcardCharsInLiteralSubjectWorks"],
    wire the_largest_pending_limit => ["TestClientMaxPending"],
    wire system_queue_group_is_reserved => ["TestClientDenySysGroupSub"],
    wire reserved_subjects_and_replies => ["TestClientCheckUseOfGWReplyPrefix"],
    wire raft_subjects_are_for_the_system => ["TestClientRejectsNRGSubjects"],
    wire messages_with_and_without_headers_alternate => [],
    wire an_exhausted_member_is_passed_over => [],
    wire many_deliveries_of_one_read => [],
    wire long_messages_in_pieces => [],
}

async fn connected(cx: &Cx) -> (Server, Raw) {
    let server = cx.server("").await;
    let c = server.raw_connected().await;
    (server, c)
}

async fn a_message_comes_back(cx: Cx) {
    let (_server, mut c) = connected(&cx).await;
    c.send("SUB foo 1\r\nPUB foo 5\r\nhello\r\n").await;
    c.expect("MSG foo 1 5\r\nhello\r\n").await;
    c.send("PUB foo bar 5\r\nhello\r\n").await;
    c.expect("MSG foo 1 bar 5\r\nhello\r\n").await;
    c.send("PUB foo bar 0\r\n\r\n").await;
    c.expect("MSG foo 1 bar 0\r\n\r\n").await;
    c.flush().await;
}

/// One write, and the answers to all of it: errors, messages and PONGs are not overtaken by
/// each other, and of one message the plain subscriptions come before those of a group.
async fn answers_keep_the_order_of_operations(cx: Cx) {
    let (server, mut c) = connected(&cx).await;
    server.allow_errors(r#"Subscription Violation - Subject "x""#);
    server.allow_errors(r#"Publish Violation - Subject "_GR_.x""#);
    c.send(
        "SUB foo 1\r\nPUB foo 1\r\na\r\nSUB x _sys_ 2\r\nPUB foo 1\r\nb\r\nPING\r\nPUB foo 1\r\nc\r\n\
         PUB _GR_.x 1\r\nd\r\nPUB foo 1\r\ne\r\nPING\r\nSUB foo q 3\r\nPUB foo 1\r\nf\r\nPING\r\n\
         PUB foo 1\r\ng\r\nPUB foo 1\r\nh\r\n",
    )
    .await;
    c.expect("MSG foo 1 1\r\na\r\n").await;
    c.expect_err(r#"Permissions Violation for Subscription to "x" using queue "_sys_""#).await;
    c.expect("MSG foo 1 1\r\nb\r\nPONG\r\nMSG foo 1 1\r\nc\r\n").await;
    c.expect_err(r#"Permissions Violation for Publish to "_GR_.x""#).await;
    c.expect("MSG foo 1 1\r\ne\r\nPONG\r\n").await;
    c.expect("MSG foo 1 1\r\nf\r\nMSG foo 3 1\r\nf\r\nPONG\r\n").await;
    c.expect("MSG foo 1 1\r\ng\r\nMSG foo 3 1\r\ng\r\nMSG foo 1 1\r\nh\r\nMSG foo 3 1\r\nh\r\n")
        .await;
}

async fn messages_with_and_without_headers_alternate(cx: Cx) {
    crate::exercises!("protocol", "operation|HPUB|in (to server)");
    let server = cx.server("").await;
    let mut c = server.raw().await;
    c.connect(json!({"verbose": false, "headers": true})).await;
    let mut plain = server.raw().await;
    plain.connect(json!({"verbose": false, "headers": false})).await;
    plain.send("SUB foo.* 12\r\n").await;
    plain.flush().await;
    let (headers, bare) = ("HPUB foo.a 12 13\r\nNATS/1.0\r\n\r\nh\r\n", "PUB foo.a r 1\r\np\r\n");
    let got = "HMSG foo.a 3 12 13\r\nNATS/1.0\r\n\r\nh\r\n";
    c.send("SUB foo.> 3\r\n").await;
    for first in [headers, bare] {
        let publications = [first, bare, bare, headers, headers, bare];
        c.send(publications.concat()).await;
        for publication in publications {
            let is_bare = publication == bare;
            c.expect(if is_bare { "MSG foo.a 3 r 1\r\np\r\n" } else { got }).await;
            let stripped = "MSG foo.a 12 1\r\nh\r\n";
            plain.expect(if is_bare { "MSG foo.a 12 r 1\r\np\r\n" } else { stripped }).await;
        }
    }
}

async fn an_exhausted_member_is_passed_over(cx: Cx) {
    crate::exercises!("protocol", "operation|UNSUB|in (to server)");
    let (server, mut c) = connected(&cx).await;
    for _ in 0..20 {
        let mut members = Vec::new();
        for _ in 0..3 {
            let mut member = server.raw_connected().await;
            member.send("SUB foo q 1\r\nUNSUB 1 2\r\n").await;
            member.flush().await;
            members.push(member);
        }
        // All in one read: whom the lot falls on three times has had enough after two.
        c.send("PUB foo 1\r\nx\r\n".repeat(7)).await;
        c.flush().await;
        for member in &mut members {
            member.expect("MSG foo 1 1\r\nx\r\nMSG foo 1 1\r\nx\r\n").await;
            member.flush().await;
        }
    }
}

async fn many_deliveries_of_one_read(cx: Cx) {
    const SUBSCRIPTIONS: usize = 100;
    const MESSAGES: usize = 6000;
    crate::exercises!("protocol", "operation|PUB|in (to server)");
    // Half a million messages take their reader a while on a busy machine.
    let server = cx.server("write_deadline: '60s'").await;
    let mut c = server.raw_connected().await;
    let mut subscriber = server.raw_connected().await;
    let subscribe = |sid| format!("SUB > {sid}\r\n");
    subscriber.send((0..SUBSCRIPTIONS).map(subscribe).collect::<String>()).await;
    subscriber.flush().await;
    let publish = |n| format!("PUB {} 4\r\n{n:04}\r\n", ["foo", "bar"][n % 2]);
    c.send((0..MESSAGES).map(publish).collect::<String>()).await;
    for n in 0..MESSAGES {
        let mut got = subscriber.read_msgs(SUBSCRIPTIONS).await;
        let payload = format!("{n:04}");
        assert!(
            got.iter().all(|msg| msg.subject == ["foo", "bar"][n % 2] && msg.payload == payload)
        );
        got.sort_by_key(|msg| msg.sid.parse::<usize>().expect("a number"));
        assert!(got.iter().enumerate().all(|(sid, msg)| msg.sid == sid.to_string()));
    }
    c.flush().await;
    subscriber.flush().await;
}

async fn long_messages_in_pieces(cx: Cx) {
    crate::exercises!("protocol", "operation|PUB|in (to server)");
    let (server, mut c) = connected(&cx).await;
    let mut subscriber = server.raw_connected().await;
    subscriber.send("SUB foo 1\r\n").await;
    subscriber.flush().await;
    let mut other = server.raw_connected().await;
    for size in [30_000, 33_000, 70_000, 262_100, 262_144, 270_000, 300_000, 1_048_576] {
        let payload = "0123456789".repeat(size / 10 + 1)[..size].to_owned();
        let publish = format!("PUB foo {size}\r\n{payload}\r\nPING\r\nPUB foo 2\r\nok\r\nPIN");
        for piece in publish.as_bytes().chunks(size / 5 + 1) {
            c.send(piece).await;
            // What was sent is read before the rest comes.
            other.flush().await;
        }
        c.send("G\r\n").await;
        c.expect("PONG\r\nPONG\r\n").await;
        let got = subscriber.read_msgs(2).await;
        assert!(got[0].payload == payload, "{size} bytes");
        assert_eq!(got[1].payload, "ok");
    }
}

async fn without_echo_nothing_comes_back(cx: Cx) {
    let server = cx.server("").await;
    let mut c = server.raw().await;
    c.connect(json!({"verbose": false, "echo": false})).await;
    let mut other = server.raw_connected().await;
    other.send("SUB foo 7\r\n").await;
    other.flush().await;
    c.send("SUB foo 1\r\nPUB foo 5\r\nhello\r\n").await;
    c.flush().await;
    other.expect("MSG foo 7 5\r\nhello\r\n").await;
    other.send("PUB foo 2\r\nok\r\n").await;
    c.expect("MSG foo 1 2\r\nok\r\n").await;
}

async fn a_queue_group_shares(cx: Cx) {
    let (_server, mut c) = connected(&cx).await;
    c.send("SUB foo g1 1\r\nSUB foo g1 2\r\n").await;
    c.send("PUB foo bar 5\r\nhello\r\n".repeat(100)).await;
    let mut shares = BTreeMap::<String, u32>::new();
    for msg in c.read_msgs(100).await {
        assert_eq!((msg.payload.as_str(), msg.reply.as_deref()), ("hello", Some("bar")));
        *shares.entry(msg.sid).or_default() += 1;
    }
    c.flush().await;
    assert!(shares.len() == 2 && shares.values().all(|&share| share >= 20), "{shares:?}");
}

async fn without_echo_the_others_of_the_group_get_it(cx: Cx) {
    let server = cx.server("").await;
    let mut c = server.raw().await;
    c.connect(json!({"verbose": false, "echo": false})).await;
    c.send("SUB foo bar 1\r\n").await;
    c.flush().await;
    let mut other = server.raw_connected().await;
    other.send("SUB foo bar 1\r\n").await;
    other.flush().await;
    c.send("PUB foo 5\r\nHello\r\n".repeat(100)).await;
    c.flush().await;
    assert!(other.read_msgs(100).await.iter().all(|msg| msg.brief() == "foo 1 Hello"));
}

async fn a_longer_subject_is_another(cx: Cx) {
    let (_server, mut c) = connected(&cx).await;
    let publish = "PUB foo.bar 5\r\nhello\r\n";
    c.send(format!("{publish}SUB foo 1\r\nPING\r\n{publish}PING\r\n")).await;
    c.expect("PONG\r\nPONG\r\n").await;
    c.send("PUB foo 5\r\nhello\r\n").await;
    c.expect("MSG foo 1 5\r\nhello\r\n").await;
}

async fn wildcard_characters_in_a_token_are_literal(cx: Cx) {
    let (_server, mut c) = connected(&cx).await;
    for sid in 1..3 {
        c.send(format!("SUB foo.bar,*,>,baz {sid}\r\n")).await;
        c.send("PUB foo.bar,*,>,baz 3\r\nmsg\r\nPUB foo.bar,x,>,baz 3\r\nmsg\r\n").await;
        c.expect(&format!("MSG foo.bar,*,>,baz {sid} 3\r\nmsg\r\n")).await;
        c.send(format!("UNSUB {sid}\r\n")).await;
        c.flush().await;
    }
}

async fn the_largest_pending_limit(cx: Cx) {
    let server = cx.server("max_pending: 2147483648").await;
    let mut c = server.raw_connected().await;
    c.send("SUB foo 1\r\nPUB foo 3\r\nmsg\r\n").await;
    c.expect("MSG foo 1 3\r\nmsg\r\n").await;
}

async fn system_queue_group_is_reserved(cx: Cx) {
    let (server, mut c) = connected(&cx).await;
    server.allow_errors(r#"Subscription Violation - Subject "foo", Queue: "_sys_", SID 1"#);
    c.send("SUB foo _sys_ 1\r\n").await;
    c.expect_err(r#"Permissions Violation for Subscription to "foo" using queue "_sys_""#).await;
    c.send("PUB foo 2\r\nok\r\n").await;
    c.flush().await;
    server.log_line("Subscription Violation").await;
}

async fn reserved_subjects_and_replies(cx: Cx) {
    let (server, mut c) = connected(&cx).await;
    server.allow_errors("Publish Violation");
    c.send("SUB > 1\r\n").await;
    for subject in ["_GR_.anything", "$GR.anything"] {
        c.send(format!("PUB {subject} 2\r\nno\r\n")).await;
        c.expect_err(&format!("Permissions Violation for Publish to {subject:?}")).await;
        server.log_line(&format!("Publish Violation - Subject {subject:?}")).await;
    }
    for reply in ["_GR_.anything", "$GR.anything", "_R_.anything", "$JS.ACK.anything"] {
        c.send(format!("PUB foo {reply} 2\r\nno\r\n")).await;
        c.expect_err(&format!("Permissions Violation for Publish with Reply of {reply:?}")).await;
        server.log_line(&format!("Publish Violation - Reply {reply:?}")).await;
    }
    // What only looks alike is free.
    for subject in ["_GR_", "$GR", "$GRAY.area", "_R_.anything", "$JS.ACK"] {
        c.send(format!("PUB {subject} 2\r\nok\r\n")).await;
        c.expect(&format!("MSG {subject} 1 2\r\nok\r\n")).await;
    }
}

async fn raft_subjects_are_for_the_system(cx: Cx) {
    let server = cx
        .server(
            "accounts {
                A { users [ { user: nat, password: pass } ] }
                $SYS { users [ { user: admin, password: s3cr3t! } ] }
            }
            no_auth_user: nat",
        )
        .await;
    server.allow_errors(r#"Publish Violation - Subject "$NRG.foo""#);
    let mut admin = server.raw().await;
    admin.connect(json!({"verbose": false, "user": "admin", "pass": "s3cr3t!"})).await;
    admin.send("SUB $NRG.foo 1\r\nPUB $NRG.foo 0\r\n\r\n").await;
    admin.expect("MSG $NRG.foo 1 0\r\n\r\n").await;
    let mut c = server.raw_connected().await;
    c.send("SUB $NRG.foo 1\r\nPUB $NRG.foo 0\r\n\r\n").await;
    c.expect_err(r#"Permissions Violation for Publish to "$NRG.foo""#).await;
    c.flush().await;
    admin.flush().await;
}
