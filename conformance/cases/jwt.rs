//! Operators, accounts and users with JWTs, signed as `nsc` signs them.
//!
//! ```text
//! let operator = Operator::new();
//! let account = operator.account(json!({}));
//! let server = cx.server(&operator.memory(&[&account])).await;
//! let mut c = account.user(json!({})).connect(&server).await;
//! ```
//!
//! The JSON given is merged into the claims; `nats` in it into their contents.

use data_encoding::{BASE32_NOPAD, BASE64URL_NOPAD};
use nats_server::auth::nkey::{KeyPair, Kind};
use nats_server::base::Env;
use serde_json::{Value, json};
use sha2::{Digest, Sha512_256};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::Cx;
use crate::kit::{Raw, Server};

/// A key pair that signs claims.
#[derive(Clone)]
pub(crate) struct Signer(KeyPair);

impl Signer {
    pub(crate) fn new(kind: Kind) -> Self {
        Self(KeyPair::create(&Env::os(), kind))
    }

    /// The public key.
    pub(crate) fn key(&self) -> String {
        self.0.public().to_string()
    }

    /// The signature of these bytes.
    pub(crate) fn signature(&self, bytes: &[u8]) -> Vec<u8> {
        self.0.sign(bytes).to_vec()
    }

    /// Signs claims, which keep their `iat` if they have one.
    pub(crate) fn sign(&self, mut claims: Value) -> String {
        claims["iss"] = json!(self.key());
        if claims["iat"].is_null() {
            claims["iat"] = json!(now());
        }
        claims["jti"] = json!(BASE32_NOPAD.encode(&Sha512_256::digest(claims.to_string())));
        let part = |value: &Value| BASE64URL_NOPAD.encode(value.to_string().as_bytes());
        let head = part(&json!({"typ": "JWT", "alg": "ed25519-nkey"}));
        let signed = format!("{head}.{}", part(&claims));
        let signature = BASE64URL_NOPAD.encode(&self.0.sign(signed.as_bytes()));
        format!("{signed}.{signature}")
    }
}

/// The current Unix second.
pub(crate) fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs() as i64)
}

