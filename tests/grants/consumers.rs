//! Temporary consumers of readers, and consumers that a grant names.

use super::*;

const READERS: [(&str, &str); 3] = [
    ("r", "$CAN.read.S.s.a.> out.>"),
    ("other", "$CAN.read.S.s.a.>"),
    ("two", "$CAN.read.S.s.a.> $CAN.read.S.s.a.1 $CAN.read.S.*.b.*"),
];
const HOUR: u64 = 3_600_000_000_000;

fn lasting() -> Value {
    creation("S", json!({"inactive_threshold": HOUR}))
}

#[test]
fn a_temporary_consumer_is_narrowed_and_a_durable_is_not() {
    let (server, _) = start(&[&READERS[..], &[("o", "$CAN.own.S.d $CAN.read.S.s.a.>")]].concat());
    let mut reader = server.client("r");
    let (inbox, sid) = reader.inbox();
    let wide = creation("S", json!({"filter_subject": "s.>", "deliver_subject": inbox}));
    let info = reader.api_ok("CONSUMER.CREATE.S.t.s.>", &wide);
    assert_eq!(
        (&info["config"]["filter_subject"], &info["num_pending"]),
        (&json!("s.a.>"), &json!(2))
    );
    assert_eq!([(); 2].map(|()| text(&reader.next(sid))), ["s.a.1", "s.a.2"]);
    let outside = creation("S", json!({"filter_subjects": ["s.secret", "s.b.>"]}));
    assert_refused(&mut reader, "CONSUMER.CREATE.S", &outside, "$CAN.read.S.s.secret");
    assert_refused(&mut reader, "CONSUMER.CREATE.S.u.s.a.1", &wide, "differ");
    let info = server.client("two").api_ok("CONSUMER.CREATE.S", &lasting());
    assert_eq!(info["config"]["filter_subjects"], json!(["s.a.>", "*.b.*"]));

    let mut owner = server.client("o");
    let config = |filter| creation("S", json!({"durable_name": "d", "filter_subject": filter}));
    for path in ["CONSUMER.CREATE.S.d", "CONSUMER.DURABLE.CREATE.S.d"] {
        assert_refused(&mut owner, path, &config("s.>"), "$CAN.read.S.s.>");
        assert_refused(&mut owner, path, &config(""), "$CAN.read.S");
        assert_eq!(owner.api_ok(path, &config("s.a.1"))["config"]["filter_subject"], "s.a.1");
    }
}

#[test]
fn a_reader_gets_no_lasting_consumer() {
    let (server, mut admin) = start(&[("r", "$CAN.read.*")]);
    let mut reader = server.client("r");
    for (config, why) in [
        (json!({"durable_name": "c"}), "\"$CAN.own.S.c\" for a consumer with a durable name"),
        (json!({"ack_policy": "explicit"}), "acks"),
        (json!({"ack_policy": "flow_control"}), "acks"),
        (json!({"direct": true}), "direct"),
        (json!({"sourcing": true}), "sourcing"),
        (json!({"metadata": {"ext.dead_letter": "term"}}), "ext. keys"),
        (json!({"inactive_threshold": HOUR + 1}), "an hour"),
        (json!({"pause_until": "2100-01-01T00:00:00Z"}), "a pause"),
    ] {
        assert_refused(&mut reader, "CONSUMER.CREATE.S.c", &creation("S", config), why);
    }
    admin.api_ok("STREAM.CREATE.W", &json!({"name": "W", "retention": "workqueue"}));
    assert!(reader.api("CONSUMER.CREATE.W", &creation("W", json!({})))["error"].is_object());
}

#[test]
fn a_temporary_consumer_replaces_none_and_names_its_creator() {
    let (server, mut admin) = start(&READERS);
    admin.api_ok("CONSUMER.CREATE.S.theirs", &lasting());
    let mut reader = server.client("r");
    for action in ["", "update"] {
        let mut request = lasting();
        request["action"] = json!(action);
        assert_eq!(reader.api("CONSUMER.CREATE.S.theirs", &request)["error"]["err_code"], 10148);
    }
    let forged = creation("S", json!({"metadata": {"created_by": "x", "note": "kept"}}));
    let [first, again, other] = ["r", "r", "other"].map(|user| {
        server.client(user).api_ok("CONSUMER.CREATE.S", &forged)["config"]["metadata"].clone()
    });
    assert!(first["created_by"] != "x" && first["note"] == "kept", "{first}");
    assert!(first == again && first["created_by"] != other["created_by"]);
}

