//! The JetStream events of message tracing.

use super::check::{Origin, Refusal};
use super::directives::{self, Directives, given, sequence};
use super::{Incoming, Turn};
use crate::base::text::quote;
use crate::broker::trace::{Stored, Trace};
use crate::broker::{Arrival, Endpoint, Posts};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::stream::{Stream, retention};
use crate::wire::headers;
use std::sync::Arc;

impl Stream {
    /// Adds trace events for messages, and stores them unless they are trace-only.
    #[cold]
    pub(super) fn take_traced(
        self: Arc<Self>,
        arrivals: &[Arrival<'_>],
        from: Option<&Arc<Endpoint>>,
        trace: &Trace,
        posts: &mut Posts,
    ) {
        for arrival in arrivals {
            let endpoint = self.endpoint().clone();
            let message = Incoming::new(arrival);
            self.turn(posts, |turn| trace.store(&endpoint, turn.predict_outcome(&message)));
            if trace.only {
                continue;
            }
            // Later deliveries of the stored message are not part of this trace.
            let mut headers = arrival.headers.to_vec();
            headers::replace(&mut headers, headers::TRACE_DEST, headers::TRACE_DEST_DISABLED);
            self.clone().receive(&[Arrival { headers: &headers, ..*arrival }], from, posts);
        }
    }
}

impl Turn<'_> {
    /// Predicts whether the stream would store a message.
    fn predict_outcome(&mut self, message: &Incoming<'_>) -> Stored {
        let stream = self.rules.config.name.clone();
        let headers = directives::stored(message.headers, message.reply);
        let message = Incoming { headers: &headers, ..*message };
        let directives = Directives::read(message.headers);
        let error = match self.check(&message, &directives, Origin::Client) {
            Ok(_) if self.is_above_rate() => errors::STREAM_TOO_MANY_REQUESTS.to_string(),
            Ok(checked) => {
                let no_interest =
                    !retention::is_wanted(self.stream, self.readers, &checked.subject);
                let subject = checked.subject.into_owned();
                return Stored { stream, subject, no_interest, error: String::new() };
            }
            Err(Refusal::Duplicate(_)) => "msgid is duplicate".to_owned(),
            Err(refusal) => self.explain(&message, &directives, &refusal.into_error()),
        };
        Stored { stream, error, ..Stored::default() }
    }

    /// The error text for a trace, which is more detailed than the one in an ack.
    fn explain(
        &mut self,
        message: &Incoming<'_>,
        directives: &Directives<'_>,
        error: &ApiError,
    ) -> String {
        let is = |other: &ApiError| error.err_code == other.err_code;
        if is(&errors::stream_wrong_last_sequence(0)) {
            let subject = self.rules.subject(message.subject, &mut self.ingest.rng);
            let subject = given(directives.expected_subject).unwrap_or(&subject).to_vec();
            let of_subject = sequence(directives.expected_subject_seq)
                .and_then(|wanted| Some((wanted, self.unexpected_last(&subject, wanted)?)));
            return match of_subject {
                Some((wanted, found)) => {
                    format!("last sequence by subject mismatch: {wanted} vs {found}")
                }
                None => {
                    let wanted = sequence(directives.expected_last_seq).unwrap_or_default();
                    format!("last sequence mismatch: {wanted} vs {}", self.store.last_seq())
                }
            };
        }
        if is(&errors::stream_wrong_last_msg_id("")) {
            let wanted = quote(given(directives.expected_last_id).unwrap_or_default());
            return format!("last msgid mismatch: {wanted} vs {}", quote(&self.ingest.last_id));
        }
        if is(&errors::STREAM_MESSAGE_EXCEEDS_MAXIMUM) {
            return "maximum payload exceeded".to_owned();
        }
        let is_plain = is(&errors::STREAM_NOT_MATCH) || is(&errors::stream_rollup_failed(""));
        if is_plain { error.description.to_string() } else { error.to_string() }
    }
}
