//! Scenes of clients without JetStream.

use super::text::LARGE;
use super::{LIMITED, Noise, TAINT, headers};
use crate::step::{Action, Letter, Who, websocket_frame};
use crate::topology::Port;
use serde_json::{Value, json};

/// The longest text that fits into a client's line beside others.
pub const IN_LINE: usize = 3800;

impl Noise {
    /// A message with any reply subject, headers and payload.
    pub(super) fn letter(&mut self) -> Letter {
        let reply = if self.one_in(4) { String::new() } else { self.target() };
        let reply = self.maybe_spoil(20, &reply, IN_LINE).into_bytes();
        let (headers, mut payload) = (self.headers(), self.payload());
        payload.truncate(LARGE.saturating_sub(headers.len()));
        Letter { reply, headers, payload }
    }

    /// A body that fits an event or a request of the system account.
    pub(super) fn system_body(&mut self, subject: &str) -> Value {
        let (id, name) = (self.filled("%i %t %t"), self.word("n0 n1"));
        let server = json!({"id": id, "name": name, "cluster": "C", "seq": 1, "jetstream": true});
        let is_request = subject.starts_with("$JS.") || subject.starts_with("$SYS.REQ.");
        match if is_request { self.below(2) } else { 2 } {
            0 => json!({"peer": name, "server": name, "quorum_needed": 1, "seq": 1, "cid": 7}),
            1 => self.some_of(2, json!({
                "auth": true, "subscriptions_detail": true, "acc": "THIRD", "state": 2, "cid": 7,
                "filter_subject": "private.>", "accounts": ["THIRD"], "limit": 5, "offset": 0,
            })),
            _ => json!({
                "forged": TAINT, "server": server, "acc": self.fill("%a"), "conns": 1000,
                "leafnodes": 1000, "total_conns": 1000, "id": id, "name": name,
            }),
        }
    }
}

pub fn publish(noise: &mut Noise) {
    let subject = if noise.one_in(2) { noise.plain_subject() } else { noise.subject() };
    let (subject, letter) = (noise.maybe_spoil(10, &subject, IN_LINE), noise.letter());
    noise.publish(&subject, &letter);
}

/// A large block of headers, to the places at which servers read or change it.
pub fn many_headers(noise: &mut Noise) {
    let headers = match noise.below(4) {
        0 => noise.for_stream(0),
        1 => noise.trace(),
        _ => noise.asker(),
    };
    let headers = noise.repeated(&headers[0].0, &headers[0].1);
    let subject = noise.word("s0.a s1.a other.help.a other.help.a news.a $JS.API.INFO");
    noise.publish(subject, &Letter { headers, ..Letter::new("inbox.a", "") });
}

/// Requests whose header blocks are broken in several ways, to places at which servers add a header.
pub fn broken_headers(noise: &mut Noise) {
    for _ in 0..3 {
        let subject = match noise.below(4) {
            0 => noise.service_subject(),
            1 => noise.word("other.help.a s0.a other.API.DIRECT.GET.S0.s0.a").to_owned(),
            _ => noise.system_subject(0),
        };
        for _ in 0..4 {
            let headers = if noise.one_in(2) { noise.asker() } else { noise.single() };
            let headers = noise.malformed(headers::block(&headers));
            noise.publish(&subject, &Letter { headers, ..Letter::new("inbox.a", "") });
        }
    }
}

pub fn subscribe(noise: &mut Noise) {
    let subject = match noise.one_in(2) {
        true => noise.word("> *.> $SYS.> $JS.> $JSC.> $NRG.> _R_.> private.> $MQTT.> *.*").into(),
        false => noise.subject(),
    };
    let subject = noise.maybe_spoil(4, &subject, IN_LINE);
    let queue = noise.pick(&["", "", "q", "_sys_"]);
    let queue = noise.maybe_spoil(6, queue, IN_LINE);
    let (who, sid) = (noise.speaker(), 10 + noise.below(4));
    let most = if noise.one_in(4) { noise.number() } else { "20" };
    noise
        .send(who, format!("UNSUB {sid}\r\nSUB {subject} {queue} {sid}\r\nUNSUB {sid} {most}\r\n"));
}

/// Many subscriptions that match one message.
pub fn fan_out(noise: &mut Noise) {
    let (who, count) = (noise.speaker(), noise.size(2000));
    let form = noise.pick(&["fan.x", "fan.x", "fan.*", "fan.x q{n}", "fan.{n}"]);
    let line = |n: usize| format!("SUB {} f{n}\r\n", form.replace("{n}", &n.to_string()));
    noise.send(who, (0..count).map(line).collect::<String>());
    let payload = vec![b'x'; noise.pick(&[100, 60_000, LARGE, LARGE])];
    let headers = if noise.one_in(4) { headers::block(&noise.trace()) } else { Vec::new() };
    noise.publish("fan.x", &Letter { headers, ..Letter::new("", payload) });
    noise.actions.push(Action::Close(who));
}

