//! Streams that accounts import from each other.

use crate::Cx;
use crate::kit::{Raw, Server};

use super::{Asker, enter};

crate::cases! {
    "server/accounts_test.go",
    wire accounts_do_not_hear_each_other => ["TestAccountIsolation", "TestMultiAccountsIsolation"],
    wire a_stream_under_another_subject => ["TestSimpleMapping", "TestNoPrefixWildcardMapping"],
    wire a_stream_under_a_prefix => ["TestPrefixWildcardMapping", "TestPrefixWildcardMappingWithLiteralSub", "TestStreamImportLengthBug"],
    wire several_streams_and_one_wildcard => ["TestMultipleImportsAndSingleWCSub"],
    wire the_same_stream_from_two_accounts => ["TestMultipleStreamImportsWithSameSubject", "TestMultipleStreamImportsWithSameSubjectDifferentPrefix"],
    wire subscriptions_that_overlap_an_import => ["TestImportSubscriptionPartialOverlapWithPrefix", "TestImportSubscriptionPartialOverlapWithTransform"],
    wire imported_streams_change_wildcards => ["TestAccountImportsWithWildcardSupportStreamAndService"],
    wire a_queue_group_in_two_accounts => [],
    better imported_messages_end_subscriptions => "import-auto-unsubscribe",
    wire imports_are_not_passed_on => ["TestAccountServiceAndStreamExportDoubleDelivery"],
}

/// Two accounts with a user each, `a` and `b`. The first exports what the second imports.
fn accounts(exports: &str, imports: &str) -> String {
    format!(
        "accounts {{ A {{ users: [{{user: a, password: a}}], exports: [{exports}] }}
                     B {{ users: [{{user: b, password: b}}], imports: [{imports}] }} }}"
    )
}

/// Connects a user that subscribes to this.
async fn subscribed(server: &Server, user: &str, subject: &str) -> Raw {
    let mut c = enter(server, user).await;
    c.send(format!("SUB {subject} 1\r\n")).await;
    c.flush().await;
    c
}

async fn accounts_do_not_hear_each_other(cx: Cx) {
    let server = cx.server(&accounts("", "")).await;
    let (mut a, mut b) = (subscribed(&server, "a", ">").await, subscribed(&server, "b", ">").await);
    a.send("PUB foo 1\r\na\r\n").await;
    b.send("PUB foo 1\r\nb\r\n").await;
    for (client, own) in [(&mut a, "a"), (&mut b, "b")] {
        assert_eq!(client.read_msg().await.brief(), format!("foo 1 {own}"));
        client.flush().await;
    }
}

async fn a_stream_under_another_subject(cx: Cx) {
    let config = accounts(
        "{stream: foo}, {stream: 'bar.*'}",
        "{stream: {account: A, subject: foo}, to: import.foo}, {stream: {account: A, subject: 'bar.*'}}",
    );
    let server = cx.server(&config).await;
    let mut b = subscribed(&server, "b", ">").await;
    let mut a = enter(&server, "a").await;
    a.send("PUB foo 1\r\n1\r\nPUB bar.x reply 1\r\n2\r\nPUB baz 1\r\n3\r\n").await;
    a.flush().await;
    assert_eq!(b.read_msg().await.brief(), "import.foo 1 1");
    let second = b.read_msg().await;
    assert_eq!((second.brief().as_str(), second.reply.as_deref()), ("bar.x 1 2", Some("reply")));
    // The importing account publishes only for itself.
    let mut a = subscribed(&server, "a", ">").await;
    b.send("PUB import.foo 1\r\n4\r\nPUB foo 1\r\n5\r\n").await;
    assert_eq!(b.read_msg().await.brief(), "import.foo 1 4");
    assert_eq!(b.read_msg().await.brief(), "foo 1 5");
    a.flush().await;
}

