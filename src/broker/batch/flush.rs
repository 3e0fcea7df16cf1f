//! Writes a batch to its targets, counts the traffic, and empties the batch for the next read.

use super::{Batch, Ended, Publisher, Touched, disk};
use crate::base::limits::{MESSAGES_PER_FLUSH, READ_SCRATCH};
use crate::base::long_step;
use crate::broker::delivery::{CONTROL, Delivery};
use crate::broker::format::Source;
use crate::broker::hub::count;
use crate::broker::outbound::Sent;
use crate::broker::{Kind, untaken};
use smallvec::SmallVec;
use std::rc::Rc;

/// Most notes whose memory a thread keeps for reuse.
const SPARE_NOTES: usize = 256 * 1024;

impl Batch {
    /// Delivers everything, empties the batch and returns how many messages were written or queued.
    /// Offsets in the messages refer to `input`. Also delivers what services published in answer,
    /// and runs the work that they left.
    pub fn flush(&mut self, by: &Publisher<'_>, input: &[u8]) -> u64 {
        let sent = self.flush_messages(by, input);
        self.deliver_answers(by);
        sent
    }

    /// Delivers what services published in answer, and runs the work that they left.
    #[inline]
    pub(in crate::broker) fn deliver_answers(&mut self, by: &Publisher<'_>) {
        if let Some(poster) = self.poster.take() {
            self.deliver_posts(by.hub, &poster, by.endpoint, by.now);
            self.check_time(by);
            self.overdue |= self.is_held_up();
        }
    }

    /// Keeps the subscriptions that only a trace-only message exhausted.
    pub(in crate::broker) fn forget_ended(&mut self) {
        self.ended.clear();
    }

    pub(in crate::broker) fn flush_messages(&mut self, by: &Publisher<'_>, input: &[u8]) -> u64 {
        self.end_run();
        if !self.changes.is_empty() {
            self.apply_changes(by);
        }
        self.count_input(by);
        let mut reached = 0;
        let mut touched = std::mem::take(&mut self.touched);
        if !touched.is_empty() {
            self.round.begin(by.scope.account.id);
        }
        // Write the publisher's own output last: once it has its PONG, others have their messages.
        if let (Some(&own), Some(last)) =
            (self.by_endpoint.get(&by.endpoint.id), touched.len().checked_sub(1))
        {
            touched.swap(own as usize, last);
        }
        // Services that may wait for the disk come after the other targets, and after the round.
        // Otherwise those would wait too, and so would each client that unsubscribes.
        let mut late = SmallVec::<[usize; 8]>::new();
        let (mut early, mut next_late) = (0..touched.len(), 0);
        loop {
            let target = if let Some(at) = early.next() {
                let endpoint = &touched[at].endpoint;
                let is_own = !by.posted && endpoint.id == by.endpoint.id;
                if disk::may_wait(endpoint) || is_own && !late.is_empty() {
                    late.push(at);
                    continue;
                }
                &mut touched[at]
            } else if let Some(&at) = late.get(next_late) {
                self.round.end();
                next_late += 1;
                &mut touched[at]
            } else {
                break;
            };
            let (msgs, sent) = self.write_to(by, input, target);
            // Replication does not count: an account does not wait for one slow server.
            if by.posted && by.scope.from != Kind::Internal && target.endpoint.is_backlogged() {
                by.scope.account.backlog.set(&target.endpoint);
                let service = by.endpoint.service().and_then(std::sync::Weak::upgrade);
                if let Some(slow) = service.as_ref().and_then(|service| service.slow_link()) {
                    slow.set(&target.endpoint);
                }
            }
            if sent == Sent::Stalled
                && target.endpoint.id != by.endpoint.id
                && !self.behind.as_ref().is_some_and(|other| other.is_congested())
            {
                self.behind = Some(target.endpoint.clone());
            }
            if sent != Sent::Closed {
                reached += msgs;
            }
            target.notes.clear();
        }
        self.round.end();
        self.overdue = self.is_held_up();
        // What services post is delivered without a look at the end of the turn.
        long_step::count(self.deliveries / 8);
        // Some operations deliver at once, so the number of deliveries does not end their turn.
        if self.deliveries >= MESSAGES_PER_FLUSH {
            self.check_time(by);
        }
        self.reset(by, touched);
        reached
    }

