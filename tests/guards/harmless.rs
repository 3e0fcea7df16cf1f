//! The guards let pass what concerns nobody but its sender.

use nats_testkit::{Client, JETSTREAM, Server, cluster, eventually};
use serde_json::{Value, json};

/// A configuration with the user `a`, who may do all, and the user `u` with these permissions.
pub(super) fn users(permissions: &str) -> String {
    format!(
        "{JETSTREAM}accounts {{ A {{ jetstream: on, users: [
            {{user: a, password: a}}, {{user: u, password: u, permissions: {{{permissions}}}}}
        ] }} }}\n"
    )
}

/// Runs `check` on a single server and in a cluster, with the stream `S` and one message on `s.1`.
fn everywhere(permissions: &str, check: impl Fn(&Server, &mut Client)) {
    let config = users(permissions);
    for servers in [vec![Server::start(&config)], cluster(2, &config)] {
        let mut owner = servers[0].client("a");
        let replicas = servers.len();
        let config = json!({"name": "S", "subjects": ["s.*"], "allow_direct": true, "num_replicas": replicas});
        owner.api_ok("STREAM.CREATE.S", &config);
        owner.request("s.1", "", "first");
        eventually("each replica has it", || {
            servers.iter().all(|server| server.get("/jsz")["messages"] == 1).then_some(())
        });
        check(&servers[0], &mut owner);
    }
}

fn consumer(config: &Value) -> Value {
    json!({"stream_name": "S", "config": config})
}

#[test]
fn a_private_inbox_gets_responses_acks_and_deliveries() {
    everywhere("publish: {deny: 'reply.>'}, subscribe: 'reply.u.>'", |server, owner| {
        owner.subscribe(">");
        owner.flush();
        let mut user = server.client("u");
        let (answers, pushed) = (user.subscribe("reply.u.x.*"), user.subscribe("reply.u.push"));
        let push = consumer(&json!({"deliver_subject": "reply.u.push"})).to_string();
        for (subject, body) in
            [("$JS.API.INFO", ""), ("s.2", ""), ("$JS.API.CONSUMER.CREATE.S", &push)]
        {
            user.publish(subject, "reply.u.x.1", "", body);
            let answer = user.next(answers).json();
            assert!(answer["error"].is_null(), "{answer}");
        }
        assert_eq!(user.next(pushed).body, b"first");
    });
}

#[test]
fn an_inbox_by_its_name_works_beside_other_listeners() {
    everywhere("publish: {deny: 'app-inbox.>'}", |server, owner| {
        owner.subscribe("app-inbox.>");
        owner.flush();
        let mut user = server.client("u");
        let answers = user.subscribe("app-inbox.u.*");
        user.publish("s.2", "app-inbox.u.1", "", "");
        assert_eq!(user.next(answers).json()["seq"], 2);
    });
}

#[test]
fn a_service_passes_a_request_on_to_a_direct_get() {
    let permissions = "publish: '$JS.API.DIRECT.GET.>', subscribe: lookup, allow_responses: true";
    everywhere(permissions, |server, owner| {
        let mut service = server.client("u");
        let (requests, (inbox, answers)) = (service.subscribe("lookup"), owner.inbox());
        service.flush();
        owner.publish("lookup", &inbox, "", "");
        let reply = service.next(requests).reply;
        service.publish("$JS.API.DIRECT.GET.S.s.1", &reply, "", "");
        assert_eq!(owner.next(answers).body, b"first");
    });
}

#[test]
fn a_worker_pulls_to_its_queue_group() {
    let permissions = "publish: '$JS.API.CONSUMER.MSG.NEXT.S.C', subscribe: ['work workers']";
    everywhere(permissions, |server, owner| {
        owner.api_ok("CONSUMER.CREATE.S.C", &consumer(&json!({"durable_name": "C"})));
        let mut worker = server.client("u");
        worker.send("SUB work workers 1000\r\n");
        worker.publish("$JS.API.CONSUMER.MSG.NEXT.S.C", "work", "", "1");
        assert_eq!(worker.next(1000).body, b"first");
    });
}

