//! Compares the stream with the model.

use super::backups::Seen;
use super::model::Rules;
use super::{Author, STREAM, unserved};
use crate::client::{NO_MESSAGE, Refusal};
use crate::context::{Checked, Failure, SECOND};
use crate::ensure;
use crate::family::members;
use crate::node::list;
use serde_json::json;
use std::collections::BTreeSet;

impl Author {
    /// Waits until the leader has the model's sequences, and returns them.
    pub(super) async fn await_content(&mut self) -> Checked<BTreeSet<u64>> {
        self.model.expire(self.sim.now(), self.sim.clock_skew());
        let has_ttl = self.model.messages.values().any(|message| message.ttl.is_some());
        self.history.expires |= has_ttl || self.model.rules.max_age.is_some();
        let held = self.insist(Self::compare_leader).await?;
        let seen = Seen { last_seq: self.model.last_seq, held: held.clone() };
        if self.history.states.last() != Some(&seen) {
            self.history.states.push(seen);
        }
        Ok(held)
    }

    async fn compare_leader(&mut self) -> Checked<BTreeSet<u64>> {
        let what = format!("STREAM.INFO.{STREAM}");
        let info = self.client.api(&what, &json!({"deleted_details": true})).await;
        let info = info.map_err(|refusal| unserved(&what, &refusal))?;
        let (state, leader) = (&info["state"], &info["cluster"]["leader"]);
        let number = |field: &str| state[field].as_u64().unwrap_or(0);
        let mut held: BTreeSet<u64> = match number("messages") {
            0 => BTreeSet::new(),
            _ => (number("first_seq")..=number("last_seq")).collect(),
        };
        held.retain(|seq| list(&state["deleted"]).all(|deleted| deleted != seq));

        self.model.age(self.sim.now(), self.sim.clock_skew());
        let (model, rules) = (&self.model.messages, self.model.rules);
        let sure = model.iter().filter(|(_, it)| !it.may_have_expired).map(|(seq, _)| seq);
        let lost: Vec<_> = sure.filter(|seq| !held.contains(seq)).collect();
        ensure!(lost.is_empty(), "lost", "{STREAM} on {leader} lacks {lost:?} by {rules:?}");
        let surplus: Vec<_> = held.iter().filter(|seq| !model.contains_key(seq)).collect();
        ensure!(surplus.is_empty(), "stays", "{STREAM} on {leader} has {surplus:?} by {rules:?}");
        let bytes = held.iter().map(|seq| model[seq].size).sum();
        let expected = [self.model.last_seq, held.len() as u64, bytes];
        ensure!(
            ["last_seq", "messages", "bytes"].map(number) == expected,
            "wrong totals",
            "{STREAM} on {leader} has {state}, and not [last, messages, bytes] {expected:?}"
        );
        Ok(held)
    }

    pub(super) fn check_message(&self, seq: u64, subject: &str, body: Option<&[u8]>) -> Checked {
        let published = self.published.get(&seq);
        ensure!(
            published
                .is_some_and(|it| it.subject == subject
                    && body.is_none_or(|body| it.body.as_bytes() == body)),
            "wrong message",
            "{STREAM} has {subject} {:?} at {seq}, and not {published:?}",
            body.map(String::from_utf8_lossy)
        );
        Ok(())
    }

    /// Any replica may answer, and it has what was acknowledged.
    pub(super) async fn get_directly(&mut self) -> Checked {
        let seq = self.model.last_seq.saturating_sub(self.sim.world.below(10)).max(1);
        let (to, request) =
            (format!("$JS.API.DIRECT.GET.{STREAM}"), json!({"seq": seq}).to_string());
        let answer = self.client.request(&to, "", request.as_bytes(), SECOND).await;
        if let Err(Refusal::Error(NO_MESSAGE, _)) = answer {
            self.model.age(self.sim.now(), self.sim.clock_skew());
            let is_kept = self.model.messages.get(&seq).is_some_and(|it| !it.may_have_expired);
            ensure!(!is_kept, "stale read", "a direct get finds no message {seq} in {STREAM}");
        }
        if let Ok(message) = answer {
            let subject = message.headers.lines().find_map(|it| it.strip_prefix("Nats-Subject: "));
            self.check_message(seq, subject.unwrap_or_default(), Some(&message.body))?;
            self.sim.world.count("content: direct get");
        }
        Ok(())
    }

    /// Lets each replica lead, and reads its messages. Then the consumers take theirs.
    pub(super) async fn verify(&mut self) -> Checked {
        // Nothing may expire between the reads of two replicas.
        if self.model.rules.max_age.is_some() {
            self.update(Rules { max_age: None, ..self.model.rules }).await?;
        }
        while self.model.messages.values().any(|message| message.ttl.is_some()) {
            self.sim.sleep(5 * SECOND).await;
            self.await_content().await?;
        }
        let mut first = None;
        for peer in self.insist(Self::peers).await? {
            self.insist(async |me| me.make_leader(&peer).await).await?;
            let held = self.await_content().await?;
            for seq in &held {
                let (subject, body) = self.insist(async |me| me.get(*seq).await).await?;
                self.check_message(*seq, &subject, Some(&body))?;
            }
            let (other, theirs) = first.get_or_insert_with(|| (peer.clone(), held.clone()));
            let differing: Vec<_> = held.symmetric_difference(theirs).collect();
            ensure!(
                differing.is_empty(),
                "replicas differ",
                "only one of {peer} and {other} has {differing:?} of {STREAM}"
            );
        }
        self.verify_backups().await?;
        self.drain_consumers().await?;
        self.await_content().await.map(drop)
    }

    async fn peers(&mut self) -> Checked<Vec<String>> {
        let what = format!("STREAM.INFO.{STREAM}");
        let peers = members(&mut self.client, &what, self.setting.replicas).await;
        peers.map_err(|text| Failure { check: "unsettled", text })
    }

    async fn make_leader(&mut self, peer: &str) -> Checked {
        if self.peers().await?[0] == peer {
            return Ok(());
        }
        let what = format!("STREAM.LEADER.STEPDOWN.{STREAM}");
        let _ = self.client.api(&what, &json!({"placement": {"preferred": peer}})).await;
        Err(Failure { check: "cannot lead", text: format!("{peer} does not lead {STREAM}") })
    }

    async fn get(&mut self, seq: u64) -> Checked<(String, Vec<u8>)> {
        let what = format!("STREAM.MSG.GET.{STREAM}");
        let got = self.client.api(&what, &json!({"seq": seq})).await;
        let got = got.map_err(|refusal| unserved(&format!("{what} {seq}"), &refusal))?;
        let text = |field: &str| got["message"][field].as_str().unwrap_or_default().to_owned();
        let body = data_encoding::BASE64.decode(text("data").as_bytes()).unwrap_or_default();
        Ok((text("subject"), body))
    }
}
