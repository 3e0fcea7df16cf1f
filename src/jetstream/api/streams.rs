//! Requests about streams.

use super::cluster::streams::{
    propose_cancel_move, propose_create, propose_delete, propose_update,
};
use super::{Call, Mode};
use crate::base::json::{self, Decoder};
use crate::jetstream::assets::{creation, open};
use crate::jetstream::common::response::{Answer, success};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::Action;
use crate::jetstream::metadata;
use crate::jetstream::plan::stream_config::{self, Setting};
use crate::jetstream::stream::Stream;
use crate::model::StreamConfig;
use crate::model::api::RequestFlags;
use std::sync::Arc;

/// Decodes the request's configuration and `pedantic` flag.
fn config(call: &Call<'_>) -> Result<(StreamConfig, bool), ApiError> {
    let request = call.decoder("StreamConfigRequest");
    let config = call.read(&Decoder { also: &["pedantic"], ..request })?;
    let flags: RequestFlags = call.read(&Decoder { strict: false, ..request })?;
    Ok((config, flags.pedantic))
}

/// Like [`config`], for a new stream.
pub(super) fn new_config(call: &Call<'_>) -> Result<(StreamConfig, bool), ApiError> {
    let (config, pedantic) = config(call)?;
    if config.name == call.name(2) { Ok((config, pedantic)) } else { Err(errors::STREAM_MISMATCH) }
}

/// A single server's answer to a creation. As upstream, it also says `did_create` if the stream existed.
pub(super) fn created(stream: &Arc<Stream>) -> Vec<u8> {
    stream.create_response(true)
}

/// `STREAM.CREATE.<stream>`.
pub(super) fn create(call: &Call<'_>) -> Answer {
    let (config, pedantic) = new_config(call)?;
    if let Mode::Clustered(cluster) = &call.mode {
        return propose_create(cluster, call, &config, pedantic);
    }
    Ok(created(&creation::create_stream(call.account, config, pedantic)?))
}

/// `STREAM.UPDATE.<stream>`.
pub(super) fn update(call: &Call<'_>) -> Answer {
    let (config, pedantic) = config(call)?;
    let (account, name) = (call.account, call.name(2));
    // As upstream, a fault of the configuration is reported before a missing stream.
    let check = |old: Result<Arc<StreamConfig>, ApiError>, setting: &Setting<'_>| {
        let mut config = stream_config::check(config.clone(), setting)?;
        if config.name != name {
            return Err(errors::STREAM_MISMATCH);
        }
        let old = old?;
        metadata::set_stream_level(&mut config);
        if setting.clustered {
            stream_config::check_scaling(&config, &old, setting)?;
        }
        let mut new = stream_config::check_update(&old, config, setting)?;
        metadata::copy_predecessors(&mut new.metadata, &old.metadata);
        Ok(new)
    };
    if let Mode::Clustered(cluster) = &call.mode {
        return propose_update(cluster, call, &name, pedantic, check);
    }
    let stream = account.stream(&name);
    let old = stream.clone().map(|stream| stream.config());
    let new = account.check(pedantic, |setting| check(old, setting))?;
    let stream = stream?;
    stream.update(new, false)?;
    account.publish_stream_advisory(&name, Action::Modify);
    call.log_change("updates", "stream", &[&name]);
    Ok(json::compact(&stream.info()))
}

/// `STREAM.DELETE.<stream>`.
pub(super) fn delete(call: &Call<'_>) -> Answer {
    call.no_body()?;
    let name = call.name(2);
    if let Mode::Clustered(cluster) = &call.mode {
        return propose_delete(cluster, call, &name);
    }
    open::delete_stream(call.account, &name)?;
    call.log_change("deletes", "stream", &[&name]);
    success()
}

/// `STREAM.CANCEL_MOVE.<stream>`.
pub(super) fn cancel_move(call: &Call<'_>) -> Answer {
    propose_cancel_move(call.required_cluster()?, call, &call.name(2))
}
