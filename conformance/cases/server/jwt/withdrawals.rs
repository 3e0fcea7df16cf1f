//! Access that is withdrawn while it is in use.

use crate::Cx;
use crate::cases::jwt::{Operator, Realm, now};
use crate::cases::peers::{leaf, settle};
use crate::kit::{PATIENCE, eventually};
use serde_json::json;

crate::cases! {
    "server/jwt_test.go",
    wire a_token_wider_than_its_export => [],
    wire a_deletion_without_a_reply_subject => [],
    wire new_claims_reach_leaf_nodes => [],
    wire a_revocation_during_the_first_login => [],
    wire a_deletion_during_the_first_login => [],
}

async fn a_token_wider_than_its_export(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.CLAIMS.UPDATE");
    let realm = Realm::start(&cx, "").await;
    let [from, to] = [(); 2].map(|()| realm.operator.account(json!({})));
    let mut export = json!({"subject": "news.a", "type": "stream", "token_req": true});
    realm.update(&from, json!({"nats": {"exports": [export]}})).await;
    let token = from.activate(&to, "stream", "news.>");
    let import =
        json!({"account": from.key(), "subject": "news.a", "type": "stream", "token": token});
    realm.update(&to, json!({"nats": {"imports": [import]}})).await;
    let mut exporter = from.user(json!({})).connect(&realm.server).await;
    let mut importer = to.user(json!({})).connect(&realm.server).await;
    importer.send("SUB news.a 1\r\n").await;
    importer.flush().await;
    exporter.send("PUB news.a 3\r\none\r\n").await;
    assert_eq!(importer.read_msg().await.payload, "one");
    export["revocations"] = json!({"*": now()});
    realm.update(&from, json!({"nats": {"exports": [export]}})).await;
    exporter.send("PUB news.a 3\r\ntwo\r\n").await;
    exporter.flush().await;
    importer.flush().await;
}

async fn a_deletion_without_a_reply_subject(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.CLAIMS.DELETE");
    let realm = Realm::with(&cx, Operator::new(), "type: full, allow_delete: true", "").await;
    let (account, signer) = (realm.operator.account(json!({})), &realm.operator.signer);
    realm.push(&account.jwt).await;
    let mut c = account.user(json!({})).connect(&realm.server).await;
    let nats = json!({"type": "generic", "version": 2, "accounts": [account.key()]});
    let jwt = signer.sign(json!({"sub": signer.key(), "nats": nats}));
    let mut admin = realm.admin.connect(&realm.server).await;
    admin.send(format!("PUB $SYS.REQ.CLAIMS.DELETE {}\r\n{jwt}\r\n", jwt.len())).await;
    c.expect_err("Account Authentication Expired").await;
}

async fn new_claims_reach_leaf_nodes(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.CLAIMS.UPDATE");
    let realm = Realm::start(&cx, "leafnodes { listen: '127.0.0.1:-1', compression: off }").await;
    realm.server.allow_errors("maximum subscriptions exceeded");
    realm.server.allow_failed_writes();
    realm.server.allow_errors(r#"Publish Violation on "up""#);
    let denied = json!({"default_permissions": {"pub": {"deny": ["up"]}}});
    for claims in [denied, json!({"limits": {"subs": 2}})] {
        let account = realm.operator.account(json!({}));
        realm.push(&account.jwt).await;
        let user = account.user(json!({"nats": {"bearer_token": true}}));
        let mut node = leaf(&realm.server, json!({"name": "L", "jwt": user.jwt})).await;
        node.send("LS+ a\r\nLS+ b\r\nLS+ c\r\n").await;
        settle(&mut node).await;
        assert_eq!(realm.server.varz().await["leafnodes"], 1);
        realm.update(&account, json!({"nats": claims})).await;
        // The connection may be closed already.
        let _ = node.try_send("LMSG up 1\r\nx\r\n").await;
        eventually(PATIENCE, async || realm.server.varz().await["leafnodes"] == 0).await;
    }
}

/// The first login loads the account while the update writes its file.
async fn a_revocation_during_the_first_login(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.CLAIMS.UPDATE");
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("authentication error");
    let mut admin = realm.admin.connect(&realm.server).await;
    admin.send("SUB done 1\r\n").await;
    for _ in 0..30 {
        let account = realm.operator.account(json!({}));
        realm.push(&account.jwt).await;
        let user = account.user(json!({}));
        let jwt = realm.operator.sign(&account, json!({"nats": {"revocations": {"*": now()}}}));
        let mut c = realm.server.raw().await;
        let options = user.options(&c.info().await);
        admin.send(format!("PUB $SYS.REQ.CLAIMS.UPDATE done {}\r\n{jwt}\r\n", jwt.len())).await;
        // Upstream does not rule this race out, so its login comes after the update.
        if cx.on_upstream() {
            admin.read_msg().await;
        }
        c.connect(options).await;
        c.read_to_close().await;
        user.refused(&realm.server).await;
    }
}

/// The first login reads the account's file while the deletion removes it.
async fn a_deletion_during_the_first_login(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.CLAIMS.DELETE");
    let resolver = "type: full, allow_delete: true, timeout: '50ms'";
    let realm = Realm::with(&cx, Operator::new(), resolver, "").await;
    realm.server.allow_errors("authentication error");
    let mut admin = realm.admin.connect(&realm.server).await;
    admin.send("SUB done 1\r\n").await;
    for _ in 0..10 {
        let (account, signer) = (realm.operator.account(json!({})), &realm.operator.signer);
        realm.push(&account.jwt).await;
        let user = account.user(json!({}));
        let nats = json!({"type": "generic", "version": 2, "accounts": [account.key()]});
        let jwt = signer.sign(json!({"sub": signer.key(), "nats": nats}));
        let mut c = realm.server.raw().await;
        let options = user.options(&c.info().await);
        admin.send(format!("PUB $SYS.REQ.CLAIMS.DELETE done {}\r\n{jwt}\r\n", jwt.len())).await;
        // Upstream does not rule this race out, so its login comes after the deletion.
        if cx.on_upstream() {
            admin.read_msg().await;
        }
        c.connect(options).await;
        c.read_to_close().await;
        user.refused(&realm.server).await;
        realm.push(&account.jwt).await;
        user.connect(&realm.server).await;
    }
}
