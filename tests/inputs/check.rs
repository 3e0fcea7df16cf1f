//! `-t` and a start agree.

use super::{folder, run};
use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::{Key, operator_of};

const TLS: &str = "cert_file: own.pem, key_file: own.pem";
const JS: &str = "server_name: n\njetstream { store_dir: store";

#[test]
fn a_check_refuses_what_a_start_refuses() {
    let cluster = "cluster { name: C, listen: '127.0.0.1:-1'";
    let account = |name: &str, limits: &str| format!("{name} {{ jetstream {{ {limits} }} }}");
    let (known, unknown) = (Key::new(Kind::Account), Key::new(Kind::Account));
    let operator = |fields: &str, system: &Key| {
        format!("{}system_account: {}", operator_of(&known, fields), system.public)
    };
    let storage = r#""limits":{"mem_storage":-1,"disk_storage":-1}"#;
    let rows: Vec<(String, &str)> = vec![
        ("console { login: true }".into(), "needs a monitoring port"),
        ("http: '0.0.0.0:-1', console { login: true }".into(), "plain_http: true"),
        ("console { allowed_origins: 'nats.example.com' }".into(), "allowed origin"),
        ("console { allowed_origins: 'https://*.example.com' }".into(), "takes no wildcard"),
        ("mqtt { port: -1 }".into(), "mqtt requires JetStream"),
        ("no_auth_user: a".into(), "no_auth_user"),
        ("system_account: S".into(), "error resolving system account"),
        (operator("", &unknown), "error resolving system account"),
        (format!("{JS} }}\n{}", operator(storage, &known)), "on the system account"),
        (operator("", &known).replace("MEMORY", "URL(ftp://127.0.0.1:1)"), "unsupported protocol"),
        (
            operator("", &known).replace("MEMORY", "{ type: full, dir: a.conf/jwt }"),
            "not a directory",
        ),
        ("http_port: 70000".into(), "invalid port"),
        ("http_port: -1, https_port: -1".into(), "can't specify both"),
        ("https_port: -1".into(), "required for HTTPS"),
        ("http_port: 1, leafnodes { port: 1 }".into(), "already in use by monitoring"),
        ("client_advertise: 'a:b:c'".into(), "ClientAdvertise"),
        (format!("{cluster}, advertise: 'a:b' }}"), "Cluster.Advertise"),
        (format!("tls {{ {TLS}, ocsp_peer: true }}"), "requires TLS verify"),
        (format!("ocsp {{ mode: always }}, tls {{ {TLS} }}"), "no issuers found"),
        (
            format!("ocsp {{ mode: always }}, tls {{ {TLS}, ca_file: own.pem }}"),
            "no available ocsp",
        ),
        (format!("{JS} }}\n{cluster} }}"), "requires configured routes"),
        (
            format!("no_sys_acc: true\n{JS} }}\n{cluster}, routes: ['nats://127.0.0.1:1'] }}"),
            "requires a system account",
        ),
        (format!("{JS}, tpm {{ keys_file: k }} }}"), "TPM"),
        (format!("{JS} }}\nsystem: S, accounts {{ {} }}", account("S", "")), "the system account"),
        (
            format!("{JS}, max_mem: 1MB }}\naccounts {{ {} }}", account("A", "max_mem: 2MB")),
            "insufficient memory",
        ),
        (format!("{JS} }}\naccounts {{ {} }}", account("'a/..'", "")), "cannot be a folder"),
        ("jetstream { store_dir: a.conf }".into(), "is not a directory"),
        ("pid_file: none/pid".into(), "Could not write pidfile"),
        ("log_file: none/log".into(), "error opening file"),
        ("remote_syslog: 'udp://127.0.0.1'".into(), "missing port"),
    ];
    for (config, problem) in rows {
        let dir = folder(&format!("listen: '127.0.0.1:-1'\n{config}\n"));
        for args in ["-t -c a.conf", "-c a.conf"] {
            let (code, said) = run(&dir, args);
            assert!(code == 1 && said.contains(problem), "{args}: {config}\n{said}");
        }
    }
}

#[test]
fn flags_count_in_a_check() {
    let dir = folder("mqtt { port: -1 }");
    assert_eq!(run(&dir, "-t -c a.conf -js").0, 0);
    assert_eq!(run(&dir, "-t -c a.conf -js --console_login -m 8222").0, 0);
    let (code, said) = run(&dir, "-t -c a.conf -js --routes nats://127.0.0.1:1");
    assert!(code == 1 && said.contains("solicited routes require"), "{said}");
}

#[test]
fn a_check_changes_nothing_and_binds_nothing() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let at = taken.local_addr().unwrap();
    let operator = operator_of(&Key::new(Kind::Account), "");
    let operator = operator.replace("MEMORY", &format!("URL(http://{at}/)"));
    let dir = folder(&format!("listen: '{at}'\n{operator}{JS} }}\npid_file: pid, log_file: log"));
    let (code, said) = run(&dir, "-t -c a.conf");
    assert_eq!(code, 0, "{said}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2);
    taken.set_nonblocking(true).unwrap();
    assert!(taken.accept().is_err());
}

#[test]
fn a_check_elsewhere_needs_no_folders() {
    let tls = "tls { cert_file: none.pem, key_file: none.pem }";
    let dir = folder(&format!("pid_file: none/pid, https: 8222, {tls}"));
    assert_eq!(run(&dir, "-t --without_certs -c a.conf").0, 0);
}

#[test]
fn a_check_warns_and_passes() {
    for (config, warning) in [
        ("websocket { port: -1, no_tls: true, origins: 'https://*.a' }", "matches nothing"),
        ("tls { timeout: 1m }", "1m is 1000000 seconds, or 11 days; for 1 minutes write \"1m\""),
    ] {
        let (code, said) = run(&folder(config), "-t -c a.conf");
        assert!(code == 0 && said.contains(warning), "{said}");
    }
}

#[test]
fn a_check_names_the_users_whom_a_guard_may_refuse() {
    let users = "authorization { users: [
        {user: app, password: p, permissions: {publish: {deny: 'out.>'}}}
        {user: private, password: p, permissions: {publish: {deny: 'in.>'}, subscribe: 'in.own.>'}}
        {user: core, password: p, permissions: {publish: {allow: 'a.>', deny: 'a.b'}}}
        {user: edge, password: p, permissions: {publish: {deny: '$JS.API.>'}}}] }";
    let dir = folder(&format!("{JS}, domain: hub }}\nleafnodes {{ port: -1 }}\n{users}"));
    let (code, said) = run(&dir, "-t -c a.conf");
    assert_eq!((code, said.matches("user \"").count()), (0, 2), "{said}");
    assert!(said.contains(r#"user "app" is denied publishing to "out.>""#), "{said}");
    assert!(said.contains(r#"user "edge" is denied "$JS.API.>", but"#), "{said}");
}
