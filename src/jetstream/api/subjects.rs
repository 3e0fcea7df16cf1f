//! Passes what the clients of an account send to `$JS.` on to the API and the consumers.

use super::Pacer;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Consumers, Posts, Service, SlowLink};
use crate::jetstream::common::account::{ACK, FLOW_CONTROL};
use crate::jetstream::common::request::Request;
use crate::jetstream::consumer;
use crate::jetstream::stream::JsAccount;
use std::sync::Arc;

/// Has the API and the consumers serve the clients of an account.
pub fn serve(account: &Arc<JsAccount>) {
    account.set_service(Arc::<JsAccount>::downgrade(account) as _);
    account.account.set_consumers(Arc::<JsAccount>::downgrade(account) as _);
}

impl Consumers for JsAccount {
    fn take_ack(&self, subject: &[u8]) -> bool {
        consumer::is_ack_of(self, subject)
    }
}

impl Service for JsAccount {
    fn slow_link(&self) -> Option<&SlowLink> {
        Some(&self.slow_link)
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        let mut pacer = Pacer::new(&self);
        // Process consecutive acks as one batch.
        for arrivals in arrivals.chunk_by(|one, next| one.sub.sid() == next.sub.sid()) {
            match arrivals[0].sub.sid() {
                ACK => consumer::acknowledge(&self, arrivals, by, posts),
                FLOW_CONTROL => arrivals
                    .iter()
                    .for_each(|arrival| consumer::flow_control(&self, arrival, by, posts)),
                _ => arrivals
                    .iter()
                    .for_each(|arrival| pacer.take(Request::new(arrival, by, None), posts)),
            }
        }
        pacer.finish(posts);
    }
}
