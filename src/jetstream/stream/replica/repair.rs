//! Repairs a damaged replica with the records of the other members.
//!
//! A damaged message comes from any member that has a sound record of it. If the leader or a majority has
//! answered, one that is removed elsewhere counts as removed. Any other is given up only if all members have
//! answered, and none has it. Each replica then reports it as lost.
//!
//! A replica that differs from the others goes through the leader's summaries, and fetches the pages whose
//! sums are not its own. Then it removes what the leader's final state lacks, as after a catch-up.
//!
//! The replica applies no entries meanwhile, and removes nothing before the fetched messages are durable.

use super::Replica;
use super::catch_up::{leadership, pass_log_on};
use super::damage::{Damage, removed_by_snapshot};
use super::records::{Page, RANGES_MAX, Wanted};
use crate::base::Mono;
use crate::jetstream::group::{Group, Owner, Transition};
use crate::jetstream::stream::Stream;
use crate::raft::wire::PeerId;
use crate::store::file::state::Gaps;
use crate::store::stream::StoredMessage;
use std::sync::Arc;
use std::time::Duration;

/// The first and the longest wait for an answer.
const ANSWER_WAIT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(16));
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(250);
/// Upstream's servers answer only as leaders. One that has the messages is elected within this time.
const ELECTED_WITHIN: Duration = Duration::from_secs(60);
/// Fetched messages are stored together until they have this many bytes, since that rewrites their block.
const BATCH_BYTES: usize = 8 << 20;

/// Why an attempt has not ended the repair.
type Obstacle = &'static str;
const UNREADABLE: Obstacle = "the files cannot be read";
const UNWRITABLE: Obstacle = "the messages cannot be stored";
const NO_LEADER: Obstacle = "no leader answers";

/// A repair in progress.
struct Repair<'a> {
    replica: &'a Arc<Replica>,
    stream: &'a Arc<Stream>,
    group: &'a Arc<Group>,
    wait: Duration,
    /// When another member was last seen to lead, or the repair began.
    led_at: Mono,
    /// The messages that were stored, and their bytes.
    stored: (u64, usize),
    /// Whether messages were stored or removed, or counts corrected.
    has_changed: bool,
    /// Whether the store's counts of bytes and subjects may be wrong.
    is_miscounted: bool,
}

/// What a member has said of some sequences.
#[derive(Default)]
struct Answers {
    /// It has answered for all of them.
    are_complete: bool,
    /// It may have messages that this replica has removed, so none were taken.
    is_behind: bool,
    removed: Gaps,
    /// See [`Page::lost`].
    lost: Gaps,
    /// See [`Page::leads`].
    leads: bool,
}

impl Answers {
    fn add_absent(&mut self, removed: &Gaps, lost: &Gaps) {
        (self.removed, self.lost) = (self.removed.union(removed), self.lost.union(lost));
    }
}

impl Replica {
    /// Repairs all damage. Returns false if the stream leaves its group before. Blocks.
    pub(super) async fn repair(self: &Arc<Self>, stream: &Arc<Stream>, group: &Arc<Group>) -> bool {
        let (clock, name) = (self.ctx.hub.env.clock(), self.label());
        let log = &self.ctx.hub.log;
        let found = self.state.lock().damage.to_string();
        log.warn(format_args!("Stream '{name}' {found}, and is repaired from its other replicas"));
        self.update_direct_subscriptions();
        group.step_down(None);
        let mut repair = Repair {
            replica: self,
            stream,
            group,
            wait: ANSWER_WAIT.0,
            led_at: clock.now(),
            stored: (0, 0),
            has_changed: false,
            is_miscounted: false,
        };
        let (differed, mut told) = (self.state.lock().damage.differs, "");
        while self.is_damaged() {
            if !self.lifecycle.has(group) || self.ctx.tasks.is_cancelled() {
                return false;
            }
            let Err(obstacle) = repair.attempt().await else { continue };
            if repair.wait == ANSWER_WAIT.1 && std::mem::replace(&mut told, obstacle) != obstacle {
                log.warn(format_args!("The repair of stream '{name}' waits: {obstacle}"));
            }
            let status = group.status();
            if status.is_leader && status.commit >= status.last.1 {
                pass_log_on(group).await;
            }
            repair.wait = ANSWER_WAIT.1.min(repair.wait * 2);
            clock.sleep(PAUSE).await;
        }
        let (messages, bytes) = repair.stored;
        log.info(format_args!(
            "Stream '{name}' is repaired with {messages} messages of {bytes} bytes"
        ));
        // If the leader's own counts are wrong, the next comparison would lead to the same.
        if differed && !repair.has_changed {
            self.compare_later()
        } else {
            self.compare_again()
        }
        stream.wake_readers();
        self.update_direct_subscriptions();
        true
    }
}

