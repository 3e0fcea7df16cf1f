//! `nats-server store` inspects store directories and creates new ones, without a server. Only
//! `export` writes to an existing one.

mod check;
mod dump;
mod export;
mod find;
mod load;
#[cfg(test)]
mod log_tests;
mod logs;
mod objects;
mod report;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod trouble_tests;

use super::args::Args;
use crate::base::Env;
use crate::base::fs::{DirLock, Sharing, reason};
use crate::config::Secret;
use crate::config::jetstream::StoreCipher;
use crate::store::file::crypt::KeyRing;
use std::io::{self, BufRead, ErrorKind, Write};
use std::path::Path;

/// What `nats-server store` alone prints.
const USAGE: &str = "\
Usage: nats-server store check DIR [--json] [--config FILE]
       nats-server store dump STREAM_DIR [--from SEQ] [--to SEQ] [--subject FILTER]
                              [--salvage] [--config FILE]
       nats-server store load STREAM_DIR --stream CONFIG.json [--last SEQ] [--empty]
                              [--config FILE]
       nats-server store export DIR [--config FILE]

check  Verifies every record of streams, consumers and Raft logs, and says what is there, what
       is damaged, and what recovery would do about it. DIR is a configured store_dir, the
       jetstream folder in it, an account's, a stream's or a consumer's folder.
       Exits with 0 if all is sound, 1 if there is damage, 2 if DIR is no store or some of it
       is not readable.
dump   Prints the messages of a stream, one line of JSON each: seq, subject, time, hdrs, data
       (the last two in base64). With --salvage it reads past damage, also without the stream's
       configuration (meta.inf).
load   Makes STREAM_DIR, which must not exist, from such lines on standard input, and says how
       many messages it took. CONFIG.json is the stream's configuration, as \"config\" in the
       output of check --json; its name must be the folder's. Sequences and times are kept,
       missing sequences are deleted ones; with --last the sequences up to SEQ count as used.
       Limits of the configuration are not looked at: the server applies them when it starts.
       Exits with 2, and nothing is left, when a line is no message, or when there is none,
       unless --empty says that this is meant.
export Gives the Raft logs in the store_dir DIR upstream's layout, after a clustered server
       has ended without a clean stop. Run it as that server's user.

Encrypted stores: --config FILE reads keys and cipher from the server's configuration; else
NATS_STORE_KEY, NATS_STORE_OLD_KEY and NATS_STORE_CIPHER (chacha or aes) are used. The account's
name is part of every key: STREAM_DIR is then .../ACCOUNT/streams/NAME.

Run dump, load and export while no server uses the store; the last two refuse one that is locked.
check looks again at what seems damaged while files change.
";

/// Exit status: everything is sound.
const SOUND: u8 = 0;
/// Exit status: something is damaged.
const DAMAGED: u8 = 1;
/// Exit status: there is no store, it is unreadable, or the command line is wrong.
const UNREADABLE: u8 = 2;

/// Runs the command. `args` begin after `store`. Messages come from `input`, results go to `out`,
/// and everything else to standard error. Returns the exit status.
pub(super) fn run(env: &Env, args: &[String], input: &mut dyn BufRead, out: &mut dyn Write) -> u8 {
    let outcome = run_verb(env, args, input, out);
    // Flush here, because an error such as a full disk would otherwise go unnoticed.
    let flushed = match out.flush() {
        Err(e) if e.kind() != ErrorKind::BrokenPipe => Err(unwritable(&e)),
        _ => Ok(()),
    };
    outcome.and_then(|status| flushed.map(|()| status)).unwrap_or_else(|problem| {
        env.print_error(&format!("nats-server: {problem}\n"));
        UNREADABLE
    })
}

fn run_verb(
    env: &Env,
    args: &[String],
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Result<u8, String> {
    let (verb, rest) = args.split_first().ok_or(USAGE)?;
    let (switches, values): (&[&str], &[&str]) = match &verb[..] {
        "check" => (&["json"], &["config"]),
        "dump" => (&["salvage"], &["config", "from", "to", "subject"]),
        "load" => (&["empty"], &["config", "stream", "last"]),
        "export" => (&[], &["config"]),
        "help" | "-h" | "-help" | "--help" => return help(out),
        _ => return Err(format!("unknown command: store {verb}\n\n{USAGE}")),
    };
    let Some(args) = Args::parse(rest, switches, values, USAGE)? else { return help(out) };
    match &args.words[..] {
        [] => return Err(format!("which folder?\n\n{USAGE}")),
        [_, more, ..] => return Err(format!("one folder at a time, please: {more}")),
        [_] => {}
    }
    match &verb[..] {
        "check" => check::run(env, &args, out),
        "dump" => dump::run(env, &args, out),
        "export" => export::run(env, &args, out),
        _ => load::run(env, &args, input, out),
    }
}

/// Keeps servers out of a store.
fn lock(env: &Env, store: &Path, sharing: Sharing) -> Result<Option<DirLock>, String> {
    let path = store.display();
    match env.fs().lock_dir(store, sharing) {
        Ok(lock) => return Ok(Some(lock)),
        Err(e) if e.kind() == ErrorKind::WouldBlock => {
            return Err(format!("{path}: in use by a server; stop it first"));
        }
        Err(e) if e.kind() == ErrorKind::NotFound => {}
        Err(e) => env.print_error(&format!("nats-server: {path}: not locked: {}\n", reason(&e))),
    }
    Ok(None)
}

fn help(out: &mut dyn Write) -> Result<u8, String> {
    out.write_all(USAGE.as_bytes()).map(|()| SOUND).map_err(|e| unwritable(&e))
}

fn unwritable(problem: &io::Error) -> String {
    format!("standard output: {}", reason(problem))
}

impl Args {
    /// The folder that the command is about.
    fn dir(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    fn seq(&self, name: &str) -> Result<Option<u64>, String> {
        let parse = |text: &str| text.parse().map_err(|_| format!("--{name}: no sequence: {text}"));
        self.value(name).map(parse).transpose()
    }
}

/// The keys of encrypted stores.
struct Keys {
    key: Secret,
    previous: Secret,
    cipher: StoreCipher,
}

impl Keys {
    fn load(env: &Env, args: &Args) -> Result<Self, String> {
        if let Some(file) = args.value("config") {
            let (options, _) = crate::config::load(env, file).map_err(|e| e.to_string())?;
            let js = options.jetstream;
            let cipher = js.cipher.unwrap_or_default();
            return Ok(Self { key: js.key, previous: js.old_key, cipher });
        }
        let secret = |name| Secret::from(env.var(name).unwrap_or_default());
        let cipher = match env.var("NATS_STORE_CIPHER").as_deref() {
            None | Some("" | "chacha") => StoreCipher::ChaCha,
            Some("aes") => StoreCipher::Aes,
            Some(other) => return Err(format!("NATS_STORE_CIPHER: chacha or aes, not {other}")),
        };
        Ok(Self { key: secret("NATS_STORE_KEY"), previous: secret("NATS_STORE_OLD_KEY"), cipher })
    }

    fn ring(&self, account: &str) -> Option<KeyRing> {
        KeyRing::new(account, &self.key, &self.previous, self.cipher)
    }
}
