//! Draws the settings of the stream and its consumers, and the messages.

use super::model::{Acks, Consumer, Discard, Message, Model, Retention, Rollup, Rules, Start};
use super::{STREAM, subject};
use crate::context::{SECOND, Sim};
use crate::ledger::KEYS;
use serde_json::{Value, json};
use std::time::Duration;

/// Messages to subjects with this first token are stored under the stream's own.
const ALIAS: &str = "ALIAS";

/// The number of subjects in a stream of mailboxes.
const MAILBOXES: u64 = 64;

/// What bounds the stream. Expiry goes only with limits that remove the same messages first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    OldestGo,
    NewAreRefused,
    TimeToLive,
}

/// The settings besides the rules.
#[derive(Debug)]
pub struct Setting {
    pub bound: Bound,
    pub replicas: usize,
    pub first_seq: u64,
    pub has_rollups: bool,
    pub changes_retention: bool,
    /// The number of subjects that get messages.
    keys: u64,
    has_alias: bool,
    is_compressed: bool,
}

/// A message, and how it is published.
pub struct Publication {
    pub to: String,
    /// Whole lines.
    pub headers: String,
    pub message: Message,
}

fn maybe<T: Copy>(sim: &Sim, options: &[T]) -> Option<T> {
    sim.one_in(2).then(|| *sim.pick(options))
}

fn nanos(time: Duration) -> u64 {
    time.as_nanos() as u64
}

impl Setting {
    pub fn draw(sim: &Sim) -> Self {
        use Bound::*;
        let bound = *sim.pick(&[OldestGo, OldestGo, OldestGo, NewAreRefused, TimeToLive]);
        let has_mailboxes = sim.plan.has_mailboxes;
        Self {
            bound: if has_mailboxes { OldestGo } else { bound },
            keys: if has_mailboxes { MAILBOXES } else { KEYS },
            replicas: sim.plan.servers.min(*sim.pick(&[2, 3, 3, 3, 5])),
            first_seq: *sim.pick(&[1, 1, 1000]),
            has_rollups: sim.one_in(3) && !has_mailboxes,
            changes_retention: sim.one_in(4),
            has_alias: sim.one_in(3),
            is_compressed: sim.one_in(3),
        }
    }

    /// Draws those anew that an update may change.
    pub fn vary(&mut self, sim: &Sim) {
        (self.has_alias, self.is_compressed) = (sim.one_in(3), sim.one_in(3));
    }

    /// Whether the stream keeps messages, whatever consumers do.
    pub fn is_log(&self, model: &Model) -> bool {
        model.rules.retention == Retention::Limits && !self.changes_retention
    }

    /// The stream's first rules, or those of an update.
    pub fn rules(&self, sim: &Sim, before: Option<&Model>) -> Rules {
        use Retention::*;
        if sim.plan.has_mailboxes {
            let (max_msgs, max_bytes, max_msg_size, max_age) = Default::default();
            let (retention, discard, max_per_subject) = (Limits, Discard::Old, Some(2));
            return Rules {
                retention,
                discard,
                max_msgs,
                max_bytes,
                max_per_subject,
                max_msg_size,
                max_age,
            };
        }
        // Nothing says what a change to interest does with a message that no consumer ever had.
        let may_change = self.changes_retention && before.is_some_and(Model::are_all_selected);
        let retention = match before.map(|model| model.rules.retention) {
            None => *sim.pick(&[Limits, Limits, Interest, Interest, WorkQueue]),
            Some(Limits | Interest) if may_change => *sim.pick(&[Limits, Interest]),
            Some(same) => same,
        };
        let limit = |options| maybe(sim, options).filter(|_| self.bound != Bound::TimeToLive);
        let max_per_subject = limit(&[1, 2, 5]);
        Rules {
            retention,
            discard: match self.bound {
                Bound::OldestGo | Bound::TimeToLive => Discard::Old,
                _ if max_per_subject.is_some() && sim.one_in(3) => Discard::NewPerSubject,
                _ => Discard::New,
            },
            max_msgs: limit(&[3, 10, 40]),
            max_bytes: limit(&[1500, 4000, 20_000]),
            max_per_subject,
            max_msg_size: sim.one_in(5).then_some(400),
            max_age: maybe(sim, &[3 * SECOND, 10 * SECOND, 40 * SECOND])
                .filter(|_| self.bound == Bound::OldestGo),
        }
    }

