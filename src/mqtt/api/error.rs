//! Why a request to JetStream has failed, and what that means for its sender.

use crate::base::text::quote;
use crate::model::api::errors::{self, ApiError};
use crate::wire::mqtt::Reason;
use thiserror::Error;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(in crate::mqtt) enum RequestError {
    /// JetStream returned an error.
    #[error(transparent)]
    Refused(ApiError),
    /// No response arrived in time.
    #[error("timeout after {after}: request type {kind:?} on {}", quote(.subject.as_bytes()))]
    Timeout { after: String, kind: &'static str, subject: String },
    /// The name of a stream or consumer would not be one token of the request's subject.
    #[error("invalid name {}", quote(.0.as_bytes()))]
    Name(String),
    /// The response could not be decoded.
    #[error("{0}")]
    Answer(String),
}

impl RequestError {
    /// The description, if JetStream has answered with the code of `kind`.
    fn described(&self, kind: &ApiError) -> Option<&str> {
        match self {
            Self::Refused(error) if error.err_code == kind.err_code => Some(&error.description),
            _ => None,
        }
    }

    /// Whether JetStream has answered with the code of `kind`.
    pub(in crate::mqtt) fn is(&self, kind: &ApiError) -> bool {
        self.described(kind).is_some()
    }

    /// The error for an answer that no leader has given.
    pub(in crate::mqtt) fn no_leader() -> Self {
        Self::Refused(errors::CLUSTER_NOT_AVAIL.saying("there is no leader"))
    }

    /// The error for a write that another one has forestalled.
    pub(in crate::mqtt) fn conflict() -> Self {
        Self::Refused(errors::stream_wrong_last_sequence("").saying("wrong last sequence"))
    }

    /// Whether the request may succeed later, as when a stream has no leader or its disk is full or fails.
    pub(in crate::mqtt) fn is_temporary(&self) -> bool {
        self.is_lost()
            || self.is(&errors::STREAM_OFFLINE)
            || self.is(&errors::CONSUMER_OFFLINE)
            || self
                .described(&errors::INSUFFICIENT_RESOURCES)
                .is_some_and(|it| it.ends_with("is full"))
            || self
                .described(&errors::stream_store_failed(""))
                .is_some_and(|it| it.contains("(os error "))
    }

    /// Whether the request has met an election or got no answer. It may have taken effect.
    pub(in crate::mqtt) fn is_lost(&self) -> bool {
        self.is(&errors::CLUSTER_NOT_AVAIL) || matches!(self, Self::Timeout { .. })
    }

    /// Whether a stream has refused a message only for now.
    pub(in crate::mqtt) fn asks_to_wait(&self) -> bool {
        self.is_temporary()
            || self.is(&errors::STREAM_TOO_MANY_REQUESTS)
            || self.is(&errors::STREAM_DUPLICATE_MESSAGE_CONFLICT)
    }

    /// Whether a stream has refused a message for lack of room, which may come.
    pub(in crate::mqtt) fn is_full(&self) -> bool {
        let limit = self.described(&errors::stream_store_failed(""));
        self.is(&errors::ACCOUNT_RESOURCES_EXCEEDED)
            || self.is(&errors::INSUFFICIENT_RESOURCES)
            || limit.is_some_and(|it| it.starts_with("maximum "))
    }

    /// What a client of MQTT 5 is told about a message that a stream has refused.
    pub(in crate::mqtt) fn reason(&self) -> Reason {
        let limits = [
            errors::ACCOUNT_RESOURCES_EXCEEDED,
            errors::INSUFFICIENT_RESOURCES,
            errors::STREAM_MESSAGE_EXCEEDS_MAXIMUM,
            errors::stream_store_failed(""),
        ];
        if limits.iter().any(|kind| self.is(kind)) { Reason::QUOTA } else { Reason::IMPLEMENTATION }
    }

    /// Whether another write to the subject came first.
    pub(in crate::mqtt) fn is_conflict(&self) -> bool {
        self.is(&errors::stream_wrong_last_sequence(""))
            || self.is(&errors::STREAM_WRONG_LAST_SEQUENCE_CONSTANT)
    }

    /// Whether a message to be deleted is gone already.
    pub(in crate::mqtt) fn is_deleted(&self) -> bool {
        self.is(&errors::sequence_not_found(""))
            || self.described(&errors::stream_msg_delete_failed("")) == Some("no message found")
    }

    /// Whether the stream has a message of that subject already, and keeps only one.
    pub(in crate::mqtt) fn is_repeated(&self) -> bool {
        self.described(&errors::stream_store_failed(""))
            == Some("maximum messages per subject exceeded")
    }
}

/// Maps the expected `kind` of error to `Ok(None)`.
pub(in crate::mqtt) fn unless<T>(
    result: Result<T, RequestError>,
    kind: &ApiError,
) -> Result<Option<T>, RequestError> {
    match result {
        Err(e) if e.is(kind) => Ok(None),
        result => result.map(Some),
    }
}
