//! Requests the consumer at the origin, and reads the response.

use super::{ANSWER, MESSAGE, Origin, Phase, State};
use crate::base::limits::SOURCE_TEXT_MAX;
use crate::base::{Mono, json};
use crate::broker::{Arrival, Posts};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::stream::sourcing::origin_version;
use crate::jetstream::stream::sourcing::progress::Progress;
use crate::jetstream::stream::sourcing::request::{
    Answer, Features, Refusal, Requester, SILENCE, Start,
};
use crate::jetstream::stream::{STREAM_IDENTITY, TIME_BEFORE};
use crate::model::{AckPolicy, ConsumerConfig};
use crate::wire::headers;
use std::sync::Arc;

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
            }
            Features::Sourcing if self.is_mirror => {
                headers::append(&mut headers, STREAM_IDENTITY.as_bytes(), b"");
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
        if state.phase == Phase::Stopped {
            return;
        }
        let answer: Result<Answer, _> = json::from_slice(arrival.payload);
        if state.phase == Phase::Releasing {
            let refusal = answer.ok().and_then(|answer| answer.error);
            let problem = refusal.map(|e| format!("{} ({})", e.description, e.err_code));
            return self.released(state, problem.as_deref());
        }
        let answer = match answer {
            Ok(answer) => answer,
            Err(e) => return self.refused(state, errors::invalid_json(e), now),
        };
        if let Some(Refusal { code, err_code, description }) = answer.error {
            if err_code == errors::consumer_stream_identity_mismatch("").err_code {
                // The origin was recreated, so read it from the start.
                self.report_recreated();
                state.identity.clear();
                state.progress = Progress::default();
                state.begin = Start::configured(&self.source);
                return self.again(state, now);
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
        (state.error, state.fails, state.stalls) = (None, 0, 0);
        state.is_durable = answer.config.is_some_and(|config| !config.durable_name.is_empty());
        if let Some(identity) = headers::value(arrival.headers, STREAM_IDENTITY.as_bytes()) {
            let identity = cut(&String::from_utf8_lossy(identity)).to_owned();
            let is_new = !state.identity.is_empty() && state.identity != identity;
            if is_new && !self.is_restored(state, arrival) {
                self.report_recreated();
                state.is_mixed = self.is_mirror;
                if !self.is_mirror {
                    // The requested start sequence belonged to the old stream.
                    state.identity = identity;
                    state.progress = Progress::default();
                    state.begin = match Start::configured(&self.source) {
                        // The last request moved an operator's consumer to the old position, so
                        // move it back.
                        Start::All if self.source.consumer.is_some() => Start::Seq(1),
                        configured => configured,
                    };
                    return self.again(state, now);
                }
            }
            state.identity = identity;
        }
        (state.phase, state.heard) = (Phase::Following, Some(now));
        self.arm(state, now.after(SILENCE.to_std()));
        // `delivered` gives the start position only before the first delivery.
        if answer.delivered.consumer_seq == 0 {
            let begins = answer.delivered.stream_seq;
            state.progress.stream_seq = state.progress.stream_seq.max(begins);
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

    /// Whether a mirror's origin has the very message that the mirror stored last.
    fn is_restored(&self, state: &State, answer: &Arrival<'_>) -> bool {
        let theirs =
            headers::value(answer.headers, TIME_BEFORE.as_bytes()).filter(|_| self.is_mirror);
        let own = || self.stream.upgrade()?.time_of(state.progress.stream_seq);
        theirs.is_some_and(|theirs| own().is_some_and(|own| own.as_bytes() == theirs))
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

/// What a source keeps of a text from its origin, which any client can play.
fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(SOURCE_TEXT_MAX)]
}
