//! Imports that lead messages in a circle are refused; others that only look so are not.

use std::time::Duration;

use nats_server::config::accounts::{
    AccountOptions, Approvals, Export, ExportKind, Import, ImportError, ImportKind, ServiceResponse,
};

use crate::Cx;
use crate::cases::server::accounts::{Asker, answer, enter};

crate::cases! {
    "test/accounts_cycles_test.go",
    wire services_in_a_circle => ["TestAccountCycleService", "TestAccountCycleServiceCycleWithMapping", "TestAccountCycleServiceMissedDueToFromMutation"],
    wire streams_in_a_circle => ["TestAccountCycleStream", "TestAccountCycleStreamWithMapping", "TestAccountCycleStreamMissedDueToToMutation"],
    wire renamed_subjects_in_a_circle => ["TestAccountCycleWithRenaming"],
    wire chains_are_no_circles => ["TestAccountCycleServiceNonCycle", "TestAccountCycleServiceNonCycleChain", "TestAccountCycleNonCycleStreamWithMapping"],
    wire a_narrower_import_is_no_circle => ["TestAccountCycleFalsePositiveSubjectMapping"],
    library chains_of_accounts_have_an_end => ["TestAccountCycleDepthLimit"],
    wire answers_do_not_go_in_a_circle => ["TestServiceImportReplyMatchCycle", "TestServiceImportReplyMatchCycleMultiHops"],
    wire partitions_by_two_tokens => ["TestAccountSubjectMapping"],
    wire imports_with_place_holders => ["TestAccountImportSubjectMapping"],
}

const CIRCLE: &str = "import forms a cycle";

/// Checks accounts with these exports and imports; `refused` says with which error, if any.
async fn check(cx: &Cx, accounts: &[(&str, &str, &str)], refused: Option<&str>) {
    let accounts: String = accounts
        .iter()
        .map(|(name, exports, imports)| {
            format!("{name} {{ exports: [{exports}], imports: [{imports}] }}\n")
        })
        .collect();
    let exit = cx.check_config(&format!("accounts {{ {accounts} }}")).await;
    match refused {
        Some(error) => assert!(exit.stderr.contains(error), "{accounts}{}", exit.stderr),
        None => assert!(exit.stderr.contains("is valid"), "{accounts}{}", exit.stderr),
    }
}

async fn services_in_a_circle(cx: Cx) {
    crate::exercises!("gap_areas", "9.3");
    let help = "{service: help}";
    check(
        &cx,
        &[
            ("A", help, "{service: {subject: help, account: B}}"),
            ("B", help, "{service: {subject: help, account: A}}"),
        ],
        Some(CIRCLE),
    )
    .await;
    check(
        &cx,
        &[
            ("A", "{service: '*'}", "{service: {subject: help, account: B}}"),
            ("B", help, "{service: {subject: help, account: C}}"),
            ("C", "{service: '*'}", "{service: {subject: '*', account: A}}"),
        ],
        Some(CIRCLE),
    )
    .await;
    check(
        &cx,
        &[
            ("A", "{service: a}", "{service: {subject: b, account: B}, to: a}"),
            ("B", "{service: b}", "{service: {subject: a, account: A}, to: b}"),
        ],
        Some(CIRCLE),
    )
    .await;
    // Another import of A is narrower, and must not hide the circle.
    check(
        &cx,
        &[
            (
                "A",
                "{service: '*'}",
                "{service: {subject: narrow, account: C}}, {service: {subject: other, account: D}}",
            ),
            ("C", "{service: narrow}", ""),
            ("D", "{service: other}", "{service: {subject: other, account: E}}"),
            ("E", "{service: '*'}", "{service: {subject: '*', account: A}}"),
        ],
        Some(CIRCLE),
    )
    .await;
}

async fn streams_in_a_circle(cx: Cx) {
    crate::exercises!("gap_areas", "9.3");
    check(
        &cx,
        &[
            ("A", "{stream: s}", "{stream: {subject: s, account: B}}"),
            ("B", "{stream: s}", "{stream: {subject: s, account: A}}"),
        ],
        Some(CIRCLE),
    )
    .await;
    check(
        &cx,
        &[
            ("A", "{stream: '*'}", "{stream: {subject: bar, account: B}}"),
            ("B", "{stream: bar}", "{stream: {subject: foo, account: A}, to: bar}"),
        ],
        Some(CIRCLE),
    )
    .await;
    check(
        &cx,
        &[
            ("A", "{stream: '*'}", "{stream: {subject: narrow, account: C}, to: narrow}, {stream: {subject: other, account: D}, to: other}"),
            ("C", "{stream: narrow}", ""),
            ("D", "{stream: other}", "{stream: {subject: other, account: E}, to: other}"),
            ("E", "{stream: '*'}", "{stream: {subject: '*', account: A}}"),
        ],
        Some(CIRCLE),
    )
    .await;
}

async fn renamed_subjects_in_a_circle(cx: Cx) {
    for kind in ["service", "stream"] {
        check(
            &cx,
            &[
                (
                    "A",
                    &format!("{{{kind}: '*'}}"),
                    &format!("{{{kind}: {{subject: foo, account: B}}, to: foo}}"),
                ),
                (
                    "B",
                    &format!("{{{kind}: foo}}"),
                    &format!("{{{kind}: {{subject: '*', account: A}}, to: '$1'}}"),
                ),
            ],
            Some(CIRCLE),
        )
        .await;
    }
}

