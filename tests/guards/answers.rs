//! An answer reaches only whoever asked, unless that user may publish to the reply subject.

use nats_testkit::{
    Client, JETSTREAM, Message, Server, cluster, cluster_of, eventually, free_port, oracle,
};
use serde_json::{Value, json};

/// `caller` may read `news.>`, but not write it. `echo` may only respond, `wide` may also publish
/// there, and `proxy` passes requests on. X has a service, and takes `events` into a stream.
const ACCOUNTS: &str = "accounts {
    A { jetstream: on, users: [
        {user: a, password: a}
        {user: caller, password: caller, permissions: {
            publish: [echo, wide, proxy, far, events, alias, nobody, 's.*', '$JS.>']
            subscribe: ['news.>', '_INBOX.>'] }}
        {user: echo, password: echo, permissions: {subscribe: [echo, worker], allow_responses: true}}
        {user: wide, password: wide, permissions: {subscribe: wide, publish: 'news.>'}}
        {user: proxy, password: proxy, permissions: {
            subscribe: proxy, publish: [worker, '$JS.API.DIRECT.>'], allow_responses: true }}
        {user: link, password: link, permissions: {
            publish: [echo, wide, 's.*', '$JS.>', ready], subscribe: ['news.>', '_INBOX.>', far], allow_responses: true }}
        {user: barred, password: barred, permissions: {publish: {deny: 'news.>'}}} ]
        mappings: {alias: echo}
        exports: [{stream: events}]
        imports: [{service: {account: X, subject: far}}, {stream: {account: X, subject: 'news.>'}}] }
    X { jetstream: on, users: [{user: x, password: x}]
        exports: [{service: far}, {stream: 'news.>'}]
        imports: [{stream: {account: A, subject: events}}] }
    SYS {}
}
system_account: SYS\n";

fn config() -> String {
    format!("{JETSTREAM}{ACCOUNTS}")
}

/// A client with one subscription, which the server has.
struct Listener {
    client: Client,
    sid: u32,
}

impl Listener {
    fn new(server: &Server, user: &str, subject: &str) -> Self {
        let mut client = server.client(user);
        let sid = client.subscribe(subject);
        client.flush();
        Self { client, sid }
    }

    #[track_caller]
    fn next(&mut self) -> Message {
        self.client.next(self.sid)
    }

    /// Sends a request with the reply subject `news.1`.
    #[track_caller]
    fn ask(&mut self, to: &str, body: &str) {
        self.client.publish(to, "news.1", "", body);
        self.client.flush();
    }

    /// Answers the next request as any service does.
    #[track_caller]
    fn answer(&mut self) {
        let request = self.next();
        assert_eq!(request.reply, "news.1");
        self.client.publish(&request.reply, "", "", "answer");
        self.client.flush();
        assert_eq!(self.client.errors, [""; 0]);
    }

    /// The next message, which must be on `news.1`.
    #[track_caller]
    fn answered(&mut self) -> Message {
        let answer = self.next();
        assert!(answer.subject == "news.1" && !answer.is_status(), "{answer:?}");
        answer
    }

    /// Waits until messages of `from` to `subject` arrive, and returns what has come before.
    #[track_caller]
    fn hears(&mut self, from: &mut Client, subject: &str) -> Vec<Message> {
        let mut all = Vec::new();
        eventually("the subscription is known", || {
            from.publish(subject, "", "", "probe");
            from.flush();
            all.extend(self.client.drain(self.sid));
            all.iter().any(|it| it.body == b"probe").then_some(())
        });
        from.publish(subject, "", "", "last probe");
        all.extend(
            std::iter::repeat_with(|| self.next()).take_while(|it| it.body != b"last probe"),
        );
        all.retain(|it| it.body != b"probe");
        all
    }
}

