//! `store export`: gives each Raft group its folder again, after a server with a shared log was killed.

use super::{Args, Keys, SOUND, unwritable};
use crate::base::Env;
use crate::base::fs::{Fs, Sharing, reason};
use crate::base::host::boot_id;
use crate::raft::log::{Layout, LogError};
use crate::store::file::files::FileError;
use crate::store::file::layout::{self, GROUPS, SHARED_LOG};
use std::io::{self, ErrorKind, Write};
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
            dir,
            boot: boot_id(env),
            keys: &|owner| keys.ring(owner).map(Arc::new),
            warn: &|text| env.print_error(&format!("nats-server: {text}\n")),
        };
        if let Some(groups) = layout.restore_folders().map_err(refusal)? {
            *exported.get_or_insert(0) += groups;
        }
    }
    let written = match exported {
        Some(groups) => writeln!(out, "Raft logs exported: {groups}"),
        None => writeln!(out, "Nothing to export: the store has upstream's layout"),
    };
    written.map(|()| SOUND).map_err(|e| unwritable(&e))
}

fn refusal(error: LogError) -> String {
    match error {
        LogError::File(FileError::NoKey(_)) => {
            format!("{error}; add --config with the server's configuration")
        }
        _ => error.to_string(),
    }
}

/// The folders at or below `dir` that have Raft logs. An account's name may have slashes.
fn system_accounts(fs: &dyn Fs, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let children = match fs.read_dir(dir) {
        Err(e) if e.kind() == ErrorKind::NotADirectory => return Ok(Vec::new()),
        children => children?,
    };
    if children.iter().any(|path| path.ends_with(GROUPS) || path.ends_with(SHARED_LOG)) {
        return Ok(vec![dir.to_owned()]);
    }
    let nested =
        children.iter().filter(|path| !layout::IN_ACCOUNT.iter().any(|own| path.ends_with(own)));
    Ok(nested.map(|path| system_accounts(fs, path)).collect::<io::Result<Vec<_>>>()?.concat())
}
