//! Busy polling: a worker that has read from a socket looks at its last few sockets for a moment, before it sleeps.
//!
//! A client that waits for each answer sends its next message within microseconds. Waking a thread for that takes the
//! kernel longer than all of the server's work, and about as much CPU time as the polling.
//!
//! Polling pays only while such a message usually comes in time, and while no other program wants the core. The
//! [`Budget`] stops it otherwise. Only the runtime of the server's program polls, and only on Unix.

use crate::base::host;
use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};

/// How long a worker polls. Twice that more than doubled the CPU time at 10,000 messages a second.
const POLL_FOR: Duration = Duration::from_micros(50);
/// How many sockets it looks at. The others wait until it stops.
const SOCKETS: usize = 4;
/// A poll that finds input earns one credit, up to the first number. One that finds none costs the second.
const CREDIT: (i32, i32) = (16, 2);
/// Without credit, workers go to sleep this many times before one polls again.
const SLEEPS_WITHOUT_CREDIT: u32 = 32;
/// A poll that takes this long has lost its core to another program.
const OVERRUN: Duration = Duration::from_micros(500);
/// Polling then pauses for this multiple of the poll's time, up to the maximum.
const PAUSE: (u32, Duration) = (100, Duration::from_secs(1));

thread_local! {
    /// `None` on a thread that never polls.
    static RECENT: RefCell<Option<Recent>> = const { RefCell::new(None) };
}

/// The sockets that a worker has read from last.
#[derive(Default)]
struct Recent {
    sockets: [Weak<TcpStream>; SOCKETS],
    /// The place of the next one.
    next: usize,
    /// Whether it has read since it last ran out of work.
    has_read: bool,
}

/// Notes that this thread has read from a socket.
#[inline]
pub(super) fn note_read(socket: &Arc<TcpStream>) {
    RECENT.with_borrow_mut(|recent| {
        let Some(Recent { sockets, next, has_read }) = recent else { return };
        *has_read = true;
        if !sockets.iter().any(|known| known.as_ptr() == Arc::as_ptr(socket)) {
            sockets[*next] = Arc::downgrade(socket);
            *next = (*next + 1) % SOCKETS;
        }
    });
}

/// Decides whether the next poll is worth its time.
#[derive(Debug, Default)]
struct Budget {
    credit: i32,
    sleeps: u32,
    paused_until: Option<Instant>,
}

impl Budget {
    fn admits(&mut self, now: Instant) -> bool {
        let has_credit = self.sleeps == 0;
        self.sleeps = self.sleeps.saturating_sub(1);
        has_credit && self.paused_until.is_none_or(|until| until <= now)
    }

    fn count(&mut self, has_found: bool, began: Instant, ended: Instant) {
        self.credit = CREDIT.0.min(self.credit + if has_found { 1 } else { -CREDIT.1 });
        if self.credit < 0 {
            (self.credit, self.sleeps) = (0, SLEEPS_WITHOUT_CREDIT);
        }
        if ended - began > OVERRUN {
            self.paused_until = Some(ended + PAUSE.1.min((ended - began) * PAUSE.0));
        }
    }
}

/// The polling of a runtime's workers.
#[derive(Debug, Default)]
pub struct Polling {
    is_on: AtomicBool,
    /// Held during a poll, so that only one worker polls.
    budget: parking_lot::Mutex<Budget>,
}

impl Polling {
    /// Turns polling on or off. It begins off.
    pub fn set(&self, is_on: bool) {
        self.is_on.store(is_on && cfg!(unix), Ordering::Relaxed);
    }

    /// Has the workers of a runtime poll.
    pub(in crate::base) fn install(self: Arc<Self>, runtime: &mut Builder) {
        runtime.on_thread_start(|| RECENT.set(Some(Recent::default())));
        runtime.on_thread_park(move || self.poll());
    }

    /// Returns when there is input or a new task, or when the time is up. The runtime then finds the input itself.
    fn poll(&self) {
        let sockets = RECENT.with_borrow_mut(|recent| {
            let recent = recent.as_mut().filter(|it| it.has_read)?;
            recent.has_read = false;
            Some(recent.sockets.each_ref().map(Weak::upgrade))
        });
        let Some(sockets) = sockets.filter(|_| self.is_on.load(Ordering::Relaxed)) else { return };
        let began = Instant::now();
        let Some(mut budget) = self.budget.try_lock() else { return };
        if !budget.admits(began) {
            return;
        }
        let runtime = Handle::current().metrics();
        let (has_found, ended) = loop {
            let has_found = host::has_input(sockets.iter().flatten().map(|socket| &**socket))
                || runtime.global_queue_depth() > 0;
            let now = Instant::now();
            if has_found || now - began >= POLL_FOR {
                break (has_found, now);
            }
            // The client may be waiting for this very core.
            std::thread::yield_now();
        };
        budget.count(has_found, began, ended);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 1,000 sleeps are preceded by a poll, if the polls have these outcomes in turn.
    fn polls(outcomes: &[bool]) -> usize {
        let (mut budget, now, mut count) = (Budget::default(), Instant::now(), 0);
        for _ in 0..1000 {
            if budget.admits(now) {
                budget.count(outcomes[count % outcomes.len()], now, now);
                count += 1;
            }
        }
        count
    }

    #[test]
    fn polling_goes_on_only_while_most_polls_find_input() {
        assert_eq!(polls(&[true]), 1000);
        assert_eq!(polls(&[true, true, true, false]), 1000);
        // A quick answer, and then a long wait for the next request.
        assert!(polls(&[true, false]) < 70);
        assert!(polls(&[false]) < 35);
    }

    #[test]
    fn a_poll_that_has_lost_its_core_pauses_polling() {
        let (mut budget, began) = (Budget::default(), Instant::now());
        let after = |ms| began + Duration::from_millis(ms);
        budget.count(true, began, after(3));
        assert!(!budget.admits(after(300)));
        assert!(budget.admits(after(303)));
        budget.count(true, after(303), after(5000));
        assert!(budget.admits(after(6000)));
    }
}
