//! Tunnels to a hub through an HTTP proxy, which may itself need TLS.

use super::dial::{read_head, write};
use crate::base::limits::TLS_TIMEOUT;
use crate::base::net::Stream;
use crate::base::{Env, fs};
use crate::broker::websocket::Carrier;
use crate::config::leafnode::LeafProxy;
use crate::config::url::Url;
use crate::conn::context::Context;
use crate::tls::ClientTls;
use crate::tls::session::TlsSession;
use crate::wire::websocket::handshake::Response;
use data_encoding::BASE64;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// The bytes that are copied at once in each direction.
const PIECE: usize = 64 << 10;
/// The timeout of a write to the proxy. The copy cannot notice meanwhile that the leaf connection
/// has ended.
const WRITE_WITHIN: Duration = Duration::from_secs(60);

impl Context {
    /// Opens an HTTP CONNECT tunnel to `target`. Also returns the proxy's address.
    pub(super) async fn tunnel(
        &self,
        proxy: &LeafProxy,
        target: &str,
    ) -> Result<(Stream, Option<SocketAddr>), String> {
        let mut url = Url::parse(&proxy.url)?;
        let is_secure = url.scheme == "https";
        url.default_port(if is_secure { 443 } else { 80 });
        let (host, port) = url.host_and_port().ok_or("failed to connect to proxy: bad address")?;
        let stream = self.hub.env.net().connect(&host, port).await.map_err(|e| {
            format!("failed to connect to proxy: dial tcp {}: {}", url.host, fs::reason(&e))
        })?;
        let peer = stream.peer_addr();
        if !is_secure {
            ask(Carrier::new(&stream, None), proxy, target).await?;
            return Ok((stream, peer));
        }
        let tls = self.secure(&stream, proxy, &host).await;
        let tls = tls.map_err(|e| format!("proxy TLS handshake failed: {e}"))?;
        ask(Carrier::new(&stream, Some(&tls)), proxy, target).await?;
        // A connection has room for one TLS session, which the hub may need, so a task runs this one.
        let ((outer, inner), env) = (Stream::pair(), self.hub.env.clone());
        self.tasks.spawn_abortable(async move {
            // Dropping `inner` ends the leaf connection, which logs that.
            let _ = copy(&env, Carrier::new(&stream, Some(&tls)), &inner).await;
            tls.close(&stream);
        });
        Ok((outer, peer))
    }

    async fn secure(
        &self,
        stream: &Stream,
        proxy: &LeafProxy,
        host: &str,
    ) -> Result<TlsSession, String> {
        let options = proxy.tls.clone().unwrap_or_default();
        let tls = ClientTls::load(&self.hub.env, &options).map_err(|e| e.to_string())?;
        let session = TlsSession::connect(tls, host).map_err(|e| e.to_string())?;
        let limit = options.timeout.filter(|limit| !limit.is_zero()).unwrap_or(TLS_TIMEOUT);
        self.handshake(&session, stream, limit).await.map(|()| session)
    }
}

/// Asks the proxy to connect to `target`.
async fn ask(carrier: Carrier<'_>, proxy: &LeafProxy, target: &str) -> Result<(), String> {
    let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n");
    if !proxy.username.is_empty() && !proxy.password.is_empty() {
        let user = format!("{}:{}", proxy.username, &*proxy.password);
        let user = BASE64.encode(user.as_bytes());
        request.push_str(&format!("Proxy-Authorization: Basic {user}\r\n"));
    }
    request.push_str("\r\n");
    let sent = write(carrier, request.as_bytes()).await;
    sent.map_err(|e| format!("failed to write CONNECT request: {e}"))?;
    let head = read_head(carrier).await;
    let answer = head.map_err(|e| e.to_string()).and_then(|head| Response::parse(&head));
    let answer = answer.map_err(|e| format!("failed to read proxy response: {e}"))?;
    match answer.status {
        200 => Ok(()),
        status => Err(format!("proxy CONNECT failed: {status} {}", answer.reason)),
    }
}

/// Copies in both directions until one of them ends.
async fn copy(env: &Env, proxy: Carrier<'_>, leaf: &Stream) -> io::Result<()> {
    let outgoing = async {
        let mut buf = vec![0; PIECE];
        while let n @ 1.. = leaf.read(&mut buf).await? {
            let written = env.clock().timeout(WRITE_WITHIN, write(proxy, &buf[..n])).await;
            written.ok_or(io::ErrorKind::TimedOut)??;
        }
        Ok::<_, io::Error>(())
    };
    let incoming = async {
        let mut buf = vec![0; PIECE];
        while let n @ 1.. = std::future::poll_fn(|cx| proxy.poll_read(cx, &mut buf)).await? {
            leaf.write_all(&buf[..n]).await?;
        }
        Ok::<_, io::Error>(())
    };
    tokio::select! {
        biased;
        ended = outgoing => ended,
        ended = incoming => ended,
    }
}
