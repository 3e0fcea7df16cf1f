//! What this server tells its own kind over a leaf connection, beyond upstream's protocol.
//!
//! The soliciting side offers notices in its CONNECT, and the other side accepts by sending the
//! first. So upstream's servers never get one.

use super::Leaf;
use crate::base::text::quote;
use crate::broker::endpoint::flag;
use crate::broker::links::ImportId;
use crate::conn::input::until_closed;
use crate::wire::server_info::{Notice, line};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Info {
    notice: Notice,
}

/// The notice in the JSON of an `INFO`, if it is of a known kind.
pub(super) fn parse(json: &[u8]) -> Option<Notice> {
    serde_json::from_slice(json).ok().map(|info: Info| info.notice)
}

impl Leaf {
    /// Whether the peer takes notices.
    pub(super) fn takes_notices(&self) -> bool {
        self.endpoint.flags() & flag::NOTICES != 0
    }

    /// Sends a notice, unless it is longer than the peer accepts.
    pub(super) fn notify(&self, notice: Notice) {
        let line = line("INFO", &Info { notice });
        if self.takes_notices() && line.len() <= self.ctx.hub.peer_line_max() {
            self.send(&line);
        }
    }

    /// Tells the peer this side's payload limit, if it does not know it yet.
    pub(super) fn tell_max_payload(&self, max: Option<usize>) {
        if self.takes_notices() && self.ctl().told_max_payload.replace(max) != Some(max) {
            self.notify(Notice::MaxPayload(max));
        }
    }

    pub(super) async fn hear_notice(&self, notice: Notice) {
        if self.remote.is_some() && !self.takes_notices() {
            self.endpoint.set_flag(flag::NOTICES, true);
            // Messages on the paths of users go there from now on.
            self.account().sublist.invalidate();
            self.review();
            self.review_importers();
        }
        match notice {
            _ if !self.takes_notices() => {}
            Notice::MaxPayload(max) => self.endpoint.set_max_payload(max),
            Notice::Imports(ids) => {
                let pause = self.hear_imports(ids.into_iter().map(ImportId).collect());
                let pausing = async {
                    self.ctx.hub.env.clock().sleep(pause).await;
                    Ok(())
                };
                // The reader notices by itself that the connection is closing.
                let _: Result<(), _> = until_closed(&self.endpoint, Box::pin(pausing)).await;
            }
            Notice::NoResponders { subject, reply } => {
                self.hear_no_responders(subject.as_bytes(), reply.as_bytes());
            }
        }
    }

    /// The status counts as a response of the peer, so its permissions apply.
    fn hear_no_responders(&self, subject: &[u8], reply: &[u8]) {
        let now = self.ctx.hub.env.clock().now();
        let is_listed = self.inbound.load_full().is_none_or(|user| user.can_publish(reply));
        if is_listed || self.endpoint.reply_allowed(reply, now).is_some() {
            self.account().unanswered_behind(&self.endpoint, subject, reply);
        } else {
            self.log_debug(&format!("Not permitted to send a status to {}", quote(reply)));
        }
    }
}
