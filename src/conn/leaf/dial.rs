//! Dials a hub, directly or through an HTTP proxy, and performs the WebSocket upgrade.

use super::Leaf;
use crate::base::net::Stream;
use crate::broker::CloseReason;
use crate::broker::websocket::{Carrier, WebsocketSession};
use crate::config::leafnode::RemoteLeaf;
use crate::config::url::Url;
use crate::conn::context::Context;
use crate::tls::session::TlsSession;
use crate::wire::websocket::Framing;
use crate::wire::websocket::handshake::{Negotiated, Opening, head_len};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Longest head of an HTTP response.
const HEAD_MAX: usize = 16 * 1024;

impl Context {
    /// Connects to an address of a hub. Also returns the address of the hub, or of the proxy.
    pub(super) async fn dial(
        &self,
        remote: &RemoteLeaf,
        url: &Url,
        longest: Duration,
    ) -> Result<(Stream, Option<SocketAddr>), String> {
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
        let stream = self.dial_url(url, longest).await?;
        let peer = stream.peer_addr();
        Ok((stream, peer))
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
        let Negotiated { compressed, unmasked } = answer.map_err(|problem| {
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
pub(super) async fn read_head(carrier: Carrier<'_>) -> io::Result<Vec<u8>> {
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

pub(super) async fn write(carrier: Carrier<'_>, mut bytes: &[u8]) -> io::Result<()> {
    loop {
        let (sent, blocked) = carrier.write(bytes)?;
        bytes = &bytes[sent..];
        if !blocked {
            return Ok(());
        }
        carrier.stream.writable().await?;
    }
}
