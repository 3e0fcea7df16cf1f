//! Alarms in the world's time, and a future that waits for one.

use super::net::EndId;
use super::{World, nanos};
use crate::base::sorted::SortedMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// What happens at a point in time.
pub(super) enum Alarm {
    Wake(Waker),
    /// Bytes may arrive at this end of a connection.
    Arrival(EndId),
}

/// The time of an alarm, and a number that tells it from others.
type Key = (u64, u64);

#[derive(Default)]
pub(super) struct Alarms {
    queue: SortedMap<Key, Alarm>,
    added: u64,
}

impl Alarms {
    pub(super) fn add(&mut self, at: u64, alarm: Alarm) -> Key {
        self.added += 1;
        self.queue.insert((at, self.added), alarm);
        (at, self.added)
    }

    /// The time of the earliest alarm.
    pub(super) fn next(&self) -> Option<u64> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }

    fn pop_due(&mut self, now: u64) -> Option<Alarm> {
        self.queue.pop_first_if(|key| key.0 <= now).map(|(_, alarm)| alarm)
    }
}

/// Completes at a time of the world.
pub(in crate::base) struct Sleep {
    world: World,
    until: u64,
    key: Option<Key>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { world, until, key } = &mut *self;
        if world.now_ns() >= *until {
            return Poll::Ready(());
        }
        let (mut alarms, alarm) = (world.0.alarms.lock(), Alarm::Wake(cx.waker().clone()));
        match key {
            Some(key) => drop(alarms.queue.insert(*key, alarm)),
            None => *key = Some(alarms.add(*until, alarm)),
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.world.0.alarms.lock().queue.remove(&key);
        }
    }
}

impl World {
    /// Completes after `duration` of the world's time.
    pub async fn sleep(&self, duration: Duration) {
        self.sleep_until(self.now_ns().saturating_add(nanos(duration))).await;
    }

    pub(super) fn sleep_until(&self, until: u64) -> Sleep {
        Sleep { world: self.clone(), until, key: None }
    }

    /// Runs `work` for at most `limit` of the world's time.
    pub async fn timeout<F: Future>(&self, limit: Duration, work: F) -> Option<F::Output> {
        let sleep = self.sleep_until(self.now_ns().saturating_add(nanos(limit)));
        sleep.limit(Box::pin(work)).await
    }

    /// Rings all alarms that are due.
    pub(super) fn ring(&self) {
        loop {
            let due = self.0.alarms.lock().pop_due(self.now_ns());
            match due {
                Some(Alarm::Wake(waker)) => waker.wake(),
                Some(Alarm::Arrival(end)) => self.0.net.lock().deliver(self, end),
                None => return,
            }
        }
    }
}

impl Sleep {
    /// Runs `work` until this sleep ends. It is boxed, so that a real server's futures do not grow.
    pub(in crate::base) async fn limit<F: Future>(
        mut self,
        mut work: Pin<Box<F>>,
    ) -> Option<F::Output> {
        std::future::poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => Pin::new(&mut self).poll(cx).map(|()| None),
        })
        .await
    }
}
