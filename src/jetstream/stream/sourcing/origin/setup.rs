//! Requests the consumer at the origin, and reads the response.

use super::{ANSWER, Divergence, MESSAGE, Origin, Phase, State};
use crate::base::limits::SOURCE_TEXT_MAX;
use crate::base::{Mono, json};
use crate::broker::{Arrival, Posts};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::stream::sourcing::origin_version;
use crate::jetstream::stream::sourcing::position::{
    BEGAN, HASH_BEFORE, LastStored, MIRRORED_IDENTITY, RESTORED_SEQUENCE, STREAM_IDENTITY,
    TIME_BEFORE, number,
};
use crate::jetstream::stream::sourcing::request::{Answer, Features, Requester, SILENCE, Start};
use crate::model::{AckPolicy, ConsumerConfig};
use crate::wire::headers;
use std::sync::Arc;

impl State {
    /// The stored message that the progress ends with, unless that has a time of the origin's.
    fn last_read(&self) -> Option<LastStored> {
        self.last_stored
            .filter(|it| it.seq == self.progress.stream_seq && self.progress.time_ns == 0)
    }

    /// Whether the headers of an answer name another message before the start than the request did.
    fn has_lost_last(&self, answer: &[u8]) -> bool {
        let differs =
            |name, own: String| number::<String>(answer, name).is_some_and(|it| it != own);
        match self.last_read() {
            Some(last) => differs(HASH_BEFORE, last.hash.to_string()),
            None => {
                self.progress.time_ns > 0 && differs(TIME_BEFORE, self.progress.time_ns.to_string())
            }
        }
    }
}

impl Origin {
    /// Requests a consumer that starts after the last stored message.
    pub(super) fn request_consumer(
        self: &Arc<Self>,
        state: &mut State,
        now: Mono,
        posts: &mut Posts,
    ) {
        let Some(stream) = self.stream.upgrade() else { return };
        let config = stream.config();
        let options = self.ctx.options.load();
        let start = match state.progress.stream_seq {
            0 => state.begin,
            last => Start::Seq(last.saturating_add(1)),
        };
        let (reply, token) = (self.reply_subject(&mut state.rng), state.rng.letters(16));
        let requester =
            Requester { stream: &config, account: &self.account.name, domain: &options.domain };
        let ask =
            requester.request_consumer(&self.source, &self.consumer, start, state.features, &token);
        self.listen(&[(&reply, ANSWER), (&ask.deliver_subject, MESSAGE)]);
        let mut headers = Vec::new();
        if let Some(level) = state.features.api_level() {
            headers::append(&mut headers, b"Nats-Required-Api-Level", level);
        }
        // An empty header asks for the identity without requiring one: mirrors follow any stream of
        // that name.
        match state.features {
            Features::Identity => {
                let identity = state.identity.as_bytes();
                headers::append(&mut headers, STREAM_IDENTITY.as_bytes(), identity);
                if state.progress.time_ns > 0 {
                    let time = state.progress.time_ns.to_string();
                    headers::append(&mut headers, TIME_BEFORE.as_bytes(), time.as_bytes());
                } else if let Some(LastStored { hash, time_ns, .. }) = state.last_read() {
                    let value = format!("{hash} {time_ns}");
                    headers::append(&mut headers, HASH_BEFORE.as_bytes(), value.as_bytes());
                }
            }
            Features::Sourcing if self.is_mirror => {
                headers::append(&mut headers, STREAM_IDENTITY.as_bytes(), b"");
                let identity = state.identity.as_bytes();
                headers::append(&mut headers, MIRRORED_IDENTITY.as_bytes(), identity);
            }
            _ => {}
        }
        if let Some(node) =
            stream.replica().and_then(|it| it.node()).filter(|_| self.is_in_cluster())
        {
            origin_version::append(&mut headers, &node, &self.account.name, &self.source.name);
        }
        self.post(posts, ask.subject.as_bytes(), &reply, &headers, &ask.payload);
        (state.is_unasked, state.is_alive) = (false, false);
        state.progress.restart();
        state.drop_unstored();
        (state.phase, state.asked) = (Phase::Requested, Some(now));
        self.arm(state, now.after(self.timeout(state, now)));
    }

