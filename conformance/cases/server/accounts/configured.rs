//! Accounts as the configuration names them: users, mappings, and who may import what.

use crate::Cx;
use crate::cases::jwt::Signer;
use data_encoding::BASE64URL_NOPAD;
use nats_server::auth::nkey::Kind;
use serde_json::json;

use super::{Asker, enter};

crate::cases! {
    "server/accounts_test.go",
    wire users_belong_to_accounts => ["TestAccountSimpleConfig", "TestAccountParseConfig", "TestAccountMapsUsers"],
    wire keys_belong_to_accounts => ["TestAccountMapsUsers"],
    wire accounts_in_a_list => ["TestAccountSimpleConfig"],
    wire no_client_chooses_its_account => ["TestNewAccountAndRequireNewAlwaysError"],
    wire a_user_belongs_to_one_account => ["TestAccountParseConfigDuplicateUsers"],
    wire exports_and_imports_that_fit => ["TestAccountParseConfigImportsExports"],
    wire imports_that_name_nothing => ["TestImportExportConfigFailures", "TestStreamImportLengthBug", "TestMultipleStreamImportsWithSameSubject"],
    wire only_who_is_allowed_may_import => ["TestImportAuthorized"],
    wire one_subject_exported_twice => ["TestAddServiceExport", "TestAddStreamExport"],
    wire the_account_stands_in_the_subject => ["TestImportAuthorized"],
    wire one_service_twice => ["TestAccountDuplicateServiceImportSubject"],
    wire an_import_that_leads_back => ["TestAccountImportCycle"],
    wire mappings_of_an_account => ["TestAccountRouteMappingsConfiguration", "TestAccountBasicRouteMapping", "TestAccountWildcardRouteMapping"],
    wire mappings_of_the_global_account => ["TestGlobalAccountRouteMappingsConfiguration", "TestAccountRouteMappingChangesAfterClientStart"],
    wire weighted_mappings => ["TestAccountSimpleWeightedRouteMapping", "TestAccountMultiWeightedRouteMappings"],
    wire mappings_that_lose_messages => ["TestAccountRouteMappingsWithLossInjection"],
    wire mappings_for_other_clusters => ["TestAccountRouteMappingsWithOriginClusterFilter"],
    wire queue_groups_that_a_user_may_join => ["TestAccountUserSubPermsWithQueueGroups"],
    not_applicable "TestRegisterDuplicateAccounts" => "It registers accounts with a Go method; a configuration with two accounts of one name has only the last",
    not_applicable "TestAccountCheckStreamImportsEqual" => "It compares Go structures; that a reload changes imports is in accounts::services",
    not_applicable "server/norace_1_test.go::TestNoRaceAccountAddServiceImportRace" => "It only calls TestAccountAddServiceImportRace",
    not_applicable "TestAccountAddServiceImportRace" => "It adds imports with a Go method from several goroutines",
}

/// Checks accounts; `refused` says with which error, if any.
async fn check(cx: &Cx, accounts: &str, refused: Option<&str>) {
    let exit = cx.check_config(&format!("accounts {{ {accounts} }}")).await;
    match refused {
        Some(error) => assert!(exit.stderr.contains(error), "{accounts}\n{}", exit.stderr),
        None => assert!(exit.stderr.contains("is valid"), "{accounts}\n{}", exit.stderr),
    }
}

