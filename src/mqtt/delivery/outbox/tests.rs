//! Drives an outbox between a model of a consumer and a model of a client.

use super::*;
use proptest::prelude::*;
use std::collections::VecDeque;

/// Each message counts a quarter of the queue's memory.
const SIZE: usize = MQTT_QUEUE_MAX / 4;

#[derive(Default)]
struct Model {
    window: usize,
    /// Sequence and identifier of what the client has not acked on this connection.
    unacked: VecDeque<(u64, u16)>,
    identifiers: HashMap<u64, u16>,
    acked: Vec<u64>,
    /// What the consumer is to deliver again.
    again: VecDeque<u64>,
}

fn seq(bytes: &[u8]) -> u64 {
    crate::base::text::parse_u64(bytes).unwrap()
}

impl Sink for Model {
    fn window(&self) -> usize {
        self.window
    }

    fn now(&self) -> Mono {
        Mono(0)
    }

    fn repeats(&self) -> bool {
        false
    }

    fn lasts(&self) -> bool {
        true
    }

    fn has_expired(&self, _: &Outgoing<'_>) -> bool {
        false
    }

    fn publish(&mut self, message: &Outgoing<'_>, identifier: u16, dup: bool) -> bool {
        let seq = seq(&message.topic);
        assert_eq!(seq as usize, self.acked.len() + self.unacked.len(), "in order, and once");
        if let Some(earlier) = self.identifiers.insert(seq, identifier) {
            assert_eq!((identifier, dup), (earlier, true));
        }
        self.unacked.push_back((seq, identifier));
        assert!(self.unacked.len() <= self.window);
        true
    }

    fn release(&mut self, _: u16) {
        panic!("no message has QoS 2");
    }

    fn ack(&mut self, subject: &[u8]) {
        self.acked.push(seq(subject));
    }

    fn ack_surely(&mut self, _: &Key) {}

    fn nak(&mut self, subject: &[u8]) {
        self.again.push_back(seq(subject));
    }
}

fn deliver(outbox: &mut Outbox, model: &mut Model, seq: u64, again: bool) {
    let name = seq.to_string().into_bytes();
    let (topic, payload) = (name[..].into(), vec![0; SIZE].into());
    let message = Outgoing { topic, payload, qos: 1, ..Outgoing::default() };
    outbox.delivered(("consumer".into(), seq), &name, again, message, model);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_message_comes_in_order_and_within_the_window(
        window in 1..4_usize,
        steps in prop::collection::vec(0..8_u8, 1..60),
    ) {
        let (mut outbox, mut model, mut count) = (Outbox::default(), Model { window, ..Model::default() }, 0);
        for step in steps.into_iter().chain([4, 6].repeat(120)) {
            match step {
                0..4 => {
                    deliver(&mut outbox, &mut model, count, false);
                    count += 1;
                }
                4 | 5 => if let Some((_, identifier)) = model.unacked.pop_front() {
                    outbox.acked(identifier, &mut model);
                },
                6 => if let Some(seq) = model.again.pop_front() {
                    deliver(&mut outbox, &mut model, seq, true);
                },
                _ => {
                    (model.unacked, model.again) = Default::default();
                    outbox.rewind();
                    outbox.pause();
                    for seq in (model.acked.len() as u64..count).rev() {
                        deliver(&mut outbox, &mut model, seq, true);
                    }
                    outbox.restart(&mut model);
                }
            }
            outbox.pump(&mut model);
            prop_assert!(outbox.bytes() <= 2 * MQTT_QUEUE_MAX);
        }
        prop_assert!(model.acked.into_iter().eq(0..count));
        prop_assert!(outbox.tables.is_none());
    }
}

/// Records what an outbox sends and acks.
#[derive(Default)]
struct Recorder {
    identifiers: Vec<u16>,
    releases: Vec<u16>,
    acks: Vec<Vec<u8>>,
}

impl Sink for Recorder {
    fn window(&self) -> usize {
        10
    }

    fn now(&self) -> Mono {
        Mono(0)
    }

    fn repeats(&self) -> bool {
        false
    }

    fn lasts(&self) -> bool {
        true
    }

    fn has_expired(&self, _: &Outgoing<'_>) -> bool {
        false
    }

    fn publish(&mut self, _: &Outgoing<'_>, identifier: u16, _: bool) -> bool {
        self.identifiers.push(identifier);
        true
    }

    fn release(&mut self, identifier: u16) {
        self.releases.push(identifier);
    }

    fn ack(&mut self, subject: &[u8]) {
        self.acks.push(subject.to_vec());
    }

    fn ack_surely(&mut self, _: &Key) {}

    fn nak(&mut self, _: &[u8]) {}
}

