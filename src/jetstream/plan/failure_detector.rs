//! What the servers of a cluster tell each other four times a second, and what follows from their silence.

use crate::base::Mono;
use crate::base::sorted::SortedMap;
use crate::raft::wire::PeerId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time between two pulses.
pub const INTERVAL: Duration = Duration::from_millis(250);
/// What a pulse says holds for this long.
const HOLDS: Duration = INTERVAL.saturating_mul(4);
/// Another server has to reach more servers for this long, since routes do not come up at once.
const REACHES_MORE_FOR: Duration = Duration::from_secs(1);
/// A silent server is reported for this long. By then its connections have been closed as stale.
const REPORTED_FOR: Duration = Duration::from_secs(60);

/// The state of a server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Pulse {
    /// Its peer id.
    pub from: String,
    /// Its disk has no room for messages.
    pub full: bool,
    /// Its disk takes no writes.
    pub stalled: bool,
    /// The servers of its cluster whose pulses reach it.
    pub hears: Vec<String>,
    /// How many streams and consumers it leads, if it takes more.
    pub leads: Option<[usize; 2]>,
    /// The names of the servers of its cluster that have fallen silent. Gateways should end elsewhere.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
}

impl Pulse {
    fn hears(&self, id: &PeerId) -> bool {
        self.hears.iter().any(|it| it.as_bytes() == id.0)
    }
}

#[derive(Debug)]
struct Heard {
    pulse: Pulse,
    at: Mono,
    /// The time since then in which this server was listening.
    silence: Duration,
    /// Since when it hears all that this server does, and more.
    reaches_more: Option<Mono>,
}

/// The last pulse of each other server, until it is lost.
#[derive(Debug, Default)]
pub struct FailureDetector {
    near: SortedMap<PeerId, Heard>,
    /// Servers of other clusters only send pulses while they lead the meta group, or have a fault to report.
    afar: SortedMap<PeerId, Heard>,
    /// The servers of this cluster that have fallen silent, and when.
    silent: SortedMap<PeerId, Mono>,
    /// When a server of this cluster last came or went.
    changed: Mono,
}

impl FailureDetector {
    /// Takes the pulse of a server in the cluster of `own`.
    pub fn record(&mut self, now: Mono, own: PeerId, from: PeerId, pulse: Pulse) {
        let hears = |id: &PeerId| pulse.hears(id);
        let others = self.near.keys().filter(|id| **id != from);
        let reaches_more =
            pulse.hears.len() > others.clone().count() + 1 && others.chain([&own]).all(hears);
        let before = self.near.get(&from).map(|it| it.reaches_more);
        let reaches_more = reaches_more.then(|| before.flatten().unwrap_or(now));
        self.near.insert(from, Heard { pulse, at: now, silence: Duration::ZERO, reaches_more });
        if before.is_none() {
            self.silent.remove(&from);
            self.changed = now;
        }
    }

    /// Takes the pulse of a server in another cluster.
    pub fn record_afar(&mut self, now: Mono, from: PeerId, pulse: Pulse) {
        self.afar
            .insert(from, Heard { pulse, at: now, silence: Duration::ZERO, reaches_more: None });
    }

    /// Counts an [`INTERVAL`] in which this server has listened. Returns those that have been silent for longer
    /// than `timeout`. The clock would also count a pause of this server.
    pub fn listen(&mut self, timeout: Duration) -> Vec<PeerId> {
        let mut silent = Vec::new();
        for (id, heard) in self.near.iter_mut().chain(self.afar.iter_mut()) {
            silent.extend((heard.silence >= timeout).then_some(*id));
            heard.silence += INTERVAL;
        }
        silent
    }

    /// Shortens the silence of a server that has shown otherwise that it is up.
    pub fn excuse(&mut self, peer: PeerId, silence: Duration) {
        let heard = self.near.get_mut(&peer).into_iter().chain(self.afar.get_mut(&peer));
        heard.for_each(|it| it.silence = silence);
    }

    /// Forgets a server until its next pulse.
    pub fn lose(&mut self, now: Mono, peer: PeerId) {
        self.afar.remove(&peer);
        if self.near.remove(&peer).is_some() {
            self.changed = now;
        }
    }

    /// Notes that a server is about to be lost for its silence, and not for a closed route.
    pub fn note_silent(&mut self, now: Mono, peer: PeerId) {
        if self.near.contains_key(&peer) {
            self.silent.insert(peer, now);
        }
    }

