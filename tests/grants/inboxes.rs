//! `$CAN.inbox` gives a user its own answers, and nobody else's.

use super::*;
use nats_testkit::mqtt::{CLEAN, Mqtt, hello};
use nats_testkit::{cluster_of, free_port, oracle};

const USERS: [(&str, &str); 4] = [
    ("joe", "$CAN.read.S $CAN.own.S.d $CAN.info.S time"),
    ("spy", "$CAN.info.S $CAN.read.KV_B $CAN.consume.KV_B.c $CAN.manage.M time"),
    ("api", "$JS.API.> $JS.FC.> _INBOX.> +lookup"),
    ("boss", "$CAN.manage.S"),
];

fn push_to(to: &str) -> Value {
    creation("S", json!({"deliver_subject": to, "inactive_threshold": 3_600_000_000_000_u64}))
}

/// `spy` subscribes to the inboxes of `joe` and `admin`, whose requests `far` answers.
fn overhear(near: &Server, far: &Server) {
    let (mut joe, mut spy, mut admin) =
        (near.client("joe"), near.client("spy"), near.client("admin"));
    let mut service = far.client("admin");
    let (requests, overheard) = (service.subscribe("time"), spy.subscribe("_INBOX.same.*"));
    service.flush();
    spy.flush();
    for client in [&mut joe, &mut admin] {
        let answers = client.subscribe("_INBOX.same.*");
        let request = eventually("the service is known", || {
            client.drain(answers);
            client.publish("time", "_INBOX.same.1", "", "");
            client.flush();
            service.drain(requests).pop()
        });
        assert_eq!(request.reply.split('.').count(), 3);
        // What a responder sees is of no use to others.
        spy.subscribe(&request.reply);
        spy.flush();
        service.publish(&request.reply, "", "", "noon");
        let mut all = std::iter::repeat_with(|| client.next(answers));
        assert_eq!(all.find(|it| !it.is_status()).unwrap().subject, "_INBOX.same.1");
        client.publish("$JS.API.STREAM.MSG.GET.S", "_INBOX.same.2", "", r#"{"seq":2}"#);
        while client.next(answers).subject != "_INBOX.same.2" {}
        let pushed = client.subscribe("_INBOX.same.3");
        client.api_ok("CONSUMER.CREATE.S", &push_to("_INBOX.same.3"));
        assert_eq!(text(&client.next(pushed)), "s.a.1");
        service.drain(requests);
    }
    assert!(spy.drain(overheard).is_empty() && spy.drain(overheard + 2).is_empty());
    assert_eq!(spy.errors, [""; 0]);
}

#[test]
fn nobody_overhears_an_inbox_by_the_grant() {
    let (server, _) = start(&USERS);
    overhear(&server, &server);
}

#[test]
fn inboxes_work_beside_upstreams_server() {
    let Some(upstream) = oracle::binary() else { return };
    let servers = cluster_of(2, &config(&USERS), |server, at, _| {
        server.program = (at == 1).then(|| upstream.clone());
    });
    let mut admin = servers[0].client("admin");
    fill(&mut admin, 2);
    admin.move_leader("STREAM", "S", "n2");
    overhear(&servers[0], &servers[1]);
}

#[test]
fn nobody_sends_anything_to_the_inbox_of_another() {
    let (server, mut admin) = start(&USERS);
    admin.api_ok("CONSUMER.CREATE.KV_B.c", &creation("KV_B", json!({"durable_name": "c"})));
    let (mut joe, mut spy) = (server.client("joe"), server.client("spy"));
    let (sid, of_admin) = (joe.subscribe("_INBOX.joe"), admin.subscribe("_INBOX.joe"));
    admin.flush();
    let mut new = push_to("_INBOX.joe");
    new["config"]["deliver_policy"] = json!("new");
    let name = joe.api_ok("CONSUMER.CREATE.S", &new)["name"].take();
    let info = spy.api_ok(&format!("CONSUMER.INFO.S.{}", name.as_str().unwrap()), &Value::Null);
    for to in [info["config"]["deliver_subject"].as_str().unwrap(), "_INBOX.joe"] {
        spy.publish("$JS.API.CONSUMER.MSG.NEXT.KV_B.c", to, "", "1");
        let push = creation("KV_B", json!({"deliver_subject": to}));
        spy.publish("$JS.API.CONSUMER.CREATE.KV_B", "", "", push.to_string());
        spy.api_ok("CONSUMER.CREATE.KV_B", &push);
        let taker = json!({"name": "M", "subjects": [to], "no_ack": true});
        assert_refused(&mut spy, "STREAM.CREATE.M", &taker, "may not subscribe");
    }
    assert_eq!(text(&spy.request("$JS.API.CONSUMER.MSG.NEXT.KV_B.c", "", "1")), "$KV.B.app.x");
    admin.request("s.a.3", "", "later");
    assert_eq!(text(&joe.next(sid)), "later");
    assert!(joe.errors.is_empty() && admin.drain(of_admin).is_empty(), "{:?}", joe.errors);
}

#[test]
fn a_durable_push_consumer_stays_with_its_user() {
    let (server, mut admin) = start(&USERS);
    let config =
        json!({"durable_name": "d", "deliver_subject": "_INBOX.d", "deliver_policy": "new"});
    let mut config =
        server.client("joe").api_ok("CONSUMER.CREATE.S.d", &creation("S", config))["config"].take();
    config["description"] = json!("updated");
    server.client("boss").api_ok("CONSUMER.CREATE.S.d", &creation("S", config.clone()));
    // A client that returns uses the name that it knows, or the one in the information.
    for to in ["_INBOX.d", config["deliver_subject"].as_str().unwrap()] {
        let mut joe = server.client("joe");
        let sid = joe.subscribe(to);
        joe.flush();
        admin.request("s.a.3", "", to);
        while text(&joe.next(sid)) != to {}
    }
}

#[test]
fn the_grant_works_beside_ordinary_permissions() {
    let (server, mut admin) = start(&USERS);
    let mut client = server.client("api");
    let (inbox, sid) = client.inbox();
    let mut request = push_to(&inbox);
    request["config"]["idle_heartbeat"] = json!(100_000_000);
    client.api_ok("CONSUMER.CREATE.S", &request);
    let heartbeat = std::iter::repeat_with(|| client.next(sid)).nth(4).unwrap();
    assert!(heartbeat.subject == inbox && heartbeat.is_status(), "{heartbeat:?}");
    let status = client.request("_INBOX.nobody", "", "");
    assert!(status.headers.starts_with("NATS/1.0 503") && !status.subject.contains('~'));

    let (traces, of_traces) = client.inbox();
    client.publish("_INBOX.x", "", &format!("NATS/1.0\r\nNats-Trace-Dest: {traces}\r\n\r\n"), "");
    assert_eq!(client.next(of_traces).subject, traces);

    // It passes on a request, whose inbox is not its own.
    let (requests, (inbox, answers)) = (client.subscribe("lookup"), admin.inbox());
    client.flush();
    admin.publish("lookup", &inbox, "", "");
    let reply = client.next(requests).reply;
    client.publish("$JS.API.DIRECT.GET.S.s.a.1", &reply, "", "");
    assert_eq!(text(&admin.next(answers)), "s.a.1");
}

#[test]
fn a_caller_draws_no_answer_away_from_a_service() {
    let service = "{user: u, password: u, permissions: {
        publish: '$CAN.read.S', subscribe: ['$CAN.inbox', lookup], allow_responses: true }}";
    let (server, mut admin) = start_with(&format!(
        "{JETSTREAM}authorization {{ users: [{{user: admin, password: admin}}, {service}] }}"
    ));
    let mut service = server.client("u");
    let (requests, own) = (service.subscribe("lookup"), service.subscribe("_INBOX.u.*"));
    service.flush();
    let answers = admin.subscribe("_INBOX.*.1");
    for reply in ["_INBOX.u.1", "_INBOX.admin.1"] {
        admin.publish("lookup", reply, "", "");
        service.next(requests);
        service.publish("$JS.API.DIRECT.GET.S.s.a.1", reply, "", "");
    }
    assert_eq!(service.next(own).subject, "_INBOX.u.1");
    while admin.next(answers).subject != "_INBOX.admin.1" {}
}

