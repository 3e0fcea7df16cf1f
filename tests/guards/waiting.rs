//! Nobody waits behind another's look-up or login.

use nats_server::auth::nkey::Kind;
use nats_server::base::limits::RESOLVER_FETCHES_MAX;
use nats_testkit::jwt::Key;
use nats_testkit::{Client, Server, eventually};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use tempfile::TempDir;

const LIMITS: &str = r#""limits":{"subs":-1,"payload":-1,"conn":-1,"imports":-1,"exports":-1}"#;
/// The bcrypt hash of `p`.
const HASH: &str = "$2a$11$8iylw3yAPRm0RbXqgVJ09.uxgjFasrYZTwPPnklu4lupF1pu61SwW";

/// A server with a cache resolver, whose look-ups last until the test answers them.
struct Realm {
    server: Server,
    operator: Key,
    admin: Client,
    look_ups: u32,
    _cache: TempDir,
}

fn login(account: &Key) -> Value {
    let fields = r#""bearer_token":true,"subs":-1,"payload":-1"#;
    json!({"jwt": account.issue("user", &Key::new(Kind::User).public, fields)})
}

/// Sends a `CONNECT`, and waits for nothing.
fn begin(server: &Server, fields: &Value) -> Client {
    let mut client = Client::open(server.port);
    client.send(format!("CONNECT {fields}\r\n"));
    client
}

fn claims(operator: &Key, account: &Key, more: &str) -> String {
    operator.issue("account", &account.public, &format!("{LIMITS}{more}"))
}