#[test]
fn a_completed_message_whose_ack_was_lost_is_not_sent_again() {
    let (mut outbox, mut sink) = (Outbox::default(), Recorder::default());
    let message = || Outgoing { qos: 2, ..Outgoing::default() };
    outbox.delivered(("c".into(), 7), b"first", false, message(), &mut sink);
    let identifier = sink.identifiers[0];
    assert!(outbox.received(identifier, &mut sink).is_some());
    outbox.completed(identifier, &mut sink);
    outbox.pump(&mut sink);
    outbox.delivered(("c".into(), 7), b"again", true, message(), &mut sink);
    assert_eq!((sink.identifiers.len(), sink.acks.last()), (1, Some(&b"again".to_vec())));
    // The first delivery of another message may have been lost instead.
    outbox.delivered(("c".into(), 6), b"other", true, message(), &mut sink);
    assert_eq!(sink.identifiers.len(), 2);
}

#[test]
fn a_returning_client_gets_releases_without_a_stored_copy_in_order() {
    let (mut outbox, mut sink) = (Outbox::default(), Recorder::default());
    for seq in 1..=10 {
        let message = Outgoing { qos: 2, ..Outgoing::default() };
        outbox.delivered(("c".into(), seq), b"ack", false, message, &mut sink);
    }
    for identifier in sink.identifiers.clone() {
        assert!(outbox.received(identifier, &mut sink).is_some());
    }
    outbox.rewind();
    outbox.restart(&mut sink);
    assert_eq!((sink.releases.len(), &sink.releases), (10, &sink.identifiers));
}

#[test]
fn messages_behind_lost_deliveries_wait_for_those() {
    let (mut outbox, mut model) = (Outbox::default(), Model { window: 10, ..Model::default() });
    let arrive = |outbox: &mut Outbox, model: &mut Model, consumer_seq, seq: u64, again| {
        let name = seq.to_string().into_bytes();
        let message = Outgoing { topic: name[..].into(), qos: 1, ..Outgoing::default() };
        outbox.follow("consumer", consumer_seq);
        outbox.delivered(("consumer".into(), seq), &name, again, message, model);
        outbox.pump(model);
    };
    arrive(&mut outbox, &mut model, 1, 0, false);
    arrive(&mut outbox, &mut model, 4, 3, false);
    assert_eq!(outbox.lost("consumer"), Some(3));
    outbox.recalled("consumer", 4, 0);
    // The first of the two repeated deliveries is lost, too.
    arrive(&mut outbox, &mut model, 6, 2, true);
    outbox.close_gap();
    assert_eq!((outbox.has_gap(), model.unacked.len()), (true, 1));
    outbox.recalled("consumer", 6, 0);
    arrive(&mut outbox, &mut model, 7, 1, true);
    outbox.close_gap();
    outbox.pump(&mut model);
    assert_eq!((outbox.has_gap(), model.unacked.len()), (false, 4));
}

/// Hands over a delivery with QoS 2 of the consumer `c`, as a connection does.
fn arrive_exactly_once(outbox: &mut Outbox, sink: &mut Recorder, consumer_seq: u64, seq: u64) {
    let name: Arc<str> = "c".into();
    if !outbox.is_outdated(&name, consumer_seq, seq) {
        outbox.follow(&name, consumer_seq);
        let message = Outgoing { qos: 2, ..Outgoing::default() };
        outbox.delivered((name, seq), b"ack", false, message, sink);
    }
}

#[test]
fn late_deliveries_of_acked_messages_are_not_sent() {
    let (mut outbox, mut sink) = (Outbox::default(), Recorder::default());
    // Another server has completed 1 and 2. One comes before the consumer's answer, and one after it.
    outbox.pause_for_recall();
    arrive_exactly_once(&mut outbox, &mut sink, 1, 1);
    outbox.recalled("c", 5, 2);
    outbox.drop_outdated();
    arrive_exactly_once(&mut outbox, &mut sink, 2, 2);
    arrive_exactly_once(&mut outbox, &mut sink, 6, 3);
    outbox.restart(&mut sink);
    outbox.pump(&mut sink);
    let [identifier] = sink.identifiers[..] else { panic!("sent: {:?}", sink.identifiers) };
    // This one completes 3.
    assert!(outbox.received(identifier, &mut sink).is_some());
    outbox.completed(identifier, &mut sink);
    arrive_exactly_once(&mut outbox, &mut sink, 3, 3);
    outbox.pump(&mut sink);
    assert_eq!((sink.identifiers.len(), outbox.has_gap()), (1, false));
}

#[test]
fn a_late_delivery_is_not_sent_behind_another_late_one() {
    let (mut outbox, mut sink) = (Outbox::default(), Recorder::default());
    outbox.recalled("c", 2, 0);
    arrive_exactly_once(&mut outbox, &mut sink, 3, 1);
    arrive_exactly_once(&mut outbox, &mut sink, 4, 2);
    assert!(outbox.received(sink.identifiers[1], &mut sink).is_some());
    outbox.completed(sink.identifiers[1], &mut sink);
    arrive_exactly_once(&mut outbox, &mut sink, 1, 1);
    arrive_exactly_once(&mut outbox, &mut sink, 2, 2);
    outbox.pump(&mut sink);
    assert_eq!(sink.identifiers.len(), 2);
}

