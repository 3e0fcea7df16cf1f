//! Users who may only connect through a trusted proxy.

use super::events::Asker;
use crate::Cx;
use crate::cases::jwt::{Operator, Signer};
use crate::cases::peers::{leaf_port, settle};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use data_encoding::BASE64URL_NOPAD;
use nats_server::auth::nkey::Kind;
use serde_json::{Value, json};

crate::cases! {
    "server/auth_test.go",
    wire no_way_past_the_proxy => ["TestAuthProxyRequired"],
    wire keys_of_proxies => ["test/client_auth_test.go::TestProxyKeyVerification"],
}

const REQUIRED: &str = "proxy connection required";

/// Connects with these fields, and with the nonce signed if there is a key.
async fn enters(mut c: Raw, mut fields: Value, key: Option<&Signer>) -> bool {
    let info = c.info().await;
    if let Some(key) = key {
        let signature = key.signature(info["nonce"].as_str().unwrap().as_bytes());
        fields["sig"] = json!(BASE64URL_NOPAD.encode(&signature));
        fields["nkey"] = json!(key.key());
    }
    fields["verbose"] = json!(false);
    c.send(format!("CONNECT {fields}\r\nPING\r\n")).await;
    loop {
        match c.read_line().await.as_str() {
            "PONG" => return true,
            "-ERR 'Authorization Violation'" => return false,
            "PING" => c.send("PONG\r\n").await,
            line => assert!(line.starts_with("INFO ") || line.starts_with("LS+ "), "{line}"),
        }
    }
}

async fn leaf(server: &Server) -> Raw {
    Raw::tcp(([127, 0, 0, 1], leaf_port(server).await).into()).await
}

async fn no_way_past_the_proxy(cx: Cx) {
    let login = |user: &str| json!({"user": user, "pass": "p"});
    let single = "user: one, password: p, proxy_required: true";
    let server = cx.server(&format!("debug: true\nauthorization {{ {single} }}")).await;
    server.allow_errors("authentication error");
    assert!(!enters(server.raw().await, login("one"), None).await);
    server.log_line(REQUIRED).await;
    let (bound, free) = (Signer::new(Kind::User), Signer::new(Kind::User));
    let users = "users: [
        { user: one, password: p }
        { user: two, password: p, proxy_required: true }
        { user: three, password: p, proxy_required: false }";
    let nkeys = format!(
        "{{ nkey: {}, proxy_required: true }}
         {{ nkey: {}, proxy_required: false }} ]",
        bound.key(),
        free.key()
    );
    let accounts = format!(
        "accounts {{ A {{ {users}\n{nkeys} }}, SYS {{ users: [ {{ user: sys, password: p }} ] }} }}\nsystem_account: SYS"
    );
    for config in [format!("authorization {{ {users}\n{nkeys} }}"), accounts] {
        let server = cx.server(&config).await;
        server.allow_errors("authentication error");
        let mut watcher = match config.contains("SYS") {
            true => Some(Asker::user(&server, "sys", "p").await),
            false => None,
        };
        if let Some(watcher) = &mut watcher {
            watcher.listen(&["$SYS.SERVER.*.CLIENT.AUTH.ERR"]).await;
        }
        for (user, admitted) in [("one", true), ("two", false), ("three", true)] {
            assert_eq!(enters(server.raw().await, login(user), None).await, admitted, "{user}");
        }
        for (key, admitted) in [(&bound, false), (&free, true)] {
            assert_eq!(enters(server.raw().await, json!({}), Some(key)).await, admitted);
        }
        if let Some(watcher) = &mut watcher {
            for _ in 0..2 {
                assert_eq!(watcher.event().await.1["reason"], "Proxy Required");
            }
        }
    }
    // Leaf nodes.
    let listen = "listen: '127.0.0.1:-1'";
    for authorization in [single.to_owned(), format!("{users} ]")] {
        let config =
            format!("debug: true\nleafnodes {{ {listen}, authorization {{ {authorization} }} }}");
        let server = cx.server(&config).await;
        server.allow_errors("authentication error");
        let several = authorization.contains("two");
        let bound = if several { "two" } else { "one" };
        assert!(!enters(leaf(&server).await, login(bound), None).await, "{authorization}");
        server.log_line(REQUIRED).await;
        if several {
            assert!(enters(leaf(&server).await, login("three"), None).await);
        }
    }
    let own = format!("nkey: {}, proxy_required: true", bound.key());
    let server = cx
        .server(&format!("debug: true\nleafnodes {{ {listen}, authorization {{ {own} }} }}"))
        .await;
    server.allow_errors("authentication error");
    assert!(!enters(leaf(&server).await, json!({}), Some(&bound)).await);
    server.log_line(REQUIRED).await;
    // Users with JWTs.
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let config = format!("{}\ndebug: true\nleafnodes {{ {listen} }}", operator.memory(&[&account]));
    let server = cx.server(&config).await;
    server.allow_errors("authentication error");
    let user = account.user(json!({"nats": {"proxy_required": true}}));
    user.refused(&server).await;
    let mut other = leaf(&server).await;
    let options = user.options(&other.info().await);
    other.connect(options).await;
    other.expect_err("Authorization Violation").await;
    server.log_line(REQUIRED).await;
}