async fn users_belong_to_accounts(cx: Cx) {
    let server = cx
        .server(
            "accounts {
               synadia { users: [{user: alice, password: alice}, {user: bob, password: bob}] }
               nats.io { users: [{user: derek, password: derek}, {user: ivan, password: ivan}] } }
             no_auth_user: bob",
        )
        .await;
    let mut heard = Vec::new();
    for user in ["alice", "derek"] {
        let mut c = enter(&server, user).await;
        c.send("SUB foo 1\r\n").await;
        c.flush().await;
        heard.push(c);
    }
    for user in ["bob", "ivan"] {
        enter(&server, user).await.send(format!("PUB foo 1\r\n{}\r\n", &user[..1])).await;
    }
    server.raw_connected().await.send("PUB foo 1\r\nn\r\n").await;
    assert_eq!(heard[1].read_msg().await.payload, "i");
    let mut got = [heard[0].read_msg().await.payload, heard[0].read_msg().await.payload];
    got.sort();
    assert_eq!(got, ["b", "n"]);
    let accounts: Vec<String> = {
        let connz = server.connz("auth=1").await;
        connz["connections"].as_array().unwrap().iter().map(|c| c["account"].to_string()).collect()
    };
    assert!(
        accounts.contains(&"\"synadia\"".to_owned())
            && accounts.contains(&"\"nats.io\"".to_owned())
    );
}

async fn keys_belong_to_accounts(cx: Cx) {
    let keys = [Signer::new(Kind::User), Signer::new(Kind::User)];
    let (first, second) = (keys[0].key(), keys[1].key());
    let config = format!(
        "accounts {{ A {{ users: [{{user: a, password: a}}, {{nkey: {first}}}] }}
                     B {{ users: [{{user: b, password: b}}, {{nkey: {second}}}] }} }}"
    );
    let server = cx.server(&config).await;
    let mut heard = [enter(&server, "a").await, enter(&server, "b").await];
    for c in &mut heard {
        c.send("SUB foo 1\r\n").await;
        c.flush().await;
    }
    for (own, key) in keys.iter().enumerate() {
        let mut c = server.raw().await;
        let info = c.info().await;
        let sig =
            BASE64URL_NOPAD.encode(&key.signature(info["nonce"].as_str().unwrap().as_bytes()));
        c.connect(json!({"verbose": false, "nkey": key.key(), "sig": sig})).await;
        c.send("PUB foo 0\r\n\r\n").await;
        c.flush().await;
        heard[own].read_msg().await;
        heard[1 - own].flush().await;
    }
}

async fn accounts_in_a_list(cx: Cx) {
    let server = cx.server("accounts = [foo, bar]").await;
    let accounts = server.json("/accountz").await["accounts"].to_string();
    assert!(accounts.contains("\"foo\"") && accounts.contains("\"bar\""), "{accounts}");
    let exit = cx.check_config("accounts = [foo, foo]").await;
    assert!(exit.stderr.contains("Duplicate Account Entry: foo"), "{}", exit.stderr);
}

async fn no_client_chooses_its_account(cx: Cx) {
    let server = cx.server("accounts { A { users: [{user: a, password: a}] }, B {} }").await;
    server.allow_errors("authentication error");
    enter(&server, "a").await;
    for (option, value) in [
        ("account", json!("NEW")),
        ("account", json!("B")),
        ("account", json!("A")),
        ("new_account", json!(true)),
    ] {
        let mut c = server.raw().await;
        c.connect(json!({"verbose": false, "user": "a", "pass": "a", option: value})).await;
        c.expect_err("Authorization Violation").await;
    }
}

async fn a_user_belongs_to_one_account(cx: Cx) {
    let user = "users: [{user: alice, password: foo}]";
    check(
        &cx,
        &format!("A {{ {user} }}, B {{ {user} }}"),
        Some("Duplicate user \"alice\" detected"),
    )
    .await;
}

