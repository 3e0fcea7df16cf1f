//! A prefix in an S3 bucket as the target. `rusty_s3` signs each request's URL, and `web` sends it.

use super::credentials::{Source, variable};
use super::{Listed, READ_BYTES, patience};
use crate::backup::Error;
use crate::base::Env;
use crate::base::limits::BACKUP_OBJECT_MAX;
use crate::config::Url;
use crate::config::backup::BackupOptions;
use crate::tls::{ClientTls, TlsOptions};
use crate::web::{self, Request, Response};
use hyper::{Method, StatusCode};
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use std::time::Duration;
use tokio::sync::OnceCell;

/// For how long a signature holds. That also covers a server whose clock is behind.
const SIGNED_FOR: Duration = Duration::from_secs(3600);
/// The pauses before the further tries of a request.
const RETRY_AFTER: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
/// Has a `PUT` refused if the object exists.
const IF_ABSENT: (&str, &str) = ("if-none-match", "*");

pub(in crate::backup) struct S3 {
    client: Client,
    bucket: Bucket,
    /// Empty, or with a slash at its end.
    prefix: String,
    credentials: Source,
}

/// Sends requests, with the certificate authorities that it has read once.
pub(super) struct Client {
    pub env: Env,
    options: TlsOptions,
    tls: OnceCell<ClientTls>,
}

impl Client {
    /// The error has neither the URL's signature nor its token.
    pub async fn send(&self, request: Request<'_>, patience: Duration) -> Result<Response, String> {
        let load = async || ClientTls::load(&self.env, &self.options).map_err(|e| e.to_string());
        let tls = match request.url.scheme == "https" {
            true => Some(self.tls.get_or_try_init(load).await?),
            false => None,
        };
        let request = Request { tls, by_proxy: true, response_max: BACKUP_OBJECT_MAX, ..request };
        let sending = Box::pin(web::send(&self.env, &request, &self.options));
        let response = self.env.clock().timeout(patience, sending).await;
        response.ok_or("no answer in time")?.map_err(|e| e.to_string())
    }
}

/// The code in the body of an error, such as `AccessDenied`. The rest may repeat the credentials.
fn error_code(response: &Response) -> &str {
    let text = str::from_utf8(&response.body).unwrap_or_default();
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
    let is_word =
        |code: &&str| code.len() < 64 && code.chars().all(|it| it.is_ascii_alphanumeric());
    code.map(|(code, _)| code).filter(is_word).unwrap_or_default()
}

/// What an operator is told of a response that is a refusal.
pub(super) fn refusal(response: &Response) -> String {
    let code = error_code(response);
    let hint = match code {
        "PermanentRedirect" | "AuthorizationQueryParametersError" => "; check the region",
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" => {
            "; check the credentials"
        }
        "AccessDenied" => "; check the credentials, their permissions and this server's clock",
        "NoSuchBucket" => "; create the bucket",
        "NotImplemented" => "; the store must support If-None-Match",
        _ => "",
    };
    format!("{} {code}{hint}", response.status).trim_end().to_owned()
}

