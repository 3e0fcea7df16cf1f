//! Topics as subjects, and what filters match.

use std::time::Duration;

use serde_json::Value;

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, broker};

crate::cases! {
    "server/mqtt_test.go",
    wire topics_are_subjects => ["TestMQTTTopicAndSubjectConversion", "TestMQTTTopicWithDot"],
    wire filters_are_subjects => ["TestMQTTFilterConversion"],
    wire what_filters_match => ["TestMQTTSub", "TestMQTTSubCaseSensitive"],
    wire filters_that_are_none => [
        "TestMQTTSubWithControlChars",
        "TestMQTTPreventSubWithMQTTSubPrefix",
    ],
    wire wildcards_do_not_mean_the_servers_topics => ["TestMQTTSubjectWildcardStart"],
    not_applicable "TestMQTTSubWithSpaces" =>
        "expects a filter with a blank to be refused (docs/deviations.md, mqtt-topic-characters)",
}

async fn topics_are_subjects(cx: Cx) {
    crate::exercises!("mqtt_surface", "limit|topic to subject");
    let server = broker(&cx, "").await;
    let mut nats = server.raw_connected().await;
    nats.send("SUB > 1\r\n").await;
    nats.flush().await;
    let mut client = Client::connect(&server, "me").await;
    client.subscribe(&[("#", 0)]).await;
    // Advisories and the session's record may arrive at any time.
    let next_of_a_client = async |nats: &mut crate::kit::Raw| loop {
        let came = nats.read_msg().await;
        if !came.subject.starts_with('$') {
            break came;
        }
    };
    for (topic, subject) in [
        ("/", "/./"),
        ("//", "/././"),
        ("////", "/././././"),
        ("foo", "foo"),
        ("/foo", "/.foo"),
        ("///foo//", "/././.foo././"),
        ("//.foo.//", "/././/foo//././"),
        ("foo/bar/baz", "foo.bar.baz"),
        ("/foo/bar/", "/.foo.bar./"),
        ("bar//", "bar././"),
        ("foo///bar", "foo././.bar"),
        (".", "//"),
        ("...", "//////"),
        ("./", "//./"),
        (".//.", "//././/"),
        ("././/.", "//.//././/"),
        (".foo.", "//foo//"),
        ("foo../bar/.", "foo////.bar.//"),
        ("./foo/.", "//.foo.//"),
        ("spBv1.0/plant1", "spBv1//0.plant1"),
    ] {
        client.publish(0, topic, "by mqtt").await;
        client.message(topic, "by mqtt").await;
        let came = next_of_a_client(&mut nats).await;
        assert_eq!((came.subject.as_str(), came.payload.as_str()), (subject, "by mqtt"));
        nats.send(format!("PUB {subject} 7\r\nby nats\r\n")).await;
        assert_eq!(next_of_a_client(&mut nats).await.subject, subject);
        client.message(topic, "by nats").await;
    }
}

async fn filters_are_subjects(cx: Cx) {
    crate::exercises!("mqtt_surface", "limit|topic to subject");
    let server = broker(&cx, "").await;
    for (filter, subject) in [
        ("+", "*"),
        ("/+", "/.*"),
        ("+/", "*./"),
        ("foo/+", "foo.*"),
        ("foo/+/+/bar", "foo.*.*.bar"),
        ("foo//+//bar", "foo./.*./.bar"),
        ("foo.bar///+///baz", "foo//bar././.*././.baz"),
        ("#", ">"),
        ("/#", "/.>"),
        ("foo//#", "foo./.>"),
        ("foo/bar.baz/#", "foo.bar//baz.>"),
        ("foo*/bar", "foo*.bar"),
        ("foo>/bar", "foo>.bar"),
    ] {
        let mut client = Client::connect(&server, "me").await;
        assert_eq!(client.subscribe(&[(filter, 0)]).await, [0], "{filter}");
        let connz = server.connz("subs=1&mqtt_client=me").await;
        let subs = connz["connections"][0]["subscriptions_list"].as_array().cloned();
        let subs = subs.unwrap_or_default();
        assert!(subs.contains(&Value::from(subject)), "{filter}: {subs:?}");
        client.disconnect().await;
    }
}

