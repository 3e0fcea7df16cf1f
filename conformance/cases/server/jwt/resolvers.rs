//! Where account JWTs come from, and how tools change them.

use crate::Cx;
use crate::cases::jwt::{Account, Operator, Realm, Signer, now};
use crate::kit::in_time;
use nats_server::auth::nkey::Kind;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

crate::cases! {
    "server/jwt_test.go",
    wire accounts_from_the_web => ["TestJWTAccountURLResolver", "TestJWTAccountURLResolverReturnDifferentOperator", "TestJWTAccountURLResolverNoFetchOnReload"],
    wire a_slow_web_server => ["TestJWTAccountURLResolverTimeout"],
    wire a_directory_needs_the_system_account => ["TestJWTNoSystemAccountButNatsResolver"],
    wire an_account_that_nobody_has => ["TestJWTAccountFetchTimeout"],
    wire listed_and_deleted => ["TestJWTAccountOps"],
    wire requests_may_have_headers => ["TestJWTClaimsUpdateWithHeaders"],
    wire the_first_system_user => [],
    wire all_jwts_at_once => [],
    better only_for_its_operators => "foreign-accounts",
}

/// A web server that has these accounts under `/jwt/`, and the paths that were asked for.
pub(in super::super) async fn web(
    accounts: &[&Account],
    delay: Duration,
) -> (String, Arc<Mutex<Vec<String>>>) {
    serve(accounts, delay, Vec::new()).await
}

/// [`web`] that does not find these accounts at the first request; its URL.
pub(super) async fn web_with(accounts: &[&Account], missing: Vec<String>) -> String {
    serve(accounts, Duration::ZERO, missing).await.0
}

async fn serve(
    accounts: &[&Account],
    delay: Duration,
    missing: Vec<String>,
) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/jwt/", listener.local_addr().unwrap());
    let accounts: Vec<(String, String)> =
        accounts.iter().map(|account| (account.key(), account.jwt.clone())).collect();
    let asked = Arc::new(Mutex::new(Vec::new()));
    let paths = asked.clone();
    let missing = Arc::new(Mutex::new(missing));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (accounts, paths, missing) = (accounts.clone(), paths.clone(), missing.clone());
            tokio::spawn(async move {
                let (mut request, mut buf) = (Vec::new(), [0; 4096]);
                while !request.ends_with(b"\r\n\r\n") {
                    match stream.read(&mut buf).await {
                        Ok(n) if n > 0 => request.extend_from_slice(&buf[..n]),
                        _ => return,
                    }
                }
                let request = String::from_utf8_lossy(&request).into_owned();
                let path = request.split(' ').nth(1).unwrap_or_default().to_owned();
                let name = path.trim_start_matches("/jwt/").to_owned();
                paths.lock().unwrap().push(name.clone());
                let was_missing = {
                    let mut missing = missing.lock().unwrap();
                    let before = missing.len();
                    missing.retain(|one| *one != name);
                    missing.len() < before
                };
                let accounts = accounts.iter().filter(|_| !was_missing);
                let found = accounts.clone().find(|(key, _)| *key == name).map(|(_, jwt)| &jwt[..]);
                let (status, body) = match (name.is_empty(), found) {
                    (true, _) => ("200 OK", "ok"),
                    (false, Some(jwt)) => ("200 OK", jwt),
                    (false, None) => ("404 Not Found", ""),
                };
                if !name.is_empty() {
                    tokio::time::sleep(delay).await;
                }
                let len = body.len();
                let head = format!("HTTP/1.1 {status}\r\nContent-Length: {len}\r\n");
                let response = format!("{head}Connection: close\r\n\r\n{body}");
                let _ = stream.write_all(response.as_bytes()).await;
            });
        }
    });
    (url, asked)
}

async fn accounts_from_the_web(cx: Cx) {
    let operator = Operator::new();
    let (account, unknown) = (operator.account(json!({})), operator.account(json!({})));
    let foreign = Operator::new().account(json!({}));
    let (url, asked) = web(&[&account, &foreign], Duration::ZERO).await;
    let config = format!("operator: {}\nresolver: URL(\"{url}\")\n", operator.jwt);
    let server = cx.server(&config).await;
    server.allow_errors("authentication error");
    let user = account.user(json!({}));
    user.connect(&server).await;
    unknown.user(json!({})).refused(&server).await;
    foreign.user(json!({})).refused(&server).await;
    server.reload(&format!("{config}max_payload: 1000\n")).await;
    user.connect(&server).await;
    let times = asked.lock().unwrap().iter().filter(|name| **name == account.key()).count();
    assert_eq!(times, 1, "a known account is not fetched again");
    let nobody = format!("operator: {}\nresolver: URL(\"http://127.0.0.1:1/\")\n", operator.jwt);
    let exit = cx.launch().config(&nobody).run().await;
    assert_eq!(exit.code, Some(1));
    assert!(exit.stderr.contains("could not fetch <\"http://127.0.0.1:1/\">"), "{}", exit.stderr);
}

