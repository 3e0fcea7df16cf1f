//! The cases of `server/jetstream_batching_test.go`, by topic.

mod atomic;
mod checks;
mod fast;
mod kills;
mod origins;
mod settings;
mod sites;

crate::collect! {
    atomic,
    checks,
    fast,
    kills,
    origins,
    settings,
}
