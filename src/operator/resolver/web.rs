//! Account JWTs from a web server, such as `nats-account-server`.

use super::FetchError;
use crate::auth::claims;
use crate::base::Env;
use crate::base::text::decode_file;
use crate::config::Url;
use crate::tls::TlsOptions;
use crate::web::{self, Request};
use std::time::Duration;

/// The timeout of a look-up.
const TIMEOUT: Duration = Duration::from_millis(1900);

/// A web server with account JWTs.
#[derive(Debug)]
pub struct Web {
    /// The base URL, with a trailing slash; the account's key is appended.
    url: Url,
    tls: TlsOptions,
}

impl Web {
    pub(super) fn new(url: &Url, tls: Option<TlsOptions>) -> Self {
        let mut url = url.clone();
        if !url.rest.ends_with('/') {
            url.rest.push('/');
        }
        Self { url, tls: tls.unwrap_or_default() }
    }

    pub(super) async fn fetch(&self, env: &Env, name: &str) -> Result<String, FetchError> {
        let failed = |problem: String| {
            let url = format!("{}{name}", self.url.without_secrets());
            FetchError::Web { url, problem }
        };
        // As upstream, without a proxy: one that is set for OCSP seldom reaches the account server.
        let request = Request { more_path: name, ..Request::get(&self.url) };
        let asking = web::send(env, &request, &self.tls);
        let response = match env.clock().timeout(TIMEOUT, asking).await {
            Some(response) => response.map_err(|e| failed(e.to_string()))?,
            None => {
                return Err(failed("Client.Timeout exceeded while awaiting headers".to_owned()));
            }
        };
        if !response.is_ok() {
            return Err(failed(response.status.to_string()));
        }
        Ok(claims::in_file(&decode_file(response.body).map_err(|e| failed(e.to_string()))?))
    }
}
