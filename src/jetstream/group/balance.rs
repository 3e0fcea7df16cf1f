//! Moves leaders that nobody has asked to move: away from a cut link, and to servers that lead fewer
//! (`plan::balance`).
//!
//! A leader offers groups to a follower, and hands over those that it takes. There is no coordinator.

use super::{Group, Kind, Node};
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::base::{Mono, json};
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Hears, Posts, Service, service};
use crate::jetstream::plan::balance::{Round, evens_out};
use crate::jetstream::plan::extensions;
use crate::raft::core::{HEARTBEAT, TIMER_GRID};
use crate::raft::wire::PeerId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Nothing is balanced until the same servers have been in reach for this long.
const STEADY: Duration = Duration::from_secs(10);
/// Numbers of leaders that have not changed for this long show that nobody else is giving.
const SETTLED: Duration = Duration::from_secs(3);
/// A group stays for this long after an election, after a move, and after it could not move.
pub(super) const STAYS_ELECTED: Duration = Duration::from_secs(30);
const STAYS_MOVED: Duration = Duration::from_secs(5 * 60);
const STAYS_UNFIT: Duration = Duration::from_secs(10);
/// The longest wait for an answer. A taken group counts for twice as long, unless it has arrived.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// A follower that lacks more entries is not current, even under load.
const LAG_MAX: u64 = 100;
/// Groups in one offer, which then has about 10 KiB.
const GROUPS_MAX: usize = 512;

/// The kinds that are balanced, in the order of a pulse's numbers.
const KINDS: [Kind; 2] = [Kind::Stream, Kind::Consumer];

/// A leader's message to a follower. The answer to an offer lists the groups that it takes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Offer {
    groups: Vec<String>,
    /// How many of their kind the sender leads; `None` if a cut link is the reason.
    leads: Option<usize>,
    /// If set, it is no offer: an operator has chosen the follower to lead in this term.
    chosen_for: Option<u64>,
}

/// This server's part in balancing.
#[derive(Debug)]
pub struct Balance {
    has_gateways: bool,
    /// See [`Pulse::leads`](crate::jetstream::plan::failure_detector::Pulse::leads).
    offered_room: Mutex<Option<[usize; 2]>>,
    /// The groups that it has taken lately, and until when they count.
    taken: Mutex<SortedMap<String, Mono>>,
    /// How many groups it has handed over by itself.
    pub moves: AtomicU64,
}

impl Balance {
    pub(super) fn new(has_gateways: bool) -> Self {
        Self {
            has_gateways,
            offered_room: Mutex::new(Rank::Leaf, None),
            taken: Mutex::new(Rank::Deciding, SortedMap::new()),
            moves: AtomicU64::new(0),
        }
    }

    pub(super) fn offered_room(&self) -> Option<[usize; 2]> {
        *self.offered_room.lock()
    }
}

fn subject_of(peer: PeerId) -> String {
    format!("$JSC.LEAD.{peer}")
}

impl Node {
    /// Why this server does not balance leaders, if it does not.
    pub fn why_not_balancing(&self) -> Option<String> {
        match self.ctx.options.load().balance_leaders {
            Some(true) => return None,
            Some(false) => return Some("balance_leaders is false".to_owned()),
            None => {}
        }
        if self.balance.has_gateways {
            return Some("publishers behind gateways would notice a move".to_owned());
        }
        let (peers, cluster) = (self.peers(), self.ctx.cluster_name());
        let heard =
            Vec::from_iter(self.failure_detector.lock().heard(self.ctx.hub.env.clock().now()));
        let others = peers.iter().filter(|(id, _)| *id != self.id && !heard.contains(id));
        let mut near = others.filter(|(_, it)| it.cluster == cluster && !it.offline);
        let (id, peer) = near.find(|(id, _)| !self.lacks_route(&peers, *id))?;
        let why = match (peer.jetstream, peers.is_ours(id)) {
            (false, _) => "has no JetStream, so its publishers would notice a move",
            (true, false) => "is upstream's, so its publishers would notice a move",
            (true, true) => "sends no pulses, so it is out of reach",
        };
        Some(format!("server {} {why}", peer.name))
    }
}

/// Makes and answers offers.
#[derive(Debug)]
pub struct Balancer(Arc<Node>);