    /// Handles the response to a request or a release.
    pub(super) fn answered(
        self: &Arc<Self>,
        state: &mut State,
        arrival: &Arrival<'_>,
        now: Mono,
        posts: &mut Posts,
    ) {
        if !matches!(state.phase, Phase::Requested | Phase::Releasing) {
            return;
        }
        let answer: Result<Answer, _> = json::from_slice(arrival.payload);
        if state.phase == Phase::Releasing {
            let refusal = answer.ok().and_then(|answer| answer.error);
            let problem = refusal.as_ref().map(ApiError::to_string);
            return self.released(state, problem.as_deref());
        }
        let answer = match answer {
            Ok(answer) => answer,
            Err(e) => return self.refused(state, errors::invalid_json(e), now),
        };
        if let Some(ApiError { code, err_code, description }) = answer.error {
            if err_code == errors::consumer_stream_identity_mismatch("").err_code {
                return self.follow_successor(state, arrival, now);
            }
            let of_older = [errors::REQUIRED_API_LEVEL, errors::invalid_json("")];
            let is_older = of_older.iter().any(|error| error.err_code == err_code);
            if let Some(features) = state.features.lower().filter(|_| is_older) {
                state.features = features;
                return self.request_consumer(state, now, posts);
            }
            let description = cut(&description).to_owned().into();
            let error = ApiError { code, err_code, description };
            return self.refused(state, error, now);
        }
        if let Err(error) = self.check(answer.config.as_ref()) {
            return self.refused(state, error, now);
        }
        if self.is_mirror && self.is_of_another_stream(state, arrival) {
            // An interest stream would keep all further messages for the consumer.
            self.post(posts, self.delete_subject().as_bytes(), "", b"", b"");
            return self.refused(state, self.diverged(Divergence::Replaced), now);
        }
        (state.error, state.fails, state.stalls) = (None, 0, 0);
        let start_seq = answer.config.as_ref().map_or(0, |config| config.opt_start_seq);
        state.is_durable = answer.config.is_some_and(|config| !config.durable_name.is_empty());
        if let Some(identity) = identity_in(arrival) {
            let is_successor = !state.identity.is_empty() && state.identity != identity;
            if self.is_mirror {
                self.compare_last_message(state, arrival, is_successor);
            } else if is_successor {
                return self.follow_successor(state, arrival, now);
            } else if state.has_lost_last(arrival.headers) {
                // The origin has lost that message, and starts the consumer at the first new one.
                state.progress.move_to(state.progress.stream_seq.min(start_seq.wrapping_sub(1)));
            }
            state.identity = identity;
        }
        (state.phase, state.heard) = (Phase::Following, Some(now));
        self.arm(state, now.after(SILENCE.to_std()));
        // `delivered` gives the start position only before the first delivery.
        if answer.delivered.consumer_seq == 0 {
            let begins = answer.delivered.stream_seq;
            state.progress.move_to(state.progress.stream_seq.max(begins));
            if self.is_mirror
                && let Some(stream) = self.stream.upgrade()
            {
                stream.skip_to(begins, posts);
                if answer.num_pending == 0 {
                    stream.note_caught_up();
                }
            }
        }
        if let Some((early, _held)) = state.early.take() {
            self.receive(state, early.iter(), now, posts);
        }
    }

    /// Has a source go on with the stream that has replaced its origin: from the start, or after what
    /// it has read of the backup.
    fn follow_successor(self: &Arc<Self>, state: &mut State, answer: &Arrival<'_>, now: Mono) {
        let restored_seq = number(answer.headers, RESTORED_SEQUENCE).unwrap_or(0);
        if restored_seq == 0 {
            self.report_recreated();
        }
        state.progress.move_to(state.progress.stream_seq.min(restored_seq));
        state.identity = identity_in(answer).unwrap_or_default();
        state.begin = match Start::configured(&self.source) {
            // The last request moved an operator's consumer to the old position, so move it back.
            Start::All if self.source.consumer.is_some() => Start::Seq(1),
            configured => configured,
        };
        self.again(state, now);
    }

