//! Requests about streams.

use super::Call;
use crate::base::json;
use crate::jetstream::assets::open;
use crate::jetstream::common::response::{Answer, success};
use crate::jetstream::errors::{self, ApiError};
use crate::model::StreamConfig;
use crate::wire::json::Decoder;
use serde::Deserialize;

/// The fields of a create or update request besides the configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RequestFlags {
    pedantic: bool,
}

/// Decodes the request's configuration and `pedantic` flag.
pub(super) fn config(call: &Call<'_>) -> Result<(StreamConfig, bool), ApiError> {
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
    let stream = open::create_stream(call.account, config, pedantic)?;
    // As upstream, a single server also says so of a stream that exists.
    Ok(stream.create_response(true))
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
