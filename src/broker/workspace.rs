//! The buffers of a worker thread.

use super::batch::Batch;
use super::hub::Hub;
use crate::base::limits::READ_SCRATCH;
use std::cell::RefCell;
use std::sync::{Arc, Weak};

/// What a worker thread needs to read and deliver: an input buffer and, for each server that it
/// works for, a batch with its match cache, random generator and output buffers.
#[derive(Debug)]
pub struct Workspace {
    /// The input buffer.
    scratch: Vec<u8>,
    /// The batch of each server, the current one first. A server is identified by the address of
    /// its hub; the `Weak` keeps that address from being reused.
    batches: Vec<(Weak<Hub>, Box<Batch>)>,
}

thread_local! {
    static WORKSPACE: RefCell<Workspace> =
        const { RefCell::new(Workspace { scratch: Vec::new(), batches: Vec::new() }) };
}

impl Workspace {
    /// Lends the thread's input buffer and its batch for the server of `hub` to `work`.
    pub fn with<T>(hub: &Arc<Hub>, work: impl FnOnce(&mut [u8], &mut Batch) -> T) -> T {
        WORKSPACE.with_borrow_mut(|workspace| {
            let is_first = match workspace.batches.first() {
                Some((first, _)) => std::ptr::eq(first.as_ptr(), Arc::as_ptr(hub)),
                None => false,
            };
            if !is_first {
                workspace.turn_to(hub);
            }
            let lent = Lent(workspace);
            let Workspace { scratch, batches } = &mut *lent.0;
            let batch = &mut batches[0].1;
            batch.begin_turn();
            work(scratch, batch)
        })
    }

    /// Puts the batch of `hub` first and creates it if necessary. Removes the batches of servers
    /// that are gone.
    #[cold]
    fn turn_to(&mut self, hub: &Arc<Hub>) {
        if self.scratch.is_empty() {
            self.scratch = vec![0; READ_SCRATCH];
        }
        self.batches.retain(|(hub, _)| hub.strong_count() > 0);
        let held =
            self.batches.iter().position(|(held, _)| std::ptr::eq(held.as_ptr(), Arc::as_ptr(hub)));
        match held {
            Some(at) => self.batches.swap(0, at),
            None => {
                let batch = Box::new(Batch::new(hub));
                self.batches.insert(0, (Arc::downgrade(hub), batch));
            }
        }
    }
}

/// A workspace in use.
struct Lent<'a>(&'a mut Workspace);

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Another connection must not deliver what a panicked one left in its batch.
            self.0.batches.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Env;
    use crate::base::tasks::TaskScope;
    use crate::logging::Logger;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    #[test]
    fn a_turn_begins_with_room_in_the_batch() {
        let env = Env::simulated(7);
        let hub = Arc::new(Hub::new(env.clone(), Logger::none(&env), TaskScope::new()));
        Workspace::with(&hub, |_, batch| batch.overdue = true);
        assert!(!Workspace::with(&hub, |_, batch| batch.is_full()));
    }

    #[test]
    fn what_a_panic_left_behind_is_nobodys() {
        let env = Env::simulated(7);
        let log = Logger::none(&env);
        let hub = Arc::new(Hub::new(env, log, TaskScope::new()));
        let panicked = catch_unwind(AssertUnwindSafe(|| {
            Workspace::with(&hub, |_, batch| {
                batch.control.extend_from_slice(b"PONG\r\n");
                batch.in_msgs = 1;
                panic!("a connection's task");
            })
        }));
        assert!(panicked.is_err());
        let left = |batch: &Batch| batch.control.len() as u64 + batch.in_msgs;
        assert_eq!(Workspace::with(&hub, |_, batch| left(batch)), 0);
        Workspace::with(&hub, |_, batch| batch.in_msgs = 2);
        assert_eq!(Workspace::with(&hub, |_, batch| left(batch)), 2);
    }
}