#[test]
fn inboxes_outlast_a_reload_that_gives_or_takes_the_grant() {
    let with = |permissions: &str| {
        let users =
            format!("{{user: admin, password: admin}}, {{user: u, password: u, {permissions}}}");
        format!("{JETSTREAM}authorization {{ users: [{users}] }}")
    };
    let granted = "permissions { publish: '$CAN.info.S' }";
    let (server, mut admin) = start_with(&with(granted));
    let mut client = server.client("u");
    let sid = client.subscribe("_INBOX.u.*");
    let shared = "permissions { publish: '$JS.API.>', subscribe: '_INBOX.>' }";
    for permissions in [shared, granted, "", granted] {
        reload(&server, &with(permissions));
        admin.publish("_INBOX.u.1", "", "", "");
        admin.flush();
        assert_eq!(client.drain(sid).is_empty(), permissions == granted);
        client.publish("$JS.API.STREAM.INFO.S", "_INBOX.u.2", "", "");
        assert_eq!(client.next(sid).subject, "_INBOX.u.2");
    }
    reload(&server, &with("permissions { publish: a, subscribe: a }"));
    client.flush();
    assert_eq!(
        client.errors,
        [format!("'Permissions Violation for Subscription to \"_INBOX.u.*\" (sid \"{sid}\")'")]
    );
}

