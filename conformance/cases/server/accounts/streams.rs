//! Streams that accounts import from each other.

use crate::Cx;
use crate::kit::{Raw, Server};

use super::{Asker, answer, enter};

crate::cases! {
    "server/accounts_test.go",
    wire accounts_do_not_hear_each_other => ["TestAccountIsolation"],
    wire each_importer_gets_its_own_stream => ["TestMultiAccountsIsolation"],
    wire members_of_groups_get_imports => ["TestSimpleMapping", "TestNoPrefixWildcardMapping", "TestPrefixWildcardMapping"],
    wire a_stream_under_another_subject => ["TestSimpleMapping", "TestNoPrefixWildcardMapping"],
    wire a_stream_under_a_prefix => ["TestPrefixWildcardMapping", "TestPrefixWildcardMappingWithLiteralSub", "TestStreamImportLengthBug"],
    wire several_streams_and_one_wildcard => ["TestMultipleImportsAndSingleWCSub"],
    wire the_same_stream_from_two_accounts => ["TestMultipleStreamImportsWithSameSubject", "TestMultipleStreamImportsWithSameSubjectDifferentPrefix"],
    wire subscriptions_that_overlap_an_import => ["TestImportSubscriptionPartialOverlapWithPrefix", "TestImportSubscriptionPartialOverlapWithTransform"],
    wire imported_streams_change_wildcards => ["TestAccountImportsWithWildcardSupportStreamAndService", "TestAccountImportsWithWildcardSupport"],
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

async fn each_importer_gets_its_own_stream(cx: Cx) {
    let server = cx
        .server(
            "accounts {
           A { users: [{user: a, password: a}]
               exports: [{stream: 'for.b.all.>'}, {stream: 'for.c.all.>'}] }
           B { users: [{user: b, password: b}]
               imports: [{stream: {account: A, subject: 'for.b.all.>'}}] }
           C { users: [{user: c, password: c}]
               imports: [{stream: {account: A, subject: 'for.c.all.>'}}] } }",
        )
        .await;
    let mut a = enter(&server, "a").await;
    for pattern in ["for.>", "for.*.all.new"] {
        let (mut b, mut c) =
            (subscribed(&server, "b", pattern).await, subscribed(&server, "c", pattern).await);
        a.send("PUB for.b.all.new 1\r\n1\r\n").await;
        a.flush().await;
        assert_eq!(b.read_msg().await.brief(), "for.b.all.new 1 1");
        c.flush().await;
    }
}

async fn members_of_groups_get_imports(cx: Cx) {
    // A prefix may end with its dot.
    for (prefix, seen) in [("", "foo"), ("prefix: p", "p.foo"), ("prefix: 'p.q.'", "p.q.foo")] {
        let import = format!("{{stream: {{account: A, subject: '*'}}, {prefix}}}");
        let server = cx.server(&accounts("{stream: '>', accounts: [B]}", &import)).await;
        let (mut a, mut b) = (Asker::new(&server, "a").await, enter(&server, "b").await);
        b.send(format!("SUB {seen} 1\r\nSUB {seen} group 2\r\n")).await;
        b.flush().await;
        a.send("foo", "x").await;
        let mut got: Vec<_> = b.read_msgs(2).await.iter().map(|msg| msg.brief()).collect();
        got.sort();
        assert_eq!(got, [format!("{seen} 1 x"), format!("{seen} 2 x")]);
        // Nothing of either stays in the exporting account.
        b.send("UNSUB 1\r\nUNSUB 2\r\n").await;
        b.flush().await;
        assert!(a.ask("foo", "x").await.headers.unwrap().starts_with("NATS/1.0 503"));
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
    for (exported, import, published, seen) in [
        ("test", "prefix: my", "test", "my.test"),
        (">", "prefix: my", "test", "my.test"),
        ("*.test", "to: 'my.$1.test'", "1.test", "my.1.test"),
        ("*.*.>", "to: 'my.$2.$1.>'", "1.2.test", "my.2.1.test"),
    ] {
        let config = accounts(
            &format!("{{stream: '{exported}'}}"),
            &format!("{{stream: {{account: A, subject: '{exported}'}}, {import}}}"),
        );
        let server = cx.server(&config).await;
        let (mut a, mut b) = (enter(&server, "a").await, enter(&server, "b").await);
        // Every pattern that matches: each token as it is or as `*`, and `>` from any token on.
        let (mut patterns, mut begun) = (Vec::new(), vec![String::new()]);
        for token in seen.split('.') {
            patterns.extend(begun.iter().map(|head| format!("{head}>")));
            begun = begun
                .iter()
                .flat_map(|head| [format!("{head}{token}."), format!("{head}*.")])
                .collect();
        }
        patterns.extend(begun.iter().map(|whole| whole.trim_end_matches('.').to_owned()));
        for pattern in patterns {
            b.send(format!("SUB {pattern} 1\r\n")).await;
            b.flush().await;
            a.send(format!("PUB {published} 1\r\n1\r\n")).await;
            a.flush().await;
            let got = crate::cases::traffic::received(&mut b).await;
            let got: Vec<_> = got.iter().map(|msg| msg.subject.as_str()).collect();
            assert_eq!(got, [seen], "{pattern}");
            b.send("UNSUB 1\r\n").await;
        }
    }
}

async fn imported_streams_change_wildcards(cx: Cx) {
    // The exported subject and the importer's own, each with an example. A `$` of the exporter's is
    // no reference to a wildcard.
    for (exported, far, to, near) in [
        ("*", "22", "*", "22"),
        (">", "22", ">", "22"),
        ("*.*", "a.b", "$2.$1", "b.a"),
        ("*.*.>", "a.b.c", "$2.$1.>", "b.a.c"),
        ("*.$in.*.>", "a.$in.b.c", "$2.$1.>", "b.a.c"),
    ] {
        let config = accounts(
            &format!("{{stream: '$news.{exported}'}}, {{service: '$ask.{exported}'}}"),
            &format!(
                "{{stream: {{account: A, subject: '$news.{exported}'}}, to: 'my.news.{to}'}}
                 {{service: {{account: A, subject: '$ask.{exported}'}}, to: 'my.ask.{to}'}}"
            ),
        );
        let server = cx.server(&config).await;
        // Narrower than the import, where that has a `>`.
        let narrow = near.split('.').map(|_| "*").collect::<Vec<_>>().join(".");
        let mut b = subscribed(&server, "b", &format!("my.news.{narrow}")).await;
        let mut service = subscribed(&server, "a", "$ask.> group").await;
        service.send(format!("PUB $news.{far} 1\r\n1\r\n")).await;
        assert_eq!(b.read_msg().await.subject, format!("my.news.{near}"));
        let mut asker = Asker::new(&server, "b").await;
        asker.send(&format!("my.ask.{near}"), "hi").await;
        let request = service.read_msg().await;
        assert_eq!(request.subject, format!("$ask.{far}"));
        answer(&mut service, &request, "yes").await;
        assert_eq!(asker.raw.read_msg().await.payload, "yes");
    }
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
    // Nor does a message come back as a request, where both imports have one subject.
    let config = accounts(
        "{stream: 'w.>'}, {service: 'w.>'}",
        "{stream: {account: A, subject: 'w.>'}, prefix: a}
         {service: {account: A, subject: 'w.>'}, to: 'a.w.>'}",
    );
    let server = cx.server(&config).await;
    let mut a = subscribed(&server, "a", ">").await;
    a.send("PUB w.x.y 1\r\n1\r\n").await;
    assert_eq!(a.read_msg().await.brief(), "w.x.y 1 1");
    a.flush().await;
}
