//! Buckets, the configuration of streams, dead letters and their replay.

use super::*;

fn block(line: &str) -> String {
    format!("NATS/1.0\r\n{line}\r\n\r\n")
}

#[test]
fn a_writer_changes_only_its_keys() {
    let (server, mut admin) = start(&[("w", "$CAN.kv-write.B.app.*"), ("r", "$CAN.kv-read.B")]);
    let mut writer = server.client("w");
    for headers in ["", &block("Nats-Rollup: sub")] {
        assert!(writer.request("$KV.B.app.y", headers, "1").json()["seq"].is_u64());
    }
    for line in [
        "Nats-Rollup: all",
        "A: b\r\nNats-Rollup:ALL",
        "Nats-Schedule: @every 1s\r\nNats-Schedule-Target: $KV.B.secret",
        "Nats-Schedule: @every 1s\r\nNats-Schedule-Target: $KV.B.app.z\r\nNats-Schedule-Source: $KV.B.secret",
        "Nats-Scheduler: $KV.B.secret\r\nNats-Schedule-Next: purge",
    ] {
        assert_eq!(writer.request("$KV.B.app.y", &block(line), "").json()["error"]["code"], 403);
    }
    let own = "Nats-Schedule: @every 1h\r\nNats-Schedule-Target: $KV.B.app.z\r\nNats-Schedule-Source: $KV.B.app.x";
    assert!(writer.request("$KV.B.app.y", &block(own), "").json()["seq"].is_u64());
    let expectation = block("Nats-Expected-Last-Subject-Sequence-Subject: $KV.B.secret");
    assert_refused_with(&mut writer, "$KV.B.app.y", &expectation, "", "expectation");
    for key in ["secret", "app.>", "*"] {
        assert_refused_with(&mut writer, &format!("$KV.B.{key}"), "", "", "$CAN.kv-write.B.");
    }
    assert_refused_with(&mut server.client("r"), "$KV.B.app.y", "", "", "$CAN.kv-write.B.app.y");
    for filter in ["", "$KV.B.>", "$KV.B.app.>", "$KV.B.secret"] {
        assert_refused(&mut writer, "STREAM.PURGE.KV_B", &json!({"filter": filter}), "this needs");
    }
    assert_refused(&mut writer, "STREAM.MSG.DELETE.KV_B", &json!({"seq": 2}), "$CAN.manage.KV_B");
    writer.api_ok("STREAM.PURGE.KV_B", &json!({"filter": "$KV.B.app.*"}));
    let info = admin.api_ok("STREAM.INFO.KV_B", &json!({"subjects_filter": ">"}));
    assert_eq!(info["state"]["subjects"], json!({"$KV.B.secret": 1}));
}

#[test]
fn a_writer_rolls_up_no_denied_key_even_if_guards_only_warn() {
    let users = config(&[("w", "$CAN.kv-write.B !$KV.B.secret")]);
    let (server, mut admin) = start_with(&format!("{users}permission_guards: warn"));
    let mut writer = server.client("w");
    for (key, what) in [("*", "sub"), ("app.x", "all")] {
        let ack =
            writer.request(&format!("$KV.B.{key}"), &block(&format!("Nats-Rollup: {what}")), "");
        assert_eq!(ack.json()["error"]["code"], 403, "{key}");
    }
    admin.api_ok("STREAM.MSG.GET.KV_B", &json!({"last_by_subj": "$KV.B.secret"}));
}

#[test]
fn objects_have_grants_of_their_own() {
    let users = [("w", "$CAN.object-write.F $CAN.manage.OBJ_F"), ("r", "$CAN.object-read.F")];
    let (server, _) = start(&users);
    let (mut writer, mut reader) = (server.client("w"), server.client("r"));
    let config = json!({"name": "OBJ_F", "subjects": ["$O.F.C.>", "$O.F.M.>"]});
    writer.api_ok("STREAM.CREATE.OBJ_F", &config);
    assert_eq!(writer.request("$O.F.M.a", "", "1").json()["seq"], 1);
    reader.api_ok("STREAM.MSG.GET.OBJ_F", &json!({"last_by_subj": "$O.F.M.a"}));
    assert_refused_with(&mut reader, "$O.F.M.a", "", "", "$CAN.object-write.F");
    let purge = json!({"filter": "$O.F.C.x"});
    assert_refused(&mut reader, "STREAM.PURGE.OBJ_F", &purge, "$CAN.object-write.F");
}