async fn a_stream_under_a_prefix(cx: Cx) {
    let config = accounts(
        "{stream: '*'}, {stream: 'events.>'}",
        "{stream: {account: A, subject: '*'}, prefix: p.q}, {stream: {account: A, subject: 'events.>'}, prefix: a.very.long.prefix.indeed}",
    );
    let server = cx.server(&config).await;
    let mut all = subscribed(&server, "b", "p.q.*").await;
    let mut one = subscribed(&server, "b", "p.q.foo").await;
    let mut long = subscribed(&server, "b", "a.very.long.prefix.indeed.>").await;
    let mut a = enter(&server, "a").await;
    a.send("PUB foo 1\r\n1\r\nPUB bar 1\r\n2\r\nPUB events.a.b 1\r\n3\r\n").await;
    a.flush().await;
    assert_eq!(one.read_msg().await.brief(), "p.q.foo 1 1");
    one.flush().await;
    assert_eq!(all.read_msg().await.brief(), "p.q.foo 1 1");
    assert_eq!(all.read_msg().await.brief(), "p.q.bar 1 2");
    assert_eq!(long.read_msg().await.brief(), "a.very.long.prefix.indeed.events.a.b 1 3");
    long.flush().await;
}

async fn several_streams_and_one_wildcard(cx: Cx) {
    let config = accounts(
        "{stream: foo}, {stream: bar}",
        "{stream: {account: A, subject: foo}, prefix: pub}, {stream: {account: A, subject: bar}, prefix: pub}",
    );
    let server = cx.server(&config).await;
    let mut b = subscribed(&server, "b", "pub.*").await;
    let mut a = enter(&server, "a").await;
    a.send("PUB foo 1\r\n1\r\nPUB bar 1\r\n2\r\n").await;
    assert_eq!(b.read_msg().await.brief(), "pub.foo 1 1");
    assert_eq!(b.read_msg().await.brief(), "pub.bar 1 2");
    // It hears nothing more once it unsubscribed.
    b.send("UNSUB 1\r\n").await;
    b.flush().await;
    a.send("PUB foo 1\r\n3\r\n").await;
    a.flush().await;
    b.flush().await;
}

async fn the_same_stream_from_two_accounts(cx: Cx) {
    let server = cx
        .server(
            "accounts {
               A { users: [{user: a, password: a}], exports: [{stream: test}] }
               C { users: [{user: c, password: c}], exports: [{stream: test}] }
               B { users: [{user: b, password: b}], imports: [
                 {stream: {account: A, subject: test}}, {stream: {account: C, subject: test}}
               ] }
               D { users: [{user: d, password: d}], imports: [
                 {stream: {account: A, subject: test}, prefix: first},
                 {stream: {account: C, subject: test}, prefix: second}
               ] } }",
        )
        .await;
    let mut b = subscribed(&server, "b", "test").await;
    let mut d = subscribed(&server, "d", "*.test").await;
    for (user, seen) in [("a", "first.test"), ("c", "second.test")] {
        let mut publisher = enter(&server, user).await;
        publisher.send(format!("PUB test 1\r\n{user}\r\n")).await;
        assert_eq!(b.read_msg().await.brief(), format!("test 1 {user}"));
        assert_eq!(d.read_msg().await.brief(), format!("{seen} 1 {user}"));
    }
    b.flush().await;
    d.flush().await;
}

async fn subscriptions_that_overlap_an_import(cx: Cx) {
    crate::exercises!("gap_areas", "9.10");
    for (import, seen) in
        [("prefix: myprefix", "myprefix.test"), ("to: 'myprefix.$1.test'", "myprefix.test.test")]
    {
        let exported = if import.starts_with("to") { "*.test" } else { "test" };
        let config = accounts(
            &format!("{{stream: '{exported}'}}"),
            &format!("{{stream: {{account: A, subject: '{exported}'}}, {import}}}"),
        );
        let server = cx.server(&config).await;
        let tail = seen.strip_prefix("myprefix.").unwrap();
        let mut patterns =
            vec![seen.to_owned(), format!("*.{tail}"), "myprefix.>".to_owned(), ">".to_owned()];
        patterns.push(seen.split('.').map(|_| "*").collect::<Vec<_>>().join("."));
        for pattern in patterns {
            let mut b = subscribed(&server, "b", &pattern).await;
            let mut a = enter(&server, "a").await;
            let subject = exported.replace('*', "test");
            a.send(format!("PUB {subject} 1\r\n1\r\n")).await;
            assert_eq!(b.read_msg().await.brief(), format!("{seen} 1 1"), "{pattern}");
            b.flush().await;
        }
    }
}