    pub fn config(&self, sim: &Sim, rules: &Rules) -> Value {
        let limit = |limit: Option<u64>| limit.map_or(-1, |limit| limit as i64);
        let transform =
            json!({"src": format!("{ALIAS}.*"), "dest": format!("{STREAM}.{{{{wildcard(1)}}}}")});
        let subjects = [format!("{STREAM}.*"), format!("{ALIAS}.*")];
        json!({
            "name": STREAM,
            "subjects": subjects[..1 + usize::from(self.has_alias)],
            "subject_transform": self.has_alias.then_some(transform),
            "storage": sim.plan.lasting_storage(),
            "num_replicas": self.replicas,
            "first_seq": self.first_seq,
            "compression": if self.is_compressed { "s2" } else { "none" },
            "allow_rollup_hdrs": self.has_rollups,
            "allow_msg_ttl": self.bound == Bound::TimeToLive,
            "allow_atomic": true,
            "allow_direct": true,
            "retention": match rules.retention {
                Retention::Limits => "limits",
                Retention::Interest => "interest",
                Retention::WorkQueue => "workqueue",
            },
            "discard": if rules.discard == Discard::Old { "old" } else { "new" },
            "discard_new_per_subject": rules.discard == Discard::NewPerSubject,
            "max_msgs": limit(rules.max_msgs),
            "max_bytes": limit(rules.max_bytes),
            "max_msgs_per_subject": limit(rules.max_per_subject),
            "max_msg_size": limit(rules.max_msg_size),
            // The window cannot exceed `max_age`. Without one, it outlasts the run.
            "duplicate_window": if self.bound == Bound::OldestGo { 0 } else { nanos(36_000 * SECOND) },
            "max_age": rules.max_age.map_or(0, nanos),
        })
    }

    /// A message that is published alone, and can be stored only after the model's last one.
    pub fn single(&self, sim: &Sim, model: &Model) -> Publication {
        let last_seq = model.last_seq;
        let mut headers = format!("Nats-Expected-Last-Sequence: {last_seq}\r\n");
        if sim.one_in(5) {
            headers += &format!("Nats-Expected-Stream: {STREAM}\r\n");
        }
        let rollups = [(Rollup::Subject, "sub"), (Rollup::Subject, "sub"), (Rollup::All, "all")];
        let rollup = (self.has_rollups && sim.one_in(8)).then(|| *sim.pick(&rollups));
        if let Some((_, scope)) = rollup {
            headers += &format!("Nats-Rollup: {scope}\r\n");
        }
        let ttl_s = maybe(sim, &[2, 8, 30]).filter(|_| self.bound == Bound::TimeToLive);
        if let Some(seconds) = ttl_s {
            headers += &format!("Nats-TTL: {seconds}\r\n");
        }
        let id = (self.bound != Bound::OldestGo && sim.one_in(2)).then(|| sim.env.rng().letters(9));
        if let Some(id) = &id {
            headers += &format!("Nats-Msg-Id: {id}\r\n");
        }
        let key = sim.world.below(self.keys);
        // This message removes none of the other subject's, so a repeat meets the same condition.
        if self.bound == Bound::NewAreRefused && rollup.is_none() && sim.one_in(4) {
            let other = subject((key + 1) % KEYS);
            let seq = model.seqs(Some(&other)).pop().unwrap_or(0);
            headers += &format!("Nats-Expected-Last-Subject-Sequence: {seq}\r\n");
            headers += &format!("Nats-Expected-Last-Subject-Sequence-Subject: {other}\r\n");
        }
        let mut single = self.publication(sim, key, headers, last_seq + 1, 500);
        single.message.id = id;
        single.message.rollup = rollup.map(|(rollup, _)| rollup);
        single.message.ttl = ttl_s.map(Duration::from_secs);
        single
    }