#[test]
fn a_managed_stream_does_only_what_its_user_may() {
    let grants = "$CAN.manage.M $CAN.manage.S2 $CAN.read.S.s.a.> $CAN.read.W out.> +m.>";
    let (server, mut admin) = start(&[("m", grants), ("s", "$CAN.manage.S")]);
    admin.api_ok("STREAM.CREATE.W", &json!({"name": "W", "retention": "workqueue"}));
    let mut manager = server.client("m");
    let with = |mut config: Value| {
        config["name"] = json!("M");
        config
    };
    let source = |source: Value| json!({"sources": [source]});
    let renaming = json!([{"src": "s.a.>", "dest": "s.b.>"}]);
    let refused = [
        (json!({}), "may not subscribe to \"M\""),
        (json!({"subjects": ["m.a", "other.>"]}), "may not subscribe to \"other.>\""),
        (json!({"subjects": ["$KV.M.>"]}), "may not subscribe"),
        (json!({"subjects": ["_INBOX.>"], "no_ack": true}), "may not subscribe"),
        (json!({"mirror": {"name": "S"}}), "$CAN.read.S"),
        (json!({"mirror": {"name": "S", "subject_transforms": renaming}}), "$CAN.manage.S"),
        (source(json!({"name": "S", "subject_transforms": [{"src": "s.>"}]})), "$CAN.read.S.s.>"),
        (source(json!({"name": "W"})), "$CAN.manage.W"),
        (source(json!({"name": "S2", "external": {"api": "$JS.x.API"}})), "external"),
        (source(json!({"name": "S2", "consumer": {"name": "c", "deliver_subject": "x"}})), "\"x\""),
        (json!({"subjects": ["m.>"], "republish": {"src": "m.>", "dest": "s.>"}}), "not publish"),
        (json!({"subjects": ["m.*"], "republish": {"src": "m.*", "dest": "$1.x"}}), "not publish"),
    ];
    for (config, why) in refused {
        for verb in ["CREATE", "UPDATE"] {
            assert_refused(&mut manager, &format!("STREAM.{verb}.M"), &with(config.clone()), why);
        }
    }
    let config = json!({"subjects": ["m.>"], "republish": {"src": "m.>", "dest": "out.>"},
        "sources": [{"name": "S", "filter_subject": "s.a.>"}], "pedantic": false});
    manager.api_ok("STREAM.CREATE.M", &with(config));
    eventually("the source is copied", || {
        (manager.api_ok("STREAM.INFO.M", &Value::Null)["state"]["messages"] == 2).then_some(())
    });
    for path in ["STREAM.RESTORE.M", "STREAM.PEER.REMOVE.M", "CONSUMER.PEER.EVACUATE.M.c"] {
        assert_refused(&mut manager, path, &Value::Null, "restores or changes of peers");
    }
    manager.api_ok("STREAM.DELETE.M", &Value::Null);

    // The subjects that a stream has may stay.
    let mut manager = server.client("s");
    let mut config = manager.api_ok("STREAM.INFO.S", &Value::Null)["config"].clone();
    config["max_msgs"] = json!(7);
    assert_eq!(manager.api_ok("STREAM.UPDATE.S", &config)["config"], config);
}

#[test]
fn dead_letters_and_replays_stay_within_the_permissions() {
    let (server, mut admin) = start(&[
        ("o", "$CAN.manage.S"),
        ("denied", "$CAN.manage.S !$DLQ.>"),
        ("letters", "$CAN.own.S.c $CAN.read.S"),
        ("both", "$CAN.manage.S $CAN.manage.DEAD"),
        ("all", "$CAN.manage.S $CAN.manage.DEAD s.>"),
    ]);
    admin.api_ok("STREAM.CREATE.DEAD", &json!({"name": "DEAD", "subjects": ["$DLQ.>"]}));
    let with = |key: &str| {
        let config =
            json!({"durable_name": "c", "ack_policy": "explicit", "metadata": {key: "term"}});
        creation("S", config)
    };
    let (mut manager, mut owner) = (server.client("o"), server.client("letters"));
    let denied = &mut server.client("denied");
    assert_refused(denied, "CONSUMER.CREATE.S.c", &with("ext.dead_letter"), "$DLQ.S.c.>");
    assert_refused(&mut manager, "CONSUMER.CREATE.S.c", &with("ext.novelty"), "ext.novelty");
    owner.api_ok("CONSUMER.CREATE.S.c", &with("ext.dead_letter"));
    manager.api_ok("CONSUMER.CREATE.S.c", &with("ext.dead_letter"));
    let delivery = owner.request("$JS.API.CONSUMER.MSG.NEXT.S.c", "", "");
    owner.request(&delivery.reply, "", "+TERM");
    let replay = "CONSUMER.REPLAY.S.c";
    assert_refused(&mut owner, replay, &Value::Null, "$CAN.manage.S");
    assert_refused(&mut manager, replay, &Value::Null, "$CAN.manage.DEAD");
    assert_refused(&mut server.client("both"), replay, &Value::Null, "publishing to \"s.>\"");
    assert_eq!(server.client("all").api_ok(replay, &Value::Null)["replayed"], 1);
}

#[test]
fn only_the_manager_of_its_origin_changes_a_mirror() {
    let (server, mut admin) = start(&[
        ("reader", "$CAN.read.S $CAN.manage.M $CAN.manage.COPY"),
        ("both", "$CAN.manage.S $CAN.manage.M"),
    ]);
    let (mut reader, mut both) = (server.client("reader"), server.client("both"));
    let origin = json!({"name": "S", "filter_subject": "s.a.>"});
    let mut mirror = json!({"name": "M", "mirror": origin});
    assert_refused(&mut reader, "STREAM.CREATE.M", &mirror, "$CAN.manage.S");
    reader.api_ok("STREAM.CREATE.COPY", &json!({"name": "COPY", "sources": [origin]}));
    both.api_ok("STREAM.CREATE.M", &mirror);
    eventually("the mirror has its messages", || {
        (admin.api_ok("STREAM.INFO.M", &Value::Null)["state"]["messages"] == 2).then_some(())
    });
    mirror["subject_transform"] = json!({"src": "s.a.1", "dest": "s.secret"});
    for (path, body) in [
        ("STREAM.UPDATE.M", mirror),
        ("STREAM.MSG.DELETE.M", json!({"seq": 1})),
        ("STREAM.PURGE.M", Value::Null),
    ] {
        assert_refused(&mut reader, path, &body, "$CAN.manage.S");
        both.api_ok(path, &body);
    }
    reader.api_ok("STREAM.DELETE.M", &Value::Null);
}