    /// Whether a mirror has messages that its origin has never had. It would skip as many of the origin's.
    fn is_of_another_stream(&self, state: &State, answer: &Arrival<'_>) -> bool {
        let Some(began_ns) = number::<i64>(answer.headers, BEGAN) else { return false };
        let Some(stream) = self.stream.upgrade() else { return false };
        let own = stream.time_of(state.progress.stream_seq);
        let theirs = number::<i64>(answer.headers, TIME_BEFORE);
        if state.progress.stream_seq == 0 || own.is_some() && own == theirs {
            return false;
        }
        match identity_in(answer).filter(|_| !state.identity.is_empty()) {
            Some(identity) => identity != state.identity,
            // A mirror's store does not keep the identity. Clocks differ, so one comparison of times is too little.
            None => {
                own.is_some_and(|own| own < began_ns)
                    && (theirs.is_some() || stream.creation().unix_ns() < began_ns)
            }
        }
    }

    /// Notes if a mirror's origin does not have the very message that the mirror stored last.
    fn compare_last_message(&self, state: &mut State, answer: &Arrival<'_>, is_successor: bool) {
        let own = || self.stream.upgrade()?.time_of(state.progress.stream_seq);
        let times = number::<i64>(answer.headers, TIME_BEFORE).and_then(|it| Some((it, own()?)));
        let backup_has_it = number::<u64>(answer.headers, RESTORED_SEQUENCE)
            .map(|last| last >= state.progress.stream_seq);
        match backup_has_it.or(times.map(|(theirs, own)| theirs == own)) {
            Some(true) => {}
            _ if is_successor && backup_has_it.is_none() && state.progress.stream_seq > 0 => {
                self.report_recreated();
                state.divergence = Some(Divergence::Recreated);
            }
            Some(false) if state.divergence.is_none() => {
                let (name, error) = (&self.stream_name, self.diverged(Divergence::LostMessages));
                self.warn(format_args!("JetStream stream '{name}': {}", error.description));
                state.divergence = Some(Divergence::LostMessages);
            }
            _ => {}
        }
    }

    /// Checks that the response describes a usable consumer.
    fn check(&self, consumer: Option<&ConsumerConfig>) -> Result<(), ApiError> {
        let Some(consumer) = consumer else {
            let text = "invalid consumer create response";
            return Err(match self.is_mirror {
                true => errors::mirror_consumer_setup_failed(text),
                false => errors::source_consumer_setup_failed(text),
            });
        };
        if self.source.consumer.is_none() || consumer.ack_policy == AckPolicy::FlowControl {
            return Ok(());
        }
        Err(match self.is_mirror {
            true => errors::MIRROR_CONSUMER_REQUIRES_ACK_FC,
            false => errors::SOURCE_CONSUMER_REQUIRES_ACK_FC,
        })
    }

    /// Records and logs the error, and retries with backoff.
    fn refused(self: &Arc<Self>, state: &mut State, error: ApiError, now: Mono) {
        let stream = &self.stream_name;
        self.warn(format_args!(
            "JetStream error response for stream {stream} create source consumer {}: {error}",
            self.source.name
        ));
        // The end of the last subscription may reach the meta leader after the request.
        let is_early = error == errors::CONSUMER_NAME_EXIST && state.link.is_electing(now);
        state.error = Some(error);
        state.fails += u32::from(!is_early);
        self.again(state, now);
    }

    fn report_recreated(&self) {
        let (name, stream) = (&self.source.name, &self.stream_name);
        self.warn(format_args!(
            "JetStream source stream {name:?} for stream '{stream}' was recreated"
        ));
    }
}

fn identity_in(answer: &Arrival<'_>) -> Option<String> {
    let identity = headers::value(answer.headers, STREAM_IDENTITY.as_bytes())?;
    Some(cut(&String::from_utf8_lossy(identity)).to_owned())
}

/// What a source keeps of a text from its origin, which any client can play.
fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(SOURCE_TEXT_MAX)]
}
