//! Measures how long publishers wait for their acks. Messages that arrived together share their
//! times, so a turn reads the clock at most once more for this.

use super::{Incoming, IngestState, Turn};
use crate::base::histogram::Underway;
use crate::jetstream::context::Context;

impl Turn<'_> {
    /// Starts timing a message that was just stored or proposed, if its publisher awaits an ack.
    pub(super) fn time_ack(&mut self, message: &Incoming<'_>) {
        if message.reply.is_empty() || self.rules.config.no_ack {
            return;
        }
        let IngestState { pipeline, unacked, .. } = &mut *self.ingest;
        match pipeline.as_mut().map(|pipeline| &mut pipeline.leading) {
            Some(Some(leading)) => leading.unacked.begin(leading.last_seq, self.arrived),
            Some(None) => {}
            None => unacked.begin(0, self.arrived),
        }
    }
}

impl IngestState {
    /// At the end of a turn, records the acks that leave now. Returns those that are `parked` until a
    /// sync.
    pub(super) fn time_acks(&mut self, ctx: &Context, parked: bool) -> Underway {
        let (now, acks) = (|| ctx.hub.env.clock().now(), &ctx.latencies.ack);
        if let Some(leading) = self.pipeline.as_mut().and_then(|it| it.leading.as_mut()) {
            leading.unacked.end(leading.stored_seq(), now, acks);
        }
        if parked {
            return std::mem::take(&mut self.unacked);
        }
        self.unacked.end(u64::MAX, now, acks);
        Underway::default()
    }
}
