//! The checks at the end of a run, when all faults have healed and the publishers have stopped.

use crate::context::{Checked, PATIENCE, SECOND, Sim};
use crate::ensure;
use crate::family::{CONSUMER, Keeps, Stream, mark};
use crate::ledger::KEYS;
use crate::node::list;
use crate::plan::{Change, Shape};
use crate::workloads::User;
use serde_json::json;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

pub async fn verify(sim: &Rc<Sim>) -> Checked {
    for family in sim.families() {
        let mut user = User::new(sim, &family);
        if family.shape == Shape::SourcingQueue && sim.plan.changes.contains(&Change::Scale) {
            user.lead_by_new_replica(&family.streams[1]).await?;
        }
        // A replica may look fine as a follower, and show what it lacks as the leader.
        for stream in &family.streams {
            for peer in user.peers(stream).await? {
                user.make_leader(stream, &peer).await?;
                user.publish_within(PATIENCE, "no acknowledgement").await?;
                user.await_delivery().await?;
            }
        }
        for stream in &family.streams {
            user.compare_replicas(stream).await?;
        }
        family.ledger.borrow().check_swaps()?;
        family.ledger.borrow().check_copy_order()?;
    }
    sim.within(PATIENCE, "foreign consumer", async || same_consumers(sim).await).await?;
    sim.within(PATIENCE, "deleted data stays", async || remains(sim)).await
}

/// Complains if the replicas of a family's consumer are of different incarnations.
async fn same_consumers(sim: &Sim) -> Result<(), String> {
    let mut times = BTreeMap::new();
    for node in &sim.nodes {
        let jsz = node.get(sim, "/jsz?acc=APP&consumers=true").await?;
        let streams = list(&jsz["account_details"][0]["stream_detail"]);
        let consumers = streams.flat_map(|stream| list(&stream["consumer_detail"]));
        for consumer in consumers.filter(|consumer| consumer["name"] == CONSUMER) {
            let (stream, created) = (&consumer["stream_name"], &consumer["created"]);
            let other = times.entry(stream.to_string()).or_insert_with(|| created.clone());
            if other != created {
                return Err(format!(
                    "the consumer of {stream} was created at {other} and {created}"
                ));
            }
        }
    }
    Ok(())
}

/// Complains about a file with messages of a deleted family.
fn remains(sim: &Sim) -> Result<(), String> {
    let families = sim.families();
    let earlier =
        families.iter().flat_map(|it| (1..it.generation).map(|n| mark(&it.origin().name, n)));
    let marks: Vec<_> = earlier.collect();
    for node in &sim.nodes {
        for (path, content) in node.host.disk().files() {
            if node.had_bad_disk.get() && path.iter().any(|part| part == "set_aside") {
                continue;
            }
            // In the copy of a damaged block, a flipped bit may have turned one mark into another.
            let forged = usize::from(path.extension().is_some_and(|it| it == "damaged"));
            let has =
                |mark: &String| memchr::memmem::find_iter(&content, mark).nth(forged).is_some();
            if let Some(mark) = marks.iter().find(|mark| has(mark)) {
                return Err(format!(
                    "{} has messages of {mark} in {}",
                    node.name(),
                    path.display()
                ));
            }
        }
    }
    Ok(())
}

impl User {
    /// Publishes until a message is acknowledged.
    pub async fn publish_within(&mut self, limit: Duration, check: &'static str) -> Checked {
        let (sim, mark) = (self.sim.clone(), self.family.mark());
        let attempt = async || match self.publish(1, (limit / 8).min(2 * SECOND)).await {
            Ok(Err(refusal)) if !self.family.is_ending.get() => {
                Err(format!("{mark} takes no message: {refusal:?}"))
            }
            outcome => Ok(outcome.map(drop)),
        };
        sim.within(limit, check, attempt).await?
    }

    async fn peers(&mut self, stream: &Stream) -> Checked<Vec<String>> {
        let Self { sim, client, family } = self;
        sim.within(PATIENCE, "unsettled", async || family.placement(client, stream).await).await
    }

    /// Makes a replica the leader of an idle stream that knows it only from a snapshot.
    async fn lead_by_new_replica(&mut self, stream: &Stream) -> Checked {
        let (sim, what) = (self.sim.clone(), format!("STREAM.UPDATE.{}", stream.name));
        for replicas in [1, sim.plan.servers.min(3)] {
            stream.replicas.set(replicas);
            let update = async || {
                let answer = self.client.settle(&what, &stream.config()).await;
                answer.map_err(|(_, text)| format!("{what} is refused: {text}"))
            };
            sim.within(PATIENCE, "unsettled", update).await?;
            let last = self.peers(stream).await?.pop().expect("a stream has a server");
            self.make_leader(stream, &last).await?;
        }
        Ok(())
    }

    async fn make_leader(&mut self, stream: &Stream, peer: &str) -> Checked {
        let Self { sim, client, family } = self;
        sim.note(format_args!("{peer} is to lead {}", stream.name));
        let attempt = async || {
            if family.placement(client, stream).await?[0] == peer {
                return Ok(());
            }
            let what = format!("STREAM.LEADER.STEPDOWN.{}", stream.name);
            let _ = client.api(&what, &json!({"placement": {"preferred": peer}})).await;
            Err(format!("{peer} does not lead {}", stream.name))
        };
        sim.within(PATIENCE, "cannot lead", attempt).await
    }