impl Balancer {
    /// Makes and answers offers, forever.
    pub async fn run(node: Arc<Node>) {
        let balancer = Arc::new(Self(node));
        let (node, clock) = (&balancer.0, balancer.0.ctx.hub.env.clock());
        let endpoint = service::endpoint(&node.ctx.hub, Arc::<Self>::downgrade(&balancer));
        node.subscribe(&endpoint, subject_of(node.id).as_bytes(), b"lead");
        let (mut numbers, mut changed) = (Default::default(), clock.now());
        loop {
            clock.sleep_until(clock.now().after(HEARTBEAT).floor(TIMER_GRID)).await;
            let (now, mut led) = (clock.now(), node.groups.all());
            led.retain(|group| group.led_term.load(Relaxed) != 0);
            let leads = KINDS.map(|kind| led.iter().filter(|group| group.kind == kind).count());
            let (better, is_steady, takers) = {
                let detector = node.failure_detector.lock();
                let takers = Vec::from_iter(detector.takers(now));
                (detector.better_connected(now), detector.steady_for(now) >= STEADY, takers)
            };
            if std::mem::replace(&mut numbers, (leads, takers.clone())) != numbers {
                changed = now;
            }
            let are_settled = now.since(changed) >= SETTLED;
            let balances = is_steady
                && better.is_empty()
                && node.is_live()
                && node.why_not_balancing().is_none();
            *node.balance.offered_room.lock() = balances.then_some(leads);
            let is_uneven = |at: usize| takers.iter().any(|(_, it)| evens_out(leads[at], it[at]));
            let uneven = Vec::from_iter((0..KINDS.len()).filter(|at| balances && is_uneven(*at)));
            if better.is_empty() && uneven.is_empty() {
                continue;
            }
            let own = balancer.clone();
            let round = async move {
                own.leave_cut_link(&led, &better).await;
                for at in uneven {
                    led.retain(|group| group.led_term.load(Relaxed) != 0);
                    let takers = takers.iter().map(|(id, leads)| (*id, leads[at]));
                    if own.even_out(&led, KINDS[at], takers.collect(), are_settled).await {
                        break;
                    }
                }
            };
            node.ctx.tasks.blocking_task(round).await;
        }
    }

    /// Hands groups to followers that are `better` connected, so that the clients of all servers reach them.
    async fn leave_cut_link(&self, led: &[Arc<Group>], better: &[PeerId]) {
        let mut offers = SortedMap::<PeerId, Vec<Arc<Group>>>::new();
        let mut rng = self.0.ctx.hub.rng();
        for group in led.iter().filter(|group| !better.is_empty() && !group.is_draining()) {
            let mut able = group.successors();
            able.retain(|peer| better.contains(peer));
            if !able.is_empty() {
                let taker = able[rng.below(able.len() as u64) as usize];
                offers.entry(taker).or_default().push(group.clone());
            }
        }
        for (taker, groups) in offers {
            for groups in groups.chunks(GROUPS_MAX) {
                self.offer(taker, groups, None).await;
            }
        }
    }

    /// Offers groups of one kind to `takers` that lead fewer. Returns whether it has found any.
    async fn even_out(
        &self,
        led: &[Arc<Group>],
        kind: Kind,
        mut takers: Vec<(PeerId, usize)>,
        are_settled: bool,
    ) -> bool {
        let (node, now) = (&self.0, self.0.ctx.hub.env.clock().now());
        let (peers, supported) = (node.peers(), Vec::from_iter(extensions::supported()));
        // Another one would ask for the group back (`assets::takeover`).
        takers
            .retain(|(id, _)| peers.get(*id).is_some_and(|it| !it.offline && it.runs(&supported)));
        let led = led.iter().filter(|group| group.kind == kind);
        let mut leads = led.clone().count();
        let mut round = Round::new(leads, &takers, are_settled);
        let mut offers = SortedMap::<PeerId, Vec<Arc<Group>>>::new();
        let (quiet, busy): (Vec<_>, Vec<_>) = led.partition(|group| group.is_idle.load(Relaxed));
        for (groups, is_busy) in [(quiet, false), (busy, true)] {
            for group in groups.into_iter().filter(|it| now.0 >= it.stays_until.load(Relaxed)) {
                if !round.has_room(is_busy) {
                    break;
                }
                group.stay(now, STAYS_UNFIT);
                if let Some(taker) =
                    group.followers_to_offer().and_then(|it| round.offer(&it, is_busy))
                {
                    offers.entry(taker).or_default().push(group.clone());
                }
            }
        }
        for (taker, groups) in offers.iter() {
            leads -= self.offer(*taker, groups, Some(leads)).await;
        }
        !offers.is_empty()
    }

