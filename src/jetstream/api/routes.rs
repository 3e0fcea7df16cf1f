//! The requests of the API, each with its handler and the server of a cluster that runs it.

use super::{
    CREATE, Call, MSG_GET, account, consumers, leaders, lists, messages, peers, replay, restore,
    snapshot, streams,
};
use crate::jetstream::common::response::{Answer, RESET};
use crate::model::api::ApiRequest;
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
#[derive(Clone, Copy)]
pub struct Route {
    /// The response type, without the common prefix and suffix.
    pub kind: &'static str,
    pub handler: Handler,
    pub place: Place,
    /// A single server refuses the request before any other check.
    pub needs_cluster: bool,
}

fn route(kind: &'static str, handler: Handler, place: Place) -> Route {
    Route { kind, handler, place, needs_cluster: false }
}

fn clustered(kind: &'static str, handler: Handler, place: Place) -> Route {
    Route { kind, handler, place, needs_cluster: true }
}

impl Route {
    /// The route of a subject, given without `$JS.API.`; `None` if it is no request that is queued.
    pub fn of(subject: &[u8]) -> Option<Self> {
        use ApiRequest as R;
        Some(match ApiRequest::parse(subject)?.0 {
            R::AccountInfo => route("account_info", account::info, Meta),
            R::StreamCreate => route(CREATE, streams::create, Meta),
            R::StreamUpdate => route("stream_update", streams::update, Meta),
            R::StreamNames => route("stream_names", lists::stream_names, Meta),
            R::StreamList => route("stream_list", lists::stream_list, Meta),
            R::StreamInfo => route("stream_info", lists::stream_info, Stream(2)),
            R::StreamSnapshot => route("stream_snapshot", snapshot::snapshot, Stream(2)),
            R::StreamRestore => route("stream_restore", restore::restore, Meta),
            R::StreamPurge => route("stream_purge", messages::purge, Stream(2)),
            R::MessageGet => route(MSG_GET, messages::get, Stream(3)),
            R::MessageDelete => route("stream_msg_delete", messages::delete, Stream(3)),
            R::StreamDelete => route("stream_delete", streams::delete, Meta),
            R::ConsumerCreate | R::DurableCreate => {
                route("consumer_create", consumers::create, MetaOrOrigin)
            }
            R::ConsumerInfo => route("consumer_info", consumers::info, Consumer(2)),
            R::ConsumerDelete => route("consumer_delete", consumers::delete, Meta),
            R::ConsumerPause => route("consumer_pause", consumers::pause, Meta),
            R::ConsumerReset => route(RESET, consumers::reset, Consumer(2)),
            R::ConsumerUnpin => route("consumer_unpin", consumers::unpin, Consumer(2)),
            R::ConsumerReplay => route(replay::REPLAY, replay::replay, Letters),
            R::ConsumerNames => route("consumer_names", lists::consumer_names, Meta),
            R::ConsumerList => route("consumer_list", lists::consumer_list, Meta),
            R::StreamStepDown => {
                clustered("stream_leader_stepdown", leaders::stream_step_down, Stream(3))
            }
            R::ConsumerStepDown => {
                clustered("consumer_leader_stepdown", leaders::consumer_step_down, Consumer(3))
            }
            R::StreamPeerRemove => {
                clustered("stream_remove_peer", peers::replace_stream_peer, Meta)
            }
            R::StreamPeerEvacuate => {
                clustered("stream_evacuate_peer", peers::replace_stream_peer, Meta)
            }
            R::StreamCancelMove => clustered("stream_cancel_move", streams::cancel_move, Meta),
            R::ConsumerPeerRemove => {
                clustered("consumer_remove_peer", peers::replace_consumer_peer, Meta)
            }
            R::ConsumerPeerEvacuate => {
                clustered("consumer_evacuate_peer", peers::replace_consumer_peer, Meta)
            }
            R::Pull | R::DirectGet => return None,
        })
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

/// A request's line is the stream that it names. Each request
/// about the whole account has a line of its own. So has a stream's list of consumers, which may wait
/// seconds for other servers. All replays share one, so that they leave workers for other requests.
pub fn topic(subject: &[u8]) -> Topic<'_> {
    use ApiRequest::{
        ConsumerList, ConsumerReplay, StreamCreate, StreamDelete, StreamRestore, StreamUpdate,
    };
    let Some((request, names)) = ApiRequest::parse(subject) else {
        return Topic { line: b"", reshapes: false };
    };
    let line = if request == ConsumerList {
        subject
    } else if request == ConsumerReplay || names.stream.is_empty() {
        request.words().as_bytes()
    } else {
        names.stream
    };
    Topic {
        line,
        reshapes: matches!(request, StreamCreate | StreamUpdate | StreamRestore | StreamDelete),
    }
}
