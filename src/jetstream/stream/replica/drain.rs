//! A stream's part in a planned hand-over: it acknowledges all messages that were sent to it.

use super::Replica;
use crate::jetstream::group::HandOver;

impl Replica {
    /// Ends early, with `None`, if the replica no longer leads.
    pub(super) async fn drain_messages(&self, hand_over: &HandOver) -> Option<()> {
        let stream = self.stream.upgrade()?;
        let account = stream.account.upgrade()?.account.clone();
        let lock = || Some(self.hold_role()).filter(|_| self.lifecycle.leads_until(hand_over));
        hand_over.pause_publishers(&account, &stream.config().subjects).await;
        {
            let _leading = lock()?;
            stream.endpoint().subs().iter().for_each(|sub| account.sublist.withdraw(sub));
        }
        hand_over.flush(&account).await;
        {
            let _leading = lock()?;
            // The subscriptions stay open for messages that have matched them already.
            account.sublist.remove_batch(&stream.endpoint().take_subs(false));
        }
        let is_taking = || stream.endpoint().has_parked(0) || stream.inbox.is_busy();
        hand_over.await_idle(|| !is_taking() && stream.queued_messages() == 0).await;
        stream.propose_gathered();
        hand_over.await_applied().await;
        Some(())
    }
}
