//! What monitoring tells over the system account.

use super::super::events::Asker;
use crate::Cx;
use crate::cases::js::Js;
use crate::cases::sites::with_system;
use serde_json::json;

crate::cases! {
    "server/monitor_test.go",
    wire the_server_names_itself => ["TestMonitorServerIDZRequest"],
    wire parts_of_the_server_are_no_clients => [],
}

async fn the_server_names_itself(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.IDZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.IDZ");
    let config = "server_name: TEST22, accounts { $SYS { users = [ { user: admin, pass: s } ] } }";
    let server = cx.server(config).await;
    let mut sys = Asker::user(&server, "admin", "s").await;
    // This request ignores filters.
    for to in ["PING", &sys.server.clone()] {
        let identity =
            sys.ask(&format!("$SYS.REQ.SERVER.{to}.IDZ"), r#"{"server_name":"other"}"#).await;
        assert_eq!(identity["name"], "TEST22");
        assert_eq!(identity["id"], sys.server);
        assert!(sys.server.starts_with('N'));
    }
}

/// Streams, imports and the system account subscribe and answer, but take no connection's place.
async fn parts_of_the_server_are_no_clients(cx: Cx) {
    crate::exercises!("gap_areas", "5.9");
    let accounts = with_system(
        "A { jetstream: enabled, users: [{user: a, password: a}], limits: {max_connections: 2}
        imports: [{service: {account: SYS, subject: '$SYS.DEBUG.SUBSCRIBERS'}}] }",
    );
    let server = cx
        .server(&format!("max_connections: 2, jetstream {{ store_dir: '{{dir}}/js' }}\n{accounts}"))
        .await;
    let mut js = Js::with(&server, json!({"user": "a", "pass": "a"})).await;
    js.create("S", json!({"subjects": ["s"]})).await;
    let mut a = Asker::user(&server, "a", "a").await;
    assert_eq!(a.ask("s", "stored").await["seq"], 1);
    assert_eq!(a.ask("$SYS.DEBUG.SUBSCRIBERS", "s").await, 0);
    assert_eq!(server.subsz("subs=1&acc=A&test=s").await["total"], 1);
    assert_eq!(server.connz("state=all").await["total"], 2);
}
