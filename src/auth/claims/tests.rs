use super::account::{SigningKey, is_revoked};
use super::sources::{Network, left_of_range, time_of_day};
use super::*;
use crate::auth::nkey::{KeyPair, Kind};
use crate::base::Env;
use crate::base::zone::Zone;
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

const NOW: i64 = 1_700_000_000;

fn pair(kind: Kind) -> KeyPair {
    KeyPair::create(&Env::simulated(7), kind)
}

/// Signs a version 2 JWT.
fn sign(signer: &KeyPair, mut claims: Value) -> String {
    claims["iss"] = json!(signer.public().to_string());
    let part = |value: &Value| BASE64URL_NOPAD.encode(value.to_string().as_bytes());
    let head = part(&json!({"typ": "JWT", "alg": "ed25519-nkey"}));
    let signed = format!("{head}.{}", part(&claims));
    let signature = BASE64URL_NOPAD.encode(&signer.sign(signed.as_bytes()));
    format!("{signed}.{signature}")
}

/// Signs a version 1 JWT, whose signature does not cover the header.
fn sign_first(signer: &KeyPair, mut claims: Value) -> String {
    claims["iss"] = json!(signer.public().to_string());
    let part = |value: &Value| BASE64URL_NOPAD.encode(value.to_string().as_bytes());
    let head = part(&json!({"typ": "jwt", "alg": "ed25519"}));
    let claims = part(&claims);
    let signature = BASE64URL_NOPAD.encode(&signer.sign(claims.as_bytes()));
    format!("{head}.{claims}.{signature}")
}

fn user(signer: &KeyPair, nats: Value) -> Result<Claims<User>, ClaimsError> {
    let mut nats = nats;
    nats["type"] = json!("user");
    nats["version"] = json!(2);
    decode(&sign(signer, json!({"sub": "U", "name": "joe", "nats": nats})))
}

fn account(nats: Value) -> Claims<Account> {
    let mut nats = nats;
    nats["type"] = json!("account");
    nats["version"] = json!(2);
    let (operator, own) = (pair(Kind::Operator), pair(Kind::Account).public().to_string());
    decode(&sign(&operator, json!({"sub": own, "name": "Acme", "nats": nats}))).unwrap()
}