impl Repair<'_> {
    /// Repairs the damage that is known, and ends the repair unless more was found.
    async fn attempt(&mut self) -> Result<(), Obstacle> {
        let (replica, stream) = (self.replica, self.stream);
        if !replica.ctx.hub.env.space().admits(0) {
            return Err("the disk is full");
        }
        let (damaged, mut silent, mut outcome) = (self.locate()?, Vec::new(), Ok(()));
        for ranges in damaged.ranges().chunks(RANGES_MAX) {
            outcome =
                outcome.and(self.replace(ranges.iter().copied().collect(), &mut silent).await);
        }
        outcome?;
        if replica.state.lock().damage.differs {
            self.follow_leader().await?;
            replica.state.lock().damage.differs = false;
        } else if !stream.enforce_after_mending() {
            return Err(UNWRITABLE);
        }
        if !replica.state.lock().damage.is_empty() {
            return Ok(());
        }
        if std::mem::take(&mut self.is_miscounted) {
            let sums = || (stream.state().bytes, stream.lock().store.get().content_sum());
            let before = sums();
            stream.recount().then_some(()).ok_or(UNREADABLE)?;
            self.has_changed |= sums() != before;
        }
        // Damaged records take the ids of removed messages with them, which no sequence tells.
        replica.fetch_ids(stream, self.group, 0).await;
        replica.save().inspect_err(|e| stream.write_failed(e)).or(Err(UNWRITABLE))?;
        stream.clear_damage_mark();
        replica.lifecycle.apply_for(self.group, Transition::EndRepair);
        // A reader that has found more since the last look has left it to this repair.
        if !replica.state.lock().damage.is_empty() {
            replica.lifecycle.apply(Transition::FindDamage);
        }
        Ok(())
    }

    /// Narrows the damage down to the sequences without a sound record, and returns these.
    fn locate(&mut self) -> Result<Gaps, Obstacle> {
        let (replica, stream) = (self.replica, self.stream);
        let all = Gaps::of(1, stream.state().last_seq);
        if std::mem::take(&mut replica.state.lock().damage.is_unlocated) {
            let found = stream.read_in_steps(&all, &mut |_| ());
            let is_unlocated = found.is_err();
            let found = Damage { is_unlocated, ..Damage::of(found.unwrap_or_default()) };
            replica.state.lock().damage.add(&found);
            (!is_unlocated).then_some(()).ok_or(UNREADABLE)?;
        }
        let (marked, mut sound) = (replica.state.lock().damage.seqs.clone(), Gaps::default());
        stream.read_in_steps(&marked, &mut |it| sound.push(it.seq, it.seq)).or(Err(UNREADABLE))?;
        let damaged = marked.within(&all).without(&sound);
        self.settle(&marked.without(&damaged));
        Ok(damaged)
    }

    fn settle(&self, seqs: &Gaps) {
        let damage = &mut self.replica.state.lock().damage;
        damage.seqs = damage.seqs.without(seqs);
    }

    /// The other members, the leader first.
    fn members(&self) -> Vec<PeerId> {
        let (mut members, own) = (Vec::new(), self.replica.ctx.peer_id());
        let assigned = self.replica.assignment().group.ids();
        for id in self.group.leader().into_iter().chain(assigned).chain(self.group.peers()) {
            members.extend((id != own && !members.contains(&id)).then_some(id));
        }
        members
    }

    /// Fetches damaged messages from any members but the `silent` ones, and removes those that are gone.
    async fn replace(&mut self, seqs: Gaps, silent: &mut Vec<PeerId>) -> Result<(), Obstacle> {
        let replica = self.replica;
        let open = || seqs.within(&replica.state.lock().damage.seqs);
        let (peers, now) =
            (replica.node().ok_or(NO_LEADER)?.peers(), replica.ctx.hub.env.clock().now());
        let leader = self.group.leader().filter(|leader| *leader != replica.ctx.peer_id());
        self.led_at = if leader.is_some() { now } else { self.led_at };
        let (members, mut behind, mut all) = (self.members(), Vec::new(), Answers::default());
        let mut answered = 0;
        for &member in &members {
            let peer = peers.get(member).filter(|_| Some(member) != leader);
            if peer.as_ref().is_some_and(|peer| peer.offline) || silent.contains(&member) {
                continue;
            } else if peer.is_some_and(|peer| !peer.is_ours) {
                answered += usize::from(now.since(self.led_at) >= ELECTED_WITHIN);
                continue;
            }
            let answers = self.fetch(member, open(), false).await?;
            behind.extend(answers.is_behind.then_some(member));
            silent.extend((!answers.are_complete && !answers.is_behind).then_some(member));
            answered += usize::from(answers.are_complete);
            all.add_absent(&answers.removed, &answers.lost);
            all.leads |= answers.leads && answers.are_complete;
        }
        for member in behind {
            let answers = self.fetch(member, open().without(&all.removed), true).await?;
            answered += usize::from(answers.are_complete);
            all.add_absent(&answers.removed, &answers.lost);
        }
        let gone = match answered {
            _ if answered == members.len() => open(),
            // This replica is a part of the majority.
            _ if all.leads || 2 * answered >= members.len() => open().within(&all.removed),
            _ => Gaps::default(),
        };
        if answered < members.len() && !gone.is_empty() {
            // A silent member must be able to prove the others wrong.
            replica.request_comparison();
        }
        let mut unexplained = gone.without(&all.removed);
        if !unexplained.is_empty() {
            // A damaged block does not tell which of its messages were removed before.
            unexplained = unexplained.without(&removed_by_snapshot(self.group));
        }
        let lost = Damage::of(unexplained.union(&gone.within(&all.lost)));
        if !lost.is_empty() {
            let name = replica.label();
            replica.ctx.hub.log.warn(format_args!(
                "Stream '{name}' {lost}, and goes on without these since no replica has a sound record"
            ));
        }
        self.stream.note_lost_messages(&lost.seqs).then_some(()).ok_or(UNWRITABLE)?;
        self.is_miscounted |= self.remove(&gone)?;
        self.settle(&gone);
        // Storing one message may show that another one is damaged after all.
        open().is_empty().then_some(()).ok_or("a member that may have the messages does not answer")
    }

    /// Stores the messages that a member has among `seqs`. One that is behind needs `takes_any`.
    async fn fetch(
        &mut self,
        member: PeerId,
        mut seqs: Gaps,
        takes_any: bool,
    ) -> Result<Answers, Obstacle> {
        let (mut answers, mut batch) = (Answers::default(), Vec::new());
        let (last_seq, mut bytes) = (self.stream.state().last_seq, 0);
        while !seqs.is_empty()
            && let asked =
                self.replica.ask_page(self.group, (member, self.wait), Wanted::Messages, &seqs)
            && let Some(page) = asked.await
        {
            // A store may be ahead of its log. The leader has all that is committed, though.
            answers.is_behind =
                !takes_any && (page.lags || page.last_seq < last_seq && !page.leads);
            if answers.is_behind {
                break;
            }
            seqs = seqs.without(&page.seqs);
            answers.add_absent(&page.removed, &page.lost);
            answers.leads = page.leads;
            bytes += page.messages.iter().map(StoredMessage::len).sum::<usize>();
            batch.extend(page.messages);
            if bytes >= BATCH_BYTES || batch.len() * size_of::<StoredMessage>() >= BATCH_BYTES {
                self.store(std::mem::take(&mut batch))?;
                bytes = 0;
            }
        }
        self.store(batch)?;
        Ok(Answers { are_complete: seqs.is_empty(), ..answers })
    }

    /// Stores those of the messages that the store does not have in the same form.
    fn store(&mut self, mut messages: Vec<StoredMessage>) -> Result<(), Obstacle> {
        let (seqs, mut own) =
            (Gaps::from_iter(messages.iter().map(|it| (it.seq, it.seq))), Vec::new());
        let note = &mut |it: &StoredMessage| own.push((it.seq, it.fingerprint()));
        self.stream.read_in_steps(&seqs, note).or(Err(UNREADABLE))?;
        messages.retain(|it| own.binary_search(&(it.seq, it.fingerprint())).is_err());
        if !messages.is_empty() {
            let mended = self.stream.mend(&messages).ok_or(UNWRITABLE)?;
            self.stored.0 += messages.len() as u64;
            self.stored.1 += messages.iter().map(StoredMessage::len).sum::<usize>();
            self.has_changed = true;
            self.is_miscounted |= mended.is_miscounted;
            // The new file has no trace of the other damaged records.
            self.stream.mark_damage(&mended.damaged);
            self.replica.state.lock().damage.add(&Damage::of(mended.damaged));
        }
        self.settle(&seqs);
        Ok(())
    }

    /// Removes messages. Returns whether there were any.
    fn remove(&mut self, seqs: &Gaps) -> Result<bool, Obstacle> {
        let before = self.stream.state().messages;
        (seqs.is_empty() || self.stream.remove_all(seqs)).then_some(()).ok_or(UNWRITABLE)?;
        let has_removed = self.stream.state().messages != before;
        self.has_changed |= has_removed;
        Ok(has_removed)
    }

    /// Makes the store equal to the leader's.
    async fn follow_leader(&mut self) -> Result<(), Obstacle> {
        let (replica, stream, asked) = (self.replica, self.stream, leadership(self.group));
        let leader = asked.0.filter(|leader| *leader != replica.ctx.peer_id()).ok_or(NO_LEADER)?;
        let (mut left, mut differing, mut removed) =
            (Gaps::of(1, stream.state().last_seq), vec![], vec![]);
        replica.request_comparison();
        while !left.is_empty() {
            let page =
                replica.ask_page(self.group, (leader, self.wait), Wanted::Summary, &left).await;
            let is_whole = |it: &Page| it.held.union(&it.removed) == it.seqs;
            let page = page.filter(|it| it.leads && !it.lags && is_whole(it)).ok_or(NO_LEADER)?;
            let mut sum = 0_u64;
            let add = &mut |it: &StoredMessage| sum = sum.wrapping_add(it.fingerprint());
            stream.read_in_steps(&page.held, add).or(Err(UNREADABLE))?;
            differing.extend(page.held.ranges().iter().filter(|_| sum != page.sum));
            removed.extend(page.removed.ranges());
            left = left.without(&page.seqs);
        }
        let answers = self.fetch(leader, differing.into_iter().collect(), true).await?;
        let end = replica.ask_final_state(self.group, (leader, self.wait)).await;
        let end = end
            .filter(|_| answers.are_complete && leadership(self.group) == asked)
            .ok_or(NO_LEADER)?;
        let has_final_state = stream.take_final_state(&end);
        self.remove(&Gaps::from_iter(removed).union(&answers.removed))?;
        if has_final_state {
            stream.remove_by_final_state();
        }
        // With the same messages, the counts must have differed.
        self.is_miscounted |= !self.has_changed;
        Ok(())
    }
}
