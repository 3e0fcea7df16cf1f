//! `nats-server store load`.

use super::objects::Objects;
use super::{Args, Keys, SOUND, unwritable};
use crate::base::Env;
use crate::base::fs::{DirLock, Sharing, reason};
use crate::base::json::{self, Decoder};
use crate::base::text::{decode_file, decoded};
use crate::model::{FileStreamInfo, StorageType, StreamConfig, Time};
use crate::store::file::build::{BuildError, Builder, Message, Place};
use crate::store::file::layout;
use crate::store::file::record::RECORD_LEN_MAX;
use crate::store::message;
use crate::store::schedules::Schedules;
use crate::wire::subject;
use data_encoding::BASE64;
use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;
use std::io::{BufRead, Write};
use std::path::Path;

/// Longest message as JSON, bytes: the largest record in base64, and room for the other fields.
const OBJECT_LEN_MAX: usize = 2 * RECORD_LEN_MAX;

/// A message as `store dump` prints it, or as other programs have changed it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    subject: String,
    seq: Seq,
    #[serde(default)]
    hdrs: Option<String>,
    #[serde(default)]
    data: Option<String>,
    time: Time,
}

/// A sequence. Programs without integers write 7.0 or "7".
struct Seq(u64);

impl<'de> Deserialize<'de> for Seq {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct AnyNumber;
        impl Visitor<'_> for AnyNumber {
            type Value = Seq;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a sequence")
            }

            fn visit_u64<E: Error>(self, seq: u64) -> Result<Seq, E> {
                Ok(Seq(seq))
            }

            fn visit_f64<E: Error>(self, seq: f64) -> Result<Seq, E> {
                // Above 2^53, an `f64` cannot represent every sequence exactly.
                let is_exact = seq.fract() == 0.0 && (0.0..=9_007_199_254_740_992.0).contains(&seq);
                let wrong = || E::invalid_value(Unexpected::Float(seq), &self);
                is_exact.then_some(Seq(seq as u64)).ok_or_else(wrong)
            }

            fn visit_str<E: Error>(self, seq: &str) -> Result<Seq, E> {
                let wrong = |_| E::invalid_value(Unexpected::Str(seq), &self);
                seq.trim().parse().map(Seq).map_err(wrong)
            }
        }
        deserializer.deserialize_any(AnyNumber)
    }
}

/// The result of loading.
#[derive(Clone, Copy, Default)]
struct Loaded {
    messages: u64,
    first: u64,
    last: u64,
}

impl fmt::Display for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { messages: 0, .. } => f.write_str("no messages"),
            Self { messages: 1, first, .. } => write!(f, "1 message, sequence {first}"),
            Self { messages, first, last } => {
                write!(f, "{messages} messages, sequences {first} to {last}")
            }
        }
    }
}

