//! What monitoring shows of the server's internal state.

use super::super::events::Asker;
use crate::Cx;
use crate::cases::sites::with_system;
use crate::kit::{PATIENCE, eventually, free_port};
use serde_json::json;

crate::cases! {
    "server/monitor_test.go",
    wire queues_by_name => [],
    wire command_line_and_memory => [],
    wire the_command_line_hides_secrets => ["server/opts_test.go::TestRedactArgs"],
    wire a_server_without_a_leader_lists_itself => [],
    better threads_instead_of_goroutines => "stacksz",
}

async fn queues_by_name(cx: Cx) {
    crate::exercises!("http_endpoints", "/ipqueuesz|all", "/ipqueuesz|queues");
    let accounts = with_system("A { jetstream: enabled, users: [{user: a, password: a}] }");
    let server = cx.server(&format!("jetstream {{ store_dir: '{{dir}}/js' }}\n{accounts}")).await;
    let mut a = Asker::user(&server, "a", "a").await;
    a.ask("$JS.API.STREAM.CREATE.S", r#"{"name":"S"}"#).await;
    let all = server.json("/ipqueuesz?all=1").await;
    for name in
        ["JetStream API queue", "JetStream API info queue", "System sendQ", "System recvQ Pings"]
    {
        assert!(all[name]["pending"].is_u64(), "{name}: {all}");
    }
    let (path, idle) = (
        "/ipqueuesz?all=1&queues=messages",
        json!({"[ACC:A] stream 'S' messages": {"pending": 0}}),
    );
    assert_eq!(server.json(path).await, idle);
    assert_eq!(server.json("/ipqueuesz?queues=messages").await, json!({}));
    assert_eq!(server.get("/ipqueuesz?all=maybe").await.status, 400);

    let mut sys = Asker::user(&server, "sys", "sys").await;
    let subject = "$SYS.REQ.SERVER.PING.IPQUEUESZ";
    assert_eq!(sys.ask(subject, r#"{"all":true,"filter":"messages"}"#).await["data"], idle);
    // The request itself is in progress.
    let busy = sys.ask(subject, "").await;
    assert!(busy["data"]["System recvQ"]["in_progress"].as_u64() >= Some(1), "{busy}");

    a.ask("$JS.API.STREAM.DELETE.S", "").await;
    eventually(PATIENCE, async || server.json(path).await == json!({})).await;
}

async fn command_line_and_memory(cx: Cx) {
    crate::exercises!("http_endpoints", "/debug/vars");
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.EXPVARZ", "$SYS.REQ.SERVER.<id>.EXPVARZ");
    let server = cx.server(&with_system("")).await;
    assert!(server.get("/").await.body.contains("href=./debug/vars"));
    let response = server.get("/debug/vars").await;
    assert_eq!(response.header("access-control-allow-origin"), None);
    let vars = response.json();
    assert_eq!(vars["cmdline"][1], "-c");
    assert!(vars["memstats"]["Sys"].as_u64() > Some(1 << 20), "{vars}");
    let mut sys = Asker::user(&server, "sys", "sys").await;
    for to in ["PING", &sys.server.clone()] {
        let answer = sys.ask(&format!("$SYS.REQ.SERVER.{to}.EXPVARZ"), "").await;
        assert_eq!(answer["data"]["cmdline"], vars["cmdline"]);
        assert!(answer["data"]["memstats"]["Sys"].is_u64(), "{answer}");
    }
}

async fn the_command_line_hides_secrets(cx: Cx) {
    let check = async |args: &[&str], expected: &str| {
        let server = cx.launch().config("").args(args).start().await;
        server.allow_errors("Error trying to connect to route");
        let shown: Vec<String> =
            serde_json::from_value(server.json("/debug/vars").await["cmdline"].take()).unwrap();
        assert!(shown.join(" ").contains(&expected.replace('#', "[REDACTED]")), "{shown:?}");
    };
    check(&["--user", "al", "-pass=two words"], "--user # -pass=#").await;
    check(&["-auth", "tok"], "-auth #").await;
    check(&["-cluster_listen=nats://a:pw@127.0.0.1:-1"], "=nats://#@127.0.0.1:-1").await;
    let to = format!("127.0.0.1:{}", free_port());
    let routes = format!("--routes=nats://a:pw@{to}, nats://b:pw@{to},nats://{to}");
    let shown = format!("nats://#@127.0.0.1:-1 --routes=nats://#@{to},nats://#@{to},nats://{to}");
    check(&["--cluster", "nats://a,b:pw@127.0.0.1:-1", &routes], &shown).await;
}

async fn threads_instead_of_goroutines(cx: Cx) {
    crate::exercises!("http_endpoints", "/stacksz");
    let server = cx.server("").await;
    let page = server.get("/stacksz").await;
    assert_eq!(page.status, 200);
    assert_eq!(page.body.contains("goroutine"), cx.on_upstream());
    if !cx.on_upstream() {
        let tasks = page.body.lines().find_map(|line| line.strip_prefix("tasks: ")).unwrap();
        assert!(tasks.parse::<usize>().unwrap() > 0);
        // The thread that writes the page is running.
        let runs = |line: &str| line.contains(" net ") && line.contains(" running ");
        assert!(page.body.lines().any(runs), "{}", page.body);
    }
}

async fn a_server_without_a_leader_lists_itself(cx: Cx) {
    crate::exercises!("http_endpoints", "/ipqueuesz|all");
    let config = format!(
        "server_name: a, jetstream {{ store_dir: '{{dir}}/js' }}
        cluster {{ name: c, listen: '127.0.0.1:-1', routes: ['nats://127.0.0.1:{}'] }}",
        free_port()
    );
    let server = cx.server(&config).await;
    server.allow_errors("Error trying to connect to route");
    let itself = async || server.json("/jsz").await["meta_cluster"]["replicas"][0].take();
    eventually(PATIENCE, async || itself().await["name"] == "a").await;
    assert_eq!(itself().await["current"], true);
    let queues = server.json("/ipqueuesz?all=1").await;
    assert_eq!(queues["[ACC:$SYS] RAFT '_meta_' committedEntry"]["pending"], 0);
}
