//! Requests to web servers: account resolvers, identity providers, OCSP responders, S3, the health check. hyper speaks HTTP;
//! this module connects, and follows redirects.

mod proxy;
mod target;

use crate::base::Env;
use crate::base::fs::reason;
use crate::base::limits::{
    COMPATIBLE_VERSION, WEB_HEADERS_MAX, WEB_REDIRECTS_MAX, WEB_RESPONSE_MAX,
};
use crate::config::Url;
use crate::tls::session::TlsSession;
use crate::tls::{ClientTls, TlsOptions, Transport};
use bytes::Bytes;
use flate2::read::GzDecoder;
use http_body_util::{BodyExt, Full};
use hyper::header::{ACCEPT_ENCODING, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_ENCODING, CONTENT_TYPE, HOST, LOCATION};
use hyper::http::request::Builder;
use hyper::{Method, StatusCode};
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::io::{self, Read};
use target::Target;

/// An HTTP request.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The target; `http` or `https`. Its credentials are sent as Basic authentication.
    pub url: &'a Url,
    /// A suffix to append to the URL's path.
    pub more_path: &'a str,
    /// `Content-Type` and body. It makes a `POST` of a `GET`.
    pub body: Option<(&'a str, &'a [u8])>,
    /// The method of a request that is meant for this URL alone, and so follows no redirect.
    pub method: Option<&'a Method>,
    /// A further header.
    pub header: Option<(&'a str, &'a str)>,
    /// What the options of TLS give, if the caller has loaded them for many requests.
    pub tls: Option<&'a ClientTls>,
    /// The `Authorization` header instead of the URL's credentials. No other server gets it.
    pub authorization: Option<&'a str>,
    /// Whether `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY` apply.
    pub by_proxy: bool,
    /// Whether `http` is refused, also after a redirect, except to this machine.
    pub needs_tls: bool,
    /// The most bytes of the response's body.
    pub response_max: usize,
}

impl<'a> Request<'a> {
    /// A `GET` of `url`, without a proxy.
    pub fn get(url: &'a Url) -> Self {
        Self {
            url,
            more_path: "",
            body: None,
            method: None,
            header: None,
            tls: None,
            authorization: None,
            by_proxy: false,
            needs_tls: false,
            response_max: WEB_RESPONSE_MAX,
        }
    }

    fn allows(&self, target: &Target) -> Result<(), WebError> {
        match self.needs_tls && !target.is_secure && !target.is_loopback() {
            true => Err(WebError::Url(format!("{} must be https", target.origin()))),
            false => Ok(()),
        }
    }
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The status; shown as code and reason, such as `200 OK`.
    pub status: StatusCode,
    /// The body.
    pub body: Vec<u8>,
    location: Option<String>,
}

impl Response {
    /// Whether the request succeeded.
    pub fn is_ok(&self) -> bool {
        self.status == StatusCode::OK
    }
}

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    /// The connection failed.
    #[error("{}", reason(.0))]
    Io(#[from] io::Error),
    /// What answers does not speak HTTP.
    #[error("malformed HTTP response: {0}")]
    Malformed(hyper::Error),
    /// The response exceeds the limit.
    #[error("the response is too long")]
    TooLong,
    /// The redirects do not end.
    #[error("stopped after {WEB_REDIRECTS_MAX} redirects")]
    Redirects,
    /// The URL, or that of a redirect, cannot be asked.
    #[error("{0}")]
    Url(String),
    /// The proxy does not connect.
    #[error("proxy {0}: {1}")]
    Proxy(String, String),
}

impl From<hyper::Error> for WebError {
    fn from(e: hyper::Error) -> Self {
        match e.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
            Some(cause) => Self::Io(io::Error::new(cause.kind(), reason(cause))),
            None => Self::Malformed(e),
        }
    }
}

/// Refuses a request that [`send`] could never send.
pub(crate) fn check(request: &Request<'_>) -> Result<(), WebError> {
    request.allows(&Target::new(request.url.clone())?)
}

/// Sends a request, follows redirects, and reads the whole response. The caller must apply a timeout.
///
/// # Errors
/// See [`WebError`].
pub async fn send(
    env: &Env,
    request: &Request<'_>,
    tls: &TlsOptions,
) -> Result<Response, WebError> {
    let url =
        Url { rest: format!("{}{}", request.url.rest, request.more_path), ..request.url.clone() };
    let (mut target, mut request) = (Target::new(url)?, *request);
    for _ in 0..=WEB_REDIRECTS_MAX {
        request.allows(&target)?;
        let response = Box::pin(ask(env, &target, &request, tls)).await?;
        let location = match (response.status.as_u16(), &response.location) {
            _ if request.method.is_some() => return Ok(response),
            (301..=303, Some(location)) => {
                request.body = None;
                location
            }
            (307 | 308, Some(location)) => location,
            _ => return Ok(response),
        };
        let next = target.follow(location)?;
        request.authorization = request.authorization.filter(|_| next.origin() == target.origin());
        target = next;
    }
    Err(WebError::Redirects)
}

