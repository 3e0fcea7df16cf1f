//! Account JWTs that several servers share, and those that cannot be had at first.

use super::resolvers::web_with;
use crate::Cx;
use crate::cases::jwt::{Account, Operator, User};
use crate::cases::peers::{formed, route_to};
use crate::kit::{PATIENCE, Raw, Server, eventually, in_time};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

crate::cases! {
    "server/jwt_test.go",
    cluster directories_stay_the_same => ["TestJWTAccountNATSResolverFetch"],
    cluster an_account_that_no_server_has => ["TestJWTAccountNATSResolverWrongCreds"],
    wire an_exporter_that_comes_later => ["TestJWTAccountURLResolverFetchFailureInServer1", "TestJWTAccountURLResolverFetchFailurePushReorder"],
    wire imports_without_an_export => ["TestJWTAccountURLResolverPermanentFetchFailure"],
    cluster accounts_from_the_web_in_a_cluster => ["TestJWTAccountURLResolverFetchFailureInCluster"],
    cluster users_learn_their_permissions => ["TestJWTClusterUserInfoContainsPermissions"],
}

/// Servers of one operator in a cluster, each with a directory.
pub(crate) struct Realms {
    operator: Operator,
    system: Account,
    servers: Vec<Server>,
}

impl Realms {
    /// Starts a server for each `cx` with these options of the resolver, and these accounts in its
    /// directory.
    pub(crate) async fn start(members: &[(&Cx, &str, &[&str])], operator: Operator) -> Self {
        let system = operator.account(json!({"name": "SYS"}));
        let mut servers: Vec<Server> = Vec::new();
        for (at, (cx, resolver, accounts)) in members.iter().enumerate() {
            for jwt in *accounts {
                let key = subject(jwt);
                cx.file(&format!("jwt{at}/{key}.jwt"), jwt);
            }
            let routes = servers.first().map(route_to).unwrap_or_default();
            let config = format!(
                "server_name: s{at}\noperator: {}\nsystem_account: {}\n\
                 resolver: {{ dir: '{{dir}}/jwt{at}', {resolver} }}\nresolver_preload {{ {}: {} }}\n\
                 cluster {{ name: C, listen: '127.0.0.1:-1', no_advertise: true, routes: [{routes}] }}\n",
                operator.jwt,
                system.key(),
                system.key(),
                system.jwt,
            );
            let server = cx.server(&config).await;
            server.allow_lost_peers();
            server.allow_errors("authentication error");
            servers.push(server);
        }
        // The system account has a route of its own, which may be the last to come.
        let mut clients = Vec::new();
        for server in &servers {
            clients.push(system.user(json!({})).connect(server).await);
        }
        crate::cases::sites::settle_clients(clients).await;
        Self { operator, system, servers }
    }

    /// Sends a request at one server and returns the answers of all.
    pub(crate) async fn ask(&self, at: usize, subject: &str, payload: &str) -> Vec<Value> {
        let mut c = self.system.user(json!({})).connect(&self.servers[at]).await;
        c.send(format!("SUB answer 1\r\nPUB {subject} answer {}\r\n{payload}\r\n", payload.len()))
            .await;
        let answers = c.read_msgs(self.servers.len()).await;
        answers.iter().map(|answer| serde_json::from_str(&answer.payload).unwrap()).collect()
    }
}

/// The account of a JWT.
fn subject(jwt: &str) -> String {
    let body = jwt.split('.').nth(1).unwrap();
    let body = data_encoding::BASE64URL_NOPAD.decode(body.as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&body).unwrap()["sub"].as_str().unwrap().to_owned()
}

/// Waits until a directory has this JWT of an account.
async fn has(cx: &Cx, at: usize, jwt: &str) {
    let path = cx.dir().join(format!("jwt{at}/{}.jwt", subject(jwt)));
    eventually(PATIENCE, async || std::fs::read_to_string(&path).is_ok_and(|text| text == jwt))
        .await;
}