/// Creates the stream S with a message and the consumer C.
fn fill(owner: &mut Client, more: &Value) {
    let mut config =
        json!({"name": "S", "subjects": ["s.*"], "allow_direct": true, "allow_batched": true});
    config["placement"] = more["placement"].clone();
    eventually("the stream is there", || {
        owner.api("STREAM.CREATE.S", &config)["error"].is_null().then_some(())
    });
    eventually("it has a message", || {
        (!owner.request("s.1", "", "first").is_status()).then_some(())
    });
    let consumer =
        json!({"stream_name": "S", "config": {"durable_name": "C", "ack_policy": "explicit"}});
    owner.api_ok("CONSUMER.CREATE.S.C", &consumer);
}

/// A caller on `near` asks the services on `far`, while a user on each listens on its reply subject.
fn ask_services(near: &Server, far: &Server) {
    let mut victims = [near, far].map(|server| Listener::new(server, "a", "news.*"));
    let [mut echo, mut wide] = ["echo", "wide"].map(|name| Listener::new(far, name, name));
    let mut caller = Listener::new(near, "caller", "news.*");
    echo.hears(&mut caller.client, "echo");
    wide.hears(&mut caller.client, "wide");
    // Subscriptions are announced in order, so the far server knows that of the near victim too.
    caller.hears(&mut far.client("a"), "news.probe");

    caller.ask("echo", "");
    echo.answer();
    assert_eq!(caller.answered().body, b"answer");
    // A responder with rights of its own answers to all.
    caller.ask("wide", "");
    let request = wide.next();
    wide.client.publish(&request.reply, "", "", "to all");
    for listener in victims.iter_mut().chain([&mut caller]) {
        let mut bodies = std::iter::repeat_with(|| listener.next().body);
        assert_eq!(bodies.find(|body| !body.ends_with(b"probe")).unwrap(), b"to all");
    }
}

