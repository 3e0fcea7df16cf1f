//! Streams on disk that this server cannot run, because a later version made them. They stay as
//! they are, and requests about them are answered with the reason.

use crate::jetstream::account::JsAccount;
use crate::jetstream::cluster::assignment::{Assigned, ConsumerAssignment, StreamAssignment};
use crate::jetstream::metadata;
use crate::model::{ConsumerConfig, FileConsumerInfo, FileStreamInfo, StreamConfig};
use crate::store::file::{files, layout};
use crate::wire::json::Decoder;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// A stream that cannot run here.
#[derive(Clone, Debug)]
pub struct Offline {
    /// Its configuration, as far as this server knows its fields.
    pub config: Arc<StreamConfig>,
    /// Why the stream cannot run.
    pub reason: String,
    /// Its consumers that cannot run here either, and why.
    pub consumers: BTreeMap<String, String>,
}

impl Offline {
    /// Checks whether an assigned stream must stay offline; `None` if it can run.
    pub(in crate::jetstream) fn assigned(assigned: &Assigned) -> Option<Self> {
        let consumers = assigned
            .consumers
            .values()
            .filter_map(|one| Some((one.name.clone(), Self::consumer_reason(one)?)));
        Self::new(
            assigned.stream.config.clone(),
            Self::stream_reason(&assigned.stream),
            consumers.collect(),
        )
    }

    /// Why this server cannot run an assigned stream, whatever its consumers are.
    pub(in crate::jetstream) fn stream_reason(stream: &StreamAssignment) -> Option<String> {
        let level = metadata::unsupported_level(&stream.config.metadata);
        assigned_reason::<StreamConfig>(stream.written.get(), level)
    }

    /// Why this server cannot run an assigned consumer.
    pub(in crate::jetstream) fn consumer_reason(consumer: &ConsumerAssignment) -> Option<String> {
        let level = metadata::unsupported_level(&consumer.config.metadata);
        assigned_reason::<ConsumerConfig>(consumer.written.get(), level)
    }

    fn new(
        config: Arc<StreamConfig>,
        own: Option<String>,
        consumers: BTreeMap<String, String>,
    ) -> Option<Self> {
        let stopped = |name: &String| format!("stopped - unsupported consumer {name:?}");
        let reason = own.or_else(|| consumers.keys().next().map(stopped))?;
        Some(Self { config, reason, consumers })
    }

    /// Checks whether the stream in a folder must stay offline. `None` if it can run, or if its
    /// files are unreadable, which opening it reports.
    pub(in crate::jetstream) fn on_disk(account: &JsAccount, dir: &Path) -> Option<Self> {
        let fs = account.ctx.hub.env.fs();
        let keys = account.ctx.keys(&account.account.name);
        let name = dir.file_name()?.to_str()?;
        let meta = files::meta(fs, dir, name, name, keys.as_deref()).ok()?;
        let config = FileStreamInfo::decode(&meta.content).ok()?.config;
        let mut consumers = BTreeMap::new();
        for dir in fs.read_dir(&dir.join(layout::CONSUMERS)).unwrap_or_default() {
            let Some(consumer) = dir.file_name().and_then(|name| name.to_str()) else { continue };
            let asset = layout::consumer_asset(name, consumer);
            let hashed = format!("{name}/{consumer}");
            let Ok(meta) = files::meta(fs, &dir, &asset, &hashed, keys.as_deref()) else {
                continue;
            };
            let Ok(info) = FileConsumerInfo::decode(&meta.content) else { continue };
            let level = metadata::unsupported_level(&info.config.metadata);
            let also = &["Created", "Name"];
            if let Some(reason) = reason::<ConsumerConfig>(&meta.content, also, level) {
                consumers.insert(consumer.to_owned(), reason);
            }
        }
        let level = metadata::unsupported_level(&config.metadata);
        let own = reason::<StreamConfig>(&meta.content, &["Created"], level);
        Self::new(Arc::new(config), own, consumers)
    }
}

/// Why this server cannot run a stored configuration. `also` lists further known fields; `level` is
/// the error for an unsupported API level, if any.
fn reason<T: DeserializeOwned + Default>(
    content: &[u8],
    also: &'static [&'static str],
    level: Option<String>,
) -> Option<String> {
    let known = Decoder { strict: true, also, ..Decoder::default() }.decode::<T>(content);
    match (level, known) {
        (level, Ok(_)) => level,
        (None, Err(e)) => Some(format!("decoding error: {e}")),
        (Some(_), Err(e)) => Some(config_error(&e.to_string())),
    }
}

/// Like [`reason`], for an assignment. Its meta leader has understood the configuration, so an
/// unknown field means a newer server, whatever the API level.
fn assigned_reason<T: DeserializeOwned + Default>(
    written: &str,
    level: Option<String>,
) -> Option<String> {
    let known = Decoder { strict: true, ..Decoder::default() }.decode::<T>(written.as_bytes());
    known.err().map(|e| config_error(&e.to_string())).or(level)
}

fn config_error(error: &str) -> String {
    format!("unsupported - config error: {}", error.strip_prefix("json: ").unwrap_or(error))
}