async fn chains_are_no_circles(cx: Cx) {
    let help = "{service: help}";
    check(
        &cx,
        &[
            ("A", "{service: '*'}", "{service: {subject: help, account: B}}"),
            ("B", help, "{service: {subject: nohelp, account: C}}"),
            ("C", "{service: '*'}", "{service: {subject: '*', account: A}}"),
        ],
        None,
    )
    .await;
    check(
        &cx,
        &[
            ("A", help, "{service: {subject: help, account: B}}"),
            ("B", help, "{service: {subject: help, account: C}}"),
            ("C", help, "{service: {subject: help, account: D}}"),
            ("D", help, ""),
        ],
        None,
    )
    .await;
    check(
        &cx,
        &[
            ("A", "{stream: foo}", "{stream: {subject: bar, account: B}}"),
            ("B", "{stream: bar}", "{stream: {subject: baz, account: C}, to: bar}"),
            ("C", "{stream: baz}", "{stream: {subject: foo, account: A}, to: bar}"),
        ],
        None,
    )
    .await;
}

async fn a_narrower_import_is_no_circle(cx: Cx) {
    check(
        &cx,
        &[
            ("A", "{service: 'a.*'}", "{service: {subject: 'a.*', account: B}, to: 'b.*'}"),
            ("B", "{service: 'a.*'}", "{service: {subject: 'a.foo', account: A}, to: c.foo}"),
        ],
        None,
    )
    .await;
}

/// Upstream approves the imports of a file in random order, so only the rules themselves show it.
fn chains_of_accounts_have_an_end() {
    const LONGEST: usize = 1024;
    for is_stream in [false, true] {
        let accounts: Vec<AccountOptions> = (0..=LONGEST)
            .map(|n| {
                let (export, import) = match is_stream {
                    true => (
                        ExportKind::Stream,
                        ImportKind::Stream { prefix: String::new(), allow_trace: false },
                    ),
                    false => (
                        ExportKind::Service {
                            response: ServiceResponse::Singleton,
                            threshold: Duration::ZERO,
                            latency: None,
                            allow_trace: false,
                        },
                        ImportKind::Service { share: false },
                    ),
                };
                let subject = "foo".to_owned();
                let export = Export {
                    subject: subject.clone(),
                    accounts: None,
                    account_token_position: 0,
                    kind: export,
                };
                let account = format!("ACC-{}", n.saturating_sub(1));
                let import = Import { account, subject, to: String::new(), kind: import };
                let imports = if n == 0 { Vec::new() } else { vec![import] };
                AccountOptions {
                    name: format!("ACC-{n}"),
                    exports: vec![export],
                    imports,
                    ..AccountOptions::default()
                }
            })
            .collect();
        let mut approvals = Approvals::new(&accounts);
        for (n, account) in accounts.iter().enumerate().skip(1) {
            let approved = approvals.approve(&account.name, &account.imports[0]);
            let expected = if n < LONGEST { Ok(()) } else { Err(ImportError::TooDeep) };
            assert_eq!(approved, expected, "{n}");
        }
    }
}

/// Whoever imports all subjects of an account also has a subscription for its own answers.
async fn answers_do_not_go_in_a_circle(cx: Cx) {
    for between in ["", "imports: [{service: {account: C, subject: '>'}}]"] {
        let service = if between.is_empty() { "b" } else { "c" };
        let server = cx
            .server(&format!(
                "accounts {{
                   A {{ users: [{{user: a, password: a}}], imports: [{{service: {{account: B, subject: '>'}}}}] }}
                   B {{ users: [{{user: b, password: b}}], exports: [{{service: '>'}}], {between} }}
                   C {{ users: [{{user: c, password: c}}], exports: [{{service: '>'}}] }} }}"
            ))
            .await;
        let mut service = enter(&server, service).await;
        service.send("SUB foo 1\r\n").await;
        service.flush().await;
        let mut asker = Asker::new(&server, "a").await;
        for _ in 0..3 {
            let reply = asker.send("foo", "").await;
            let request = service.read_msg().await;
            answer(&mut service, &request, "HELLO").await;
            assert_eq!(asker.raw.read_msg().await.brief(), format!("{reply} inbox HELLO"));
            service.flush().await;
            asker.raw.flush().await;
        }
    }
}

async fn partitions_by_two_tokens(cx: Cx) {
    let server =
        cx.server("mappings = { 'foo.*.*': 'foo.$1.{{wildcard(2)}}.{{partition(10,1,2)}}' }").await;
    let mut c = server.raw_connected().await;
    c.send("SUB foo.*.*.* 1\r\n").await;
    let mut rounds = Vec::new();
    for _ in 0..2 {
        let mut partitions = Vec::new();
        for i in 0..100 {
            c.send(format!("PUB foo.{i}.{} 0\r\n\r\n", 100 - i)).await;
            let subject = c.read_msg().await.subject;
            let partition = subject.strip_prefix(&format!("foo.{i}.{}.", 100 - i)).unwrap();
            partitions.push(partition.parse::<u8>().unwrap());
        }
        assert!(partitions.iter().all(|partition| *partition < 10));
        rounds.push(partitions);
    }
    assert_eq!(rounds[0], rounds[1]);
}

async fn imports_with_place_holders(cx: Cx) {
    let server = cx
        .server(
            "accounts {
               A { users: [{user: a, password: a}],
                   imports: [{stream: {account: B, subject: 'foo.*.*'}, to: 'foo.$1.{{wildcard(2)}}'}] }
               B { users: [{user: b, password: b}], exports: [{stream: '>'}] } }",
        )
        .await;
    let mut a = enter(&server, "a").await;
    a.send("SUB foo.*.* 1\r\n").await;
    a.flush().await;
    let mut b = enter(&server, "b").await;
    for i in 0..100 {
        b.send(format!("PUB foo.{i}.{} 1\r\nx\r\n", 100 - i)).await;
    }
    for i in 0..100 {
        assert_eq!(a.read_msg().await.brief(), format!("foo.{i}.{} 1 x", 100 - i));
    }
}
