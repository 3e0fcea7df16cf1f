//! A restriction that restricts nothing does not start a server.

use nats_testkit::{Server, eventually, server_binary};
use rustix::process::Signal;
use std::process::Command;

/// Whether `-t` passes with these further flags, and all that it prints.
fn check(config: &str, flags: &[&str]) -> (bool, String) {
    let server = Server::stopped("n1", config);
    std::fs::write(server.path("empty.conf"), "# not yet\n").unwrap();
    let mut command = Command::new(server_binary());
    command.args(["-t", "-c"]).arg(server.path("server.conf")).args(flags).env("secret1", "s3cret");
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn user(permissions: &str) -> String {
    format!(
        "authorization {{ users: [{{user: a, password: a, permissions {{ {permissions} }} }}] }}"
    )
}

#[test]
fn the_check_says_what_to_write_and_warn_lets_it_pass() {
    for (config, advice) in [
        ("authorization { users: [] }", "name a user"),
        ("accounts { A { users: [] } }", "name a user"),
        ("authorization { include empty.conf }", "name a user"),
        ("accounts { include empty.conf }", "name a user"),
        ("authorization { token: '' }", "write a token"),
        ("authorization { password: secret }", "a user and a password"),
        (&user("publish: {}"), "deny: \">\""),
        (&user("publish: a, subscribe: {}"), "deny: \">\""),
        ("authorization { token: '$secret1' }", "remove the quotes"),
        ("authorization { users: [{user: a, pass: '${NOT_SET_HERE}'}] }", "remove the quotes"),
        (&user("publish: []"), "deny: \">\""),
        (&user("subscribe { allow: [], deny: x }"), "deny: \">\""),
        (&user("subscribe: [], allow_responses: true"), "deny: \">\""),
        ("authorization { default_permissions { publish { allow: [] } } }", "deny: \">\""),
        ("cluster { name: C, port: -1, permissions { import: [] } }", "deny: \">\""),
    ] {
        let (is_valid, said) = check(config, &[]);
        assert!(!is_valid && said.contains(advice), "{config}: {said}");
        let (is_valid, said) = check(&format!("{config}\npermission_guards: warn"), &[]);
        assert!(is_valid && said.contains(advice), "{config}: {said}");
    }
}

#[test]
fn what_restricts_or_does_not_pretend_to_passes() {
    for config in [
        "authorization { timeout: 3 }",
        "include empty.conf",
        "authorization { token: $secret1 }",
        "authorization { token: '$ecret' }",
        "accounts { A { users: [] }, B { users: [{user: b, password: b}] } }",
        &user("publish { allow: a, deny: [] }"),
        &user("publish { allow: [], deny: '>' }"),
        &user("publish: [], allow_responses: true"),
        &user("publish: {}, allow_responses: true"),
        &user("publish: '$CAN.read.S', subscribe: {}"),
    ] {
        let (is_valid, said) = check(config, &[]);
        assert!(is_valid, "{config}: {said}");
    }
    assert!(check("authorization { users: [] }", &["--auth", "word"]).0);
}

#[test]
fn a_reload_with_a_list_that_came_out_empty_keeps_the_permissions() {
    let server = Server::start(&user("publish: [a]"));
    server.configure(&user("publish: []"));
    server.signal(Signal::HUP);
    let has_ended =
        || ["Failed to reload", "Reloaded server"].iter().any(|it| server.log().contains(it));
    eventually("the reload has ended", || has_ended().then_some(()));
    let mut client = server.client("a");
    client.publish("b", "", "", "");
    client.flush();
    assert_eq!(client.errors.len(), 1);
}

#[test]
fn a_reload_without_users_says_what_to_write_and_warn_lets_it_pass() {
    let server = Server::start(&user("publish: [a]"));
    let reload = |config: &str| {
        let before = server.log().len();
        server.configure(config);
        server.signal(Signal::HUP);
        eventually("the reload has ended", || {
            let log = server.log().split_off(before);
            let is_end = |line: &str| {
                line.ends_with('\n')
                    && ["Failed to reload", "Reloaded server"].iter().any(|it| line.contains(it))
            };
            log.split_inclusive('\n').any(is_end).then_some(log)
        })
    };
    let said = reload("authorization { users: [] }");
    assert!(said.contains("Failed to reload") && said.contains("name a user"), "{said}");
    let said = reload("authorization { users: [] }, permission_guards: warn");
    assert!(said.contains("Reloaded server") && said.contains("name a user"), "{said}");
}
