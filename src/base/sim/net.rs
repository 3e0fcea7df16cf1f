//! The network between hosts. Connections behave like TCP's: bytes arrive late but in order, a
//! partition holds them back until it heals, and a host resets connections that it does not know.

use super::time::Alarm;
use super::{Death, Host, Settings, World, host, nanos};
use crate::base::Rng;
use crate::base::sorted::{SortedMap, SortedSet};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::net::{IpAddr, SocketAddr};
use std::task::{Poll, Waker};
use std::time::Duration;

/// Most unread bytes in one direction of a connection before writes would block.
const WINDOW: usize = 256 * 1024;
/// The shortest time that bytes travel.
const LATENCY_MIN_NS: u64 = 20_000;
const FIRST_EPHEMERAL: u16 = 49152;

/// Names one end of a connection. The other end's number differs in the lowest bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EndId(pub(super) u64);

impl EndId {
    fn peer(self) -> Self {
        Self(self.0 ^ 1)
    }
}

enum Segment {
    Data(Vec<u8>),
    Fin,
    Reset,
}

/// One end of a connection, and what is on its way there.
#[derive(Default)]
struct End {
    host: usize,
    peer_host: usize,
    /// Segments with their earliest time of arrival.
    in_flight: VecDeque<(u64, Segment)>,
    arrived: VecDeque<u8>,
    /// Bytes in flight and arrived.
    unread: usize,
    has_fin: bool,
    is_reset: bool,
    /// Its process has closed it, or died.
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// The connections that a listener has not accepted yet.
#[derive(Default)]
pub(super) struct Backlog {
    pub(super) waiting: VecDeque<(EndId, SocketAddr)>,
    pub(super) waker: Option<Waker>,
}

pub(super) struct Network {
    settings: Settings,
    rng: Rng,
    names: Vec<String>,
    unpowered: SortedSet<usize>,
    /// From which host nothing reaches which.
    cuts: SortedSet<(usize, usize)>,
    /// The nanoseconds that all segments from and to a host take longer.
    detours: SortedMap<usize, u64>,
    pub(super) listeners: SortedMap<(usize, u16), Backlog>,
    ends: SortedMap<EndId, End>,
    ends_made: u64,
    last_port: u16,
}

impl World {
    /// Holds back all that `from` sends to `to`, until [`World::heal`].
    pub fn cut(&self, from: &Host, to: &Host) {
        self.0.net.lock().cuts.insert((from.index(), to.index()));
    }

    /// Lets all that a host sends or receives from now on travel `time` longer.
    pub fn slow_links(&self, host: &Host, time: Duration) {
        self.0.net.lock().detours.insert(host.index(), nanos(time));
    }

    /// Mends the links from and to a host.
    pub fn heal(&self, host: &Host) {
        let mut net = self.0.net.lock();
        net.cuts.retain(|(from, to)| *from != host.index() && *to != host.index());
        net.resend(self);
    }

    /// Resets about half of the connections of a host, as a firewall might.
    pub fn reset_connections(&self, host: &Host) {
        let mut net = self.0.net.lock();
        for id in net.ends_of(host.index()) {
            if net.rng.below(2) == 0 {
                net.lose_tail(id.peer());
                net.send(self, id.peer(), Segment::Reset);
                net.end(id).reset();
            }
        }
    }
}

impl End {
    fn reset(&mut self) {
        self.is_reset = true;
        self.wake();
    }

    fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }
}

impl Network {
    pub(super) fn new(settings: Settings, seed: u64) -> Self {
        let (names, unpowered, cuts, detours, listeners, ends) = Default::default();
        let (rng, last_port) = (Rng::from_seed(seed), FIRST_EPHEMERAL);
        let ends_made = 0;
        Self {
            settings,
            rng,
            names,
            unpowered,
            cuts,
            detours,
            listeners,
            ends,
            ends_made,
            last_port,
        }
    }

    pub(super) fn add_host(&mut self, name: &str) -> usize {
        self.names.push(name.to_owned());
        self.names.len() - 1
    }

