//! The next safe step of a group towards its desired state, decided without I/O.
//!
//! New peers enter the assignment first, then the Raft group, and catch up. Only then do old peers
//! leave: the Raft group first, then the assignment.

use super::assignment::RaftGroup;
use super::desired::{Desired, Report, among, same, union, without};
use crate::base::json::is_zero;
use serde::{Deserialize, Serialize};

/// What the leader of a group knows.
pub struct View<'a> {
    pub leader: String,
    pub term: u64,
    pub assigned: &'a RaftGroup,
    pub replicas: usize,
    /// The members of the Raft group: the leader, then those that are most worth keeping.
    pub members: Vec<String>,
    /// A change of the members is not committed yet.
    pub is_changing: bool,
    /// Peers that answer, members or not.
    pub live: Vec<String>,
    /// Members that have caught up.
    pub current: Vec<String>,
    /// Where the group may run: a consumer needs its stream there.
    pub hosts: &'a [String],
    /// A consumer that still needs a peer which this stream is to leave, or the stream that has
    /// to move before this consumer.
    pub blocked_by: Option<&'a str>,
}

/// What the leader does.
#[derive(Debug, PartialEq)]
pub enum Step {
    Wait,
    Report(Report),
    Add(String),
    Remove(String),
    TransferLeadership(Option<String>),
}

/// What a migration is doing or waiting for, as the API shows it.
#[derive(Clone, Debug, Serialize)]
pub struct Status {
    description: String,
    r#type: &'static str,
}

