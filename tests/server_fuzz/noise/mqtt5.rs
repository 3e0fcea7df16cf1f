//! Scenes of MQTT 5 clients, and of NATS clients that forge their properties, wills and sessions.

use super::{LIMITED, Noise, TAINT};
use crate::step::{Action, Letter, Who, mqtt_text};
use crate::topology::Port;
use data_encoding::BASE64;
use nats_server::model::short_hash;
use nats_testkit::mqtt;
use nats_testkit::mqtt::packets::sized;
use serde_json::json;
use std::time::Duration;

const LONGEST: usize = 20_000;
/// The client ids, so that sessions are continued and taken over.
const IDS: &str = "five-a five-b five-c";

fn text(text: &str) -> Vec<u8> {
    mqtt_text(text.as_bytes())
}

impl Noise {
    /// Some of the properties with these identifiers, and now and then one that does not belong.
    fn properties(&mut self, ids: &[u8]) -> Vec<u8> {
        let mut all = Vec::new();
        let stray = self.one_in(20).then(|| self.pick(&[0, 0x0b, 0x15, 0x23, 0x26, 0x7f]));
        for id in ids.iter().copied().chain(stray) {
            if self.one_in(2) {
                continue;
            }
            all.push(id);
            all.extend(match id {
                0x01 | 0x0b | 0x19 => vec![1],
                0x21..=0x23 => self.pick(&[1_u16, 1, 2, 64, 65_535]).to_be_bytes().to_vec(),
                0x02 | 0x11 | 0x18 => self.pick(&[0, 1, 2, u32::MAX]).to_be_bytes().to_vec(),
                0x27 => self.pick(&[30, 1000, u32::MAX]).to_be_bytes().to_vec(),
                0x08 => text(
                    self.word("x/y inbox/a locked/x $JS/API/STREAM/DELETE/S $MQTT/msgs/locked/x"),
                ),
                0x26 => {
                    let name = self.word(
                        "a Nats-Msg-Id Nats-Request-Info Nats-Trace-Dest Nmqtt-Pub traceparent",
                    );
                    [
                        text(&self.maybe_spoil(3, name, LONGEST)),
                        text(&self.maybe_spoil(3, TAINT, LONGEST)),
                    ]
                    .concat()
                }
                _ => text(&self.maybe_spoil(3, TAINT, LONGEST)),
            });
        }
        all
    }

    /// Topic and payload of a message of `user`, who may be denied `locked.>`.
    fn message5(&mut self, user: &str) -> (String, &'static str) {
        match user {
            "denied" if self.one_in(2) => ("locked/x".to_owned(), LIMITED),
            _ if self.one_in(2) => (self.word("x/y $JS/API/INFO").to_owned(), TAINT),
            _ => (self.topic(), TAINT),
        }
    }

    /// Has a client connect, and send `rest` at once.
    fn visit(&mut self, who: Who, id: &str, rest: Vec<u8>) {
        let (flags, (topic, payload)) = (self.pick(&[0xc4, 0xce, 0xec]), self.message5(who.user));
        let body = [
            b"\0\x04MQTT\x05".to_vec(),
            vec![flags, 0, 0],
            sized(&self.properties(&[0x11, 0x19, 0x21, 0x22, 0x26, 0x27])),
            text(id),
            sized(&self.properties(&[0x02, 0x08, 0x18, 0x26])),
            [&*topic, payload, who.user, "p"].map(text).concat(),
        ];
        let (port, start) = (Port::Mqtt.of(who.server), mqtt::packet(0x10, &body.concat()));
        self.actions.push(Action::Stranger { port, start, piece: rest, count: 1 });
    }

    fn packet5(&mut self, user: &str) -> Vec<u8> {
        let ((topic, payload), flags) = (self.message5(user), self.publish_flags());
        let filter = text(&format!("{}{topic}", self.word("$share/g/ $share/ x/ +/")));
        let filter = if self.one_in(2) { text("x/#") } else { filter };
        match self.below(10) {
            0..4 => {
                let id = if flags & 6 == 0 { Vec::new() } else { vec![0, 1] };
                let properties =
                    sized(&self.properties(&[0x01, 0x02, 0x03, 0x08, 0x09, 0x23, 0x26, 0x26]));
                mqtt::packet(0x30 | flags, &[text(&topic), id, properties, payload.into()].concat())
            }
            4..7 => {
                let options = vec![self.pick(&[0, 1, 2, 0x09, 0x16, 0x21])];
                mqtt::packet(
                    0x82,
                    &[vec![0, 2], sized(&self.properties(&[0x0b])), filter, options].concat(),
                )
            }
            7 => mqtt::packet(0xa2, &[vec![0, 3, 0], filter].concat()),
            _ => mqtt::packet(
                self.pick(&[0x40, 0x50, 0x62, 0x70]),
                &[0, 1, self.pick(&[0, 0, 0, 0x80])],
            ),
        }
    }
}

pub fn packets(noise: &mut Noise) {
    let mut who = noise.client();
    if noise.one_in(3) {
        who.user = "denied";
    }
    let mut all: Vec<u8> = (0..5).flat_map(|_| noise.packet5(who.user)).collect();
    if noise.one_in(2) {
        all.extend(mqtt::packet(
            0xe0,
            &[vec![noise.pick(&[0, 4])], sized(&noise.properties(&[0x11]))].concat(),
        ));
    }
    if noise.one_in(12) {
        noise.damage(&mut all);
    }
    let id = noise.word(IDS);
    noise.visit(who, id, all);
    if noise.one_in(4) {
        noise.actions.push(Action::Wait(Duration::from_secs(2)));
    }
}

/// Writes properties, a will and a session behind the server's back, and then continues the session.
pub fn records(noise: &mut Noise) {
    let id = noise.word("five-d five-e");
    let hash = short_hash(id);
    let properties = BASE64.encode(&noise.properties(&[0x02, 0x03, 0x08, 0x09, 0x26]));
    let all = [
        ("Nmqtt-Pub", "1"),
        ("Nmqtt-Will", noise.word("0 1 2 3")),
        ("Nmqtt-User", noise.word("denied nobody")),
        ("Nmqtt-Ret", "1"),
        ("Nmqtt-RFlags", "3"),
        ("Nmqtt-Expires", noise.word("0 -1 18446744073709551615")),
        ("Nmqtt-Props", &properties),
    ];
    let headers = all.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    let letter = Letter { headers: noise.spoilt_block(headers), ..Letter::new("", TAINT) };
    let prefix = noise.word("x. $MQTT.msgs.x. $MQTT.rmsgs.x. $MQTT.sess.$will.%h.x.");
    noise.publish(&format!("{}y", prefix.replace("%h", &hash)), &letter);
    let filter = noise.maybe_spoil(3, "x.>", LONGEST);
    let options = json!({"qos": noise.below(3), "id": 7, "no_local": true});
    let session = json!({"origin": TAINT, "id": id, "subs": {"x.y": 1}, "v5": {
        "expiry": noise.pick(&[0, 1, u32::MAX]), "left": noise.pick(&[1, u64::MAX]),
        "will": {"seq": noise.below(50), "delay": 1}, "options": {"x.y": options},
        "shared": [{"name": "g", "subject": filter, "options": options}],
        "sent": [{"consumer": "d", "seq": 1, "id": 1}],
    }});
    let letter = Letter::new("inbox.a", noise.document(session));
    noise.session = noise.session.max(letter.payload.len());
    noise.publish(&format!("$MQTT.sess.{hash}"), &letter);
    let who = noise.client();
    noise.visit(who, id, mqtt::packet(0xe0, b""));
}
