//! `STREAM.RESTORE.<stream>`: a stream from an archive that comes in chunks.

use super::cluster::streams::propose_restore;
use super::{Call, Mode};
use crate::jetstream::assets::upload;
use crate::jetstream::common::response::Answer;
use crate::jetstream::errors::{self, ApiError};
use crate::model::{StreamConfig, StreamState, Time};
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiStreamRestoreRequest")]
struct RestoreRequest {
    config: StreamConfig,
    /// Clients send a state, but the archive's own is used.
    #[serde(rename = "state")]
    _state: StreamState,
}

/// The configuration of the stream that a request wants restored.
///
/// # Errors
/// If the body is invalid, or names a different stream than the subject.
fn requested(call: &Call<'_>) -> Result<StreamConfig, ApiError> {
    let mut request: RestoreRequest = call.required_body()?;
    let name = call.name(2);
    if request.config.name.is_empty() {
        request.config.name.clone_from(&name);
    }
    match request.config.name == name {
        true => Ok(request.config),
        false => Err(errors::STREAM_MISMATCH),
    }
}

/// `STREAM.RESTORE.<stream>`: responds with the subject to send the chunks to.
pub(super) fn restore(call: &Call<'_>) -> Answer {
    let (account, config) = (call.account, requested(call)?);
    if let Mode::Clustered(cluster) = &call.mode {
        return propose_restore(cluster, call, &config);
    }
    let config = account.check_restore(config).map_err(|error| {
        // Clients know this as a failure of the restore, which is when upstream finds it.
        if error == errors::STREAM_SUBJECT_OVERLAP { errors::stream_restore(error) } else { error }
    })?;
    let created = Time::from_unix_ns(account.ctx.now_ns());
    let name = config.name.clone();
    let (answer, restore) = upload::begin(account, config, created, Some(call.client()))?;
    call.log_change("restores", "stream", &[&name]);
    call.afterwards(async move { restore.run().await.respond() });
    Ok(answer)
}
