//! What goes wrong, and when.

use super::cluster::{Cluster, Member, State};
use super::network::Rates;
use nats_server::raft::wire::PeerState;
use std::time::Duration;

impl Cluster {
    /// Lets something go wrong, or ends something that did.
    pub fn disturb(&mut self) {
        let size = self.members.len();
        let member = self.rng.below(size as u64) as usize;
        match self.rng.below(12) {
            0 | 1 => self.cut_off(member),
            2 => {
                let other = self.rng.below(size as u64) as usize;
                self.note(|| format!("{member} no longer reaches {other}"));
                self.disconnect(member);
                self.network.cut.insert((member, other));
            }
            3 | 4 => {
                self.note(|| "all members reach each other".to_owned());
                self.network.cut.clear();
            }
            5 => self.kill(member),
            6 => self.lose_power(member),
            7 => self.damage(member),
            8 => self.pause(member),
            9 => {
                let rates = Rates {
                    dropped: self.rng.below(200),
                    doubled: self.rng.below(200),
                    late: self.rng.below(100),
                };
                self.note(|| format!("{rates:?}"));
                self.network.rates = rates;
            }
            10 => self.change_members(member),
            _ => self.step_down(member),
        }
    }

    /// Separates one or two members from the others.
    fn cut_off(&mut self, member: usize) {
        let second = (member + 1) % self.members.len();
        let with_second = self.members.len() > 3 && self.rng.below(2) == 0;
        let inside = |at: usize| at == member || (with_second && at == second);
        self.network.cut.clear();
        for from in 0..self.members.len() {
            for to in (0..self.members.len()).filter(|to| inside(from) != inside(*to)) {
                self.network.cut.insert((from, to));
            }
        }
        self.note(|| format!("{member} is cut off, with {second}: {with_second}"));
    }

    /// Ends the process of a member; its machine goes on.
    fn kill(&mut self, member: usize) {
        self.note(|| format!("{member} is killed"));
        self.stop(member);
        self.disconnect(member);
    }

    /// Whether a group of this size still has a majority of disks that have kept everything, if this
    /// member's has not.
    fn spares(&self, size: usize, member: Option<usize>) -> bool {
        let lost = |at: usize| Some(at) == member || self.members[at].hurt;
        let losses = (0..self.members.len()).filter(|at| lost(*at)).count();
        losses <= (size - 1) / 2
    }

    /// Whether one more disk may lose something.
    fn may_lose(&self, member: usize) -> bool {
        let size = |member: &Member| match &member.state {
            State::Running(core) => core.peers().len(),
            State::Stopped(_) => member.known,
        };
        let smallest = self.members.iter().map(size).min().expect("there are members");
        self.spares(smallest, Some(member))
    }

    /// Ends the machine of a member.
    fn lose_power(&mut self, member: usize) {
        if self.members[member].lazy && !self.may_lose(member) {
            return;
        }
        self.stop(member);
        self.members[member].disk.lose_power(&mut self.rng);
        self.members[member].hurt |= self.members[member].lazy;
        self.note(|| format!("{member} loses power"));
    }

    fn damage(&mut self, member: usize) {
        if !self.may_lose(member) {
            return;
        }
        self.stop(member);
        let wiped = self.rng.below(4) == 0;
        if wiped {
            let peers: Vec<_> = self.members.iter().map(|member| member.id).collect();
            let size = u32::try_from(peers.len()).expect("there are few");
            let peers = PeerState { size, peers, ..Default::default() };
            self.members[member].disk.wipe(&peers);
        } else {
            self.members[member].disk.damage(&mut self.rng);
        }
        (self.members[member].hurt, self.members[member].new) = (true, false);
        self.note(|| format!("{member} is damaged, everything is lost: {wiped}"));
    }

    fn pause(&mut self, member: usize) {
        let until = self.now.after(Duration::from_millis(self.rng.below(15_000)));
        self.note(|| format!("{member} pauses until {until:?}"));
        self.members[member].paused_until = until;
    }

    fn change_members(&mut self, member: usize) {
        let Some(leader) = self.leader() else { return };
        let (now, id) = (self.now, self.members[member].id);
        let State::Running(core) = &self.members[leader].state else { return };
        let removes = core.peers().contains(&id);
        let size = core.peers().len();
        // A group of two could not lose anybody.
        if removes && (size <= 3 || !self.spares(size - 1, None)) {
            return;
        }
        let State::Running(core) = &mut self.members[leader].state else { return };
        let changed = if removes { core.remove_peer(now, id) } else { core.add_peer(now, id) };
        self.note(|| format!("{leader} removes {member}: {removes}, {changed:?}"));
        self.work(leader);
    }

    fn step_down(&mut self, member: usize) {
        let (now, preferred) = (self.now, self.members[member].id);
        let Some(leader) = self.leader() else { return };
        let State::Running(core) = &mut self.members[leader].state else { return };
        let _ = core.step_down(now, Some(preferred), |_| true);
        self.note(|| format!("{leader} steps down, preferably for {member}"));
        self.work(leader);
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        self.note(|| "all faults end".to_owned());
        self.network.cut.clear();
        self.network.rates = Rates::default();
        for member in &mut self.members {
            member.paused_until = self.now;
        }
    }
}
