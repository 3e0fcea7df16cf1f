//! The cases of `server/norace_*_test.go` that need a cluster, at a size that takes seconds.

mod assets;
mod interest;
pub(super) mod load;
mod mirrors;
mod restarts;
mod without_cases;

crate::collect! {
    assets,
    interest,
    mirrors,
    restarts,
    without_cases,
}
