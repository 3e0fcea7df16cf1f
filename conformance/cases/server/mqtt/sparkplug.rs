//! Sparkplug B: births are kept, and deaths get the time.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::Cx;
use crate::cases::mqtt::{Client, broker, packet, text};

crate::cases! {
    "server/mqtt_test.go",
    wire deaths_get_the_time => ["TestMQTTSparkbDeathHandling"],
    wire births_are_kept => ["TestMQTTSparkbBirthHandling"],
}

async fn deaths_get_the_time(cx: Cx) {
    crate::exercises!("mqtt_surface", "fact|Sparkplug B");
    let server = broker(&cx, "").await;
    let mut publisher = Client::connect(&server, "pub").await;
    let mut sub = Client::connect(&server, "sub").await;
    sub.subscribe(&[("spBv1.0/ggg/#", 0)]).await;
    // One field of Protocol Buffers: number 2, four bytes.
    let metric = b"\x12\x04abcd";
    let (zero, old) = (b"\x08\0", b"\x08\xef\xfd\xb6\xf5\xfd\xde\xef\xd6\xde\x01");
    for topic in ["spBv1.0/ggg/NDEATH/nnn", "spBv1.0/ggg/DDEATH/nnn/ddd"] {
        for (payload, time_at) in [
            (metric.to_vec(), Some(6)),
            ([&metric[..], zero].concat(), Some(6)),
            ([&old[..], metric].concat(), Some(0)),
            (b"\xde\xad\xbe\xef".to_vec(), None),
            (b"\x0d\x01".to_vec(), None),
            (b"\x09\x01\x02\x03\x04\x05\x06\x07".to_vec(), None),
        ] {
            publisher.send(&packet(0x30, &[&text(topic)[..], &payload].concat())).await;
            let body = sub.expect(0x30).await;
            let came = &body[2 + topic.len()..];
            let Some(at) = time_at else {
                assert_eq!(came, payload);
                continue;
            };
            assert_eq!(came[..at], metric[..at]);
            assert_eq!(came[at], 8);
            let mut ms = 0;
            for (i, byte) in came[at + 1..].iter().enumerate() {
                ms |= u64::from(byte & 0x7f) << (7 * i);
                if byte & 0x80 == 0 {
                    assert_eq!(came[at + i + 2..], if at == 0 { &metric[..] } else { b"" }[..]);
                    break;
                }
            }
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
            assert!(now.abs_diff(ms) < 10_000, "{ms} at {now}");
        }
    }
}

async fn births_are_kept(cx: Cx) {
    crate::exercises!("mqtt_surface", "fact|Sparkplug B");
    let server = broker(&cx, "").await;
    let births = [("spBv1.0/ggg/NBIRTH/nnn", "node"), ("spBv1.0/ggg/DBIRTH/nnn/ddd", "device")];
    let mut subs = Vec::new();
    for (i, (topic, payload)) in births.iter().enumerate() {
        for (j, prefix) in ["", "$sparkplug/certificates/"].into_iter().enumerate() {
            let topic = format!("{prefix}{topic}");
            let mut sub = Client::connect(&server, &format!("sub{i}{j}")).await;
            assert_eq!(sub.subscribe(&[(&topic, 2)]).await, [2]);
            subs.push((sub, topic, *payload, j == 1));
        }
    }
    let mut publisher = Client::connect(&server, "pub").await;
    for (topic, payload) in births {
        publisher.publish(0, topic, payload).await;
    }
    publisher.ping().await;
    for (sub, topic, payload, certificate) in &mut subs {
        let message = sub.message(topic, payload).await;
        assert_eq!((message.qos, message.retain), (0, *certificate), "{topic}");
    }
    // Only the certificates are there for later subscribers.
    for (i, (_, topic, payload, certificate)) in subs.iter().enumerate() {
        let mut late = Client::connect(&server, &format!("late{i}")).await;
        late.subscribe(&[(topic, 2)]).await;
        if *certificate {
            assert!(late.message(topic, payload).await.retain);
        }
        late.ping().await;
    }
}