/// Builds a stream from the messages in `input` and writes their number to `out`. Returns the exit
/// status.
pub(super) fn run(
    env: &Env,
    args: &Args,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Result<u8, String> {
    let keys = Keys::load(env, args)?;
    let last = args.seq("last")?;
    let dir = env.absolute(args.dir()).map_err(|e| format!("{}: {e}", args.dir()))?;
    let part = |levels: usize| dir.ancestors().nth(levels).and_then(Path::file_name);
    let part = |levels| part(levels).map(|name| name.to_string_lossy().into_owned());
    let config = config(env, args)?;
    if part(0).as_deref() != Some(&config.name) {
        return Err(format!("{}: not named as the stream, {:?}", dir.display(), config.name));
    }
    let ring = keys.ring(&part(2).unwrap_or_default());
    if ring.is_some() && part(1).as_deref() != Some(layout::STREAMS) {
        let dir = dir.display();
        return Err(format!("{dir}: keys need an account: not in ACCOUNT/{}", layout::STREAMS));
    }
    let info = FileStreamInfo { created: Time::from_unix_ns(env.clock().wall_ns()), config };
    let mut entropy = |buf: &mut [u8]| env.entropy(buf);
    let place = Place { fs: env.fs(), dir: &dir, keys: ring.as_ref(), entropy: &mut entropy };
    let _lock = lock(env, &dir)?;
    let mut stream = Builder::new(place, &info).map_err(|e| e.to_string())?;
    // The builder may just have created the store.
    let _lock = lock(env, &dir)?;
    let mut schedules = info.config.allow_msg_schedules.then(Schedules::new);
    let loaded = add_all(&mut stream, input, &mut |message| {
        let Some(schedules) = &mut schedules else { return };
        let Message { seq, time_ns, subject, headers, .. } = *message;
        let now_ns = info.created.unix_ns();
        message::note_schedule(env, schedules, (seq, time_ns), subject, headers, now_ns);
    })?;
    if loaded.messages == 0 && !args.is_set("empty") {
        // An empty input may come from a failed dump at the other end of a pipe.
        let hint = "--empty makes a stream without messages";
        return Err(format!("no messages on standard input, so there is no stream; {hint}"));
    }
    schedules.into_iter().for_each(|schedules| stream.set_schedules(schedules));
    match last {
        Some(seq) if seq < loaded.last => {
            return Err(format!("--last {seq}: there is a message with sequence {}", loaded.last));
        }
        Some(seq) if seq > loaded.last => {
            stream.skip_to(seq).map_err(|e| format!("--last: {e}"))?;
        }
        _ => {}
    }
    stream.finish().map_err(|e| e.to_string())?;
    writeln!(out, "{}: {loaded}", info.config.name).map_err(|e| unwritable(&e))?;
    Ok(SOUND)
}

/// Keeps servers out of the store that the stream's folder is in, if there is one. Other streams
/// may be loaded meanwhile.
fn lock(env: &Env, dir: &Path) -> Result<Option<DirLock>, String> {
    let in_store = dir.parent().is_some_and(|parent| parent.ends_with(layout::STREAMS));
    let Some(store) = dir.ancestors().nth(3).filter(|_| in_store) else { return Ok(None) };
    super::lock(env, store, Sharing::Shared)
}

/// The configuration in a text, which may also be a stream's information, as `nats stream info -j`
/// prints it and a backup has it.
fn decode(text: &[u8]) -> Result<StreamConfig, String> {
    json::check(text).map_err(|e| e.to_string())?;
    let members = json::members(text).unwrap_or_default();
    let inner = members.iter().find(|(key, _)| key.eq_ignore_ascii_case("config"));
    // `meta.inf` has the time of creation beside the configuration.
    let decoder = Decoder { strict: true, also: &["Created"], ..Decoder::default() };
    decoder.decode(inner.map_or(text, |(_, config)| config)).map_err(|e| e.to_string())
}

fn config(env: &Env, args: &Args) -> Result<StreamConfig, String> {
    let file = args.value("stream").ok_or("which configuration? --stream CONFIG.json")?;
    let path = env.absolute(file).map_err(|e| format!("{file}: {e}"))?;
    let text = env.fs().read(&path).and_then(decode_file);
    let text = text.map_err(|e| format!("{file}: {}", reason(&e)))?;
    let config = decode(&text).map_err(|e| format!("{file}: {e}"))?;
    let name = config.name.as_bytes();
    if !subject::is_valid_literal_subject(name) || name.contains(&b'.') {
        return Err(format!("{file}: no name of a stream: {:?}", config.name));
    }
    if config.storage != StorageType::File {
        return Err(format!("{file}: the stream is kept in memory"));
    }
    Ok(config)
}

fn add_all(
    stream: &mut Builder<'_>,
    input: &mut dyn BufRead,
    note: &mut dyn FnMut(&Message<'_>),
) -> Result<Loaded, String> {
    let input = decoded(input).map_err(|e| format!("standard input: {}", reason(&e)))?;
    let (mut objects, mut loaded) =
        (Objects::new(Box::new(input), OBJECT_LEN_MAX), Loaded::default());
    while let Some((place, object)) = objects.next()? {
        let line: Line = serde_json::from_slice(object).map_err(|e| match e.is_eof() {
            true if object.len() > OBJECT_LEN_MAX => {
                format!("line {}: a message of more than {OBJECT_LEN_MAX} bytes", place.line)
            }
            _ => place.problem(&e),
        })?;
        let seq = line.seq.0;
        add(stream, line, loaded.last, note).map_err(|problem| match problem {
            Problem::Line(why) => format!("line {}: {why}", place.line),
            Problem::Io(why) => why,
        })?;
        let first = if loaded.messages == 0 { seq } else { loaded.first };
        loaded = Loaded { messages: loaded.messages + 1, first, last: seq };
    }
    Ok(loaded)
}

/// A problem with a line, or with the disk.
enum Problem {
    Line(String),
    Io(String),
}

/// Adds the message of a line. `last` is the previous sequence.
fn add(
    stream: &mut Builder<'_>,
    line: Line,
    last: u64,
    note: &mut dyn FnMut(&Message<'_>),
) -> Result<(), Problem> {
    let bytes = |field: &str, text: Option<String>| {
        let decoded = BASE64.decode(text.unwrap_or_default().as_bytes());
        decoded.map_err(|e| Problem::Line(format!("{field}: no base64: {e}")))
    };
    let (headers, payload) = (bytes("hdrs", line.hdrs)?, bytes("data", line.data)?);
    if !subject::is_valid_literal_subject(line.subject.as_bytes()) {
        return Err(Problem::Line(format!("subject: not one to publish to: {:?}", line.subject)));
    }
    message::check(line.subject.as_bytes(), &headers)
        .map_err(|why| Problem::Line(format!("no client could read this message: {why}")))?;
    let time_ns = line.time.unix_ns();
    if [i64::MIN, i64::MAX].contains(&time_ns) {
        return Err(Problem::Line(format!("time: out of range: {}", line.time)));
    }
    let message = Message {
        seq: line.seq.0,
        time_ns,
        subject: line.subject.as_bytes(),
        headers: &headers,
        payload: &payload,
    };
    stream.add(&message).map_err(|problem| match problem {
        BuildError::Io { .. } | BuildError::Name(_) => Problem::Io(problem.to_string()),
        BuildError::Sequence { seq, .. } if (1..=last).contains(&seq) => {
            let why = "lines have to be in the order of their sequences, each of them once";
            Problem::Line(format!("sequence {seq} after {last}: {why}"))
        }
        BuildError::Sequence { seq, .. } => Problem::Line(format!("no message has sequence {seq}")),
        BuildError::TooLarge(_) => Problem::Line(problem.to_string()),
    })?;
    note(&message);
    Ok(())
}
