//! The messages that a stream has refused, by cause. Metrics, alerts and the console's findings come from here, so
//! a refusal cannot lack its signal.

use crate::base::lock::{Mutex, Rank};
use crate::jetstream::errors::{self, ApiError};
use crate::model::Time;
use crate::store::stream::StoreError;
use serde::{Serialize, Serializer};

/// Why a message was refused, as far as that decides who has to do what.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The disk of its server, or of too many replicas, is full.
    DiskFull,
    /// `max_file_store`, `max_memory_store`, or the machine's memory.
    ServerLimit,
    /// A limit of the account, its budget for overhead included.
    AccountLimit,
    /// A limit of a stream that discards new messages.
    StreamLimit,
    /// The message or its headers are too large.
    TooLarge,
    /// Messages come faster than the stream or its rate limit takes them.
    Overload,
    /// The store cannot write.
    Store,
    /// A condition that the publisher has set is not met. That is how locks and updates of keys work.
    Condition,
    /// The stream does not allow what the message asks for.
    Invalid,
}

impl Cause {
    /// Errors are upstream's, whose codes do not tell all causes apart.
    fn of(error: &ApiError) -> Self {
        let is = |other: ApiError| other.err_code == error.err_code;
        let says = |other: StoreError| error.description == other.to_string();
        if is(errors::INSUFFICIENT_RESOURCES) {
            if *error == errors::INSUFFICIENT_RESOURCES {
                Self::ServerLimit
            } else {
                Self::DiskFull
            }
        } else if is(errors::ACCOUNT_RESOURCES_EXCEEDED) || is(errors::NO_LIMITS) {
            Self::AccountLimit
        } else if is(errors::STREAM_MESSAGE_EXCEEDS_MAXIMUM)
            || is(errors::STREAM_HEADER_EXCEEDS_MAXIMUM)
        {
            Self::TooLarge
        } else if error.code == errors::STREAM_TOO_MANY_REQUESTS.code {
            Self::Overload
        } else if is(errors::STREAM_WRONG_LAST_SEQUENCE_CONSTANT)
            || is(errors::stream_wrong_last_sequence(""))
            || is(errors::stream_wrong_last_msg_id(""))
        {
            Self::Condition
        } else if !is(errors::stream_store_failed("")) {
            Self::Invalid
        } else if says(StoreError::MaxMsgsPerSubject) {
            Self::Condition
        } else if says(StoreError::MaxMsgs) || says(StoreError::MaxBytes) {
            Self::StreamLimit
        } else if says(StoreError::TooLarge) {
            Self::TooLarge
        } else if error.description.contains(super::overhead::BUDGET) {
            Self::AccountLimit
        } else {
            Self::Store
        }
    }

    /// Its name in metrics and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::DiskFull => "disk_full",
            Self::ServerLimit => "server_limit",
            Self::AccountLimit => "account_limit",
            Self::StreamLimit => "stream_limit",
            Self::TooLarge => "too_large",
            Self::Overload => "overload",
            Self::Store => "store",
            Self::Condition => "condition",
            Self::Invalid => "invalid",
        }
    }
}

impl Serialize for Cause {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.name())
    }
}

/// The refusals for one cause.
#[derive(Clone, Debug, Serialize)]
pub struct Refused {
    /// The cause.
    pub cause: Cause,
    /// How many there were on this server.
    pub messages: u64,
    /// When the last one was.
    pub time: Time,
    /// What its publisher was told, or would have been.
    pub error: ApiError,
}

/// The refusals of one stream on this server.
#[derive(Debug)]
pub struct Refusals(Mutex<Vec<Refused>>);

impl Default for Refusals {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, Vec::new()))
    }
}

impl Refusals {
    /// Counts messages that were refused with an error, whether or not their publishers wait for it.
    #[cold]
    pub fn count(&self, error: &ApiError, messages: u64, now_ns: i64) {
        if messages == 0 {
            return;
        }
        let (cause, time) = (Cause::of(error), Time::from_unix_ns(now_ns));
        let (mut all, error) = (self.0.lock(), error.clone());
        match all.iter_mut().find(|it| it.cause == cause) {
            Some(it) => *it = Refused { cause, messages: it.messages + messages, time, error },
            None => all.push(Refused { cause, messages, time, error }),
        }
    }

    /// All causes that have occurred.
    pub fn all(&self) -> Vec<Refused> {
        self.0.lock().clone()
    }

    /// Those that somebody should look into.
    pub fn troubles(&self) -> Vec<Refused> {
        self.0.lock().iter().filter(|it| it.cause != Cause::Condition).cloned().collect()
    }
}
