//! The steps that change the stream's messages or rules.

use super::draw::{Bound, Publication};
use super::model::{Discard, Message, Rules};
use super::{Author, STREAM, subject, unserved};
use crate::client::Refusal;
use crate::context::{Checked, SECOND};
use crate::ensure;
use crate::ledger::KEYS;
use serde_json::json;

const SEQUENCE_NOT_FOUND: u64 = 10043;
const TOO_LARGE: u64 = 10054;
const NOT_DELETED: u64 = 10057;
const WRONG_LAST_SEQUENCE: u64 = 10071;
const NOT_STORED: u64 = 10077;

impl Author {
    pub(super) async fn publish(&mut self) -> Checked {
        let single = self.setting.single(&self.sim, &self.model);
        let (expected, message) = (self.model.takes(&single.message), single.message.clone());
        let refusal = self.send(vec![single]).await?;
        ensure!(
            expected.is_none_or(|takes| takes == refusal.is_none()),
            if refusal.is_some() { "refused within limits" } else { "stored beyond limits" },
            "{refusal:?} for {} bytes with rollup {:?}, beside {} messages of {} bytes, by {:?}",
            message.size,
            message.rollup,
            self.model.messages.len(),
            self.model.bytes(),
            self.model.rules
        );
        self.sim.world.count(if refusal.is_some() {
            "content: refused"
        } else {
            "content: stored"
        });
        Ok(())
    }

    pub(super) async fn publish_batch(&mut self) -> Checked {
        if self.model.rules.discard == Discard::Old {
            let refusal = self.send(self.setting.batch(&self.sim, self.model.last_seq)).await?;
            ensure!(refusal.is_none(), "refused within limits", "{refusal:?} for a batch");
            self.sim.world.count("content: batch");
        }
        Ok(())
    }

    /// Publishes messages that are stored together, until they are or a limit refuses them. They name
    /// the last sequence, so a repeat is refused, and tells that they are stored.
    async fn send(&mut self, all: Vec<Publication>) -> Checked<Option<String>> {
        let (last, earlier) = all.split_last().expect("no batch is empty");
        let seq = self.model.last_seq + all.len() as u64;
        let attempt = async |me: &mut Self| {
            for Publication { to, headers, message } in earlier {
                me.client.publish(to, "", headers, message.body.as_bytes()).await;
            }
            let body = last.message.body.as_bytes();
            match me.client.request_json(&last.to, &last.headers, body, 2 * SECOND).await {
                Ok(ack) => Ok(Ok(ack["seq"].as_u64())),
                Err(Refusal::Error(WRONG_LAST_SEQUENCE, text))
                    if text.ends_with(&format!(": {seq}")) =>
                {
                    Ok(Ok(Some(seq)))
                }
                Err(Refusal::Error(code, text))
                    if code == TOO_LARGE || code == NOT_STORED && text.starts_with("maximum") =>
                {
                    Ok(Err(text))
                }
                Err(refusal) => Err(unserved(&format!("message {seq}"), &refusal)),
            }
        };
        let outcome = self.insist(attempt).await?;
        self.sim.trace(format_args!("{STREAM} gets {} {:?}: {outcome:?}", last.to, last.headers));
        match outcome {
            Ok(got) => {
                ensure!(got == Some(seq), "order", "{STREAM} has stored {seq} at {got:?}");
            }
            Err(limit) => return Ok(Some(limit)),
        }
        for Publication { mut message, .. } in all {
            message.confirmed = self.sim.now();
            self.model.store(message.clone());
            self.published.insert(self.model.last_seq, message);
        }
        Ok(None)
    }

    /// Sends an id again, whose message may be gone.
    pub(super) async fn repeat(&mut self) -> Checked {
        let with_id =
            |(seq, it): (&u64, &Message)| Some((*seq, it.subject.clone(), it.id.clone()?));
        let earlier: Vec<_> = self.published.iter().filter_map(with_id).collect();
        if earlier.is_empty() {
            return Ok(());
        }
        let (seq, to, id) = self.sim.pick(&earlier);
        let headers = format!("Nats-Msg-Id: {id}\r\n");
        if let Ok(ack) = self.client.request_json(to, &headers, b"", 2 * SECOND).await {
            let is_known = ack["duplicate"] == true && ack["seq"] == *seq;
            ensure!(is_known, "stored twice", "the id of {seq} gets {ack}");
            self.sim.world.count("content: duplicate");
        }
        Ok(())
    }

    pub(super) async fn purge(&mut self) -> Checked {
        let sim = self.sim.clone();
        let filter = sim.one_in(2).then(|| subject(sim.world.below(KEYS)));
        let (below, keep) = match sim.world.below(3) {
            0 => (Some(self.model.last_seq.saturating_sub(sim.world.below(8)).max(2)), 0),
            // Which messages are the last ones is uncertain while others expire out of order.
            1 if self.setting.bound != Bound::TimeToLive => (None, 1 + sim.world.below(4) as usize),
            _ => (None, 0),
        };
        // A purge up to a sequence that was never used would skip to it.
        if below.is_none_or(|below| below <= self.model.last_seq) {
            let request = json!({"filter": filter, "seq": below, "keep": keep});
            self.change(&format!("STREAM.PURGE.{STREAM}"), &request, &[]).await?;
            self.model.purge(filter.as_deref(), below.unwrap_or(u64::MAX), keep);
            sim.world.count("content: purge");
        }
        Ok(())
    }

    pub(super) async fn delete(&mut self) -> Checked {
        // Often it is an earlier message of the subject that has just got one.
        let last = self.model.messages.values().next_back().filter(|_| !self.sim.one_in(4));
        let mut seqs = self.model.seqs(last.map(|message| &*message.subject));
        seqs.truncate(seqs.len() - usize::from(last.is_some()));
        if !seqs.is_empty() {
            let seq = *self.sim.pick(&seqs);
            let erases = self.sim.one_in(2);
            self.history.erased.extend(erases.then_some(seq));
            self.history.erased_for_sure.extend((erases && !self.history.expires).then_some(seq));
            let request = json!({"seq": seq, "no_erase": !erases});
            let what = format!("STREAM.MSG.DELETE.{STREAM}");
            self.change(&what, &request, &[SEQUENCE_NOT_FOUND, NOT_DELETED]).await?;
            self.model.messages.remove(&seq);
            self.sim.world.count("content: delete");
        }
        Ok(())
    }

    pub(super) async fn update(&mut self, rules: Rules) -> Checked {
        let config = self.setting.config(&self.sim, &rules);
        self.change(&format!("STREAM.UPDATE.{STREAM}"), &config, &[]).await?;
        // The old `max_age` may have held until now.
        self.model.age(self.sim.now(), self.sim.clock_skew());
        self.model.update(rules);
        self.sim.world.count("content: update");
        Ok(())
    }
}
