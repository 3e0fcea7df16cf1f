//! Connections to every port that do not know a password. The route port is left out, since whoever
//! reaches it is trusted.

use super::archives::Packed;
use super::clients::IN_LINE;
use super::text::LARGE;
use super::{Noise, TAINT};
use crate::step::{Action, mqtt_connect, websocket_frame, websocket_request};
use crate::topology::Port;
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

const PAGES: &str = "/connz /subsz /jsz /varz /healthz /accountz /accstatz /leafz /routez /raftz";
const PARAMETERS: &str = "offset limit cid sort state acc subs test accounts stream consumer group";

impl Noise {
    /// The CONNECT of a client or a leaf node.
    pub(super) fn connect(&mut self, user: &str, password: &str) -> Value {
        let mut connect = json!({"user": user, "pass": password, "name": TAINT, "cluster": TAINT,
            "server_id": TAINT, "headers": true});
        let more = json!({
            "lang": TAINT, "version": "2.15.1", "protocol": 1, "echo": false, "verbose": true,
            "pedantic": true, "no_responders": true, "account": "THIRD", "new_account": true,
            "nkey": "UA", "sig": "AAAA", "auth_token": TAINT, "proxy_sig": "AAAA", "domain": TAINT,
            "is_hub": true, "remote_account": "THIRD", "deny_pub": ["x.>"], "isolate": true,
            "compress_mode": "off", "gateway": TAINT,
        });
        super::json::merge(&mut connect, self.some_of(6, more));
        connect
    }

    /// A JWT without a valid signature.
    fn jwt(&mut self) -> String {
        let limits = json!({"allow": ["x.>"], "deny": ["x.y"]});
        let mut nats = json!({"type": "user", "version": 2});
        let (field, value) = self.pick(&[
            ("src", json!(["10.0.0.0/8"])),
            ("times", json!([{"start": "00:00:00", "end": "23:59:59"}])),
            ("pub", limits),
            ("tags", json!([TAINT])),
            ("resp", json!({"max": 1, "ttl": 1})),
        ]);
        nats[field] = if self.one_in(2) { value } else { Value::Null };
        let claims = json!({"sub": "UA", "iss": "AA", "iat": 1, "exp": 1, "nats": nats});
        let within = if self.one_in(4) { String::new() } else { format!("/nats/{field}") };
        let parts = [
            &br#"{"typ":"JWT","alg":"ed25519-nkey"}"#[..],
            &self.spoilt(claims, &within),
            &[0; 64],
        ];
        parts.map(|part| BASE64URL_NOPAD.encode(part)).join(".")
    }

    /// Operations of clients and leaf nodes.
    fn opening(&mut self) -> Vec<u8> {
        let mut connect = self.connect(TAINT, TAINT);
        if self.one_in(3) {
            connect["jwt"] = self.jwt().into();
        }
        match self.below(5) {
            0 => self.spoil("PING", IN_LINE).into_bytes(),
            1 => {
                let info = self.info();
                [b"INFO ", &self.document(info)[..], b"\r\n"].concat()
            }
            2 => {
                b"PROXY TCP4 127.0.0.1 127.0.0.1 1 2\r\nSUB > 1\r\nPUB private.x 0\r\n\r\n".to_vec()
            }
            _ => [b"CONNECT ", &self.document(connect)[..], b"\r\nSUB > 1\r\n"].concat(),
        }
    }

    /// Something that can be repeated without end.
    fn filler(&mut self) -> &'static [u8] {
        self.pick(&[
            &b"PING\r\n"[..],
            b"PING\r\n",
            b"PONG\r\n",
            b"INFO {}\r\n",
            b"+OK\r\n",
            b"\r\n",
            b" ",
        ])
    }

    fn http_headers(&mut self) -> Vec<u8> {
        let line = match self.below(4) {
            0 => format!("Cookie: jwt={}", self.jwt()),
            1 => "Sec-WebSocket-Extensions: permessage-deflate".to_owned(),
            _ => {
                let name = self.word("Origin X-Forwarded-For Sec-WebSocket-Protocol Cookie a");
                format!("{name}:{}", self.maybe_spoil(2, "a", LARGE / 4))
            }
        } + "\r\n";
        let times = if self.one_in(4) { self.size((LARGE / line.len()).max(1)) } else { 1 };
        line.repeat(times).into_bytes()
    }
}

/// Most strangers are refused at once, so a step has time for several.
pub fn visits(noise: &mut Noise) {
    for _ in 0..noise.size(8) {
        visit(noise);
    }
}

fn visit(noise: &mut Noise) {
    let (mut piece, mut count) = (Vec::new(), 1);
    let (port, mut start) = match noise.below(9) {
        0 | 1 => (noise.pick(&[Port::Client, Port::Leaf]), noise.opening()),
        2 => {
            (piece, count) = (noise.filler().repeat(10_000), noise.size(40));
            let start = noise.pick(&["", "CONNECT {", "INFO {}\r\n"]);
            (noise.pick(&[Port::Client, Port::Leaf]), start.into())
        }
        3 => {
            let mut packed = Packed::new();
            if noise.one_in(3) {
                packed.add(&noise.opening());
            }
            packed.add_run(noise.filler(), noise.size(200));
            piece = packed.0;
            let mode = noise.word("s2_fast s2_auto s2_best accept");
            (Port::Leaf, format!("INFO {}\r\n", json!({"compression": mode})).into_bytes())
        }
        4 | 5 => {
            let password = if noise.one_in(4) { noise.spoil("x", 60_000) } else { noise.jwt() };
            let (id, user) =
                (noise.maybe_spoil(4, TAINT, 60_000), noise.maybe_spoil(4, TAINT, 999));
            (Port::Mqtt, mqtt_connect(0xc2, &[id.as_bytes(), user.as_bytes(), password.as_bytes()]))
        }
        6 | 7 => {
            let mut start =
                websocket_request(noise.word("/ / /leafnode /mqtt"), &noise.http_headers());
            match noise.below(4) {
                0 => {
                    let first;
                    (first, piece, count) = noise.frame_flood();
                    start.extend(first);
                }
                1 => piece = noise.any_frames(),
                _ => piece = websocket_frame(0x82, &noise.opening()),
            }
            (Port::WebSocket, start)
        }
        _ => {
            let value =
                if noise.one_in(2) { noise.number().into() } else { noise.spoil("A", 9999) };
            let value: String = value.bytes().map(|byte| format!("%{byte:02x}")).collect();
            let (page, name) = (noise.word(PAGES), noise.word(PARAMETERS));
            let request = format!("GET {page}?subs=1&{name}={value} HTTP/1.1\r\nHost: h\r\n\r\n");
            (Port::Monitor, request.into_bytes())
        }
    };
    if noise.one_in(10) {
        noise.damage(&mut start);
    }
    let port = port.of(noise.server());
    noise.actions.push(Action::Stranger { port, start, piece, count });
}
