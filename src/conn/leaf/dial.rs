//! Dials a hub, directly or through an HTTP proxy, and performs the WebSocket upgrade.

use super::Leaf;
use crate::base::net::Stream;
use crate::broker::CloseReason;
use crate::broker::websocket::{Carrier, WebsocketSession};
use crate::config::leafnode::{LeafProxy, RemoteLeaf};
use crate::config::url::Url;
use crate::conn::context::Context;
use crate::tls::session::TlsSession;
use crate::wire::websocket::Framing;
use crate::wire::websocket::handshake::{Agreed, Opening, Response, head_len};
use data_encoding::BASE64;
use std::io;
use std::time::Duration;

/// Longest head of an HTTP response.
const HEAD_MAX: usize = 16 * 1024;

impl Context {
    /// Connects to an address of a hub.
    pub(super) async fn dial(
        &self,
        remote: &RemoteLeaf,
        url: &Url,
        longest: Duration,
    ) -> Result<Stream, String> {
        let clock = self.hub.env.clock();
        if !remote.proxy.url.is_empty() {
            let longest = match remote.proxy.timeout {
                Duration::ZERO => longest,
                timeout => timeout,
            };
            let tunnel = Box::pin(self.tunnel(&remote.proxy, &url.host));
            let late = || Err("failed to connect to proxy: i/o timeout".to_owned());
            return clock.timeout(longest, tunnel).await.unwrap_or_else(late);
        }
        self.dial_url(url, longest).await
    }

    /// Opens an HTTP CONNECT tunnel to `target`.
    async fn tunnel(&self, proxy: &LeafProxy, target: &str) -> Result<Stream, String> {
        let mut url = Url::parse(&proxy.url)?;
        url.default_port(if url.scheme == "https" { 443 } else { 80 });
        let (host, port) = url.host_and_port().ok_or("failed to connect to proxy: bad address")?;
        let stream = self.hub.env.net().connect(&host, port).await.map_err(|e| {
            format!(
                "failed to connect to proxy: dial tcp {}: {}",
                url.host,
                crate::base::fs::reason(&e)
            )
        })?;
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n");
        if !proxy.username.is_empty() && !proxy.password.is_empty() {
            let user = format!("{}:{}", proxy.username, &*proxy.password);
            let user = BASE64.encode(user.as_bytes());
            request.push_str(&format!("Proxy-Authorization: Basic {user}\r\n"));
        }
        request.push_str("\r\n");
        let sent = stream.write_all(request.as_bytes()).await;
        sent.map_err(|e| format!("failed to write CONNECT request: {e}"))?;
        let head = read_head(Carrier::new(&stream, None)).await;
        let answer = head.map_err(|e| e.to_string()).and_then(|head| Response::parse(&head));
        let answer = answer.map_err(|e| format!("failed to read proxy response: {e}"))?;
        match answer.status {
            200 => Ok(stream),
            status => Err(format!("proxy CONNECT failed: {status} {}", answer.reason)),
        }
    }
}

impl Leaf {
    /// Performs the client side of the WebSocket upgrade.
    pub(super) async fn upgrade(
        &self,
        remote: &RemoteLeaf,
        url: &Url,
        tls: Option<TlsSession>,
    ) -> Result<(), CloseReason> {
        let (env, out) = (&self.ctx.hub.env, &self.endpoint.out);
        let mut key = [0; 16];
        env.entropy(&mut key);
        let opening = Opening {
            host: &url.host,
            path: url.rest.split(['?', '#']).next().unwrap_or_default(),
            key,
            compressed: remote.websocket_compression,
            unmasked: remote.websocket_no_masking,
        };
        let carrier = Carrier::new(out.stream(), tls.as_ref());
        let asking = Box::pin(async {
            write(carrier, opening.encode().as_bytes()).await.map_err(|e| e.to_string())?;
            let head = read_head(carrier).await.map_err(|e| e.to_string())?;
            opening.judge(&head)
        });
        let answer = env.clock().timeout(remote.first_info_timeout, asking).await;
        let answer = answer.unwrap_or_else(|| Err("i/o timeout".to_owned()));
        let Agreed { compressed, unmasked } = answer.map_err(|problem| {
            self.log_error(&format!("Error soliciting websocket connection: {problem}"));
            CloseReason::ReadError
        })?;
        self.log_debug(&format!("Leafnode compression={compressed} masking={}", !unmasked));
        let framing = Framing { compressed, masked: !unmasked, ..Framing::default() };
        let session = WebsocketSession::new(framing, false, env.rng());
        out.set_websocket(&self.endpoint, session, tls);
        Ok(())
    }
}

/// Reads the head of an HTTP response bytewise, so that the hub's INFO after it stays unread.
async fn read_head(carrier: Carrier<'_>) -> io::Result<Vec<u8>> {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while head_len(&head, head.len().saturating_sub(1)).is_none() {
        let n = std::future::poll_fn(|cx| carrier.poll_read(cx, &mut byte)).await?;
        if n == 0 || head.len() >= HEAD_MAX {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
        }
        head.extend_from_slice(&byte[..n]);
    }
    Ok(head)
}

async fn write(carrier: Carrier<'_>, mut bytes: &[u8]) -> io::Result<()> {
    loop {
        let (sent, blocked) = carrier.write(bytes)?;
        bytes = &bytes[sent..];
        if !blocked {
            return Ok(());
        }
        carrier.stream.writable().await?;
    }
}