async fn a_slow_web_server(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let (url, _) = web(&[&account], Duration::from_secs(60)).await;
    let config = format!(
        "operator: {}\nresolver: URL({url})\nauthorization {{ timeout: 10 }}",
        operator.jwt
    );
    let server = cx.server(&config).await;
    server.allow_errors("authentication error");
    let start = Instant::now();
    account.user(json!({})).refused(&server).await;
    assert!(start.elapsed() > Duration::from_secs(1), "{:?}", start.elapsed());
    server.log_line("Account fetch failed: could not fetch").await;
}

async fn a_directory_needs_the_system_account(cx: Cx) {
    for kind in ["full", "cache"] {
        let operator = Operator::new();
        let resolver = format!("resolver: {{ type: {kind}, dir: '{{dir}}/jwt' }}");
        let config = format!("operator: {}\n{resolver}\n", operator.jwt);
        let exit = cx.launch().config(&config).run().await;
        assert_eq!(exit.code, Some(1));
        let text = "the system account needs to be specified in configuration or the operator jwt";
        assert!(exit.stderr.contains(text), "{}", exit.stderr);
    }
}

async fn an_account_that_nobody_has(cx: Cx) {
    for kind in ["full", "cache"] {
        let resolver = format!("type: {kind}, timeout: 100ms");
        let realm = Realm::with(&cx, Operator::new(), &resolver, "").await;
        realm.server.allow_errors("authentication error");
        let start = Instant::now();
        realm.operator.account(json!({})).user(json!({})).refused(&realm.server).await;
        in_time!(start.elapsed() < Duration::from_secs(1), "{:?}", start.elapsed());
    }
}

fn deletion(signer: &Signer, accounts: &[&Account]) -> String {
    let names: Vec<String> = accounts.iter().map(|account| account.key()).collect();
    signer.sign(json!({"sub": signer.key(), "nats": {"accounts": names, "version": 2}}))
}

async fn listed_and_deleted(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.CLAIMS.LIST", "$SYS.REQ.CLAIMS.DELETE");
    let key = Signer::new(Kind::Operator);
    for kind in ["full, allow_delete: true", "cache"] {
        let operator = Operator::with(json!({"nats": {"signing_keys": [key.key()]}}));
        let realm = Realm::with(&cx, operator, &format!("type: {kind}"), "").await;
        let server = &realm.server;
        server.allow_errors("delete accounts request");
        server.allow_errors("authentication error");
        let account = realm.operator.account(json!({}));
        // A cache asks others for it.
        let mut other = realm.admin.connect(server).await;
        let subject = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.LOOKUP", account.key());
        if kind == "cache" {
            other.send(format!("SUB {subject} 1\r\n")).await;
            other.flush().await;
        } else {
            realm.push(&account.jwt).await;
        }
        let user = account.user(json!({}));
        let mut c = user.begin(server).await;
        if kind == "cache" {
            let reply = other.read_msg().await.reply.unwrap();
            let jwt = &account.jwt;
            other.send(format!("PUB {reply} {}\r\n{jwt}\r\n", jwt.len())).await;
        }
        c.flush().await;
        let keys = async || -> Vec<Value> {
            let list = realm.request("$SYS.REQ.CLAIMS.LIST", "").await;
            assert_eq!(list["server"]["id"], server.varz().await["server_id"]);
            list["data"].as_array().unwrap().clone()
        };
        let (own, system) = (json!(account.key()), json!(realm.system.key()));
        assert!(keys().await.contains(&own) && keys().await.contains(&system));
        let delete = async |signer: &Signer, accounts: &[&Account]| {
            realm.request("$SYS.REQ.CLAIMS.DELETE", &deletion(signer, accounts)).await
        };
        let message = delete(&realm.operator.signer, &[]).await["data"]["message"].clone();
        assert_eq!(message, "deleted 0 accounts");
        for (signer, accounts, problem) in [
            (&account.signer, &account, "not trusted"),
            (&key, &realm.system, "not allowed to delete system account"),
        ] {
            let error = delete(signer, &[accounts]).await["error"]["description"].clone();
            assert!(error.as_str().unwrap().ends_with(problem), "{error}");
        }
        for _ in 0..2 {
            let message = delete(&key, &[&account]).await["data"]["message"].clone();
            assert_eq!(message, "deleted 1 accounts");
            assert!(!keys().await.contains(&own) && keys().await.contains(&system));
        }
        c.expect_err("Account Authentication Expired").await;
        c.expect_closed().await;
    }
}

