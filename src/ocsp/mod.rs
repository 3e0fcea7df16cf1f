//! OCSP: stapling, and revocation checks of peer certificates.
//!
//! ```text
//! staple.rs   staples for the server's own certificates
//! peers.rs    checks of client and leaf node certificates
//! cache.rs    the persistent response cache of those checks
//! servers.rs  checks of route and gateway certificates
//! ```
//!
//! Go: `ocsp.go`, `ocsp_peer.go`, `ocsp_responsecache.go`, `certidp/`.

pub mod cache;
pub mod peers;
mod servers;
pub mod staple;

pub use cache::Stats;
pub use peers::{Invalid, Peers};
pub use servers::ServerStatuses;
pub use staple::{Listener, Staple, StapleError};

use crate::base::Env;
use crate::config::Url;
use crate::tls::TlsOptions;
use crate::web::{self, Request, Response};
use data_encoding::BASE64;
use std::time::Duration;

const NO_RESPONDER: &str = "no available ocsp servers";

/// The HTTP method of an OCSP request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    Get,
    Post,
}

/// Asks each responder in turn, with each of the methods, until one answers.
async fn ask(
    env: &Env,
    responders: &[String],
    question: &[u8],
    methods: &[Method],
    patience: Duration,
) -> Result<Vec<u8>, String> {
    let mut problems = Vec::new();
    for responder in responders {
        for method in methods {
            match ask_one(env, responder, question, *method, patience).await {
                Ok(response) if response.is_ok() => return Ok(response.body),
                Ok(response) => problems.push(format!("{responder}: status {}", response.status)),
                Err(problem) => problems.push(format!("{responder}: {problem}")),
            }
        }
    }
    match problems.is_empty() {
        true => Err(NO_RESPONDER.to_owned()),
        false => Err(format!("exhausted ocsp servers: {}", problems.join("; "))),
    }
}

async fn ask_one(
    env: &Env,
    responder: &str,
    question: &[u8],
    method: Method,
    patience: Duration,
) -> Result<Response, String> {
    let url = Url::parse(responder.trim_end_matches('/'))?;
    // Percent-encode the base64 characters that are reserved in URLs.
    let text = BASE64.encode(question);
    let text = text.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
    let path = format!("/{text}");
    let get = Request { by_proxy: true, ..Request::get(&url) };
    let request = match method {
        Method::Get => Request { more_path: &path, ..get },
        Method::Post => Request { body: Some(("application/ocsp-request", question)), ..get },
    };
    let tls = TlsOptions::default();
    match env.clock().timeout(patience, web::send(env, &request, &tls)).await {
        Some(response) => response.map_err(|e| e.to_string()),
        None => Err("no answer in time".to_owned()),
    }
}
