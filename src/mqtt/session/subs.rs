//! The subscriptions of a session.

use crate::base::json::is_zero;
use crate::base::limits::{MQTT_SESSION_MAX, MQTT_SHARED_MAX};
use crate::base::small_map::SmallMap;
use crate::broker::sub::LISTED_AS;
use crate::mqtt::consumers::LEVEL_ABOVE;
use crate::mqtt::shared::GROUP;
use crate::wire::mqtt::topic::{self, Pattern};
use crate::wire::mqtt::{Malformed, Qos};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// What a client subscribes to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Filter {
    pub(crate) pattern: Pattern,
    /// The name of a shared subscription.
    pub(crate) share: Option<Box<str>>,
}

impl Filter {
    /// Reads a topic filter. Unless the client `shares`, `$share` is a level like any other.
    pub(crate) fn read(text: &str, shares: bool) -> Result<Self, Malformed> {
        let (share, text) = if shares { topic::split_share(text)? } else { (None, text) };
        Ok(Self { pattern: topic::to_pattern(text)?, share: share.map(Into::into) })
    }

    /// The name of a shared subscription's queue group and consumer. It depends on the filter too:
    /// NATS merges groups of one name across subjects, and MQTT does not.
    pub(crate) fn group(&self) -> Option<String> {
        let hash = Sha256::digest(format!("{}/{}", self.share.as_ref()?, &*self.pattern));
        Some(format!("{GROUP}{}", HEXLOWER.encode(&hash[..16])))
    }

    /// Subject and id of each NATS subscription that the filter needs: `a/#` also matches `a`.
    /// Without a share, the ids are upstream's.
    pub(crate) fn parts(&self) -> Vec<(&str, String)> {
        let subject = &*self.pattern;
        let share = self.group().zip(self.share.as_ref());
        let group =
            share.map(|(group, name)| format!(" {group}{LISTED_AS}{name}")).unwrap_or_default();
        let mut parts = vec![(subject, format!("{subject}{group}"))];
        if let Some(above) = topic::level_above(subject.as_bytes()) {
            let above = &subject[..above.len()];
            parts.push((above, format!("{above}{LEVEL_ABOVE}{group}")));
        }
        parts
    }

    /// About its bytes in a record.
    fn size(&self) -> usize {
        self.pattern.len() + self.share.as_ref().map_or(0, |name| name.len()) + r#""":0,"#.len()
    }
}

/// The options of a subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Terms {
    /// The granted QoS, which caps that of each message.
    pub(crate) qos: Qos,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) no_local: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) retain_as_published: bool,
    /// The subscription identifier; 0 if there is none.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) id: u32,
}

impl Terms {
    /// Those that MQTT 3.1.1 can express.
    pub(crate) fn plain(qos: Qos) -> Self {
        Self { qos, ..Self::default() }
    }
}

/// The subscriptions of a session.
#[derive(Debug, Default)]
pub(crate) struct Subs {
    all: SmallMap<Filter, Terms>,
    /// Their size in a record.
    bytes: usize,
    shared: usize,
}

impl Subs {
    pub(crate) fn contains(&self, filter: &Filter) -> bool {
        self.all.contains_key(filter)
    }

    pub(crate) fn has_room_for(&self, filter: &Filter) -> bool {
        self.contains(filter)
            || self.bytes + filter.size() <= MQTT_SESSION_MAX
                && (filter.share.is_none() || self.shared < MQTT_SHARED_MAX)
    }

    /// Returns whether anything changed.
    pub(crate) fn insert(&mut self, filter: &Filter, terms: Terms) -> bool {
        let before = self.all.insert(filter.clone(), terms);
        if before.is_none() {
            self.bytes += filter.size();
            self.shared += usize::from(filter.share.is_some());
        }
        before != Some(terms)
    }

    /// Returns whether anything changed.
    pub(crate) fn remove(&mut self, filter: &Filter) -> bool {
        let removed = self.all.remove(filter).is_some();
        if removed {
            self.bytes -= filter.size();
            self.shared -= usize::from(filter.share.is_some());
        }
        removed
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Filter, &Terms)> {
        self.all.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn has_shared(&self) -> bool {
        self.shared > 0
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}
