//! `STREAM.SNAPSHOT.<stream>`: a stream as an archive, sent in chunks.
//!
//! The receiver acks every chunk but the last on its reply subject. A window limits the unacked
//! chunks, and the transfer aborts if the acks stop.

use super::Call;
use crate::base::json;
use crate::base::pipe::Producer;
use crate::base::tasks::OwnThread;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Post, Posts, ScopedSubscription, Service, service};
use crate::jetstream::common::response::Answer;
use crate::jetstream::errors;
use crate::jetstream::events::{self, AdvisoryClient, SnapshotComplete, SnapshotCreate};
use crate::jetstream::metadata;
use crate::jetstream::stream::transfers::{Kind, Permit};
use crate::jetstream::stream::{Frozen, JsAccount};
use crate::model::api::SnapshotRequest;
use crate::model::{StreamConfig, StreamState, Time};
use crate::store::file::snapshot::SnapshotError;
use crate::store::s2_stream::Chunks;
use crate::store::stream::StoreError;
use crate::wire::subject;
use serde::Serialize;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// The default chunk and window sizes, in bytes.
const CHUNK: i64 = 128 << 10;
const WINDOW: i64 = 8 << 20;
/// The ack timeout.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a subscription to the deliver subject, and the polling interval.
const INTEREST: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

#[derive(Serialize)]
struct StartResponse {
    config: StreamConfig,
    state: StreamState,
}

/// Responds with the stream's configuration and state, then sends the chunks.
pub(super) fn snapshot(call: &Call<'_>) -> Answer {
    let account = call.account;
    call.require_body()?;
    let stream = account.stream(&call.name(2))?;
    let request: SnapshotRequest = call.body()?;
    let to = request.deliver_subject.into_bytes();
    if !subject::is_valid_publish_subject(&to)
        || to.len() > crate::base::limits::MAX_CONFIG_SUBJECT
        || to.starts_with(b"$JS.API.")
    {
        return Err(errors::SNAPSHOT_DELIVER_SUBJECT_INVALID);
    }
    let kind = Kind::Snapshot(stream.config().storage, stream.state().bytes);
    let (permit, thread) = account.begin_transfer(kind).map_err(errors::stream_snapshot)?;
    let what = if request.jsck { "health check and snapshot" } else { "snapshot" };
    let name = format!("{} > {}", account.account.name, stream.name);
    account.ctx.hub.log.info(format_args!("Starting {what} for stream '{name}'"));
    let or = |size: i64, default| if size == 0 { default } else { size };
    let chunk = or(request.chunk_size, CHUNK).clamp(1 << 10, 1 << 20) as usize;
    let window = or(request.window_size, WINDOW).clamp(1 << 10, 32 << 20) as usize;
    let transfer = Transfer {
        account: account.clone(),
        stream: stream.name.clone(),
        client: Some(call.client()),
        to,
        chunk_len: chunk,
        unanswered_max: (window / chunk).max(1) as u64,
    };
    let (with_consumers, identity) = (!request.no_consumers, stream.identity());
    // A leader that is cut off would send a state without messages that were acknowledged.
    let confirmed = stream.group().map(|group| group.confirm_leader());
    let is_checked = request.jsck;
    let freeze = async move {
        if is_checked {
            stream.check_all().await;
        }
        if let Some(confirmed) = confirmed {
            confirmed.await.map_err(|_| errors::CLUSTER_NOT_AVAIL)?;
        }
        let frozen = stream.freeze(with_consumers).await;
        if frozen.as_ref().is_err_and(StoreError::is_damage) {
            stream.check_all().await;
        }
        Ok((frozen.map_err(errors::stream_snapshot)?, stream.config()))
    };
    call.answer_after(freeze, move |call, frozen: Result<_, errors::ApiError>| {
        let (frozen, config) = frozen?;
        let mut begun =
            StartResponse { config: StreamConfig::clone(&config), state: frozen.state() };
        metadata::note_backup(&mut begun.config.metadata, &identity, begun.state.last_seq);
        call.afterwards(transfer.run(frozen, permit, thread));
        Ok(json::compact(&begun))
    })
}

/// Counts the receiver's acks.
#[derive(Debug, Default)]
struct Acks {
    count: AtomicU64,
    more: Notify,
}

impl Service for Acks {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        self.count.fetch_add(arrivals.len() as u64, Ordering::Relaxed);
        self.more.notify_one();
    }
}

/// A snapshot transfer in progress.
struct Transfer {
    account: Arc<JsAccount>,
    stream: String,
    client: Option<AdvisoryClient>,
    to: Vec<u8>,
    chunk_len: usize,
    unanswered_max: u64,
}

