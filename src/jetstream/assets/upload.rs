//! Receives the archive of a restore, in chunks.
//!
//! Each chunk is answered once it has been read, which paces the client. The empty last chunk gets
//! the response of a stream creation.

use super::restore::{Failure, Unassigned, restore_stream};
use crate::base::json;
use crate::base::limits::TRANSFER_BYTES_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::pipe::Input;
use crate::base::tasks::OwnThread;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Endpoint, Post, Posts, ScopedSubscription, Service, service};
use crate::jetstream::common::response::{Answer, envelope};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::{self, AdvisoryClient, RestoreComplete, RestoreCreate};
use crate::jetstream::stream::transfers::{Kind, Permit};
use crate::jetstream::stream::{JsAccount, Stream};
use crate::model::{StorageType, StreamConfig, Time};
use crate::store::file::restore::RestoreError;
use crate::store::file::spelling;
use crate::store::s2_stream::ChunkReader;
use serde::Serialize;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// The timeout for the next chunk.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize)]
struct StartResponse<'a> {
    deliver_subject: &'a str,
}

/// Subscribes for an archive's chunks. Returns the response naming that subject, and the restore.
///
/// # Errors
/// If too many transfers are under way, or the name cannot have the folder that each restore needs.
pub(in crate::jetstream) fn begin(
    account: &Arc<JsAccount>,
    config: StreamConfig,
    created: Time,
    client: Option<AdvisoryClient>,
) -> Result<(Vec<u8>, Restore), ApiError> {
    spelling::check(account.ctx.hub.env.fs(), "stream", &config.name)
        .map_err(errors::stream_restore)?;
    let kind = Kind::Restore(Arc::new(config.clone()));
    let (permit, thread) = account.begin_transfer(kind).map_err(errors::stream_restore)?;
    let (ctx, name) = (&account.ctx, config.name.clone());
    let inbox = Arc::new(Inbox {
        state: Mutex::new(Rank::Leaf, State::default()),
        more: Notify::new(),
        unread: account.transfers.unread.clone(),
    });
    let weak: Weak<dyn Service> = Arc::<Inbox>::downgrade(&inbox) as _;
    let endpoint = service::endpoint(&ctx.hub, weak);
    let id = events::unique_id(&mut ctx.hub.rng());
    let deliver_subject = format!("$JS.SNAPSHOT.RESTORE.{name}.{id}");
    let listening = ScopedSubscription::new(&account.account, &endpoint, &deliver_subject);
    let account_name = &account.account.name;
    ctx.hub.log.info(format_args!("Starting restore for stream '{account_name} > {name}'"));
    events::send(account, &RestoreCreate { stream: &name, client: &client });
    let upload = Upload {
        account: account.clone(),
        label: format!("{account_name} > {name}"),
        inbox,
        unacked: Vec::new(),
        last: None,
        bytes: 0,
        _endpoint: endpoint,
        _listening: listening,
    };
    let restore = Restore { config, created, client, upload, permit, thread };
    Ok((json::compact(&StartResponse { deliver_subject: &deliver_subject }), restore))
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
    more: Notify,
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
        self.more.notify_one();
    }
}

/// A stream that is being restored.
pub(in crate::jetstream) struct Restore {
    config: StreamConfig,
    created: Time,
    client: Option<AdvisoryClient>,
    upload: Upload,
    permit: Permit,
    thread: OwnThread,
}

/// A restore that has ended, and whose client waits for the response to its last chunk.
pub(in crate::jetstream) struct Ended {
    /// The stream; `None` after a failure.
    pub stream: Option<Arc<Stream>>,
    answer: Answer,
    upload: Upload,
    permit: Permit,
    /// Counts the stream's consumers until the table of assignments does.
    unassigned: Option<Unassigned>,
}

