//! Data structures without I/O, clock or locks. Their owners lock them if necessary.

pub mod covers;
pub mod cron;
pub mod expiries;
pub mod generic_sublist;
pub mod overlap;
pub mod rate_counter;
pub mod ring;
pub mod seq_set;
pub mod state_file;
pub mod subject_tree;

use std::ops::ControlFlow;

/// Keeps the value of a break aside. A walk can then take its visitor as a trait object, and is
/// compiled once for all callers.
pub(crate) fn keep_break<B>(flow: ControlFlow<B>, kept: &mut ControlFlow<B>) -> ControlFlow<()> {
    *kept = flow;
    if kept.is_break() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

/// Whether a table or list should shrink. Limits count its elements, not the room that it once needed.
pub(crate) fn is_oversized(len: usize, capacity: usize) -> bool {
    capacity > 32 && len < capacity / 8
}
