//! Requests for what monitoring tells.

use super::{Asker, CONFIG};
use crate::Cx;
use flate2::read::GzDecoder;
use serde_json::{Value, json};
use std::io::Read;

crate::cases! {
    "server/events_test.go",
    wire one_account_is_that_of_the_system => ["TestSystemAccount"],
    wire every_endpoint_answers => [],
    wire one_account_at_a_time => ["TestAccountReqMonitoring"],
    wire subscriptions_by_the_page => ["TestSubszPagination"],
    wire connections_are_filtered => [],
    wire what_cannot_be_read => [],
    wire answers_may_be_compressed => ["server/norace_1_test.go::TestNoRaceCompressedConnz"],
    not_applicable "TestSystemAccountInternalSubscriptions" => "subscribes by a function that only Go code inside of the server can call",
    not_applicable "TestSysSubscribeRace" => "subscribes by a function that only Go code inside of the server can call",
    not_applicable "TestSendInternalAccountMsgWithReplyDoesNotMutateHeaderSlice" => "checks the spare capacity of a Go slice",
    not_applicable "TestEventsResetChSendNoPanicAfterShutdownEventing" => "sends to a closed Go channel",
    not_applicable "TestServerEventsStatszMaxProcsMemLimit" => "sets limits of the Go runtime by calls",
}

async fn one_account_is_that_of_the_system(cx: Cx) {
    let server = cx.server(CONFIG).await;
    let mut sys = Asker::system(&server).await;
    for (account, is_system) in [("SYS", json!(true)), ("A", Value::Null), ("$G", Value::Null)] {
        let body = json!({"account": account}).to_string();
        let answer = sys.ask("$SYS.REQ.SERVER.PING.ACCOUNTZ", &body).await;
        assert_eq!(answer["data"]["system_account"], "SYS");
        assert_eq!(answer["data"]["account_detail"]["is_system"], is_system, "{account}");
    }
    // The server does not hear its own messages: an answer sent to a request's subject is none.
    sys.raw.send("PUB $SYS.REQ.SERVER.PING.VARZ $SYS.REQ.SERVER.PING.IDZ 0\r\n\r\n").await;
    sys.raw.expect_nothing(std::time::Duration::from_millis(200)).await;
}

