//! Sends a single request over TLS.

use super::load::load_client_config;
use super::{TlsOptions, errors};
use crate::base::Env;
use crate::base::limits::WEB_RESPONSE_MAX;
use crate::base::net::Stream;
use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use std::io::{self, Read, Write};

/// Sends `request` and reads until the server closes the connection. Does not check the
/// certificate, so use it only for data that is not secret.
pub async fn ask_anyone(env: &Env, stream: &Stream, request: &[u8]) -> io::Result<Vec<u8>> {
    let options = TlsOptions { insecure: true, ..TlsOptions::default() };
    ask(env, stream, &options, "localhost", request).await
}

/// Sends `request` to the server `host` and reads until it closes the connection.
pub async fn ask(
    env: &Env,
    stream: &Stream,
    options: &TlsOptions,
    host: &str,
    request: &[u8],
) -> io::Result<Vec<u8>> {
    let config = load_client_config(env, options).map_err(io::Error::other)?;
    let refused = |e: rustls::Error| io::Error::new(io::ErrorKind::InvalidData, errors::text(&e));
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut tls = ClientConnection::new(config, name).map_err(refused)?;
    // rustls sends this after the handshake.
    tls.writer().write_all(request)?;
    let (mut response, mut buf) = (Vec::new(), vec![0; 16 << 10]);
    loop {
        let mut out = Vec::new();
        while tls.wants_write() {
            tls.write_tls(&mut out)?;
        }
        stream.write_all(&out).await?;
        let n = stream.read(&mut buf).await?;
        if response.len() > WEB_RESPONSE_MAX {
            return Err(io::Error::other("the response is too long"));
        }
        let mut input = &buf[..n];
        while !input.is_empty() {
            tls.read_tls(&mut input)?;
            let state = tls.process_new_packets().map_err(refused)?;
            let start = response.len();
            response.resize(start + state.plaintext_bytes_to_read(), 0);
            tls.reader().read_exact(&mut response[start..])?;
            if state.peer_has_closed() {
                return Ok(response);
            }
        }
        if n == 0 {
            return Ok(response);
        }
    }
}
