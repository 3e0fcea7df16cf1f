//! `STREAM.RESTORE.<stream>`: a stream from an archive that comes in chunks.
//!
//! Each chunk is answered once it has been read, which paces the client. The empty last chunk gets
//! the response of a stream creation.

use super::snapshot::Listening;
use super::{Answer, Call, envelope};
use crate::base::json;
use crate::base::limits::TRANSFER_BYTES_MAX;
use crate::base::lock::{Condvar, Mutex, Rank};
use crate::base::tasks::OwnThread;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Endpoint, Post, Posts, Service, service};
use crate::jetstream::account::JsAccount;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::{self, Asker, RestoreComplete, RestoreCreate};
use crate::jetstream::stream::Stream;
use crate::jetstream::stream::restore::Failure;
use crate::jetstream::transfers::{Kind, Permit};
use crate::model::{StorageType, StreamConfig, StreamState, Time};
use crate::store::file::restore::RestoreError;
use crate::store::s2_stream::ChunkReader;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The timeout for the next chunk.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiStreamRestoreRequest")]
struct RestoreRequest {
    config: StreamConfig,
    /// Clients send a state, but the archive's own is used.
    #[serde(rename = "state")]
    _state: StreamState,
}

#[derive(Serialize)]
struct Begun<'a> {
    deliver_subject: &'a str,
}

/// The configuration of the stream that a request wants restored.
///
/// # Errors
/// If the body is invalid, or names a different stream than the subject.
pub(in crate::jetstream) fn requested(call: &Call<'_>) -> Result<StreamConfig, ApiError> {
    let mut request: RestoreRequest = call.required_body()?;
    let name = call.name(2);
    if request.config.name.is_empty() {
        request.config.name.clone_from(&name);
    }
    match request.config.name == name {
        true => Ok(request.config),
        false => Err(errors::STREAM_MISMATCH),
    }
}

/// `STREAM.RESTORE.<stream>`: responds with the subject to send the chunks to.
pub(super) fn restore(call: &Call<'_>) -> Answer {
    let account = call.account;
    let config = account.check_restore(requested(call)?).map_err(|error| {
        // Clients know this as a failure of the restore, which is when upstream finds it.
        if error == errors::STREAM_SUBJECT_OVERLAP { errors::stream_restore(error) } else { error }
    })?;
    let created = Time::from_unix_ns(account.ctx.now_ns());
    let (answer, restore, thread) = begin(account, config, created, Some(call.client()))?;
    call.afterwards(thread, move || restore.run(drop));
    Ok(answer)
}

/// Subscribes for an archive's chunks. Returns the response naming that subject, the restore, and
/// the thread to run it on.
///
/// # Errors
/// If too many transfers are under way.
pub(in crate::jetstream) fn begin(
    account: &Arc<JsAccount>,
    config: StreamConfig,
    created: Time,
    client: Option<Asker>,
) -> Result<(Vec<u8>, Restore, OwnThread), ApiError> {
    let kind = Kind::Restore(Arc::new(config.clone()));
    let (permit, thread) = account.begin_transfer(kind).map_err(errors::stream_restore)?;
    let (ctx, name) = (&account.ctx, config.name.clone());
    let inbox = Arc::new(Inbox {
        state: Mutex::new(Rank::Leaf, State::default()),
        more: Condvar::default(),
        unread: account.transfers.unread.clone(),
    });
    let weak: Weak<dyn Service> = Arc::<Inbox>::downgrade(&inbox) as _;
    let endpoint = service::endpoint(&ctx.hub, weak);
    let id = events::unique_id(&mut ctx.hub.rng());
    let deliver_subject = format!("$JS.SNAPSHOT.RESTORE.{name}.{id}");
    let listening = Listening::new(account, &endpoint, &deliver_subject);
    let whose = &account.account.name;
    ctx.hub.log.info(format_args!("Starting restore for stream '{whose} > {name}'"));
    events::tell(account, &RestoreCreate { stream: &name, client: &client });
    let restore = Restore {
        account: account.clone(),
        config,
        created,
        client,
        inbox,
        permit: Some(permit),
        _endpoint: endpoint,
        _listening: listening,
    };
    Ok((json::compact(&Begun { deliver_subject: &deliver_subject }), restore, thread))
}

/// Maps a restore failure to its API error.
fn refusal(failure: &Failure, storage: StorageType) -> ApiError {
    match (failure, storage) {
        (Failure::Restore(RestoreError::StreamTooLarge), StorageType::File) => {
            errors::STORAGE_RESOURCES_EXCEEDED
        }
        (Failure::Restore(RestoreError::StreamTooLarge), StorageType::Memory) => {
            errors::MEMORY_RESOURCES_EXCEEDED
        }
        (Failure::Taken(error), _) => error.clone(),
        _ => errors::stream_restore(failure),
    }
}

/// Chunks received but not yet read.
#[derive(Debug)]
struct Inbox {
    state: Mutex<State>,
    more: Condvar,
    /// The bytes in the inboxes of all the account's restores.
    unread: Arc<AtomicU64>,
}

/// A chunk and its reply subject.
type Chunk = (Vec<u8>, Vec<u8>);

