//! Monitoring requests with a body.

use crate::Cx;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

crate::cases! {
    "server/monitor_test.go",
    wire the_next_request_is_answered => [],
}

async fn the_next_request_is_answered(cx: Cx) {
    crate::exercises!("config_keys", "top|http");
    let server = cx.server("").await;
    for method in ["GET", "POST"] {
        let mut stream =
            TcpStream::connect(("127.0.0.1", server.port_of("monitoring"))).await.unwrap();
        let requests = format!(
            "{method} /healthz HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n{{\"a\":\"b\"}}\
             GET /healthz?a=> HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(requests.as_bytes()).await.unwrap();
        let mut answers = String::new();
        stream.read_to_string(&mut answers).await.unwrap();
        assert_eq!(answers.matches("HTTP/1.1 200").count(), 2, "{answers}");
    }
}
