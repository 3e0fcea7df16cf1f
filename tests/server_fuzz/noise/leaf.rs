//! A connection that speaks the protocol of leaf nodes, as a user of `A` with or without an allow
//! list.

use super::{Noise, TAINT};
use crate::step::{Action, Letter, Who};
use crate::topology::Port;
use serde_json::{Value, json};

/// The longest text in a line; servers accept longer lines from each other than from clients.
const IN_LINE: usize = 80_000;

fn message(subject: &str, letter: &Letter) -> Vec<u8> {
    letter.operation(if letter.headers.is_empty() { "LMSG" } else { "HMSG" }, subject.as_bytes())
}

impl Noise {
    pub(super) fn info(&mut self) -> Value {
        let all = json!({
            "server_id": TAINT, "server_name": TAINT, "cluster": TAINT, "domain": TAINT,
            "headers": true, "max_payload": 1000, "proto": 3, "remote_account": "THIRD",
            "leafnode_urls": ["127.0.0.1:1"], "import": {"allow": [">"]},
            "export": {"allow": [">"]}, "connect_info": true, "compression": "off",
        });
        self.some_of(3, all)
    }

    fn notice(&mut self) -> Value {
        let request = json!({"subject": self.subject(), "reply": self.target()});
        let kinds =
            [json!({"max_payload": 1}), json!({"imports": [1]}), json!({"no_responders": request})];
        json!({"notice": self.pick(&kinds)})
    }

    fn leaf_operation(&mut self, is_limited: bool) -> Vec<u8> {
        let subject = self.subject();
        let subject = self.maybe_spoil(3, &subject, IN_LINE);
        match self.below(8) {
            0 => format!("{} {subject}\r\n", self.word("LS+ LS+ LS-")).into_bytes(),
            1 => {
                let (queue, weight) = (self.maybe_spoil(2, "q", IN_LINE), self.number());
                format!("LS+ {} {queue} {weight}\r\n", self.word("x.y hidden.x")).into_bytes()
            }
            2 if self.one_in(2) => {
                let info = if self.one_in(2) { self.info() } else { self.notice() };
                [b"INFO ", &self.document(info)[..], b"\r\n"].concat()
            }
            _ if is_limited => {
                let (subject, letter) = self.limited_message();
                message(subject, &letter)
            }
            _ => {
                let mut letter = self.letter();
                let (target, queue) = (self.target(), self.maybe_spoil(3, "q", IN_LINE));
                match self.below(5) {
                    0 => letter.reply = format!("+ {target} {queue}").into(),
                    1 => letter.reply = format!("| {queue} q").into(),
                    2 => {
                        letter.reply = format!("$JS.ACK.S0.c0.1.1.1.1.0@{}", self.subject()).into()
                    }
                    3 => letter.reply = self.spoil(&target, IN_LINE).into(),
                    _ => {}
                }
                if self.one_in(3) {
                    letter.payload = self.system_body(&subject).to_string().into();
                }
                message(&if self.one_in(2) { self.plain_subject() } else { subject }, &letter)
            }
        }
    }
}

pub fn operations(noise: &mut Noise) {
    let user = noise.word("allowed A");
    let who = Who { user, port: Port::Leaf, server: noise.server() };
    if user == "A" && noise.one_in(4) {
        // A login with other names than the usual ones.
        let connect = noise.connect(user, "p");
        let start = [b"CONNECT ", &noise.spoilt(connect, "")[..], b"\r\n"].concat();
        let piece = [&b"LS+ x.z\r\n"[..], &message("x.y", &noise.letter())].concat();
        let port = Port::Leaf.of(who.server);
        return noise.actions.push(Action::Stranger { port, start, piece, count: 1 });
    }
    // Nearly all that a limited user tries is refused at once.
    for _ in 0..if user == "allowed" { 24 } else { 3 } {
        let operation = noise.leaf_operation(user == "allowed");
        noise.send(who, operation);
    }
}