/// Fields that the answer of each endpoint has.
async fn every_endpoint_answers(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.VARZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.VARZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.SUBSZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.SUBSZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.CONNZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.CONNZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.ROUTEZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.ROUTEZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.GATEWAYZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.GATEWAYZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.LEAFZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.LEAFZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.ACCOUNTZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.ACCOUNTZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.JSZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.JSZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.IPQUEUESZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.IPQUEUESZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.RAFTZ");
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.RAFTZ");
    let server = cx.server(CONFIG).await;
    let mut sys = Asker::system(&server).await;
    for (endpoint, body, fields) in [
        ("VARZ", "", &["now", "cpu", "system_account"][..]),
        ("SUBSZ", "", &["num_subscriptions", "num_cache"]),
        ("SUBSZ", r#"{"limit":5}"#, &["num_subscriptions", "num_cache"]),
        ("CONNZ", "", &["now", "connections"]),
        ("CONNZ", r#"{"limit":5}"#, &["now", "connections"]),
        ("ROUTEZ", "", &["now", "routes"]),
        ("ROUTEZ", r#"{"subscriptions_detail":true}"#, &["now", "routes"]),
        ("ROUTEZ", r#"{"cluster":""}"#, &["now", "routes"]),
        ("GATEWAYZ", r#"{"accounts":true}"#, &["now", "outbound_gateways", "inbound_gateways"]),
        ("LEAFZ", r#"{"subscriptions":true}"#, &["now", "leafs"]),
        ("ACCOUNTZ", "", &["now", "accounts"]),
        ("ACCOUNTZ", r#"{"account":"SYS"}"#, &["now", "account_detail"]),
        ("JSZ", "", &["now", "disabled"]),
        ("HEALTHZ", "", &["status", "status_code"]),
        ("IPQUEUESZ", "", &[]),
        ("RAFTZ", "", &[]),
    ] {
        for to in ["PING".to_owned(), sys.server.clone()] {
            let answer = sys.ask(&format!("$SYS.REQ.SERVER.{to}.{endpoint}"), body).await;
            assert_eq!(answer["server"]["name"], "one", "{endpoint}");
            assert!(answer["data"].is_object(), "{answer}");
            for field in fields {
                assert!(!answer["data"][field].is_null(), "{endpoint} {body} has no {field}");
            }
        }
    }
    // What other servers are asked for concerns nobody here.
    let other = sys.message("$SYS.REQ.SERVER.NOSUCHSERVER.VARZ", "").await;
    assert!(other.headers.unwrap().starts_with("NATS/1.0 503"));
}

async fn one_account_at_a_time(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.<acc>.SUBSZ");
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.<acc>.CONNZ");
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.<acc>.LEAFZ");
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.<acc>.JSZ");
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.<acc>.INFO");
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.<acc>.STATZ");
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.<acc>.CONNS");
    crate::exercises!("events", "$SYS.REQ.ACCOUNT.PING.STATZ");
    let config = "system_account: SYS, jetstream { store_dir: '{dir}' }
        accounts {
            SYS { users: [ { user: sys, password: s } ] }
            A { users: [ { user: a, password: a } ], jetstream: enabled }
            UNUSED { users: [ { user: u, password: u } ] }
        }";
    let server = cx.server(config).await;
    let mut sys = Asker::system(&server).await;
    let mut a = Asker::user(&server, "a", "a").await;

    let subjects = |answer: &Value| -> Vec<String> {
        let list = answer["data"]["subscriptions_list"].as_array().unwrap().iter();
        list.map(|sub| sub["subject"].as_str().unwrap().to_owned()).collect()
    };
    let before = sys.ask("$SYS.REQ.ACCOUNT.A.SUBSZ", "").await;
    assert!(!subjects(&before).contains(&"foo".to_owned()));
    a.listen(&["foo"]).await;
    let after = sys.ask("$SYS.REQ.ACCOUNT.A.SUBSZ", "").await;
    assert!(subjects(&after).contains(&"foo".to_owned()));
    let count = |answer: &Value| answer["data"]["num_subscriptions"].as_u64().unwrap();
    assert_eq!(count(&after), count(&before) + 1);

    let connz = sys.ask("$SYS.REQ.ACCOUNT.A.CONNZ", "").await;
    assert_eq!([&connz["data"]["num_connections"], &connz["data"]["total"]], [1, 1]);
    let leafz = sys.ask("$SYS.REQ.ACCOUNT.A.LEAFZ", "").await;
    assert_eq!(leafz["data"]["leafnodes"], 0);
    let jsz = sys.ask("$SYS.REQ.ACCOUNT.A.JSZ", "").await;
    assert_eq!((&jsz["data"]["name"], &jsz["data"]["memory"]), (&json!("A"), &json!(0)));
    let info = sys.ask("$SYS.REQ.ACCOUNT.A.INFO", "").await;
    assert_eq!(info["data"]["account_name"], "A");
    assert_eq!(info["data"]["client_connections"], 1);

    let statz = |answer: &Value| -> Vec<(String, u64)> {
        let all = answer["data"]["account_statz"].as_array().unwrap().iter();
        let one = |stat: &Value| {
            (stat["acc"].as_str().unwrap().to_owned(), stat["conns"].as_u64().unwrap())
        };
        let mut all: Vec<_> = all.map(one).collect();
        all.sort();
        all
    };
    let of = |name: &str, conns| (name.to_owned(), conns);
    let answer = sys.ask("$SYS.REQ.ACCOUNT.A.STATZ", "").await;
    assert_eq!(statz(&answer), [of("A", 1)]);
    assert_eq!(answer["data"]["account_statz"][0]["sent"]["msgs"], 0);
    const PING: &str = "$SYS.REQ.ACCOUNT.PING.STATZ";
    assert_eq!(statz(&sys.ask(PING, "").await), [of("A", 1), of("SYS", 1)]);
    assert_eq!(statz(&sys.ask(PING, r#"{"accounts":["SYS"]}"#).await), [of("SYS", 1)]);
    let unused = r#"{"accounts":["UNUSED"],"include_unused":true}"#;
    assert_eq!(statz(&sys.ask(PING, unused).await), [of("UNUSED", 0)]);
    assert_eq!(statz(&sys.ask("$SYS.REQ.ACCOUNT.UNUSED.STATZ", unused).await), [of("UNUSED", 0)]);
    sys.ask_in_vain(PING, r#"{"accounts":["UNUSED"]}"#).await;
    sys.ask_in_vain("$SYS.REQ.ACCOUNT.UNUSED.STATZ", "").await;
    sys.ask_in_vain("$SYS.REQ.ACCOUNT.UNUSED.CONNS", "").await;

    // From within the account.
    a.raw.send("PUB foo 0\r\n\r\n").await;
    a.raw.read_msg().await;
    let answer = a.ask(PING, "").await;
    assert_eq!(statz(&answer), [of("A", 1)]);
    assert_eq!(answer["data"]["account_statz"][0]["sent"]["msgs"], 1);
    a.raw.expect_nothing(std::time::Duration::from_millis(200)).await;
}

async fn subscriptions_by_the_page(cx: Cx) {
    let server = cx.server(CONFIG).await;
    let mut sys = Asker::system(&server).await;
    let mut a = Asker::user(&server, "a", "a").await;
    for i in 0..100 {
        a.raw.send(format!("SUB foo.{i} a{i}\r\n")).await;
    }
    for i in 0..10 {
        a.raw.send(format!("SUB bar.* b{i}\r\n")).await;
    }
    a.raw.flush().await;
    const SUBSZ: &str = "$SYS.REQ.ACCOUNT.A.SUBSZ";
    let page = |answer: Value| {
        let listed = answer["data"]["subscriptions_list"].as_array().unwrap().len();
        (listed, answer["data"]["total"].as_u64().unwrap())
    };
    let (listed, total) = page(sys.ask(SUBSZ, r#"{"subscriptions":true,"limit":10}"#).await);
    assert_eq!(listed, 10);
    assert!((110..=120).contains(&total), "{total}");
    let tested = r#"{"subscriptions":true,"limit":5,"test":"bar.A"}"#;
    assert_eq!(page(sys.ask(SUBSZ, tested).await), (5, 10));
}

async fn connections_are_filtered(cx: Cx) {
    crate::exercises!("gap_areas", "10.2");
    let server = cx.server(CONFIG).await;
    let mut sys = Asker::system(&server).await;
    let mut a = Asker::user(&server, "a", "a").await;
    a.listen(&["foo.*"]).await;
    let b = Asker::user(&server, "b", "b").await;
    let gone = Asker::user(&server, "b", "b").await.cid;
    server.closed_for("Client Closed").await;
    let all = [sys.cid, a.cid, b.cid];
    for (body, found) in [
        ("null", &all[..]),
        (r#"{"user":"a","auth":true}"#, &[a.cid]),
        (r#"{"acc":"B"}"#, &[b.cid]),
        (r#"{"state":1}"#, &[gone]),
        (r#"{"state":2,"acc":"B"}"#, &[b.cid, gone]),
        (r#"{"acc":"A","filter_subject":"foo.x"}"#, &[a.cid]),
        (r#"{"acc":"A","filter_subject":"bar"}"#, &[]),
        (r#"{"offset":1,"limit":1}"#, &[a.cid]),
    ] {
        let answer = sys.ask("$SYS.REQ.SERVER.PING.CONNZ", body).await;
        let list = answer["data"]["connections"].as_array().unwrap().iter();
        let cids: Vec<u64> = list.map(|c| c["cid"].as_u64().unwrap()).collect();
        assert_eq!(cids, found, "{body}");
    }
}

async fn what_cannot_be_read(cx: Cx) {
    crate::exercises!("gap_areas", "10.6");
    let server = cx.server(CONFIG).await;
    let mut sys = Asker::system(&server).await;
    for (body, code, problem) in [
        ("{bad", 400, "invalid character 'b' looking for beginning of object key string"),
        (" ", 400, "unexpected end of JSON input"),
        (r#"{"limit":1} x"#, 400, "invalid character 'x' after top-level value"),
        ("[]", 400, "json: cannot unmarshal array into Go value of type server.ConnzEventOptions"),
        (
            r#"{"limit":"x"}"#,
            400,
            "json: cannot unmarshal string into Go struct field ConnzEventOptions.limit of type int",
        ),
        (r#"{"sort":"bad"}"#, 500, "invalid sorting option: bad"),
        (r#"{"filter_subject":"a"}"#, 500, "filter by subject only valid with account filtering"),
    ] {
        let answer = sys.ask("$SYS.REQ.SERVER.PING.CONNZ", body).await;
        assert_eq!(answer["error"], json!({"code": code, "description": problem}), "{body}");
        assert_eq!(answer["server"]["id"], sys.server);
    }
    let answer = sys.ask("$SYS.REQ.ACCOUNT.NONE.INFO", "").await;
    assert_eq!(answer["error"]["description"], "Account NONE does not exist");
    let answer = sys.ask("$SYS.REQ.ACCOUNT.A.JSZ", "").await;
    assert_eq!(answer["error"]["description"], "jetstream not enabled");
}

async fn answers_may_be_compressed(cx: Cx) {
    crate::exercises!("gap_areas", "10.9");
    let server = cx.server(CONFIG).await;
    let options = async_nats::ConnectOptions::with_user_and_password("sys".into(), "s".into());
    let client = server.client_with(options).await;
    let asked = ["snappy", "S2", "gzip, snappy", "gzip", "br"]
        .map(|accepted| [(accepted, "VARZ"), (accepted, "CONNZ")]);
    for (accepted, endpoint) in asked.into_iter().flatten() {
        let mut headers = async_nats::HeaderMap::new();
        headers.insert("Accept-Encoding", accepted);
        let request = async_nats::Request::new().headers(headers);
        let answer =
            client.send_request(format!("$SYS.REQ.SERVER.PING.{endpoint}"), request).await.unwrap();
        let headers = answer.headers.unwrap();
        let encoding = headers.get("Content-Encoding").unwrap().to_string();
        let document = match encoding.as_str() {
            "identity" => answer.payload.to_vec(),
            "snappy" => {
                let mut document = Vec::new();
                nats_server::wire::s2::decode(&answer.payload, 1 << 20, &mut document).unwrap();
                document
            }
            "gzip" => {
                let mut document = Vec::new();
                GzDecoder::new(&answer.payload[..]).read_to_end(&mut document).unwrap();
                document
            }
            other => panic!("{other}"),
        };
        assert_eq!(encoding == "identity", accepted == "br");
        let document: Value = serde_json::from_slice(&document).unwrap();
        assert_eq!(document["data"]["server_id"], client.server_info().server_id);
    }
}
