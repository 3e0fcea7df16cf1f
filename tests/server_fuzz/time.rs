//! Lets virtual time pass. The runtime does that by itself when no task and no blocking work is
//! left. Blocking work may wait for a message or a timer, though, and some work never ends; then
//! the time is moved on from here.

use crate::meter;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, advance, sleep_until};

pub const MOMENT: Duration = Duration::from_millis(5);
/// The longest jump, which is well below the servers' timeouts.
const JUMP: Duration = Duration::from_millis(100);
/// CPU time after which busy servers get their next jump.
const SLICE: Duration = Duration::from_millis(30);

/// Waits until the servers are at rest and `time` has passed. Returns false if they are still
/// busy after this much CPU time.
pub async fn rest(time: Duration, cpu: Duration) -> bool {
    let (end, cpu_end) = (Instant::now() + time, meter::cpu() + cpu);
    let mut sleep = pin!(sleep_until(end));
    loop {
        tokio::select! {
            biased;
            () = &mut sleep => return true,
            all_asleep = meter::tick() => {
                if all_asleep {
                    advance(end.duration_since(Instant::now()).clamp(MOMENT, JUMP)).await;
                } else if meter::cpu() > cpu_end {
                    return false;
                }
            }
        }
    }
}

/// Lets `time` pass, whether the servers come to rest or not.
pub async fn pass(time: Duration) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        let next = end.duration_since(Instant::now()).min(JUMP);
        if !rest(next, SLICE).await {
            advance(next).await;
        }
    }
}

/// Lets time pass until `look` finds something, for at most `patience`.
pub async fn until<T>(patience: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let found = look();
        if found.is_some() || start.elapsed() > patience {
            return found;
        }
        pass((start.elapsed() / 4).clamp(MOMENT, JUMP)).await;
    }
}
