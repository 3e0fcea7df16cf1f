//! Each finding is provoked, and then seen on the overview.

use super::browser::{Tab, with_text};
use super::scene::{Scene, add_consumer, add_stream, pull, single, store};
use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, eventually, free_port};
use rustix::process::Signal;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Writes `cert.pem`, which expires in three days, and `key.pem`.
pub fn write_certificate(dir: &Path) {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    let end = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(3 * 86_400);
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + end;
    std::fs::write(dir.join("cert.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(dir.join("key.pem"), key.serialize_pem()).unwrap();
}

#[test]
fn a_stuck_consumer_is_found_with_its_reason() {
    let Some(Scene { mut tab, mut client, servers: _servers }) = Scene::of("a") else { return };
    let client = &mut client;
    add_stream(client, "S", json!({"num_replicas": 3}));
    (0..3).for_each(|_| store(client, "s.a", "", "x"));
    let hour = 3_600_000_000_000_u64;
    for (name, settings) in [
        ("idle", json!({})),
        ("paused", json!({"pause_until": "2100-01-01T00:00:00Z"})),
        ("deaf", json!({"deliver_subject": "nobody"})),
        ("full", json!({"max_ack_pending": 1, "ack_wait": hour})),
        ("again", json!({"ack_wait": hour})),
        ("astray", json!({"filter_subject": "other.>"})),
        ("well", json!({"deliver_policy": "new"})),
    ] {
        add_consumer(client, "S", name, settings);
    }
    pull(client, "S.full", "");
    pull(client, "S.again", "-NAK");
    pull(client, "S.again", "");
    // An account's user reads the API, and the system account the leaders' JSZ.
    for next_user in ["sys", "a"] {
        tab.finds("no-puller", "idle of S has a backlog of 3 messages, and nobody has pulled");
        tab.finds("paused", "paused of S is paused");
        tab.finds("no-listener", "deaf of S has a backlog of 3 messages, and nobody listens");
        tab.finds("ack-limit", "full of S has reached its max_ack_pending of 1, with 2");
        tab.finds("redelivering", "again of S is delivering 1 message again");
        tab.finds("filter", "astray of S filters for other.>");
        assert!(!tab.text().contains("well of S"));
        tab.click("Log out");
        tab.log_in(next_user);
    }
    tab.until("document.querySelector('[data-kind=ack-limit] a').click() ?? true");
    tab.see("[data-key='Oldest unacknowledged message']", "s.a");
    tab.until("document.querySelector('[data-key=Backlog] .stroke')");
}

#[test]
fn limits_clients_and_certificates_are_found() {
    let dir = tempfile::tempdir().unwrap();
    write_certificate(dir.path());
    let websocket = format!(
        "websocket {{ listen: '127.0.0.1:{}', tls {{ cert_file: '{1}/cert.pem', key_file: '{1}/key.pem' }} }}",
        free_port(),
        dir.path().display()
    );
    let config = format!(
        "jetstream {{ store_dir: '<store>', max_file_store: 1MB }}\nwrite_deadline: 10m\n{}",
        ACCOUNTS.replace("A { jetstream: on", "A { jetstream: { max_file: 1MB }")
    );
    let Some(mut scene) = Scene::with(&config, &websocket, "sys") else { return };
    let Scene { tab, client, servers } = &mut scene;
    tab.finds("certificate", "certificate of n1 for WebSocket expires in 3 days");

    add_stream(client, "FULL", json!({"max_msgs": 2, "discard": "new"}));
    add_stream(client, "COPY", json!({"subjects": [], "mirror": {"name": "NONE"}}));
    (0..2).for_each(|_| store(client, "full.a", "", vec![0; 450_000]));
    tab.finds("stream-full", "Account A: Stream FULL is at 100% of its max_msgs: 2 of 2");
    tab.finds("account-full", "Account A uses 85% of its disk");
    tab.finds("server-full", "uses 85% of its disk");
    tab.finds("source", "Stream COPY");

    let named = |server: &Server, name: &str, pass: &str| {
        Client::try_connect(server.port, &json!({"user": "a", "pass": pass, "name": name}))
    };
    assert!(named(&servers[1], "forgetful", "wrong").is_err());
    tab.finds("dropped", "Authentication Failure");

    let mut sleeper = named(&servers[0], "sleeper", "a").unwrap();
    sleeper.subscribe("much");
    sleeper.flush();
    (0..32).for_each(|_| client.publish("much", "", "", vec![0; 1_000_000]));
    tab.finds("slow", "Account A: Client sleeper on n1 reads too slowly");

    let mut flooder = named(&servers[1], "flooder", "a").unwrap();
    let found = with_text("[data-kind=flood]", "Client flooder on n2 sends most of all messages");
    tab.until_with(&found, || flooder.send("PUB void 0\r\n\r\n".repeat(10_000)));
}

#[test]
fn missing_servers_and_leaders_are_found() {
    let Some(mut scene) = Scene::of("sys") else { return };
    let Scene { tab, client, servers } = &mut scene;
    add_stream(client, "S", json!({"num_replicas": 3}));
    (0..4).for_each(|n| add_consumer(client, "S", &format!("c{n}"), json!({})));
    tab.finds_nothing();

    eventually("a reload can be told from the start", || {
        let uptime = servers[1].get("/varz")["uptime"].take();
        (!["0s", "1s", "2s"].contains(&uptime.as_str()?)).then_some(())
    });
    servers[1].signal(Signal::HUP);
    tab.finds("reloaded", "Server n2 reloaded");

    servers[2].stop();
    tab.finds("silent", "Server n3 has been silent");
    // What follows from a dead server is listed under it, also for those who only miss its route.
    for (cause, next_user) in [("silent", "a"), ("routes", "sys")] {
        for asset in ["Stream S", "Consumer c3 of S"] {
            tab.see(
                &format!("[data-kind={cause}] .effect"),
                &format!("{asset} has a replica on n3"),
            );
        }
        assert_eq!(tab.eval("document.querySelector('[data-kind=replica-behind]')"), json!(null));
        tab.see(".tile", "2 of 3");
        tab.click("Log out");
        tab.log_in(next_user);
    }

    servers[1].stop();
    tab.finds("no-meta-leader", "needs 2 of its 3 servers");
    let effects = "[data-kind=no-meta-leader] .effect";
    tab.see(effects, "Stream S has no leader: it needs 2 of its 3 replicas");
    tab.see(effects, "Server n1 fails its health check");
    tab.go("servers");
    tab.see("tr:nth-child(1)", "Up");
    tab.see("tr:nth-child(2)", "Silent");
    // The map shrinks where it has no room.
    tab.eval("document.querySelector('main').style.width = '300px'");
    tab.until("((map) => map.scrollWidth === map.clientWidth)(document.querySelector('.map'))");
    tab.go("streams");
    tab.see(".heading", "only on n2 or n3 may be missing");

    // A new tab without a login has only what n1 knows.
    tab.click("Log out");
    tab.open(&servers[0]);
    tab.finds("routes", "Server n1 has no route to");
    tab.finds("no-meta-leader", "no meta leader");
    tab.see(".tile", "1 of 3");

    tab.log_in("sys");
    servers[1].run();
    servers[2].run();
    tab.see(".tile", "3 of 3");
    servers[1].stop();
    servers[1].run();
    tab.finds("restarted", "Server n2 restarted");
    tab.see("[data-effect=elected]", "Stream S elected");
}

#[test]
fn a_server_that_syncs_less_than_the_others_is_found() {
    let Some(Scene { mut tab, mut servers, .. }) = Scene::of("sys") else { return };
    servers[1].stop();
    let config = servers[1].path("server.conf");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(config, text.replace("sync_interval: always,", "")).unwrap();
    servers[1].run();
    tab.finds("unsynced", "Server n2 acknowledges before it syncs");
}

#[test]
fn a_backlog_that_grows_is_found() {
    let Some((mut tab, _server, mut client)) = single("") else { return };
    add_stream(&mut client, "S", json!({"storage": "memory"}));
    add_consumer(&mut client, "S", "slow", json!({}));
    add_consumer(&mut client, "S", "quick", json!({"filter_subject": "s.rare"}));
    tab.until_with(&with_text("[data-kind=growing]", "slow of S falls behind"), || {
        (0..9).for_each(|_| store(&mut client, "s.often", "", "x"));
        store(&mut client, "s.rare", "", "x");
        ["S.slow", "S.quick"].iter().for_each(|consumer| pull(&mut client, consumer, "+ACK"));
    });
    assert!(!tab.text().contains("quick of S"));
}

/// What would need other releases or hours of waiting, from documents that a server gave.
#[test]
fn findings_are_functions_of_documents() {
    let Some(mut tab) = Tab::start() else { return };
    let server = Server::start(JETSTREAM);
    let mut varz = server.get("/varz");
    // This machine's disk may be slow.
    varz["slow_sync_time"] = json!(null);
    let (own, other) = (free_port(), free_port());
    let server = Server::start(&format!(
        "gateway {{ name: A, listen: 127.0.0.1:{own}, gateways: [\
         {{name: A, url: 'nats://127.0.0.1:{own}'}}, {{name: B, url: 'nats://127.0.0.1:{other}'}}] }}"
    ));
    tab.open(&server);
    tab.finds("gateway", "Server n1 does not reach the cluster B");
    assert!(!tab.text().contains("the cluster A"));
    let mut kinds = |second: &str, meta: &str| {
        tab.eval(&format!(
            "import('./findings/servers.js').then(({{serverFindings}}) => serverFindings(\
             [{varz}, {{...{varz}, {second}}}].map((varz, at) => \
             ({{name: `n${{at}}`, cluster: '', state: 'up', routes: [], varz}})), \
             {meta}, Date.parse({})).map(({{kind}}) => kind))",
            varz["now"]
        ))
    };
    assert_eq!(kinds("", "undefined"), json!([]));
    assert_eq!(kinds("version: '2.14.6'", "undefined"), json!(["versions"]));
    let old = "start: '2020-01-01T00:00:00Z', config_load_time: '2020-01-01T00:00:00Z'";
    assert_eq!(kinds(old, "undefined"), json!(["restarted"]));
    let lagging = |lag: u32| format!("{{leader: 'n0', replicas: [{{name: 'n1', lag: {lag}}}]}}");
    assert_eq!(kinds("", &lagging(3)), json!([]));
    assert_eq!(kinds("", &lagging(5000)), json!(["meta-behind"]));

    // A replica that a new leader has never heard.
    let mut kinds_after = |seconds: u32| {
        tab.eval(&format!(
            "import('./findings/groups.js').then(({{groupFindings}}) => groupFindings(\
             {{source: 'leader', info: {{config: {{}}, cluster: {{leader: 'n1', leader_since: '1970-01-01T00:00:00Z', \
             replicas: [{{name: 'n2', current: false, active: 0, lag: 12}}]}}}}}}, \
             'S', [], {seconds} * 1000).map(({{kind}}) => kind))"
        ))
    };
    assert_eq!(kinds_after(1), json!([]));
    assert_eq!(kinds_after(60), json!(["replica-behind"]));
}