/// Sends one request on a connection of its own.
async fn ask(
    env: &Env,
    target: &Target,
    request: &Request<'_>,
    tls: &TlsOptions,
) -> Result<Response, WebError> {
    let proxy = if request.by_proxy { proxy::for_target(env, target)? } else { None };
    let mut head = hyper::Request::get(target.path())
        .header(HOST, target.authority())
        .header(USER_AGENT, format!("nats-server/{COMPATIBLE_VERSION}"))
        // Without this header, the server may choose any coding.
        .header(ACCEPT_ENCODING, "gzip")
        .header(CONNECTION, "close");
    if let Some(value) = request.authorization.map(str::to_owned).or_else(|| target.basic()) {
        head = head.header(AUTHORIZATION, value);
    }
    if let Some((name, value)) = request.header {
        head = head.header(name, value);
    }
    let tls = (tls, request.tls);
    let mut transport = match &proxy {
        None => connect(env, target, tls).await?,
        Some(proxy) => {
            let failed = |e: WebError| WebError::Proxy(proxy.origin(), e.to_string());
            let transport =
                connect(env, proxy, (&TlsOptions::default(), None)).await.map_err(failed)?;
            if target.is_secure {
                let tunnel = tunnel(transport, proxy, target).await.map_err(failed)?;
                secure(env, tunnel, target, tls).await?
            } else {
                head = for_proxy(head, proxy).uri(format!("{}{}", target.origin(), target.path()));
                transport
            }
        }
    };
    let mut body = Bytes::new();
    if let Some((content_type, content)) = request.body {
        head = head.method(Method::POST).header(CONTENT_TYPE, content_type);
        body = Bytes::copy_from_slice(content);
    }
    if let Some(method) = request.method {
        head = head.method(method);
    }
    exchange(&mut transport, head, body, request.response_max).await
}

/// The options of TLS, and what they give if they are loaded.
type Tls<'a> = (&'a TlsOptions, Option<&'a ClientTls>);

async fn connect(env: &Env, target: &Target, tls: Tls<'_>) -> Result<Transport, WebError> {
    let stream = env.net().connect(&target.host, target.port).await?;
    let plain = Transport { stream, tls: None };
    if target.is_secure { secure(env, plain, target, tls).await } else { Ok(plain) }
}

/// Performs the TLS handshake with `target` on a plain connection.
async fn secure(
    env: &Env,
    plain: Transport,
    target: &Target,
    (options, loaded): Tls<'_>,
) -> Result<Transport, WebError> {
    let tls = loaded.cloned().map_or_else(|| ClientTls::load(env, options), Ok);
    let tls = tls.map_err(io::Error::other)?;
    let session = TlsSession::connect(tls, &target.host)?;
    session.handshake(&plain.stream).await.map_err(io::Error::other)?;
    Ok(Transport { tls: Some(session), ..plain })
}

/// Has the proxy connect `transport` to `target`.
async fn tunnel(
    mut transport: Transport,
    proxy: &Target,
    target: &Target,
) -> Result<Transport, WebError> {
    if proxy.is_secure {
        return Err(WebError::Url("HTTPS_PROXY must be an http:// URL".to_owned()));
    }
    let head = hyper::Request::connect(target.address()).header(HOST, target.address());
    let head = for_proxy(head, proxy);
    match exchange(&mut transport, head, Bytes::new(), WEB_RESPONSE_MAX).await?.status {
        status if status.is_success() => Ok(transport),
        status => Err(io::Error::other(status.to_string()).into()),
    }
}

fn for_proxy(head: Builder, proxy: &Target) -> Builder {
    match proxy.basic() {
        Some(value) => head.header(PROXY_AUTHORIZATION, value),
        None => head,
    }
}

/// Writes a request and reads its response.
async fn exchange(
    transport: &mut Transport,
    head: Builder,
    body: Bytes,
    response_max: usize,
) -> Result<Response, WebError> {
    let request = head.body(Full::new(body)).map_err(|e| WebError::Url(e.to_string()))?;
    let mut http = hyper::client::conn::http1::Builder::new();
    // Go's client takes these forms, too.
    http.title_case_headers(true)
        .max_headers(WEB_HEADERS_MAX)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true);
    let (mut sender, connection) = http.handshake(TokioIo::new(transport)).await?;
    let responding = sender.send_request(request);
    let reading = async {
        let (head, mut chunks) = responding.await?.into_parts();
        let location = head.headers.get(LOCATION);
        let location = location.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let mut body = Vec::new();
        while !head.status.is_redirection()
            && let Some(frame) = chunks.frame().await
        {
            body.extend_from_slice(&frame?.into_data().unwrap_or_default());
            if body.len() > response_max {
                return Err(WebError::TooLong);
            }
        }
        let coding = head.headers.get(CONTENT_ENCODING);
        if !body.is_empty() && coding.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"gzip"))
        {
            let packed = std::mem::take(&mut body);
            GzDecoder::new(&packed[..])
                .take((response_max as u64).saturating_add(1))
                .read_to_end(&mut body)?;
            if body.len() > response_max {
                return Err(WebError::TooLong);
            }
        }
        Ok(Response { status: head.status, body, location })
    };
    tokio::select! {
        biased;
        response = reading => response,
        // Unless it fails, the end of the connection leaves `reading` all that it needs.
        Err(e) = async { connection.without_shutdown().await.map(drop) } => Err(e.into()),
    }
}
