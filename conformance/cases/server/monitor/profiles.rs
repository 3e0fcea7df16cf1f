//! Profiles, by request and on the profiling port.

use super::super::events::Asker;
use crate::Cx;
use crate::cases::sites::with_system;
use crate::kit::{PATIENCE, Server, eventually, http};
use data_encoding::BASE64;
use std::cell::Cell;
use std::io::Read;

crate::cases! {
    "server/server_test.go",
    wire name_the_busy_functions => ["server/events_test.go::TestServerEventsProfileZNotBlockingRecvQ"],
    wire wrong_requests_are_explained => [],
    wire on_their_own_port => ["TestStartProfiler"],
    not_applicable "TestProfilingNoTimeout" => "reads the timeout fields of Go's HTTP server object",
    better none_of_the_heap => "profiler",
    wire the_block_rate_turns_on_the_block_profile => [],
}

const PROFILEZ: &str = "$SYS.REQ.SERVER.PING.PROFILEZ";

/// A profile from a response, as text in which its names can be found.
fn unpacked(base64: &str) -> String {
    let (packed, mut profile) = (BASE64.decode(base64.as_bytes()).unwrap(), Vec::new());
    flate2::read::GzDecoder::new(&packed[..]).read_to_end(&mut profile).unwrap();
    String::from_utf8_lossy(&profile).into_owned()
}

async fn name_the_busy_functions(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.PROFILEZ");
    let server = cx.server(&with_system("")).await;
    let mut sys = Asker::user(&server, "sys", "sys").await;
    let mut busy = Asker::user(&server, "sys", "sys").await;
    let answered = Cell::new(0);
    let load = async {
        loop {
            busy.ask("$SYS.REQ.SERVER.PING.SUBSZ", r#"{"subscriptions":true}"#).await;
            busy.ask("$SYS.REQ.SERVER.PING.IDZ", "").await;
            answered.update(|count| count + 1);
        }
    };
    // Samples are taken by CPU time, of which a server on a busy machine may get too little in a second.
    let names_a_function = async || {
        let answer = sys.ask(PROFILEZ, r#"{"name":"cpu","duration":1000000000}"#).await;
        assert_eq!(answer["data"]["error"], "");
        let text = unpacked(answer["data"]["profile"].as_str().unwrap());
        assert!(text.contains("nanoseconds"));
        assert!(answered.replace(0) > 2, "other requests do not wait for the profile");
        text.contains(if cx.on_upstream() { "runtime." } else { "::" })
    };
    tokio::select! {
        () = eventually(PATIENCE, names_a_function) => {}
        () = load => unreachable!(),
    }
}

async fn wrong_requests_are_explained(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.PROFILEZ");
    let server = cx.server(&with_system("")).await;
    let mut sys = Asker::user(&server, "sys", "sys").await;
    let subject = format!("$SYS.REQ.SERVER.{}.PROFILEZ", sys.server);
    for (request, error) in [
        ("", "Profile name not specified"),
        (r#"{"name":"other"}"#, "Profile \"other\" not found"),
        (r#"{"name":"cpu"}"#, "Duration 0s should be between 0s and 15s"),
        (r#"{"name":"cpu","duration":16000000000}"#, "Duration 16s should be between 0s and 15s"),
    ] {
        let data = &sys.ask(&subject, request).await["data"];
        assert!(data["error"].as_str().unwrap().starts_with(error), "{data}");
        assert!(data["profile"].is_null());
    }
}

async fn on_their_own_port(cx: Cx) {
    crate::exercises!("config_keys", "top|prof_port");
    let server = cx.server("prof_port: -1").await;
    let port = server.port_of("profile");
    server.log_line(&format!("profiling port: {port}")).await;
    let get = |path| http::get(([127, 0, 0, 1], port).into(), None, path, "");
    let path = "/debug/pprof/profile?seconds=2";
    let mut both: [_; 2] = tokio::join!(get(path), get(path)).into();
    both.sort_by_key(|answer| answer.status);
    assert_eq!((both[0].status, both[1].status), (200, 500));
    assert_eq!(both[0].header("content-type"), Some("application/octet-stream"));
    assert!(both[1].body.contains("already in use"));
    assert_eq!(get("/debug/pprof/profile?seconds=1").await.status, 200);
    assert_eq!((get("/varz").await.status, server.get(path).await.status), (404, 404));
}

async fn none_of_the_heap(cx: Cx) {
    let server = cx.server(&with_system("")).await;
    let mut sys = Asker::user(&server, "sys", "sys").await;
    let data = &sys.ask(PROFILEZ, r#"{"name":"heap"}"#).await["data"];
    assert_eq!(data["profile"].is_string(), cx.on_upstream());
    assert_eq!(data["error"].as_str().unwrap().contains("only \"cpu\""), !cx.on_upstream());
}

/// Lets several clients change the subscriptions of one account at the same time.
async fn contend(server: &Server) {
    let churn = "SUB work 1\r\nPUB idle 0\r\n\r\nUNSUB 1\r\nPUB idle 0\r\n\r\n".repeat(500);
    let clients = (0..4).map(async |_| {
        let mut client = server.raw_connected().await;
        client.send(&churn).await;
        client.flush().await;
    });
    futures_util::future::join_all(clients).await;
}

/// The lines of the block profile's samples.
async fn waits(server: &Server) -> Vec<String> {
    let addr = ([127, 0, 0, 1], server.port_of("profile")).into();
    let text = http::get(addr, None, "/debug/pprof/block?debug=1", "").await.body;
    assert!(text.contains("--- contention:\ncycles/second="), "{text}");
    text.lines().filter(|line| line.contains(" @ ")).map(str::to_owned).collect()
}

async fn the_block_rate_turns_on_the_block_profile(cx: Cx) {
    crate::exercises!("config_keys", "top|prof_block_rate");
    let config = |rate| format!("prof_port: -1, prof_block_rate: {rate}\n{}", with_system(""));
    let (from_start, reloaded) = (cx.server(&config(1)).await, cx.server(&config(0)).await);
    contend(&reloaded).await;
    assert_eq!(waits(&reloaded).await, [""; 0]);
    reloaded.reload(&config(1)).await;
    reloaded.log_line("Reloaded: prof_block_rate = 1").await;
    for server in [&from_start, &reloaded] {
        server.log_line("Block profiling is enabled (rate 1)").await;
        eventually(PATIENCE * 4, async || {
            contend(server).await;
            !waits(server).await.is_empty()
        })
        .await;
    }
    let mut sys = Asker::user(&reloaded, "sys", "sys").await;
    let data = &sys.ask(PROFILEZ, r#"{"name":"block"}"#).await["data"];
    let text = unpacked(data["profile"].as_str().unwrap());
    let place = if cx.on_upstream() { "runtime." } else { "lock::" };
    assert!(text.contains("contentions") && text.contains(place), "{text}");
}
