//! The publish and subscribe engine: accounts, subscriptions, matching, delivery and output.
//!
//! The broker knows accounts and endpoints, but no protocol beyond delivery; `conn` and `jetstream`
//! drive it. ARCHITECTURE.md draws a message's way through it ("From a publisher to its
//! subscribers").
//!
//! **Output.**
//!
//! - A batch is delivered at the end of a read, and earlier after `INPUT_PER_FLUSH` bytes or when
//!   very many deliveries are due. Its output then still fits into the processor's cache.
//! - The sizes and payload of a `PUB` are also the end of its `MSG`, so a delivery is formatted by
//!   three copies. Tails of `BORROW_THRESHOLD` bytes or more are written directly from the input.
//! - TLS and `websocket` are layers in `outbound`, and a plain connection pays one branch for them.
//!   `compression` lies above TLS and below WebSocket. Pongs of WebSocket leave with the next
//!   output or at once, and the closing frame comes last. Buffers and the compressor of WebSocket
//!   belong to the thread, so an idle connection has none.
//! - A subscriber that reads too slowly has up to `max_pending` bytes queued. Above three quarters
//!   of that, its publishers wait briefly after a read; above the limit, it is closed. Nobody else
//!   waits.
//!
//! **Order.**
//!
//! - `PONG`, `+OK` and `-ERR` take their place among the deliveries to the publisher, so a
//!   connection sees everything in the order in which it caused it. The publisher's own output is
//!   written last: a client that has its `PONG` knows that others have its messages.
//! - New subscriptions take effect before their connection's next message, and before any answer to
//!   it. `rounds` has the rule for an `UNSUB`.
//! - The batch counts and checks the member of a queue group when it picks it, so that it can pick
//!   another. A request that may have no responders is delivered alone, to detect that case.
//!
//! **The disk.** `batch::disk` decides which readers use the disk themselves, after they have
//! written to the other subscribers. The rest leave copies in `parked`. The reader of another
//! server then waits for its task until that is overdue, so a busy disk slows the sender down.

pub mod account;
mod account_limits;
pub mod acknowledger;
mod awaited_inboxes;
pub mod batch;
pub mod bucket;
pub mod cache;
mod chunks;
pub mod compression;
mod delivery;
pub mod endpoint;
mod family;
pub mod fence;
mod format;
pub mod hash;
pub mod hub;
pub mod interest;
pub mod kind;
pub mod leaf_payload;
pub mod links;
mod listeners;
pub(crate) mod matched;
pub mod no_responders;
pub mod outbound;
mod parked;
pub mod posts;
pub(crate) mod publish_pause;
mod requester;
pub mod return_path;
pub mod rounds;
pub mod routed;
mod scoped;
pub mod service;
mod slow_link;
pub mod sub;
pub mod sublist;
pub mod trace;
mod untaken;
pub(crate) mod user_path;
pub mod websocket;
pub mod workspace;

pub use account::{Account, Assets, Keeper};
pub use account_limits::{AccountLimits, Connections};
pub use acknowledger::Acknowledger;
pub use batch::{Batch, Publication};
pub(crate) use endpoint::AwaitsDisk;
pub use endpoint::{CloseReason, Endpoint};
pub use hub::Hub;
pub use kind::Kind;
pub use matched::Matched;
pub use outbound::Outbound;
pub use posts::{Post, Posts, Work};
pub(crate) use requester::{Replies, Requester};
pub(crate) use scoped::ScopedSubscription;
pub use service::{Arrival, Hears, Line, Sender, Service};
pub use slow_link::SlowLink;
pub use sub::Subscription;
pub use sublist::Sublist;
pub use trace::Trace;
pub use workspace::Workspace;
