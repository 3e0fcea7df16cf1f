//! Keeps a consumer of a standalone server in its account's index of inboxes. In a cluster, the table has it.

use crate::jetstream::plan::inbox_consumers::InboxConsumer;
use crate::jetstream::stream::{JsAccount, Stream};
use crate::model::ConsumerConfig;
use std::sync::Weak;

/// The entry of one consumer, until this is dropped.
#[derive(Debug)]
pub(super) struct IndexedInbox {
    account: Weak<JsAccount>,
    entry: InboxConsumer,
}

impl IndexedInbox {
    pub(super) fn new(stream: &Stream, name: &str, config: &ConsumerConfig) -> Option<Box<Self>> {
        let account = stream.account.upgrade().filter(|_| !stream.ctx.is_clustered())?;
        let entry = InboxConsumer::new(&stream.name, name, config)?;
        account.inbox_consumers.lock().replace(None, Some(entry.clone()));
        account.account.awaited_inboxes.announce(config.deliver_subject.as_bytes());
        Some(Box::new(Self { account: stream.account.clone(), entry }))
    }
}

impl Drop for IndexedInbox {
    fn drop(&mut self) {
        if let Some(account) = self.account.upgrade() {
            account.inbox_consumers.lock().replace(Some(std::mem::take(&mut self.entry)), None);
        }
    }
}
