//! What a stream has lost with its files, as its manifest shows it.

use super::{JsAccount, Stream};
use crate::jetstream::context::Context;
use crate::model::LostStreamData;
use crate::store::file::layout;
use crate::store::file::manifest::{LostMessages, Manifest, Manifests};
use crate::store::file::state::Gaps;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

/// A stream's state names at most this many lost sequences, and this many lost consumers.
const LISTED_MAX: (usize, usize) = (100_000, 1000);

/// The manifests of an account's streams.
pub(in crate::jetstream) fn manifests(ctx: &Context, account: &str) -> Manifests {
    Manifests::new(&ctx.hub.env, &ctx.dir, account, ctx.log.redo())
}

/// Durably allows a folder to be removed or renamed, if it is that of a stream, which must not be open. Blocks.
pub(in crate::jetstream) fn release_folder(ctx: &Context, dir: &Path) -> io::Result<()> {
    let streams = dir.parent().filter(|parent| parent.ends_with(layout::STREAMS));
    let account = streams.and_then(|it| it.parent()?.strip_prefix(&ctx.dir).ok());
    let (Some(account), Some(stream)) = (account, dir.file_name()) else { return Ok(()) };
    let account = Vec::from_iter(account.iter().map(|part| part.to_string_lossy())).join("/");
    manifests(ctx, &account).remove(&stream.to_string_lossy())
}

impl JsAccount {
    /// The streams that have a manifest, but no folder. Blocks.
    pub(in crate::jetstream) fn find_lost_streams(&self) -> Vec<String> {
        let (fs, manifests) = (self.ctx.hub.env.fs(), manifests(&self.ctx, &self.account.name));
        let is_missing = |name: &str| {
            fs.metadata(&self.stream_dir(name)).is_err_and(|e| e.kind() == ErrorKind::NotFound)
        };
        let mut names = manifests.names();
        names.retain(|name| is_missing(name) && manifests.lists(name));
        names
    }

    /// The number of streams whose folders are missing, or that a cluster has begun anew after that.
    pub fn num_lost_streams(&self) -> usize {
        let anew = self.streams().iter().filter(|it| it.lost_messages().has_unknown).count();
        self.lost_streams.lock().len() + anew
    }

    /// Stops reporting a lost stream, because a client has deleted or created it. Returns whether it was lost.
    /// Blocks.
    pub(in crate::jetstream) fn forget_lost_stream(&self, name: &str) -> io::Result<bool> {
        let is_lost = self.lost_streams.lock().contains(name);
        if is_lost {
            manifests(&self.ctx, &self.account.name).remove(name)?;
            self.lost_streams.lock().remove(name);
        }
        Ok(is_lost)
    }
}

impl Stream {
    /// The manifest of a stream in files.
    pub(in crate::jetstream) fn manifest(&self) -> Option<&Arc<Manifest>> {
        self.manifest.as_ref()
    }

    /// The number of messages that it has lost for good.
    pub fn num_lost_messages(&self) -> u64 {
        self.manifest().map_or(0, |manifest| manifest.lost().seqs.len())
    }

    /// The messages that it has lost for good.
    pub(super) fn lost_messages(&self) -> Arc<LostMessages> {
        self.manifest().map(|manifest| manifest.lost()).unwrap_or_default()
    }

    /// Durably reports messages of which no replica has a sound record. They count with the size of its other
    /// messages. Returns whether that succeeded. Blocks.
    pub(super) fn note_lost_messages(&self, seqs: &Gaps) -> bool {
        let Some(manifest) = self.manifest().filter(|_| !seqs.is_empty()) else { return true };
        let state = self.state();
        let noted = manifest.add_lost(seqs, (state.messages, state.bytes));
        noted.inspect_err(|e| self.write_failed(e)).is_ok()
    }

    /// Reports that this only copy has begun anew, and does not know what it had. Blocks.
    pub(in crate::jetstream) fn note_unknown_loss(&self) {
        if let Some(Err(e)) = self.manifest().map(|manifest| manifest.add_unknown_loss()) {
            self.write_failed(&e);
        }
    }

    /// The number of its consumers that have lost their states.
    pub fn num_lost_consumers(&self) -> usize {
        self.reported_consumers().len()
    }

    /// The lost consumers. In a cluster, those count whose only copy is still on this server.
    fn reported_consumers(&self) -> Vec<String> {
        let mut names = Vec::from_iter(self.lost_consumers.lock().iter().cloned());
        if !names.is_empty()
            && let Some(account) = self.account.upgrade()
            && let Some(node) = account.node()
        {
            names.retain(|name| {
                let assigned = node.consumer(&account.account.name, &self.name, name);
                assigned.is_some_and(|it| it.group.has(node.id) && !it.group.is_replicated())
            });
        }
        names
    }

    /// Whether the files of this consumer were missing, and no client has created it again or deleted it.
    pub(in crate::jetstream) fn has_lost_consumer(&self, name: &str) -> bool {
        self.lost_consumers.lock().contains(name)
    }

    /// Reports the consumers whose files are `missing`, and those that a cluster has replaced earlier. Returns those
    /// for which the stream has to keep its messages. In a cluster there are none, since the table creates them
    /// again. Blocks.
    pub(in crate::jetstream) fn note_lost_consumers(&self, missing: Vec<String>) -> Vec<String> {
        missing.iter().for_each(|name| self.note_lost_consumer(name));
        let Some(manifest) = self.manifest().filter(|_| self.ctx.is_clustered()) else {
            return missing;
        };
        for name in &missing {
            // After an error, the next start finds the same.
            _ = (manifest.set_consumer_lost(name, true))
                .and_then(|()| manifest.release_consumer(name, false));
        }
        let all = manifest.lost_consumers();
        self.lost_consumers.lock().extend(all);
        Vec::new()
    }

    /// Stops reporting a consumer as lost. Blocks.
    pub(in crate::jetstream) fn forget_lost_consumer(&self, name: &str) {
        let was_lost = self.lost_consumers.lock().remove(name);
        // After an error, the next start reports it again.
        self.manifest().filter(|_| was_lost).inspect(|it| _ = it.set_consumer_lost(name, false));
    }

    fn note_lost_consumer(&self, name: &str) {
        let remedy = match self.ctx.is_clustered() {
            true => "Unless it has replicas, it delivers its messages again",
            false => {
                "With interest retention, the stream keeps its messages until the consumer is created again or deleted"
            }
        };
        let (log, stream) = (&self.ctx.hub.log, &self.name);
        log.warn(format_args!(
            "Consumer '{stream} > {name}' is lost: its files are missing. {remedy}"
        ));
        self.lost_consumers.lock().insert(name.to_owned());
    }

    /// The `lost` of its state.
    pub(super) fn lost(&self) -> Option<LostStreamData> {
        let lost = self.manifest()?.lost();
        let data = LostStreamData {
            msgs: lost.seqs.iter().take(LISTED_MAX.0).collect(),
            bytes: lost.bytes,
            consumers: self.reported_consumers().into_iter().take(LISTED_MAX.1).collect(),
        };
        Some(data).filter(|data| *data != LostStreamData::default())
    }
}