fn merge(into: &mut Value, from: &Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (name, value) in from {
                merge(into.entry(name).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from.clone(),
    }
}

/// An operator.
pub(crate) struct Operator {
    pub(crate) signer: Signer,
    pub(crate) jwt: String,
}

impl Operator {
    pub(crate) fn new() -> Self {
        Self::with(json!({}))
    }

    pub(crate) fn with(claims: Value) -> Self {
        let signer = Signer::new(Kind::Operator);
        let mut all = json!({
            "sub": signer.key(), "name": "O", "nats": {"type": "operator", "version": 2},
        });
        merge(&mut all, &claims);
        Self { jwt: signer.sign(all), signer }
    }

    /// A new account, signed by the operator.
    pub(crate) fn account(&self, claims: Value) -> Account {
        let mut account = Account { signer: Signer::new(Kind::Account), jwt: String::new() };
        account.jwt = self.sign(&account, claims);
        account
    }

    /// Other claims of an account.
    pub(crate) fn sign(&self, account: &Account, claims: Value) -> String {
        self.signer.sign(account.claims(claims))
    }

    /// The configuration with a memory resolver that has these accounts.
    pub(crate) fn memory(&self, accounts: &[&Account]) -> String {
        let preload: String =
            accounts.iter().map(|a| format!("  {}: {}\n", a.signer.key(), a.jwt)).collect();
        format!("operator: {}\nresolver: MEMORY\nresolver_preload {{\n{preload}}}\n", self.jwt)
    }
}

/// An account.
#[derive(Clone)]
pub(crate) struct Account {
    pub(crate) signer: Signer,
    pub(crate) jwt: String,
}

impl Account {
    /// The account's key, which is its name.
    pub(crate) fn key(&self) -> String {
        self.signer.key()
    }

    /// The claims of an account without limits.
    pub(crate) fn claims(&self, claims: Value) -> Value {
        let mut all = json!({"sub": self.key(), "name": "A", "nats": {
            "type": "account", "version": 2,
            "limits": {
                "subs": -1, "data": -1, "payload": -1,
                "imports": -1, "exports": -1, "wildcards": true, "conn": -1, "leaf": -1,
            },
        }});
        merge(&mut all, &claims);
        all
    }

    /// Allows `importer` to import this subject, a `stream` or a `service`.
    pub(crate) fn activate(&self, importer: &Account, kind: &str, subject: &str) -> Value {
        self.activate_with(&self.signer, importer, kind, subject, json!({}))
    }

    /// [`Account::activate`] with a signing key and further claims.
    pub(crate) fn activate_with(
        &self,
        signer: &Signer,
        importer: &Account,
        kind: &str,
        subject: &str,
        claims: Value,
    ) -> Value {
        let nats = json!({"type": "activation", "version": 2, "subject": subject, "kind": kind});
        let mut all = json!({"sub": importer.key(), "nats": nats});
        if signer.key() != self.key() {
            all["nats"]["issuer_account"] = json!(self.key());
        }
        merge(&mut all, &claims);
        json!(signer.sign(all))
    }

    /// A new user, signed by the account.
    pub(crate) fn user(&self, claims: Value) -> User {
        let mut all = json!({"nats": {"subs": -1, "data": -1, "payload": -1}});
        merge(&mut all, &claims);
        User::signed_by(&self.signer, all)
    }

    /// A new user, signed by a signing key of the account. It has no limits of its own if the key is
    /// `scoped`.
    pub(crate) fn user_by(&self, signer: &Signer, scoped: bool, claims: Value) -> User {
        let mut all = json!({"nats": {"issuer_account": self.key()}});
        if !scoped {
            merge(&mut all, &json!({"nats": {"subs": -1, "data": -1, "payload": -1}}));
        }
        merge(&mut all, &claims);
        User::signed_by(signer, all)
    }
}

/// A user.
pub(crate) struct User {
    pub(crate) signer: Signer,
    pub(crate) jwt: String,
}

impl User {
    pub(crate) fn signed_by(issuer: &Signer, claims: Value) -> Self {
        let signer = Signer::new(Kind::User);
        let mut all = json!({
            "sub": signer.key(), "name": "U", "nats": {"type": "user", "version": 2},
        });
        merge(&mut all, &claims);
        Self { jwt: issuer.sign(all), signer }
    }

    /// The options of a CONNECT that answers this INFO.
    pub(crate) fn options(&self, info: &Value) -> Value {
        let nonce = info["nonce"].as_str().unwrap_or_default();
        let signature = BASE64URL_NOPAD.encode(&self.signer.0.sign(nonce.as_bytes()));
        json!({"jwt": self.jwt, "sig": signature, "verbose": false, "pedantic": false})
    }

    /// The user's credentials, as files have them.
    pub(crate) fn credentials(&self) -> String {
        let seed = self.signer.0.seed();
        format!(
            "-----BEGIN NATS USER JWT-----\n{}\n------END NATS USER JWT------\n\n\
             -----BEGIN USER NKEY SEED-----\n{seed}\n------END USER NKEY SEED------\n",
            self.jwt
        )
    }

    /// Connects without waiting for the result.
    pub(crate) async fn begin(&self, server: &Server) -> Raw {
        let mut c = server.raw().await;
        let info = c.info().await;
        c.connect(self.options(&info)).await;
        c
    }

    /// Connects; the server must accept that.
    pub(crate) async fn connect(&self, server: &Server) -> Raw {
        let mut c = self.begin(server).await;
        c.flush().await;
        c
    }

    /// Connects; the server must refuse that.
    pub(crate) async fn refused(&self, server: &Server) {
        let mut c = self.begin(server).await;
        c.send("PING\r\n").await;
        c.expect_err("Authorization Violation").await;
        c.expect_closed().await;
    }
}

/// A server with a directory of all account JWTs, and a user of the system account who changes them.
pub(crate) struct Realm {
    pub(crate) operator: Operator,
    pub(crate) system: Account,
    pub(crate) admin: User,
    pub(crate) server: Server,
}

impl Realm {
    /// Starts one; `more` is added to the configuration.
    pub(crate) async fn start(cx: &Cx, more: &str) -> Self {
        Self::with(cx, Operator::new(), "type: full", more).await
    }

    /// With this operator and these options of the resolver.
    pub(crate) async fn with(cx: &Cx, operator: Operator, resolver: &str, more: &str) -> Self {
        let system = operator.account(json!({"name": "SYS"}));
        let config = format!(
            "operator: {}\nsystem_account: {}\nresolver: {{ dir: '{{dir}}/jwt', {resolver} }}\n\
             resolver_preload {{ {}: {} }}\n{more}\n",
            operator.jwt,
            system.key(),
            system.key(),
            system.jwt,
        );
        let server = cx.server(&config).await;
        let admin = system.user(json!({}));
        Self { operator, system, admin, server }
    }

    /// Sends a request of the system account and returns the first answer.
    pub(crate) async fn ask(&self, subject: &str, payload: &str) -> String {
        let mut c = self.admin.connect(&self.server).await;
        c.send(format!("SUB answer 1\r\nPUB {subject} answer {}\r\n{payload}\r\n", payload.len()))
            .await;
        c.read_msg().await.payload
    }

    /// [`Realm::ask`], for an answer in JSON.
    pub(crate) async fn request(&self, subject: &str, payload: &str) -> Value {
        let answer = self.ask(subject, payload).await;
        serde_json::from_str(&answer).unwrap_or_else(|e| panic!("{subject}: {answer:?}: {e}"))
    }

    /// Has the server take over the JWT of an account.
    pub(crate) async fn push(&self, jwt: &str) {
        let answer = self.request("$SYS.REQ.CLAIMS.UPDATE", jwt).await;
        assert_eq!(answer["data"]["code"], 200, "{answer}");
    }

    /// Has the server take over other claims of an account.
    pub(crate) async fn update(&self, account: &Account, claims: Value) {
        self.push(&self.operator.sign(account, claims)).await;
    }
}
