//! How the streams that hold the state of MQTT differ from those of users.
//!
//! Upstream's servers create the same streams, so only the name tells them apart.

/// What JetStream does differently for a stream. Users' streams have the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    /// It stops short of a storage limit. Only subscribers remove its messages, and they cannot
    /// connect without room for their sessions.
    pub leaves_reserve: bool,
    /// It is written also on a full disk, since subscribers do that to take messages, which makes room.
    pub takes_reserve: bool,
    /// Each subscription has a consumer, so a default limit that is meant for applications does not apply.
    pub has_subscribers: bool,
    /// Its consumers may be in memory, so it can have messages that nobody needs after a restart.
    pub outlives_consumers: bool,
    /// Each JetStream domain has one with the same name and subjects.
    pub has_namesakes: bool,
}

impl Policy {
    /// The policy of the stream with this name.
    #[inline]
    pub fn of(stream: &str) -> Self {
        let Some(kind) = stream.strip_prefix("$MQTT_") else { return Self::default() };
        Self {
            leaves_reserve: matches!(kind, "msgs" | "qos2in" | "rmsgs"),
            takes_reserve: matches!(kind, "sess" | "out"),
            has_subscribers: matches!(kind, "msgs" | "out"),
            outlives_consumers: kind == "msgs",
            has_namesakes: true,
        }
    }

    /// Whether other domains have a consumer of this name, which its acks reach too. Those of single
    /// sessions have random names.
    pub fn is_namesake(self, consumer: &str) -> bool {
        self.has_subscribers && consumer.starts_with("$MQTT_")
    }
}