async fn exports_and_imports_that_fit(cx: Cx) {
    let server = cx
        .server(
            "accounts {
           A { exports = [
                 {stream: 'public.>'}
                 {stream: 'private.>', accounts: [B]}
                 {service: one}
                 {service: many, response: stream, accounts: [B]}
                 {service: parts, response: chunked}
             ] }
           B { imports = [
                 {stream: {account: A, subject: 'public.a'}, prefix: 'imports.a'}
                 {stream: {account: A, subject: 'private.*'}}
                 {service: {account: A, subject: many}, to: 'a.many'}
             ] } }",
        )
        .await;
    // The given fields of each export or import, but for those that every account has.
    let listed = async |account: &str, list: &str, fields: [&str; 3]| {
        let accountz = server.json(&format!("/accountz?acc={account}")).await;
        let all = accountz["account_detail"][list].as_array().unwrap().iter();
        let mut lines: Vec<String> = all
            .map(|one| fields.map(|field| one[field].as_str().unwrap_or("-")).join(" "))
            .filter(|line| !line.contains("$SYS"))
            .collect();
        lines.sort();
        lines
    };
    assert_eq!(
        listed("A", "exports", ["type", "subject", "response_type"]).await,
        [
            "service many Streamed",
            "service one Singleton",
            "service parts Chunked",
            "stream private.> -",
            "stream public.> -"
        ]
    );
    assert_eq!(
        listed("B", "imports", ["type", "account", "subject"]).await,
        ["service A many", "stream A private.*", "stream A public.a"]
    );
}

async fn imports_that_name_nothing(cx: Cx) {
    for (accounts, error) in [
        (
            "A { imports = [{stream: {account: synadia, subject: foo}}] }",
            "\"synadia\" account not defined for stream import",
        ),
        ("A { exports = [{service: 'foo.*', wat: true}] }", "unknown field \"wat\""),
        (
            "A { imports = [{stream: {account: A, subject: 'foo.*'}, wat: true}] }",
            "unknown field \"wat\"",
        ),
        (
            "A { exports = [{service: {account: A, subject: 'foo.*'}}] }",
            "Expected service name to be string",
        ),
        ("A { imports = [{service: {subject: 'foo.*'}}] }", "Expect an account name and a subject"),
        ("A {}, B { imports = [{stream: {account: A, subject: '>'}}] }", "import not authorized"),
        (
            "A { exports = [{stream: 'a.>'}] }
             B { imports = [{stream: {account: A, subject: 'a.>'}, prefix: 'b.>'}] }",
            "prefix can not contain wildcard tokens",
        ),
        (
            "A { exports = [{stream: a}] }
             B { imports = [{stream: {account: A, subject: a}}
                            {stream: {account: A, subject: a}}] }",
            "stream import already exists",
        ),
        (
            "A { exports = [{service: '>'}] }
             B { imports = [{service: {account: A, subject: 'a..b.'}, to: b}] }",
            "invalid subject",
        ),
        (
            "A { exports = [{service: 'a.*'}] }
             B { imports = [{service: {account: A, subject: 'a.*'}, to: b}] }",
            "not using all of the token wildcard(s)",
        ),
    ] {
        check(&cx, accounts, Some(error)).await;
    }
}

async fn only_who_is_allowed_may_import(cx: Cx) {
    for (export, subject, allowed) in [
        ("'foo.*'", "foo.bar", true),
        ("'foo.*'", "foo.*", true),
        ("'foo.*'", "foo.>", false),
        ("'foo.*'", "foo.bar.baz", false),
        ("'foo.*'", "*", false),
        ("'foo.>'", "foo.bar.*", true),
        ("foo, accounts: [B]", "foo", true),
        ("foo, accounts: [C]", "foo", false),
        ("foo, accounts: [C, B]", "foo", true),
        ("'foo.*', accounts: [C]", "foo.bar", false),
        ("foo", "bar", false),
        ("foo", "*", false),
        ("'*', accounts: [B]", "bar", true),
        ("'*', accounts: [B]", "*", true),
        ("'*', accounts: [B]", "foo.bar", false),
        ("'*', accounts: [B]", ">", false),
        ("'*', accounts: [B]", "*.*", false),
        ("'*', accounts: [B]", "*.>", false),
        ("'>'", "foo.bar", true),
        ("'>'", ">", true),
        ("'>'", "*", true),
        ("'>'", "*.>", true),
        ("'foo.*.baz.>', accounts: [B]", "foo.bar.baz.1", true),
        ("'foo.*.baz.>', accounts: [B]", "foo.bar.baz.*", true),
        ("'foo.*.baz.>', accounts: [B]", "foo.*.baz.1.1", true),
        ("'foo.*.baz.>', accounts: [B]", "foo.bar.baz", false),
        ("'foo.*.baz.>', accounts: [B]", "foo.bar.*.*", false),
        ("'foo.*.baz.>', accounts: [C]", "foo.bar.baz.1", false),
    ] {
        for kind in ["stream", "service"] {
            let error =
                format!("Error adding {kind} import \"{subject}\": {kind} import not authorized");
            check(
                &cx,
                &format!(
                    "A {{ exports: [{{{kind}: {export}}}] }}, C {{}},
                     B {{ imports: [{{{kind}: {{account: A, subject: '{subject}'}}}}] }}"
                ),
                (!allowed).then_some(&*error),
            )
            .await;
        }
    }
}