#[test]
fn late_deliveries_above_the_ack_floor_are_not_sent() {
    let (mut outbox, mut sink) = (Outbox::default(), Recorder::default());
    // Another server has completed 2 and 3, but not 1. One comes before the consumer's answer.
    outbox.pause_for_recall();
    arrive_exactly_once(&mut outbox, &mut sink, 3, 3);
    outbox.recalled("c", 4, 0);
    outbox.void("c", 4, 3);
    outbox.restart(&mut sink);
    arrive_exactly_once(&mut outbox, &mut sink, 2, 2);
    outbox.pump(&mut sink);
    assert!(sink.identifiers.is_empty(), "it is sent twice");
}

#[test]
fn a_release_whose_delivery_was_lost_goes_before_later_ones() {
    let (mut outbox, mut sink) = (Outbox::default(), Recorder::default());
    for seq in 1..=5 {
        let message = Outgoing { qos: 2, ..Outgoing::default() };
        outbox.delivered(("c".into(), seq), b"ack", false, message, &mut sink);
    }
    let identifiers = sink.identifiers.clone();
    for identifier in &identifiers {
        assert!(outbox.received(*identifier, &mut sink).is_some());
    }
    for at in [0, 3] {
        outbox.release(identifiers[at], None, (1 + at as u64, b"release"), false, &mut sink);
    }
    // The last one may not be stored yet.
    assert_eq!(sink.releases, identifiers[..4]);
    outbox.completed(identifiers[1], &mut sink);
    outbox.release(identifiers[1], Some(("c".into(), 2)), (2, b"late"), true, &mut sink);
    assert_eq!((sink.releases.len(), sink.acks.last()), (4, Some(&b"late".to_vec())));
}

#[test]
fn a_message_whose_release_was_not_stored_keeps_its_turn_on_another_server() {
    let (mut outbox, mut model) = (Outbox::default(), Model { window: 10, ..Model::default() });
    outbox.pause();
    [1, 2].into_iter().for_each(|seq| outbox.restore(("consumer".into(), seq), seq as u16, 1));
    [3, 2, 1, 0].into_iter().for_each(|seq| deliver(&mut outbox, &mut model, seq, true));
    outbox.restart(&mut model);
    outbox.pump(&mut model);
    assert_eq!(model.unacked.len(), 4);
}

#[test]
fn a_larger_message_in_the_place_of_a_dropped_one_counts_as_it_is() {
    let (mut outbox, mut model) = (Outbox::default(), Model { window: 1, ..Model::default() });
    (0..5).for_each(|seq| deliver(&mut outbox, &mut model, seq, false));
    for seq in 5..40_u64 {
        let name = seq.to_string().into_bytes();
        let small = Outgoing { topic: name[..].into(), qos: 1, ..Outgoing::default() };
        outbox.delivered(("consumer".into(), seq), &name, false, small, &mut model);
    }
    while let Some((_, identifier)) = model.unacked.pop_front() {
        outbox.acked(identifier, &mut model);
        outbox.pump(&mut model);
    }
    assert_eq!(model.again.len(), 35);
    while let Some(seq) = model.again.pop_back() {
        deliver(&mut outbox, &mut model, seq, true);
    }
    let entries = outbox.tables.as_ref().unwrap().entries.values();
    assert_eq!(entries.filter(|entry| matches!(entry.body, Body::Held(_))).count(), 9);
}

#[test]
fn absent_sessions_share_a_budget() {
    use crate::base::limits::MQTT_ABSENT_MAX;
    let absent = Arc::new(crate::base::tally::Tally::default());
    let parked = || {
        let (mut outbox, mut model) = (Outbox::default(), Model { window: 1, ..Model::default() });
        deliver(&mut outbox, &mut model, 0, false);
        outbox.park(&absent);
        outbox
    };
    let mut first = parked();
    let mut others = absent.reserve();
    others.set(MQTT_ABSENT_MAX - absent.bytes());
    assert_eq!((first.identified().count(), parked().identified().count()), (1, 0));
    first.rewind();
    assert_eq!(parked().identified().count(), 1);
}

#[test]
fn an_absent_session_keeps_no_room_of_a_longer_queue() {
    let absent = Arc::new(crate::base::tally::Tally::default());
    let (mut outbox, mut sink) = (Outbox::default(), Recorder::default());
    for (name, seq) in (0..5000).map(|seq| ("ended", seq)).chain([("kept", 0)]) {
        let message = Outgoing { qos: 1, ..Outgoing::default() };
        outbox.delivered((name.into(), seq), b"ack", false, message, &mut sink);
    }
    outbox.end(|source| source.is_of("", "ended"), false);
    outbox.park(&absent);
    let held = outbox.tables.as_ref().unwrap().by_key.allocation_size();
    assert!(held < absent.bytes() && absent.bytes() < 4096);
}
