//! Keeps the QoS of a message for the accounts that import it.
//!
//! Each of them gets a copy in its own stream, and the live message names them, so that their
//! subscribers skip it. No publisher waits for those streams: one account must not hold up another.

use super::connection::publish::Message;
use super::leader_changes::Leader;
use super::names::{MESSAGES, mark_once};
use crate::broker::{Account, Post, Posts};
use crate::wire::headers;
use crate::wire::mqtt::topic;
use std::sync::Arc;

/// The header that names them, each by a hash of its name and of the subject there.
const KEPT: &[u8] = b"Nmqtt-Kept";
/// Further accounts get the message with QoS 0.
const IMPORTERS_MAX: usize = 256;

fn name(account: &Account, subject: &[u8]) -> String {
    format!("{:08x}", crc32c::crc32c_append(crc32c::crc32c(account.name.as_bytes()), subject))
}

/// Whether a message that `account` sees as `subject` has a copy in that account's stream.
pub(super) fn is_kept(block: &[u8], account: &Account, subject: &[u8]) -> bool {
    headers::value(block, KEPT).is_some_and(|names| {
        let own = name(account, subject);
        names.split(|byte| *byte == b' ').any(|it| it == own.as_bytes())
    })
}

/// The accounts with MQTT that import a subject, each with what it is called there.
pub(super) struct Importers(Vec<(Arc<Account>, Vec<u8>)>);

impl Importers {
    /// `None` if there are none.
    pub(super) fn of(exporter: &Account, subject: &[u8]) -> Option<Self> {
        let mut all = exporter.importers_of(subject);
        if all.is_empty() {
            return None;
        }
        let of_copies = exporter.importers_of(&[MESSAGES.1.as_bytes(), subject].concat());
        all.retain(|(account, subject)| {
            !topic::is_reserved(subject)
                && of_copies.iter().all(|(other, _)| other.id != account.id)
                && Leader::of(account, MESSAGES.1).is_there()
        });
        all.truncate(IMPORTERS_MAX);
        (!all.is_empty()).then_some(Self(all))
    }

    /// The headers of the live message, which name them.
    pub(super) fn mark(&self, live: &[u8]) -> Vec<u8> {
        let names = Vec::from_iter(self.0.iter().map(|(account, subject)| name(account, subject)));
        let mut block = live.to_vec();
        headers::append(&mut block, KEPT, names.join(" ").as_bytes());
        block
    }

    /// The copies. `id` tells the id of one by the importer's name, if the message has QoS 2.
    pub(super) fn copies(
        &self,
        message: &Message<'_>,
        id: impl Fn(&str) -> Option<String>,
    ) -> Posts {
        let mut posts = Posts::default();
        for (account, subject) in &self.0 {
            let (to, mut headers) = (&[MESSAGES.1.as_bytes(), subject].concat(), message.headers());
            if let Some(id) = id(&name(account, subject)) {
                mark_once(headers.to_mut(), &id);
            }
            let (headers, payload) = (&headers, message.payload);
            posts.post(&Post { account, to, subject: to, reply: b"", headers, payload });
        }
        posts
    }
}