impl S3 {
    pub(super) fn new(
        env: &Env,
        options: &BackupOptions,
        name: &str,
        prefix: &str,
    ) -> Result<Self, Error> {
        let or_variable = |configured: &str, names: &[&str]| {
            Some(configured.to_owned()).filter(|it| !it.is_empty()).or_else(|| variable(env, names))
        };
        let region = or_variable(&options.region, &["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = or_variable(&options.endpoint, &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
        // Amazon's certificates do not cover the names of buckets that have dots.
        let is_in_path = endpoint.is_some() || name.contains('.');
        let style = if is_in_path { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let credentials = Source::new(env, options, &region);
        let bucket = endpoint
            .parse()
            .ok()
            .and_then(|url| Bucket::new(url, style, name.to_owned(), region).ok());
        let unusable = "the endpoint of S3 must be a URL such as https://s3.example.com";
        let ca_file = or_variable(&options.ca_file, &["AWS_CA_BUNDLE"]).unwrap_or_default();
        let options = TlsOptions { ca_file, ..TlsOptions::default() };
        Ok(Self {
            client: Client { env: env.clone(), options, tls: OnceCell::new() },
            bucket: bucket.ok_or_else(|| Error::Target(unusable.to_owned()))?,
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            credentials,
        })
    }

    fn sign<'a>(&self, action: &impl S3Action<'a>) -> String {
        let now = jiff::Timestamp::from_nanosecond(self.client.env.clock().wall_ns().into());
        action.sign_with_time(SIGNED_FOR, &now.unwrap_or_default()).into()
    }

    fn failed(&self, why: &str) -> Error {
        Error::Target(format!("{}: {why}", self.bucket.base_url()))
    }

    /// Sends a request for the URL that `sign` gives, again if the answer is none or a passing error.
    async fn send(
        &self,
        (method, body): (Method, Option<&[u8]>),
        sign: impl Fn(Option<&Credentials>) -> String,
    ) -> Result<Response, Error> {
        let mut pauses = RETRY_AFTER.into_iter();
        let read_bytes = if method == Method::GET { READ_BYTES } else { 0 };
        loop {
            let credentials = self.credentials.get(&self.client).await.map_err(Error::Target)?;
            let url = Url::parse(&sign(credentials.as_ref()));
            let url = url.map_err(|_| self.failed("the URL of a request is not valid"))?;
            let request = Request {
                method: Some(&method),
                body: body.map(|body| ("application/octet-stream", body)),
                header: body.map(|_| IF_ABSENT),
                ..Request::get(&url)
            };
            let patience = patience(body.map_or(read_bytes, <[u8]>::len));
            // 409 says that another request for the object is under way.
            let why = match self.client.send(request, patience).await {
                Ok(it) if matches!(it.status.as_u16(), 408 | 409 | 429 | 500 | 502..=504) => {
                    refusal(&it)
                }
                Ok(response) => return Ok(response),
                Err(why) => why,
            };
            let Some(pause) = pauses.next() else { return Err(self.failed(&why)) };
            self.client.env.clock().sleep(pause).await;
        }
    }

    pub(super) async fn put(&self, path: &str, content: &[u8]) -> Result<bool, Error> {
        let key = format!("{}{path}", self.prefix);
        let sign = |credentials: Option<&Credentials>| {
            let mut action = self.bucket.put_object(credentials, &key);
            action.headers_mut().insert(IF_ABSENT.0, IF_ABSENT.1);
            self.sign(&action)
        };
        match self.send((Method::PUT, Some(content)), sign).await? {
            response if response.status.is_success() => Ok(true),
            response if response.status == StatusCode::PRECONDITION_FAILED => Ok(false),
            response => Err(self.failed(&format!("cannot write: {}", refusal(&response)))),
        }
    }

    pub(super) async fn get(&self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        let key = format!("{}{path}", self.prefix);
        let sign = |by: Option<&Credentials>| self.sign(&self.bucket.get_object(by, &key));
        match self.send((Method::GET, None), sign).await? {
            response if response.is_ok() => Ok(Some(response.body)),
            response if error_code(&response) == "NoSuchKey" => Ok(None),
            response => Err(self.failed(&format!("cannot read: {}", refusal(&response)))),
        }
    }

    pub(super) async fn delete(&self, path: &str) -> Result<(), Error> {
        let key = format!("{}{path}", self.prefix);
        let sign = |by: Option<&Credentials>| self.sign(&self.bucket.delete_object(by, &key));
        match self.send((Method::DELETE, None), sign).await? {
            response if response.status.is_success() || error_code(&response) == "NoSuchKey" => {
                Ok(())
            }
            response => Err(self.failed(&format!("cannot delete: {}", refusal(&response)))),
        }
    }

    /// `folder` is empty, or ends with a slash.
    pub(super) async fn list(&self, folder: &str) -> Result<Listed, Error> {
        let prefix = format!("{}{folder}", self.prefix);
        let (mut listed, mut token) = (Listed::default(), None::<String>);
        loop {
            let sign = |credentials: Option<&Credentials>| {
                let mut action = self.bucket.list_objects_v2(credentials);
                action.with_prefix(prefix.as_str());
                action.with_delimiter("/");
                token.iter().for_each(|token| action.with_continuation_token(token.as_str()));
                self.sign(&action)
            };
            let response = self.send((Method::GET, None), sign).await?;
            if !response.is_ok() {
                return Err(self.failed(&format!("cannot list: {}", refusal(&response))));
            }
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&response.body)).ok();
            let is_new = |next: &Option<String>| next.is_none() || *next != token;
            let page = page.filter(|page| is_new(&page.next_continuation_token));
            let page = page.ok_or_else(|| self.failed("the answer is no list of objects"))?;
            let name =
                |key: &str| Some(key.strip_prefix(&prefix)?.trim_end_matches('/').to_owned());
            let files = page.contents.iter().map(|it| Some((name(&it.key)?, it.size.unwrap_or(0))));
            listed.files.extend(files.flatten());
            listed.folders.extend(page.common_prefixes.iter().filter_map(|it| name(&it.prefix)));
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(listed);
            }
        }
    }
}
