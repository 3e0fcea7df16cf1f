//! Leaf nodes whose users and accounts have JWTs.

use crate::Cx;
use crate::cases::jwt::{Operator, Realm, Signer, User};
use crate::cases::leafs::{client, joined, leafs, node, told, url};
use crate::cases::peers::leaf_port;
use crate::cases::server::accounts::answer;
use crate::kit::Raw;
use nats_server::auth::nkey::Kind;
use serde_json::{Value, json};

crate::cases! {
    "server/leafnode_test.go",
    cluster files_with_credentials => ["TestLeafNodeCredFormatting", "test/leafnode_test.go::TestLeafNodeOperatorModel", "test/leafnode_test.go::TestLeafNodeSignerUser"],
    wire only_a_login_may_come => ["TestLeafNodeNoAccPanicOnLeafSubBeforeConnectOperatorMode"],
    cluster what_accounts_share => ["test/leafnode_test.go::TestLeafNodeExportsImports"],
    cluster connections_are_events => ["test/leafnode_test.go::TestLeafNodeSendsAccountingEvents"],
    wire accounts_without_keys => ["TestLeafNodeOperatorBadCfg"],
}

const LISTENS: &str = "leafnodes { listen: '127.0.0.1:-1' }";

/// A remote with the credentials of this user, in a file with these line ends.
async fn remote(cx: &Cx, realm: &Realm, user: &User, ends: &str) -> String {
    let file = cx.file("user.creds", &user.credentials().replace('\n', ends));
    let url = url(&realm.server, "").await;
    format!("{{url: '{url}', credentials: '{}'}}", file.display())
}

async fn files_with_credentials(cx: Cx) {
    let realm = Realm::start(&cx, LISTENS).await;
    realm.server.allow_failed_writes();
    realm.server.allow_errors("authentication error");
    let key = Signer::new(Kind::Account);
    let account = realm.operator.account(json!({"nats": {"signing_keys": [key.key()]}}));
    realm.push(&account.jwt).await;
    let (own, signed) = (account.user(json!({})), account.user_by(&key, false, json!({})));
    for (user, ends) in [(&own, "\n"), (&own, "\r\n"), (&signed, "\n")] {
        let node = node(&cx, &remote(&cx, &realm, user, ends).await, "").await;
        joined(&node, 1).await;
        joined(&realm.server, 1).await;
        assert_eq!(leafs(&realm.server).await[0]["account"], account.key());
        drop(node);
        joined(&realm.server, 0).await;
    }
    let mut nobody = Raw::tcp(([127, 0, 0, 1], leaf_port(&realm.server).await).into()).await;
    nobody.connect(json!({})).await;
    nobody.expect_err("Authorization Violation").await;
    nobody.expect_closed().await;
}

async fn only_a_login_may_come(cx: Cx) {
    let realm = Realm::start(&cx, LISTENS).await;
    realm.server.allow_failed_writes();
    realm.server.allow_errors("authentication error");
    realm.server.allow_errors("Authorization Violation");
    for line in ["LS+ foo\r\n", "LS- foo\r\n", "LMSG foo 2\r\nok\r\n"] {
        let mut raw = Raw::tcp(([127, 0, 0, 1], leaf_port(&realm.server).await).into()).await;
        raw.info().await;
        raw.send(line).await;
        let sent = raw.read_to_close().await;
        assert!(sent.contains("Authorization Violation"), "{line:?}: {sent:?}");
    }
    assert_eq!(realm.server.get("/healthz").await.status, 200);
}

async fn what_accounts_share(cx: Cx) {
    let realm = Realm::start(&cx, LISTENS).await;
    let exporter = realm.operator.account(json!({"nats": {"exports": [
        {"name": "s", "subject": "foo.stream", "type": "stream"},
        {"name": "r", "subject": "req.echo", "type": "service"},
    ]}}));
    let importer = realm.operator.account(json!({"nats": {"imports": [
        {"name": "s", "subject": "foo.stream", "account": exporter.key(), "local_subject": "import.stream", "type": "stream"},
        {"name": "r", "subject": "req.echo", "account": exporter.key(), "local_subject": "import.request", "type": "service"},
    ]}}));
    realm.push(&exporter.jwt).await;
    realm.push(&importer.jwt).await;
    let user = importer.user(json!({}));
    let node = node(&cx, &remote(&cx, &realm, &user, "\n").await, "").await;
    joined(&node, 1).await;
    let mut below = client(&node, "").await;
    below.send("SUB import.stream 1\r\nSUB inbox 2\r\n").await;
    below.flush().await;
    told(&realm.server, "import.stream", true).await;
    let mut above = exporter.user(json!({})).connect(&realm.server).await;
    above.send("SUB req.echo 1\r\nPUB foo.stream 2\r\nok\r\n").await;
    below.expect("MSG import.stream 1 2\r\nok\r\n").await;
    told(&node, "import.request", true).await;
    told(&realm.server, "inbox", true).await;
    below.send("PUB import.request inbox 2\r\nhi\r\n").await;
    let request = above.read_msg().await;
    answer(&mut above, &request, "WORKED").await;
    below.expect("MSG inbox 2 6\r\nWORKED\r\n").await;
}

async fn connections_are_events(cx: Cx) {
    let realm = Realm::start(&cx, LISTENS).await;
    realm.server.allow_failed_writes();
    let account = realm.operator.account(json!({}));
    realm.push(&account.jwt).await;
    let mut admin = realm.admin.connect(&realm.server).await;
    let subject = format!("$SYS.ACCOUNT.{}", account.key());
    admin.send(format!("SUB {subject}.CONNECT 1\r\nSUB {subject}.DISCONNECT 2\r\n")).await;
    admin.flush().await;
    let user = account.user(json!({}));
    let node = node(&cx, &remote(&cx, &realm, &user, "\n").await, "").await;
    let kind = async |admin: &mut Raw| {
        let event: Value = serde_json::from_str(&admin.read_msg().await.payload).unwrap();
        (event["type"].as_str().unwrap().to_owned(), event["client"]["kind"].clone())
    };
    let wanted = |name: &str| (format!("io.nats.server.advisory.v1.{name}"), json!("Leafnode"));
    assert_eq!(kind(&mut admin).await, wanted("client_connect"));
    drop(node);
    assert_eq!(kind(&mut admin).await, wanted("client_disconnect"));
}

async fn accounts_without_keys(cx: Cx) {
    let operator = Operator::new();
    let system = operator.account(json!({"name": "SYS"}));
    for (block, problem) in [
        (
            "port: -1, authorization { users: [{user: u, password: p}] }",
            "operator mode does not allow specifying users",
        ),
        (
            "port: -1, authorization { account: notankey }",
            "operator mode and non account nkeys are incompatible",
        ),
        ("remotes: [{url: u}]", "operator mode requires account nkeys in remotes"),
    ] {
        let config = format!(
            "listen: '127.0.0.1:-1'\n{}\nsystem_account: {}\nleafnodes {{ {block} }}",
            operator.memory(&[&system]),
            system.key()
        );
        let exit = cx.launch().config(&config).run().await;
        assert_ne!(exit.code, Some(0), "{block}");
        assert!(exit.stderr.contains(problem), "{block}: {}", exit.stderr);
    }
}
