//! Messages that wait for a service, because the thread that brought them must not wait for the disk.
//!
//! They are copied into a line of the service, and a piece of [`Work`] passes them on. Later messages
//! queue behind them, whichever thread brings them, so the order stays.

use super::batch::Publisher;
use super::cache::{Importers, Scope};
use super::endpoint::{AwaitsDisk, flag};
use super::links::Passed;
use super::{
    Account, Arrival, Endpoint, Hub, Kind, Line, Posts, Service, Subscription, Trace, Work,
};
use crate::base::Mono;
use crate::base::disk::DiskUse;
use crate::base::limits::{INPUT_PER_FLUSH, PARKED_AHEAD, PARKED_BYTES_MAX};
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::base::tally::Reservation;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// A service, and the messages that wait for it.
#[derive(Debug)]
pub(super) struct Served {
    pub service: Weak<dyn Service>,
    /// The lines that have their [`Unpark`].
    lines: Mutex<SortedMap<u64, Queue>>,
}

#[derive(Debug, Default)]
struct Queue {
    parcels: VecDeque<Parcel>,
    bytes: usize,
}

/// Copies of messages from one publisher.
#[derive(Debug)]
struct Parcel {
    buffer: Vec<u8>,
    /// For each message, the index of its subscription and the lengths of its [`parts`].
    messages: Vec<(u32, [u32; 5])>,
    subs: Vec<Arc<Subscription>>,
    by: Arc<Endpoint>,
    posted: bool,
    account: Arc<Account>,
    from: Kind,
    maps: bool,
    relayed: Passed,
    importers: Importers,
    origin: Vec<u8>,
    sent_after: Mono,
    /// Its report waits for the receiver.
    trace: Option<(watch::Receiver<()>, Arc<Trace>)>,
    bytes: usize,
    _held: Reservation,
    /// Holds its connection back while the line is long.
    awaited: Option<AwaitsDisk>,
}

/// What is copied of a message. The subject is left empty if the message was routed by it.
fn parts<'a>(arrival: &Arrival<'a>) -> [&'a [u8]; 5] {
    let Arrival { to, subject, reply, headers, payload, .. } = *arrival;
    [to, if std::ptr::eq(to, subject) { &[] } else { subject }, reply, headers, payload]
}

impl Parcel {
    /// `None` if the account has no room for it.
    fn new(
        disk_use: DiskUse,
        arrivals: &[Arrival<'_>],
        by: &Publisher<'_>,
        posts: &Posts,
    ) -> Option<Self> {
        let Scope { account, from, maps, relayed, importers, .. } = by.scope;
        let len = arrivals.iter().flat_map(parts).map(<[u8]>::len).sum();
        let bytes = size_of::<Self>() + len + arrivals.len() * size_of::<(u32, [u32; 5])>();
        let mut held = account.parked[usize::from(disk_use != DiskUse::Never)].reserve();
        if held.grow(bytes) - bytes >= PARKED_BYTES_MAX {
            return None;
        }
        let (mut buffer, mut subs) = (Vec::with_capacity(len), Vec::new());
        let copy = |arrival: &Arrival<'_>| {
            if subs.last().is_none_or(|last| !Arc::ptr_eq(last, arrival.sub)) {
                subs.push(arrival.sub.clone());
            }
            let lengths = parts(arrival).map(|part| {
                buffer.extend_from_slice(part);
                part.len() as u32
            });
            (subs.len() as u32 - 1, lengths)
        };
        Some(Self {
            messages: arrivals.iter().map(copy).collect(),
            buffer,
            subs,
            by: by.endpoint.clone(),
            posted: by.posted,
            account: account.clone(),
            from,
            maps,
            relayed: relayed.into(),
            importers,
            origin: by.origin.to_vec(),
            sent_after: by.sent_after,
            trace: posts.trace().map(|trace| (trace.parked.subscribe(), trace)),
            bytes,
            _held: held,
            awaited: None,
        })
    }

