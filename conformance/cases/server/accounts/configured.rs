//! Accounts as the configuration names them: users, mappings, and who may import what.

use crate::Cx;

use super::{Asker, enter};

crate::cases! {
    "server/accounts_test.go",
    wire users_belong_to_accounts => ["TestAccountSimpleConfig", "TestAccountParseConfig", "TestAccountMapsUsers"],
    wire a_user_belongs_to_one_account => ["TestAccountParseConfigDuplicateUsers"],
    wire exports_and_imports_that_fit => ["TestAccountParseConfigImportsExports"],
    wire imports_that_name_nothing => ["TestImportExportConfigFailures"],
    wire only_who_is_allowed_may_import => ["TestImportAuthorized", "TestAddServiceExport", "TestAddStreamExport"],
    wire the_account_stands_in_the_subject => [],
    wire one_service_twice => ["TestAccountDuplicateServiceImportSubject"],
    wire an_import_that_leads_back => ["TestAccountImportCycle"],
    wire mappings_of_an_account => ["TestAccountRouteMappingsConfiguration", "TestAccountBasicRouteMapping", "TestAccountWildcardRouteMapping"],
    wire mappings_of_the_global_account => ["TestGlobalAccountRouteMappingsConfiguration", "TestAccountRouteMappingChangesAfterClientStart"],
    wire weighted_mappings => ["TestAccountSimpleWeightedRouteMapping", "TestAccountMultiWeightedRouteMappings", "TestAccountRouteMappingsWithLossInjection"],
    wire mappings_for_other_clusters => ["TestAccountRouteMappingsWithOriginClusterFilter"],
    wire queue_groups_that_a_user_may_join => ["TestAccountUserSubPermsWithQueueGroups"],
    not_applicable "TestRegisterDuplicateAccounts" => "It registers accounts with a Go method; a configuration with two accounts of one name has only the last",
    not_applicable "TestAccountCheckStreamImportsEqual" => "It compares Go structures; that a reload changes imports is in accounts::services",
    not_applicable "server/norace_1_test.go::TestNoRaceAccountAddServiceImportRace" => "It only calls TestAccountAddServiceImportRace",
    not_applicable "TestAccountAddServiceImportRace" => "It adds imports with a Go method from several goroutines",
    not_applicable "TestNewAccountAndRequireNewAlwaysError" => "It is about CONNECT options that only a server in the process can allow",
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
    check(
        &cx,
        "synadia {
           exports = [
             {stream: 'public.>'}
             {service: 'pub.request'}
             {stream: 'private.>', accounts: [nats.io]}
             {service: 'pub.special.request', accounts: [nats.io]}
           ] }
         nats.io {
           imports = [
             {stream: {account: synadia, subject: 'public.synadia'}, prefix: 'imports.synadia'}
             {stream: {account: synadia, subject: 'private.*'}}
             {service: {account: synadia, subject: 'pub.special.request'}, to: 'synadia.request'}
             {service: {account: synadia, subject: 'pub.request'}}
           ] }",
        None,
    )
    .await;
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
}

/// Requests that come back to their account end, and are answered.
async fn an_import_that_leads_back(cx: Cx) {
    let server = cx
        .server(
            "accounts {
               CP { users: [{user: cp, password: cp}], exports: [{service: 'q1.>', response: singleton}, {service: 'q2.>', response: singleton}] }
               A { users: [{user: a, password: a}], imports: [
                 {service: {account: CP, subject: 'q1.>'}}, {service: {account: CP, subject: 'q2.>'}} ] } }",
        )
        .await;
    let mut service = enter(&server, "cp").await;
    service.send("SUB q1.> 1\r\nSUB q2.> 2\r\n").await;
    service.flush().await;
    let mut a = Asker::new(&server, "a").await;
    for subject in ["q1.a", "q2.b"] {
        a.send(subject, "").await;
        let request = service.read_msg().await;
        assert_eq!(request.subject, subject);
        super::answer(&mut service, &request, subject).await;
        assert_eq!(a.raw.read_msg().await.payload, subject);
    }
}

async fn mappings_of_an_account(cx: Cx) {
    let server = cx
        .server(
            "accounts { A { users: [{user: a, password: a}],
               mappings = { foo: bar, 'foo.*': 'bar.$1', 'a.*.*.*.*': 'b.$4.$3.$2.$1' } }
               B { users: [{user: b, password: b}] } }",
        )
        .await;
    for (user, published, seen) in [
        ("a", "foo", "bar"),
        ("a", "foo.22", "bar.22"),
        ("a", "a.1.2.3.4", "b.4.3.2.1"),
        ("a", "other", "other"),
        ("b", "foo", "foo"),
    ] {
        let mut c = enter(&server, user).await;
        c.send(format!("SUB > 1\r\nPUB {published} 0\r\n\r\n")).await;
        assert_eq!(c.read_msg().await.subject, seen);
    }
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
}

async fn weighted_mappings(cx: Cx) {
    let server = cx
        .server(
            "mappings = { foo: [{dest: bar, weight: 30%}, {dest: baz, weight: 20%}], lost: [{dest: lost, weight: 80%}, {dest: none, weight: 20%}] }",
        )
        .await;
    let mut c = server.raw_connected().await;
    c.send("SUB foo f\r\nSUB bar b\r\nSUB baz z\r\nSUB lost l\r\n").await;
    c.send("PUB foo 0\r\n\r\n".repeat(2000)).await;
    let got = c.read_msgs(2000).await;
    let share = |sid: &str| got.iter().filter(|msg| msg.sid == sid).count();
    assert!((450..750).contains(&share("b")), "{}", share("b"));
    assert!((280..520).contains(&share("z")), "{}", share("z"));
    assert_eq!(share("f") + share("b") + share("z"), 2000);
    c.send("PUB lost 0\r\n\r\n".repeat(1000)).await;
    c.send("PUB bar 0\r\n\r\n").await;
    let mut arrived = 0;
    while c.read_msg().await.sid == "l" {
        arrived += 1;
    }
    assert!((720..880).contains(&arrived), "{arrived}");
}

async fn mappings_for_other_clusters(cx: Cx) {
    let server = cx
        .server(
            "mappings = { foo: [{dest: bar, cluster: SYN, weight: 100%}, {dest: baz, cluster: OTHER, weight: 100%}] }",
        )
        .await;
    let mut c = server.raw_connected().await;
    c.send("SUB > 1\r\nPUB foo 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "foo");
}

async fn queue_groups_that_a_user_may_join(cx: Cx) {
    let server = cx
        .server(
            "accounts { A { users: [{user: a, password: a, permissions: {publish: foo.restricted, subscribe: {allow: foo.restricted, deny: ['foo.>', 'bar.* wrong']}}},
                            {user: all, password: all}] } }",
        )
        .await;
    server.allow_errors("Subscription Violation");
    let mut c = enter(&server, "a").await;
    c.send("SUB foo.restricted qg 1\r\n").await;
    c.expect_err("Permissions Violation for Subscription to \"foo.restricted\" using queue \"qg\"")
        .await;
    let mut c = enter(&server, "all").await;
    c.send("SUB foo.restricted qg 1\r\nPUB foo.restricted 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.subject, "foo.restricted");
}