/// A second export of a subject adds its accounts to those of the first.
async fn one_subject_exported_twice(cx: Cx) {
    for kind in ["stream", "service"] {
        let import = format!("imports: [{{{kind}: {{account: A, subject: foo}}}}]");
        let exports =
            format!("exports: [{{{kind}: foo, accounts: [B]}}, {{{kind}: foo, accounts: [C]}}]");
        let allowed = format!("A {{ {exports} }}, B {{ {import} }}, C {{ {import} }}");
        check(&cx, &allowed, None).await;
        check(&cx, &format!("{allowed}, D {{ {import} }}"), Some("import not authorized")).await;
    }
}

/// Such an export allows each account only the subjects with its own name.
async fn the_account_stands_in_the_subject(cx: Cx) {
    crate::exercises!("gap_areas", "9.4");
    for (subject, allowed) in [("to.B.x", true), ("to.C.x", false), ("to.*.x", false)] {
        for kind in ["stream", "service"] {
            check(
                &cx,
                &format!(
                    "A {{ exports: [{{{kind}: 'to.*.x', account_token_position: 2}}] }}, C {{}},
                     B {{ imports: [{{{kind}: {{account: A, subject: '{subject}'}}}}] }}"
                ),
                (!allowed).then_some("import not authorized"),
            )
            .await;
        }
    }
    let wrong = "A { exports: [{stream: 'to.*.x', account_token_position: 1}] }";
    check(&cx, wrong, Some("Error adding stream export \"to.*.x\": sublist: invalid subject"))
        .await;
}

async fn one_service_twice(cx: Cx) {
    check(
        &cx,
        "A { exports: [{service: remote1}, {service: remote2}] }
         B { imports: [{service: {account: A, subject: remote1}, to: foo}, {service: {account: A, subject: remote2}, to: foo}] }",
        Some("Duplicate service import subject \"foo\", previously used in import for account \"A\", subject \"remote1\""),
    )
    .await;
    // Each account may have the subject once.
    let exporters = "A { exports: [{service: far}] }, C { exports: [{service: far}] }
        D { exports: [{service: far}] }";
    for (from, refused) in [
        (&["A", "C", "D"][..], None),
        (&["A", "C", "D", "C"][..], Some("Duplicate service import")),
    ] {
        let imports = from
            .iter()
            .map(|account| format!("{{service: {{account: {account}, subject: far}}, to: foo}}"));
        let imports = imports.collect::<Vec<_>>().join(", ");
        check(&cx, &format!("{exporters}, B {{ imports: [{imports}] }}"), refused).await;
    }
}

