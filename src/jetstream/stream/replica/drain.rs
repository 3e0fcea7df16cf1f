//! A stream's part in a planned leadership transfer: it acknowledges all messages that were sent to it.

use super::Replica;
use crate::jetstream::group::LeadershipTransfer;

impl Replica {
    /// Ends early, with `None`, if the replica no longer leads.
    pub(super) async fn drain_messages(&self, transfer: &LeadershipTransfer) -> Option<()> {
        let stream = self.stream.upgrade()?;
        let account = stream.account.upgrade()?.account.clone();
        let lock = || Some(self.hold_role()).filter(|_| self.lifecycle.leads_until(transfer));
        transfer.pause_publishers(&account, &stream.config().subjects).await;
        {
            let _leading = lock()?;
            stream.endpoint().subs().iter().for_each(|sub| account.sublist.withdraw(sub));
        }
        transfer.flush(&account).await;
        {
            let _leading = lock()?;
            // The subscriptions stay open for messages that have matched them already.
            account.sublist.remove_batch(&stream.endpoint().take_subs(false));
        }
        let is_taking = || stream.endpoint().has_parked(0) || stream.inbox.is_busy();
        transfer.await_idle(|| !is_taking() && stream.queued_messages() == 0).await;
        stream.propose_gathered();
        transfer.await_applied().await;
        Some(())
    }
}