/// The caller on `near` uses the stream S by the API `api`. Nobody else gets its answers.
fn ask_jetstream(near: &Server, api: &str, far: &Server) {
    let mut owner = far.client("a");
    let mut victims = [near, far].map(|server| Listener::new(server, "a", "news.>"));
    let mut caller = Listener::new(near, "caller", "news.>");
    for to in
        [format!("{api}.DIRECT.GET.S.s.1"), "s.2".into(), format!("{api}.CONSUMER.MSG.NEXT.S.C")]
    {
        let body = if to.contains("NEXT") { r#"{"batch":1,"no_wait":true}"# } else { "" };
        let answer = eventually("the request has a responder", || {
            caller.client.publish(&to, "news.1", "", body);
            Some(caller.next()).filter(|it| !it.headers.starts_with("NATS/1.0 503"))
        });
        let is_ack = to == "s.2" && answer.subject == "news.1" && answer.json()["seq"] == 2;
        assert!(is_ack || answer.body == b"first", "{to}: {answer:?}");
    }
    assert_eq!(caller.client.errors, [""; 0]);
    for victim in &mut victims {
        let mut heard = victim.hears(&mut owner, "news.probe");
        heard.retain(|it| !it.body.ends_with(b"probe"));
        assert!(heard.is_empty(), "{heard:?}");
    }
}

#[test]
fn only_the_caller_gets_the_answers_of_one_server() {
    let server = Server::start(&config());
    fill(&mut server.client("a"), &Value::Null);
    ask_services(&server, &server);
    ask_jetstream(&server, "$JS.API", &server);
}

#[test]
fn only_the_caller_gets_the_answers_in_a_cluster() {
    let servers = cluster(3, &config());
    fill(&mut servers[0].client("a"), &Value::Null);
    ask_services(&servers[2], &servers[0]);
    let info = servers[0].client("a").api_ok("STREAM.INFO.S", &Value::Null);
    let follower = &servers[usize::from(info["cluster"]["leader"] == "n1")];
    ask_jetstream(follower, "$JS.API", &servers[2]);
}

#[test]
fn only_the_caller_gets_the_answers_of_upstreams_jetstream() {
    let Some(upstream) = oracle::binary() else { return };
    let servers = cluster_of(2, &config(), |server, at, config| {
        server.program = (at == 1).then(|| upstream.clone());
        server.configure(&format!("{config}\nserver_tags: [t{at}]"));
    });
    fill(&mut servers[0].client("a"), &json!({"placement": {"tags": ["t1"]}}));
    ask_jetstream(&servers[0], "$JS.API", &servers[1]);
    // Its clients see the bare subject, where they may have the right to answer.
    let mut wide = Listener::new(&servers[1], "wide", "wide");
    let mut caller = Listener::new(&servers[0], "caller", "news.1");
    wide.hears(&mut caller.client, "wide");
    caller.ask("wide", "");
    wide.answer();
    caller.answered();
}

#[test]
fn only_the_caller_gets_the_answers_of_another_cluster() {
    let ports = [free_port(), free_port()];
    let [near, far] = [0, 1].map(|at| {
        let other = format!("{{name: G{}, url: 'nats://127.0.0.1:{}'}}", 1 - at, ports[1 - at]);
        let gateway = format!(
            "gateway {{ name: G{at}, listen: 127.0.0.1:{}, gateways: [{other}] }}",
            ports[at]
        );
        let mut server = Server::stopped(&format!("n{at}"), &format!("{ACCOUNTS}{gateway}"));
        server.run();
        server
    });
    ask_services(&near, &far);
}

/// A hub with the stream S, and a leaf node that logs in there as `user`.
fn hub_and_leaf(user: &str, hub_program: Option<std::path::PathBuf>) -> (Server, Server) {
    let port = free_port();
    let config = config().replace("jetstream {", "jetstream { domain: hub,");
    let mut hub =
        Server::stopped("hub", &format!("{config}leafnodes {{ listen: 127.0.0.1:{port} }}"));
    hub.program = hub_program;
    hub.run();
    fill(&mut hub.client("a"), &Value::Null);
    let remote = format!("{{url: 'nats://{user}:{user}@127.0.0.1:{port}', account: A}}");
    (hub, Server::start(&format!("{ACCOUNTS}leafnodes {{ remotes: [{remote}] }}")))
}

#[test]
fn only_the_caller_gets_the_answers_of_another_domain() {
    for user in ["a", "link"] {
        let (hub, leaf) = hub_and_leaf(user, None);
        ask_services(&leaf, &hub);
        ask_jetstream(&leaf, "$JS.hub.API", &hub);
    }
}

#[test]
fn a_caller_gets_the_answers_of_upstreams_hub() {
    let Some(upstream) = oracle::binary() else { return };
    for user in ["a", "link"] {
        let (_hub, leaf) = hub_and_leaf(user, Some(upstream.clone()));
        let mut caller = Listener::new(&leaf, "caller", "news.1");
        let answer = eventually("the hub answers", || {
            caller.ask("$JS.hub.API.DIRECT.GET.S.s.1", "");
            Some(caller.next()).filter(|it| !it.is_status())
        });
        assert_eq!((&*answer.subject, &*answer.body), ("news.1", &b"first"[..]));
    }
}

#[test]
fn only_the_leaf_node_gets_the_answers_that_it_asks_for() {
    let (hub, leaf) = hub_and_leaf("link", None);
    let (mut victim, mut echo) =
        (Listener::new(&hub, "a", "news.*"), Listener::new(&hub, "echo", "echo"));
    let mut caller = Listener::new(&leaf, "a", "news.*");
    echo.hears(&mut caller.client, "echo");
    caller.ask("echo", "");
    echo.answer();
    caller.answered();
    caller.ask("s.2", "");
    assert_eq!(caller.answered().json()["seq"], 2);
    assert!(victim.client.drain(victim.sid).is_empty());
}

#[test]
fn a_leaf_node_that_may_only_respond_answers_only_the_caller() {
    let port = free_port();
    let hub = Server::start(&format!("{ACCOUNTS}leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let mut leaf = Client::open(port);
    leaf.send(format!(
        "CONNECT {}\r\nLS+ echo\r\n",
        json!({"user": "echo", "pass": "echo", "name": "L"})
    ));
    leaf.flush();
    let [mut victim, mut caller] = ["a", "caller"].map(|user| Listener::new(&hub, user, "news.1"));
    caller.ask("echo", "");
    leaf.send("LMSG news.1 6\r\nanswer\r\n");
    caller.answered();
    assert!(victim.client.drain(victim.sid).is_empty());
}

#[test]
fn an_answer_stays_with_its_caller_through_mappings_imports_and_proxies() {
    let server = Server::start(&config());
    fill(&mut server.client("a"), &Value::Null);
    let (mut victim, mut caller) =
        (Listener::new(&server, "a", "*.>"), Listener::new(&server, "caller", "news.1"));
    let mut echo = Listener::new(&server, "echo", "echo");
    caller.ask("alias", "");
    echo.answer();
    caller.answered();

    let mut far = Listener::new(&server, "x", "far");
    caller.ask("far", "");
    let reply = far.next().reply;
    far.client.publish(&reply, "", "", "answer");
    caller.answered();

    far.client.api_ok("STREAM.CREATE.E", &json!({"name": "E", "subjects": ["events"]}));
    caller.ask("events", "");
    assert_eq!(caller.answered().json()["stream"], "E");

    let (mut proxy, mut worker) =
        (Listener::new(&server, "proxy", "proxy"), Listener::new(&server, "echo", "worker"));
    for to in ["$JS.API.DIRECT.GET.S.s.1", "worker"] {
        caller.ask("proxy", "");
        let reply = proxy.next().reply;
        proxy.client.publish(to, &reply, "", "");
        if to == "worker" {
            worker.answer();
        }
        caller.answered();
    }
    let heard = victim.client.drain(victim.sid);
    assert!(heard.iter().all(|it| it.subject.starts_with("$JS.")), "{heard:?}");
}

#[test]
fn the_log_tells_of_a_reply_subject_that_its_user_cannot_hear() {
    let server = Server::start(&config());
    let mut caller = server.client("caller");
    let _listener = Listener::new(&server, "a", "elsewhere.1");
    for reply in ["news.1", "elsewhere.1"] {
        caller.publish("echo", reply, "", "");
    }
    eventually("the log says what to allow", || {
        server.log().contains("may neither subscribe nor publish to \"elsewhere.1\"").then_some(())
    });
    assert!(!server.log().contains("news.1"));
}

#[test]
fn a_caller_aims_no_answer_at_a_stream_or_the_api() {
    let server = Server::start(&config());
    let mut owner = server.client("a");
    owner.api_ok("STREAM.CREATE.N", &json!({"name": "N", "subjects": ["news.>"]}));
    let (mut echo, mut caller) = (Listener::new(&server, "echo", "echo"), server.client("barred"));
    caller.publish("echo", "news.1", "", "");
    echo.answer();
    // Two connections of one service earn nothing by asking each other.
    let mut asker = server.client("proxy");
    let mut worker = Listener::new(&server, "echo", "worker");
    asker.publish("worker", "$JS.API.STREAM.DELETE.N", "", "");
    let reply = worker.next().reply;
    worker.client.publish(&reply, "_INBOX.x", "", "");
    worker.client.flush();
    assert_eq!(owner.request("news.2", "", "").json()["seq"], 1);
    owner.api_ok("STREAM.PURGE.N", &Value::Null);
}

#[test]
fn a_caller_on_its_path_hears_of_no_responders_and_of_its_fast_batch() {
    let server = Server::start(&config());
    fill(&mut server.client("a"), &Value::Null);
    let [mut victim, mut caller] =
        ["a", "caller"].map(|user| Listener::new(&server, user, "news.>"));
    for to in ["nobody", "$JS.API.CONSUMER.MSG.NEXT.S.none"] {
        caller.ask(to, "");
        let status = caller.next();
        assert!(
            status.subject == "news.1" && status.headers.starts_with("NATS/1.0 503"),
            "{status:?}"
        );
    }
    caller.client.publish("s.2", "news.b.10.ok.1.0.$FI", "", "");
    caller.client.publish("s.2", "news.b.10.ok.2.2.$FI", "", "");
    let mut answers = std::iter::repeat_with(|| caller.next());
    let last = answers.find(|it| it.json()["count"] == 2).unwrap();
    assert_eq!(last.subject, "news.b.10.ok.2.2.$FI");
    assert!(victim.client.drain(victim.sid).is_empty());
}

#[test]
fn a_pull_feeds_only_its_users_member_of_a_group_and_ends_with_it() {
    let servers = cluster(3, &config());
    let mut owner = servers[0].client("a");
    fill(&mut owner, &Value::Null);
    let mut others =
        servers.iter().map(|it| Listener::new(it, "a", "news.1 q")).collect::<Vec<_>>();
    let mut caller = Listener::new(&servers[1], "caller", "news.1 q");
    let waiting =
        |owner: &mut Client| owner.api_ok("CONSUMER.INFO.S.C", &Value::Null)["num_waiting"].clone();
    let first = eventually("the consumer is known", || {
        caller.ask("$JS.API.CONSUMER.MSG.NEXT.S.C", r#"{"batch":100}"#);
        Some(caller.next()).filter(|it| !it.is_status())
    });
    assert_eq!(first.body, b"first");
    for _ in 0..20 {
        owner.request("s.1", "", "more");
        assert_eq!(caller.next().body, b"more");
    }
    caller.client.send(format!("UNSUB {}\r\n", caller.sid));
    others.iter_mut().for_each(|other| assert!(other.client.drain(other.sid).is_empty()));
    drop((caller, others));
    eventually("the pull ends", || (waiting(&mut owner) == 0).then_some(()));
}

#[test]
fn a_path_leads_past_no_denial() {
    let server = Server::start(&config());
    let mut caller = Listener::new(&server, "caller", "news.1");
    caller.ask("echo", "");
    caller.next();
    let subs = server.get("/subsz?subs=1")["subscriptions_list"].take();
    let mut subjects = subs.as_array().unwrap().iter().filter_map(|it| it["subject"].as_str());
    let to = subjects.find(|it| it.starts_with("_TO_.")).unwrap().replace('>', "news.1");
    let mut barred = server.client("barred");
    barred.publish(&to, "", "", "");
    barred.publish("$JS.API.INFO", &to, "", "");
    barred.flush();
    assert_eq!(barred.errors.len(), 2, "{:?}", barred.errors);
    let push = json!({"stream_name": "S", "config": {"deliver_subject": to}});
    assert_eq!(barred.api("CONSUMER.CREATE.S", &push)["error"]["code"], 403);
    let republish = json!({"src": "r.*", "dest": to.replace("_TO_", "$1")});
    let stream = json!({"name": "R", "subjects": ["r.*"], "republish": republish});
    assert_eq!(barred.api("STREAM.CREATE.R", &stream)["error"]["code"], 403);
    assert!(caller.client.drain(caller.sid).is_empty());
}

#[test]
fn an_answer_is_no_way_around_the_check_of_a_request_to_jetstream() {
    let server = Server::start(&config());
    let mut echo = Listener::new(&server, "echo", "echo");
    let config = json!({"name": "COPY", "republish": {"src": "COPY", "dest": "news.1"}});
    let mut barred = server.client("barred");
    barred.publish("echo", "$JS.API.STREAM.CREATE.COPY", "", config.to_string());
    let request = echo.next();
    // JetStream answers only requests that have a reply subject.
    echo.client.publish(&request.reply, "_INBOX.unheard", "", &request.body);
    echo.client.flush();
    // An account's changes of streams take effect in order.
    let mut owner = server.client("a");
    owner.api_ok("STREAM.CREATE.LATER", &json!({"name": "LATER"}));
    assert_eq!(owner.api("STREAM.INFO.COPY", &json!({}))["error"]["code"], 404);
}
