//! Accounts of operator mode in clusters and across gateways.

use crate::Cx;
use crate::cases::jwt::{Account, Operator, Realm, now};
use crate::cases::peers::{leaf_port, route_to};
use crate::cases::sites::{self, reaches, subscribed};
use crate::kit::{PATIENCE, Raw, Server, eventually, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jwt_test.go",
    cluster directories_across_gateways => ["TestJWTAccountNATSResolverCrossClusterFetch"],
    cluster weighted_mappings_across_gateways => ["TestJWTAccountWeightedMappingInSuperCluster"],
    cluster accounts_are_loaded_where_they_are_used => ["test/operator_test.go::TestConnsRequestDoesNotLoadAccountCheckingConnLimits", "test/operator_test.go::TestReloadDoesNotWipeAccountsWithOperatorMode"],
    cluster traffic_by_kind_of_link => ["server/monitor_test.go::TestMonitorAccountStatzDataStatsOperatorMode", "server/monitor_test.go::TestMonitorConnzIncludesLeafnodes"],
    wire accounts_that_import_each_other_change_at_once => ["TestJWTUpdateAccountClaimsStreamAndServiceImportDeadlock"],
    wire one_activation_expires => ["server/accounts_test.go::TestStreamActivationExpiredNoMatchDoesNotInvalidate"],
    wire accountz_shows_revocations => [],
    not_applicable "TestJWTAccountImportSignerDeadlock" => "takes a Go account's private mutex in a loop while a client connects; tokens of signing keys are in a_signing_key_of_tokens_is_removed",
}

async fn connect(account: &Account, server: &Server) -> Raw {
    account.user(json!({})).connect(server).await
}

/// Waits until the servers know each other's subscriptions in this account.
async fn settle(account: &Account, servers: &[Server]) {
    let mut clients = Vec::new();
    for server in servers {
        clients.push(connect(account, server).await);
    }
    sites::settle_clients(clients).await;
}

/// A1, A2 and B1, each with a full directory in a folder of its name, and a client of the system account.
async fn start(cx: &Cx, operator: &Operator, preloaded: &[&Account]) -> ([Server; 3], Raw) {
    let system = operator.account(json!({}));
    let config =
        operator.memory(&[preloaded, &[&system]].concat()) + "system_account: " + &system.key();
    let full = |name: &str| format!("{{ type: full, dir: '{{dir}}/{name}', interval: '200ms' }}");
    let servers =
        sites::launch([cx; 3], |name| config.replace("MEMORY\n", &(full(name) + "\n"))).await;
    let admin = subscribed(connect(&system, &servers[1]).await, &["done"]).await;
    settle(&system, &servers).await;
    (servers, admin)
}

fn update(jwt: &str) -> String {
    format!("PUB $SYS.REQ.CLAIMS.UPDATE done {}\r\n{jwt}\r\n", jwt.len())
}