#[test]
fn a_replaced_consumer_is_not_its_former_owners() {
    let (server, mut admin) = start(&READERS);
    let mut reader = server.client("r");
    reader.api_ok("CONSUMER.CREATE.S.t", &lasting());
    assert_eq!(text(&reader.request("$JS.API.CONSUMER.MSG.NEXT.S.t", "", "")), "s.a.1");
    admin.api_ok("CONSUMER.DELETE.S.t", &Value::Null);
    durable(&mut admin, "t");
    assert_refused(&mut reader, "CONSUMER.MSG.NEXT.S.t", &Value::Null, "$CAN.consume.S.t");
}

#[test]
fn a_reader_uses_only_its_own_consumers() {
    let (server, mut admin) = start(&READERS);
    durable(&mut admin, "d");
    server.client("r").api_ok("CONSUMER.CREATE.S.t", &lasting());
    let (mut reader, mut other) = (server.client("r"), server.client("other"));
    for verb in ["INFO", "MSG.NEXT", "DELETE"] {
        assert_refused(&mut other, &format!("CONSUMER.{verb}.S.t"), &Value::Null, ".S.t");
        assert_refused(&mut reader, &format!("CONSUMER.{verb}.S.d"), &Value::Null, ".S.d");
    }
    assert_ack_refused(&mut reader, "$JS.ACK.S.d.1.1.1.1.0", "+NXT");
    assert_eq!(reader.api_ok("CONSUMER.INFO.S.t", &Value::Null)["num_pending"], 2);
    assert_eq!(text(&reader.request("$JS.API.CONSUMER.MSG.NEXT.S.t", "", "")), "s.a.1");
    assert_refused(&mut reader, "CONSUMER.RESET.S.t", &Value::Null, "$CAN.own.S.t");

    // Its own mark is not enough once the consumer delivers more than the reader may have.
    let mut config = reader.api_ok("CONSUMER.CREATE.S.wide", &lasting())["config"].clone();
    config["filter_subject"] = json!("s.>");
    admin.api_ok("CONSUMER.CREATE.S.wide", &creation("S", config));
    assert_refused(&mut reader, "CONSUMER.MSG.NEXT.S.wide", &Value::Null, "$CAN.consume.S.wide");

    reader.api_ok("CONSUMER.DELETE.S.t", &Value::Null);
    for verb in ["INFO", "DELETE"] {
        let answer = reader.api(&format!("CONSUMER.{verb}.S.t"), &Value::Null);
        assert_eq!(answer["error"]["err_code"], 10014);
    }
    let answer = reader.request("$JS.API.CONSUMER.MSG.NEXT.S.t", "", "");
    assert!(answer.headers.starts_with("NATS/1.0 503") && reader.errors.is_empty(), "{answer:?}");
}

#[test]
fn messages_keep_their_order_while_the_server_asks() {
    let (server, mut admin) = start(&READERS);
    let mut reader = server.client("r");
    reader.api_ok("CONSUMER.CREATE.S.t", &lasting());
    let sid = admin.subscribe("$JS.API.CONSUMER.MSG.NEXT.>");
    admin.send(format!("SUB out.> {}\r\n", sid + 100));
    admin.flush();
    let (inbox, answers) = reader.inbox();
    reader.publish("$JS.API.CONSUMER.MSG.NEXT.S.t", &inbox, "", "1");
    reader.publish("out.after", "", "", "");
    admin.next(sid + 100);
    assert_eq!(admin.drain(sid).len(), 1);
    assert_eq!(text(&reader.next(answers)), "s.a.1");
}