    fn deliver(&self, hub: &Arc<Hub>, service: Arc<dyn Service>, posts: &mut Posts) {
        let mut rest = &self.buffer[..];
        let arrival = |(sub, lengths): &(u32, [u32; 5])| {
            let [to, subject, reply, headers, payload] =
                lengths.map(|len| rest.split_off(..len as usize).unwrap_or_default());
            let subject = if subject.is_empty() { to } else { subject };
            Arrival { sub: &self.subs[*sub as usize], to, subject, reply, headers, payload }
        };
        let arrivals: Vec<_> = self.messages.iter().map(arrival).collect();
        let Self { account, from, maps, relayed, importers, origin, .. } = self;
        let scope = Scope {
            seed: hub.seed,
            account,
            permissions: None,
            from: *from,
            maps: *maps,
            uncached: true,
            relayed,
            importers: *importers,
        };
        let (now, sent_after) = (hub.env.clock().now(), self.sent_after);
        let by = Publisher {
            hub,
            endpoint: &self.by,
            posted: self.posted,
            scope,
            origin,
            now,
            sent_after,
        };
        posts.trace = self.trace.as_ref().map(|(_, trace)| trace.clone());
        service.take(&arrivals, &by, posts);
        posts.trace = None;
    }
}

impl Served {
    pub fn new(service: Weak<dyn Service>) -> Box<Self> {
        Box::new(Self { service, lines: Mutex::new(Rank::Leaf, SortedMap::new()) })
    }
}

impl Endpoint {
    /// Whether messages wait in this line of the service; see [`Service::line_of`].
    pub(crate) fn has_parked(&self, line: u64) -> bool {
        self.flags() & flag::PARKED != 0
            && self.served().is_some_and(|served| served.lines.lock().contains_key(&line))
    }

    /// Adds copies of the messages to a line of the service, or drops them if their account has too
    /// many waiting.
    pub(super) fn park(
        self: &Arc<Self>,
        Line { number, disk_use }: Line,
        arrivals: &[Arrival<'_>],
        by: &Publisher<'_>,
        posts: &mut Posts,
    ) {
        let Some(served) = self.served() else { return };
        let Some(mut parcel) = Parcel::new(disk_use, arrivals, by, posts) else {
            let name = &by.scope.account.name;
            return by.hub.warn_rarely(format_args!(
                "Dropping JetStream messages of account {name:?}: too many wait for the disk"
            ));
        };
        // The line empties into the service's queue whether or not its publishers pause, so both count.
        let queued = served.service.upgrade().map_or(0, |service| service.queued_bytes());
        let mut lines = served.lines.lock();
        let entry = lines.entry(number);
        if entry.is_vacant() {
            self.set_flag(flag::PARKED, true);
            let (hub, endpoint, has_ended) = (by.hub.clone(), self.clone(), false.into());
            posts.later(Arc::new(Unpark { hub, endpoint, number, disk_use, has_ended }));
        }
        let line = entry.or_default();
        if queued + line.bytes >= PARKED_AHEAD {
            parcel.awaited = by.connection().map(Endpoint::await_disk);
        }
        line.bytes += parcel.bytes;
        line.parcels.push_back(parcel);
    }
}

/// Passes the messages of a line to the service, until there are none.
#[derive(Debug)]
struct Unpark {
    hub: Arc<Hub>,
    endpoint: Arc<Endpoint>,
    number: u64,
    disk_use: DiskUse,
    has_ended: AtomicBool,
}

impl Unpark {
    fn next(&self) -> Option<Parcel> {
        let mut lines = self.endpoint.served()?.lines.lock();
        let line = lines.get_mut(&self.number)?;
        line.parcels.pop_front().inspect(|parcel| line.bytes -= parcel.bytes)
    }

    /// Removes the line if it `is_over`; returns whether it is.
    fn end_if(&self, is_over: impl FnOnce(&Queue) -> bool) -> bool {
        let Some(served) = self.endpoint.served() else { return true };
        let mut lines = served.lines.lock();
        if !lines.get(&self.number).is_none_or(is_over) {
            return false;
        }
        let ended = lines.remove(&self.number);
        self.endpoint.set_flag(flag::PARKED, !lines.is_empty());
        self.has_ended.store(true, Ordering::Relaxed);
        // Dropping the last reference to an account takes locks.
        drop(lines);
        drop(ended);
        true
    }
}

impl Work for Unpark {
    fn disk_use(&self) -> DiskUse {
        self.disk_use
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        let mut bytes = 0;
        while bytes < INPUT_PER_FLUSH
            && let Some(parcel) = self.next()
        {
            bytes += parcel.bytes;
            if let Some(service) = self.endpoint.service().and_then(Weak::upgrade) {
                parcel.deliver(&self.hub, service, posts);
            }
        }
        if !self.end_if(|line| line.parcels.is_empty()) {
            posts.later(self);
        }
    }
}

impl Drop for Unpark {
    /// After a panic, later messages must not queue behind those that nobody passes on.
    fn drop(&mut self) {
        if !*self.has_ended.get_mut() {
            self.end_if(|_| true);
        }
    }
}
