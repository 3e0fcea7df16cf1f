//! The `mirror` and `sources` of stream information.

use super::origin::{Divergence, Origin, Phase};
use crate::base::json::is_zero;
use crate::jetstream::errors::{self, ApiError};
use crate::model::{ExternalStream, SubjectTransformConfig};
use serde::Serialize;

/// An origin as responses describe it.
#[derive(Clone, Debug, Serialize)]
pub struct SourceInfo {
    /// The stream that is read.
    pub name: String,
    /// The prefixes of an origin in another account or domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalStream>,
    /// Messages that the origin has yet to deliver.
    pub lag: u64,
    /// The last sequence read from a source. 0 for a mirror, whose sequences equal the origin's.
    #[serde(skip_serializing_if = "is_zero")]
    pub seq: u64,
    /// Nanoseconds since the last message or heartbeat; -1 without contact.
    pub active: i64,
    /// Why no messages arrive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
    /// Subjects that are read.
    #[serde(skip_serializing_if = "is_zero")]
    pub filter_subject: String,
    /// Filters with their subject transforms.
    #[serde(skip_serializing_if = "is_zero")]
    pub subject_transforms: Vec<SubjectTransformConfig>,
}

impl Origin {
    /// The origin's entry in stream information.
    pub fn info(&self) -> SourceInfo {
        let state = self.state.lock();
        let now = self.ctx.hub.env.clock().now();
        let active = match (state.phase, state.heard) {
            (Phase::Following, Some(heard)) => {
                i64::try_from(now.since(heard).as_nanos()).unwrap_or(i64::MAX)
            }
            _ => -1,
        };
        SourceInfo {
            name: self.source.name.clone(),
            external: self.source.external.clone(),
            lag: state.progress.lag,
            seq: if self.is_mirror { 0 } else { state.progress.stream_seq },
            active,
            error: state.error.clone().or_else(|| state.divergence.map(|it| self.diverged(it))),
            filter_subject: self.source.filter_subject.clone(),
            subject_transforms: self.source.subject_transforms.clone(),
        }
    }

    pub(super) fn diverged(&self, divergence: Divergence) -> ApiError {
        let text = match divergence {
            Divergence::Replaced => {
                "was deleted and made anew: this mirror has stopped, and keeps the old messages. \
                 Create it again to copy the new ones"
            }
            Divergence::Recreated => "was deleted and made anew: this mirror has messages of both",
            Divergence::LostMessages => {
                "has lost messages and uses their sequences again: this mirror lacks the new ones"
            }
        };
        errors::mirror_consumer_setup_failed(format_args!("stream {} {text}", self.source.name))
    }
}
