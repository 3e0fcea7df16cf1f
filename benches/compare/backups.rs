//! `compare backups`: what the backups cost that our server keeps in a folder. Upstream has none, so only the
//! export is compared with it.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use nats_server::base::Env;
use serde_json::{Value, json};

use crate::Result;
use crate::args::Args;
use crate::client::Request;
use crate::server::Server;
use crate::settings::Settings;
use crate::shapes::read::reply;
use crate::shapes::run::{Run, connect, until};
use crate::shapes::setup::{Feature, Setup};

/// The time between two runs. The default would leave most measurements without one.
pub const EVERY: Duration = Duration::from_secs(2);
/// The target, in a server's folder.
pub const FOLDER: &str = "backups";
/// The key that encrypts it.
pub const KEY: &str = "a key";

type Measure = fn(&Args) -> Result<String>;

/// Prints a line for each goal.
pub fn run(args: &Args) -> Result<()> {
    let goals: [(_, Measure); 3] =
        [("publish", publishing), ("large", large_stream), ("many", many_streams)];
    for (name, measure) in goals.into_iter().filter(|(name, _)| args.selects(name)) {
        println!("{name}: {}", measure(args)?);
    }
    Ok(())
}

fn start(args: &Args, binary: &std::path::Path, feature: Feature) -> Result<Server> {
    Server::start(binary, &args.upstream, Settings::Shape(Setup { nodes: 1, feature, size: 0 }))
}

/// Messages of random letters, which hardly compress.
fn messages(stream: &str, count: u64, len: usize) -> impl Iterator<Item = Request> {
    let letters = Env::simulated(1).rng().letters(16 << 20).into_bytes();
    (0..count).map(move |n| {
        let start = n as usize * len % (letters.len() - len);
        Request::new(format!("{stream}.{}", n % 100), &letters[start..start + len])
    })
}

/// Waits for a run of each stream that begins after this call.
fn await_backups(run: &mut Run, streams: &[String]) -> Result<()> {
    let mut info = |name: &str| run.api.request(&format!("STREAM.INFO.{name}"), &Value::Null);
    let now = info(&streams[0])?["ts"].take();
    for name in streams {
        let mut has_run = || {
            let is_later = info(name)?["backup"]["time"].as_str() > now.as_str();
            is_later.then_some(()).ok_or(format!("{name} has no backup"))
        };
        // Backups leave most of the machine to clients, so a large one takes minutes.
        (0..30).find_map(|_| until(&mut has_run).ok()).ok_or("the backup does not end")?;
    }
    Ok(())
}

fn publishing(args: &Args) -> Result<String> {
    let mut shares = Vec::new();
    for (len, count) in [(128, 6e6), (1024, 2e6), (16 << 10, 2e5)] {
        let seconds = |feature| {
            let mut server = start(args, &args.ours, feature)?;
            let mut run = Run::new(&mut server, "", 0)?;
            run.begin(json!({}))?;
            let (all, begun) = (messages("S", (count * args.scale) as u64, len), Instant::now());
            run.publish(all).map(|()| begun.elapsed().as_secs_f64())
        };
        let round = |_| Ok(seconds(Feature::None)? / seconds(Feature::Backups)?);
        let mut ratios = (0..args.rounds).map(round).collect::<Result<Vec<f64>>>()?;
        ratios.sort_by(f64::total_cmp);
        shares.push(format!("{:.2} with {len} bytes", ratios[ratios.len() / 2]));
    }
    Ok(format!("of the throughput without backups, {}", shares.join(", ")))
}

fn target_of(server: &Server) -> PathBuf {
    server.store(0).join("../..").join(FOLDER)
}

/// The bytes that the process has read from files and sockets.
fn bytes_read(server: &Server) -> Result<u64> {
    let io = std::fs::read_to_string(format!("/proc/{}/io", server.pids()[0]))
        .map_err(|e| e.to_string())?;
    io.split_whitespace().nth(1).and_then(|it| it.parse().ok()).ok_or("no figures of reads".into())
}

fn large_stream(args: &Args) -> Result<String> {
    let (count, names) = ((1e7 * args.scale) as u64, ["S".to_owned()]);
    let mut server = start(args, &args.ours, Feature::Backups)?;
    let mut run = Run::new(&mut server, "", 0)?;
    run.begin(json!({}))?;
    let begun = Instant::now();
    run.publish(messages("S", count, 1000))?;
    await_backups(&mut run, &names)?;
    let first = begun.elapsed();
    let sizes = |run: &Run| {
        Ok::<_, String>([
            bytes_read(run.server)?,
            run.server.stored_bytes(&format!("../../{FOLDER}"))?,
        ])
    };
    let before = sizes(&run)?;
    run.publish(messages("S", 1, 1000))?;
    await_backups(&mut run, &names)?;
    let after = sizes(&run)?;

    let (target, begun) = (target_of(&server), Instant::now());
    let exported = Command::new(&args.ours)
        .args(["backup", "export"])
        .arg(&target)
        .arg(target.join("../out"))
        .env("NATS_BACKUP_KEY", KEY)
        .output()
        .map_err(|e| e.to_string())?;
    if !exported.status.success() {
        return Err(format!("the export has failed: {}", exported.stderr.escape_ascii()));
    }
    let export = begun.elapsed();
    drop(server);
    Ok(format!(
        "{} MB are published and backed up in {first:.1?}; after one more message, {} bytes are read and {} sent; \
         an export takes {export:.1?}, and upstream's archive {:.1?}",
        count / 1000,
        after[0] - before[0],
        after[1] - before[1],
        upstream_archive(args, count)?
    ))
}

/// How long upstream takes to send an archive of such a stream. Its receiver writes nothing.
fn upstream_archive(args: &Args, count: u64) -> Result<Duration> {
    let mut server = start(args, &args.upstream, Feature::None)?;
    let mut run = Run::new(&mut server, "", 0)?;
    run.begin(json!({}))?;
    run.publish(messages("S", count, 1000))?;
    let mut receiver = connect(&run.target)?.client;
    receiver.subscribe("archive")?;
    let begun = Instant::now();
    run.api.request("STREAM.SNAPSHOT.S", &json!({ "deliver_subject": "archive" }))?;
    while let (false, ack) =
        receiver.receive(|chunk| Ok((chunk.payload.is_empty(), reply(chunk))))?
    {
        ack.into_iter().for_each(|subject| receiver.send(&Request::new(subject, ""), None));
    }
    Ok(begun.elapsed())
}

fn many_streams(args: &Args) -> Result<String> {
    const STREAMS: u64 = 1000;
    let mut server = start(args, &args.ours, Feature::Backups)?;
    let mut run = Run::new(&mut server, "", 0)?;
    run.add_streams(STREAMS)?;
    let names = Vec::from_iter((0..STREAMS).map(|n| format!("S{n}")));
    let payload = Env::simulated(1).rng().letters(1000);
    let round = || names.iter().map(|name| Request::new(format!("{name}.a"), &*payload));
    let (mut publisher, begun) = (connect(&run.target)?.client, Instant::now());
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| await_backups(&mut run, &names).map(|()| begun.elapsed()));
        let mut rounds = 0;
        while !waiting.is_finished() {
            publisher.ask_all(256, round(), |_, _| Ok(()))?;
            rounds += 1;
        }
        let took = waiting.join().map_err(|_| "the waiting client panicked")??;
        Ok(format!(
            "{STREAMS} streams that get {rounds} messages each meanwhile are backed up in {took:.1?}"
        ))
    })
}