impl Restore {
    /// Restores the stream from the chunks. Blocks.
    pub async fn run(self) -> Ended {
        let Self { config, created, client, mut upload, permit, thread } = self;
        let (account, stream, storage) =
            (upload.account.clone(), config.name.clone(), config.storage);
        let (ctx, owner) = (&account.ctx, account.clone());
        let clock = ctx.hub.env.clock();
        let (start, begun) = (Time::from_unix_ns(ctx.now_ns()), clock.now());
        let mut reader = thread.consume(&ctx.hub.env, move |read| {
            let mut unassigned = Unassigned::of(&owner);
            let input = ChunkReader::new(read);
            let restored = restore_stream(&owner, &config, created, &mut unassigned, input);
            let unassigned = restored.is_ok().then_some(unassigned);
            (restored, unassigned)
        });
        while reader.wants_more().await {
            reader.give(upload.read().await);
        }
        let panicked = || (Err(Failure::Recover("the restore panicked".to_owned())), None);
        let (restored, unassigned) = reader.finish().await.unwrap_or_else(panicked);
        // Accept the chunks after the archive's end, so that the client can finish.
        while let Ok(Some(_)) = upload.read().await {}
        let (end, bytes, name) = (Time::from_unix_ns(ctx.now_ns()), upload.bytes, &upload.label);
        events::send(
            &account,
            &RestoreComplete { stream: &stream, start, end, bytes, client: &client },
        );
        let took = crate::base::text::go_duration(clock.now().since(begun));
        let answer = match &restored {
            Ok(stream) => {
                ctx.hub.log.info(format_args!(
                    "Completed restore of {bytes} bytes for stream '{name}' in {took}"
                ));
                Ok(json::compact(&stream.info()))
            }
            Err(e) => {
                account.warn(format_args!(
                    "Restore failed for {bytes} bytes for stream '{name}' in {took}: {e}"
                ));
                Err(refusal(e, storage))
            }
        };
        Ended { stream: restored.ok(), answer, upload, permit, unassigned }
    }
}

impl Ended {
    /// Makes the response an error, although the archive was read.
    pub fn fail(&mut self, error: ApiError) {
        self.answer = Err(error);
    }

    /// Responds to the last chunk.
    pub fn respond(self) {
        // The client may ask for its next stream as soon as it has the response.
        drop((self.permit, self.unassigned));
        if let Some(reply) = &self.upload.last {
            self.upload.reply(reply, &envelope("stream_create", self.answer));
        }
    }
}

/// The receiving end of an archive's chunks.
struct Upload {
    account: Arc<JsAccount>,
    /// The account and the stream, for messages.
    label: String,
    inbox: Arc<Inbox>,
    /// The reply subject of the chunk that is being read.
    unacked: Vec<u8>,
    /// The reply subject of the final chunk, once it has arrived.
    last: Option<Vec<u8>>,
    bytes: u64,
    _endpoint: Arc<Endpoint>,
    _listening: ScopedSubscription,
}

impl Upload {
    /// Acks the previous chunk, which the reader has consumed, and waits for the next one.
    async fn read(&mut self) -> Input {
        let unacked = std::mem::take(&mut self.unacked);
        if !unacked.is_empty() {
            self.reply(&unacked, b"");
        }
        if self.last.is_some() {
            return Ok(None);
        }
        let (chunk, reply) = self.next().await?;
        self.bytes += chunk.len() as u64;
        if chunk.is_empty() {
            self.last = Some(reply);
            return Ok(None);
        }
        self.unacked = reply;
        Ok(Some(chunk))
    }

    /// The next chunk and its reply subject.
    async fn next(&self) -> io::Result<Chunk> {
        let clock = self.account.ctx.hub.env.clock();
        let begun = clock.now();
        loop {
            if let Some(chunk) = self.take()? {
                return Ok(chunk);
            }
            let left = TIMEOUT.saturating_sub(clock.now().since(begun));
            if left.is_zero() {
                let text = format!("restore for stream '{}' is stalled", self.label);
                return Err(io::Error::new(ErrorKind::TimedOut, text));
            }
            clock.timeout(left, self.inbox.more.notified()).await;
        }
    }

    /// The next chunk, if it has arrived.
    fn take(&self) -> io::Result<Option<Chunk>> {
        let mut state = self.inbox.state.lock();
        if let Some(reason) = state.broken {
            return Err(io::Error::other(format!("restore for stream '{}' {reason}", self.label)));
        }
        // A client that keeps sending must not keep JetStream from stopping.
        if self.account.ctx.tasks.is_cancelled() {
            return Err(io::Error::other("JetStream is stopping"));
        }
        let chunk = state.chunks.pop_front();
        self.inbox.unread.fetch_sub(chunk.as_ref().map_or(0, size), Ordering::Relaxed);
        Ok(chunk)
    }

    fn reply(&self, to: &[u8], payload: &[u8]) {
        let account = &self.account.account;
        service::publish(&self.account.ctx.hub, self.account.endpoint(), |posts| {
            posts.post(&Post { account, to, subject: to, reply: b"", headers: b"", payload });
        });
    }
}
