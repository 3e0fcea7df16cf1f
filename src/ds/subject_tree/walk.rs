//! Walks the branches of a tree that a filter accepts.

use super::node::{Inner, Node};
use crate::base::long_step;
use smallvec::SmallVec;
use std::ops::{ControlFlow, Range};

/// Decides from fragments of subjects which ones to visit.
pub(super) trait Filter {
    /// What the filter knows about the path so far.
    type State: Copy;

    /// The state for the empty path.
    fn start(&self) -> Self::State;

    /// The state for `path`, whose first `from` bytes led to `state`; `None` prunes the branch.
    fn advance(&mut self, state: Self::State, path: &[u8], from: usize) -> Option<Self::State>;

    /// The bytes that may follow.
    fn next(&self, state: Self::State) -> Next;

    /// Whether to visit the subject `path`, which led to `state`.
    fn accepts(&self, state: Self::State, path: &[u8]) -> bool;
}

/// The bytes that may follow a path.
pub(super) enum Next {
    Any,
    Only(u8),
    Nothing,
}

/// A branching point whose children the walk is visiting.
struct Frame<'t, T, S> {
    inner: &'t Inner<T>,
    children: Range<usize>,
    path_len: usize,
    state: S,
}

/// Calls `f` for the subjects at and below `root` that `filter` accepts, in lexicographic order,
/// until `f` breaks.
pub(super) fn walk<'t, T, F: Filter>(
    root: &'t Node<T>,
    filter: &mut F,
    f: &mut dyn FnMut(&[u8], &T) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let mut path: SmallVec<[u8; 256]> = SmallVec::new();
    let mut stack: SmallVec<[Frame<'t, T, F::State>; 12]> = SmallVec::new();
    let mut next = Some((root, filter.start()));
    loop {
        let Some((node, state)) = next.take() else {
            let Some(frame) = stack.last_mut() else { return ControlFlow::Continue(()) };
            path.truncate(frame.path_len);
            match frame.children.next() {
                Some(at) => next = Some((&frame.inner.children[at], frame.state)),
                None => drop(stack.pop()),
            }
            continue;
        };
        long_step::count(1);
        let from = path.len();
        path.extend_from_slice(node.path());
        let Some(state) = filter.advance(state, &path, from) else { continue };
        let value = match node {
            Node::Leaf { value, .. } => Some(value),
            Node::Inner(inner) => {
                let children = match filter.next(state) {
                    Next::Any => 0..inner.children.len(),
                    Next::Only(key) => inner.find(key).map_or(0..0, |at| at..at + 1),
                    Next::Nothing => 0..0,
                };
                stack.push(Frame { inner, children, path_len: path.len(), state });
                inner.end.as_deref()
            }
        };
        if let Some(value) = value
            && filter.accepts(state, &path)
        {
            f(&path, value)?;
        }
    }
}