async fn imported_streams_change_wildcards(cx: Cx) {
    let config = accounts(
        "{stream: 'orders.*.*'}, {service: 'request.*'}",
        "{stream: {account: A, subject: 'orders.*.*'}, to: 'received.$2.$1'}, {service: {account: A, subject: 'request.*'}, to: 'my.request.*'}",
    );
    let server = cx.server(&config).await;
    let mut b = subscribed(&server, "b", "received.>").await;
    let mut a = enter(&server, "a").await;
    a.send("PUB orders.new.7 1\r\n1\r\n").await;
    assert_eq!(b.read_msg().await.brief(), "received.7.new 1 1");
    let mut service = subscribed(&server, "a", "request.*").await;
    let mut asker = Asker::new(&server, "b").await;
    asker.send("my.request.22", "hi").await;
    assert_eq!(service.read_msg().await.brief(), "request.22 1 hi");
}

/// Members of one queue group share the messages also if they are in several accounts.
async fn a_queue_group_in_two_accounts(cx: Cx) {
    crate::exercises!("config_keys", "accounts.<acc>|imports");
    let server = cx
        .server(
            "accounts {
               A { users: [{user: a, password: a}], exports: [{stream: work}] }
               B { users: [{user: b, password: b}], imports: [{stream: {account: A, subject: work}}] }
               C { users: [{user: c, password: c}], imports: [{stream: {account: A, subject: work}}] } }",
        )
        .await;
    let mut members = Vec::new();
    for user in ["b", "c"] {
        let mut member = enter(&server, user).await;
        member.send("SUB work group 1\r\n").await;
        member.flush().await;
        members.push(member);
    }
    let mut a = enter(&server, "a").await;
    a.send("PUB work 1\r\nx\r\n".repeat(200)).await;
    a.flush().await;
    let mut got = Vec::new();
    for member in &mut members {
        member.send("PUB end 1\r\n.\r\nSUB end 2\r\nPUB end 1\r\n.\r\n").await;
        let mut count = 0;
        while member.read_msg().await.subject == "work" {
            count += 1;
        }
        got.push(count);
    }
    assert_eq!(got.iter().sum::<i32>(), 200, "{got:?}");
    assert!(got.iter().all(|count| *count > 20), "{got:?}");
}

async fn imported_messages_end_subscriptions(cx: Cx) {
    let config = accounts("{stream: foo}", "{stream: {account: A, subject: foo}}");
    let server = cx.server(&config).await;
    let mut b = subscribed(&server, "b", "foo").await;
    b.send("UNSUB 1 2\r\n").await;
    b.flush().await;
    let mut a = enter(&server, "a").await;
    a.send("PUB foo 1\r\nx\r\n".repeat(5)).await;
    a.flush().await;
    if cx.on_upstream() {
        b.read_msgs(5).await;
        return;
    }
    b.read_msgs(2).await;
    b.flush().await;
    // Its id is free for another subscription.
    b.send("SUB bar 1\r\nPUB bar 1\r\ny\r\n").await;
    assert_eq!(b.read_msg().await.brief(), "bar 1 y");
}

/// What an account gets as a request is no stream for a third one.
async fn imports_are_not_passed_on(cx: Cx) {
    let server = cx
        .server(
            "accounts {
               A { users: [{user: a, password: a}], exports: [{service: '>'}, {stream: '>'}] }
               B { users: [{user: b, password: b}], imports: [
                 {service: {account: A, subject: 'foo.test'}}, {stream: {account: A, subject: 'foo.test'}, to: heard}
               ] } }",
        )
        .await;
    let mut a = subscribed(&server, "a", "foo.test").await;
    let mut b = subscribed(&server, "b", ">").await;
    b.send("PUB foo.test 2\r\nhi\r\n").await;
    assert_eq!(a.read_msg().await.brief(), "foo.test 1 hi");
    assert_eq!(b.read_msg().await.brief(), "foo.test 1 hi");
    b.flush().await;
    a.send("PUB foo.test 2\r\nho\r\n").await;
    assert_eq!(b.read_msg().await.brief(), "heard 1 ho");
}