#[tokio::test]
async fn only_the_issuer_can_sign() {
    let signer = pair(Kind::Account);
    let token = sign(&signer, json!({"sub": "U", "nats": {"type": "user", "version": 2}}));
    assert_eq!(decode::<User>(&token).unwrap().issuer, signer.public().to_string());
    // Files and web servers may add a line break.
    assert!(decode::<User>(&format!("{token}\n")).is_ok());
    assert_eq!(decode::<Account>(&token), Err(ClaimsError::Other("account")));
    let (signed, signature) = token.rsplit_once('.').unwrap();
    let other = BASE64URL_NOPAD.encode(&signer.sign(b"something else"));
    let forged = format!("{signed}.{other}");
    assert_eq!(decode::<User>(&forged), Err(ClaimsError::Signature(2)));
    let (_, claims) = signed.split_once('.').unwrap();
    let header = BASE64URL_NOPAD.encode(br#"{"typ":"JWT","alg":"none"}"#);
    let unsigned = format!("{header}.{claims}.{signature}");
    assert_eq!(decode::<User>(&unsigned), Err(ClaimsError::Algorithm("none".to_owned())));
    assert_eq!(decode::<User>("a.b"), Err(ClaimsError::Chunks));
    let by_operator = user(&pair(Kind::Operator), json!({}));
    assert_eq!(by_operator, Err(ClaimsError::Signer("account".to_owned())));
    let newer = sign(&signer, json!({"nats": {"type": "user", "version": 3}}));
    assert_eq!(decode::<User>(&newer), Err(ClaimsError::Newer));
}

#[tokio::test]
async fn the_first_version_has_its_fields_elsewhere() {
    let signer = pair(Kind::Account);
    let nats = json!({"pub": {"allow": ["a"]}, "src": "10.0.0.0/8, 1.2.3.4/32"});
    let claims = json!({"type": "user", "tags": ["x"], "issuer_account": "A", "nats": nats});
    let user = decode::<User>(&sign_first(&signer, claims)).unwrap();
    assert_eq!((user.account(), &user.body.tags[..]), ("A", &["x".to_owned()][..]));
    assert_eq!((user.body.limits.subs, user.body.limits.src.len()), (Some(-1), 2));
    let claims = json!({"type": "activation", "nats": {"subject": "s", "type": "service"}});
    let activation = decode::<Activation>(&sign_first(&signer, claims)).unwrap();
    assert_eq!(activation.body.kind, account::Sharing::Service);
}

#[tokio::test]
async fn templates() {
    let signer = pair(Kind::Account);
    let account = account(json!({"tags": ["region:eu", "region:us"]}));
    let user = user(&signer, json!({"tags": ["team:a", "team:b", "level:1"]})).unwrap();
    let expand = |allow: &[&str], deny: &[&str]| {
        let mut limits = user::Limits::default();
        limits.publish.allow = Some(allow.iter().map(|s| (*s).to_owned()).collect());
        limits.publish.deny = deny.iter().map(|s| (*s).to_owned()).collect();
        let limits = template::apply(&limits, &user, &account)?;
        Ok::<_, template::TemplateError>((limits.publish.allow.unwrap(), limits.publish.deny))
    };
    let allowed = |allow: &str| expand(&[allow], &[]).unwrap().0;
    assert_eq!(allowed("plain.>"), ["plain.>"]);
    assert_eq!(allowed("{{name()}}.{{ SUBJECT() }}.{{account-name()}}"), ["joe.U.Acme"]);
    assert_eq!(allowed("{{tag(team)}}.{{account-tag(region)}}"), ["a.eu", "a.us", "b.eu", "b.us"]);
    // The allow list expands to nothing, which would allow everything, so `>` is denied.
    assert_eq!(expand(&["{{tag(none)}}"], &["x"]).unwrap(), (vec![], vec!["x".into(), ">".into()]));
    assert_eq!(expand(&["{{tag(none)}}", "y"], &[]).unwrap(), (vec!["y".into()], vec![]));
    assert!(expand(&[], &["{{tag(none)}}"]).is_err(), "a denial that would get lost");
    assert!(expand(&["{{other()}}"], &[]).is_err());
    let many = "{{tag(team)}}.".repeat(13) + "x";
    assert_eq!(expand(&[&many], &[]), Err(template::TemplateError::TooMany));
}

#[tokio::test]
async fn scoped_keys_demand_users_without_limits() {
    let key = pair(Kind::Account).public().to_string();
    let scope = json!({"kind": "user_scope", "key": key, "template": {"subs": 5, "resp": null}});
    let account = account(json!({"signing_keys": ["plain", scope]}));
    let found = account.signing_key(&key, false);
    // The account's own key comes first.
    assert_eq!(found, Some(SigningKey { key: key.clone(), template: None }));
    let template = account.signing_key(&key, true).unwrap().template.unwrap();
    assert_eq!((template.subs, template.payload), (Some(5), Some(-1)));
    assert!(account.signing_key("plain", true).is_some());
    assert!(account.signing_key("other", false).is_none());
    let signer = pair(Kind::Account);
    assert!(user(&signer, json!({"issuer_account": "A"})).unwrap().body.limits.is_empty());
    for nats in
        [json!({"subs": -1}), json!({"pub": {"allow": ["a"]}}), json!({"bearer_token": true})]
    {
        assert!(!user(&signer, nats).unwrap().body.limits.is_empty());
    }
}

#[tokio::test]
async fn issues_of_users() {
    let issues = |nats: Value| {
        let issues = user(&pair(Kind::Account), nats).unwrap().validate(NOW);
        issues.all().map(str::to_owned).collect::<Vec<_>>().join("; ")
    };
    assert_eq!(issues(json!({"src": ["10.0.0.0/8"], "sub": {"allow": ["a q"]}})), "");
    assert_eq!(
        issues(json!({"src": ["10.0.0.0"]})),
        "invalid cidr \"10.0.0.0\" in user src limits"
    );
    let queue = "Permission Subject \"a q\" is not allowed to contain queue";
    assert_eq!(issues(json!({"pub": {"deny": ["a q"]}})), queue);
    assert_eq!(
        issues(json!({"times": [{"start": "25:00:00"}]})),
        "start in time range is invalid \"25:00:00\"; time ranges end must contain an end"
    );
    assert_eq!(issues(json!({"issuer_account": "x"})), "account_id is not an account public key");
}

#[tokio::test]
async fn issues_of_accounts() {
    let unlimited = json!({"imports": -1, "exports": -1, "wildcards": true});
    let issues = |mut nats: Value| {
        if nats["limits"].is_null() {
            nats["limits"] = unlimited.clone();
        }
        let issues = account(nats).validate(NOW);
        issues.errors().map(str::to_owned).collect::<Vec<_>>().join("; ")
    };
    let export = |subject: &str| json!({"subject": subject, "type": "stream"});
    assert_eq!(issues(json!({"exports": [export("a.>"), export("b")]})), "");
    assert_eq!(
        issues(json!({"exports": [export("a.>"), export("a.b")]})),
        "stream export subject \"a.>\" already exports \"a.b\""
    );
    let limits = json!({"imports": -1, "exports": 1});
    assert_eq!(
        issues(json!({"limits": limits, "exports": [export("a.*")]})),
        "the account contains wildcard exports that are not allowed by the operator"
    );
    let import = |local: &str| json!({"subject": "a.*.b.*", "account": "A", "type": "service", "local_subject": local});
    assert_eq!(issues(json!({"imports": [import("x.$2.$1")]})), "");
    assert_eq!(
        issues(json!({"imports": [import("x.$1")]})),
        "subject does not contain enough * or reference wildcards $[0-9]"
    );
    assert_eq!(
        issues(
            json!({"mappings": {"a": [{"subject": "b", "weight": 60}, {"subject": "c", "weight": 60}]}})
        ),
        "Mapping \"a\" exceeds 100% among all of it's weighted to mappings"
    );
    assert_eq!(issues(json!({"cluster_traffic": "x"})), "unknown cluster traffic option: \"x\"");
}

#[test]
fn revocations_cover_what_was_issued_before() {
    let one = [("U".to_owned(), 10)].into();
    assert!(is_revoked(&one, "U", 10) && !is_revoked(&one, "U", 11) && !is_revoked(&one, "V", 1));
    let all = [("*".to_owned(), 10), ("U".to_owned(), 5)].into();
    assert!(is_revoked(&all, "U", 8) && is_revoked(&all, "V", 10) && !is_revoked(&all, "V", 11));
}

#[test]
fn networks_of_both_kinds() {
    let is_in =
        |network: &str, ip: &str| Network::parse(network).unwrap().contains(ip.parse().unwrap());
    assert!(is_in("10.1.0.0/16", "10.1.255.1") && !is_in("10.1.0.0/16", "10.2.0.1"));
    assert!(is_in("0.0.0.0/0", "1.2.3.4") && is_in("1.2.3.4/32", "::ffff:1.2.3.4"));
    assert!(is_in("fd00::/8", "fd12::1") && !is_in("fd00::/8", "fe80::1"));
    assert!(!is_in("::/0", "1.2.3.4"), "other addresses");
    for wrong in ["10.0.0.1", "10.0.0.1/33", "10.0.0.1/", "10.0.0.1/+8", "x/8", "::/129"] {
        assert_eq!(Network::parse(wrong), None, "{wrong}");
    }
}

#[tokio::test]
async fn ranges_of_the_day() {
    let hour = 3600;
    // 2023-11-14, 22:13:20 UTC.
    let now = Zone::utc().civil(NOW * 1_000_000_000);
    let left = |start: &str, end: &str| {
        let left = left_of_range(time_of_day(start).unwrap(), time_of_day(end).unwrap(), &now);
        left.map(|ns| ns / 1_000_000_000)
    };
    assert_eq!(left("22:00:00", "23:13:20"), Some(hour));
    assert_eq!(left("22:00:00", "06:13:20"), Some(8 * hour));
    assert_eq!(left("23:00:00", "22:14:20"), Some(60), "after midnight");
    assert_eq!((left("8:00:00", "17:00:00"), left("22:13:20", "23:00:00")), (None, None));
    for wrong in ["24:00:00", "12:60:00", "12:00", "12:0:00", "+1:00:00", ""] {
        assert_eq!(time_of_day(wrong), None, "{wrong}");
    }
}

#[test]
fn versions_that_an_operator_accepts() {
    let check = |wanted: &str| {
        let mut claims = Claims::<Operator>::default();
        wanted.clone_into(&mut claims.body.assert_server_version);
        claims.check_version((2, 15, 1)).err().unwrap_or_default()
    };
    for older in ["", "2.15.1", "2.14.9", "1.99.99"] {
        assert_eq!(check(older), "", "{older}");
    }
    assert!(check("2.15.2").ends_with("expected update version 2 > server update version 1"));
    assert!(check("3.0.0").contains("major version 3") && check("2.16.0").contains("minor"));
    assert!(
        check("1.2").contains("form <major>.<minor>.<update>") && check("a.1.1").contains("a to")
    );
}