    /// Waits until the consumer and the copy have all acknowledged messages, and queues are empty.
    async fn await_delivery(&mut self) -> Checked {
        let (sim, family) = (self.sim.clone(), self.family.clone());
        let mark = family.mark();
        let delivered = async || {
            let ledger = family.ledger.borrow();
            let missing: Vec<_> = ledger.acknowledged.difference(&ledger.delivered).collect();
            match missing.first().filter(|_| family.consumed().is_some()) {
                Some(id) => Err(format!(
                    "{mark} has not delivered {} messages, from {id} at {}",
                    missing.len(),
                    ledger.seen[0].seq_of[id]
                )),
                None => Ok(()),
            }
        };
        sim.within(PATIENCE, "not delivered", delivered).await?;
        if let Some(copy) = family.streams.get(1).filter(|copy| copy.keeps == Keeps::All) {
            let (id, seq) = {
                let ledger = family.ledger.borrow();
                let id = *ledger.acknowledged.last().expect("one was just published");
                (id, ledger.seen[0].seq_of[&id])
            };
            let request = json!({"last_by_subj": family.subject(id % KEYS)});
            let copied = async || match self.get(copy, &request).await {
                Ok(Ok(Some((_, found)))) if found == id => Ok(Ok(())),
                Ok(other) => {
                    Err(format!("the copy of {mark} lacks message {id} at {seq}: {other:?}"))
                }
                Err(failure) => Ok(Err(failure)),
            };
            sim.within(PATIENCE, "not copied", copied).await??;
        }
        Ok(())
    }

    /// The ids of the leader's messages, by sequence.
    async fn read_all(&mut self, stream: &Stream) -> Checked<BTreeMap<u64, u64>> {
        let (sim, mut messages) = (self.sim.clone(), BTreeMap::<u64, u64>::new());
        loop {
            let seq = messages.last_key_value().map_or(1, |(seq, _)| seq + 1);
            let request = json!({"seq": seq, "next_by_subj": ">"});
            let attempt = async || match self.get(stream, &request).await {
                Ok(answer) => {
                    answer.map(Ok).map_err(|e| format!("{} is not read: {e:?}", stream.name))
                }
                Err(failure) => Ok(Err(failure)),
            };
            match sim.within(PATIENCE, "unreadable", attempt).await?? {
                Some((seq, id)) => drop(messages.insert(seq, id)),
                None => return Ok(messages),
            }
        }
    }

    async fn compare_replicas(&mut self, stream: &Stream) -> Checked {
        let (sim, peers, name) = (self.sim.clone(), self.peers(stream).await?, &stream.name);
        let agree = async || {
            let mut states = BTreeMap::new();
            for node in &sim.nodes {
                states
                    .extend(node.stream_state(&sim, name).await?.map(|state| (node.name(), state)));
            }
            let first = states.get(&*peers[0]).copied();
            let is_same = peers.iter().all(|peer| states.get(&**peer).copied() == first);
            let is_drained =
                stream.keeps != Keeps::Unacknowledged || first.is_some_and(|it| it[2] == 0);
            match is_same && is_drained && states.len() == peers.len() {
                true => Ok(()),
                false => Err(format!("{name} on {peers:?} has [first, last, messages] {states:?}")),
            }
        };
        // A consumer's new leader redelivers late by the difference of the clocks, as the manual says.
        let is_queue = stream.keeps == Keeps::Unacknowledged;
        let patience = if is_queue { PATIENCE + sim.clock_skew() } else { PATIENCE };
        sim.within(patience, "replicas differ", agree).await?;
        let mut first = None;
        for peer in peers.iter().filter(|_| stream.keeps != Keeps::Unacknowledged) {
            self.make_leader(stream, peer).await?;
            let messages = self.read_all(stream).await?;
            self.check_complete(stream, peer, &messages)?;
            let first = first.get_or_insert_with(|| messages.clone());
            ensure!(
                *first == messages,
                "replicas differ",
                "{name} has other messages on {peer} than on {}",
                peers[0]
            );
        }
        Ok(())
    }

    fn check_complete(
        &self,
        stream: &Stream,
        peer: &str,
        messages: &BTreeMap<u64, u64>,
    ) -> Checked {
        let (ledger, name) = (self.family.ledger.borrow(), &stream.name);
        let known = &ledger.seen[0].id_at;
        let wanted: Vec<_> = match stream.keeps {
            Keeps::LastOfKey => {
                (0..KEYS).filter_map(|key| known.get_key_value(&ledger.last_seq_of(key))).collect()
            }
            _ => known.iter().collect(),
        };
        let stored: std::collections::BTreeSet<_> = messages.values().collect();
        let missing: Vec<_> =
            wanted.iter().filter(|(_, id)| !stored.contains(id)).map(|(seq, _)| seq).collect();
        ensure!(
            missing.is_empty(),
            "lost",
            "{name} on {peer} lacks the origin's sequences {missing:?}"
        );
        let is_trimmed = stream.keeps != Keeps::LastOfKey || messages.len() == wanted.len();
        ensure!(is_trimmed, "replaced value stays", "{name} on {peer} has {messages:?}");
        Ok(())
    }
}
