//! What tells a stream or consumer from its successor of the same name.
//!
//! A server that was down may never see the entry that deleted an asset, since a snapshot skips it.
//! The folders of streams, consumers and their logs therefore name their asset in `identity.idx`.
//! The time in `meta.inf` will not do: in upstream's files it may differ from the assignment's.
//!
//! The file also names the *history* of the meta log that assigned the asset. A log that was lost
//! or damaged begins a new history. Within one history, an asset that has left the table
//! was deleted; across two, nobody can tell. A power cut ends no history, because an assignment is
//! durable before its folder gets the file.

use super::Assets;
use crate::base::json;
use crate::jetstream::common::subjects::META;
use crate::jetstream::consumer::Consumer;
use crate::jetstream::plan::assignment::RaftGroup;
use crate::jetstream::plan::identity::Identity;
use crate::jetstream::stream::JsAccount;
use crate::model::FileStreamInfo;
use crate::raft::log::Note;
use crate::store::file::files;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

/// In the folder of a stream, a consumer or a log.
const IDENTITY: &str = Note::Identity.file();
const HISTORY_LEN: usize = 16;
const MODE: u32 = 0o600;

/// The content of `identity.idx`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedIdentity {
    pub identity: Identity,
    history: String,
}

/// The time of creation in a stream's `meta.inf`, if that is readable. Blocks.
pub(super) fn stored_creation(account: &JsAccount, name: &str) -> Option<i64> {
    let (ctx, dir) = (&account.ctx, account.stream_dir(name));
    let keys = ctx.keys(&account.account.name);
    let meta = files::meta(ctx.hub.env.fs(), &dir, name, name, keys.as_deref()).ok()?;
    Some(FileStreamInfo::decode(&meta.content).ok()?.created.unix_ns())
}

impl Assets {
    /// Continues the history of the meta log, or begins a new one if that log was lost or damaged.
    /// Returns whether there was one, which upstream's stores lack. Blocks.
    pub fn open_history(&self) -> bool {
        let logs = self.node.shared_logs();
        let saved = logs.note(META, Note::History).and_then(|saved| String::from_utf8(saved).ok());
        let had_one = saved.is_some();
        let saved = saved.filter(|saved| saved.len() == HISTORY_LEN);
        self.history.get_or_init(|| {
            saved.unwrap_or_else(|| {
                let new = self.ctx.hub.rng().letters(HISTORY_LEN);
                logs.save_note(META, Note::History, new.as_bytes());
                logs.sync();
                new
            })
        });
        had_one
    }

    /// Whether a folder without an identity that is older than its assignment counts as a
    /// predecessor's after a power cut. It may also be one that upstream wrote, so an only copy does not.
    pub(super) fn suspects_older_folders(&self, group: &RaftGroup) -> bool {
        group.peers.len() > 1 && self.node.meta.lock().may_lack_identities
    }

    /// The identity in a folder. Upstream's folders have none, and a damaged one counts as none.
    /// Blocks.
    pub(super) fn saved_identity(&self, dir: &Path) -> Option<SavedIdentity> {
        json::from_slice(&self.ctx.hub.env.fs().read(&dir.join(IDENTITY)).ok()?).ok()
    }

    /// Like [`Assets::saved_identity`], for the log of a group.
    pub(super) fn identity_of_log(&self, group: &str) -> Option<SavedIdentity> {
        json::from_slice(&self.node.shared_logs().note(group, Note::Identity)?).ok()
    }

    /// Whether the table has followed the asset since its folder was written.
    pub(super) fn is_of_this_history(&self, saved: &SavedIdentity) -> bool {
        self.history.get() == Some(&saved.history)
    }

    /// Like [`Assets::save_identity`]. That of a new consumer shares the sync of its other files. Blocks.
    pub(super) fn save_consumer_identity(
        &self,
        consumer: &Arc<Consumer>,
        dir: Option<&Path>,
        identity: Identity,
    ) {
        let is_missing = |dir: &Path| self.ctx.hub.env.fs().metadata(&dir.join(IDENTITY)).is_err();
        if dir.is_some_and(is_missing) {
            // After an error, the next step tries again, and logs the cause.
            _ = consumer.add_file(IDENTITY, &self.encoded(identity.clone()));
        }
        self.save_identity(dir, identity);
    }

    fn encoded(&self, identity: Identity) -> Vec<u8> {
        json::compact(&SavedIdentity {
            identity,
            history: self.history.get().cloned().unwrap_or_default(),
        })
    }

    /// Saves an asset's identity in its folder and in its log, where they exist. The file is durable at once: a folder
    /// without it, or with a torn one, would pass for that of any stream of its name. Blocks.
    pub(super) fn save_identity(&self, dir: Option<&Path>, identity: Identity) {
        let (group, content) = (identity.group.clone(), self.encoded(identity));
        self.node.shared_logs().save_note(&group, Note::Identity, &content);
        let fs = self.ctx.hub.env.fs();
        // With `always`, a majority has synced the assignment before any server applies it.
        let is_saved = |dir: &Path| fs.read(&dir.join(IDENTITY)).is_ok_and(|it| it == content);
        if !self.ctx.options.load().sync_always && !dir.is_none_or(is_saved) {
            self.node.shared_logs().sync();
        }
        if let Some(path) = dir.map(|dir| dir.join(IDENTITY))
            && !fs.read(&path).is_ok_and(|saved| saved == content)
            && let Err(e) = fs.replace(&path, &content, MODE)
            && e.kind() != ErrorKind::NotFound
        {
            self.ctx.hub.log.warn(format_args!("{}: {e}", path.display()));
        }
    }
}
