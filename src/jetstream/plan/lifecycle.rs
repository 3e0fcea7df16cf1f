//! The lifecycle of this server's member of the meta group. Only a live member touches streams and
//! consumers.
//!
//! An old entry describes a cluster that no longer exists. A server that carried it out would take
//! a group with a history for a new one, or itself for the origin of a stream's data. Until it is
//! live, a server therefore only builds the table. It then compares its disk with that table, and
//! none of the groups in it is new to it.

/// The state of this server in the meta group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifecycle {
    /// Its own log is sound, and is applied up to this index. That needs no leader.
    Replaying {
        /// The last entry that the previous process may have carried out.
        until: u64,
    },
    /// Its own log is empty or may lack entries, so only the leader's shows what is current.
    CatchingUp {
        /// The leader's last entry when this process first heard it.
        until: Option<u64>,
    },
    /// It carries out each entry.
    Live,
    /// The cluster removed it while it was live.
    Removed,
    /// It cannot read an entry or snapshot. Its streams go on, but nothing changes them.
    Failed,
}

impl Default for Lifecycle {
    fn default() -> Self {
        Self::CatchingUp { until: None }
    }
}

impl Lifecycle {
    /// Whether a table with the entries up to `applied` is recent enough to go live. The log ends
    /// at `last`.
    pub fn is_due(self, applied: u64, last: u64) -> bool {
        match self {
            // The leader may have truncated the end of the log.
            Self::Replaying { until } => applied >= until.min(last),
            Self::CatchingUp { until } => until.is_some_and(|until| applied >= until),
            _ => false,
        }
    }

    /// Moves to the next state.
    pub fn enter(&mut self, next: Self) {
        let is_allowed = matches!(
            (*self, next),
            (Self::CatchingUp { until: None }, Self::Replaying { .. })
                | (Self::CatchingUp { .. }, Self::CatchingUp { until: Some(_) })
                | (Self::Replaying { .. } | Self::CatchingUp { .. }, Self::Live)
                | (Self::Live, Self::Removed)
                | (_, Self::Failed)
        );
        assert!(is_allowed, "the meta group cannot go from {self:?} to {next:?}");
        *self = next;
    }
}