    /// The host with this name or address.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        let ip = name.parse::<IpAddr>().ok();
        (0..self.names.len()).find(|&at| self.names[at] == name || ip == Some(host::address(at)))
    }

    pub(super) fn set_power(&mut self, world: &World, host: usize, is_on: bool) {
        if !is_on {
            self.unpowered.insert(host);
        } else if self.unpowered.remove(&host) {
            self.resend(world);
        }
    }

    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        !self.cuts.contains(&(from, to)) && !self.unpowered.contains(&to)
    }

    pub(super) fn limit_delay(&mut self, max: Duration) {
        let delay = &mut self.settings.network;
        (delay.usual, delay.rare) = (delay.usual.min(max), delay.rare.min(max));
    }

    pub(super) fn latency(&mut self) -> u64 {
        LATENCY_MIN_NS + self.settings.network.draw(&mut self.rng)
    }

    pub(super) fn ephemeral_port(&mut self) -> u16 {
        self.last_port = self.last_port.checked_add(1).unwrap_or(FIRST_EPHEMERAL);
        self.last_port
    }

    fn end(&mut self, id: EndId) -> &mut End {
        self.ends.get_mut(&id).expect("an end stays while it or its peer is open")
    }

    fn is_open(&self, id: EndId) -> bool {
        self.ends.get(&id).is_some_and(|end| !end.is_closed)
    }

    /// The open ends on a host.
    fn ends_of(&self, host: usize) -> Vec<EndId> {
        let own = self.ends.iter().filter(|(_, end)| end.host == host && !end.is_closed);
        own.map(|(id, _)| *id).collect()
    }

    /// Opens a connection, and returns the caller's end.
    pub(super) fn connect(&mut self, from: usize, to: usize, port: u16) -> io::Result<EndId> {
        let source = SocketAddr::new(host::address(from), self.ephemeral_port());
        let backlog = self.listeners.get_mut(&(to, port)).ok_or(ErrorKind::ConnectionRefused)?;
        let id = EndId(self.ends_made);
        self.ends_made += 2;
        self.ends.insert(id, End { host: from, peer_host: to, ..End::default() });
        self.ends.insert(id.peer(), End { host: to, peer_host: from, ..End::default() });
        backlog.waiting.push_back((id.peer(), source));
        backlog.waker.take().into_iter().for_each(Waker::wake);
        Ok(id)
    }

    fn send(&mut self, world: &World, to: EndId, segment: Segment) {
        let hosts = [self.end(to).host, self.end(to).peer_host];
        let detour: u64 = hosts.iter().filter_map(|host| self.detours.get(host)).sum();
        let at = world.after_disk_ns() + self.latency() + detour;
        self.end(to).in_flight.push_back((at, segment));
        world.0.alarms.lock().add(at, Alarm::Arrival(to));
    }

    /// Lets the segments that were held back arrive, each connection's after a pause of its own.
    fn resend(&mut self, world: &World) {
        const RETRANSMISSION_MAX_NS: u64 = 500_000_000;
        for (id, _) in self.ends.iter().filter(|(_, end)| !end.in_flight.is_empty()) {
            let at = world.now_ns() + self.rng.below(RETRANSMISSION_MAX_NS);
            world.0.alarms.lock().add(at, Alarm::Arrival(*id));
        }
    }

    /// Lets the segments arrive whose time has come.
    pub(super) fn deliver(&mut self, world: &World, id: EndId) {
        if !self.ends.get(&id).is_some_and(|end| self.reaches(end.peer_host, end.host)) {
            return;
        }
        let (end, now, mut is_refused) = (self.end(id), world.now_ns(), false);
        while let Some((_, segment)) = end.in_flight.pop_front_if(|(at, _)| *at <= now) {
            match segment {
                Segment::Data(_) if end.is_closed => is_refused = true,
                Segment::Data(bytes) => end.arrived.extend(&bytes),
                Segment::Fin => end.has_fin = true,
                Segment::Reset => end.reset(),
            }
            end.reader.take().into_iter().for_each(Waker::wake);
        }
        if is_refused {
            // Input after the close aborts the connection, with the output that has not left yet.
            if !std::mem::replace(&mut end.is_reset, true) {
                self.lose_tail(id.peer());
            }
            self.send(world, id.peer(), Segment::Reset);
        }
    }

    pub(super) fn read(
        &mut self,
        id: EndId,
        waker: &Waker,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if !self.is_open(id) {
            return Poll::Ready(Ok(0));
        }
        let mut len = buf.len().min(self.end(id).arrived.len());
        let one_in = self.settings.short_read_one_in;
        if len > 1 && one_in > 0 && self.rng.below(one_in) == 0 {
            len = 1 + self.rng.below(len as u64) as usize;
        }
        let end = self.end(id);
        if len == 0 {
            return match (end.is_reset, end.has_fin || buf.is_empty()) {
                (_, true) => Poll::Ready(Ok(0)),
                (true, _) => Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
                _ => {
                    end.reader = Some(waker.clone());
                    Poll::Pending
                }
            };
        }
        end.arrived.read_exact(&mut buf[..len])?;
        end.unread -= len;
        self.end(id.peer()).writer.take().into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(len))
    }

    /// How many bytes this end may write now.
    pub(super) fn room(&mut self, id: EndId) -> io::Result<usize> {
        match self.is_open(id) && !self.end(id).is_reset {
            true => Ok(WINDOW.saturating_sub(self.end(id.peer()).unread)),
            false => Err(ErrorKind::BrokenPipe.into()),
        }
    }

    pub(super) fn write(&mut self, world: &World, id: EndId, bytes: Vec<u8>) {
        self.end(id.peer()).unread += bytes.len();
        self.send(world, id.peer(), Segment::Data(bytes));
    }

    pub(super) fn wake_when_writable(&mut self, id: EndId, waker: &Waker) {
        self.end(id).writer = Some(waker.clone());
    }

    /// Closes an end. With unread input that is a reset, which may cost its last output.
    pub(super) fn close(&mut self, world: &World, id: EndId) {
        if !self.is_open(id) {
            return;
        }
        let is_orderly = self.end(id).arrived.is_empty();
        if !is_orderly {
            self.lose_tail(id.peer());
        }
        self.send(world, id.peer(), if is_orderly { Segment::Fin } else { Segment::Reset });
        self.forget(id);
    }

    fn forget(&mut self, id: EndId) {
        let end = self.end(id);
        end.is_closed = true;
        end.wake();
        if !self.is_open(id.peer()) {
            self.ends.remove(&id);
            self.ends.remove(&id.peer());
        }
    }

    /// Drops any number of the last segments that are on their way to an end.
    fn lose_tail(&mut self, id: EndId) {
        let in_flight = self.end(id).in_flight.len() as u64;
        let kept = self.rng.below(in_flight + 1) as usize;
        self.end(id).in_flight.truncate(kept);
    }

    /// Removes the listeners and connections of a host's process.
    pub(super) fn drop_process(&mut self, world: &World, host: usize, death: Death) {
        self.listeners.retain(|(at, _), _| *at != host);
        self.set_power(world, host, death == Death::Kill);
        for id in self.ends_of(host) {
            match death {
                Death::Kill => self.close(world, id),
                Death::PowerCut => {
                    self.lose_tail(id.peer());
                    self.forget(id);
                }
            }
        }
    }
}
