//! A `deny` for a subject covers its dead letters.

use nats_testkit::{Client, Server, eventually, free_port};
use serde_json::{Value, json};

#[test]
fn a_letter_reaches_neither_a_denied_user_nor_the_hub() {
    let port = free_port();
    let hub = Server::start(&format!("leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let leaf = Server::start(&format!(
        r#"jetstream {{ store_dir: "<store>", domain: leaf }}
        leafnodes {{ remotes: [{{url: "nats://127.0.0.1:{port}", deny_exports: ["private.>"]}}] }}
        authorization {{ users: [{{user: a, password: a}}
            {{user: u, password: u, permissions: {{publish: {{deny: "private.>"}}, subscribe: {{deny: "private.>"}}}}}}] }}"#
    ));
    let mut readers =
        [Client::connect(hub.port, &json!({})), leaf.client("u")].map(|mut client| {
            let sid = client.subscribe("$DLQ.>");
            client.flush();
            (client, sid)
        });
    eventually("the hub's interest is known", || {
        leaf.get("/leafz?subs=1").to_string().contains("$DLQ.>").then_some(())
    });
    let mut worker = leaf.client("a");
    worker.api_ok("STREAM.CREATE.DEAD", &json!({"name": "DEAD", "subjects": ["$DLQ.>"]}));
    worker.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": ["private.>", "public"]}));
    let metadata = json!({"ext.dead_letter": "term"});
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "metadata": metadata});
    worker.api_ok("CONSUMER.CREATE.S.C", &json!({"stream_name": "S", "config": config}));
    for subject in ["private.1", "public"] {
        worker.request(subject, "", "");
        let job = worker.request("$JS.API.CONSUMER.MSG.NEXT.S.C", "", "1");
        worker.request(&job.reply, "", "+TERM");
    }
    for (client, sid) in &mut readers {
        assert_eq!(client.next(*sid).subject, "$DLQ.S.C.public");
    }
    // Nor can the user forge a letter, which a replay would publish.
    let [_, (user, _)] = &mut readers;
    user.publish("$DLQ.S.C.private.2", "", "", "");
    user.flush();
    assert_eq!(user.errors.len(), 1);
    assert_eq!(worker.api_ok("STREAM.INFO.DEAD", &Value::Null)["state"]["messages"], 2);
}
