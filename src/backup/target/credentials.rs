//! The credentials for S3: configured ones, those of the environment, or those that STS gives for a web identity
//! token, as in a pod of Kubernetes. No metadata service is asked.

use super::patience;
use super::s3::{Client, refusal};
use crate::base::fs::reason;
use crate::base::{Env, Mono};
use crate::config::Url;
use crate::config::backup::BackupOptions;
use crate::web::Request;
use instant_xml::FromXml;
use rusty_s3::Credentials;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

const STS: &str = "https://sts.amazonaws.com/doc/2011-06-15/";
/// STS gives credentials for an hour, unless it is asked for another time.
const RENEW_AFTER: Duration = Duration::from_secs(30 * 60);

pub(super) enum Source {
    /// Without any, requests are not signed.
    Fixed(Option<Credentials>),
    WebIdentity(WebIdentity),
}

pub(super) struct WebIdentity {
    endpoint: String,
    token_file: String,
    role: String,
    session: String,
    /// With the time at which they were given.
    last: tokio::sync::Mutex<Option<(Credentials, Mono)>>,
}

#[derive(FromXml)]
#[xml(rename = "AssumeRoleWithWebIdentityResponse", ns(STS))]
struct Assumed {
    result: AssumedResult,
}

#[derive(FromXml)]
#[xml(rename = "AssumeRoleWithWebIdentityResult", ns(STS))]
struct AssumedResult {
    credentials: Given,
}

#[derive(FromXml)]
#[xml(rename = "Credentials", rename_all = "PascalCase", ns(STS))]
struct Given {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
}

/// The first of these environment variables that is not empty.
pub(super) fn variable(env: &Env, names: &[&str]) -> Option<String> {
    names.iter().filter_map(|name| env.var(name)).find(|value| !value.is_empty())
}

impl Source {
    pub fn new(env: &Env, options: &BackupOptions, region: &str) -> Self {
        let var = |name| variable(env, &[name]);
        if !options.access_key.is_empty() {
            return Self::Fixed(Some(Credentials::new(&*options.access_key, &*options.secret_key)));
        }
        if let (Some(key), Some(secret)) = (var("AWS_ACCESS_KEY_ID"), var("AWS_SECRET_ACCESS_KEY"))
        {
            return Self::Fixed(Some(match var("AWS_SESSION_TOKEN") {
                Some(token) => Credentials::new_with_token(key, secret, token),
                None => Credentials::new(key, secret),
            }));
        }
        let (Some(token_file), Some(role)) =
            (var("AWS_WEB_IDENTITY_TOKEN_FILE"), var("AWS_ROLE_ARN"))
        else {
            return Self::Fixed(None);
        };
        let endpoint = variable(env, &["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"]);
        Self::WebIdentity(WebIdentity {
            endpoint: endpoint.unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com")),
            token_file,
            role,
            session: var("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "nats-server".to_owned()),
            last: tokio::sync::Mutex::default(),
        })
    }

    pub async fn get(&self, client: &Client) -> Result<Option<Credentials>, String> {
        let identity = match self {
            Self::Fixed(credentials) => return Ok(credentials.clone()),
            Self::WebIdentity(identity) => identity,
        };
        let (mut last, now) = (identity.last.lock().await, client.env.clock().now());
        if last.as_ref().is_none_or(|(_, given)| now.since(*given) >= RENEW_AFTER) {
            let assumed = identity.assume_role(client).await;
            *last = Some((assumed.map_err(|why| format!("STS gives no credentials: {why}"))?, now));
        }
        Ok(last.as_ref().map(|(credentials, _)| credentials.clone()))
    }
}

impl WebIdentity {
    async fn assume_role(&self, client: &Client) -> Result<Credentials, String> {
        let token = client.env.fs().read_to_string(Path::new(&self.token_file));
        let token = token.map_err(|e| format!("{}: {}", self.token_file, reason(&e)))?;
        let mut form = "Action=AssumeRoleWithWebIdentity&Version=2011-06-15".to_owned();
        let fields = [("RoleArn", &*self.role), ("RoleSessionName", &self.session)];
        for (name, value) in fields.into_iter().chain([("WebIdentityToken", token.trim())]) {
            let value = form_urlencoded::byte_serialize(value.as_bytes()).collect::<String>();
            let _ = write!(form, "&{name}={value}");
        }
        let url = Url::parse(&self.endpoint)?;
        let body = Some(("application/x-www-form-urlencoded", form.as_bytes()));
        let request = Request { method: Some(&hyper::Method::POST), body, ..Request::get(&url) };
        let response = client.send(request, patience(0)).await?;
        if !response.is_ok() {
            return Err(refusal(&response));
        }
        let assumed = instant_xml::from_str::<Assumed>(&String::from_utf8_lossy(&response.body));
        let given = assumed.map_err(|_| "its answer has none")?.result.credentials;
        Ok(Credentials::new_with_token(
            given.access_key_id,
            given.secret_access_key,
            given.session_token,
        ))
    }
}