async fn what_filters_match(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|SUBSCRIBE");
    let server = broker(&cx, "").await;
    let mut nats = server.raw_connected().await;
    let mut publisher = Client::connect(&server, "pub").await;
    for (filter, subject, topic, matches) in [
        ("foo", "foo", "foo", true),
        ("foo", "bar", "bar", false),
        ("foo/bar", "foo.bar", "foo/bar", true),
        ("foo/bar", "foo.baz", "foo/baz", false),
        ("/foo/bar", "/.foo.bar", "/foo/bar", true),
        ("foo/+", "foo.bar.baz", "foo/bar/baz", false),
        ("foo/+", "foo.bar./", "foo/bar/", false),
        ("foo/+", "foo.bar", "foo/bar", true),
        ("foo/+", "foo./", "foo/", true),
        ("foo/+", "foo", "foo", false),
        ("foo/+", "/.foo", "/foo", false),
        ("foo/#", "foo.bar.baz./", "foo/bar/baz/", true),
        ("foo/#", "foo.bar", "foo/bar", true),
        ("foo/#", "foo./", "foo/", true),
        ("foo/#", "foo", "foo", true),
        ("foo/#", "/.foo", "/foo", false),
        ("Foo/Bar", "Foo.Bar", "Foo/Bar", true),
        ("Foo/Bar", "foo.bar", "foo/bar", false),
    ] {
        let mut sub = Client::connect(&server, "sub").await;
        sub.subscribe(&[(filter, 0)]).await;
        sub.ping().await;
        nats.send(format!("PUB {subject} 4\r\nnats\r\n")).await;
        nats.flush().await;
        publisher.publish(0, topic, "mqtt").await;
        publisher.ping().await;
        if matches {
            sub.message(topic, "nats").await;
            sub.message(topic, "mqtt").await;
        }
        sub.ping().await;
        sub.disconnect().await;
    }
}

async fn filters_that_are_none(cx: Cx) {
    crate::exercises!("mqtt_surface", "close condition|subscribe to $MQTT.sub. or bad filter");
    let server = broker(&cx, "").await;
    server.allow_errors("invalid topic");
    let mut client = Client::connect(&server, "me").await;
    for filter in ["foo\tbar", "foo\nbar", "foo\rbar", "foo\x0cbar", "$MQTT/sub/foo/bar"] {
        let granted = client.subscribe(&[(filter, 1), ("good/topic", 0)]).await;
        assert_eq!(granted, [0x80, 0], "{filter:?}");
    }
    client.publish(0, "good/topic", "msg").await;
    client.message("good/topic", "msg").await;
}

async fn wildcards_do_not_mean_the_servers_topics(cx: Cx) {
    crate::exercises!("mqtt_surface", "limit|topic to subject");
    let server = broker(&cx, "").await;
    let mut nats = server.raw_connected().await;
    let mut publisher = Client::connect(&server, "pub").await;
    let filters = [("+", 0), ("#", 1), ("+/foo", 1)];
    let mut subs = Vec::new();
    for (i, filter) in filters.iter().enumerate() {
        let mut sub = Client::connect(&server, &format!("sub{i}")).await;
        assert_eq!(sub.subscribe(&[*filter]).await, [filter.1]);
        subs.push(sub);
    }
    // Topics that begin with `$` come first: whoever got one would fail at the next message.
    nats.send("PUB $JS.foo 3\r\nmsg\r\nPUB foo 4\r\nnats\r\n").await;
    nats.flush().await;
    for qos in [0, 1] {
        publisher.publish(qos, "$JS/foo", "hidden").await;
        publisher.publish(qos, "foo", "seen").await;
        publisher.publish(qos, "foo/foo", "deep").await;
    }
    publisher.ping().await;
    let [one, all, second] = &mut subs[..] else { unreachable!() };
    for payload in ["nats", "seen", "seen"] {
        assert_eq!(one.message("foo", payload).await.qos, 0);
    }
    let came = [("foo", "nats", 0), ("foo", "seen", 0), ("foo/foo", "deep", 0)];
    for (topic, payload, qos) in
        came.into_iter().chain([("foo", "seen", 1), ("foo/foo", "deep", 1)])
    {
        let message = all.message(topic, payload).await;
        assert_eq!(message.qos, qos);
        if qos > 0 {
            all.ack(message.id).await;
        }
    }
    assert_eq!(second.message("foo/foo", "deep").await.qos, 0);
    let last = second.message("foo/foo", "deep").await;
    assert_eq!(last.qos, 1);
    second.ack(last.id).await;
    for sub in &mut subs {
        sub.expect_nothing(Duration::from_millis(50)).await;
    }
    // Those that nobody means are not kept either.
    let mut js = Js::new(&server).await;
    crate::kit::eventually(crate::kit::PATIENCE, async || {
        js.state("$MQTT_msgs").await["messages"] == 0
    })
    .await;
}
