//! Picks the server that handles a request. Every server gets it, and decides for itself.

use super::ClusterApi;
use crate::broker::fence::Fence;
use crate::jetstream::api::consumers::read_creation;
use crate::jetstream::api::replay::letters_stream;
use crate::jetstream::api::{Call, Outcome, PREFIX, Place, Role};
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::group::ReplicaLifecycle;
use crate::jetstream::plan::assignment::RaftGroup;
use crate::jetstream::plan::consumer_config;
use crate::jetstream::plan::table::Table;
use crate::jetstream::stream::Stream;
use crate::model::Time;
use crate::model::api::ApiRequest;
use std::sync::Arc;

/// A group has no leader for a moment while that moves. A read waits this many tries for the next one.
/// A change waits only on a server that has handed over: elsewhere, the last leader may have carried it out.
pub(super) const TRANSFER_TRIES: u8 = 4;

impl ClusterApi {
    /// Why this server handles a request.
    ///
    /// # Errors
    /// The request's outcome, if it does not.
    pub(super) fn role(&self, call: &Call<'_>, place: Place) -> Result<Role, Outcome> {
        if let Some(error) = self.pending_deletion(call) {
            return Err(error.into());
        }
        let headers = &call.request.headers;
        match place {
            Place::Meta => self.meta_role(),
            Place::MetaOrOrigin => match self.origin(call).map(|name| call.account.stream(&name)) {
                None => self.meta_role(),
                Some(Ok(stream)) if stream.is_deleted_for(headers) => Err(Outcome::Silence),
                Some(Ok(stream)) if stream.leads() => Ok(Role::Origin),
                // A source waits long for its answer, so it must not get lost in an election.
                Some(Ok(stream)) if stream.group().is_some_and(|it| it.awaits_leader()) => {
                    Err(Outcome::Again)
                }
                Some(_) => Err(Outcome::Silence),
            },
            Place::Stream(at) => match self.check_stream_responder(call, &call.name(at)) {
                // Without a leader, a replica's view is better than no answer.
                Err(Outcome::Late(_)) if is_info(call) && is_here(call) => Ok(Role::Replica),
                checked => checked.map(|()| Role::Leader),
            },
            Place::Consumer(at) => {
                if call.account.stream(&call.name(at)).is_ok_and(|it| it.is_deleted_for(headers)) {
                    return Err(Outcome::Silence);
                }
                self.check_consumer_responder(call, &call.name(at), &call.name(at + 1))?;
                Ok(Role::Leader)
            }
            Place::Letters => match letters_stream(call) {
                Ok(stream) => {
                    self.check_stream_responder(call, &stream.name).map(|()| Role::Leader)
                }
                Err(_) => self.meta_role(),
            },
        }
    }

    /// Whether a request may have been sent while another server was the one to handle it.
    pub(super) fn is_fenced_off(&self, call: &Call<'_>, place: Place) -> bool {
        let refuses = |fence: &Fence| !fence.admits(call.request.sent_after);
        let stream = |name: &str| call.account.stream(name).ok();
        let of_stream = |name: &str| Some(refuses(&stream(name)?.replica()?.fence));
        let verdict = match place {
            // A mirror or source gives each of its consumers a new name.
            Place::MetaOrOrigin if self.origin(call).is_some() => None,
            Place::Meta | Place::MetaOrOrigin => Some(refuses(&self.meta.fence)),
            Place::Stream(at) => of_stream(&call.name(at)),
            Place::Consumer(at) => stream(&call.name(at))
                .and_then(|it| it.consumer(&call.name(at + 1)).ok()?.replica())
                .map(|replica| refuses(&replica.fence)),
            Place::Letters => letters_stream(call).ok().and_then(|it| of_stream(&it.name)),
        };
        verdict == Some(true)
    }

    /// Identifies the stream of a change that has to wait. Not during an election of the meta leader,
    /// since earlier requests may then have yet to replace the stream.
    pub(in crate::jetstream::api) fn awaited_stream(
        &self,
        call: &Call<'_>,
        place: Place,
    ) -> Option<Time> {
        let is_claimed = match place {
            Place::MetaOrOrigin if self.origin(call).is_some() => true,
            Place::Meta | Place::MetaOrOrigin => call.role == Role::MetaLeader,
            Place::Stream(_) | Place::Consumer(_) | Place::Letters => true,
        };
        self.stream_created(call).filter(|_| is_claimed)
    }

    /// Whether the stream that a change has waited for is deleted, so that its successor would get it.
    pub(in crate::jetstream::api) fn has_outlived_stream(&self, call: &Call<'_>) -> bool {
        call.request.stream_created.is_some_and(|at| self.stream_created(call) != Some(at))
    }

    fn stream_created(&self, call: &Call<'_>) -> Option<Time> {
        let (account, name) = named_stream(call)?;
        self.read_latest_table(|table| Some(table.get(account, name)?.stream.created))
    }

