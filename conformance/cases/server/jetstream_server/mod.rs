//! The cases of `server/jetstream_test.go` and `server/reload_test.go` about JetStream as an operator
//! runs it.

mod encryption;
mod limits;
mod reload;
mod starting;
mod store_dir;

crate::collect! {
    encryption,
    limits,
    reload,
    starting,
    store_dir,
}
