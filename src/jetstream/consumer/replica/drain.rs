//! A consumer's part in a planned leadership transfer: it sends the deliveries that it has proposed, and leaves
//! pull requests and later acks to the next leader.

use super::Replica;
use super::relay::Relay;
use crate::broker::Subscription;
use crate::jetstream::consumer::line_of;
use crate::jetstream::group::LeadershipTransfer;
use std::sync::Arc;

impl Replica {
    /// Ends early, with `None`, if the replica no longer leads.
    pub(super) async fn drain_requests(&self, transfer: &LeadershipTransfer) -> Option<()> {
        let consumer = self.consumer.upgrade()?;
        let stream = consumer.stream.upgrade()?;
        let jetstream = stream.account.upgrade()?;
        let account = jetstream.account.clone();
        let lock = || Some(self.hold_role()).filter(|_| self.lifecycle.leads_until(transfer));
        let next = format!("$JS.API.CONSUMER.MSG.NEXT.{}.{}", stream.name, consumer.name);
        let (takes_acks, awaits_acks) = {
            let state = consumer.state.lock();
            (state.core.acknowledges(), state.core.awaits_acks())
        };
        let is_ack = |sub: &Arc<Subscription>| takes_acks && sub.subject().starts_with(b"$JS.ACK.");
        let is_pulled = consumer.config().deliver_subject.is_empty();
        let mut held = Vec::from_iter(is_pulled.then(|| next.clone()));
        // The relay cannot pass on the acks that ask for a delivery.
        if is_pulled || awaits_acks {
            let subs = self.subs.lock().clone();
            let acks = subs.iter().filter(|sub| is_ack(sub));
            held.extend(acks.map(|sub| String::from_utf8_lossy(sub.subject()).into_owned()));
        }
        transfer.pause_publishers(&account, &held).await;
        let acks = {
            let _leading = lock()?;
            let subs = self.subs.lock().clone();
            let (acks, others): (Vec<_>, Vec<_>) = subs.into_iter().partition(is_ack);
            others.iter().for_each(|sub| account.sublist.withdraw(sub));
            acks
        };
        transfer.flush(&account).await;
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
        transfer.await_idle(|| !is_taking() && consumer.state.lock().requests.is_empty()).await;
        let delivery_pause = consumer.pause_deliveries();
        let pulls = consumer.take_requests();
        let heartbeat = consumer.state.lock().core.heartbeat();
        transfer.await_applied().await;
        transfer.step_down();
        transfer.await_idle(|| !self.lifecycle.leads_until(transfer)).await;
        drop(delivery_pause);
        relay.pass_acks(transfer, &stream.name, &consumer.name).await;
        relay.pass_pulls(transfer, &next, (&pulls, heartbeat.as_bytes())).await;
        Some(())
    }
}
