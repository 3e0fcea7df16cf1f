//! `nats-server store dump`.

use super::check::stream_status;
use super::find::{self, Place};
use super::{Args, DAMAGED, Keys, SOUND, unwritable};
use crate::base::Env;
use crate::model::Time;
use crate::store::file::crypt::KeyRing;
use crate::store::file::record::Record;
use crate::store::file::recover::{
    self, Damage, IndexUse, Options, RecoverError, Recovered, Remedy,
};
use crate::wire::subject;
use data_encoding::BASE64;
use serde::Serialize;
use std::io::{self, Write};
use std::ops::ControlFlow;

/// A message, with the field names of a stored message in the API.
#[derive(Serialize)]
struct Message<'a> {
    subject: &'a str,
    seq: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    hdrs: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    data: String,
    time: Time,
}

/// Writes the messages of a stream to `out`. Returns the exit status.
pub(super) fn run(env: &Env, args: &Args, out: &mut dyn Write) -> Result<u8, String> {
    let keys = Keys::load(env, args)?;
    let range = (args.seq("from")?.unwrap_or(0), args.seq("to")?.unwrap_or(u64::MAX));
    let filter = args.value("subject").unwrap_or(">");
    if !subject::is_valid_subject(filter.as_bytes()) {
        return Err(format!("--subject: no subject: {filter}"));
    }
    let dir = env.absolute(args.dir()).map_err(|e| format!("{}: {e}", args.dir()))?;
    let place = match &find::streams(env.fs(), &dir)?.streams[..] {
        [place] if place.dir == dir => place.clone(),
        _ => return Err(format!("{}: not a stream's folder", dir.display())),
    };
    super::export::warn_if_due(env, &dir);
    let ring = keys.ring(&place.account);
    let salvage = args.is_set("salvage");
    // Salvage passes no current time, so that expired messages are included.
    let now_ns = (!salvage).then(|| env.clock().wall_ns());
    let options = Options { keys: ring.as_ref(), verify: true, now_ns };
    let (found, mut damaged) = match recover::stream(env.fs(), &dir, options) {
        Ok(found) => (found, false),
        Err(problem) if salvage => {
            env.print_error(&format!("nats-server: {problem}\n"));
            (without_meta(env, &place, ring.as_ref(), &problem)?, true)
        }
        Err(problem) => return Err(refusal(&problem)),
    };
    let costs_messages =
        |damage: &&Damage| !matches!(damage.remedy, Remedy::Rewrite | Remedy::Remove);
    for damage in found.damage.iter().filter(costs_messages) {
        let (file, offset) = (damage.file.display(), damage.offset);
        env.print_error(&format!("nats-server: {file} at byte {offset}: {}\n", damage.cause));
        damaged = true;
    }
    if damaged && !salvage {
        env.print_error("nats-server: the stream is damaged; --salvage prints what is readable\n");
        return Ok(DAMAGED);
    }
    if found.info.config.num_replicas > 1 && found.index != IndexUse::Sound {
        env.print_error(
            "nats-server: this replica was not stopped cleanly, so its last messages may be only in \
             the Raft log; to include them, start its cluster and stop this server\n",
        );
    }
    let mut written = Ok(());
    let all = filter == ">";
    let visit = |record: &Record<'_>| {
        let has_expired = now_ns.is_some_and(|now_ns| found.has_expired(record, now_ns));
        if !has_expired && (all || subject::matches(record.subject, filter.as_bytes())) {
            written = print(record, out);
        }
        if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    let read = found.messages(env.fs(), ring.as_ref(), range, visit);
    read.map_err(|e| e.to_string())?;
    match written {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => Err(unwritable(&e)),
        _ => Ok(if damaged { DAMAGED } else { SOUND }),
    }
}

/// Reads a stream without its `meta.inf`; `problem` says what is wrong with that.
fn without_meta(
    env: &Env,
    place: &Place,
    keys: Option<&KeyRing>,
    problem: &RecoverError,
) -> Result<Recovered, String> {
    let salvage = |name| {
        recover::salvage(env.fs(), &place.dir, name, keys).map_err(|problem| problem.to_string())
    };
    // If the folder was renamed, its records still belong to the old name. Otherwise the meta.inf
    // is another stream's.
    if let RecoverError::Name { name, .. } = problem {
        let found = salvage(name)?;
        if found.totals.messages > 0 {
            return Ok(found);
        }
    }
    salvage(&place.stream)
}

/// Why nothing is printed, with a hint at `--salvage` if that would help.
fn refusal(problem: &RecoverError) -> String {
    match stream_status(problem) {
        DAMAGED => format!("{problem}; --salvage prints the messages that are readable"),
        _ => problem.to_string(),
    }
}

fn print(record: &Record<'_>, out: &mut dyn Write) -> io::Result<()> {
    let message = Message {
        subject: &String::from_utf8_lossy(record.subject),
        seq: record.seq,
        hdrs: BASE64.encode(record.headers),
        data: BASE64.encode(record.payload),
        time: Time::from_unix_ns(record.time_ns),
    };
    serde_json::to_writer(&mut *out, &message)?;
    out.write_all(b"\n")
}
