//! Opens the log of a group, or creates it.

use super::{Group, GroupSetup};
use crate::jetstream::context::Context;
use crate::model::{FileStreamInfo, StreamConfig, Time};
use crate::raft::core::Core;
use crate::raft::log::{Log, LogError, Opened, Options};
use crate::store::file::files::FileError;
use crate::store::file::recover::RecoverError;
use crate::store::file::store::OpenError;
use crate::store::stream::StoreError;
use std::io::ErrorKind;

/// Logs that cannot be opened are moved to this folder of the system account.
const SET_ASIDE: &str = "set_aside";

/// Returns the log, and whether this server had one before. A log that is damaged beyond repair is
/// set aside: the member then begins like one that has lost its disk, and the leader fills its log.
/// Blocks.
pub fn open(
    ctx: &Context,
    setup: &GroupSetup,
    options: &Options,
) -> Result<(Opened, bool), LogError> {
    let (env, now_ns, dir) = (&ctx.hub.env, ctx.now_ns(), Group::dir(ctx, &setup.name));
    let existed = env.fs().metadata(&dir).is_ok();
    if existed {
        let error = match Log::open(env, &dir, options, now_ns) {
            Err(error) if is_damage(&error) => error,
            opened => return Ok((opened?, true)),
        };
        let place = dir.parent().unwrap_or(&dir).with_file_name(SET_ASIDE);
        let kept = place.join(format!("{}.{now_ns}", setup.name));
        let moved = env.fs().create_dir_all(&place).and_then(|()| env.fs().rename(&dir, &kept));
        moved.map_err(FileError::io(&kept))?;
        let (name, kept) = (&setup.name, kept.display());
        ctx.hub.log.warn(format_args!("RAFT [{name}] {error}; the log is kept in {kept}"));
    }
    let config = StreamConfig { metadata: setup.labels.clone().into(), ..StreamConfig::default() };
    let info = FileStreamInfo { created: Time::from_unix_ns(now_ns), config };
    Log::create(env, &dir, info, &setup.peers, options, now_ns)?;
    Ok((Log::open(env, &dir, options, now_ns)?, existed))
}

/// Whether the member led or campaigned when its process ended. It may then campaign without
/// waiting for a timeout: a leader that the others have elected since has at least the next term,
/// so it stays. Blocks.
pub fn was_leading(core: &Core, log: &mut Log) -> bool {
    let (own, last) = (Some(core.id()), core.last());
    let mut wrote_last = || log.load(last.index).is_ok_and(|entry| entry.header.leader == own);
    core.vote() == own && last.index > 0 && (last.term < core.term() || wrote_last())
}

/// Whether the files are at fault, rather than the system or the configured key.
fn is_damage(error: &LogError) -> bool {
    match error {
        LogError::Open(OpenError::Recover(RecoverError::File(e))) => e.is_not_found(),
        LogError::Open(OpenError::Build(_) | OpenError::Convert(_)) | LogError::File(_) => false,
        LogError::Open(OpenError::Store(StoreError::Io(e)))
        | LogError::Store(StoreError::Io(e)) => {
            matches!(e.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData)
        }
        _ => true,
    }
}
