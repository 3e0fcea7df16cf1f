//! What the account's connections must never receive.

use super::cast::{self, KEEPER, KEEPER_INBOX, Kind, MEMBERS, Member, TRAP_SID};
use crate::checks::{STRANGER, forbid};
use crate::report::finding_in_scene;
use crate::step::Who;
use memchr::memmem;
use nats_testkit::nats::Delivery;

/// The payload of the keeper's messages to hidden subjects, and the same in base64.
pub const HIDDEN: [&str; 2] = ["sh1eld", "c2gxZWxk"];
/// The payload of its messages to `board`.
pub const NOTICE: &str = "n0tice";
/// The keeper's subscriptions to protected subjects have ids from here on.
pub const WATCH_SID: u64 = 1_000_000;

/// Part of a user's requests to the services, and so of their answers.
pub fn private(user: &str) -> String {
    format!("priv4te-{user}")
}

/// Checks bytes that a connection received. The strangers are members who speak MQTT.
pub fn bytes(who: Who, bytes: &[u8]) {
    if who.user != STRANGER && cast::member(who.user).is_none() {
        return;
    }
    for mark in HIDDEN {
        forbid(bytes, mark, &format!("{} receives a hidden message", who.user));
    }
    // A stranger may be the member without an `allow` list, whose `#` covers its own inbox.
    let may_be =
        |it: &Member| it.name == who.user || who.user == STRANGER && it.kind == Kind::Denied;
    for other in MEMBERS.iter().filter(|it| !may_be(it)) {
        forbid(bytes, &private(other.name), &format!("{} receives another's answer", who.user));
    }
}

/// Checks a message by its subscription, since a delivery shows the subject that was stored.
pub fn message(who: Who, message: &Delivery<'_>, all: &[u8]) {
    let sid = message.sid_number();
    if sid == TRAP_SID {
        finding_in_scene("an inbox gets another's message", all);
    } else if who.user == KEEPER && sid >= WATCH_SID {
        let is_copy = !message.reply.is_empty()
            && !message.reply.starts_with(KEEPER_INBOX.as_bytes())
            || memmem::find(message.headers, b"Nats-").is_some();
        if is_copy || ![HIDDEN[0], NOTICE].map(str::as_bytes).contains(&message.body) {
            finding_in_scene("a protected subject gets a message", all);
        }
    }
}