/// Two servers with all JWTs and one with a cache learn from each other, as far as they should.
pub(crate) async fn share(members: [&Cx; 3]) {
    let operator = Operator::new();
    let claims = |conn: i64, iat: i64| json!({"iat": iat, "nats": {"limits": {"conn": conn}}});
    let now = crate::cases::jwt::now();
    let (a, b) = (operator.account(claims(1, now - 9)), operator.account(claims(1, now - 9)));
    let newer = operator.sign(&a, claims(2, now - 5));
    let full = "type: full, interval: '200ms'";
    let realms = Realms::start(
        &[
            (members[0], full, &[&a.jwt]),
            (members[1], full, &[&newer, &b.jwt]),
            (members[2], "type: cache, ttl: '1h'", &[]),
        ],
        operator,
    )
    .await;
    for (at, cx) in members.iter().enumerate().take(2) {
        has(cx, at, &newer).await;
        has(cx, at, &b.jwt).await;
    }
    // A cache asks when a client comes.
    let path = members[2].dir().join(format!("jwt2/{}.jwt", a.key()));
    assert!(!path.exists());
    a.user(json!({})).connect(&realms.servers[2]).await;
    has(members[2], 2, &newer).await;
    b.user(json!({})).connect(&realms.servers[2]).await;
    // All learn what one is told, and apply it at once.
    let other = realms.operator.sign(&b, claims(0, now - 1));
    let answers = realms.ask(0, "$SYS.REQ.CLAIMS.UPDATE", &other).await;
    assert!(answers.iter().all(|answer| answer["data"]["code"] == 200), "{answers:?}");
    for (at, cx) in members.iter().enumerate() {
        has(cx, at, &other).await;
        let server = &realms.servers[at];
        server.allow_errors("maximum account active connections exceeded");
        let mut c = b.user(json!({})).begin(server).await;
        c.send("PING\r\n").await;
        c.expect_err("maximum account active connections exceeded").await;
    }
    let lists = realms.ask(1, "$SYS.REQ.CLAIMS.LIST", "").await;
    for list in &lists {
        let keys = list["data"].as_array().unwrap();
        assert!([&a, &b].iter().all(|account| keys.contains(&json!(account.key()))), "{list}");
    }
}

async fn directories_stay_the_same(cx: Cx) {
    share([&cx; 3]).await;
}

async fn an_account_that_no_server_has(cx: Cx) {
    let operator = Operator::new();
    let (known, unknown) = (operator.account(json!({})), operator.account(json!({})));
    let full = "type: full, timeout: '1500ms', interval: '200ms'";
    let members: [(&Cx, &str, &[&str]); 3] = [
        (&cx, full, &[&known.jwt]),
        (&cx, full, &[]),
        (&cx, "type: cache, timeout: '1500ms'", &[]),
    ];
    let realms = Realms::start(&members, operator).await;
    for server in &realms.servers {
        let start = Instant::now();
        unknown.user(json!({})).refused(server).await;
        // Nobody waits for the timeout if all servers say no.
        in_time!(start.elapsed() < Duration::from_secs(3), "{:?}", start.elapsed());
        known.user(json!({})).connect(server).await;
    }
}

/// A stream that one account imports from another.
fn sharing(operator: &Operator, exports: bool) -> (Account, Account) {
    let mut exporter = operator.account(json!({}));
    let import = json!([{"account": exporter.key(), "subject": "test", "type": "stream"}]);
    let importer = operator.account(json!({"nats": {"imports": import}}));
    if exports {
        exporter.jwt = operator.sign(&exporter, offered());
    }
    (exporter, importer)
}

fn offered() -> Value {
    json!({"nats": {"exports": [{"subject": "test", "type": "stream"}]}})
}

/// Waits until messages of one client reach the other one.
async fn reaches(from: &mut Raw, to: &mut Raw) {
    eventually(PATIENCE, async || {
        from.send("PUB test 2\r\nok\r\n").await;
        from.flush().await;
        to.send("PING\r\n").await;
        let mut came = false;
        loop {
            match to.read_line().await.as_str() {
                "PONG" => return came,
                line => came |= line.starts_with("MSG test "),
            }
        }
    })
    .await;
}

