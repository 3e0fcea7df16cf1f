//! The command line.

use std::path::PathBuf;

use crate::Result;

/// The text of `--help`.
pub const USAGE: &str = "\
usage: compare [options]             core NATS
       compare jetstream [options]   JetStream
       compare mesh [options]        routes, leaf nodes and WebSocket
       compare cluster [options]     JetStream on three servers
       compare mqtt [options]        MQTT, also beside Mosquitto if that is on the PATH
       compare shapes [options]      shapes of real use, each at a size and at ten times that
       compare backups [options]     backups to a folder: publish, large (10 GB) and many
       compare store [options]       a filled and reopened stream (compare store --help)

  --ours PATH        our server            (target/release/nats-server)
  --upstream PATH    upstream's server     ($NATS_SERVER_UPSTREAM)
  --scenario PART    only scenarios whose name contains PART (repeatable; =NAME is exact)
  --rounds N         rounds per scenario   (7; shapes and --large: 1)
  --seconds S        seconds measured per run (3)
  --messages N       messages stored before a restart, on a fifth as many subjects, and five
                     times those stored before a history is read (5000000)
  --rate N           cluster: messages a second of work-rate (10000)
  --replicas N       shapes: 1 for one server, 3 for a cluster (1)
  --scale X          shapes, backups and --large: X times the sizes (1)
  --large            shapes: those with a large size, at that size (--list shows it)
                     cluster: thousands of groups, a repair and an expiry, in place of the loads
  --quick            1 round of 1 s, 500,000 messages: is everything all right?
  --control          run upstream a second time in every round: the A=A ratio is the noise
  --alone            leave out upstream
  --no-syscalls      do not count system calls with perf
  --json PATH        where the single results go, one JSON object a line
                     (target/compare/results.jsonl)
  --write PATH       write the results as a page of Markdown
  --list             list the scenarios
  --help             show this";

/// What the command line asks for.
pub enum Command {
    Help,
    List(Args),
    Run(Args),
}

/// Scenarios that run together.
#[derive(Clone, Copy)]
pub enum Group {
    Core,
    JetStream,
    Mesh,
    Cluster,
    /// `cluster --large`
    LargeCluster,
    Mqtt,
    Shapes,
    Backups,
}

/// The options of a run.
pub struct Args {
    pub group: Group,
    pub ours: PathBuf,
    pub upstream: PathBuf,
    pub mosquitto: Option<PathBuf>,
    pub scenarios: Vec<String>,
    pub rounds: usize,
    /// Length of the measured window of each run.
    pub seconds: f64,
    /// Messages that JetStream's scenarios store before they measure.
    pub messages: u64,
    /// Messages a second of the scenario `work-rate`.
    pub rate: u32,
    /// Servers of a shape, and replicas of its streams.
    pub replicas: usize,
    /// Multiplies the sizes of the shapes and of the large clusters.
    pub scale: f64,
    pub large: bool,
    pub quick: bool,
    pub control: bool,
    /// Whether upstream is left out.
    pub alone: bool,
    pub syscalls: bool,
    pub json: PathBuf,
    pub write: Option<PathBuf>,
}

impl Default for Args {
    fn default() -> Self {
        Args {
            group: Group::Core,
            ours: "target/release/nats-server".into(),
            upstream: std::env::var_os("NATS_SERVER_UPSTREAM").unwrap_or_default().into(),
            mosquitto: crate::mosquitto::find(),
            scenarios: Vec::new(),
            rounds: 7,
            seconds: 3.0,
            messages: 5_000_000,
            rate: 10_000,
            replicas: 1,
            scale: 1.0,
            large: false,
            quick: false,
            control: false,
            alone: false,
            syscalls: true,
            json: "target/compare/results.jsonl".into(),
            write: None,
        }
    }
}

impl Args {
    /// Whether the scenario of this name is to run.
    pub fn selects(&self, name: &str) -> bool {
        let matches = |part: &String| match part.strip_prefix('=') {
            Some(exact) => name == exact,
            None => name.contains(part.as_str()),
        };
        self.scenarios.is_empty() || self.scenarios.iter().any(matches)
    }
}

/// Reads the arguments after the program's name.
pub fn parse(mut words: impl Iterator<Item = String>) -> Result<Command> {
    let (mut args, mut list, mut rounds) = (Args::default(), false, None);
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(format!("{word} needs a value"));
        match word.as_str() {
            "jetstream" => args.group = Group::JetStream,
            "mesh" => args.group = Group::Mesh,
            "cluster" => args.group = Group::Cluster,
            "mqtt" => args.group = Group::Mqtt,
            "shapes" => args.group = Group::Shapes,
            "backups" => args.group = Group::Backups,
            "--ours" => args.ours = value()?.into(),
            "--upstream" => args.upstream = value()?.into(),
            "--scenario" => args.scenarios.push(value()?),
            "--rounds" => rounds = Some(number(&word, &value()?)?),
            "--seconds" => args.seconds = number(&word, &value()?)?,
            "--messages" => args.messages = number(&word, &value()?)?,
            "--rate" => args.rate = number(&word, &value()?)?,
            "--replicas" => args.replicas = number(&word, &value()?)?,
            "--scale" => args.scale = number(&word, &value()?)?,
            "--large" => args.large = true,
            "--quick" => {
                (args.quick, rounds, args.seconds, args.messages) = (true, Some(1), 1.0, 500_000);
            }
            "--control" => args.control = true,
            "--alone" => args.alone = true,
            "--no-syscalls" => args.syscalls = false,
            "--json" => args.json = value()?.into(),
            "--write" => args.write = Some(value()?.into()),
            "--list" => list = true,
            "-h" | "--help" => return Ok(Command::Help),
            other => return Err(format!("unknown option {other}")),
        }
    }
    if args.large && matches!(args.group, Group::Cluster) {
        args.group = Group::LargeCluster;
    }
    let is_long = matches!(args.group, Group::Shapes | Group::LargeCluster);
    args.rounds = rounds.unwrap_or(if is_long { 1 } else { args.rounds });
    if ![1, 3].contains(&args.replicas) || !(0.01..=1000.0).contains(&args.scale) {
        return Err("--replicas must be 1 or 3 and --scale between 0.01 and 1000".into());
    }
    if list {
        return Ok(Command::List(args));
    }
    if args.rounds == 0 || !(0.1..=600.0).contains(&args.seconds) {
        return Err("--rounds must be at least 1 and --seconds between 0.1 and 600".into());
    }
    if !(5_000..=50_000_000).contains(&args.messages) {
        return Err("--messages must be between 5000 and 50000000".into());
    }
    if args.upstream.as_os_str().is_empty() {
        return Err("name upstream's server: --upstream PATH or NATS_SERVER_UPSTREAM".into());
    }
    Ok(Command::Run(args))
}

fn number<T: std::str::FromStr>(option: &str, text: &str) -> Result<T> {
    text.parse().map_err(|_| format!("{option}: {text:?} is not a number"))
}
