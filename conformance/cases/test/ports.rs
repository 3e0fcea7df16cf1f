use crate::Cx;
use crate::kit::tls::Authority;
use crate::kit::{PATIENCE, eventually};
use serde_json::json;

crate::cases! {
    "test/ports_test.go",
    wire a_reload_moves_the_ports_file => ["TestPortsFileReload"],
    wire every_listener_is_named => ["TestPortsFile"],
}

/// The names of the ports files in a folder.
fn ports_files(folder: &std::path::Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned());
    names.filter(|name| name.ends_with(".ports")).collect()
}

async fn a_reload_moves_the_ports_file(cx: Cx) {
    crate::exercises!("config_keys", "top|ports_file_dir");
    let (a, b) = (cx.dir().join("A"), cx.dir().join("B"));
    std::fs::create_dir_all(&a).unwrap();
    std::fs::create_dir_all(&b).unwrap();
    let launch = cx.launch().config("ports_file_dir: '{dir}/A', port: -1").ports_dir(&a);
    let mut server = launch.start().await;
    let name = ports_files(&a).pop().expect("a ports file in A");
    assert!(name.ends_with(&format!("_{}.ports", server.pid())), "{name}");
    server.reload("ports_file_dir: '{dir}/B', port: -1").await;
    eventually(PATIENCE, async || ports_files(&b) == [name.as_str()]).await;
    eventually(PATIENCE, async || ports_files(&a).is_empty()).await;
    server.stop().await;
    assert!(ports_files(&b).is_empty(), "the ports file outlives the server");
}

async fn every_listener_is_named(cx: Cx) {
    let own = Authority::new(cx.dir(), "ca").issue(&["localhost"]);
    let tls = format!("tls {{ cert_file: {:?}, key_file: {:?} }}", own.cert, own.key);
    for (routes, scheme) in [("", "nats"), (&*tls, "tls")] {
        let config = format!(
            "ports_file_dir: '{{dir}}', prof_port: -1\ncluster {{ name: C, listen: '127.0.0.1:-1', {routes} }}\n\
             websocket {{ listen: '127.0.0.1:-1', {tls} }}"
        );
        let mut server = cx.launch().config(&config).ports_dir(cx.dir()).start().await;
        for (name, scheme) in [
            ("nats", "nats"),
            ("monitoring", "http"),
            ("profile", "http"),
            ("cluster", scheme),
            ("websocket", "wss"),
        ] {
            let url = format!("{scheme}://127.0.0.1:{}", server.port_of(name));
            assert_eq!(server.ports()[name], json!([url]));
        }
        server.stop().await;
        assert!(ports_files(cx.dir()).is_empty());
    }
}
