//! The cases of `server/websocket_test.go`, by topic.

mod browser;
mod codec;
mod compression;
mod credentials;
mod ends;
mod frames;
mod handshake;
mod monitored;
mod options;
mod output;
mod tls;

use crate::Cx;
use crate::kit::Server;

crate::collect! {
    browser,
    codec,
    compression,
    credentials,
    ends,
    frames,
    handshake,
    monitored,
    options,
    output,
    tls,
}

/// A server for WebSocket without TLS; `block` goes into its block, `top` beside that.
async fn server(cx: &Cx, block: &str, top: &str) -> Server {
    cx.server(&config(block, top)).await
}

fn config(block: &str, top: &str) -> String {
    format!("{top}\nwebsocket {{\nlisten: \"127.0.0.1:-1\"\nno_tls: true\n{block}\n}}\n")
}
