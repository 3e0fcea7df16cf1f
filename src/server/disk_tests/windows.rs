//! Tests whole servers on disks with Windows' rules for names.

use super::*;
use crate::config::{Command, parse_args};

/// Names that a subject can have as a token, with what the refusal says about each.
const NAMES: [(&str, &str); 9] = [
    ("C:x", "':'"),
    ("a?", "'?'"),
    ("a|b", "'|'"),
    ("a<b", "'<'"),
    ("a\"b", "'\"'"),
    ("a\x01b", "'\\u{1}'"),
    ("CON", "CON for a device"),
    ("nul", "nul for a device"),
    ("COM1", "COM1 for a device"),
];

#[track_caller]
fn assert_refused(answer: &Value, why: &str) {
    let text = answer["error"]["description"].as_str().unwrap_or_default();
    assert!(text.contains("Windows") && text.contains(why), "{why}: {answer}");
}

/// Tries each name for a stream, a restore and a consumer. Those in memory need no folder.
async fn try_names(node: &Node, replicas: usize) {
    assert!(node.stream("S", json!({"num_replicas": replicas})).await);
    for (name, why) in NAMES {
        let config = json!({"name": name, "num_replicas": replicas, "subjects": ["x"]});
        assert_refused(&node.api(&format!("STREAM.CREATE.{name}"), &config).await, why);
        node.pass(3_000).await;
        let restore = json!({"config": config, "state": {}});
        assert_refused(&node.api(&format!("STREAM.RESTORE.{name}"), &restore).await, why);
        let config = json!({"durable_name": name, "ack_policy": "explicit"});
        let request = json!({"stream_name": "S", "config": config});
        assert_refused(&node.api(&format!("CONSUMER.CREATE.S.{name}"), &request).await, why);
        node.pass(3_000).await;
        assert!(node.consumer("S", name, json!({"mem_storage": true})).await);
        let config = json!({"storage": "memory", "num_replicas": replicas, "subjects": ["x"]});
        assert!(node.stream(name, config).await && node.consumer(name, name, json!({})).await);
        for deletion in [format!("CONSUMER.DELETE.S.{name}"), format!("STREAM.DELETE.{name}")] {
            assert_eq!(node.api(&deletion, &Value::Null).await["success"], true);
            assert!(node.api(&deletion, &Value::Null).await["error"].is_object());
        }
    }
    assert!(node.api("STREAM.DELETE.a\\b", &Value::Null).await["error"].is_object());
}

#[tokio::test(start_paused = true)]
async fn a_single_server_refuses_names_that_windows_forbids() {
    let fs = CrashFs::windows();
    let node = [Node::single(fs.clone()).await];
    try_names(&node[0], 1).await;
    try_other_case(&node, PAIRS[0]).await;
    node[0].server.shutdown().await;
    assert_eq!(fs.forbidden_paths(), [""; 0].map(Path::new));
}

#[tokio::test(start_paused = true)]
async fn names_from_the_meta_log_are_refused_too() {
    let disks = [CrashFs::windows(), CrashFs::windows()];
    let nodes = cluster(disks.clone().map(|fs| Arc::new(fs) as _)).await;
    try_names(&nodes[0], 2).await;
    for (node, fs) in nodes.iter().zip(disks) {
        node.server.shutdown().await;
        assert_eq!(fs.forbidden_paths(), [""; 0].map(Path::new));
    }
}

#[tokio::test(start_paused = true)]
async fn other_systems_take_these_names() {
    let node = Node::single(CrashFs::default()).await;
    for (name, _) in NAMES {
        assert!(node.stream(name, json!({})).await && node.consumer(name, name, json!({})).await);
        let folder = Path::new(STREAMS).join(name).join("obs").join(name);
        assert!(node.env.fs().metadata(&folder).is_ok());
    }
    node.server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_account_whose_name_windows_forbids_gets_no_folder() {
    let more = [("..\\x", "'\\\\'"), ("a>*", "'>'"), ("a.", "its end"), ("a /b", "its end")];
    for fs in [CrashFs::windows(), CrashFs::default()] {
        let node = Node::single(fs.clone()).await;
        let jetstream = node.server.0.jetstream.load_full().unwrap();
        let check = |name| jetstream.check_account_limits(name, &Default::default(), 0, false);
        for (name, why) in NAMES.into_iter().chain(more).chain([("a/aux.b", "aux for a device")]) {
            match fs.has_windows_names() {
                true => assert_refused(&json!({"error": check(name).unwrap_err()}), why),
                false => check(name).unwrap(),
            }
        }
        check("a.b/c d").unwrap();
        node.server.shutdown().await;
        assert_eq!(fs.forbidden_paths(), [""; 0].map(Path::new));
    }
}

#[tokio::test(start_paused = true)]
async fn a_system_account_whose_name_windows_forbids_keeps_a_cluster_from_starting() {
    let fs = CrashFs::windows();
    let env = Env::simulated_on(7, Arc::new(fs.clone()));
    let config = format!(
        "{SINGLE}, server_name: n, accounts {{ \"C:x\" {{}} }}, system_account: \"C:x\"\n\
         cluster {{ name: C, listen: 2001, routes: [\"nats://127.0.0.1:2002\"] }}"
    );
    env.fs().write(Path::new("/conf"), config.as_bytes(), 0).unwrap();
    let parsed = parse_args(&env, &["-c".to_owned(), "/conf".to_owned()]);
    let Ok(Command::Run { options, .. }) = parsed else { panic!("not a command to run") };
    let refusal = Box::pin(Server::start_in(env, *options)).await.err().unwrap().to_string();
    assert!(refusal.contains("\"C:x\"") && refusal.contains("Windows"), "{refusal}");
    assert_eq!(fs.forbidden_paths(), [""; 0].map(Path::new));
}

#[tokio::test(start_paused = true)]
async fn the_check_of_a_configuration_refuses_those_accounts_too() {
    for (other, why) in [("a:b", "Windows"), ("FOO", "differs only in case")] {
        for fs in [CrashFs::windows(), CrashFs::default()] {
            let env = Env::simulated_on(7, Arc::new(fs.clone()));
            let config = format!(
                "{SINGLE}, accounts {{ foo {{ jetstream: on }}, '{other}' {{ jetstream: on }} }}"
            );
            env.fs().write(Path::new("/conf"), config.as_bytes(), 0).unwrap();
            let parsed = parse_args(&env, &["-c".to_owned(), "/conf".to_owned()]);
            let Ok(Command::Run { options, .. }) = parsed else { panic!("not a command to run") };
            let checked = crate::server::check::check(&env, *options);
            let is_refused = checked.is_err_and(|e| e.to_string().contains(why));
            assert_eq!(is_refused, fs.has_windows_names(), "{other}");
        }
    }
}