#[test]
fn acks_reach_another_connection_of_the_user() {
    everywhere("publish: 's.*'", |server, _| {
        let (mut reader, mut writer) = (server.client("u"), server.client("u"));
        let acks = reader.subscribe("acks");
        reader.flush();
        writer.publish("s.2", "acks", "", "");
        assert_eq!(reader.next(acks).json()["seq"], 2);
    });
}

#[test]
fn a_request_may_leave_a_denied_target_as_it_is() {
    everywhere("publish: {deny: 'out.>'}", |server, owner| {
        let stream = |dest: &str, most: u64| {
            let republish = json!({"src": "r.>", "dest": dest});
            json!({"name": "R", "subjects": ["r.>"], "republish": republish, "max_msgs": most})
        };
        let push = |to: &str| consumer(&json!({"durable_name": "C", "deliver_subject": to}));
        owner.api_ok("STREAM.CREATE.R", &stream("out.r.>", 1));
        owner.api_ok("CONSUMER.CREATE.S.C", &push("out.c"));
        let mut user = server.client("u");
        // This server may apply the cluster's changes a moment after the one that has answered.
        eventually("both pass", || {
            let update = user.api("STREAM.UPDATE.R", &stream("out.r.>", 2));
            let declared = user.api("CONSUMER.CREATE.S.C", &push("out.c"));
            (update["error"].is_null() && declared["error"].is_null()).then_some(())
        });
        assert_eq!(user.api("STREAM.UPDATE.R", &stream("out.other.>", 2))["error"]["code"], 403);
        assert_eq!(user.api("CONSUMER.CREATE.S.C", &push("out.other"))["error"]["code"], 403);
        assert_eq!(user.api("CONSUMER.CREATE.S.D", &push("out.c"))["error"]["code"], 403);
    });
}

#[test]
fn a_mirror_republishes_what_its_origin_has() {
    everywhere("publish: {deny: 'admin.>'}", |server, owner| {
        owner.api_ok("STREAM.CREATE.ADMIN", &json!({"name": "ADMIN", "subjects": ["admin.>"]}));
        let mirror =
            |of: &str| json!({"name": "M", "mirror": {"name": of}, "republish": {"dest": ">"}});
        let mut user = server.client("u");
        assert_eq!(user.api("STREAM.CREATE.M", &mirror("ADMIN"))["error"]["code"], 403);
        user.api_ok("STREAM.CREATE.M", &mirror("S"));
    });
}

#[test]
fn a_responder_answers_its_own_request() {
    let server = Server::start(&users("publish: ask, allow_responses: true"));
    let mut user = server.client("u");
    let (asked, answers) = (user.subscribe("ask"), user.subscribe("mine"));
    user.publish("ask", "mine", "", "");
    user.next(asked);
    user.publish("mine", "", "", "answer");
    assert_eq!(user.next(answers).body, b"answer");
}

#[test]
fn an_account_that_borrows_the_api_hears_nothing_of_the_servers_own() {
    let config = format!(
        "{JETSTREAM}accounts {{
            A {{ jetstream: on, exports: [{{service: '$JS.API.>'}}] }}
            B {{ users: [{{user: b, password: b}}], imports: [{{service: {{account: A, subject: '$JS.API.INFO'}}}}] }}
            C {{ users: [{{user: c, password: c}}] }}
        }}\n"
    );
    for servers in [vec![Server::start(&config)], cluster(2, &config)] {
        let ask = |user| servers[0].client(user).request("$JS.API.CONSUMER.INFO.S.C", "", "");
        assert!(ask("b").headers.starts_with("NATS/1.0 503"));
        assert_eq!(ask("c").json()["error"]["err_code"], 10039);
    }
}