    /// On the meta leader, the refusal of a request about a stream whose deletion has begun.
    fn pending_deletion(&self, call: &Call<'_>) -> Option<ApiError> {
        let (account, name) = named_stream(call)?;
        let group = self.meta.read_proposed_table(|table| table.deleting(account, name).cloned());
        group.ok()?.map(|group| self.meta.planner().pending_deletion(&group))
    }

    /// Without a meta leader, every server responds "temporarily unavailable".
    fn meta_role(&self) -> Result<Role, Outcome> {
        match self.node.is_meta_leader() {
            true => Ok(Role::MetaLeader),
            false if self.node.is_leaderless() => Err(Outcome::Late(errors::CLUSTER_NOT_AVAIL)),
            false if self.node.meta_group().is_some_and(|group| group.awaits_leader()) => {
                Err(Outcome::Again)
            }
            false => Err(Outcome::Silence),
        }
    }

    /// The stream's name, if a request creates the ephemeral consumer of a mirror or source. That
    /// bypasses the meta group, and exists only on the server that led the stream when it began.
    pub(super) fn origin(&self, call: &Call<'_>) -> Option<String> {
        let mut decoded = call.new_consumer.borrow_mut();
        let decoded = decoded.get_or_insert_with(|| read_creation(call));
        let request = decoded.as_ref().ok().filter(|it| it.config.direct)?;
        let stream = self.read_latest_table(|table| {
            Some(table.get(&call.account.account.name, &request.stream_name)?.stream.config.clone())
        })?;
        // Only the meta leader knows all consumers that count towards a limit.
        let is_counted = consumer_config::is_counted(&request.config)
            && consumer_config::is_limited(&stream, &call.account.limits.load());
        (request.is_transient(stream.retention) && !is_counted).then(|| request.stream_name.clone())
    }

    /// Checks that this server is the one to respond for a stream.
    ///
    /// # Errors
    /// The request's outcome, if this server does not answer for the stream.
    fn check_stream_responder(&self, call: &Call<'_>, name: &str) -> Result<(), Outcome> {
        let account = &call.account.account.name;
        let find = |table: &Table| table.get(account, name).map(|one| one.stream.group.clone());
        let group = self.assigned_group(call, find)?;
        let local = call.account.stream(name);
        if let Some(error) =
            group.as_ref().zip(local.as_ref().ok()).and_then(|it| self.lost_copy(it))
        {
            return Err(error.into());
        }
        let missing = errors::STREAM_NOT_FOUND;
        self.check_responder(call, group, missing, errors::STREAM_OFFLINE, || match local {
            Ok(stream) => {
                Responder::of(stream.leads(), stream.replica().as_ref().map(|it| it.lifecycle()))
            }
            Err(error) if error == errors::STREAM_NOT_FOUND => Responder::NotOpen,
            // The stream is offline here; the handler reports why.
            Err(_) => Responder::Here,
        })
    }

    /// The error for a stream that finds no leader although all its servers are there, while only one of them
    /// is known to have got its messages.
    fn lost_copy(&self, (assigned, stream): (&RaftGroup, &Arc<Stream>)) -> Option<ApiError> {
        let [only] = &assigned.desired.as_ref()?.members[..] else { return None };
        stream.group().filter(|group| group.is_leaderless() && !self.node.is_leaderless())?;
        let peers = self.node.peers();
        assigned.peers.iter().all(|peer| !peers.all_offline([peer])).then_some(())?;
        Some(errors::stream_offline_reason(format_args!(
            "it has no leader amid a move or scaling of its only copy on {}; if that server has lost \
             it, delete the stream and restore it from a backup",
            peers.find(only)?.name
        )))
    }

    /// As [`ClusterApi::check_stream_responder`], for a consumer.
    fn check_consumer_responder(
        &self,
        call: &Call<'_>,
        stream: &str,
        name: &str,
    ) -> Result<(), Outcome> {
        let account = &call.account.account.name;
        let find =
            |table: &Table| table.consumer(account, stream, name).map(|one| one.group.clone());
        let group = self.assigned_group(call, find)?;
        let missing = match self.read_latest_table(|table| table.get(account, stream).is_some()) {
            true => errors::CONSUMER_NOT_FOUND,
            false => errors::STREAM_NOT_FOUND,
        };
        let local = call.account.stream(stream).and_then(|stream| stream.consumer(name));
        let unknown = [errors::CONSUMER_NOT_FOUND, errors::STREAM_NOT_FOUND];
        self.check_responder(call, group, missing, errors::CONSUMER_OFFLINE, || match local {
            Ok(consumer) => Responder::of(
                consumer.leads(),
                consumer.replica().as_ref().map(|it| it.lifecycle()),
            ),
            Err(error) if unknown.contains(&error) => Responder::NotOpen,
            Err(_) => Responder::Here,
        })
    }

