//! Until when this server's table was recent enough to conclude that a consumer does not exist.
//!
//! A stream elects its leader without a meta leader, so that server's table can be of any age.

use crate::base::Mono;
use std::time::Duration;

/// How long a table stays recent. Two heartbeats of the meta leader.
const TABLE_LEASE: Duration = Duration::from_secs(2);

/// A moment at which this server's log agreed with its leader's.
#[derive(Clone, Copy, Debug)]
pub struct Contact {
    pub at: Mono,
    /// Where the log ended.
    pub last_index: u64,
}

/// A contact renews the lease once the table has all its entries.
#[derive(Debug, Default)]
pub struct TableLease {
    until: Mono,
    /// The oldest contact with unapplied entries. A busy table would never reach the newest.
    pending: Option<Contact>,
}

impl TableLease {
    /// Notes a contact, and that the table has the entries up to `applied`.
    pub fn renew(&mut self, contact: Contact, applied: u64) {
        for contact in self.pending.take().into_iter().chain([contact]) {
            if applied >= contact.last_index {
                (self.until, self.pending) = (self.until.max(contact.at.after(TABLE_LEASE)), None);
            } else {
                self.pending.get_or_insert(contact);
            }
        }
    }

    /// Whether the table was recent at this time, or at a later one.
    pub fn reaches(&self, time: Mono) -> bool {
        time < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_contact_counts_from_its_own_time_once_it_is_applied() {
        let second = |n| Mono::default().after(Duration::from_secs(n));
        let mut lease = TableLease::default();
        lease.renew(Contact { at: second(1), last_index: 5 }, 4);
        assert!(!lease.reaches(second(1)));
        lease.renew(Contact { at: second(2), last_index: 9 }, 5);
        assert!(lease.reaches(second(2)) && !lease.reaches(second(3)));
        // A new leader has cut the log.
        lease.renew(Contact { at: second(9), last_index: 6 }, 6);
        assert!(lease.reaches(second(10)) && lease.pending.is_none());
    }
}
