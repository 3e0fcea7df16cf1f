//! `nats-server migration-check` against running servers of upstream's.

use nats_testkit::{JETSTREAM, Server, cluster_of, eventually, oracle, server_binary};
use serde_json::json;
use std::process::Command;

fn upstream(config: &str) -> Option<Server> {
    let mut server = Server::stopped("n1", config);
    server.program = Some(oracle::binary()?);
    server.run();
    Some(server)
}

/// Runs the check in the server's folder. Returns its exit code and all that it printed.
fn check(server: &Server, args: &str) -> (i32, String) {
    let mut command = Command::new(server_binary());
    command.arg("migration-check").args(args.split(' ')).current_dir(server.path("."));
    let output = command.output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), said)
}

/// The first line of the finding that has these words.
#[track_caller]
fn finding<'a>(said: &'a str, words: &str) -> &'a str {
    said.lines().find(|line| line.contains(words)).unwrap_or_else(|| panic!("no {words}:\n{said}"))
}

#[test]
fn a_plain_server_can_be_replaced() {
    let Some(server) = upstream("http_base_path: /nats") else { return };
    let (code, said) = check(&server, "-c server.conf");
    assert_eq!(code, 0, "{said}");
    assert!(!said.contains("differs:"), "{said}");
    assert_eq!(check(&server, &format!("{} -c server.conf", server.http)), (0, said));
    finding(&check(&server, "nats-server -c server.conf").1, "is no flag");
    finding(&check(&server, "-c server.conf 8222").1, "only flags may follow");
}

#[test]
fn it_names_the_users_streams_and_consumers_that_differ() {
    let users = "authorization { users: [{user: all, password: all}, \
        {user: some, password: pw, permissions: {publish: a}}] }";
    let Some(server) = upstream(&format!("{JETSTREAM}\n{users}")) else { return };
    let mut client = server.client("all");
    client.api_ok("STREAM.CREATE.PLAIN", &json!({"name": "PLAIN"}));
    client.api_ok("STREAM.CREATE.CACHE", &json!({"name": "CACHE", "storage": "memory"}));
    client.api_ok("STREAM.CREATE.TINY", &json!({"name": "TINY", "max_bytes": 1000}));
    let config = json!({"durable_name": "c", "metadata": {"ext.owner": "me"}});
    client.api_ok("CONSUMER.CREATE.PLAIN.c", &json!({"stream_name": "PLAIN", "config": config}));
    let requests = || server.get("/jsz")["api"]["total"].clone();
    let before = requests();

    let (code, said) = check(&server, "-c server.conf");
    assert_eq!(code, 0, "{said}");
    assert!(finding(&said, "A sync of this store takes").ends_with(" a second"));
    assert!(finding(&said, "permissions also hold").ends_with(": \"some\""));
    assert!(finding(&said, "in memory with one replica").ends_with(": $G > CACHE"));
    assert!(finding(&said, "larger than max_bytes").ends_with(": $G > TINY"));
    assert!(finding(&said, "\"ext.\"").ends_with(": $G > PLAIN > c"));
    assert!(!said.contains("another configuration"), "{said}");
    assert_eq!(requests(), before);
    assert!(!check(&server, "-c server.conf --sync_interval 2m").1.contains("A sync"));

    let subject = "x".repeat(5000);
    client.api_ok("STREAM.CREATE.LONG", &json!({"name": "LONG", "subjects": [subject]}));
    let (code, said) = check(&server, "-c server.conf");
    assert_eq!(code, 1, "{said}");
    assert!(finding(&said, "$G > LONG").starts_with("stop:"));
}

#[test]
fn a_log_for_each_group_is_refused_with_what_to_do() {
    let server =
        Server::stopped("n1", &JETSTREAM.replace("store_dir", "raft_log: per_group, store_dir"));
    finding(&check(&server, "-c server.conf").1, "Remove the key");
}

#[test]
fn a_configuration_that_only_upstream_takes_stops_it() {
    let Some(server) = upstream("authorization { password: lonely }") else { return };
    let (code, said) = check(&server, "-c server.conf");
    assert_eq!(code, 1, "{said}");
    assert!(finding(&said, "everybody could connect").starts_with("stop:"));
}

#[test]
fn a_restriction_that_restricts_nothing_stops_it() {
    let user = "{user: a, password: a, permissions {publish: []}}";
    let Some(server) = upstream(&format!("authorization {{ users: [{user}] }}")) else { return };
    let (code, said) = check(&server, "-c server.conf");
    assert_eq!(code, 1, "{said}");
    assert!(finding(&said, "allows every subject").starts_with("stop:"));
}

#[test]
fn it_notices_other_settings_than_those_that_run() {
    let Some(server) = upstream(JETSTREAM) else { return };
    let (code, said) = check(&server, &format!("127.0.0.1:{}", server.http));
    assert_eq!(code, 1, "{said}");
    finding(&said, "only one of the server and these flags has JetStream");

    assert!(finding(&check(&server, "-c server.conf -p 1").1, "not 1").starts_with("stop:"));

    server.configure(&format!("{JETSTREAM}\nmax_payload: 1000"));
    let said = check(&server, "-c server.conf").1;
    assert!(finding(&said, "another configuration").starts_with("stop:"));
}