    /// The group of the stream or consumer that `find` looks up.
    ///
    /// Clients ask for information to learn whether something exists, so they need an answer while
    /// another client creates it. Its future leader may not have the assignment yet. The meta leader
    /// therefore denies it until it is committed, and others wait for the entries that they have.
    ///
    /// # Errors
    /// [`Outcome::Again`], if entries that may assign it are about to be applied.
    fn assigned_group(
        &self,
        call: &Call<'_>,
        find: impl Fn(&Table) -> Option<RaftGroup>,
    ) -> Result<Option<RaftGroup>, Outcome> {
        let found = self.read_latest_table(&find);
        let Some(meta) = self.node.meta_group().filter(|_| is_info(call)) else { return Ok(found) };
        let leads = self.node.is_meta_leader();
        if leads && call.request.was_absent {
            return Ok(None);
        }
        let is_known = if leads {
            found.is_none() || find(&self.node.table()).is_some()
        } else {
            found.is_some()
        };
        if is_known {
            return Ok(found);
        }
        // The status comes first, so that the table has all that it counts as applied.
        let status = meta.status();
        let awaited = if leads { status.commit } else { status.last.1 };
        match find(&self.node.table()) {
            None if status.leader.is_some() && status.applied < awaited => Err(Outcome::Again),
            applied => Ok(applied),
        }
    }

    fn check_responder(
        &self,
        call: &Call<'_>,
        group: Option<RaftGroup>,
        missing: ApiError,
        offline: ApiError,
        who: impl FnOnce() -> Responder,
    ) -> Result<(), Outcome> {
        let (leads, leaderless) = (self.node.is_meta_leader(), self.node.is_leaderless());
        match group {
            None if leads => Err(missing.into()),
            None if leaderless => Err(Outcome::Late(errors::CLUSTER_NOT_AVAIL)),
            None if self.node.meta_group().is_some_and(|group| group.awaits_leader()) => {
                Err(Outcome::Again)
            }
            None => Err(Outcome::Silence),
            Some(group) if leads && self.node.is_without_server(&group) => {
                Err(Outcome::Late(offline))
            }
            Some(group) => match who() {
                Responder::Here => Ok(()),
                Responder::Soon => Err(Outcome::Again),
                Responder::Nobody if is_read(call) && call.request.tries < TRANSFER_TRIES => {
                    Err(Outcome::Again)
                }
                Responder::NotOpen if !leaderless && group.has(self.node.id) && is_info(call) => {
                    Err(Outcome::Again)
                }
                Responder::Elsewhere | Responder::NotOpen if !leaderless => Err(Outcome::Silence),
                Responder::Elsewhere | Responder::NotOpen | Responder::Nobody => {
                    Err(Outcome::Late(errors::CLUSTER_NOT_AVAIL))
                }
            },
        }
    }
}

/// The server that answers for a stream or consumer, as far as this one knows.
enum Responder {
    Here,
    Elsewhere,
    /// It does not run on this server, or not yet.
    NotOpen,
    /// A leader is being elected.
    Soon,
    /// No leader was elected in time, or the only replica has failed.
    Nobody,
}

impl Responder {
    /// For a stream or consumer that runs here. Its `replica` is `None` while it is being opened.
    fn of(leads: bool, replica: Option<&ReplicaLifecycle>) -> Self {
        if leads {
            // Takes no lock of the group, which a stalled write may hold.
            let is_deposed = replica.is_some_and(ReplicaLifecycle::is_deposed);
            return if is_deposed { Self::Soon } else { Self::Here };
        }
        let Some(replica) = replica else { return Self::Soon };
        match replica.group() {
            Some(_) if replica.has_failed() => Self::Elsewhere,
            None if replica.has_failed() => Self::Nobody,
            Some(group) if group.is_leaderless() => Self::Nobody,
            Some(group) if !group.awaits_leader() => Self::Elsewhere,
            _ => Self::Soon,
        }
    }
}

/// The account and the stream that a request is about.
pub(in crate::jetstream::api) fn named_stream<'a>(call: &Call<'a>) -> Option<(&'a str, &'a str)> {
    let (_, names) = ApiRequest::parse(call.request.subject.strip_prefix(PREFIX)?)?;
    Some((&call.account.account.name, str::from_utf8(names.stream).ok()?))
}

/// Whether the request is `STREAM.INFO` or `CONSUMER.INFO`, which do no harm if two servers answer.
pub(super) fn is_info(call: &Call<'_>) -> bool {
    call.name(1) == "INFO"
}

/// Whether the request is one of those, or `STREAM.MSG.GET`.
fn is_read(call: &Call<'_>) -> bool {
    is_info(call)
        || ApiRequest::MessageGet.names_in(&call.request.subject[PREFIX.len()..]).is_some()
}

/// Whether this server runs the stream that a `STREAM.INFO` request names.
fn is_here(call: &Call<'_>) -> bool {
    call.account.stream(&call.name(2)).is_ok()
}
