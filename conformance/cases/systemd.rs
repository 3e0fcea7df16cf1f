//! The commands and the signal of the unit in `examples/systemd`, in the order of a service's life.

use crate::Cx;
use crate::kit::Server;
use rustix::process::Signal;
use serde_json::json;

crate::cases! {
    "",
    wire the_unit_starts_reloads_and_stops_the_server => [],
}

/// The unit's values for a key.
fn values(key: &str) -> impl Iterator<Item = &'static str> {
    let lines = include_str!("../../examples/systemd/nats-server.service").lines();
    lines.filter_map(move |line| line.strip_prefix(key)?.strip_prefix('='))
}

/// The arguments of one of the unit's commands, with the configuration in the case's folder.
fn arguments(command: &str) -> String {
    let arguments = command.strip_prefix("/usr/local/bin/nats-server ").expect("the server");
    arguments.replace("/etc/", "{dir}/")
}

/// `systemctl reload`: runs the commands until one fails, and returns whether none did.
async fn systemctl_reload(cx: &Cx, server: &Server) -> bool {
    for command in values("ExecReload") {
        let line = arguments(command).replace("${MAINPID}", &server.pid().to_string());
        if cx.launch().args(&line.split(' ').collect::<Vec<_>>()).run().await.code != Some(0) {
            return false;
        }
    }
    true
}

async fn the_unit_starts_reloads_and_stops_the_server(cx: Cx) {
    crate::exercises!("config_keys", "top|lame_duck_grace_period");
    let configure = |max_payload: &str| {
        let fixed = "listen: 127.0.0.1:-1, http: 127.0.0.1:-1, lame_duck_grace_period: 1s";
        cx.file("nats-server.conf", &format!("{fixed}, max_payload: {max_payload}\n"));
    };
    configure("1000");
    let line = arguments(values("ExecStart").next().unwrap());
    let mut server = cx.launch().args(&line.split(' ').collect::<Vec<_>>()).start().await;
    assert_eq!(server.varz().await["max_payload"], 1000);

    configure("{");
    assert!(!systemctl_reload(&cx, &server).await);
    configure("2000");
    assert!(systemctl_reload(&cx, &server).await);
    server.log_line("Reloaded server configuration").await;
    assert_eq!(server.varz().await["max_payload"], 2000);

    let mut client = server.raw().await;
    client.connect(json!({"verbose": false, "protocol": 1})).await;
    client.flush().await;
    assert_eq!(values("KillSignal").collect::<Vec<_>>(), ["SIGUSR2"]);
    server.signal(Signal::USR2);
    assert!(client.read_to_close().await.contains(r#""ldm":true"#));
    // With another code, systemd would count the stop as a failure.
    assert_eq!(server.ended().await, Some(0));
}