#[test]
fn deliveries_go_to_an_inbox_or_where_the_user_may_publish() {
    let (server, _) = start(&[("u", "$CAN.manage.S $CAN.kv-write.B out.> +news.>")]);
    let mut client = server.client("u");
    for to in ["news.x", "elsewhere", "$KV.B.k", "_OTHER.x", "_INBOX.*", "_R_.x", "out.a b"] {
        let request = json!({"deliver_subject": to});
        assert_refused(
            &mut client,
            "CONSUMER.CREATE.S",
            &creation("S", request.clone()),
            "no inbox",
        );
        assert_refused(&mut client, "STREAM.SNAPSHOT.S", &request, "no inbox");
    }
    for to in ["_INBOX.own.1", "out.x"] {
        client.api_ok("CONSUMER.CREATE.S", &creation("S", json!({"deliver_subject": to})));
    }
    let (inbox, sid) = client.inbox();
    client.api_ok("STREAM.SNAPSHOT.S", &json!({"deliver_subject": inbox}));
    client.next(sid);
    client.publish("$JS.SNAPSHOT.ACK.S.id.1024.1", "", "", "");
    client.flush();
    assert!(client.errors.is_empty(), "{:?}", client.errors);
}

#[test]
fn acks_and_flow_control_work_in_both_forms() {
    for (is_v2, tokens) in [(false, 9), (true, 11)] {
        let users = [("c", "$CAN.consume.S.c"), ("d", "$CAN.consume.S.d"), ("r", "$CAN.read.S")];
        let flags = format!("feature_flags {{ js_ack_fc_v2: {is_v2} }}");
        let (server, mut admin) = start_with(&(config(&users) + &flags));
        durable(&mut admin, "c");
        let [mut client, mut stranger, mut reader] = ["c", "d", "r"].map(|it| server.client(it));
        let ack = client.request("$JS.API.CONSUMER.MSG.NEXT.S.c", "", r#"{"batch":1}"#).reply;
        assert_eq!(ack.split('.').count(), tokens, "{ack}");
        assert_ack_refused(&mut stranger, &ack, "+ACK");
        eventually("the log says why", || server.log().contains("$CAN.consume.S.c").then_some(()));
        // The tokens of a grant at the place of the other form do not count.
        let disguised = "$JS.ACK.S.d.S.c.1.1.1.1.0";
        assert_ack_refused(&mut stranger, disguised, "+ACK");
        assert!(client.request(&ack, "", "+ACK").headers.is_empty());
        assert_eq!(client.api_ok("CONSUMER.INFO.S.c", &Value::Null)["ack_floor"]["stream_seq"], 1);
        assert_refused(&mut client, "CONSUMER.DELETE.S.c", &Value::Null, "$CAN.own.S.c");

        // So much arrives only if the replies to flow control do.
        for _ in 0..80 {
            admin.request("s.big", "", vec![b'x'; 512 << 10]);
        }
        let (inbox, sid) = reader.inbox();
        let config = json!({"deliver_subject": inbox, "filter_subject": "s.big",
            "flow_control": true, "idle_heartbeat": HOUR});
        reader.api_ok("CONSUMER.CREATE.S", &creation("S", config));
        let (mut received, mut replies) = (0, 0);
        while received < 80 {
            let message = reader.next(sid);
            if message.reply.starts_with("$JS.FC.") {
                reader.publish(&message.reply, "", "", "");
                replies += 1;
            }
            received += usize::from(!message.body.is_empty());
        }
        assert!(replies > 0 && reader.errors.is_empty(), "{:?}", reader.errors);
    }
}

#[test]
fn an_owner_controls_its_consumer_alone() {
    let (server, mut admin) = start(&[("o", "$CAN.own.S.c $CAN.read.S")]);
    durable(&mut admin, "d");
    let mut owner = server.client("o");
    durable(&mut owner, "c");
    for verb in ["PAUSE", "RESET", "UNPIN", "DELETE"] {
        assert_refused(&mut owner, &format!("CONSUMER.{verb}.S.d"), &Value::Null, "$CAN.own.S.d");
        let answer = owner.api(&format!("CONSUMER.{verb}.S.c"), &json!({}));
        assert!(answer["error"].is_null() || verb == "UNPIN" && answer["error"]["code"] == 400);
    }
    let renamed = creation("S", json!({"name": "c", "durable_name": "d"}));
    assert_refused(&mut owner, "CONSUMER.CREATE.S.c", &renamed, "differ");
    assert_refused(&mut owner, "CONSUMER.CREATE.S.c", &creation("KV_B", json!({})), "differ");
    await_consumers(&mut admin, &["d"]);
}
