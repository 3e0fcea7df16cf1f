//! What a server publishes when it hears of new servers.

use crate::Cx;
use crate::cases::traffic::log_in;
use serde_json::{Value, json};

crate::cases! {
    "server/events_test.go",
    wire new_servers_share_a_greeting => [],
}

async fn new_servers_share_a_greeting(cx: Cx) {
    crate::exercises!("gap_areas", "10.8");
    let config = "cluster { name: C, listen: '127.0.0.1:-1' }
        accounts { S { users: [{user: s, password: s}] } }
        system_account: S";
    let server = cx.server(config).await;
    let varz = server.varz().await;
    let mut lines = format!("SUB $SYS.SERVER.{}.STATSZ 1\r\n", varz["server_id"].as_str().unwrap());
    for n in 0..50 {
        let id = format!("N{n}");
        let event = json!({"server": {"id": id, "name": id, "seq": 1}}).to_string();
        lines.push_str(&format!("PUB $SYS.SERVER.{id}.STATSZ {}\r\n{event}\r\n", event.len()));
    }
    let mut system = log_in(server.addr(), "s").await;
    system.send(lines).await;
    for _ in 0..20 {
        let event: Value = serde_json::from_str(&system.read_msg().await.payload).unwrap();
        if event["statsz"]["active_servers"] == 51 {
            return;
        }
    }
    panic!("the server greets each new server apart");
}
