//! An operator, its accounts and their users. Keys follow from numbers, so none has to be kept.

use std::fs;
use std::path::Path;

use data_encoding::BASE64URL_NOPAD;
use nats_server::auth::nkey::{KeyPair, Kind};
use nats_server::base::Env;
use serde_json::{Value, json};

use crate::Result;

/// The number of the system account.
pub const SYSTEM: u64 = u32::MAX as u64;

/// Writes the JWTs of the accounts up to `last` for a full resolver; the configuration.
pub fn configure(folder: &Path, last: u64) -> Result<String> {
    let folder = folder.join("jwt");
    fs::create_dir(&folder).map_err(|e| e.to_string())?;
    for number in (0..=last).chain([SYSTEM]) {
        let file = folder.join(format!("{}.jwt", key(Kind::Account, number).public()));
        fs::write(file, account(number, 0)).map_err(|e| e.to_string())?;
    }
    let operator = key(Kind::Operator, 0);
    let jwt = issue(&operator, &operator, 0, json!({ "type": "operator" }));
    let system = key(Kind::Account, SYSTEM).public();
    let resolver = format!("resolver {{ type: full, dir: {folder:?} }}");
    Ok(format!("operator: '{jwt}'\nsystem_account: {system}\n{resolver}\n"))
}

/// An account's JWT. Each revision allows one more stream.
pub fn account(number: u64, revision: u64) -> String {
    let mut limits = json!({ "subs": -1, "data": -1, "payload": -1, "conn": -1 });
    if number != SYSTEM {
        limits["disk_storage"] = (-1).into();
        limits["consumer"] = (-1).into();
        limits["streams"] = (revision + 1).into();
    }
    let body = json!({ "type": "account", "limits": limits });
    issue(&key(Kind::Operator, 0), &key(Kind::Account, number), revision, body)
}

/// The bearer token of an account's user.
pub fn user(account: u64) -> String {
    let body =
        json!({ "type": "user", "bearer_token": true, "subs": -1, "data": -1, "payload": -1 });
    issue(&key(Kind::Account, account), &key(Kind::User, account), 0, body)
}

fn key(kind: Kind, number: u64) -> KeyPair {
    KeyPair::create(&Env::simulated(number << 8 | kind as u64), kind)
}

fn issue(issuer: &KeyPair, subject: &KeyPair, revision: u64, mut body: Value) -> String {
    body["version"] = 2.into();
    let claims = json!({
        "jti": revision.to_string(), "iat": 1_700_000_000 + revision, "nats": body,
        "iss": issuer.public().to_string(), "sub": subject.public().to_string(),
    });
    let header = json!({ "typ": "JWT", "alg": "ed25519-nkey" });
    let signed = [header, claims].map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes()));
    let signed = signed.join(".");
    format!("{signed}.{}", BASE64URL_NOPAD.encode(&issuer.sign(signed.as_bytes())))
}
