//! The log says who has deleted, purged or updated a stream or a durable consumer.

use nats_testkit::{ACCOUNTS, JETSTREAM, Server, cluster, eventually};
use serde_json::{Value, json};

#[test]
fn each_change_has_one_line_with_user_account_and_address() {
    let config = format!("{JETSTREAM}{ACCOUNTS}");
    for servers in [vec![Server::start(&config)], cluster(3, &config)] {
        for (server, name) in servers.iter().zip(["S", "T", "U"]) {
            let mut client = server.client("a");
            let stream = json!({"name": name, "num_replicas": servers.len()});
            let consumer = |config: Value| json!({"stream_name": name, "config": config});
            let durable = consumer(json!({"durable_name": "C"}));
            for (api, body) in [
                ("STREAM.CREATE.{}", stream.clone()),
                ("CONSUMER.CREATE.{}.C", durable.clone()),
                ("CONSUMER.CREATE.{}.C", durable),
                (
                    "CONSUMER.CREATE.{}.C",
                    consumer(json!({"durable_name": "C", "description": "new"})),
                ),
                ("CONSUMER.CREATE.{}.E", consumer(json!({"name": "E"}))),
                ("CONSUMER.DELETE.{}.E", Value::Null),
                ("CONSUMER.DELETE.{}.C", Value::Null),
                ("STREAM.UPDATE.{}", stream),
                ("STREAM.PURGE.{}", json!({"filter": "a.b"})),
                ("STREAM.DELETE.{}", Value::Null),
            ] {
                client.api_ok(&api.replace("{}", name), &body);
            }
            assert!(
                client.api(&format!("STREAM.DELETE.{name}"), &Value::Null)["error"].is_object()
            );
            let expected = [
                format!(r#"deletes the consumer "A > {name} > C""#),
                format!(r#"deletes the stream "A > {name}""#),
                format!(r#"purges "a.b" from the stream "A > {name}""#),
                format!(r#"updates the consumer "A > {name} > C""#),
                format!(r#"updates the stream "A > {name}""#),
            ];
            eventually("the logs have these lines, and no others", || {
                let logs = String::from_iter(servers.iter().map(Server::log));
                let who = r#"User "a" of account "A" at "127.0.0.1" "#;
                let lines = logs.lines().filter_map(|line| Some(line.split_once(who)?.1));
                let mut lines =
                    Vec::from_iter(lines.filter(|it| it.contains(&format!("A > {name}"))));
                lines.sort_unstable();
                println!("{lines:?}");
                (lines == expected).then_some(())
            });
        }
    }
}
