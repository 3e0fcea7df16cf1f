//! A consumer's part in a planned hand-over: it sends the deliveries that it has proposed, and leaves
//! pull requests and later acks to the next leader.

use super::Replica;
use super::relay::Relay;
use crate::jetstream::consumer::line_of;
use crate::jetstream::group::HandOver;

impl Replica {
    /// Ends early, with `None`, if the replica no longer leads.
    pub(super) async fn drain_requests(&self, hand_over: &HandOver) -> Option<()> {
        let consumer = self.consumer.upgrade()?;
        let stream = consumer.stream.upgrade()?;
        let jetstream = stream.account.upgrade()?;
        let account = jetstream.account.clone();
        let lock = || Some(self.hold_role()).filter(|_| self.lifecycle.leads_until(hand_over));
        let next = format!("$JS.API.CONSUMER.MSG.NEXT.{}.{}", stream.name, consumer.name);
        if consumer.config().deliver_subject.is_empty() {
            hand_over.hold(&account, std::slice::from_ref(&next)).await;
        }
        let takes_acks = consumer.state.lock().core.acknowledges();
        let acks = {
            let _leading = lock()?;
            let subs = self.subs.lock().clone();
            let (acks, others): (Vec<_>, Vec<_>) = subs
                .into_iter()
                .partition(|it| takes_acks && it.subject().starts_with(b"$JS.ACK."));
            others.iter().for_each(|sub| account.sublist.withdraw(sub));
            acks
        };
        hand_over.flush(&account).await;
        let relay = {
            let _leading = lock()?;
            let relay = Relay::start(&consumer.ctx.hub, &account, &acks);
            // The subscriptions stay open for messages that have matched them already.
            let subs = std::mem::take(&mut *self.subs.lock());
            account.sublist.remove_batch(&subs);
            relay
        };
        let line = line_of(&jetstream, stream.name.as_bytes());
        let is_taking = || jetstream.endpoint().has_parked(line);
        hand_over.await_idle(|| !is_taking() && consumer.state.lock().requests.is_empty()).await;
        let hold = consumer.hold();
        let pulls = consumer.take_requests();
        let heartbeat = consumer.state.lock().core.heartbeat();
        hand_over.await_applied().await;
        hand_over.transfer();
        hand_over.await_idle(|| !self.lifecycle.leads_until(hand_over)).await;
        drop(hold);
        relay.pass_acks(hand_over, &stream.name, &consumer.name).await;
        relay.pass_pulls(hand_over, &next, (&pulls, heartbeat.as_bytes())).await;
        Some(())
    }
}