async fn requests_may_have_headers(cx: Cx) {
    let resolver = "type: full, allow_delete: true";
    let realm = Realm::with(&cx, Operator::new(), resolver, "").await;
    let account = realm.operator.account(json!({}));
    let mut c = realm.server.raw().await;
    let mut options = realm.admin.options(&c.info().await);
    options["headers"] = json!(true);
    c.connect(options).await;
    c.send("SUB answer 1\r\n").await;
    let headers = "NATS/1.0\r\nkey: value\r\n\r\n";
    let deletion = deletion(&realm.operator.signer, &[&account]);
    for (subject, jwt) in [("UPDATE", &account.jwt), ("DELETE", &deletion)] {
        let (head, all) = (headers.len(), headers.len() + jwt.len());
        let line = format!("HPUB $SYS.REQ.CLAIMS.{subject} answer {head} {all}");
        c.send(format!("{line}\r\n{headers}{jwt}\r\n")).await;
        let answer: Value = serde_json::from_str(&c.read_msg().await.payload).unwrap();
        assert_eq!(answer["data"]["code"], 200, "{answer}");
    }
}

/// The directory is empty. A user of the system account may connect, and fills it.
async fn the_first_system_user(cx: Cx) {
    crate::exercises!("gap_areas", "9.6");
    let operator = Operator::new();
    let system = operator.account(json!({}));
    let config = format!(
        "operator: {}\nsystem_account: {}\nresolver: {{ type: full, dir: '{{dir}}/jwt' }}",
        operator.jwt,
        system.key(),
    );
    let server = cx.server(&config).await;
    server.log_line("Using bootstrapping system account").await;
    let admin = system.user(json!({}));
    let mut c = admin.connect(&server).await;
    let jwt = &system.jwt;
    c.send(format!("SUB a 1\r\nPUB $SYS.REQ.CLAIMS.UPDATE a {}\r\n{jwt}\r\n", jwt.len())).await;
    assert!(c.read_msg().await.payload.contains("jwt updated"));
    let file = cx.dir().join(format!("jwt/{}.jwt", system.key()));
    assert_eq!(std::fs::read_to_string(file).unwrap(), *jwt);
    admin.connect(&server).await;
}

async fn all_jwts_at_once(cx: Cx) {
    crate::exercises!("gap_areas", "9.6");
    let realm = Realm::start(&cx, "").await;
    let account = realm.operator.account(json!({}));
    realm.push(&account.jwt).await;
    let mut c = realm.admin.connect(&realm.server).await;
    c.send("SUB a 1\r\nPUB $SYS.REQ.CLAIMS.PACK a 0\r\n\r\n").await;
    let mut lines = c.read_msgs(3).await.into_iter().map(|msg| msg.payload).collect::<Vec<_>>();
    assert_eq!(lines.pop().unwrap(), "", "the end");
    for account in [&account, &realm.system] {
        assert!(lines.contains(&format!("{}|{}", account.key(), account.jwt)), "{lines:?}");
    }
    let subject = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.LOOKUP", account.key());
    assert_eq!(realm.ask(&subject, "").await, account.jwt);
    let unknown = Signer::new(Kind::Account).key();
    assert_eq!(realm.ask(&format!("$SYS.REQ.ACCOUNT.{unknown}.CLAIMS.LOOKUP"), "").await, "");
}

/// Upstream stores the JWT, and then refuses its users.
async fn only_for_its_operators(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("not signed by a trusted operator");
    let foreign = Operator::new().account(json!({"iat": now()}));
    let answer = realm.request("$SYS.REQ.CLAIMS.UPDATE", &foreign.jwt).await;
    let file = cx.dir().join(format!("jwt/{}.jwt", foreign.key()));
    assert_eq!(file.exists(), cx.on_upstream(), "{answer}");
    assert_eq!(answer["error"]["code"] == 500, !cx.on_upstream(), "{answer}");
}
