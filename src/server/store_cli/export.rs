//! `store export`: gives a store upstream's layout again, after a kill or a power cut.

use super::find::{self, system_accounts};
use super::{Args, Keys, SOUND, unwritable};
use crate::base::Env;
use crate::base::fs::{Sharing, reason};
use crate::base::host::cache_id;
use crate::raft::log::{Layout, LogError};
use crate::store::file::consumer_store::{FileConsumerStore, Place};
use crate::store::file::consumers::{self, ConsumerError};
use crate::store::file::files::FileError;
use crate::store::file::layout::{self, SHARED_LOG};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) fn run(env: &Env, args: &Args, out: &mut dyn Write) -> Result<u8, String> {
    let (fs, keys) = (env.fs(), Keys::load(env, args)?);
    let problem = |e: io::Error| format!("{}: {}", args.dir(), reason(&e));
    let dir = env.absolute(args.dir()).map_err(problem)?;
    fs.metadata(&dir).map_err(problem)?;
    let is_store = |dir: &PathBuf| dir.ends_with("jetstream") && fs.metadata(dir).is_ok();
    let store = [dir.join("jetstream"), dir].into_iter().find(is_store);
    let store =
        store.ok_or_else(|| format!("{}: not a store; name the server's store_dir", args.dir()))?;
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
    for stream in find::streams(fs, &store)?.streams {
        if fold_journals(env, &stream, &keys)? {
            exported.get_or_insert(0);
        }
    }
    let written = match exported {
        Some(0) => writeln!(out, "The server's log is exported"),
        Some(groups) => writeln!(out, "Raft logs exported: {groups}"),
        None => writeln!(out, "Nothing to export: the store has upstream's layout"),
    };
    written.map(|()| SOUND).map_err(|e| unwritable(&e))
}

/// Folds the journals of a stream's consumers, which upstream's server ignores, into their state files. Returns
/// whether there were any.
fn fold_journals(env: &Env, stream: &find::Place, keys: &Keys) -> Result<bool, String> {
    let (fs, keys, mut has_folded) = (env.fs(), keys.ring(&stream.account), false);
    let folders = fs.read_dir(&stream.dir.join(layout::CONSUMERS)).unwrap_or_default();
    for dir in folders.iter().filter(|dir| fs.metadata(&dir.join(layout::CONSUMER_JOURNAL)).is_ok())
    {
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let found = consumers::consumer(fs, dir, &stream.stream, &name, keys.as_ref());
        let info = match found.info.and_then(|info| found.state.map(|_| info)) {
            Ok(info) => info,
            Err(ConsumerError::File(error @ FileError::NoKey(_))) => {
                return Err(refusal(LogError::File(error)));
            }
            // A damaged consumer must not keep the whole store from upstream's server.
            Err(error) => {
                env.print_error(&format!("nats-server: a consumer stays as it is: {error}\n"));
                continue;
            }
        };
        let own = env.clone();
        let place = Place {
            fs: env.shared_fs(),
            stream_dir: &stream.dir,
            keys: keys.as_ref(),
            entropy: Box::new(move |buf| own.entropy(buf)),
            log: None,
        };
        let mut consumer = FileConsumerStore::open(place, &info).map_err(|e| e.to_string())?;
        consumer.flush().map_err(|e| format!("{}: {e}", dir.display()))?;
        has_folded = true;
    }
    Ok(has_folded)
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
