//! A minimal HTTP client for account resolvers and OCSP.

use crate::base::Env;
use crate::base::limits::WEB_RESPONSE_MAX;
use crate::config::Url;
use crate::tls::{self, TlsOptions};
use std::io::{self, ErrorKind};

/// An HTTP request.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// `GET` or `POST`.
    pub method: &'a str,
    /// The target; `http` or `https`.
    pub url: &'a Url,
    /// A suffix to append to the URL's path.
    pub more_path: &'a str,
    /// The body's `Content-Type`; empty if there is no body.
    pub content_type: &'a str,
    /// The body.
    pub body: &'a [u8],
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Status code and reason phrase, such as `200 OK`.
    pub status: String,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// Whether the request succeeded.
    pub fn is_ok(&self) -> bool {
        self.status.split(' ').next() == Some("200")
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let end = memchr::memmem::find(bytes, b"\r\n\r\n")?;
        let head = std::str::from_utf8(&bytes[..end]).ok()?;
        let (version, status) = head.lines().next()?.split_once(' ')?;
        let known = version.starts_with("HTTP/");
        known.then(|| Self { status: status.to_owned(), body: bytes[end + 4..].to_vec() })
    }
}

/// Sends a request and reads the whole response. The caller must apply a timeout.
///
/// # Errors
/// If the server cannot be reached, or its response is not HTTP.
pub async fn send(env: &Env, request: &Request<'_>, tls: &TlsOptions) -> io::Result<Response> {
    let Request { method, url, more_path, content_type, body } = *request;
    let secure = match url.scheme.as_str() {
        "http" => false,
        "https" => true,
        other => return Err(io::Error::other(format!("unsupported protocol scheme {other:?}"))),
    };
    let (host, port) = match url.port() {
        Some(port) => {
            let host = url.host.strip_suffix(port).unwrap_or(&url.host);
            let port = port.parse().map_err(|_| io::Error::from(ErrorKind::InvalidInput))?;
            (host.trim_end_matches(':'), port)
        }
        None => (url.host.as_str(), if secure { 443 } else { 80 }),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    // Use HTTP/1.0 to rule out a chunked response.
    let mut text = format!(
        "{method} {}{more_path} HTTP/1.0\r\nHost: {}\r\n{}Connection: close\r\n",
        url.rest,
        url.host,
        authorization(url),
    );
    if !content_type.is_empty() {
        text.push_str(&format!(
            "Content-Type: {content_type}\r\nContent-Length: {}\r\n",
            body.len()
        ));
    }
    text.push_str("\r\n");
    let text = [text.as_bytes(), body].concat();
    let stream = env.net().connect(host, port).await?;
    let response = if secure {
        tls::ask(env, &stream, tls, host, &text).await?
    } else {
        stream.write_all(&text).await?;
        let (mut response, mut buf) = (Vec::new(), vec![0; 16 * 1024]);
        loop {
            match stream.read(&mut buf).await? {
                0 => break response,
                n => response.extend_from_slice(&buf[..n]),
            }
            if response.len() > WEB_RESPONSE_MAX {
                return Err(io::Error::other("the response is too long"));
            }
        }
    };
    Response::parse(&response).ok_or_else(|| io::Error::other("malformed HTTP response"))
}

/// The Basic `Authorization` header for the URL's credentials; empty if it has none.
fn authorization(url: &Url) -> String {
    let Some(user) = &url.username else { return String::new() };
    let password = url.password.as_deref().unwrap_or_default();
    let credentials = data_encoding::BASE64.encode(format!("{user}:{password}").as_bytes());
    format!("Authorization: Basic {credentials}\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses() {
        let response = Response::parse(b"HTTP/1.1 200 OK\r\nA: b\r\n\r\n\xff\r\n\r\n").unwrap();
        assert!(response.is_ok());
        assert_eq!(response.body, b"\xff\r\n\r\n");
        let missing = Response::parse(b"HTTP/1.0 404 Not Found\r\n\r\n").unwrap();
        assert_eq!((missing.status.as_str(), missing.is_ok()), ("404 Not Found", false));
        for wrong in [&b""[..], b"HTTP/1.1 200 OK\r\n", b"SSH 200 OK\r\n\r\n", b"\xff x\r\n\r\n"] {
            assert_eq!(Response::parse(wrong), None);
        }
    }
}