/// Connects with a proxy's signature, behind `damage`. Returns the connection if it is admitted.
async fn through(mut c: Raw, proxy: &Signer, damage: &str) -> Option<Raw> {
    let signature = proxy.signature(c.info().await["nonce"].as_str().unwrap().as_bytes());
    let signature = format!("{damage}{}", BASE64URL_NOPAD.encode(&signature));
    let fields = json!({"verbose": false, "name": proxy.key(), "user": "u", "pass": "p", "proxy_sig": signature});
    c.send(format!("CONNECT {fields}\r\nPING\r\n")).await;
    loop {
        match c.read_line().await.as_str() {
            "PONG" => return Some(c),
            "-ERR 'Authorization Violation'" => return None,
            _ => {}
        }
    }
}

async fn keys_of_proxies(cx: Cx) {
    let [old, kept, new] = [(); 3].map(|()| Signer::new(Kind::User));
    let hub = |more: &str| format!("leafnodes {{ listen: '127.0.0.1:-1', {more} }}");
    let trusted = |first: &Signer| json!([{"key": first.key()}, {"key": kept.key()}]);
    let users = "authorization { users: [{user: u, password: p}] }";
    let config = |first| format!("{users}\n{}\nproxies {{ trusted: {} }}", hub(""), trusted(first));
    for (path, list) in [("/connz", "connections"), ("/leafz", "leafs")] {
        let server = cx.server(&config(&old)).await;
        server.allow_errors("authentication error");
        let connect = async |proxy: &Signer, damage: &str| {
            let c = if list == "leafs" { leaf(&server).await } else { server.raw().await };
            through(c, proxy, damage).await
        };
        let mut goes = connect(&old, "").await.expect("a trusted proxy");
        assert_eq!(server.json(path).await[list][0]["proxy"]["key"], old.key());
        let mut stays = connect(&kept, "").await.expect("a trusted proxy");
        assert!(connect(&new, "").await.is_none() && connect(&kept, "*").await.is_none());
        server.reload(&config(&new)).await;
        goes.read_to_close().await;
        settle(&mut stays).await;
        assert!(connect(&old, "").await.is_none());
        eventually(PATIENCE, async || {
            let closed = server.connz("state=closed").await["connections"].take();
            closed.as_array().unwrap().iter().filter(|c| c["reason"] == "Proxy Not Trusted").count()
                == 4
        })
        .await;
        assert!(connect(&new, "").await.is_some());
        assert_eq!(server.varz().await["proxies"]["trusted"], trusted(&new));
    }
    // Without trusted proxies, a signature neither harms nor helps.
    for required in [false, true] {
        let users = format!(
            "authorization {{ users: [{{user: u, password: p}}], proxy_required: {required} }}"
        );
        let server = cx.server(&hub(&users)).await;
        server.allow_errors("authentication error");
        for damage in ["", "*"] {
            assert_eq!(through(leaf(&server).await, &old, damage).await.is_none(), required);
        }
        if required {
            server.closed_for("Proxy Required").await;
        }
    }
}
