//! `nats-server backup` lists, checks and exports backups, without a server. It writes nothing to the target.

use super::args::Args;
use crate::auth::nkey::{Kind, PublicKey};
use crate::backup::{
    Ahead, Error, Export, Found, Repository, Selection, SeriesName, Summary, parse_time,
};
use crate::base::fs::{OpenMode, reason};
use crate::base::sorted::Sort as _;
use crate::base::tasks::TaskScope;
use crate::base::text::friendly_bytes;
use crate::base::{Env, Mono};
use crate::config::backup::{BackupOptions, Location};
use crate::model::Time;
use crate::store::file::layout;
use std::io;
use std::path::Path;
use std::time::Duration;

const USAGE: &str = "\
Usage: nats-server backup list URL
       nats-server backup check URL
       nats-server backup export URL DIR [--at TIME] [--account A] [--stream S] [--as NAME]
                                         [--site SITE]

list    Shows each stream, its size, and the first and the last time that it can return to.
check   Reads and verifies all that any restore would need, and names what is missing or damaged.
export  Writes DIR/ACCOUNT/STREAM/ as `nats stream backup` does, and the resolver's JWTs as
        DIR/ACCOUNT.jwt. It takes the last backup at or before TIME, which is a time such as
        2027-01-31T14:30:00Z or an age such as 15m. A deleted stream needs --stream.
        With --as, the stream gets another name, and no subjects, sources or push consumers.
        --site selects among clusters that use the same URL.

URL is s3://bucket/prefix or a folder. The key is then NATS_BACKUP_KEY, and the usual AWS_
variables apply. `-c FILE` in the place of the URL takes all that from a server's configuration.

Exits with 0 if all is sound, 1 if something is missing or damaged, and 2 after other errors.
";

/// The exit statuses after damage, and after any other error.
const DAMAGED: u8 = 1;
const FAILED: u8 = 2;
/// How often long work tells how far it is.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// A command that is being carried out.
struct Command {
    env: Env,
    tasks: TaskScope,
    repository: Repository,
    /// The exit status so far.
    status: u8,
    told: Mono,
}

/// Runs the command, and returns its exit status. `args` begin after `backup`.
pub(super) async fn run(env: &Env, args: &[String]) -> u8 {
    let tasks = TaskScope::new();
    let outcome = run_verb(env, &tasks, args).await;
    tasks.cancel();
    outcome.unwrap_or_else(|problem| {
        env.print_error(&format!("nats-server: {}\n", problem.trim_end()));
        FAILED
    })
}

async fn run_verb(env: &Env, tasks: &TaskScope, args: &[String]) -> Result<u8, String> {
    let (verb, rest) = args.split_first().ok_or(USAGE)?;
    let flags: &[&str] = match &verb[..] {
        "list" | "check" => &["c", "config"],
        "export" => &["c", "config", "at", "account", "stream", "as", "site"],
        "help" | "-h" | "-help" | "--help" => &[],
        _ => return Err(format!("unknown command: backup {verb}\n\n{USAGE}")),
    };
    let Some(mut args) = Args::parse(rest, &[], flags, USAGE)?.filter(|_| !flags.is_empty()) else {
        env.print(USAGE);
        return Ok(0);
    };
    let options = options(env, &mut args)?;
    let repository = Repository::new(env, tasks, &options).map_err(|e| e.to_string())?;
    let (told, tasks) = (env.clock().now(), tasks.clone());
    let mut command = Command { env: env.clone(), tasks, repository, status: 0, told };
    let outcome = match (&verb[..], &args.words[..]) {
        ("list", []) => command.list(&options.location).await,
        ("check", []) => Box::pin(command.check(&options.location)).await,
        ("export", [dir]) => Box::pin(command.export(Path::new(dir), &args)).await,
        _ => return Err(USAGE.to_owned()),
    };
    outcome.map(|()| command.status).map_err(|e| e.to_string())
}

