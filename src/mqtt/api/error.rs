//! Why a request to JetStream has failed, and what that means for its sender.

use crate::base::text::quote;
use crate::wire::mqtt::Reason;
use thiserror::Error;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(in crate::mqtt) enum ApiError {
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
    const ACCOUNT_FULL: u32 = 10002;
    pub(in crate::mqtt) const BAD_REQUEST: u32 = 10003;
    pub(in crate::mqtt) const UNAVAILABLE: u32 = 10008;
    pub(in crate::mqtt) const NO_CONSUMER: u32 = 10014;
    pub(in crate::mqtt) const NO_MESSAGE: u32 = 10037;
    const NO_RESOURCES: u32 = 10023;
    const NO_SEQUENCE: u32 = 10043;
    const TOO_LARGE: u32 = 10054;
    const DELETE_FAILED: u32 = 10057;
    pub(in crate::mqtt) const STREAM_EXISTS: u32 = 10058;
    pub(in crate::mqtt) const NO_STREAM: u32 = 10059;
    const WRONG_SEQUENCE: u32 = 10071;
    const STORE_FAILED: u32 = 10077;
    const STREAM_OFFLINE: u32 = 10118;
    const CONSUMER_OFFLINE: u32 = 10119;
    const ID_IN_FLIGHT: u32 = 10158;
    pub(in crate::mqtt) const WRITE_IN_FLIGHT: u32 = 10164;
    pub(in crate::mqtt) const TOO_MANY_REQUESTS: u32 = 10167;

    pub(in crate::mqtt) fn is(&self, wanted: u32) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == wanted)
    }

    /// The error for an answer that no leader has given.
    pub(in crate::mqtt) fn no_leader() -> Self {
        Self::Refused { code: Self::UNAVAILABLE, description: "there is no leader".to_owned() }
    }

    /// The error for a write that another one has forestalled.
    pub(in crate::mqtt) fn conflict() -> Self {
        Self::Refused { code: Self::WRONG_SEQUENCE, description: "wrong last sequence".to_owned() }
    }

    /// Whether the request may succeed later, as when a stream has no leader or its disk is full or fails.
    pub(in crate::mqtt) fn is_temporary(&self) -> bool {
        let codes = [Self::UNAVAILABLE, Self::STREAM_OFFLINE, Self::CONSUMER_OFFLINE];
        let is_disk = match self {
            Self::Refused { code: Self::NO_RESOURCES, description } => {
                description.ends_with("is full")
            }
            Self::Refused { code: Self::STORE_FAILED, description } => {
                description.contains("(os error ")
            }
            _ => false,
        };
        codes.into_iter().any(|code| self.is(code))
            || matches!(self, Self::Timeout { .. })
            || is_disk
    }

    /// Whether the request has met an election or got no answer. It may have taken effect.
    pub(in crate::mqtt) fn is_lost(&self) -> bool {
        self.is(Self::UNAVAILABLE) || matches!(self, Self::Timeout { .. })
    }

    /// Whether a stream has refused a message only for now.
    pub(in crate::mqtt) fn asks_to_wait(&self) -> bool {
        self.is_temporary() || self.is(Self::TOO_MANY_REQUESTS) || self.is(Self::ID_IN_FLIGHT)
    }

    /// What a client of MQTT 5 is told about a message that a stream has refused.
    pub(in crate::mqtt) fn reason(&self) -> Reason {
        let limits = [Self::ACCOUNT_FULL, Self::NO_RESOURCES, Self::TOO_LARGE, Self::STORE_FAILED];
        if limits.into_iter().any(|code| self.is(code)) {
            Reason::QUOTA
        } else {
            Reason::IMPLEMENTATION
        }
    }

    /// Whether another write to the subject came first.
    pub(in crate::mqtt) fn is_conflict(&self) -> bool {
        self.is(Self::WRONG_SEQUENCE) || self.is(Self::WRITE_IN_FLIGHT)
    }

    /// Whether a message to be deleted is gone already.
    pub(in crate::mqtt) fn is_deleted(&self) -> bool {
        self.is(Self::NO_SEQUENCE)
            || matches!(self, Self::Refused { code: Self::DELETE_FAILED, description }
                if description == "no message found")
    }

    /// Whether the stream has a message of that subject already, and keeps only one.
    pub(in crate::mqtt) fn is_repeated(&self) -> bool {
        matches!(self, Self::Refused { code: Self::STORE_FAILED, description }
            if description == "maximum messages per subject exceeded")
    }
}

/// Maps the expected error `code` to `Ok(None)`.
pub(in crate::mqtt) fn unless<T>(
    result: Result<T, ApiError>,
    code: u32,
) -> Result<Option<T>, ApiError> {
    match result {
        Err(e) if e.is(code) => Ok(None),
        result => result.map(Some),
    }
}
