//! Keys, and the JWTs that they sign.

use data_encoding::BASE64URL_NOPAD;
use nats_server::auth::nkey::{KeyPair, Kind};
use nats_server::base::Env;
use serde_json::{Value, json};

pub struct Key {
    pub public: String,
    pair: KeyPair,
}

impl Key {
    pub fn new(kind: Kind) -> Self {
        let pair = KeyPair::create(&Env::os(), kind);
        Self { public: pair.public().to_string(), pair }
    }

    pub fn seed(&self) -> String {
        self.pair.seed()
    }

    /// Signs these claims as their issuer.
    pub fn sign(&self, mut claims: Value) -> String {
        claims["iss"] = json!(self.public);
        self.sign_text(&claims.to_string())
    }

    /// Signs claims of this `kind` about `subject`. `fields` is the text of further members of
    /// `nats`, which may repeat.
    pub fn issue(&self, kind: &str, subject: &str, fields: &str) -> String {
        let (issuer, comma) = (&self.public, if fields.is_empty() { "" } else { "," });
        let nats = format!(r#"{{"type":"{kind}","version":2{comma}{fields}}}"#);
        self.sign_text(&format!(r#"{{"iat":1,"iss":"{issuer}","sub":"{subject}","nats":{nats}}}"#))
    }

    fn sign_text(&self, claims: &str) -> String {
        let header = BASE64URL_NOPAD.encode(br#"{"typ":"JWT","alg":"ed25519-nkey"}"#);
        let signed = format!("{header}.{}", BASE64URL_NOPAD.encode(claims.as_bytes()));
        format!("{signed}.{}", BASE64URL_NOPAD.encode(&self.pair.sign(signed.as_bytes())))
    }
}

/// The claims in a JWT, unverified.
pub fn claims_of(jwt: &[u8]) -> Value {
    let claims = jwt.split(|byte| *byte == b'.').nth(1).unwrap();
    serde_json::from_slice(&BASE64URL_NOPAD.decode(claims).unwrap()).unwrap()
}

/// The configuration of an operator with one account, which has these `fields` and no limits.
pub fn operator_of(account: &Key, fields: &str) -> String {
    let operator = Key::new(Kind::Operator);
    let own = operator.issue("operator", &operator.public, "");
    let limits = r#""limits":{"subs":-1,"payload":-1,"conn":-1,"leaf":-1}"#;
    let comma = if fields.is_empty() { "" } else { "," };
    let claims = operator.issue("account", &account.public, &format!("{limits}{comma}{fields}"));
    let name = &account.public;
    format!("operator: {own}\nresolver: MEMORY\nresolver_preload {{ {name}: {claims} }}\n")
}
