//! Why a request to JetStream has failed, and what that means for its sender.

use crate::base::text::quote;
use thiserror::Error;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum ApiError {
    /// JetStream returned an error.
    #[error("{description} ({code})")]
    Refused { code: u32, description: String },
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

impl ApiError {
    pub(super) const UNAVAILABLE: u32 = 10008;
    pub(super) const NO_CONSUMER: u32 = 10014;
    pub(super) const NO_MESSAGE: u32 = 10037;
    const NO_RESOURCES: u32 = 10023;
    const NO_SEQUENCE: u32 = 10043;
    const DELETE_FAILED: u32 = 10057;
    pub(super) const STREAM_EXISTS: u32 = 10058;
    pub(super) const NO_STREAM: u32 = 10059;
    const WRONG_SEQUENCE: u32 = 10071;
    const STORE_FAILED: u32 = 10077;
    const STREAM_OFFLINE: u32 = 10118;
    const CONSUMER_OFFLINE: u32 = 10119;
    pub(super) const WRITE_IN_FLIGHT: u32 = 10164;

    pub(super) fn is(&self, wanted: u32) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == wanted)
    }

    /// The error for an answer that no leader has given.
    pub(super) fn no_leader() -> Self {
        Self::Refused { code: Self::UNAVAILABLE, description: "there is no leader".to_owned() }
    }

    /// Whether the request may succeed later, as when a stream has no leader or its disk is full.
    pub(super) fn is_temporary(&self) -> bool {
        let codes = [Self::UNAVAILABLE, Self::STREAM_OFFLINE, Self::CONSUMER_OFFLINE];
        let is_disk_full = matches!(self, Self::Refused { code: Self::NO_RESOURCES, description }
            if description.ends_with("is full"));
        codes.into_iter().any(|code| self.is(code))
            || matches!(self, Self::Timeout { .. })
            || is_disk_full
    }

    /// Whether another write to the subject came first.
    pub(super) fn is_conflict(&self) -> bool {
        self.is(Self::WRONG_SEQUENCE) || self.is(Self::WRITE_IN_FLIGHT)
    }

    /// Whether a message to be deleted is gone already.
    pub(super) fn is_deleted(&self) -> bool {
        self.is(Self::NO_SEQUENCE)
            || matches!(self, Self::Refused { code: Self::DELETE_FAILED, description }
                if description == "no message found")
    }

    /// Whether the stream has a message of that subject already, and keeps only one.
    pub(super) fn is_repeated(&self) -> bool {
        matches!(self, Self::Refused { code: Self::STORE_FAILED, description }
            if description == "maximum messages per subject exceeded")
    }
}

/// Maps the expected error `code` to `Ok(None)`.
pub(super) fn unless<T>(result: Result<T, ApiError>, code: u32) -> Result<Option<T>, ApiError> {
    match result {
        Err(e) if e.is(code) => Ok(None),
        result => result.map(Some),
    }
}