    /// Counts before anything is written: whoever has a message or a PONG finds it in the counters.
    fn count_input(&mut self, by: &Publisher<'_>) {
        let (in_msgs, in_bytes) =
            (std::mem::take(&mut self.in_msgs), std::mem::take(&mut self.in_bytes));
        let (server, account) = (&by.hub.stats, &by.scope.account.stats);
        if let Some(of_kind) = account.of(by.endpoint.kind) {
            for traffic in [&server.of_servers, of_kind] {
                count(&traffic.in_msgs, in_msgs);
                count(&traffic.in_bytes, in_bytes);
            }
        }
        count(&by.endpoint.stats.in_msgs, in_msgs);
        count(&by.endpoint.stats.in_bytes, in_bytes);
        count(&server.in_msgs, in_msgs);
        count(&server.in_bytes, in_bytes);
        count(&account.in_msgs, in_msgs);
        count(&account.in_bytes, in_bytes);
        let (lookups, hits) = self.cache.take_counts();
        if lookups > 0 {
            by.scope.account.sublist.count_matches(lookups, hits);
        }
    }

    fn reset(&mut self, by: &Publisher<'_>, mut touched: Vec<Touched>) {
        /// A buffer that grew beyond this in one batch is shrunk.
        const KEEP: usize = 4 * READ_SCRATCH;
        for Touched { notes, .. } in touched.drain(..) {
            let room = self.spare_notes + notes.capacity();
            if room <= SPARE_NOTES {
                self.spare_notes = room;
                self.spare.push(notes);
            }
        }
        self.touched = touched;
        (self.deliveries, self.widest) = (0, 0);
        self.origin.clear();
        self.by_endpoint.clear();
        for result in self.results.drain(..) {
            if Rc::strong_count(&result) == 1 {
                self.cache.recycle(Some(result));
            }
        }
        self.sent_to.clear();
        self.messages.clear();
        for buffer in [&mut self.side, &mut self.control, &mut self.out.bytes] {
            buffer.clear();
            buffer.shrink_to(KEEP);
        }
        self.stamp += 1;
        for Ended { endpoint, sub, importer, untaken } in self.ended.drain(..) {
            let (account, owner) =
                (importer.as_ref().unwrap_or(by.scope.account), endpoint.owner());
            if sub.is_refused() {
                owner.inspect(|owner| owner.sub_refused(&sub));
                let given_back = (untaken, by.scope.account.clone());
                untaken::end_refused(by.hub, endpoint.clone(), (sub, account.clone()), given_back);
            } else {
                owner.inspect(|owner| owner.sub_exhausted(account, &sub));
            }
        }
    }

    /// Formats and writes the output of one target. Returns how many messages it holds, and the outcome.
    fn write_to(&mut self, by: &Publisher<'_>, input: &[u8], target: &Touched) -> (u64, Sent) {
        let (source, most_disk_use) =
            (Source { input, side: &self.side }, self.most_disk_use(by.hub));
        let mut delivery = Delivery {
            by,
            source,
            messages: &self.messages,
            results: &self.results,
            sent_to: &self.sent_to,
            endpoint: &target.endpoint,
            flags: target.endpoint.flags(),
            ended: &mut self.ended,
            hop: target.hop.as_deref(),
            msgs: 0,
            bytes: 0,
            counted: 0,
            sent: Sent::Ok,
        };
        if let Some(service) = target.endpoint.service() {
            let Some(service) = service.upgrade() else { return (0, Sent::Closed) };
            let taken = delivery.arrivals(&target.notes, service.hears());
            if disk::serve((&target.endpoint, service), &taken, by, most_disk_use, &mut self.posts)
            {
                self.parked_in = Some(by.scope.account.clone());
            }
            self.poster = Some(target.endpoint.clone());
            let bytes =
                taken.iter().map(|one| one.headers.len() + one.payload.len()).sum::<usize>();
            // One message may reach very many services.
            long_step::count(1 + bytes / long_step::BYTES_PER_UNIT);
            delivery.msgs = taken.len() as u64 - std::mem::take(&mut self.posts.lost);
            delivery.bytes = bytes as u64;
            delivery.count();
            return (delivery.counted, target.endpoint.out.backlog());
        }
        self.out.clear();
        if target.endpoint.kind.is_server() {
            delivery.send_to_server(&mut self.out, &target.notes, &self.control);
        } else {
            let skips_messages = target.endpoint.skips_messages();
            for note in &target.notes {
                if note.result == CONTROL {
                    let range = note.first as usize..(note.first + note.count) as usize;
                    self.out.raw(&self.control[range]);
                } else if !skips_messages && delivery.make_room(&mut self.out) {
                    delivery.run(&mut self.out, note);
                }
            }
        }
        delivery.write(&mut self.out);
        (delivery.counted, delivery.sent)
    }
}
