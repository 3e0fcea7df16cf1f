//! HTTP responses.

use super::body::Body;
use super::json;
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Response, StatusCode, header};
use serde::Serialize;
use std::io::Write;

/// The error message for a bad request (status 400).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal(pub String);

/// An endpoint's response.
#[derive(Debug)]
pub struct Reply {
    status: StatusCode,
    headers: Headers,
    location: Option<String>,
    is_gzipped: bool,
    body: Body,
}

/// Headers by name and value.
pub type Headers = &'static [(&'static str, &'static str)];

/// The header of a response that is compressed for clients that accept it.
pub const VARY: (&str, &str) = ("vary", "Accept-Encoding");

const PLAIN: &str = "text/plain; charset=utf-8";
const JSON: Headers = &[("access-control-allow-origin", "*"), ("content-type", "application/json")];
const HTML: Headers = &[("content-type", "text/html; charset=utf-8")];
/// Prometheus selects its parser by this content type.
const METRICS: Headers = &[("content-type", "text/plain; version=0.0.4; charset=utf-8")];
const TEXT: Headers = &[("content-type", PLAIN)];
/// Makes browsers prompt for a password.
const CHALLENGE: Headers = &[
    ("content-type", PLAIN),
    ("www-authenticate", "Basic realm=\"monitoring\", charset=\"UTF-8\""),
];
const NOT_FOUND: Headers = &[("content-type", PLAIN), ("x-content-type-options", "nosniff")];

impl Reply {
    fn new(status: StatusCode, headers: Headers, body: impl Into<Body>) -> Self {
        Self { status, headers, location: None, is_gzipped: false, body: body.into() }
    }

    /// 200 with indented JSON.
    pub fn json(value: &impl Serialize) -> Self {
        Self::new(StatusCode::OK, JSON, json::pretty(value))
    }

    /// Like [`Reply::json`], but browsers do not let pages of other sites read it.
    pub fn same_origin_json(value: &impl Serialize) -> Self {
        let headers: Headers = &[("content-type", "application/json; charset=utf-8")];
        Self::new(StatusCode::OK, headers, json::pretty(value))
    }

    /// Single-line JSON with the given status.
    pub fn json_line(status: StatusCode, value: &impl Serialize) -> Self {
        Self::new(status, JSON, json::compact(value))
    }

    /// 200 with JSON that is encoded already.
    pub fn encoded_json(text: Vec<u8>) -> Self {
        Self::new(StatusCode::OK, JSON, text)
    }

    /// 200 with an HTML page.
    pub fn html(page: String) -> Self {
        Self::new(StatusCode::OK, HTML, page.into_bytes())
    }

    /// 200 in the Prometheus text format.
    pub fn metrics(text: Body) -> Self {
        Self::new(StatusCode::OK, METRICS, text)
    }

    /// A file to download.
    pub fn binary(bytes: Vec<u8>) -> Self {
        Self::new(StatusCode::OK, &[("content-type", "application/octet-stream")], bytes)
    }

    /// 200 with a file of the console.
    pub fn file(headers: Headers, content: &[u8]) -> Self {
        Self::new(StatusCode::OK, headers, content.to_vec())
    }

    /// A sentence.
    pub fn text(status: StatusCode, text: impl Into<Vec<u8>>) -> Self {
        let text: Vec<u8> = text.into();
        Self::new(status, TEXT, text)
    }

    /// 400: the request is malformed.
    pub fn bad_request(text: &str) -> Self {
        Self::text(StatusCode::BAD_REQUEST, text)
    }

    /// 401: the request does not satisfy `http_authorization`.
    pub fn unauthorized() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, CHALLENGE, b"401 Unauthorized\n".to_vec())
    }

    /// 431: the request's headers exceed the size limit.
    pub fn too_large() -> Self {
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        Self::text(status, status.to_string())
    }

    /// 404: no endpoint has the requested path.
    pub fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, NOT_FOUND, b"404 page not found\n".to_vec())
    }

    /// 307 to `location`, with an HTML body if `page` is set.
    pub fn redirect(location: &str, page: bool) -> Self {
        let status = StatusCode::TEMPORARY_REDIRECT;
        let mut reply = match page {
            true => {
                let shown = escape_html(location);
                let page = format!("<a href=\"{shown}\">Temporary Redirect</a>.\n\n");
                Self::new(status, HTML, page.into_bytes())
            }
            false => Self::new(status, &[], Vec::<u8>::new()),
        };
        reply.location = Some(location.to_owned());
        reply
    }

    /// Compresses a response that has [`VARY`], if the request's headers accept gzip.
    pub fn encoded_for(self, request: &HeaderMap) -> Self {
        let values = request.get_all(header::ACCEPT_ENCODING).iter();
        let mut codings = values.flat_map(|value| value.to_str().unwrap_or_default().split(','));
        if !self.headers.contains(&VARY) || !codings.any(|coding| coding.trim() == "gzip") {
            return self;
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        let gzipped = encoder.write_all(&self.body.into_bytes()).and_then(|()| encoder.finish());
        Self { body: gzipped.expect("writing into memory").into(), is_gzipped: true, ..self }
    }

    pub fn into_body(self) -> Vec<u8> {
        self.body.into_bytes()
    }

    /// Builds the HTTP response, with `date` as its `Date` header.
    pub fn into_response(self, date: &str) -> Response<Body> {
        let mut response = Response::new(self.body);
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        for (name, value) in self.headers {
            headers.insert(*name, HeaderValue::from_static(value));
        }
        let values = [
            (header::DATE, Some(date)),
            (header::LOCATION, self.location.as_deref()),
            (header::CONTENT_ENCODING, self.is_gzipped.then_some("gzip")),
        ];
        for (name, value) in values {
            if let Some(Ok(value)) = value.map(HeaderValue::from_str) {
                headers.insert(name, value);
            }
        }
        response
    }
}

impl From<Refusal> for Reply {
    fn from(refusal: Refusal) -> Self {
        Self::text(StatusCode::BAD_REQUEST, refusal.0)
    }
}

fn escape_html(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&#34;"),
            '\'' => out.push_str("&#39;"),
            c => out.push(c),
        }
    }
    out
}