/// A user `u` who may have the consumer `d`, and who subscribes by `subscribe`.
fn with_owner(subscribe: &str) -> String {
    let user = format!(
        "{{user: u, password: u, permissions: {{
            publish: ['$CAN.own.S.d', '$CAN.read.S'], subscribe: '{subscribe}' }} }}"
    );
    format!("{JETSTREAM}authorization {{ users: [{{user: admin, password: admin}}, {user}] }}")
}

#[test]
fn deliveries_outlast_a_reload_that_gives_or_takes_the_grant() {
    for [first, second] in [["_INBOX.>", "$CAN.inbox"], ["$CAN.inbox", "_INBOX.>"]] {
        let (server, mut admin) = start_with(&with_owner(first));
        let mut client = server.client("u");
        let sids = ["_INBOX.durable", "_INBOX.watcher"].map(|to| client.subscribe(to));
        let durable = json!({"durable_name": "d", "deliver_subject": "_INBOX.durable"});
        client.api_ok("CONSUMER.CREATE.S.d", &creation("S", durable));
        client.api_ok("CONSUMER.CREATE.S", &push_to("_INBOX.watcher"));
        for subscribe in [second, second, first] {
            reload(&server, &with_owner(subscribe));
            let body = admin.request("s.a.3", "", "").json()["seq"].to_string();
            admin.request("s.a.3", "", &body);
            sids.iter().for_each(|sid| while text(&client.next(*sid)) != body {});
        }
        assert_eq!(client.errors, [""; 0]);
    }
}

#[test]
fn a_watcher_that_a_reload_has_kept_can_replace_its_consumer() {
    let (server, _) = start_with(&with_owner("_INBOX.>"));
    let mut client = server.client("u");
    let sid = client.subscribe("_INBOX.watcher");
    let first = client.api_ok("CONSUMER.CREATE.S", &push_to("_INBOX.watcher"))["name"].take();
    reload(&server, &with_owner("$CAN.inbox"));
    client.api_ok(&format!("CONSUMER.DELETE.S.{}", first.as_str().unwrap()), &Value::Null);
    let second = client.api_ok("CONSUMER.CREATE.S", &push_to("_INBOX.watcher"))["name"].take();
    while !client.next(sid).reply.contains(second.as_str().unwrap()) {}
}