async fn directories_across_gateways(cx: Cx) {
    crate::exercises!(
        "events",
        "$SYS.REQ.ACCOUNT.<acc>.CLAIMS.LOOKUP",
        "$SYS.REQ.CLAIMS.PACK",
        "$SYS.REQ.CLAIMS.UPDATE"
    );
    let operator = Operator::new();
    let [a, b] = [(); 2].map(|()| operator.account(json!({"iat": now() - 9})));
    let file = |name: &str, account: &Account| format!("{name}/{}.jwt", account.key());
    let holds = |name: &str, account: &Account, jwt: &str| {
        std::fs::read_to_string(cx.dir().join(file(name, account))).is_ok_and(|text| text == jwt)
    };
    cx.file(&file("A1", &a), &a.jwt);
    cx.file(&file("B1", &b), &b.jwt);
    let (servers, mut admin) = start(&cx, &operator, &[]).await;
    // Directories are synchronised within a cluster; another cluster is asked when a client comes.
    eventually(PATIENCE, async || holds("A2", &a, &a.jwt)).await;

    eventually(PATIENCE, async || {
        admin.send("PUB $SYS.REQ.SERVER.PING done 0\r\n\r\n").await;
        admin
            .read_msgs(3)
            .await
            .iter()
            .all(|statsz| statsz.payload.contains(r#""active_servers":3"#))
    })
    .await;
    for account in [&b, &a] {
        for server in &servers {
            connect(account, server).await;
        }
        let everywhere =
            |jwt: &str| ["A1", "A2", "B1"].iter().all(|name| holds(name, account, jwt));
        eventually(PATIENCE, async || everywhere(&account.jwt)).await;
        let newer = operator.sign(account, json!({"nats": {"tags": ["newer"]}}));
        admin.send(update(&newer)).await;
        admin.read_msgs(3).await;
        assert!(everywhere(&newer));
    }
}

async fn weighted_mappings_across_gateways(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({"iat": now() - 9}));
    let (servers, mut admin) = start(&cx, &operator, &[&account]).await;
    let mut subscriber =
        subscribed(connect(&account, &servers[2]).await, &["foo", "v1", "v2"]).await;
    let mut publisher = connect(&account, &servers[0]).await;
    reaches(&mut publisher, &mut subscriber).await;
    let to = |subject: &str, weight: u8| json!({"subject": subject, "weight": weight});
    for (destinations, most) in
        [(vec![to("v2", 40)], "foo"), (vec![to("v2", 40), to("v1", 60)], "v1")]
    {
        admin
            .send(update(
                &operator.sign(&account, json!({"nats": {"mappings": {"foo": destinations}}})),
            ))
            .await;
        admin.read_msgs(3).await;
        publisher.send("PUB foo 0\r\n\r\n".repeat(4000)).await;
        let got = subscriber.read_msgs(4000).await;
        let count = |subject| got.iter().filter(|message| message.subject == subject).count();
        // Mapped once, by the publisher's server.
        assert!((1400..1800).contains(&count("v2")), "{}", count("v2"));
        assert_eq!(count(most) + count("v2"), 4000);
    }
}

async fn accounts_are_loaded_where_they_are_used(cx: Cx) {
    let operator = Operator::new();
    let (system, account) =
        (operator.account(json!({})), operator.account(json!({"nats": {"limits": {"conn": 10}}})));
    let start = async |routes: &str| {
        let cluster = format!(
            "name: C, listen: '127.0.0.1:-1', authorization {{ timeout: 2.25 }}, routes: [{routes}]"
        );
        let accounts = operator.memory(&[&system, &account]);
        let server = cx
            .server(&format!("{accounts}system_account: {}\ncluster {{ {cluster} }}", system.key()))
            .await;
        server.allow_lost_peers();
        server
    };
    let loaded = async |server: &Server| {
        server.json("/accountz").await["accounts"].as_array().unwrap().len()
    };
    let first = start("").await;
    let mut second = start(&route_to(&first)).await;
    reaches(&mut connect(&system, &first).await, &mut connect(&system, &second).await).await;
    assert_eq!(loaded(&first).await, 2);
    let c = connect(&account, &first).await;
    assert_eq!(loaded(&first).await, 3);
    never(Duration::from_millis(100), async || loaded(&second).await != 2).await;

    let mut subscriber = subscribed(c, &["foo"]).await;
    for reloads in [false, true] {
        if reloads {
            second.stop().await;
            sites::amend(&first, "timeout: 2.25", "timeout: 3").await;
            second = start(&route_to(&first)).await;
        }
        crate::cases::peers::knows(&second, "foo", true).await;
        let mut publisher = connect(&account, &second).await;
        publisher.send("PUB foo 2\r\nhi\r\n").await;
        assert_eq!(subscriber.read_msg().await.payload, "hi");
    }
}

/// The messages that an account sent and received: all, and by routes, gateways and leaf nodes.
async fn traffic(server: &Server, account: &str) -> [[u64; 4]; 2] {
    let statz = server.json("/accstatz?unused=1").await;
    let own = statz["account_statz"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["acc"] == account)
        .unwrap();
    let msgs = |of: &Value| of["msgs"].as_u64().unwrap_or(0);
    [&own["sent"], &own["received"]]
        .map(|all| [all, &all["routes"], &all["gateways"], &all["leafs"]].map(msgs))
}

async fn traffic_by_kind_of_link(cx: Cx) {
    crate::exercises!("http_endpoints", "/accstatz|unused", "/connz|acc", "/leafz|acc");
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let ([a1, a2, b1], _) = start(&cx, &operator, &[&account]).await;
    let (key, file) =
        (account.key(), cx.file("leaf.creds", &account.user(json!({})).credentials()));
    let remote =
        format!("{{ url: 'nats://127.0.0.1:{}', credentials: {file:?} }}", leaf_port(&a1).await);
    let leaf = crate::cases::leafs::node(&cx, &remote, "").await;
    crate::cases::leafs::joined(&a1, 1).await;
    for (account, count) in [(&*key, 1), ("$G", 0)] {
        assert_eq!(a1.json(&format!("/leafz?acc={account}")).await["leafnodes"], count);
    }
    for query in [String::new(), format!("acc={key}")] {
        eventually(PATIENCE, async || {
            let connz = a1.connz(&query).await;
            connz["num_connections"] == 1 && connz["connections"][0]["kind"] == "Leafnode"
        })
        .await;
    }

    let mut publisher = connect(&account, &a1).await;
    let _subscribers = [
        subscribed(connect(&account, &a2).await, &["routed"]).await,
        subscribed(connect(&account, &b1).await, &["far"]).await,
        subscribed(leaf.raw_connected().await, &["edge"]).await,
    ];
    crate::cases::peers::knows(&a1, "routed", true).await;
    crate::cases::superclusters::knows(&a1, "B", &key, "far", true).await;
    crate::cases::leafs::told(&a1, "edge", true).await;
    publisher.send("PUB routed 0\r\n\r\nPUB far 0\r\n\r\nPUB edge 0\r\n\r\n").await;
    for (server, account, expected) in [
        (&a1, &*key, [[3, 1, 1, 1], [3, 0, 0, 0]]),
        (&a2, &key, [[1, 0, 0, 0], [1, 1, 0, 0]]),
        (&b1, &key, [[1, 0, 0, 0], [1, 0, 1, 0]]),
        (&leaf, "$G", [[1, 0, 0, 0], [1, 0, 0, 1]]),
    ] {
        eventually(PATIENCE, async || traffic(server, account).await == expected).await;
    }
}

async fn accounts_that_import_each_other_change_at_once(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("has issues importing");
    let accounts = [(); 5].map(|()| realm.operator.account(json!({})));
    let (mut admins, mut clients) = (Vec::new(), Vec::new());
    for account in &accounts {
        realm.push(&account.jwt).await;
        clients.push(connect(account, &realm.server).await);
        admins.push(subscribed(realm.admin.connect(&realm.server).await, &["done"]).await);
    }
    for (round, kind) in ["stream", "service"].repeat(3).into_iter().enumerate() {
        let link = |of: &Account| json!({"account": of.key(), "subject": format!("{}.{round}", of.key()), "type": kind});
        let updates = accounts.each_ref().map(|account| {
            let imports: Vec<_> =
                accounts.iter().filter(|other| other.key() != account.key()).map(link).collect();
            update(
                &realm.operator.sign(
                    account,
                    json!({"nats": {"exports": [link(account)], "imports": imports}}),
                ),
            )
        });
        for (admin, update) in admins.iter_mut().zip(updates) {
            admin.send(update).await;
        }
        for (admin, client) in admins.iter_mut().zip(&mut clients) {
            let answers = admin.read_msgs(accounts.len()).await;
            assert!(
                answers.iter().all(|answer| answer.payload.contains(r#""code":200"#)),
                "{answers:?}"
            );
            client.flush().await;
        }
    }
}

async fn one_activation_expires(cx: Cx) {
    crate::exercises!("gap_areas", "9.7");
    let operator = Operator::new();
    let export = json!({"subject": "*", "type": "stream", "token_req": true});
    let (exporter, mut importer) =
        (operator.account(json!({"nats": {"exports": [export]}})), operator.account(json!({})));
    let imports = [("brief", 2), ("lasting", 999)].map(|(subject, seconds)| {
        let token = exporter.activate_with(
            &exporter.signer,
            &importer,
            "stream",
            subject,
            json!({"exp": now() + seconds}),
        );
        json!({"account": exporter.key(), "subject": subject, "type": "stream", "token": token})
    });
    importer.jwt = operator.sign(&importer, json!({"nats": {"imports": imports}}));
    let server = cx.server(&operator.memory(&[&exporter, &importer])).await;
    let mut subscriber = subscribed(connect(&importer, &server).await, &["*"]).await;
    let mut publisher = connect(&exporter, &server).await;
    eventually(PATIENCE, async || {
        publisher.send("PUB brief 0\r\n\r\nPUB lasting 0\r\n\r\n").await;
        let expired = subscriber.read_msg().await.subject == "lasting";
        assert!(expired || subscriber.read_msg().await.subject == "lasting");
        expired
    })
    .await;
}

async fn accountz_shows_revocations(cx: Cx) {
    crate::exercises!("http_endpoints", "/accountz|acc");
    let realm = Realm::start(&cx, "").await;
    let revoked = json!({"*": 1_000_000_000});
    let export =
        json!({"subject": "news", "type": "stream", "token_req": true, "revocations": revoked});
    let nats = json!({"exports": [export], "revocations": revoked});
    let account = realm.operator.account(json!({"nats": nats}));
    realm.push(&account.jwt).await;
    connect(&account, &realm.server).await;
    let detail = async || {
        realm.server.json(&format!("/accountz?acc={}", account.key())).await["account_detail"]
            .take()
    };
    let shown = detail().await;
    assert!(
        shown["exports"][0]["token_req"] == true && shown["validation_result_jwt"].is_null(),
        "{shown}"
    );
    for revoked in [&shown["revoked_user"], &shown["exports"][0]["revoked_activations"]] {
        let time: jiff::Timestamp = revoked["*"].as_str().unwrap().parse().unwrap();
        assert_eq!(time.as_second(), 1_000_000_000);
    }
    realm.update(&account, json!({"exp": now() + 2})).await;
    let issues =
        json!([{"description": "claim is expired", "blocking": false, "time_check": true}]);
    eventually(PATIENCE, async || detail().await["validation_result_jwt"] == issues).await;
}