    /// Hands over those of the groups that the follower takes. Returns their number.
    async fn offer(&self, taker: PeerId, groups: &[Arc<Group>], leads: Option<usize>) -> usize {
        let (node, clock) = (&self.0, self.0.ctx.hub.env.clock());
        let names = groups.iter().map(|group| group.name.clone()).collect();
        let offer = json::compact(&Offer { groups: names, leads, chosen_for: None });
        let answer = node.request_all(&subject_of(taker), &offer).next(ANSWER_MAX).await;
        let taken: Option<Offer> = answer.and_then(|it| json::from_slice_exactly(&it.payload).ok());
        let taken = taken.unwrap_or_default().groups;
        let mut transfers = Vec::new();
        for group in groups.iter().filter(|it| taken.contains(&it.name) && !it.is_draining()) {
            let purpose = if leads.is_some() { "to spread the leaders" } else { "off a cut link" };
            node.ctx
                .hub
                .log
                .info(format_args!("RAFT [{}] Moving the leader {purpose}", group.name));
            if leads.is_some() {
                group.stay(clock.now(), STAYS_MOVED);
            }
            transfers.extend(group.transfer_leadership(Some(taker)));
        }
        let moved = transfers.len();
        node.balance.moves.fetch_add(moved as u64, Relaxed);
        for transferred in transfers {
            // This fails only if the leadership has ended anyway.
            let _ = transferred.await;
        }
        moved
    }

    /// The groups that this server takes of an offer. Blocks.
    fn accept(&self, offer: &Offer) -> Vec<String> {
        let (node, now) = (&self.0, self.0.ctx.hub.env.clock().now());
        let groups = offer.groups.iter().take(GROUPS_MAX).filter_map(|it| node.groups.get(it));
        if let Some(term) = offer.chosen_for {
            groups.for_each(|group| group.state.lock().chosen_for = term);
            return Vec::new();
        }
        let mut able = Vec::from_iter(groups.filter(|group| group.could_lead()));
        if let Some((mut theirs, kind)) = offer.leads.zip(able.first().map(|group| group.kind)) {
            let takes_more = node.balance.offered_room().is_some();
            let mut taken = node.balance.taken.lock();
            taken.retain(|_, until| now < *until);
            let counts = |group: &&Arc<Group>| {
                group.kind == kind
                    && (group.led_term.load(Relaxed) != 0 || taken.contains_key(&group.name))
            };
            let mut own = node.groups.all().iter().filter(counts).count();
            able.retain(|group| {
                let takes = takes_more && evens_out(theirs, own);
                if takes {
                    (theirs, own) = (theirs - 1, own + 1);
                    taken.insert(group.name.clone(), now.after(2 * ANSWER_MAX));
                    group.stay(now, STAYS_MOVED);
                }
                takes
            });
        }
        able.iter().map(|group| group.name.clone()).collect()
    }
}

impl Service for Balancer {
    fn hears(&self) -> Hears {
        Hears::Servers
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        for arrival in arrivals {
            let Ok(offer) = json::from_slice_exactly(arrival.payload) else { continue };
            let (balancer, reply) = (self.clone(), arrival.reply.to_vec());
            self.0.ctx.elections.spawn(move || {
                let taken = Offer { groups: balancer.accept(&offer), ..Offer::default() };
                if !reply.is_empty() {
                    balancer.0.send(&reply, b"", &json::compact(&taken));
                }
            });
        }
    }
}

impl Group {
    /// Tells the follower that an operator has chosen it as the next leader, so that it stays for its term.
    pub(super) fn announce_choice(&self, successor: PeerId) {
        let Some(node) = self.node.upgrade() else { return };
        let (groups, chosen_for) = (vec![self.name.clone()], Some(self.term() + 1));
        let notice = json::compact(&Offer { groups, leads: None, chosen_for });
        node.send(subject_of(successor).as_bytes(), b"", &notice);
    }

    /// Keeps the balancer from moving this group for a time.
    pub(super) fn stay(&self, now: Mono, time: Duration) {
        self.stays_until.fetch_max(now.after(time).0, Relaxed);
    }

    /// The followers, if nobody would notice a change of the leader. Blocks.
    fn followers_to_offer(&self) -> Option<Vec<PeerId>> {
        let (status, mut followers) = (self.status(), self.successors());
        followers.retain(|peer| status.peers.iter().any(|it| it.id == *peer && it.lag <= LAG_MAX));
        let may_move = followers.len() + 1 == status.size
            && status.changing.is_none()
            && self.state.lock().chosen_for != status.term
            && !self.is_draining()
            && self.owner.upgrade()?.may_move();
        may_move.then_some(followers)
    }

    /// Whether this follower would be elected, and serve at once. Blocks.
    fn could_lead(&self) -> bool {
        let status = self.status();
        status.is_healthy
            && !status.is_observer
            && !self.is_stalled()
            && self.owner.upgrade().is_some_and(|owner| owner.could_lead())
    }
}
