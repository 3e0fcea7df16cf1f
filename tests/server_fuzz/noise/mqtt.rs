//! Scenes of MQTT clients, and of NATS clients that write the records that MQTT keeps in streams.

use super::text::LARGE;
use super::{LIMITED, Noise, TAINT};
use crate::step::{Action, Letter, Who, mqtt_connect, mqtt_id, mqtt_text};
use crate::topology::Port;
use nats_server::model::short_hash;
use nats_testkit::mqtt;
use serde_json::json;

const LONGEST: usize = 65_000;

fn publish(flags: u8, topic: &str, payload: &[u8]) -> Vec<u8> {
    let id: &[u8] = if flags & 6 == 0 { &[] } else { &[0, 1] };
    mqtt::packet(0x30 | flags, &[&mqtt_text(topic.as_bytes()), id, payload].concat())
}

fn subscribe(filter: &str, qos: u8, times: usize) -> Vec<u8> {
    let filters = [&mqtt_text(filter.as_bytes())[..], &[qos]].concat().repeat(times);
    mqtt::packet(0x82, &[&[0, 2][..], &filters].concat())
}

impl Noise {
    fn mqtt_client(&mut self) -> Who {
        Who { port: Port::Mqtt, ..self.client() }
    }

    pub(super) fn topic(&mut self) -> String {
        let subject = if self.one_in(3) { self.subject() } else { self.plain_subject() };
        self.maybe_spoil(3, &subject, LONGEST).replace('.', "/").replace('*', "+").replace('>', "#")
    }

    /// The QoS and the retain flag of a PUBLISH.
    pub(super) fn publish_flags(&mut self) -> u8 {
        self.pick(&[0, 1, 2, 2, 3, 4, 5])
    }

    /// A user who is denied `locked.>` tries the subjects under which the server keeps messages.
    fn denied(&mut self) {
        let who = Who { user: "denied", ..self.mqtt_client() };
        let prefix =
            self.pick(&["", "/", "$MQTT/msgs/", "$MQTT/rmsgs/", "$MQTT/qos2/in/", "$MQTT/out/"]);
        let (topic, flags) = (format!("{prefix}locked/x"), self.publish_flags());
        if self.one_in(4) {
            let texts = [TAINT, &topic, LIMITED, "denied", "p"].map(str::as_bytes);
            let (port, start) = (Port::Mqtt.of(who.server), mqtt_connect(0xce, &texts));
            return self.actions.push(Action::Stranger {
                port,
                start,
                piece: vec![0; 2],
                count: 1,
            });
        }
        let filter = self.word("# +/x hidden/# hidden/x");
        self.send(who, publish(flags, &topic, LIMITED.as_bytes()));
        self.send(who, [mqtt::packet(0x62, &[0, 1]), subscribe(filter, flags >> 1, 1)].concat());
    }
}

pub fn packets(noise: &mut Noise) {
    if noise.one_in(3) {
        return noise.denied();
    }
    let who = noise.mqtt_client();
    for _ in 0..3 {
        let (topic, flags) = (noise.topic(), noise.publish_flags());
        let mut packet = match noise.below(8) {
            0..3 => publish(flags, &topic, &noise.payload()),
            3 | 4 => subscribe(&topic, flags >> 1, 1),
            5 => mqtt::packet(0xa2, &[&[0, 3][..], &mqtt_text(topic.as_bytes())].concat()),
            6 => mqtt::packet(noise.pick(&[0x40, 0x50, 0x62, 0x70]), &[0, noise.pick(&[0, 1, 2])]),
            _ => {
                let id = noise.spoil(TAINT, LONGEST);
                let texts = [&id, &topic, TAINT, who.user, "p"].map(str::as_bytes);
                let start = mqtt_connect(noise.pick(&[0xc4, 0xce, 0xf4]), &texts);
                let (port, piece) = (Port::Mqtt.of(who.server), subscribe("x/y", 1, 1));
                noise.actions.push(Action::Stranger { port, start, piece, count: 1 });
                continue;
            }
        };
        if noise.one_in(12) {
            noise.damage(&mut packet);
        }
        noise.send(who, packet);
    }
}

/// A retained message, and a SUBSCRIBE that matches it many times.
pub fn retained(noise: &mut Noise) {
    let (who, size) = (noise.mqtt_client(), noise.pick(&[1000, LARGE, LARGE]));
    noise.send(who, publish(3, "kept/a", &vec![b'x'; size]));
    let packet = subscribe(noise.word("kept/a kept/+ kept/#"), 0, noise.size(1000));
    noise.send(who, packet);
    noise.send(who, publish(1, "kept/a", b""));
}

/// Writes a session, a retained message or a message for QoS 1 behind the server's back.
pub fn records(noise: &mut Noise) {
    let who = noise.mqtt_client();
    noise.send(who, [0xc0, 0]);
    if noise.one_in(2) {
        let consumer = json!({"durable_name": "d", "deliver_subject": "$MQTT.sub.d",
            "filter_subject": "$MQTT.msgs.x.y", "ack_policy": "explicit"});
        let filter = noise.maybe_spoil(2, "x.y", LARGE / 4);
        let session = json!({"origin": TAINT, "id": mqtt_id(who), "subs": {&filter: noise.below(3)},
            "cons": {&filter: consumer}, "pubrel": consumer});
        let letter = Letter::new("inbox.a", noise.document(session));
        noise.session = noise.session.max(letter.payload.len());
        noise.actions.push(Action::Close(who));
        noise.publish(&format!("$MQTT.sess.{}", short_hash(&mqtt_id(who))), &letter);
    } else {
        let (topic, subject) = (noise.topic(), noise.subject());
        let all = [
            ("Nmqtt-RTopic", &*topic),
            ("Nmqtt-RFlags", noise.word("1 3 5 -1 ff")),
            ("Nmqtt-ROrigin", TAINT),
            ("Nmqtt-Pub", noise.word("1 2 9")),
            ("Nmqtt-Subject", &subject),
            ("Nmqtt-Mapped", &subject),
        ];
        let headers = all.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        let letter = Letter { headers: noise.spoilt_block(headers), ..Letter::new("", TAINT) };
        let place = noise.word("rmsgs.x.y msgs.x.y qos2.in.%u.1 out.pubrel.%u");
        noise.publish(&format!("$MQTT.{}", place.replace("%u", &mqtt_id(who))), &letter);
    }
    let qos = noise.pick(&[0, 1, 2]);
    noise.send(who, [subscribe("x/y", qos, 1), mqtt::packet(0x62, &[0, 1])].concat());
}
