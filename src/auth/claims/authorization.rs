//! The question whether a client may connect, and its answer (auth callout).

use super::token::{Body, ClaimsError, Document, read};
use crate::auth::nkey::{KeyPair, Kind};
use data_encoding::{BASE32_NOPAD, BASE64, BASE64URL_NOPAD};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha512_256};

/// The server that asks.
#[derive(Debug, Serialize)]
#[allow(missing_docs)]
pub struct Server<'a> {
    pub name: &'a str,
    pub host: &'a str,
    pub id: &'a str,
    pub version: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub cluster: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub tags: &'a [String],
    /// The server's key for encryption, if the question is encrypted.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub xkey: &'a str,
}

/// The connection that the question is about.
#[derive(Debug, Serialize)]
#[allow(missing_docs)]
pub struct Client<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    pub host: &'a str,
    pub id: u64,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub user: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub name: &'a str,
    /// The tags and the name in the claims of a client that shows a JWT.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub tags: &'a [String],
    #[serde(skip_serializing_if = "str::is_empty")]
    pub name_tag: &'a str,
    pub kind: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub r#type: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub mqtt_id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub nonce: &'a str,
}

/// What its CONNECT says, secrets included: the service needs them to decide.
#[derive(Serialize)]
#[allow(missing_docs)]
pub struct Options<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    pub jwt: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub nkey: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub sig: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub auth_token: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub user: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub pass: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub lang: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub version: &'a str,
    pub protocol: i64,
}

/// The client's TLS session.
#[derive(Debug, Serialize)]
pub struct Tls {
    /// `1.2` or `1.3`.
    pub version: String,
    /// Go's name of the cipher suite.
    pub cipher: String,
    /// The client's certificates in PEM, if the server does not verify them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certs: Vec<String>,
    /// The same if it does.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub verified_chains: Vec<Vec<String>>,
}

/// A certificate in PEM.
pub fn to_pem(der: &[u8]) -> String {
    let text = BASE64.encode(der);
    let mut pem = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for (at, character) in text.chars().enumerate() {
        if at > 0 && at % 64 == 0 {
            pem.push('\n');
        }
        pem.push(character);
    }
    pem.push_str("\n-----END CERTIFICATE-----\n");
    pem
}

/// The contents of the question.
#[derive(Serialize)]
#[allow(missing_docs)]
pub struct Request<'a> {
    pub server_id: Server<'a>,
    /// The answer must be about this key, so that it answers no other question.
    pub user_nkey: &'a str,
    pub client_info: Client<'a>,
    pub connect_opts: Options<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_tls: Option<Tls>,
}

impl Request<'_> {
    /// The question as a JWT for the `issuer` of answers, which `server` signs.
    pub fn encode(&self, server: &KeyPair, issuer: &str, now_s: i64, expires_s: i64) -> String {
        #[derive(Serialize)]
        struct Contents<'a> {
            #[serde(flatten)]
            request: &'a Request<'a>,
            r#type: &'static str,
            version: u8,
        }
        #[derive(Serialize)]
        struct Claims<'a> {
            aud: &'static str,
            exp: i64,
            #[serde(skip_serializing_if = "String::is_empty")]
            jti: String,
            iat: i64,
            iss: String,
            sub: &'a str,
            nats: Contents<'a>,
        }
        let mut claims = Claims {
            aud: "nats-authorization-request",
            exp: expires_s,
            jti: String::new(),
            iat: now_s,
            iss: server.public().to_string(),
            sub: issuer,
            nats: Contents { request: self, r#type: "authorization_request", version: 2 },
        };
        let text = |claims: &Claims<'_>| crate::base::json::compact(claims);
        claims.jti = BASE32_NOPAD.encode(&Sha512_256::digest(text(&claims)));
        let head = BASE64URL_NOPAD.encode(br#"{"typ":"JWT","alg":"ed25519-nkey"}"#);
        let signed = format!("{head}.{}", BASE64URL_NOPAD.encode(&text(&claims)));
        let signature = BASE64URL_NOPAD.encode(&server.sign(signed.as_bytes()));
        format!("{signed}.{signature}")
    }
}

/// The contents of the answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Response {
    /// The user's claims, if it may connect.
    pub jwt: String,
    /// Why it may not.
    pub error: String,
    /// The service's account, if a signing key of it signed the answer.
    pub issuer_account: String,
}

impl Body for Response {
    const TYPE: &'static str = "authorization_response";
    const SIGNERS: &'static [Kind] = &[Kind::Account];

    fn read(document: &[u8], _: bool) -> Result<Self, ClaimsError> {
        Ok(read::<Document<Self>>(document)?.nats)
    }
}