/// Users bind to the consumers that others have made.
fn bind_to_consumers_of_others(server: &Server) {
    let (mut admin, mut joe) = (server.client("admin"), server.client("joe"));
    for maker in ["admin", "boss"] {
        let config = json!({"durable_name": "d", "deliver_subject": format!("_INBOX.{maker}")});
        let made = server.client(maker).api_ok("CONSUMER.CREATE.S.d", &creation("S", config));
        let to = made["config"]["deliver_subject"].as_str().unwrap();
        let mut spy = server.client("spy");
        let overheard = spy.subscribe(to);
        let sid = joe.subscribe(to);
        assert_eq!(text(&joe.next(sid)), "s.a.1");
        assert!(spy.drain(overheard).is_empty());

        // That subscription gives no right to send anything to others who read there.
        let mut new = push_to(to);
        new["config"]["filter_subject"] = json!("s.b.1");
        let own = joe.api_ok("CONSUMER.CREATE.S", &new);
        assert_ne!(own["config"]["deliver_subject"], to);
        admin.api_ok("CONSUMER.DELETE.S.d", &Value::Null);
    }
    assert_eq!(joe.errors, [""; 0]);
}

#[test]
fn the_grant_for_a_consumer_includes_its_inbox() {
    let (server, _) = start(&USERS);
    bind_to_consumers_of_others(&server);

    let servers = cluster_of(3, &config(&USERS), |_, _, _| {});
    fill(&mut servers[0].client("admin"), 3);
    bind_to_consumers_of_others(&servers[1]);
}

#[test]
fn a_subscription_may_come_before_its_server_knows_the_consumer() {
    let (alone, _) = start(&USERS);
    let servers = cluster_of(3, &config(&USERS), |_, _, _| {});
    fill(&mut servers[0].client("admin"), 3);
    for server in [&alone, &servers[1]] {
        for maker in ["admin", "boss"] {
            let (mut maker, mut joe) = (server.client(maker), server.client("joe"));
            let config = json!({"durable_name": "d", "deliver_subject": "_INBOX.d"});
            let mut create = || maker.api_ok("CONSUMER.CREATE.S.d", &creation("S", config.clone()));
            let to = create()["config"]["deliver_subject"].take();
            server.client("admin").api_ok("CONSUMER.DELETE.S.d", &Value::Null);
            let sid = joe.subscribe(to.as_str().unwrap());
            joe.flush();
            create();
            assert_eq!(text(&joe.next(sid)), "s.a.1");
            assert_eq!(joe.errors, [""; 0]);
            maker.api_ok("CONSUMER.DELETE.S.d", &Value::Null);
        }
    }
}

#[test]
fn a_router_that_hears_all_inboxes_passes_on_the_requests_of_a_user_with_the_grant() {
    let users = "{user: router, password: router, permissions: {publish: worker}}
        {user: worker, password: worker, permissions: {subscribe: worker, allow_responses: true}}";
    let caller = user("joe", "front");
    let server = Server::start(&format!("authorization {{ users: [{users}\n{caller}] }}"));
    let [mut router, mut worker, mut joe] = ["router", "worker", "joe"].map(|it| server.client(it));
    let (front, work, (inbox, answers)) =
        (router.subscribe("front"), worker.subscribe("worker"), joe.inbox());
    router.flush();
    worker.flush();
    joe.publish("front", &inbox, "", "");
    joe.flush();
    let reply = router.next(front).reply;
    router.publish("worker", &reply, "", "");
    router.flush();
    let reply = worker.next(work).reply;
    worker.publish(&reply, "", "", "done");
    worker.flush();
    assert_eq!(text(&joe.next(answers)), "done");
}

#[test]
fn an_mqtt_client_has_only_the_inbox_of_its_session() {
    let port = free_port();
    let _scene = start_with(&format!("{}mqtt {{ listen: 127.0.0.1:{port} }}", config(&USERS)));
    let mut device = Mqtt::connect(port, &hello(CLEAN, "d", &[], "spy"));
    let own = format!("_INBOX/{}/a", nats_server::model::short_hash("d"));
    assert_eq!(device.subscribe(&["_INBOX/joe/a", &own], 0).unwrap(), [0x80, 0]);
}
