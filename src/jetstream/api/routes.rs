//! The subjects of the API, each with its handler and the server of a cluster that runs it.

use super::{
    CREATE, Call, MSG_GET, account, consumers, leaders, linearizable, lists, messages, peers,
    replay, restore, snapshot, streams,
};
use crate::jetstream::common::response::{Answer, RESET};
use crate::wire::subject;
use Place::{Consumer, Letters, Meta, MetaOrOrigin, Stream};
use smallvec::SmallVec;

/// Answers a request, on a single server and in a cluster.
type Handler = fn(&Call<'_>) -> Answer;

/// The server of a cluster that handles a request.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    /// The leader of the meta group.
    Meta,
    /// The same, or the stream's leader for the ephemeral consumer of a mirror or source.
    MetaOrOrigin,
    /// The leader of the stream that this token of the subject names.
    Stream(usize),
    /// The leader of the consumer that this token and the next one name.
    Consumer(usize),
    /// The leader of the stream that stores the consumer's dead letters.
    Letters,
}

/// How the requests to a subject are handled.
pub struct Route {
    /// The subject, after `$JS.API.`.
    subject: &'static [u8],
    /// The response type, without the common prefix and suffix.
    pub kind: &'static str,
    pub handler: Handler,
    pub place: Place,
    /// A single server refuses the request before any other check.
    pub needs_cluster: bool,
}

const fn route(
    subject: &'static [u8],
    kind: &'static str,
    handler: Handler,
    place: Place,
) -> Route {
    Route { subject, kind, handler, place, needs_cluster: false }
}

const fn clustered(
    subject: &'static [u8],
    kind: &'static str,
    handler: Handler,
    place: Place,
) -> Route {
    Route { subject, kind, handler, place, needs_cluster: true }
}

/// All requests that are queued.
const ROUTES: &[Route] = &[
    route(b"INFO", "account_info", account::info, Meta),
    route(b"STREAM.CREATE.*", CREATE, streams::create, Meta),
    route(b"STREAM.UPDATE.*", "stream_update", streams::update, Meta),
    route(b"STREAM.NAMES", "stream_names", lists::stream_names, Meta),
    route(b"STREAM.LIST", "stream_list", lists::stream_list, Meta),
    route(b"STREAM.INFO.*", "stream_info", lists::stream_info, Stream(2)),
    route(b"STREAM.SNAPSHOT.*", "stream_snapshot", snapshot::snapshot, Stream(2)),
    route(b"STREAM.RESTORE.*", "stream_restore", restore::restore, Meta),
    route(b"STREAM.PURGE.*", "stream_purge", messages::purge, Stream(2)),
    route(b"STREAM.MSG.GET.*", MSG_GET, linearizable::get, Stream(3)),
    route(b"STREAM.MSG.DELETE.*", "stream_msg_delete", messages::delete, Stream(3)),
    route(b"STREAM.DELETE.*", "stream_delete", streams::delete, Meta),
    route(b"CONSUMER.CREATE.*", "consumer_create", consumers::create, MetaOrOrigin),
    route(b"CONSUMER.CREATE.*.>", "consumer_create", consumers::create, MetaOrOrigin),
    route(b"CONSUMER.DURABLE.CREATE.*.*", "consumer_create", consumers::create, MetaOrOrigin),
    route(b"CONSUMER.INFO.*.*", "consumer_info", consumers::info, Consumer(2)),
    route(b"CONSUMER.DELETE.*.*", "consumer_delete", consumers::delete, Meta),
    route(b"CONSUMER.PAUSE.*.*", "consumer_pause", consumers::pause, Meta),
    route(b"CONSUMER.RESET.*.*", RESET, consumers::reset, Consumer(2)),
    route(b"CONSUMER.UNPIN.*.*", "consumer_unpin", consumers::unpin, Consumer(2)),
    route(b"CONSUMER.REPLAY.*.*", replay::REPLAY, replay::replay, Letters),
    route(b"CONSUMER.NAMES.*", "consumer_names", lists::consumer_names, Meta),
    route(b"CONSUMER.LIST.*", "consumer_list", lists::consumer_list, Meta),
    clustered(
        b"STREAM.LEADER.STEPDOWN.*",
        "stream_leader_stepdown",
        leaders::stream_step_down,
        Stream(3),
    ),
    clustered(
        b"CONSUMER.LEADER.STEPDOWN.*.*",
        "consumer_leader_stepdown",
        leaders::consumer_step_down,
        Consumer(3),
    ),
    clustered(b"STREAM.PEER.REMOVE.*", "stream_remove_peer", peers::replace_stream_peer, Meta),
    clustered(b"STREAM.PEER.EVACUATE.*", "stream_evacuate_peer", peers::replace_stream_peer, Meta),
    clustered(b"STREAM.CANCEL_MOVE.*", "stream_cancel_move", streams::cancel_move, Meta),
    clustered(
        b"CONSUMER.PEER.REMOVE.*.*",
        "consumer_remove_peer",
        peers::replace_consumer_peer,
        Meta,
    ),
    clustered(
        b"CONSUMER.PEER.EVACUATE.*.*",
        "consumer_evacuate_peer",
        peers::replace_consumer_peer,
        Meta,
    ),
];

impl Route {
    /// The route of a subject, given without `$JS.API.`.
    pub fn of(subject: &[u8]) -> Option<&'static Self> {
        ROUTES.iter().find(|route| subject::matches(subject, route.subject))
    }
}

/// The line of the requests that create, change or delete a stream. They keep their order across
/// streams, since each depends on the subjects and reservations of the others.
pub const RESHAPING: &[u8] = b"all streams";

/// What a request is about.
#[derive(Clone, Copy, Debug)]
pub struct Topic<'a> {
    /// Requests of one line are answered one after the other, so a long one holds up no other line.
    pub line: &'a [u8],
    /// Whether it creates, changes or deletes a stream.
    pub reshapes: bool,
}

impl<'a> Topic<'a> {
    /// The keys of the request in its queue.
    pub fn keys(self) -> SmallVec<[&'a [u8]; 2]> {
        // No stream's name has a space, but the queue must not depend on that being checked.
        let shared = (self.reshapes && self.line != RESHAPING).then_some(RESHAPING);
        [self.line].into_iter().chain(shared).collect()
    }
}

/// A request's line is the stream that its route's first wildcard stands for. Each request
/// about the whole account has a line of its own. So has a stream's list of consumers, which may wait
/// seconds for other servers. All replays share one, so that they leave workers for other requests.
pub fn topic(subject: &[u8]) -> Topic<'_> {
    let route = Route::of(subject);
    let pattern = route.map_or(&b""[..], |route| route.subject);
    let mut tokens = subject::tokens(pattern).zip(subject::tokens(subject));
    let line = match tokens.find(|(token, _)| *token == b"*") {
        _ if route.is_some_and(|route| route.kind == "consumer_list") => subject,
        _ if route.is_some_and(|route| route.kind == replay::REPLAY) => pattern,
        Some((_, stream)) => stream,
        None => pattern,
    };
    let kinds = [CREATE, "stream_update", "stream_restore", "stream_delete"];
    Topic { line, reshapes: route.is_some_and(|route| kinds.contains(&route.kind)) }
}
