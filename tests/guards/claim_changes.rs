//! Connected users and leaf nodes lose what their account or the operator withdraws.

use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::Key;
use nats_testkit::{Client, Server, eventually, free_port};
use rustix::process::Signal;
use serde_json::{Value, json};

/// An operator with one account, whose JWT a reload replaces.
struct Tenant {
    operator: Key,
    account: Key,
    /// The configuration that stays.
    fixed: String,
    leafs: u16,
}

impl Tenant {
    fn new() -> Self {
        let (operator, leafs) = (Key::new(Kind::Operator), free_port());
        let own = operator.issue("operator", &operator.public, "");
        let fixed =
            format!("operator: {own}\nresolver: MEMORY\nleafnodes {{ listen: 127.0.0.1:{leafs} }}");
        Self { operator, account: Key::new(Kind::Account), fixed, leafs }
    }

    fn config(&self, name: &str, mut nats: Value) -> String {
        nats["limits"] = json!({"subs": -1, "payload": -1, "conn": -1, "leaf": -1});
        (nats["type"], nats["version"]) = (json!("account"), json!(2));
        let key = &self.account.public;
        let jwt = self.operator.sign(json!({"sub": key, "name": name, "nats": nats}));
        format!("{}\nresolver_preload {{ {key}: {jwt} }}\n", self.fixed)
    }

    fn login(&self, user: &Key) -> Value {
        let fields = r#""bearer_token":true,"subs":-1,"payload":-1"#;
        json!({"name": "L", "jwt": self.account.issue("user", &user.public, fields)})
    }
}

fn reload(server: &Server, config: &str) {
    server.configure(config);
    server.signal(Signal::HUP);
    eventually("it has reloaded", || server.log().contains("Reloaded server").then_some(()));
}

#[test]
fn a_template_follows_the_tags_of_the_account() {
    let (tenant, key) = (Tenant::new(), Key::new(Kind::Account));
    let config = |tag: &str| {
        let template = json!({
            "bearer_token": true, "subs": -1, "payload": -1, "pub": {"allow": ["{{account-tag(t)}}"]}
        });
        let scope = json!({"kind": "user_scope", "key": key.public, "template": template});
        tenant.config("", json!({"tags": [format!("t:{tag}")], "signing_keys": [scope]}))
    };
    let server = Server::start(&config("old"));
    let fields = format!(r#""issuer_account":"{}""#, tenant.account.public);
    let jwt = key.issue("user", &Key::new(Kind::User).public, &fields);
    let mut client = Client::connect(server.port, &json!({"jwt": jwt}));
    reload(&server, &config("new"));
    client.publish("new", "", "", "");
    client.publish("old", "", "", "");
    client.flush();
    assert!(matches!(&client.errors[..], [error] if error.contains("old")), "{:?}", client.errors);
}

#[test]
fn a_former_user_of_the_auth_callout_is_closed() {
    let (tenant, former, next) = (Tenant::new(), Key::new(Kind::User), Key::new(Kind::User));
    let config =
        |user: &Key| tenant.config("", json!({"authorization": {"auth_users": [user.public]}}));
    let server = Server::start(&config(&former));
    let mut client = Client::connect(server.port, &tenant.login(&former));
    reload(&server, &config(&next));
    client.expect_closed();
}

#[test]
fn a_leaf_node_is_closed_when_its_account_is_no_longer_pinned() {
    let tenant = Tenant::new();
    let config = tenant.config("", json!({}));
    let server = Server::start(&config);
    let mut leaf = Client::open(tenant.leafs);
    leaf.send(format!("CONNECT {}\r\n", tenant.login(&Key::new(Kind::User))));
    let leafs = |count| (server.get("/leafz")["leafnodes"] == count).then_some(());
    eventually("it is connected", || leafs(1));
    let other = Key::new(Kind::Account).public;
    reload(&server, &format!("{config}resolver_pinned_accounts: [{other}]"));
    eventually("it is closed", || leafs(0));
}

#[test]
fn monitoring_repeats_only_the_start_of_an_accounts_name() {
    let tenant = Tenant::new();
    let server = Server::start(&tenant.config(&"n".repeat(20_000), json!({})));
    let _client = Client::connect(server.port, &tenant.login(&Key::new(Kind::User)));
    assert_eq!(server.get("/connz?auth=1")["connections"][0]["name_tag"], "n".repeat(256));
}

#[test]
fn a_deletion_reaches_an_account_that_the_cache_has_evicted() {
    let operator = Key::new(Kind::Operator);
    let [system, tenant] = [Kind::Account; 2].map(Key::new);
    let limits = r#""limits":{"subs":-1,"payload":-1,"conn":-1}"#;
    let preload = [&system, &tenant]
        .map(|key| format!("{}: {}", key.public, operator.issue("account", &key.public, limits)));
    let cache = tempfile::tempdir().unwrap();
    let server = Server::start(&format!(
        "operator: {}\nsystem_account: {}\nresolver {{ type: cache, dir: {:?} }}\nresolver_preload {{ {} }}",
        operator.issue("operator", &operator.public, ""),
        system.public,
        cache.path(),
        preload.join(", "),
    ));
    let [mut admin, mut client] = [&system, &tenant].map(|account| {
        let fields = r#""bearer_token":true,"subs":-1,"payload":-1"#;
        let jwt = account.issue("user", &Key::new(Kind::User).public, fields);
        Client::connect(server.port, &json!({"jwt": jwt}))
    });
    // An eviction removes the file, and leaves the account running.
    std::fs::remove_file(cache.path().join(format!("{}.jwt", tenant.public))).unwrap();
    let accounts = format!(r#""accounts":["{}"]"#, tenant.public);
    let deletion = operator.issue("generic", &operator.public, &accounts);
    let answer = admin.request("$SYS.REQ.CLAIMS.DELETE", "", deletion).json();
    assert_eq!(answer["data"]["code"], 200, "{answer}");
    client.expect_closed();
}