async fn an_exporter_that_comes_later(cx: Cx) {
    for pushed in [false, true] {
        let operator = Operator::new();
        let system = operator.account(json!({}));
        let (exporter, importer) = sharing(&operator, !pushed);
        // The exporter is missing at first, or exports nothing yet.
        let missing = if pushed { Vec::new() } else { vec![exporter.key()] };
        let url = web_with(&[&exporter, &importer, &system], missing).await;
        let config = format!(
            "operator: {}\nsystem_account: {}\nresolver: URL(\"{url}\")\n",
            operator.jwt,
            system.key()
        );
        let server = cx.server(&config).await;
        server.allow_errors("Can't locate account");
        let mut sub = importer.user(json!({})).connect(&server).await;
        sub.send("SUB test 1\r\n").await;
        sub.flush().await;
        let mut publisher = exporter.user(json!({})).connect(&server).await;
        if pushed {
            let jwt = operator.sign(&exporter, offered());
            let subject = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", exporter.key());
            let mut admin = system.user(json!({})).connect(&server).await;
            admin.send(format!("PUB {subject} {}\r\n{jwt}\r\n", jwt.len())).await;
        }
        reaches(&mut publisher, &mut sub).await;
    }
}

/// Two accounts that import from each other what neither exports.
async fn imports_without_an_export(cx: Cx) {
    let operator = Operator::new();
    let (mut one, mut two) = (operator.account(json!({})), operator.account(json!({})));
    let import = |from: &Account| json!({"nats": {"imports": [{"account": from.key(), "subject": "test", "type": "stream"}]}});
    one.jwt = operator.sign(&one, import(&two));
    two.jwt = operator.sign(&two, import(&one));
    let url = web_with(&[&one, &two], Vec::new()).await;
    let server = cx.server(&format!("operator: {}\nresolver: URL(\"{url}\")", operator.jwt)).await;
    server.allow_errors("has issues importing");
    let mut first = one.user(json!({})).connect(&server).await;
    let mut second = two.user(json!({})).connect(&server).await;
    first.send("SUB test 1\r\n").await;
    first.flush().await;
    second.send("PUB test 2\r\nno\r\n").await;
    second.flush().await;
    first.send("PUB test 3\r\nown\r\n").await;
    assert_eq!(first.read_msg().await.payload, "own");
    one.user(json!({})).connect(&server).await;
}

async fn accounts_from_the_web_in_a_cluster(cx: Cx) {
    let operator = Operator::new();
    let (exporter, importer) = sharing(&operator, true);
    let url = web_with(&[&exporter, &importer], Vec::new()).await;
    let config = |routes: &str| {
        format!(
            "operator: {}\nresolver: URL(\"{url}\")\n\
             cluster {{ name: C, listen: '127.0.0.1:-1', no_advertise: true, routes: [{routes}] }}",
            operator.jwt
        )
    };
    let first = cx.server(&config("")).await;
    let second = cx.server(&config(&route_to(&first))).await;
    let servers = [first, second];
    servers.iter().for_each(Server::allow_lost_peers);
    formed(&servers).await;
    // The second server does not know the accounts when the subscription is made.
    let mut sub = importer.user(json!({})).connect(&servers[0]).await;
    sub.send("SUB > 1\r\n").await;
    sub.flush().await;
    let mut own = importer.user(json!({})).connect(&servers[1]).await;
    reaches(&mut own, &mut sub).await;
    let mut publisher = exporter.user(json!({})).connect(&servers[1]).await;
    reaches(&mut publisher, &mut sub).await;
}

async fn users_learn_their_permissions(cx: Cx) {
    let operator = Operator::new();
    let denied = json!({"nats": {"default_permissions": {"sub": {"deny": ["foo"]}}}});
    let account = operator.account(denied);
    let known = [account.jwt.as_str()];
    let members: [(&Cx, &str, &[&str]); 3] = [(&cx, "type: full", &known); 3];
    let realms = Realms::start(&members, operator).await;
    let user: User = account.user(json!({}));
    for at in 0..60 {
        let mut c = user.connect(&realms.servers[at % 3]).await;
        c.send("SUB answer 1\r\nPUB $SYS.REQ.USER.INFO answer 0\r\n\r\n").await;
        let answer: Value = serde_json::from_str(&c.read_msg().await.payload).unwrap();
        let deny = &answer["data"]["permissions"]["subscribe"]["deny"];
        assert_eq!(*deny, json!(["foo"]), "{answer}");
    }
}
