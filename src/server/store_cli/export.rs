//! `store export`: gives a store upstream's layout again, after a kill or a power cut.

use super::find::system_accounts;
use super::{Args, Keys, SOUND, unwritable};
use crate::base::Env;
use crate::base::fs::{Sharing, reason};
use crate::base::host::cache_id;
use crate::raft::log::{Layout, LogError};
use crate::store::file::files::FileError;
use crate::store::file::layout::SHARED_LOG;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) fn run(env: &Env, args: &Args, out: &mut dyn Write) -> Result<u8, String> {
    let (fs, keys) = (env.fs(), Keys::load(env, args)?);
    let problem = |e: io::Error| format!("{}: {}", args.dir, reason(&e));
    let dir = env.absolute(&args.dir).map_err(problem)?;
    fs.metadata(&dir).map_err(problem)?;
    let is_store = |dir: &PathBuf| dir.ends_with("jetstream") && fs.metadata(dir).is_ok();
    let store = [dir.join("jetstream"), dir].into_iter().find(is_store);
    let store =
        store.ok_or_else(|| format!("{}: not a store; name the server's store_dir", args.dir))?;
    let _lock = super::lock(env, &store, Sharing::Exclusive)?;
    let mut exported = None;
    for dir in system_accounts(fs, &store).map_err(problem)? {
        let layout = Layout {
            env,
            store: &store,
            dir,
            boot: cache_id(env, &store),
            keys: &|owner| keys.ring(owner).map(Arc::new),
            warn: &|text| env.print_error(&format!("nats-server: {text}\n")),
        };
        if let Some(groups) = layout.restore_folders().map_err(refusal)? {
            *exported.get_or_insert(0) += groups;
        }
    }
    let written = match exported {
        Some(0) => writeln!(out, "The server's log is exported"),
        Some(groups) => writeln!(out, "Raft logs exported: {groups}"),
        None => writeln!(out, "Nothing to export: the store has upstream's layout"),
    };
    written.map(|()| SOUND).map_err(|e| unwritable(&e))
}

/// Says so if `dir` is in a store whose last server has left its log, which only a start or an export reads.
pub(super) fn warn_if_due(env: &Env, dir: &Path) {
    let (fs, inner) = (env.fs(), dir.join("jetstream"));
    let is_store = |path: &&Path| path.ends_with("jetstream") && fs.metadata(path).is_ok();
    let Some(store) = inner.ancestors().find(is_store) else { return };
    let has_log = |account: &PathBuf| fs.metadata(&account.join(SHARED_LOG)).is_ok();
    if fs.read_dir(store).is_ok_and(|accounts| accounts.iter().any(has_log))
        && fs.lock_dir(store, Sharing::Shared).is_ok()
    {
        env.print_error(
            "nats-server: the server has crashed, so these files may lack its last messages; \
             run `nats-server store export` first\n",
        );
    }
}

fn refusal(error: LogError) -> String {
    match error {
        LogError::File(FileError::NoKey(_)) => {
            format!("{error}; add --config with the server's configuration")
        }
        _ => error.to_string(),
    }
}
