//! A stream's configuration, prepared once for ingesting.

use super::answers::Acks;
use crate::base::Rng;
use crate::jetstream::context::Context;
use crate::jetstream::errors::{self, ApiError};
use crate::model::StreamConfig;
use crate::store::limits::Limits;
use crate::wire::transform::{MatchError, Transform};
use std::borrow::Cow;
use std::sync::Arc;

const SECOND_NS: i64 = 1_000_000_000;

/// A configuration, prepared for ingesting.
#[derive(Debug)]
pub struct Rules {
    /// The configuration.
    pub config: Arc<StreamConfig>,
    /// Its limits. Those of a replica's store come from the log.
    pub limits: Limits,
    /// The encoder for acks.
    pub acks: Acks,
    /// The republish transform.
    pub republish: Option<Transform>,
    transform: Option<Transform>,
}

impl Rules {
    /// Prepares a validated configuration.
    pub fn new(ctx: &Context, config: Arc<StreamConfig>) -> Self {
        let compile =
            |source: &str, destination: &str| Transform::new(source, destination).ok().flatten();
        let transform = config.subject_transform.as_ref();
        let republish = config.republish.as_ref();
        Self {
            limits: Limits::of(&config),
            acks: Acks::new(&config.name, &ctx.options.load().domain),
            transform: transform.and_then(|of| compile(&of.src, &of.dest)),
            republish: republish.and_then(|of| compile(&of.src, &of.dest)),
            config,
        }
    }

    /// The subject to store a message under: transformed if the transform matches.
    ///
    /// # Errors
    /// If the transformed subject is too long, or there is none: replicas take that for flow control.
    pub fn checked_subject<'a>(
        &self,
        subject: &'a [u8],
        rng: &mut Rng,
    ) -> Result<Cow<'a, [u8]>, ApiError> {
        match self.transform.as_ref().map(|of| of.match_subject(subject, rng)) {
            _ if subject.is_empty() => Err(errors::stream_store_failed(MatchError::BadSubject)),
            Some(Ok(changed)) => Ok(Cow::Owned(changed)),
            Some(Err(error @ MatchError::TooLong)) => Err(errors::stream_store_failed(error)),
            _ => Ok(Cow::Borrowed(subject)),
        }
    }

    /// Like [`Rules::checked_subject`], for a look ahead at a message that is checked later.
    pub fn subject<'a>(&self, subject: &'a [u8], rng: &mut Rng) -> Cow<'a, [u8]> {
        self.checked_subject(subject, rng).unwrap_or(Cow::Borrowed(subject))
    }

    /// Whether a message may purge others.
    pub fn allows_rollup(&self) -> bool {
        self.config.allow_rollup_hdrs && !self.config.deny_purge
    }

    /// The TTL of subject delete markers in seconds; 0 means no markers.
    pub fn marker_ttl_s(&self) -> i64 {
        self.config.subject_delete_marker_ttl.0 / SECOND_NS
    }

    /// Whether a message of these sizes exceeds the maximum.
    pub fn is_too_large(&self, headers: usize, payload: usize) -> bool {
        let max = usize::try_from(self.config.max_msg_size).ok().filter(|max| *max > 0);
        max.is_some_and(|max| headers + payload > max)
    }
}