/// A request to the other account's service, and its answers.
pub fn service(noise: &mut Noise) {
    let responder = Who::client(noise.other_account(), noise.server());
    noise.send(responder, "PING\r\n");
    for _ in 0..=noise.below(3) {
        let request =
            if noise.one_in(2) { noise.letter() } else { Letter::new(&noise.target(), "") };
        noise.publish("other.help.a", &request);
        let answer = match noise.one_in(2) {
            true => noise.letter(),
            false => Letter { headers: headers::block(&noise.asker()), ..Letter::new("x.y", "") },
        };
        noise.actions.push(Action::Answer(responder, answer));
    }
}

/// What only servers and the system account may send, or what they answer in every account.
pub fn system_request(noise: &mut Noise) {
    for _ in 0..3 {
        let subject =
            if noise.one_in(4) { noise.service_subject() } else { noise.system_subject(1) };
        let body = noise.system_body(&subject);
        let body = if noise.one_in(2) { Vec::new() } else { noise.document(body) };
        let letter = Letter { headers: noise.headers(), ..Letter::new("inbox.a", body) };
        noise.publish(&subject, &letter);
    }
}

/// Operations that are damaged, or not meant for clients.
pub fn raw(noise: &mut Noise) {
    let mut bytes = match noise.below(4) {
        0 => {
            let connect = noise.connect(noise.account, "p");
            [b"CONNECT ", &noise.document(connect)[..], b"\r\n"].concat()
        }
        1 => noise.spoil("PING", IN_LINE).into_bytes(),
        2 => format!("HPUB x.y {} {}\r\n", noise.number(), noise.number()).into_bytes(),
        _ => noise.letter().to("x.y"),
    };
    if noise.one_in(2) {
        noise.damage(&mut bytes);
    }
    let who = noise.speaker();
    noise.send(who, bytes);
    noise.actions.push(Action::Close(who));
}

/// A client with an allow list looks for ways to the subjects that it may not use.
pub fn limited(noise: &mut Noise) {
    let who = Who::client("allowed", noise.server());
    let (subject, mut letter) = noise.limited_message();
    if noise.one_in(3) {
        letter.headers = headers::block(&vec![("Nats-Trace-Dest".into(), "locked.x".into())]);
    }
    let wanted = noise.word("hidden.x hidden.> > *.* hidden.*");
    let queue = noise.pick(&["", "q"]);
    noise.send(
        who,
        [format!("SUB {wanted} {queue} 9\r\n").into_bytes(), letter.to(subject)].concat(),
    );
}

impl Noise {
    /// A message of a user who may only publish to `ok.>` and `$JS.API.INFO`.
    pub(super) fn limited_message(&mut self) -> (&'static str, Letter) {
        let subject = self.word(
            "ok.x ok.x ok.x $JS.API.INFO $JS.API.INFO locked.x $MQTT.msgs.locked.x \
             _GR_.abcdef.abcdef.locked.x $JS.API.STREAM.DELETE.GUARDED",
        );
        let behind = self.word("@locked.x @$JS.API.STREAM.DELETE.GUARDED .x");
        let reply = format!("{}{behind}", self.filled("$JS.ACK.%s.%c.1.1.1.1.0 $JS.FC.%s.%c ok.x"));
        let payload = if subject.starts_with("$JS") { "" } else { LIMITED };
        (subject, Letter::new(if self.one_in(4) { "" } else { &reply }, payload))
    }

    /// One to three WebSocket frames of any kind.
    pub(super) fn any_frames(&mut self) -> Vec<u8> {
        let mut frames = Vec::new();
        for _ in 0..=self.below(3) {
            let first = self.pick(&[0x82, 0x81, 0x02, 0x00, 0x80, 0x89, 0x8a, 0x88, 0xc2, 0x83]);
            let mut content =
                self.pick(&[&b"PING\r\n"[..], b"", b"\x03\xe8", &[b'x'; 126]]).to_vec();
            if first == 0xc2 {
                content =
                    deflated(&self.pick(&[&b"PONG\r\n"[..], b" "]).repeat(self.size(200_000)));
            }
            frames.extend(websocket_frame(first, &content));
        }
        if self.one_in(3) {
            self.damage(&mut frames);
        }
        frames
    }

    /// The start, the piece and the count of a flood of frames that carry nothing. The pieces end
    /// anywhere in a frame.
    pub(super) fn frame_flood(&mut self) -> (Vec<u8>, Vec<u8>, usize) {
        let frame = match self.below(3) {
            0 => websocket_frame(0x89, &[b'x'; 125]),
            _ => websocket_frame(0x8a, &[b'x'; 125]),
        };
        let cut = self.below(frame.len());
        let piece = [&frame[cut..], &frame[..cut]].concat().repeat(400);
        (frame[..cut].to_vec(), piece, self.size(1000))
    }
}

fn deflated(bytes: &[u8]) -> Vec<u8> {
    let mut output = Vec::with_capacity(bytes.len() + 64);
    let mut deflate = flate2::Compress::new(flate2::Compression::fast(), false);
    deflate.compress_vec(bytes, &mut output, flate2::FlushCompress::Sync).expect("there is room");
    output.truncate(output.len().saturating_sub(4));
    output
}

pub fn frames(noise: &mut Noise) {
    let who = Who { port: Port::WebSocket, ..noise.client() };
    let (start, piece, count) = match noise.one_in(3) {
        true => noise.frame_flood(),
        false => (noise.any_frames(), Vec::new(), 0),
    };
    noise.actions.push(Action::Flood { who, start, piece, count });
}