/// Those of the configuration, or else of the URL that it takes from `args`.
fn options(env: &Env, args: &mut Args) -> Result<BackupOptions, String> {
    if let Some(file) = args.value("c").or(args.value("config")) {
        let (options, _) = crate::config::load(env, file).map_err(|e| e.to_string())?;
        return options
            .jetstream
            .backup
            .ok_or_else(|| format!("{file} has no jetstream {{ backup }}"));
    }
    let url = (!args.words.is_empty()).then(|| args.words.remove(0)).ok_or(USAGE)?;
    let key = env.var("NATS_BACKUP_KEY").unwrap_or_default().into();
    Ok(BackupOptions { key, ..BackupOptions::at(Location::parse(&url)?) })
}

fn size(bytes: u64) -> String {
    friendly_bytes(bytes.try_into().unwrap_or(i64::MAX))
}

/// Rounded up to a second, so that `--at` with the text finds the run.
fn second(time: Time) -> String {
    const SECOND_NS: i64 = 1_000_000_000;
    let seconds = time.unix_ns().saturating_add(SECOND_NS - 1).div_euclid(SECOND_NS);
    Time::from_unix_ns(seconds * SECOND_NS).to_string()
}

fn row(Summary { last, first, deleted, stored_bytes }: &Summary) -> [String; 9] {
    let shown =
        |name: &str| if name.is_empty() { "-".to_owned() } else { name.escape_debug().to_string() };
    let stream = if last.stream.is_empty() { "(JWTs)" } else { &last.stream };
    [
        shown(&last.site),
        shown(&last.account),
        shown(stream),
        last.messages.to_string(),
        size(last.bytes),
        size(*stored_bytes),
        second(*first),
        second(last.time),
        deleted.map(second).unwrap_or_default(),
    ]
}

fn table<const N: usize>(rows: &[[String; N]]) -> String {
    let width =
        |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(width);
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        format!("{}\n", cells.collect::<Vec<_>>().join("  ").trim_end())
    };
    rows.iter().map(line).collect()
}

impl Command {
    fn warn(&self, text: &dyn std::fmt::Display) {
        self.env.print_error(&format!("nats-server: {text}\n"));
    }

    /// Reports an error after which the other streams go on.
    fn note(&mut self, error: &Error) {
        self.warn(error);
        self.status = self.status.max(if error.is_damage() { DAMAGED } else { FAILED });
    }

    fn progress(&mut self, what: &dyn std::fmt::Display, done: usize, all: usize) {
        let now = self.env.clock().now();
        if now.since(self.told) >= PROGRESS_EVERY {
            self.told = now;
            self.env.print_error(&format!("{what}: {done} of {all}\n"));
        }
    }

    async fn all_series(&self, location: &Location) -> Result<Vec<SeriesName>, Error> {
        let (all, warning) = self.repository.with_own_key(self.repository.all_series().await?)?;
        warning.iter().for_each(|warning| self.warn(warning));
        let none = || Error::Selection(format!("{location} has no backups"));
        Some(all).filter(|all| !all.is_empty()).ok_or_else(none)
    }

    async fn list(&mut self, location: &Location) -> Result<(), Error> {
        let (all, repository) = (self.all_series(location).await?, self.repository.clone());
        let (count, mut rows) = (all.len(), Vec::new());
        let mut summaries = Ahead::new(&self.tasks, all, move |it| repository.clone().summary(it));
        while let Some(summary) = summaries.next().await {
            summary.map_or_else(|error| self.note(&error), |it| rows.extend(it.as_ref().map(row)));
            self.progress(&"streams", rows.len(), count);
        }
        rows.order_by_key(|row| [0, 1, 2, 6].map(|column| row[column].clone()));
        let head =
            ["SITE", "ACCOUNT", "STREAM", "MESSAGES", "SIZE", "STORED", "FIRST", "LAST", "DELETED"];
        rows.insert(0, head.map(str::to_owned));
        self.env.print(&table(&rows));
        Ok(())
    }

