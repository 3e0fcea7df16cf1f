//! How far an origin is read: which of its messages are new, and when some were missed.

use crate::wire::subject;

/// The numbers in a delivery's ack subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delivery {
    /// Sequence in the origin.
    pub stream_seq: u64,
    /// The consumer's delivery sequence.
    pub consumer_seq: u64,
    /// The delivery count.
    pub deliveries: u64,
    /// When the origin stored it, nanoseconds since the Unix epoch.
    pub time_ns: i64,
    /// Messages that the consumer has yet to deliver.
    pub pending: u64,
}

impl Delivery {
    /// Reads the subject of an acknowledgement: `$JS.ACK.`, stream, consumer and five numbers.
    /// Newer ones have domain and account in front of the names, and may have more at the end.
    pub fn read(subject: &[u8]) -> Option<Self> {
        let names = match subject::token_count(subject) {
            9 => 4,
            11.. => 6,
            _ => return None,
        };
        let rest = subject.strip_prefix(b"$JS.ACK.")?;
        let mut numbers = subject::tokens(rest).skip(names - 2);
        let mut number = || std::str::from_utf8(numbers.next()?).ok()?.parse::<u64>().ok();
        let (deliveries, stream_seq, consumer_seq) = (number()?, number()?, number()?);
        let time_ns = i64::try_from(number()?).ok()?;
        Some(Self { stream_seq, consumer_seq, deliveries, time_ns, pending: number()? })
    }
}

/// How far an origin is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last origin sequence that is stored here.
    pub stream_seq: u64,
    /// The time of that message in the origin; 0 if it is unknown.
    pub time_ns: i64,
    /// The last delivery sequence received from the consumer.
    pub consumer_seq: u64,
    /// Messages that the origin has yet to deliver.
    pub lag: u64,
}

/// What to do with a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The message is the next one.
    Store,
    /// The message is stored already.
    Ignore,
    /// Deliveries were lost: request the messages after the last stored one.
    Again,
}

impl Progress {
    /// Prepares for a new consumer, which continues after the last stored message.
    pub fn restart(&mut self) {
        self.consumer_seq = 0;
    }

    /// Goes on after another sequence, without a message that tells its time.
    pub fn move_to(&mut self, stream_seq: u64) {
        if std::mem::replace(&mut self.stream_seq, stream_seq) != stream_seq {
            self.time_ns = 0;
        }
    }

    /// Classifies a delivery. Only one that is to be stored advances the stream sequence.
    pub fn next(&mut self, delivery: &Delivery) -> Next {
        if delivery.deliveries > 1 {
            return Next::Ignore;
        }
        if delivery.consumer_seq <= self.consumer_seq {
            // Another consumer has taken the name.
            return Next::Again;
        }
        let in_order = delivery.consumer_seq == self.consumer_seq + 1;
        if delivery.stream_seq <= self.stream_seq {
            self.consumer_seq += u64::from(in_order);
            return Next::Ignore;
        }
        // A gap in stream sequences without a gap in deliveries only means the origin deleted those
        // messages.
        if !in_order && delivery.stream_seq != self.stream_seq + 1 {
            return Next::Again;
        }
        *self = Self {
            stream_seq: delivery.stream_seq,
            time_ns: delivery.time_ns,
            consumer_seq: delivery.consumer_seq,
            lag: delivery.pending.saturating_sub(1),
        };
        Next::Store
    }

    /// Whether deliveries were missed, given a heartbeat's `Nats-Last-Consumer`.
    pub fn has_missed(&self, last_delivery: u64) -> bool {
        last_delivery != self.consumer_seq
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delivery(stream_seq: u64, consumer_seq: u64) -> Delivery {
        Delivery { stream_seq, consumer_seq, deliveries: 1, time_ns: 7, pending: 3 }
    }

    #[test]
    fn both_forms_of_the_subject_are_read() {
        let read =
            Delivery { deliveries: 1, stream_seq: 2, consumer_seq: 3, time_ns: 4, pending: 5 };
        for subject in
            ["$JS.ACK.S.C.1.2.3.4.5", "$JS.ACK._.hash.S.C.1.2.3.4.5", "$JS.ACK.d.h.S.C.1.2.3.4.5.x"]
        {
            assert_eq!(Delivery::read(subject.as_bytes()), Some(read), "{subject}");
        }
        for subject in ["", "$JS.ACK.S.C.1.2.3.4", "$JS.ACK.S.C.1.2.3.4.x", "a.b.c.d.e.1.2.3.4"] {
            assert_eq!(Delivery::read(subject.as_bytes()), None, "{subject}");
        }
    }

    #[test]
    fn deleted_messages_of_the_origin_are_no_gap() {
        let mut progress = Progress::default();
        assert_eq!(progress.next(&delivery(1, 1)), Next::Store);
        assert_eq!(progress.next(&delivery(9, 2)), Next::Store);
        assert_eq!((progress.stream_seq, progress.lag), (9, 2));
        assert!(!progress.has_missed(2) && progress.has_missed(3));
    }

    #[test]
    fn missed_deliveries_are_asked_for_again() {
        let mut progress = Progress::default();
        assert_eq!(progress.next(&delivery(1, 1)), Next::Store);
        assert_eq!(progress.next(&delivery(5, 4)), Next::Again);
        assert_eq!(progress.stream_seq, 1);
        progress.restart();
        assert_eq!(progress.next(&delivery(1, 1)), Next::Ignore);
        assert_eq!(progress.next(&delivery(2, 2)), Next::Store);
        let again = Delivery { deliveries: 2, ..delivery(3, 3) };
        assert_eq!(progress.next(&again), Next::Ignore);
        assert_eq!(progress.next(&delivery(1, 1)), Next::Again);
    }
}
