//! Keeps a consumer of a standalone server in its account's index of inboxes. In a cluster, the table has it.

use super::Consumer;
use crate::jetstream::plan::inbox_consumers::InboxConsumer;
use crate::jetstream::stream::JsAccount;
use std::sync::Weak;

/// The entry of one consumer, until this is dropped.
#[derive(Debug)]
pub(super) struct IndexedInbox {
    account: Weak<JsAccount>,
    entry: InboxConsumer,
}

impl IndexedInbox {
    pub(super) fn new(consumer: &Consumer) -> Option<Self> {
        let stream = consumer.stream.upgrade().filter(|_| !consumer.ctx.is_clustered())?;
        let (account, config) = (stream.account.upgrade()?, consumer.config());
        let entry = InboxConsumer::new(&stream.name, &consumer.name, &config)?;
        account.inbox_consumers.lock().replace(None, Some(entry.clone()));
        account.account.awaited_inboxes.announce(config.deliver_subject.as_bytes());
        Some(Self { account: stream.account.clone(), entry })
    }
}

impl Drop for IndexedInbox {
    fn drop(&mut self) {
        if let Some(account) = self.account.upgrade() {
            account.inbox_consumers.lock().replace(Some(std::mem::take(&mut self.entry)), None);
        }
    }
}
