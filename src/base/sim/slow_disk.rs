//! Shows a process its slow or stalled disk, as the watching thread of `base::disk` does on a real
//! machine.

use super::{Process, nanos};
use crate::base::disk::{DiskWatch, OVERDUE, STALLED_AFTER};
use std::collections::VecDeque;
use std::ops::Range;

/// The times of the world, in nanoseconds, at which a process sees its disk as slow or stalled.
#[derive(Default)]
pub(super) struct SlowDisk {
    watch: Option<DiskWatch>,
    /// In each of these, a task's wait for the disk is overdue.
    overdue: VecDeque<Range<u64>>,
    stalled: Range<u64>,
}

impl Process {
    /// Keeps `watch` informed from now on.
    pub(in crate::base) fn watch_disk(&self, watch: &DiskWatch) {
        self.slow_disk().watch = Some(watch.clone());
    }

    /// Notes that a task, which is no blocking job, waits for the disk until this time.
    pub(super) fn note_disk_wait(&self, until_ns: u64) {
        let overdue = self.world().now_ns() + nanos(OVERDUE)..until_ns;
        if !overdue.is_empty() {
            self.world().count("overdue at the disk");
            self.slow_disk().overdue.push_back(overdue);
        }
    }

    /// Notes that a write waits until a stall ends at this time.
    pub(super) fn note_stalled_write(&self, until_ns: u64) {
        let stalled = &mut self.slow_disk().stalled;
        if stalled.end != until_ns {
            *stalled = self.world().now_ns() + nanos(STALLED_AFTER)..until_ns;
        }
    }

    /// Brings the watch up to date, before a task of this process runs.
    pub(super) fn show_disk(&self) {
        let (now, disk) = (self.world().now_ns(), &mut *self.slow_disk());
        let Some(watch) = &disk.watch else { return };
        while disk.overdue.pop_front_if(|wait| wait.end <= now).is_some() {}
        let is_overdue = disk.overdue.front().is_some_and(|wait| wait.contains(&now));
        // A quick disk is slow, too, while most workers are in a file call.
        let is_busy = !is_overdue && self.world().buggify("workers at the disk");
        watch.simulate(is_overdue, is_busy, disk.stalled.contains(&now));
    }
}