fn imports(exporters: &[Key]) -> String {
    let import =
        |key: &Key| json!({"type": "stream", "subject": key.public, "account": key.public});
    format!(r#","imports":{}"#, Value::from_iter(exporters.iter().map(import)))
}

impl Realm {
    /// The cache has these accounts, each with more fields.
    fn new(stored: &[(&Key, &str)]) -> Self {
        let (operator, system) = (Key::new(Kind::Operator), Key::new(Kind::Account));
        let preload = |(key, more): &(&Key, &str)| {
            format!("{}: {}\n", key.public, claims(&operator, key, more))
        };
        let preloads: String = stored.iter().chain(&[(&system, "")]).map(preload).collect();
        let cache = tempfile::tempdir().unwrap();
        let server = Server::start(&format!(
            "operator: {}\nsystem_account: {}\nresolver_preload {{\n{preloads}}}
            resolver {{ type: cache, dir: {:?}, timeout: \"10m\" }}",
            operator.issue("operator", &operator.public, ""),
            system.public,
            cache.path(),
        ));
        let mut admin = Client::connect(server.port, &login(&system));
        let look_ups = admin.subscribe("$SYS.REQ.ACCOUNT.*.CLAIMS.LOOKUP");
        admin.flush();
        Self { server, operator, admin, look_ups, _cache: cache }
    }

    /// Waits for the look-up of `account`, and returns its reply subject.
    fn look_up_of(&mut self, account: &Key) -> String {
        let mut all = std::iter::repeat_with(|| self.admin.next(self.look_ups));
        all.find(|it| it.subject.contains(&account.public)).unwrap().reply
    }

    fn answer(&mut self, reply: &str, account: &Key, more: &str) {
        self.admin.publish(reply, "", "", claims(&self.operator, account, more));
    }
}

#[test]
fn missing_exporters_are_sought_side_by_side_and_hold_up_nobody() {
    let [importer, other] = [Kind::Account; 2].map(Key::new);
    let gone = [Kind::Account; 5].map(Key::new);
    let mut realm = Realm::new(&[(&importer, &imports(&gone)), (&other, "")]);
    let mut first = begin(&realm.server, &login(&importer));
    gone.iter().for_each(|_| drop(realm.admin.next(realm.look_ups)));
    Client::connect(realm.server.port, &login(&other));
    assert!(first.ping(), "it goes on without its imports");
    let revoked = format!(r#"{},"revocations":{{"*":4000000000}}"#, imports(&gone));
    let update = claims(&realm.operator, &importer, &revoked);
    let answer = realm.admin.request("$SYS.REQ.CLAIMS.UPDATE", "", update).json();
    assert_eq!(answer["data"]["code"], 200, "{answer}");
    first.expect_closed();
    assert!(realm.admin.drain(realm.look_ups).is_empty(), "each is sought once");
}

#[test]
fn logins_to_one_account_share_its_look_up() {
    let (mut realm, account) = (Realm::new(&[]), Key::new(Kind::Account));
    let mut clients: Vec<_> = (0..20).map(|_| begin(&realm.server, &login(&account))).collect();
    let reply = realm.look_up_of(&account);
    // The others still get the answer if the one that has caused it leaves.
    clients.remove(0);
    realm.answer(&reply, &account, "");
    assert!(clients.iter_mut().all(Client::ping));
    assert!(realm.admin.drain(realm.look_ups).is_empty());
}

#[test]
fn strangers_hold_no_turns_against_known_accounts() {
    let [importer, exporter] = [Kind::Account; 2].map(Key::new);
    let mut realm = Realm::new(&[(&importer, &imports(std::slice::from_ref(&exporter)))]);
    let stranger = |_| begin(&realm.server, &login(&Key::new(Kind::Account)));
    let _strangers: Vec<_> = (0..RESOLVER_FETCHES_MAX).map(stranger).collect();
    (0..RESOLVER_FETCHES_MAX).for_each(|_| drop(realm.admin.next(realm.look_ups)));
    let mut unknown = begin(&realm.server, &login(&Key::new(Kind::Account)));

    let mut client = begin(&realm.server, &login(&importer));
    let reply = realm.look_up_of(&exporter);
    let export = format!(r#","exports":[{{"type":"stream","subject":"{}"}}]"#, exporter.public);
    realm.answer(&reply, &exporter, &export);
    let sid = client.subscribe(&exporter.public);
    client.flush();
    let mut publisher = Client::connect(realm.server.port, &login(&exporter));
    publisher.publish(&exporter.public, "", "", "news");
    assert_eq!(client.next(sid).body, b"news");

    unknown.stretch_patience(2);
    assert!(!unknown.ping());
    assert!(matches!(&unknown.errors[..], [it] if it.contains("busy")), "{:?}", unknown.errors);
}

#[test]
fn a_deletion_overtakes_the_answer_to_a_look_up() {
    let (mut realm, account) = (Realm::new(&[]), Key::new(Kind::Account));
    let mut client = begin(&realm.server, &login(&account));
    let reply = realm.look_up_of(&account);
    let accounts = format!(r#""accounts":["{}"]"#, account.public);
    let deletion = realm.operator.issue("generic", &realm.operator.public, &accounts);
    realm.admin.request("$SYS.REQ.CLAIMS.DELETE", "", deletion);
    realm.answer(&reply, &account, "");
    assert!(!client.ping());
}

#[test]
fn the_log_names_an_import_that_its_activation_does_not_cover() {
    let [importer, exporter] = [Kind::Account; 2].map(Key::new);
    let token =
        exporter.issue("activation", &importer.public, r#""subject":"p.*","kind":"stream""#);
    let import =
        json!({"type": "stream", "subject": "p.>", "account": exporter.public, "token": token});
    let realm = Realm::new(&[(&importer, &format!(r#","imports":[{import}]"#)), (&exporter, "")]);
    Client::connect(realm.server.port, &login(&importer));
    let parts = [r#"cannot import "p.>""#, r#"covers only "p.*""#];
    eventually("the log says why", || {
        parts.iter().all(|part| realm.server.log().contains(part)).then_some(())
    });
}

/// The status and the body of a monitoring page.
fn page(server: &Server, path: &str, token: &str) -> (String, String) {
    let mut socket = TcpStream::connect(("127.0.0.1", server.http)).unwrap();
    write!(socket, "GET {path} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n").unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().to_owned(), body.to_owned())
}

#[test]
fn a_flood_of_one_users_logins_delays_neither_other_users_nor_probes() {
    let user = |name: &str| format!(r#"{{user: {name}, password: "{HASH}"}}"#);
    let server = Server::start(&format!(
        "accounts {{ A {{ users: [{}, {}] }}, B {{ users: [{}] }} }}
        http_authorization {{ token: \"{HASH}\" }}",
        user("flood"),
        user("neighbour"),
        user("other"),
    ));
    let login = |user: &str| json!({"user": user, "pass": "p"});
    let count = 40 * std::thread::available_parallelism().unwrap().get().min(16);
    let _flood: Vec<_> = (0..count).map(|_| begin(&server, &login("flood"))).collect();
    let _others = ["neighbour", "other"].map(|user| Client::connect(server.port, &login(user)));
    assert_eq!(["p", "q"].map(|token| page(&server, "/healthz", token).0), ["200", "401"]);
    // If each of these cost a hash, the flood would be over first.
    (0..count).for_each(|_| assert_eq!(page(&server, "/healthz", "p").0, "200"));
    let connz: Value = serde_json::from_str(&page(&server, "/connz?acc=A", "p").1).unwrap();
    assert!(connz["total"].as_u64().unwrap() < count as u64, "the flood is still waiting");
}