fn status(r#type: &'static str, description: &str) -> Status {
    Status { description: description.to_owned(), r#type }
}

fn quorum(size: usize) -> usize {
    size / 2 + 1
}

impl View<'_> {
    /// The next step. `name` gives the server name of a peer.
    pub fn next(&self, name: &dyn Fn(&str) -> String) -> (Step, Status) {
        let request = || {
            (
                Step::Report(self.report()),
                status("meta", "requesting desired state from meta leader"),
            )
        };
        match &self.assigned.desired {
            // An earlier meta leader, older than 2.15, has changed the peers without a desired
            // state.
            None => self.align(name).unwrap_or_else(request),
            Some(desired) if desired.term != self.term => request(),
            Some(desired) => self
                .align(name)
                .or_else(|| self.expand(desired))
                .unwrap_or_else(|| self.shrink(desired, name)),
        }
    }

    /// The next step where servers before 2.15 take part, so that nobody records a desired state.
    /// `None` once the members are the target.
    pub fn next_legacy(self, name: &dyn Fn(&str) -> String) -> Option<Step> {
        let assigned = self.assigned.with_legacy_target(self.replicas);
        let (view, desired) = (View { assigned: &assigned, ..self }, assigned.desired.as_ref()?);
        if let Some((step, _)) = view.align(name) {
            return Some(step);
        }
        // The consumers of a stream that has just changed get their new peers in later entries.
        let is_outdated = !without(&desired.peers, view.hosts).is_empty();
        if desired.peers == assigned.peers || is_outdated || view.blocked_by.is_some() {
            return Some(Step::Wait);
        }
        Some(view.shrink(desired, name).0).filter(|step| !matches!(step, Step::Report(_)))
    }

    fn report(&self) -> Report {
        let id = self.assigned.desired.as_ref().map(|desired| desired.id.clone());
        Report { id: id.unwrap_or_default(), term: self.term, ..Report::default() }
    }

    fn report_peers(&self, desired: &Desired, meta_peers: Vec<String>, matches: bool) -> Step {
        // A meta leader that does not record members would ignore the whole report.
        let members = if desired.members.is_empty() { Vec::new() } else { self.current.clone() };
        Step::Report(Report { meta_peers, members, matches, ..self.report() })
    }

    /// Brings the Raft group in line with the assignment.
    fn align(&self, name: &dyn Fn(&str) -> String) -> Option<(Step, Status)> {
        let membership = |step, text: &str| Some((step, status("membership", text)));
        if self.is_changing {
            return membership(Step::Wait, "waiting for membership change to commit");
        }
        if let Some(peer) = without(&self.members, &self.assigned.peers).pop() {
            let text = format!("removing evicted peer {}", name(&peer));
            return membership(Step::Remove(peer), &text);
        }
        let missing =
            without(&among(&self.assigned.peers, self.assigned.target().0), &self.members);
        let peer = missing.iter().find(|peer| self.live.contains(peer)).or(missing.first())?;
        let live = among(&self.members, &self.live).len();
        if !self.live.contains(peer) && live < quorum(self.members.len() + 1) {
            // Candidates of a scale-down need not join just to be passed over.
            let waits = !self.assigned.is_scaling_down();
            return waits.then(|| (Step::Wait, status("quorum", "waiting for quorum to add peer")));
        }
        membership(Step::Add(peer.clone()), &format!("adding peer {}", name(peer)))
    }

    /// Has the meta leader record the target, its peers, and which of them have caught up.
    fn expand(&self, desired: &Desired) -> Option<(Step, Status)> {
        let peers = &self.assigned.peers;
        if desired.scale_down {
            let mut scale_down_peers = union(&among(&self.members, &desired.peers), &desired.peers);
            scale_down_peers.truncate(self.replicas);
            let report = Report { scale_down_peers, ..self.report() };
            return Some((
                Step::Report(report),
                status("meta", "selecting peers to scale down to"),
            ));
        }
        let missing = without(&desired.peers, peers);
        let possible = among(&missing, self.hosts);
        if !possible.is_empty() {
            let step = self.report_peers(desired, union(peers, &possible), false);
            return Some((step, status("meta", "expanding assignment with desired peers")));
        }
        if !missing.is_empty() {
            return Some((Step::Wait, status("blocked", "waiting for stream to migrate first")));
        }
        let caught_up =
            !desired.members.is_empty() && !without(&self.current, &desired.members).is_empty();
        (caught_up || !same(&self.members, peers)).then(|| {
            (
                self.report_peers(desired, self.members.clone(), false),
                status("meta", "waiting for peer set to settle"),
            )
        })
    }

    /// Removes the old peers once the target has the data, and reports the end.
    fn shrink(&self, desired: &Desired, name: &dyn Fn(&str) -> String) -> (Step, Status) {
        let ready = among(&self.current, &desired.peers);
        if ready.len() < quorum(desired.peers.len()) {
            return (Step::Wait, status("catchup", "waiting for desired peers to catch up"));
        }
        let Some(old) = without(&self.members, &desired.peers).pop() else {
            let step = self.report_peers(desired, self.members.clone(), true);
            return (step, status("meta", "waiting for peer set to settle"));
        };
        if let Some(consumer) = self.blocked_by {
            // The report makes the meta leader remap consumers that were created meanwhile.
            let text = format!("waiting for consumer '{consumer}' to migrate");
            return (Step::Report(self.report()), status("blocked", &text));
        }
        // Once the whole target has the data, peers that leave need not fetch it first. They only
        // have to answer, so that the removal commits.
        let is_needless = ready.len() == desired.peers.len() && !self.current.contains(&old);
        let able = among(&self.members, if is_needless { &self.live } else { &self.current });
        if able.iter().filter(|peer| **peer != old).count() < quorum(self.members.len() - 1) {
            return (Step::Wait, status("catchup", "waiting for peers to catch up"));
        }
        if old == self.leader {
            let text = "stepping down before removing ourselves";
            return (
                Step::TransferLeadership(ready.into_iter().next()),
                status("membership", text),
            );
        }
        let text = format!("removing peer {}", name(&old));
        (Step::Remove(old), status("membership", &text))
    }
}

/// A stream, or one of its consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Asset {
    pub account: String,
    pub stream: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub consumer: String,
}

impl Asset {
    /// `consumer` is empty for a stream.
    pub fn new(account: &str, stream: &str, consumer: &str) -> Self {
        let [account, stream, consumer] = [account, stream, consumer].map(str::to_owned);
        Self { account, stream, consumer }
    }
}
