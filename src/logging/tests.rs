//! Tests all log targets on simulated machines.

use super::*;
use std::collections::BTreeMap;
use std::path::Path;

const LOG: &str = "/var/log/nats.log";

fn machine() -> Env {
    let env = Env::simulated(1);
    env.fs().create_dir_all(Path::new("/var/log")).unwrap();
    env
}

fn file_options(size_limit: u64, max_files: usize) -> LogOptions {
    LogOptions {
        target: Target::File { path: LOG.into(), size_limit, max_files },
        time: false,
        pid: false,
        ..Default::default()
    }
}

fn content(env: &Env, path: &str) -> String {
    env.fs().read_to_string(Path::new(path)).unwrap()
}

fn names(env: &Env) -> Vec<String> {
    let dir = env.fs().read_dir(Path::new("/var/log")).unwrap();
    dir.iter().map(|p| p.file_name().unwrap().to_string_lossy().into_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn lines_have_upstream_form() {
    let env = machine();
    let lines = Captured::default();
    let options = LogOptions { target: Target::Capture(lines.clone()), ..Default::default() };
    let log = Logger::new(&env, &options).unwrap();
    log.info(format_args!("hello {}", 1));
    log.debug(format_args!("not on"));
    log.set_debug(true);
    log.debug(format_args!("on"));
    assert_eq!(
        lines.output(),
        "[1] 2026/01/01 00:00:00.000000 [INF] hello 1\n[1] 2026/01/01 00:00:00.000000 [DBG] on\n"
    );
}

#[tokio::test(start_paused = true)]
async fn local_time_comes_from_the_machine() {
    let zoneinfo = "/usr/share/zoneinfo/Asia/Kolkata";
    let Ok(data) = Env::os().fs().read(Path::new(zoneinfo)) else { return };
    let vars = BTreeMap::from([("TZ".to_owned(), "Asia/Kolkata".to_owned())]);
    let env = Env::simulated_with_vars(1, vars);
    assert_eq!(Zone::local(&env).civil(env.clock().wall_ns()).hour, 0, "no such file: UTC");
    env.fs().create_dir_all(Path::new("/usr/share/zoneinfo/Asia")).unwrap();
    env.fs().write(Path::new(zoneinfo), &data, 0).unwrap();
    let t = Zone::local(&env).civil(env.clock().wall_ns());
    assert_eq!((t.day, t.hour, t.minute, t.offset_s), (1, 5, 30, 19_800));
}

#[tokio::test(start_paused = true)]
async fn rotation_renames_notes_and_prunes() {
    let env = machine();
    env.fs().write(Path::new("/var/log/nats.log.keep"), b"not ours", 0).unwrap();
    let log = Logger::new(&env, &file_options(100, 3)).unwrap();
    for i in 0..5 {
        log.info(format_args!("{i} {}", "x".repeat(100)));
        env.clock().sleep(std::time::Duration::from_secs(1)).await;
    }
    assert_eq!(
        names(&env),
        [
            "nats.log",
            "nats.log.2026.01.01.00.00.03.000000000",
            "nats.log.2026.01.01.00.00.04.000000000",
            "nats.log.keep",
        ]
    );
    let now = content(&env, LOG);
    assert!(now.contains(
        "[INF] Rotated log, backup saved as \"/var/log/nats.log.2026.01.01.00.00.04.000000000\"\r\n"
    ));
    assert!(now.contains("[INF] Purged log file \"nats.log.2026.01.01.00.00.02.000000000\"\r\n"));
    assert_eq!(log.lost(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_rotation_that_fails_keeps_the_lines() {
    let env = machine();
    let taken = "/var/log/nats.log.2026.01.01.00.00.00.000000000";
    env.fs().create_dir_all(Path::new(taken)).unwrap();
    let log = Logger::new(&env, &file_options(100, 0)).unwrap();
    log.info(format_args!("{}", "x".repeat(100)));
    assert!(content(&env, LOG).contains(
        "[ERR] Unable to rotate logfile (is a directory), will attempt next rotation at size 200"
    ));
    env.clock().sleep(std::time::Duration::from_secs(1)).await;
    log.info(format_args!("{}", "y".repeat(100)));
    assert!(content(&env, LOG).contains("Rotated log"));
    let backup = content(&env, "/var/log/nats.log.2026.01.01.00.00.01.000000000");
    assert!(backup.contains("xxx") && backup.contains("yyy"));
}

#[tokio::test(start_paused = true)]
async fn reopen_follows_the_path() {
    let env = machine();
    let log = Logger::new(&env, &file_options(0, 0)).unwrap();
    log.info(format_args!("one"));
    env.fs().rename(Path::new(LOG), Path::new("/var/log/moved")).unwrap();
    log.info(format_args!("two"));
    log.reopen();
    assert_eq!(content(&env, "/var/log/moved"), "[INF] one\n[INF] two\n");
    assert_eq!(content(&env, LOG), "[INF] File log re-opened\n");
}

#[tokio::test(start_paused = true)]
async fn a_bad_target_changes_nothing() {
    let env = machine();
    let (log, lines) = Logger::captured(&env);
    env.fs().create_dir_all(Path::new(LOG)).unwrap();
    let error = log.reconfigure(&file_options(0, 0)).unwrap_err();
    assert_eq!(error.to_string(), "error opening file: open /var/log/nats.log: is a directory");
    log.reopen();
    assert!(lines.contains(Level::Info, "File log re-open ignored, not a file logger"));
    let remote =
        LogOptions { target: Target::RemoteSyslog("http://x".to_owned()), ..Default::default() };
    let error = log.reconfigure(&remote).unwrap_err();
    assert_eq!(error.to_string(), "error invalid network type: \"http\"");
}

#[tokio::test(start_paused = true)]
async fn captured_lines_can_be_awaited() {
    let env = machine();
    let (log, lines) = Logger::captured(&env);
    let waiting = lines.wait_for("ready");
    let (found, ()) = tokio::join!(waiting, async {
        log.trace(format_args!("not yet"));
        tokio::task::yield_now().await;
        log.warn(format_args!("Server is ready"));
    });
    assert_eq!(found, "Server is ready");
}

/// A log file that blocks writers, like a pipe that nobody reads, and a way to read it.
struct Pipe {
    _dir: tempfile::TempDir,
    reader: Box<dyn std::io::Read + Send>,
    log: Logger,
}

impl Pipe {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mode = rustix::fs::Mode::from_raw_mode(0o600);
        rustix::fs::mknodat(rustix::fs::CWD, &path, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        let flags = rustix::fs::OFlags::RDWR;
        // Open the pipe for reading and writing, so that neither side waits for the other.
        let held = rustix::fs::open(&path, flags, mode).unwrap();
        let target = Target::File { path, size_limit: 0, max_files: 0 };
        let options = LogOptions { target, time: false, pid: false, ..Default::default() };
        let log = Logger::new(&Env::os(), &options).unwrap();
        let reader = std::io::PipeReader::from(held);
        Self { _dir: dir, reader: Box::new(reader), log }
    }
}

/// Without the log's own thread, the caller would hang here.
#[test]
fn a_stuck_log_holds_nobody_up_and_tells_what_is_missing() {
    let Pipe { _dir, mut reader, log } = Pipe::new();
    let (logged, mut count) = (log.clone(), 0);
    let (tell, told) = std::sync::mpsc::channel();
    let talker = std::thread::Builder::new().spawn(move || {
        // The log's thread must be stuck first, or it could empty the queue after the first loss.
        // It is once it has begun a line that is longer than the pipe.
        logged.write(Level::Info, format_args!("{}", "y".repeat(2 << 20)));
        std::io::Read::read_exact(&mut reader, &mut [0]).unwrap();
        while logged.lost() == 0 {
            logged.info(format_args!("{count} {}", "x".repeat(1000)));
            count += 1;
        }
        for _ in 0..9 {
            logged.info(format_args!("lost"));
        }
        tell.send(count - 1).unwrap();
        reader
    });
    #[expect(clippy::disallowed_methods, reason = "the writer is a real thread")]
    let kept: usize = told.recv_timeout(std::time::Duration::from_secs(60)).expect("it hangs");
    let reader = talker.unwrap().join().unwrap();
    assert_eq!(log.lost(), 10);
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(reader));
    assert!(lines.next().unwrap().unwrap().ends_with("yyy"));
    for i in 0..kept {
        let line = lines.next().unwrap().unwrap();
        assert!(line.starts_with(&format!("[INF] {i} xxx")), "{i}: {line}");
    }
    let next = lines.next().unwrap().unwrap();
    assert_eq!(next, "[WRN] 10 lines are missing here: the log was too slow");
    log.info(format_args!("here again"));
    assert_eq!(lines.next().unwrap().unwrap(), "[INF] here again");
}

/// Shutdown waits for a blocked log, but not forever.
#[test]
fn a_flush_of_a_stuck_log_ends() {
    let pipe = Pipe::new();
    for _ in 0..100 {
        pipe.log.info(format_args!("{}", "x".repeat(1000)));
    }
    pipe.log.fatal(format_args!("flushes"));
    assert_eq!(pipe.log.lost(), 0);
}

#[test]
fn order_holds_over_reopening_and_exchange_and_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let (path, moved) = (dir.path().join("log"), dir.path().join("moved"));
    let options = |size_limit| LogOptions {
        target: Target::File { path: path.clone(), size_limit, max_files: 0 },
        time: false,
        pid: false,
        ..Default::default()
    };
    let log = Logger::new(&Env::os(), &options(0)).unwrap();
    let say = |numbers: std::ops::Range<u32>| {
        numbers.for_each(|i| log.info(format_args!("{i}")));
    };
    let lines = |numbers: std::ops::Range<u32>| -> String {
        numbers.map(|i| format!("[INF] {i}\n")).collect()
    };
    say(0..1000);
    log.flush();
    Env::os().fs().rename(&path, &moved).unwrap();
    say(1000..2000);
    log.reopen();
    say(2000..3000);
    log.reconfigure(&options(1 << 30)).unwrap();
    say(3000..4000);
    drop(log);
    let read = |path: &Path| Env::os().fs().read_to_string(path).unwrap();
    assert_eq!(read(&moved), lines(0..2000));
    assert_eq!(read(&path), format!("[INF] File log re-opened\n{}", lines(2000..4000)));
}

/// An attempt to connect may take longer than the pause between attempts.
#[test]
fn a_dead_collector_is_not_tried_at_every_line() {
    let env = Env::os();
    let listener = socket2::Socket::new(
        socket2::Domain::IPV4,
        socket2::Type::STREAM,
        Some(socket2::Protocol::TCP),
    )
    .unwrap();
    let any: std::net::SocketAddr = "127.0.0.1:0".parse().unwrap();
    listener.bind(&any.into()).unwrap();
    listener.listen(0).unwrap();
    let addr = listener.local_addr().unwrap().as_socket().unwrap();
    let (_, mut syslog) = Syslog::remote(&env, &format!("tcp://{addr}")).unwrap();
    drop(listener.accept().unwrap());
    // Open connections that nobody accepts, until further ones get no answer.
    let to = crate::base::net::Collector::Tcp(addr.to_string());
    let mut waiting = Vec::new();
    while let Ok(outlet) = env.net().outlet(&to) {
        waiting.push(outlet);
    }
    // The first line after the collector closed the connection may still seem to be sent.
    let mut failure = None;
    while failure.is_none() {
        failure = syslog.send(&env, b"line\n").err();
    }
    assert_eq!(failure.unwrap().kind(), io::ErrorKind::TimedOut);
    let next = syslog.send(&env, b"line\n").unwrap_err();
    assert_eq!(next.kind(), io::ErrorKind::NotConnected, "it was tried at once: {next}");
    let new = Syslog::remote(&env, &format!("tcp://{addr}")).unwrap_err().to_string();
    assert_eq!(new, format!("error connecting to syslog: \"dial tcp {addr}: i/o timeout\""));
}

#[tokio::test(start_paused = true)]
async fn a_flood_from_one_place_is_cut_and_hides_no_other_line() {
    let (at_once, _) = crate::base::limits::LOG_LINES_OF_PLACE;
    let (log, lines) = Logger::captured(&Env::simulated(1));
    (0..at_once + 10).for_each(|_| log.warn(format_args!("flood")));
    log.warn(format_args!("other"));
    assert_eq!(lines.texts().len(), at_once as usize + 1);
    assert!(lines.contains(Level::Warn, "other"));
}
