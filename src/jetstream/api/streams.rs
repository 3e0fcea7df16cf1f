//! Requests about streams.

use super::{Answer, Call, success};
use crate::base::json;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::stream::{Stream, StreamInfo};
use crate::model::StreamConfig;
use crate::wire::json::Decoder;
use serde::{Deserialize, Serialize};

/// The body of a stream create response.
#[derive(Serialize)]
struct Created {
    #[serde(flatten)]
    info: StreamInfo,
    #[serde(skip_serializing_if = "json::is_zero")]
    did_create: bool,
}

/// The fields of a create or update request besides the configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RequestFlags {
    pedantic: bool,
}

/// Decodes the request's configuration and `pedantic` flag.
pub(in crate::jetstream) fn config(call: &Call<'_>) -> Result<(StreamConfig, bool), ApiError> {
    let request = call.decoder("StreamConfigRequest");
    let config = call.read(&Decoder { also: &["pedantic"], ..request })?;
    let flags: RequestFlags = call.read(&Decoder { strict: false, ..request })?;
    Ok((config, flags.pedantic))
}

/// `STREAM.CREATE.<stream>`.
pub(super) fn create(call: &Call<'_>) -> Answer {
    let (config, pedantic) = config(call)?;
    if config.name != call.name(2) {
        return Err(errors::STREAM_MISMATCH);
    }
    let stream = call.account.create_stream(config, pedantic)?;
    // As upstream, a single server also says so of a stream that exists.
    Ok(created(&stream, true))
}

/// Encodes the create response for a stream.
pub(in crate::jetstream) fn created(stream: &Stream, did_create: bool) -> Vec<u8> {
    json::compact(&Created { info: stream.info(), did_create })
}

/// `STREAM.UPDATE.<stream>`.
pub(super) fn update(call: &Call<'_>) -> Answer {
    let (config, pedantic) = config(call)?;
    let stream = call.account.update_stream(&call.name(2), config, pedantic)?;
    Ok(json::compact(&stream.info()))
}

/// `STREAM.DELETE.<stream>`.
pub(super) fn delete(call: &Call<'_>) -> Answer {
    call.no_body()?;
    call.account.delete_stream(&call.name(2))?;
    success()
}