    /// See [`Pulse::silent`]. A server that another one hears is only behind a cut link.
    pub fn silent(&self, now: Mono) -> impl Iterator<Item = PeerId> {
        let lately = self.silent.iter().filter(move |(_, at)| now.since(**at) < REPORTED_FOR);
        let is_heard = move |id: &PeerId| self.recent(now).any(|(_, it)| it.pulse.hears(id));
        lately.map(|(id, _)| *id).filter(move |id| !is_heard(id))
    }

    fn recent(&self, now: Mono) -> impl Iterator<Item = (PeerId, &Heard)> {
        let is_recent = move |(_, it): &(&PeerId, &Heard)| now.since(it.at) < HOLDS;
        self.near.iter().filter(is_recent).map(|(id, it)| (*id, it))
    }

    /// See [`Pulse::hears`].
    pub fn heard(&self, now: Mono) -> impl Iterator<Item = PeerId> {
        self.recent(now).map(|(id, _)| id)
    }

    /// The servers whose disks are full.
    pub fn full(&self, now: Mono) -> impl Iterator<Item = PeerId> {
        let all = self.near.iter().chain(self.afar.iter());
        all.filter(move |(_, it)| it.pulse.full && now.since(it.at) < HOLDS).map(|(id, _)| *id)
    }

    /// The servers that reach one from which a cut link separates this server.
    pub fn better_connected(&self, now: Mono) -> Vec<PeerId> {
        let lasts =
            |it: &Heard| it.reaches_more.is_some_and(|at| now.since(at) >= REACHES_MORE_FOR);
        self.recent(now).filter(|(_, it)| lasts(it)).map(|(id, _)| id).collect()
    }

    /// The servers that take more groups to lead, with [`Pulse::leads`].
    pub fn takers(&self, now: Mono) -> impl Iterator<Item = (PeerId, [usize; 2])> {
        self.recent(now).filter_map(|(id, it)| Some((id, it.pulse.leads?)))
    }

    /// For how long the same servers have been in reach.
    pub fn steady_for(&self, now: Mono) -> Duration {
        now.since(self.changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pulse(hears: &[PeerId]) -> Pulse {
        Pulse { hears: hears.iter().map(PeerId::to_string).collect(), ..Pulse::default() }
    }

    #[test]
    fn silence_counts_only_while_this_server_listens() {
        let ([own, other], mut detector) =
            (["a", "b"].map(PeerId::of_server), FailureDetector::default());
        detector.record(Mono(0), own, other, pulse(&[own]));
        let rounds = (0..).position(|_| detector.listen(5 * INTERVAL) == [other]);
        assert_eq!(rounds, Some(5));
        detector.excuse(other, INTERVAL);
        assert!(detector.listen(5 * INTERVAL).is_empty());
    }

    #[test]
    fn a_server_is_reported_while_nobody_hears_it() {
        let [own, middle, far] = ["a", "b", "c"].map(PeerId::of_server);
        let (mut detector, now) = (FailureDetector::default(), Mono(0));
        detector.record(now, own, far, pulse(&[own, middle]));
        detector.note_silent(now, far);
        detector.lose(now, far);
        detector.record(now, own, middle, pulse(&[own, far]));
        assert_eq!(detector.silent(now).count(), 0);
        detector.record(now, own, middle, pulse(&[own]));
        assert_eq!(Vec::from_iter(detector.silent(now)), [far]);
        assert_eq!(detector.silent(now.after(REPORTED_FOR)).count(), 0);
        detector.record(now, own, far, pulse(&[]));
        assert_eq!(detector.silent(now).count(), 0);
    }

    #[test]
    fn a_cut_link_differs_from_a_dead_server() {
        let [own, middle, far] = ["a", "b", "c"].map(PeerId::of_server);
        for (is_cut, better) in [(true, vec![middle]), (false, vec![])] {
            let (mut detector, mut now) = (FailureDetector::default(), Mono(0));
            for round in 0..8 {
                now = now.after(INTERVAL);
                let hears = if is_cut || round < 3 { vec![own, far] } else { vec![own] };
                detector.record(now, own, middle, pulse(&hears));
                assert!(round >= 4 || detector.better_connected(now).is_empty());
            }
            assert_eq!(detector.better_connected(now), better);
        }
    }
}
