//! Opens the log of a group, or creates it.

use super::log::GroupLog;
use super::{Group, GroupSetup, Node};
use crate::base::host::cache_id;
use crate::jetstream::context::Context;
use crate::model::{FileStreamInfo, StreamConfig, Time};
use crate::raft::core::Core;
use crate::raft::log::{BLOCK_LEN, Log, LogError, Opened, Options, SharedLog};
use crate::store::file::files::FileError;
use crate::store::file::spelling;
use crate::store::wal::Wal;
use std::sync::Arc;

/// Returns the log, and whether this server had one before. A log that is damaged beyond repair is
/// set aside: the member then begins like one that has lost its disk, and the leader fills its log.
/// Blocks.
pub fn open(
    node: &Node,
    setup: &GroupSetup,
    always_synced: bool,
) -> Result<(Opened<GroupLog>, bool), LogError> {
    let ctx = &node.ctx;
    // A shared log, too, becomes a folder when it is exported.
    spelling::check(ctx.hub.env.fs(), "group", &setup.name).map_err(FileError::io(&ctx.dir))?;
    if let Some(shared) = node.shared_logs() {
        let existed = shared.wal.find(&setup.name).is_some();
        let opened = open_shared(ctx, &shared.wal, setup, existed)?;
        return Ok((opened.map(|log| GroupLog::Shared(Box::new(log))), existed));
    }
    let options = Options {
        storage: setup.storage,
        keys: ctx.keys(&setup.name),
        block_len_max: Some(BLOCK_LEN),
        always_synced,
        boot: cache_id(&ctx.hub.env, &ctx.dir),
    };
    let existed = ctx.hub.env.fs().metadata(&Group::dir(ctx, &setup.name)).is_ok();
    let opened = open_folder(ctx, &options, setup, existed)?;
    Ok((opened.map(|log| GroupLog::Folder(Box::new(log))), existed))
}

fn open_folder(
    ctx: &Context,
    options: &Options,
    setup: &GroupSetup,
    exists: bool,
) -> Result<Opened, LogError> {
    let (env, now_ns, dir) = (&ctx.hub.env, ctx.now_ns(), Group::dir(ctx, &setup.name));
    if exists {
        let error = match Log::open(env, &dir, options, now_ns) {
            Err(error) if error.is_damage() => error,
            opened => return opened,
        };
        let kept = ctx.with_layout(|layout| layout.place_aside(&setup.name))?;
        env.fs().rename(&dir, &kept).map_err(FileError::io(&kept))?;
        let (name, kept) = (&setup.name, kept.display());
        ctx.hub.log.warn(format_args!("RAFT [{name}] {error}; the log is kept in {kept}"));
    }
    Log::create(env, &dir, info(setup, now_ns), &setup.peers, options, now_ns)?;
    Log::open(env, &dir, options, now_ns)
}

fn open_shared(
    ctx: &Context,
    wal: &Arc<Wal>,
    setup: &GroupSetup,
    exists: bool,
) -> Result<Opened<SharedLog>, LogError> {
    let name = &setup.name;
    if exists {
        match SharedLog::open(wal, name, setup.storage) {
            // The start has set the damaged file aside.
            Err(error @ LogError::NoPeers) => {
                ctx.hub.log.warn(format_args!("RAFT [{name}] {error}"))
            }
            opened => return opened,
        }
    }
    SharedLog::create(wal, &info(setup, ctx.now_ns()), &setup.peers)?;
    SharedLog::open(wal, name, setup.storage)
}

fn info(setup: &GroupSetup, now_ns: i64) -> FileStreamInfo {
    let (name, storage, metadata) =
        (setup.name.clone(), setup.storage, setup.labels.clone().into());
    let config = StreamConfig { name, storage, metadata, ..StreamConfig::default() };
    FileStreamInfo { created: Time::from_unix_ns(now_ns), config }
}

/// Whether the member led or campaigned when its process ended. It may then campaign without
/// waiting for a timeout: a leader that the others have elected since has at least the next term,
/// so it stays. Blocks.
pub fn was_leading(core: &Core, log: &mut GroupLog) -> bool {
    let (own, last) = (Some(core.id()), core.last());
    let mut wrote_last = || log.load(last.index).is_ok_and(|entry| entry.header.leader == own);
    core.vote() == own && last.index > 0 && (last.term < core.term() || wrote_last())
}