/// Requests that come back to their account end, and are answered.
async fn an_import_that_leads_back(cx: Cx) {
    let config = |services: &[&str]| {
        let list = |entry: &str| {
            services.iter().map(|own| entry.replace("OWN", own)).collect::<Vec<_>>().join(", ")
        };
        format!(
            "accounts {{ CP {{ users: [{{user: cp, password: cp}}], exports: [{}] }}
                         A {{ users: [{{user: a, password: a}}], imports: [{}] }} }}",
            list("{service: 'OWN.>', response: singleton}"),
            list("{service: {account: CP, subject: 'OWN.>'}}")
        )
    };
    let server = cx.server(&config(&["q1", "q2"])).await;
    let mut service = enter(&server, "cp").await;
    service.send("SUB q1.> 1\r\n").await;
    service.flush().await;
    // The reply subject is that of an imported service, too.
    let mut a = enter(&server, "a").await;
    a.send("SUB q2.inbox 1\r\n").await;
    for reloaded in [false, true] {
        if reloaded {
            server.reload(&config(&["q1", "q2", "q3"])).await;
        }
        a.send("PUB q1.a q2.inbox 0\r\n\r\n").await;
        let request = service.read_msg().await;
        super::answer(&mut service, &request, "ok").await;
        assert_eq!(a.read_msg().await.brief(), "q2.inbox 1 ok");
    }
}

async fn mappings_of_an_account(cx: Cx) {
    let server = cx
        .server(
            "accounts { A { users: [{user: a, password: a}],
               mappings = { foo: bar, 'foo.*': 'bar.$1', 'a.*.*.*.*': 'b.$4.$3.$2.$1',
                            'one.*.*': 'bar.$2.$1', 'bar.*.>': 'baz.$1.>' } }
               B { users: [{user: b, password: b}] } }",
        )
        .await;
    for (user, published, seen) in [
        ("a", "foo", "bar"),
        ("a", "foo.22", "bar.22"),
        ("a", "a.1.2.3.4", "b.4.3.2.1"),
        // What a mapping gives is not mapped again.
        ("a", "one.1.2", "bar.2.1"),
        ("a", "bar.2.1", "baz.2.1"),
        ("a", "other", "other"),
        ("b", "foo", "foo"),
    ] {
        let mut c = enter(&server, user).await;
        c.send(format!("SUB > 1\r\nPUB {published} 0\r\n\r\n")).await;
        assert_eq!(c.read_msg().await.subject, seen);
    }
    let accountz = server.json("/accountz?acc=A").await;
    assert_eq!(accountz["account_detail"]["mappings"].as_object().unwrap().len(), 5);
}

