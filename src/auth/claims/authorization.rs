//! Auth callout request and response claims.

use super::token::{Body, ClaimsError, Document, read};
use crate::auth::nkey::{KeyPair, Kind, PublicKey};
use data_encoding::{BASE32_NOPAD, BASE64, BASE64URL_NOPAD};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha512_256};

/// The server that sends the request.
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
    /// The server's public curve key, if the request is encrypted.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub xkey: &'a str,
}

/// The connection to authorize.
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
    /// `tags` and `name_tag` come from the client's JWT, if it presented one.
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

/// The client's CONNECT options, including the secrets that the callout service has to check.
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
    /// The client's certificate chains in PEM, if the server verifies them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub verified_chains: Vec<Vec<String>>,
}

/// Encodes a DER certificate as PEM.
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

/// The body of an authorization request.
#[derive(Serialize)]
#[allow(missing_docs)]
pub struct Request<'a> {
    pub server_id: Server<'a>,
    /// The response's subject must be this key, which prevents replaying it for another request.
    pub user_nkey: &'a str,
    pub client_info: Client<'a>,
    pub connect_opts: Options<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_tls: Option<Tls>,
}

impl Request<'_> {
    /// Encodes the request as a JWT signed by `server`, addressed to the callout's `issuer`.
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

/// The body of an authorization response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Response {
    /// The user JWT, if the client is authorized.
    pub jwt: String,
    /// Why the client was rejected.
    pub error: String,
    /// The callout service's account, if one of its signing keys signed the response.
    pub issuer_account: String,
}

impl super::Claims<Response> {
    /// Why the response is invalid at the Unix second `now_s`, if it is.
    pub fn problem(&self, now_s: i64) -> Option<&'static str> {
        let account = &self.body.issuer_account;
        if self.expires != 0 && self.expires <= now_s {
            Some("claim is expired")
        } else if self.not_before > now_s {
            Some("claim is not yet valid")
        } else if !account.is_empty() && PublicKey::parse_kind(account, Kind::Account).is_err() {
            Some("issuer_account is not an account public key")
        } else {
            None
        }
    }
}

impl Body for Response {
    const TYPE: &'static str = "authorization_response";
    const SIGNERS: &'static [Kind] = &[Kind::Account];

    fn read(document: &[u8], _: bool) -> Result<Self, ClaimsError> {
        Ok(read::<Document<Self>>(document)?.nats)
    }
}
