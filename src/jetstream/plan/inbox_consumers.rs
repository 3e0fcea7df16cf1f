//! An account's push consumers by the inbox that they deliver to. A user with `$CAN.inbox` asks at each
//! subscription whether the inbox is that of a consumer.

use crate::base::sorted::SortedMap;
use crate::model::ConsumerConfig;
use crate::wire::mark;

/// A consumer that delivers to an inbox.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct InboxConsumer {
    inbox: Box<[u8]>,
    stream: Box<str>,
    name: Box<str>,
}

impl InboxConsumer {
    /// `None` unless the consumer delivers to an inbox.
    pub fn new(stream: &str, name: &str, config: &ConsumerConfig) -> Option<Self> {
        let inbox =
            Some(config.deliver_subject.as_bytes()).filter(|to| to.starts_with(mark::INBOX));
        Some(Self { inbox: inbox?.into(), stream: stream.into(), name: name.into() })
    }
}

/// The index. It counts each entry, since a consumer may open before its predecessor has closed.
#[derive(Clone, Debug, Default)]
pub struct InboxConsumers(SortedMap<InboxConsumer, u32>);

impl InboxConsumers {
    /// Takes `old` out, and puts `new` in.
    pub fn replace(&mut self, old: Option<InboxConsumer>, new: Option<InboxConsumer>) {
        if let Some(new) = new {
            *self.0.entry(new).or_default() += 1;
        }
        if let Some(old) = old
            && let Some(count) = self.0.get_mut(&old)
        {
            *count -= 1;
            if *count == 0 {
                self.0.remove(&old);
            }
        }
    }

    /// The stream and the name of a consumer that delivers to `inbox`.
    pub fn find(&self, inbox: &[u8]) -> Option<(Box<str>, Box<str>)> {
        let first = InboxConsumer { inbox: inbox.into(), ..InboxConsumer::default() };
        let (found, _) = self.0.range(first..).next().filter(|(it, _)| *it.inbox == *inbox)?;
        Some((found.stream.clone(), found.name.clone()))
    }
}
