//! The limits in the tags of JWTs, and in those of an auth callout's response.

use super::{accounts, overdraw, paused, reload};
use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::{Key, claims_of};
use nats_testkit::{Client, Server, eventually};
use serde_json::{Value, json};

/// [`super::TRICKLE`] as tags, beside one that is none of its business.
const TRICKLE: [&str; 3] = ["ext.rate.bytes:1", "ext.rate.burst:100", "ext.team:a"];

/// An operator with one account.
struct Tenant {
    operator: Key,
    account: Key,
}

impl Tenant {
    fn new() -> Self {
        Self { operator: Key::new(Kind::Operator), account: Key::new(Kind::Account) }
    }

    fn config(&self, mut nats: Value) -> String {
        let Self { operator, account } = self;
        nats["limits"] = json!({"subs": -1, "payload": -1, "conn": -1});
        (nats["type"], nats["version"]) = (json!("account"), json!(2));
        let (own, key) = (operator.issue("operator", &operator.public, ""), &account.public);
        let jwt = operator.sign(json!({"sub": key, "nats": nats}));
        format!("operator: {own}\nresolver: MEMORY\nresolver_preload {{ {key}: {jwt} }}\n")
    }

    /// The CONNECT of a new user.
    fn login(&self, tags: &[&str]) -> Value {
        let fields =
            format!(r#""bearer_token":true,"subs":-1,"payload":-1,"tags":{}"#, json!(tags));
        json!({"jwt": self.account.issue("user", &Key::new(Kind::User).public, &fields)})
    }
}

#[test]
fn a_users_tags_limit_all_its_connections_until_it_is_revoked() {
    let tenant = Tenant::new();
    let server = Server::start(&tenant.config(json!({})));
    let login = tenant.login(&TRICKLE);
    let mut clients = [(); 2].map(|()| Client::connect(server.port, &login));
    overdraw(&mut clients[0]);
    assert_eq!(paused(&server, 1)[0]["publish_rate"]["user"]["bytes"], 1);
    clients[1].publish("waits", "", "", "x");
    assert_eq!(paused(&server, 2)[1]["in_msgs"], 0);
    let mut other = Client::connect(server.port, &tenant.login(&TRICKLE));
    other.publish("passes", "", "", "x");
    other.flush();

    reload(&server, &tenant.config(json!({"revocations": {"*": 2}})));
    clients.iter_mut().for_each(Client::expect_closed);
}

#[test]
fn new_claims_of_an_account_apply_to_its_open_connections() {
    let tenant = Tenant::new();
    let server = Server::start(&tenant.config(json!({})));
    let mut client = Client::connect(server.port, &tenant.login(&[]));
    let sid = client.subscribe("waits");
    reload(&server, &tenant.config(json!({"tags": TRICKLE})));
    eventually("the account has its limit", || {
        let shown = &server.get("/connz")["connections"][0]["publish_rate"];
        (shown["account"]["bytes"] == 1).then_some(())
    });
    overdraw(&mut client);
    paused(&server, 1);
    reload(&server, &tenant.config(json!({})));
    client.next(sid);
}

#[test]
fn wrong_tags_are_refused_by_name() {
    for (tags, error) in [
        (&["ext.rate.msg:1"][..], r#"tag "ext.rate.msg" is unknown"#),
        (&["ext.rate.msgs"], r#"tag "ext.rate.msgs" must be a number above 0, not """#),
        (&["ext.rate.msgs:1", "ext.rate.msgs:2"], r#"tag "ext.rate.msgs" is given twice"#),
    ] {
        let tenant = Tenant::new();
        for (of_account, of_user) in [(tags, &[][..]), (&[][..], tags)] {
            let server = Server::start(&tenant.config(json!({"tags": of_account})));
            assert!(Client::try_connect(server.port, &tenant.login(of_user)).is_err());
            eventually("the log names the tag", || server.log().contains(error).then_some(()));
        }
    }
}

#[test]
fn a_callout_limits_the_user_that_it_names() {
    let issuer = Key::new(Kind::Account);
    let callout = format!("issuer: {}, account: B, auth_users: [b]", issuer.public);
    let config = format!("authorization {{ timeout: 30, auth_callout {{ {callout} }} }}");
    let server = Server::start(&(accounts("", "") + &config));
    let mut service = server.client("b");
    let sid = service.subscribe("$SYS.REQ.USER.AUTH");
    service.flush();
    let mut admit = |tags: &[&str]| {
        let mut client = Client::open(server.port);
        client.send("CONNECT {\"auth_token\":\"t\",\"verbose\":false}\r\n");
        let request = service.next(sid);
        let asked = &claims_of(&request.body)["nats"];
        let (key, audience) = (&asked["user_nkey"], &asked["server_id"]["id"]);
        let nats = json!({"type": "user", "version": 2, "tags": tags});
        let user = issuer.sign(json!({"sub": key, "aud": "A", "name": "guest", "nats": nats}));
        let nats = json!({"type": "authorization_response", "version": 2, "jwt": user});
        let response = issuer.sign(json!({"sub": key, "aud": audience, "nats": nats}));
        service.publish(&request.reply, "", "", response);
        client
    };
    let (mut first, mut second) = (admit(&TRICKLE), admit(&TRICKLE));
    overdraw(&mut first);
    paused(&server, 1);
    second.publish("waits", "", "", "x");
    assert_eq!(paused(&server, 2)[1]["in_msgs"], 0);

    admit(&["ext.rate.msgs:many"]).expect_closed();
    eventually("the log names the tag", || {
        server.log().to_lowercase().contains(r#""ext.rate.msgs" must be"#).then_some(())
    });
}