impl Transfer {
    async fn run(self, frozen: Frozen, permit: Permit, thread: OwnThread) {
        let (account, stream) = (&self.account, &*self.stream);
        let (ctx, client) = (&account.ctx, &self.client);
        let clock = ctx.hub.env.clock();
        let (start, begun) = (Time::from_unix_ns(ctx.now_ns()), clock.now());
        let state = frozen.state();
        events::send(account, &SnapshotCreate { stream, state: &state, client });
        let (now_ns, chunk_len) = (ctx.now_ns(), self.chunk_len);
        let archive = thread.produce(&ctx.hub.env, move |write| {
            frozen.archive(now_ns, Chunks::new(chunk_len, write))
        });
        let (sent, any) = self.send(archive).await;
        // The client may ask for the next snapshot as soon as it has the end of this one.
        drop(permit);
        let end = match &sent {
            Ok(()) if any => "NATS/1.0 204\r\n\r\n".to_owned(),
            Ok(()) => String::new(),
            Err(Failure::NoInterest) => "NATS/1.0 408 No Interest\r\n\r\n".to_owned(),
            Err(Failure::NoAnswer) => "NATS/1.0 408 No Flow Response\r\n\r\n".to_owned(),
            Err(Failure::Other(e)) => {
                format!("NATS/1.0 500 {}\r\n\r\n", e.replace(['\r', '\n'], " "))
            }
        };
        self.post(b"", end.as_bytes(), b"");
        let error = sent.err().map(|e| e.to_string()).unwrap_or_default();
        let end = Time::from_unix_ns(ctx.now_ns());
        events::send(account, &SnapshotComplete { stream, start, end, client, error: &error });
        let took = crate::base::text::go_duration(clock.now().since(begun));
        let name = format!("{} > {stream}", account.account.name);
        match &*error {
            "" => ctx.hub.log.info(format_args!(
                "Completed snapshot of {} bytes for stream '{name}' in {took}",
                state.bytes
            )),
            e => {
                account.warn(format_args!("Snapshot for stream '{name}' failed after {took}: {e}"))
            }
        }
    }

    fn post(&self, reply: &[u8], headers: &[u8], payload: &[u8]) {
        let (account, to) = (&self.account.account, &self.to);
        service::publish(&self.account.ctx.hub, self.account.endpoint(), |posts| {
            posts.post_unmapped(&Post { account, to, subject: to, reply, headers, payload });
        });
    }

    /// Sends all chunks. Also returns whether any of them required an ack.
    async fn send(
        &self,
        mut archive: Producer<Result<(), SnapshotError>>,
    ) -> (Result<(), Failure>, bool) {
        let ctx = &self.account.ctx;
        let acks = Arc::new(Acks::default());
        let weak: Weak<dyn Service> = Arc::<Acks>::downgrade(&acks) as _;
        let endpoint = service::endpoint(&ctx.hub, weak);
        let id = events::unique_id(&mut ctx.hub.rng());
        let reply = format!("$JS.SNAPSHOT.ACK.{}.{id}", self.stream);
        let listening =
            ScopedSubscription::new(&self.account.account, &endpoint, &format!("{reply}.>"));
        let (mut sent, mut failure) = (0, None);
        while let Some(chunk) = archive.next().await {
            if let Err(e) = self.wait(&acks, sent).await {
                failure = Some(e);
                break;
            }
            // Only the last chunk is short, and it needs no ack.
            if chunk.len() < self.chunk_len {
                self.post(b"", b"", &chunk);
            } else {
                sent += 1;
                self.post(format!("{reply}.{}.{sent}", chunk.len()).as_bytes(), b"", &chunk);
            }
        }
        let made = archive.finish().await;
        drop(listening);
        let is_damage = |e: &SnapshotError| !matches!(e, SnapshotError::Sink(_));
        if made.as_ref().is_some_and(|made| made.as_ref().is_err_and(is_damage))
            && let Ok(stream) = self.account.stream(&self.stream)
        {
            // The next attempt must not meet the same damage.
            stream.check_all().await;
        }
        let done = match (failure, made) {
            (Some(failure), _) => Err(failure),
            (None, Some(made)) => made.map_err(|e| Failure::Other(e.to_string())),
            (None, None) => Err(Failure::Other("the snapshot panicked".to_owned())),
        };
        (done, sent > 0)
    }

    /// Whether somebody subscribes to exactly the deliver subject. A wildcard may be the client's
    /// subscription for responses, which discards chunks.
    fn is_awaited(&self) -> bool {
        let account = &self.account.account;
        let mut places = account.importers_of(&self.to);
        places.push((account.clone(), self.to.clone()));
        places.iter().any(|(account, subject)| account.sublist.has_exactly(subject, b""))
    }

    /// Waits until the links and the window allow another chunk. `sent` counts the chunks that
    /// required an ack.
    async fn wait(&self, acks: &Acks, sent: u64) -> Result<(), Failure> {
        let clock = self.account.ctx.hub.env.clock();
        // Acks show nothing about the links: anybody in the account can send them.
        self.account.await_links().await;
        let begun = clock.now();
        loop {
            // A client that keeps answering must not keep JetStream from stopping.
            if self.account.ctx.tasks.is_cancelled() {
                return Err(Failure::Other("JetStream is stopping".to_owned()));
            }
            let waited = clock.now().since(begun);
            let is_early = sent == 0 && waited < INTEREST && !self.is_awaited();
            let interest = !is_early && self.account.account.has_interest(&self.to);
            if !interest && (sent > 0 || waited >= INTEREST) {
                return Err(Failure::NoInterest);
            }
            if interest && sent < acks.count.load(Ordering::Relaxed) + self.unanswered_max {
                return Ok(());
            }
            if waited >= TIMEOUT {
                return Err(Failure::NoAnswer);
            }
            clock.timeout(POLL, acks.more.notified()).await;
        }
    }
}

/// Why a snapshot did not arrive.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("no interest")]
    NoInterest,
    #[error("no flow response")]
    NoAnswer,
    #[error("{0}")]
    Other(String),
}