async fn mappings_of_the_global_account(cx: Cx) {
    let server = cx.server("").await;
    let mut c = server.raw_connected().await;
    c.send("SUB > 1\r\nPUB foo 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "foo");
    // Clients that are there already use new mappings.
    server.reload("mappings = { foo: bar, 'foo.*': [{dest: 'bar.v1.$1', weight: 100%}] }").await;
    c.send("PUB foo 0\r\n\r\nPUB foo.x 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "bar");
    assert_eq!(c.read_msg().await.subject, "bar.v1.x");
    // A wildcard's token goes to each of several destinations, and the rest keeps its subject.
    let shared = "[{dest: 'a.$1', weight: 40%}, {destination: 'b.$1', weight: 20}]";
    server.reload(&format!("mappings = {{ 'foo.*': {shared} }}")).await;
    c.send("PUB foo.x 0\r\n\r\n".repeat(1000)).await;
    let got = c.read_msgs(1000).await;
    let shares =
        ["a.x", "b.x", "foo.x"].map(|to| got.iter().filter(|msg| msg.subject == to).count());
    assert!(shares[1] > 0 && shares[1] < shares[0].min(shares[2]), "{shares:?}");
    assert_eq!(shares.iter().sum::<usize>(), 1000);
    // The mapping that the reload left out is gone.
    c.send("PUB foo 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "foo");
}

async fn weighted_mappings(cx: Cx) {
    const TOTAL: usize = 5000;
    let server = cx
        .server(
            "mappings = { half: [{dest: bar, weight: 50%}]
                      foo: [{dest: bar, weight: 50%}, {dest: baz, weight: 30%}] }",
        )
        .await;
    let mut c = server.raw_connected().await;
    c.send("SUB > 1\r\n").await;
    // What is left keeps its subject.
    for (subject, percents) in [("half", [50, 50, 0]), ("foo", [20, 50, 30])] {
        c.send(format!("PUB {subject} 0\r\n\r\n").repeat(TOTAL)).await;
        let got = c.read_msgs(TOTAL).await;
        for (to, percent) in [subject, "bar", "baz"].into_iter().zip(percents) {
            let (share, expected) =
                (got.iter().filter(|msg| msg.subject == to).count(), TOTAL * percent / 100);
            assert!(share.abs_diff(expected) <= expected / 5, "{subject} to {to}: {share}");
        }
    }
    for (wrong, error) in [
        ("{dest: bar, weight: 150}", "Invalid weight 150"),
        ("{dest: bar, weight: 50}, {dest: bar, weight: 50}", "duplicate entry for \"bar\""),
        ("{dest: bar, weight: 50}, {dest: baz, weight: 60}", "total weight needs to be <= 100"),
    ] {
        check(&cx, &format!("A {{ mappings {{ foo: [{wrong}] }} }}"), Some(error)).await;
    }
}

/// Where a subject has a weight for itself, what is left of the hundred is lost.
async fn mappings_that_lose_messages(cx: Cx) {
    let config = "mappings = { some: {dest: some, weight: 80%}, none: {dest: none, weight: 0%} }";
    let server = cx.server(config).await;
    let mut c = server.raw_connected().await;
    c.send("SUB > 1\r\n").await;
    for (subject, expected) in [("some", 720..880), ("none", 0..1)] {
        c.send(format!("PUB {subject} 0\r\n\r\n").repeat(1000)).await;
        let arrived = crate::cases::traffic::received(&mut c).await.len();
        assert!(expected.contains(&arrived), "{subject}: {arrived}");
    }
}

async fn mappings_for_other_clusters(cx: Cx) {
    let mappings = "mappings = { foo: [{dest: bar, cluster: SYN, weight: 100%}
        {dest: baz, cluster: OTHER, weight: 100%}] }";
    for (cluster, seen) in [("", "foo"), ("cluster { name: SYN, listen: '127.0.0.1:-1' }", "bar")] {
        let server = cx.server(&format!("{mappings}\n{cluster}")).await;
        let mut c = server.raw_connected().await;
        c.send("SUB * 1\r\n").await;
        c.send("PUB foo 0\r\n\r\n".repeat(1000)).await;
        assert!(c.read_msgs(1000).await.iter().all(|msg| msg.subject == seen), "{cluster}");
    }
}

async fn queue_groups_that_a_user_may_join(cx: Cx) {
    let server = cx
        .server(
            "accounts { A { users: [{user: a, password: a, permissions: {publish: foo.restricted, subscribe: {allow: foo.restricted, deny: ['foo.>', 'bar.* wrong']}}},
                            {user: wide, password: wide, permissions: {
                                subscribe: {allow: 'foo.>', deny: foo.restricted}
                                allow_responses: {max: 1, ttl: 0s}, publish: 'foo.*'}},
                            {user: all, password: all}] } }",
        )
        .await;
    server.allow_errors("Subscription Violation");
    let mut c = enter(&server, "a").await;
    c.send("SUB foo.restricted qg 1\r\n").await;
    c.expect_err("Permissions Violation for Subscription to \"foo.restricted\" using queue \"qg\"")
        .await;
    // A group on a wildcard is allowed, and its only member does not get what it is denied.
    let mut c = enter(&server, "wide").await;
    c.send("SUB foo.> qg 1\r\nPUB foo.restricted 0\r\n\r\nPUB foo.open 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "foo.open");
    c.send("UNSUB 1\r\n").await;
    c.flush().await;
    let mut c = enter(&server, "all").await;
    c.send("SUB foo.restricted qg 1\r\nPUB foo.restricted 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "foo.restricted");
}
