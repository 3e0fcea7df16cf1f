//! Who is let in, and as whom.

use crate::Cx;
use crate::cases::jwt::{Realm, Signer};
use crate::kit::{PATIENCE, Server, eventually};
use nats_server::auth::nkey::{KeyPair, Kind};
use nats_server::base::Env;
use serde_json::json;

crate::cases! {
    "server/auth_test.go",
    wire connection_types => ["TestUserUnknownAllowedConnectionType"],
    wire who_names_nobody => ["TestNoAuthUser"],
    wire who_names_nobody_has_an_nkey => ["TestNoAuthUserNkey"],
    wire without_connect => ["TestNoAuthUserNoConnectProto"],
    wire templates_that_make_no_sense => [
        "TestProcessUserPermissionsTemplateMalformedOpDoesNotPanic",
        "TestProcessUserPermissionsTemplateUnknownAllowOpDoesNotPanic",
        "TestProcessUserPermissionsTemplateRejectsExcessiveTagExpansions",
    ],
    not_applicable "TestUserConnectionDeadline" => "passes a Go object to Go's embedding API; tests/auth_hooks.rs tests this server's hooks",
    not_applicable "TestAuthProxyCheckConnClosedDuringAuth" => "calls an internal function on a closed Go client and reads a private map; here no table of proxied connections exists",
    not_applicable "TestUserClone" => "asserts Go's deep copy of a User; here a user is a plain value that clones as a whole",
    not_applicable "TestUserCloneNil" => "there is no nil user to clone",
    not_applicable "TestUserCloneNilPermissions" => "asserts Go's deep copy of a User; here permissions are shared and never change",
    not_applicable "TestUserCloneNoPermissions" => "asserts Go's deep copy of a User; here permissions are shared and never change",
    not_applicable "TestUserClonePermissionsNoLists" => "nil and empty lists are one thing here; there is nothing to tell apart after a clone",
}

async fn connection_types(cx: Cx) {
    let nkey = KeyPair::create(&Env::os(), Kind::User).public();
    for user in ["user: u, password: p".to_owned(), format!("nkey: {nkey}")] {
        let check = async |types: &str| {
            let users = format!("users [ {{ {user}, allowed_connection_types: {types} }} ]");
            cx.check_config(&format!("authorization {{ {users} }}")).await
        };
        let wrong = check("[STANDARD, someNewType]").await;
        assert_ne!(wrong.code, Some(0));
        assert!(wrong.stderr.contains("connection type"), "{}", wrong.stderr);
        assert_eq!(check("[websocket, standard]").await.code, Some(0));
    }
}

/// Connects with these fields of CONNECT; the account, if the client is let in.
async fn account(server: &Server, fields: serde_json::Value) -> Option<String> {
    let mut c = server.raw().await;
    let mut options = json!({"verbose": false, "protocol": 1});
    options.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    c.connect(options).await;
    c.send("PING\r\n").await;
    match c.read_line().await.as_str() {
        "PONG" => Some(c.info().await["remote_account"].as_str().unwrap().to_owned()),
        refused => {
            assert_eq!(refused, "-ERR 'Authorization Violation'");
            None
        }
    }
}

async fn who_names_nobody(cx: Cx) {
    let server = cx
        .server(
            "accounts {
                FOO { users [ { user: foo, password: pwd1 } ] }
                BAR { users [ { user: bar, password: pwd2 } ] }
            }
            no_auth_user: foo",
        )
        .await;
    server.allow_errors("authentication error");
    for (fields, expected) in [
        (json!({"user": "bar", "pass": "pwd2"}), Some("BAR")),
        (json!({"user": "bar", "pass": "wrong"}), None),
        (json!({"auth_token": "some"}), None),
        (json!({"user": "bar"}), None),
        (json!({}), Some("FOO")),
    ] {
        let text = fields.to_string();
        assert_eq!(account(&server, fields).await.as_deref(), expected, "{text}");
    }
}

async fn who_names_nobody_has_an_nkey(cx: Cx) {
    let nkey = KeyPair::create(&Env::os(), Kind::User).public();
    let server = cx
        .server(&format!(
            "accounts {{
                FOO {{ users [ {{ user: foo, password: pwd1 }} ] }}
                BAR {{ users [ {{ nkey: {nkey} }} ] }}
            }}
            no_auth_user: {nkey}"
        ))
        .await;
    let mut c = server.raw_connected().await;
    c.flush().await;
    let connz = server.connz("auth=1").await;
    let entry = &connz["connections"][0];
    assert_eq!(
        (&entry["account"], &entry["authorized_user"]),
        (&json!("BAR"), &json!(nkey.to_string()))
    );
}

async fn without_connect(cx: Cx) {
    let server = cx
        .server(
            "accounts { A { users [ { user: foo, password: pwd } ] } }
            authorization { timeout: 1 }, no_auth_user: foo",
        )
        .await;
    server.allow_errors("authentication timeout");
    let mut c = server.raw().await;
    c.info().await;
    c.send("PUB foo 2\r\nok\r\nPING\r\n").await;
    c.expect("+OK\r\nPONG\r\n").await;
    // Who says nothing at all has to leave.
    let mut silent = server.raw().await;
    silent.info().await;
    silent.read_to_close().await;
    eventually(PATIENCE, async || server.varz().await["connections"] == 1).await;
    c.flush().await;
}

async fn templates_that_make_no_sense(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("authentication error");
    let account = realm.operator.account(json!({}));
    let tags: Vec<String> = (0..128).flat_map(|n| [format!("a:v{n}"), format!("b:v{n}")]).collect();
    for (template, enters) in [
        (json!({"pub": {"allow": ["foo.{{tag(a)}}"]}}), true),
        (json!({"sub": {"deny": ["foo.{{x}}"]}}), false),
        (json!({"pub": {"allow": ["foo.{{unknown()}}"]}}), false),
        (json!({"pub": {"allow": ["foo.{{tag(a)}}.{{tag(b)}}"]}}), false),
    ] {
        let signer = Signer::new(Kind::Account);
        let mut template = template;
        (template["subs"], template["data"], template["payload"]) =
            (json!(-1), json!(-1), json!(-1));
        let scope = json!({"kind": "user_scope", "key": signer.key(), "template": template});
        realm.update(&account, json!({"nats": {"signing_keys": [scope]}})).await;
        let user = account.user_by(&signer, true, json!({"nats": {"tags": tags}}));
        match enters {
            true => drop(user.connect(&realm.server).await),
            false => user.refused(&realm.server).await,
        }
    }
}
