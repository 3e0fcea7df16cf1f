//! Gets a provider's keys: by OpenID Connect Discovery, from a URL or a file, or from Kubernetes.

use crate::auth::tokens::KeySet;
use crate::base::fs::reason;
use crate::base::secret::Secret;
use crate::base::tasks::TaskScope;
use crate::base::text::decode_file;
use crate::base::{Env, json};
use crate::config::Url;
use crate::config::token_issuers::{KeySource, Provider, read_keys};
use crate::tls::TlsOptions;
use crate::web::{self, Request};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

const DISCOVERY: &str = "/.well-known/openid-configuration";
/// Longest time for all requests of a fetch.
const PATIENCE: Duration = Duration::from_secs(10);

/// Refuses a provider that could never be asked.
pub(crate) fn check(provider: &Provider) -> Result<(), String> {
    let url = match &provider.keys {
        KeySource::Discovery => Url::parse(provider.issuer())
            .ok()
            .filter(|url| !url.host.is_empty() && !url.rest.ends_with(DISCOVERY))
            .ok_or(format!(
                "issuer must be an https:// URL without {DISCOVERY}, or have keys_url"
            ))?,
        KeySource::Url(url) | KeySource::Kubernetes { url: Some(url), .. } => url.clone(),
        _ => return Ok(()),
    };
    web::check(&Request { needs_tls: true, ..Request::get(&url) })
        .map_err(|e| format!("{}: {e}", url.without_secrets()))
}

/// The provider's `iss`, and its keys.
pub(crate) async fn fetch(
    env: &Env,
    tasks: &TaskScope,
    provider: &Provider,
) -> Result<(String, KeySet), String> {
    let fetching =
        Box::pin(Asker { env, tasks, tls: provider.tls.clone(), bearer: None }.ask(provider));
    let fetched = env.clock().timeout(PATIENCE, fetching).await;
    fetched.unwrap_or_else(|| Err(format!("no answer within {} seconds", PATIENCE.as_secs())))
}

struct Asker<'a> {
    env: &'a Env,
    tasks: &'a TaskScope,
    tls: TlsOptions,
    /// The `Authorization` header for an API server.
    bearer: Option<Secret>,
}

impl Asker<'_> {
    async fn ask(mut self, provider: &Provider) -> Result<(String, KeySet), String> {
        let mut issuer = provider.issuer().to_owned();
        let url = match &provider.keys {
            KeySource::File(path) => return Ok((issuer, self.read(path, read_keys).await?)),
            KeySource::Url(url) => url.clone(),
            KeySource::Discovery => {
                let found = self.discover(&Url::parse(&issuer)?).await?;
                if found["issuer"] != *issuer {
                    let named = &found["issuer"];
                    return Err(format!("its discovery document names the issuer {named}"));
                }
                Url::parse(text(&found, "jwks_uri")?)?
            }
            KeySource::Kubernetes { url, token_file, ca_file } => {
                let api = url.clone().map_or_else(|| own_api_server(self.env), Ok)?;
                self.bearer = Some(self.read(token_file, read_bearer).await?);
                if self.tls.ca_file.is_empty() {
                    self.tls.ca_file.clone_from(ca_file);
                }
                if issuer.is_empty() {
                    issuer = text(&self.discover(&api).await?, "issuer")?.to_owned();
                }
                // The document's own URL of the keys is often one that pods cannot reach.
                below(&api, "/openid/v1/jwks")
            }
        };
        Ok((issuer, self.get(&url, KeySet::parse).await?))
    }

    async fn discover(&self, base: &Url) -> Result<Value, String> {
        let parse = |body: &[u8]| json::parse(body).map_err(|e| format!("not JSON: {e}"));
        self.get(&below(base, DISCOVERY), parse).await
    }

    async fn get<T>(&self, url: &Url, parse: fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
        let authorization = self.bearer.as_deref();
        let by_proxy = authorization.is_none();
        let request = Request { authorization, by_proxy, needs_tls: true, ..Request::get(url) };
        let parsed = match web::send(self.env, &request, &self.tls).await {
            Ok(response) if response.is_ok() => {
                decode_file(response.body).map_err(|e| e.to_string()).and_then(|body| parse(&body))
            }
            Ok(response) => Err(response.status.to_string()),
            Err(e) => Err(e.to_string()),
        };
        parsed.map_err(|e| format!("{}: {e}", url.without_secrets()))
    }

    async fn read<T: Send + 'static>(
        &self,
        path: &str,
        read: fn(&Env, &str) -> Result<T, String>,
    ) -> Result<T, String> {
        let (env, own) = (self.env.clone(), path.to_owned());
        let read = self.tasks.blocking(move || read(&env, &own)).await;
        read.unwrap_or_else(|| Err(format!("reading {path} panicked")))
    }
}

fn text<'a>(document: &'a Value, field: &str) -> Result<&'a str, String> {
    let text = document[field].as_str().filter(|text| !text.is_empty());
    text.ok_or_else(|| format!("its discovery document lacks {field}"))
}

fn below(base: &Url, path: &str) -> Url {
    Url { rest: format!("{}{path}", base.rest.trim_end_matches('/')), ..base.clone() }
}

fn own_api_server(env: &Env) -> Result<Url, String> {
    let host = env.var("KUBERNETES_SERVICE_HOST");
    let host =
        host.ok_or("KUBERNETES_SERVICE_HOST is not set; outside a pod, give kubernetes a url")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let port = env.var("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".to_owned());
    Url::parse(&format!("https://{host}:{port}"))
}

/// The kubelet replaces this file, so each fetch reads it.
fn read_bearer(env: &Env, path: &str) -> Result<Secret, String> {
    let bytes = env.fs().read(Path::new(path)).and_then(decode_file);
    let bytes = bytes.map_err(|e| format!("{path}: {}", reason(&e)))?;
    Ok(format!("Bearer {}", String::from_utf8_lossy(&bytes).trim()).into())
}
