//! A page in a real browser talks to the server.

use crate::Cx;
use crate::kit::container::Skip;
use crate::kit::{PATIENCE, eventually};
use rustix::process::{Pid, Signal, getuid, kill_process_group};
use serde_json::json;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

crate::cases! {
    "server/websocket_test.go",
    wire a_page_in_chromium => [],
}

/// Publishes the agreed extensions, and echoes requests. A cookie authenticates it.
const PAGE: &str = r#"<!doctype html><script>
const socket = new WebSocket(`ws://127.0.0.1:${location.hash.slice(1)}`);
const publish = (subject, text) => socket.send(`PUB ${subject} ${text.length}\r\n${text}\r\n`);
let input = "";
socket.binaryType = "arraybuffer";
socket.onmessage = ({ data }) => {
  input += new TextDecoder().decode(data);
  for (let end; (end = input.indexOf("\r\n")) >= 0; input = input.slice(end + 2)) {
    const [verb, , , reply, size] = input.slice(0, end).split(" ");
    if (verb === "INFO") {
      socket.send('CONNECT {"verbose":false,"name":"page"}\r\nSUB echo 1\r\n');
      publish("loaded", socket.extensions);
    } else if (verb === "PING") {
      socket.send("PONG\r\n");
    } else if (verb === "MSG") {
      const start = end + 2;
      end = start + Number(size);
      if (input.length < end + 2) return;
      if (start === end) socket.close(1000); else publish(reply, input.slice(start, end));
    }
  }
};
</script>"#;

/// Headless Chromium; all its processes are killed when this is dropped.
struct Browser(Child);

impl Browser {
    /// Skips the case if Chromium is not installed.
    fn open(cx: &Cx, url: &str) -> Self {
        let spawned = Command::new("chromium")
            .args(["--headless", "--disable-gpu", "--no-first-run", "--disable-dev-shm-usage"])
            // It reaches nothing but the case's own ports.
            .args([
                "--disable-background-networking",
                "--disable-component-update",
                "--no-proxy-server",
            ])
            .arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
            // Chromium has no sandbox for root.
            .args(getuid().is_root().then_some("--no-sandbox"))
            .arg(format!("--user-data-dir={}", cx.dir().join("profile").display()))
            .arg(url)
            .envs([("HOME", cx.dir()), ("TMPDIR", cx.dir())])
            .process_group(0)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let skip =
            |error| std::panic::resume_unwind(Box::new(Skip(format!("no chromium: {error}"))));
        Self(spawned.unwrap_or_else(skip))
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

async fn send_page(mut stream: TcpStream) -> std::io::Result<()> {
    let mut lines = BufReader::new(&mut stream).lines();
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let head = "HTTP/1.0 200 OK\r\nContent-Type: text/html\r\nSet-Cookie: login=secret; HttpOnly";
    stream.write_all(format!("{head}\r\n\r\n{PAGE}").as_bytes()).await
}

async fn a_page_in_chromium(cx: Cx) {
    crate::exercises!("gap_areas", "15.1");
    let site = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let origin = format!("http://{}", site.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = site.accept().await {
            tokio::spawn(send_page(stream));
        }
    });
    let config = format!(
        "websocket {{ listen: '127.0.0.1:-1', no_tls: true, compression: true, token_cookie: login\n\
         allowed_origins: ['{origin}'], authorization {{ token: secret, timeout: 30 }} }}"
    );
    let server = cx.server(&config).await;
    let mut client = server.raw_connected().await;
    client.send("SUB loaded 1\r\nSUB answer 2\r\n").await;
    client.flush().await;
    let _browser = Browser::open(&cx, &format!("{origin}/#{}", server.port_of("websocket")));
    let page = async || server.connz("").await["connections"][1].clone();
    eventually(6 * PATIENCE, async || page().await["name"] == "page").await;
    assert_eq!(page().await["type"], json!("websocket"));
    assert!(client.read_msg().await.payload.starts_with("permessage-deflate"));
    // The long one takes many frames, even compressed.
    let long: String = (0..50_000_u64).map(|n| (n * n % 99_991).to_string()).collect();
    for payload in ["short", &long] {
        client.send(format!("PUB echo answer {}\r\n{payload}\r\n", payload.len())).await;
        assert!(client.read_msg().await.payload == payload);
    }
    client.send("PUB echo answer 0\r\n\r\n").await;
    server.closed_for("Client Closed").await;
}