fn size(chunk: &Chunk) -> u64 {
    (size_of::<Chunk>() + chunk.0.len() + chunk.1.len()) as u64
}

impl Drop for Inbox {
    fn drop(&mut self) {
        let left = self.state.get_mut().chunks.iter().map(size).sum();
        self.unread.fetch_sub(left, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
struct State {
    chunks: VecDeque<Chunk>,
    /// A chunk without a reply subject came, or too many at once.
    broken: Option<&'static str>,
}

impl Service for Inbox {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        let mut state = self.state.lock();
        for arrival in arrivals {
            if arrival.reply.is_empty() {
                state.broken = Some("requires reply subject for each chunk");
            } else if self.unread.load(Ordering::Relaxed) > TRANSFER_BYTES_MAX {
                state.broken = Some("got more chunks than it reads");
            } else if state.broken.is_none() {
                let chunk = (arrival.payload.to_vec(), arrival.reply.to_vec());
                self.unread.fetch_add(size(&chunk), Ordering::Relaxed);
                state.chunks.push_back(chunk);
            }
        }
        drop(state);
        self.more.notify_all();
    }
}

/// A stream that is being restored.
pub(in crate::jetstream) struct Restore {
    account: Arc<JsAccount>,
    config: StreamConfig,
    created: Time,
    client: Option<Asker>,
    inbox: Arc<Inbox>,
    permit: Option<Permit>,
    _endpoint: Arc<Endpoint>,
    _listening: Listening,
}

impl Restore {
    /// Restores the stream from the chunks and responds to the last one. Before that response,
    /// `conclude` gets the stream, or `None` after a failure. Blocks.
    pub fn run(mut self, conclude: impl FnOnce(Option<Arc<Stream>>)) {
        let permit = self.permit.take();
        let (account, stream, client) = (&self.account, &*self.config.name, &self.client);
        let ctx = &account.ctx;
        let clock = ctx.hub.env.clock();
        let (start, begun) = (Time::from_unix_ns(ctx.now_ns()), clock.now());
        let name = format!("{} > {stream}", account.account.name);
        // `last` is the final chunk's reply subject, once it has arrived.
        let (mut last, mut unread, mut bytes) = (None, Vec::new(), 0);
        let mut next = || -> io::Result<Option<Vec<u8>>> {
            // Ack the previous chunk: the reader has consumed it.
            let read = std::mem::take(&mut unread);
            if !read.is_empty() {
                self.reply(&read, b"");
            }
            if last.is_some() {
                return Ok(None);
            }
            let (chunk, reply) = self.next(&name)?;
            bytes += chunk.len() as u64;
            if chunk.is_empty() {
                last = Some(reply);
                return Ok(None);
            }
            unread = reply;
            Ok(Some(chunk))
        };
        let input = ChunkReader::new(&mut next);
        let restored = account.restore_stream(&self.config, self.created, input);
        // Accept the chunks after the archive's end, so that the client can finish.
        while let Ok(Some(_)) = next() {}
        let end = Time::from_unix_ns(ctx.now_ns());
        events::tell(account, &RestoreComplete { stream, start, end, bytes, client });
        let took = crate::base::text::go_duration(clock.now().since(begun));
        let answer = match &restored {
            Ok(stream) => {
                ctx.hub.log.info(format_args!(
                    "Completed restore of {bytes} bytes for stream '{name}' in {took}"
                ));
                Ok(json::compact(&stream.info()))
            }
            Err(e) => {
                ctx.hub.log.warn(format_args!(
                    "Restore failed for {bytes} bytes for stream '{name}' in {took}: {e}"
                ));
                Err(refusal(e, self.config.storage))
            }
        };
        conclude(restored.ok());
        // The client may ask for its next stream as soon as it has the response.
        drop(permit);
        if let Some(reply) = last {
            self.reply(&reply, &envelope("stream_create", answer));
        }
    }

    /// The next chunk and its reply subject. Blocks.
    fn next(&self, name: &str) -> io::Result<Chunk> {
        let clock = self.account.ctx.hub.env.clock();
        let begun = clock.now();
        let mut state = self.inbox.state.lock();
        loop {
            if let Some(reason) = state.broken {
                return Err(io::Error::other(format!("restore for stream '{name}' {reason}")));
            }
            // A client that keeps sending must not keep JetStream from stopping.
            if self.account.ctx.tasks.is_cancelled() {
                return Err(io::Error::other("JetStream is stopping"));
            }
            if let Some(chunk) = state.chunks.pop_front() {
                self.inbox.unread.fetch_sub(size(&chunk), Ordering::Relaxed);
                return Ok(chunk);
            }
            let Some(left) = PATIENCE.checked_sub(clock.now().since(begun)) else {
                let text = format!("restore for stream '{name}' is stalled");
                return Err(io::Error::new(ErrorKind::TimedOut, text));
            };
            self.inbox.more.wait_for(&mut state, left);
        }
    }

    fn reply(&self, to: &[u8], payload: &[u8]) {
        let account = &self.account.account;
        service::publish(&self.account.ctx.hub, self.account.endpoint(), |posts| {
            posts.post(&Post { account, to, subject: to, reply: b"", headers: b"", payload });
        });
    }
}