#[test]
fn it_notices_another_store() {
    let Some(server) = upstream("jetstream { store_dir: './relative' }") else { return };
    assert_eq!(check(&server, "-c server.conf").0, 0);
    std::fs::rename(server.path("relative"), server.path("other")).unwrap();
    let said = check(&server, "-c server.conf").1;
    assert!(finding(&said, "the server's store is").starts_with("stop:"));
}

#[test]
fn a_store_path_that_upstream_has_cleaned_is_the_same() {
    let Some(server) = upstream("jetstream { store_dir: 'data/../data/./store' }") else { return };
    let (code, said) = check(&server, "-c server.conf");
    assert_eq!(code, 0, "{said}");
}

#[test]
fn a_subscription_that_will_be_refused_stops_it() {
    let users = "authorization { users: [\
        {user: audit, password: audit, permissions: {subscribe: ['orders.*', 'jobs.* workers']}}, \
        {user: shop, password: shop, permissions: {subscribe: 'orders.>'}}] }";
    let Some(server) = upstream(users) else { return };
    let (mut audit, mut shop) = (server.client("audit"), server.client("shop"));
    let has = |count: u64| {
        let of = |it: &serde_json::Value| it["subscriptions"].as_u64().unwrap();
        eventually("the server has the subscriptions", || {
            let connz = server.get("/connz");
            (connz["connections"].as_array()?.iter().map(of).sum::<u64>() == count).then_some(())
        });
    };
    shop.send("SUB orders.> 11\r\n");
    audit.send("SUB orders.* 11\r\nSUB jobs.a workers 12\r\n");
    has(3);
    let (code, said) = check(&server, "-c server.conf");
    assert_eq!(code, 0, "{said}");

    audit.send("SUB orders.> 13\r\n");
    has(4);
    let (code, said) = check(&server, "-c server.conf");
    assert_eq!(code, 1, "{said}");
    let line = finding(&said, "will be refused");
    assert!(line.ends_with(": \"orders.>\" of the user \"audit\" at 127.0.0.1"), "{line}");
}

#[test]
fn a_member_that_is_away_stops_it_on_every_other() {
    let Some(upstream) = oracle::binary() else { return };
    let mut servers = cluster_of(3, JETSTREAM, |it, _, _| it.program = Some(upstream.clone()));
    for server in &servers {
        let (code, said) = check(server, "-c server.conf");
        assert_eq!(code, 0, "{said}");
    }
    servers[2].stop();
    for server in &servers[..2] {
        eventually("its routes end", || (server.get("/varz")["remotes"] == 1).then_some(()));
        let said = check(server, "-c server.conf").1;
        assert!(finding(&said, "other servers are away").starts_with("stop:"));
    }
}

#[test]
fn a_short_key_is_named() {
    let server = Server::stopped("n1", "tls { cert_file: own.pem, key_file: own.key }");
    let make = "req -x509 -newkey rsa:1024 -nodes -subj /CN=own -keyout own.key -out own.pem";
    let made = Command::new("openssl").args(make.split(' ')).current_dir(server.path(".")).output();
    assert!(made.unwrap().status.success());
    let said = check(&server, "-c server.conf").1;
    assert!(finding(&said, "RSA key has 1024 bits").starts_with("stop:"));
}

#[test]
fn a_client_with_an_old_cipher_suite_stops_it() {
    let Some(upstream) = oracle::binary() else { return };
    let suites = "[TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA, TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256]";
    let tls = format!(
        "tls {{ cert_file: own.pem, key_file: own.pem, handshake_first: true, cipher_suites: {suites} }}"
    );
    let mut server = Server::stopped("n1", &format!("{tls}\nauthorization {{ timeout: 60 }}"));
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(server.path("own.pem"), made.cert.pem() + &made.signing_key.serialize_pem())
        .unwrap();
    server.program = Some(upstream);
    server.run();
    // rustls has no such suite, so the client is Python's. It ends with its connection.
    let client = "import socket, ssl, sys
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
tls.check_hostname, tls.verify_mode, tls.maximum_version = False, ssl.CERT_NONE, ssl.TLSVersion.TLSv1_2
tls.set_ciphers('ECDHE-ECDSA-AES128-SHA')
peer = tls.wrap_socket(socket.create_connection(('127.0.0.1', int(sys.argv[1]))))
peer.sendall(b'CONNECT {\"name\":\"meter\"}\\r\\n')
while peer.recv(999): pass";
    let client = Command::new("python3").args(["-c", client, &server.port.to_string()]).spawn();
    let mut client = client.unwrap();
    let has_come = || server.get("/connz")["connections"][0]["name"] == "meter";
    eventually("the client has connected", || has_come().then_some(()));

    let (code, said) = check(&server, "-c server.conf");
    server.stop();
    client.wait().unwrap();
    assert_eq!(code, 1, "{said}");
    assert!(finding(&said, "\"meter\" at 127.0.0.1").starts_with("stop:"));
    finding(&said, "AES_128_CBC_SHA is not available");
}

#[test]
fn a_server_that_does_not_answer_is_not_passed() {
    let server = Server::stopped("n1", "");
    let (code, said) = check(&server, "-c server.conf");
    assert_eq!(code, 1, "{said}");
    finding(&said, "the running server was not checked: no answer");
    finding(&check(&server, "server.conf").1, "-c server.conf");
}