    async fn check(&mut self, location: &Location) -> Result<(), Error> {
        let repository = self.repository.clone();
        for series in self.all_series(location).await? {
            let mut progress = |done, all| self.progress(&series, done, all);
            let problems = repository.check(&series, &mut progress).await?;
            if problems.is_empty() {
                self.env.print(&format!("{series} is sound\n"));
            }
            for problem in problems {
                self.env.print(&format!("{problem}\n"));
                self.status = DAMAGED;
            }
        }
        Ok(())
    }

    async fn export(&mut self, dir: &Path, args: &Args) -> Result<(), Error> {
        let [site, account, stream] =
            ["site", "account", "stream"].map(|it| args.value(it).map(str::to_owned));
        if args.is_set("as") && stream.is_none() {
            return Err(Error::Selection("--as needs --stream".to_owned()));
        }
        let at_ns = args.value("at").map(|at| parse_time(at, self.env.clock().wall_ns()));
        let at_ns = at_ns.transpose().map_err(Error::Selection)?;
        let chosen = self.repository.choose(&Selection { site, account, stream, at_ns }).await?;
        chosen.warnings.iter().for_each(|warning| self.warn(warning));
        chosen.errors.iter().for_each(|error| self.note(error));
        for found in &chosen.streams {
            if let Err(error) = self.export_stream(found, dir, args.value("as")).await {
                self.warn(&format_args!("{} is not exported:", found.header.label()));
                self.note(&error);
            }
        }
        for (key, jwt) in self.repository.jwts(&chosen.resolvers).await? {
            let (fs, path) = (self.env.fs(), dir.join(format!("{key}.jwt")));
            if PublicKey::parse_kind(&key, Kind::Account).is_ok() {
                fs.create_dir_all(dir)
                    .and_then(|()| fs.write(&path, &jwt, 0))
                    .map_err(unwritable(&path))?;
            }
        }
        Ok(())
    }

    async fn export_stream(
        &mut self,
        found: &Found,
        dir: &Path,
        copy_name: Option<&str>,
    ) -> Result<(), Error> {
        let (header, fs) = (&found.header, self.env.shared_fs());
        let name = copy_name.unwrap_or(&header.stream);
        if !layout::is_account_name(&header.account) || !layout::is_asset_name(name) {
            return Err(Error::Selection(format!(
                "{:?} > {name:?} cannot be a folder",
                header.account
            )));
        }
        let dir = dir.join(&header.account).join(name);
        let (archive, description) = (dir.join("stream.arc.s2"), dir.join("backup.json"));
        if fs.metadata(&description).is_ok() {
            return Err(Error::Selection(format!("{} has a backup already", dir.display())));
        }
        let mut export = Export::begin(&self.repository, found, copy_name).await?;
        let mode = OpenMode { write: true, create: true, truncate: true, ..OpenMode::default() };
        let file = fs
            .create_dir_all(&dir)
            .and_then(|()| fs.open(&archive, mode))
            .map_err(unwritable(&archive))?;
        let (mut done, mut len) = (0, 0);
        let written = async {
            while let Some(piece) = export.next().await? {
                file.write_at(&piece, len).map_err(unwritable(&archive))?;
                (done, len) = (done + 1, len + piece.len() as u64);
                self.progress(&header.label(), done, export.pieces);
            }
            // As with `nats stream backup`, only a whole archive has this file beside it.
            fs.write(&description, &export.request, 0).map_err(unwritable(&description))
        };
        written.await.inspect_err(|_| _ = fs.remove_file(&archive))?;
        let (messages, time) = (header.messages, header.time);
        self.env.print(&format!("{}: {messages} messages as of {time}\n", dir.display()));
        Ok(())
    }
}

fn unwritable(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::Stream(format!("{}: {}", path.display(), reason(&error)))
}