    /// An atomic batch that can be stored only after `last_seq`. No message is too large.
    pub fn batch(&self, sim: &Sim, last_seq: u64) -> Vec<Publication> {
        let (id, count) = (sim.env.rng().letters(8), 2 + sim.world.below(4));
        let part = |number: u64| {
            let mut headers = format!("Nats-Batch-Id: {id}\r\nNats-Batch-Sequence: {number}\r\n");
            if number == 1 {
                headers += &format!("Nats-Expected-Last-Sequence: {last_seq}\r\n");
            }
            if number == count {
                headers += "Nats-Batch-Commit: 1\r\n";
            }
            self.publication(sim, sim.world.below(self.keys), headers, last_seq + number, 200)
        };
        (1..=count).map(part).collect()
    }

    fn publication(
        &self,
        sim: &Sim,
        key: u64,
        headers: String,
        seq: u64,
        longest: u64,
    ) -> Publication {
        let body = format!("<{seq}>{}", sim.env.rng().letters(sim.world.below(longest) as usize));
        let len = ("NATS/1.0\r\n\r\n".len() + headers.len() + body.len()) as u64;
        let overhead = if sim.plan.lasting_storage() == "file" { 34 } else { 16 };
        let message = Message {
            size: subject(key).len() as u64 + len + overhead,
            subject: subject(key),
            body,
            len,
            id: None,
            rollup: None,
            ttl: None,
            sent: sim.now(),
            confirmed: sim.now(),
            may_have_expired: false,
        };
        let is_aliased = self.has_alias && sim.one_in(2);
        let to = if is_aliased { format!("{ALIAS}.{key}") } else { subject(key) };
        Publication { to, headers, message }
    }

    /// A consumer with its configuration. In a work queue, it has the subject of `key` to itself.
    pub fn consumer(&self, sim: &Sim, model: &Model, key: u64) -> (Consumer, Value) {
        let is_queue = model.rules.retention == Retention::WorkQueue;
        let keys = match sim.world.below(3) {
            1 if !is_queue => vec![],
            2 if !is_queue => vec![key, (key + 1) % KEYS],
            _ => vec![key],
        };
        let subjects: Vec<_> = keys.into_iter().map(subject).collect();
        // Which message is the last one is uncertain while others expire out of order.
        let knows_last = self.bound != Bound::TimeToLive;
        let first = model.last_seq.saturating_sub(sim.world.below(5)).max(self.first_seq);
        let (start, policy) = match sim.world.below(8) {
            _ if is_queue => (Start::All, "all"),
            0 => (Start::New, "new"),
            1 => (Start::At(first), "by_start_sequence"),
            // Without a filter, it begins at the last sequence even if that message is gone.
            2 if knows_last
                && (!subjects.is_empty() || model.messages.contains_key(&model.last_seq)) =>
            {
                (Start::Last, "last")
            }
            3 | 4 if knows_last && self.is_log(model) && !subjects.is_empty() => {
                (Start::LastPerSubject, "last_per_subject")
            }
            _ => (Start::All, "all"),
        };
        let (acks, ack_policy) = match sim.world.below(8) {
            0 | 1 if !is_queue => (Acks::All, "all"),
            2 if self.is_log(model) => (Acks::None, "none"),
            _ => (Acks::Explicit, "explicit"),
        };
        let target = sim.one_in(4).then(|| format!("PUSHED.{}", sim.env.rng().letters(8)));
        let group = target.as_ref().and_then(|_| maybe(sim, &["workers"]));
        let controls_flow = target.is_some() && group.is_none() && sim.one_in(2);
        let sends_bodies = !sim.one_in(8);
        let mut config = json!({
            "deliver_policy": policy,
            "opt_start_seq": matches!(start, Start::At(_)).then_some(first),
            "filter_subjects": subjects,
            "ack_policy": ack_policy,
            "deliver_subject": target,
            "deliver_group": group,
            "flow_control": controls_flow,
            "idle_heartbeat": controls_flow.then(|| nanos(SECOND)),
            "headers_only": !sends_bodies,
        });
        if acks != Acks::None {
            config["ack_wait"] = json!(nanos(2 * SECOND));
            config["backoff"] = json!(sim.one_in(4).then(|| [nanos(SECOND), nanos(3 * SECOND)]));
            config["max_ack_pending"] = json!(sim.pick(&[1, 3, 1000]));
        }
        let pushes_to = target.map(|target| format!("{target} {}", group.unwrap_or_default()));
        let (selected, open) = Default::default();
        (Consumer { subjects, start, acks, pushes_to, sends_bodies, selected, open }, config)
    }
}
