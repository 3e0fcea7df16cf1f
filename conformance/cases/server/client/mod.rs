//! The cases of `server/client_test.go`, by topic. What it says of the header block alone is in
//! `headers.rs` next door.

mod buffers;
mod closing;
mod delivery;
mod exactness;
mod hello;
mod in_process;
mod internals;
mod long_lines;
mod message_headers;
mod model;
mod monitored;
mod naming;
mod permissions;
mod restrictions;
mod second_connect;
pub(crate) mod slow;
mod tls;
mod trace;
mod unsubscribe;
mod user_info;

crate::collect! {
    buffers,
    closing,
    delivery,
    exactness,
    hello,
    in_process,
    internals,
    long_lines,
    message_headers,
    model,
    monitored,
    naming,
    permissions,
    restrictions,
    second_connect,
    slow,
    tls,
    trace,
    unsubscribe,
    user_info,
}
