//! Opens the log of a group, or creates it.

use super::{GroupSetup, Node};
use crate::model::{FileStreamInfo, StreamConfig, Time};
use crate::raft::core::Core;
use crate::raft::log::{LogError, Opened, SharedLog};
use crate::store::file::files::FileError;
use crate::store::file::spelling;

/// Returns the log, and whether this server had one before. A log that is damaged beyond repair is
/// replaced: the member then begins like one that has lost its disk, and the leader fills its log.
/// Blocks.
pub fn open(node: &Node, setup: &GroupSetup) -> Result<(Opened<SharedLog>, bool), LogError> {
    let (ctx, wal) = (&node.ctx, &node.shared_logs().wal);
    // The log becomes a folder when it is exported.
    spelling::check(ctx.hub.env.fs(), "group", &setup.name).map_err(FileError::io(&ctx.dir))?;
    let exists = wal.find(&setup.name).is_some();
    let name = &setup.name;
    if exists {
        match SharedLog::open(wal, name, setup.storage) {
            // The start has set the damaged file aside.
            Err(error @ LogError::NoPeers) => {
                ctx.hub.log.warn(format_args!("RAFT [{name}] {error}"))
            }
            opened => return Ok((opened?, true)),
        }
    }
    SharedLog::create(wal, &info(setup, ctx.now_ns()), &setup.peers)?;
    Ok((SharedLog::open(wal, name, setup.storage)?, exists))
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
pub fn was_leading(core: &Core, log: &SharedLog) -> bool {
    let (own, last) = (Some(core.id()), core.last());
    let wrote_last = || log.load(last.index).is_ok_and(|entry| entry.header.leader == own);
    core.vote() == own && last.index > 0 && (last.term < core.term() || wrote_last())
}
