//! Access that is withdrawn while it is in use.

use crate::Cx;
use crate::cases::jwt::{Operator, Realm, now};
use serde_json::json;

crate::cases! {
    "server/jwt_test.go",
    wire a_token_wider_than_its_export => [],
    wire a_deletion_without_a_reply_subject => [],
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
