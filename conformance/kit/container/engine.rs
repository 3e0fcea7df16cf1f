//! The `docker` command, the image of the server under test, and networks.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::panic::resume_unwind;
use std::process::{Command, Output, Stdio};
use std::sync::{LazyLock, Mutex, OnceLock, mpsc};
use std::time::{Duration, SystemTime};

use rustix::process::{Pid, Signal, kill_process};

use super::Skip;
use crate::kit::{TIME_IS_UP, Target, is_time_out};

/// The name of the image, and of the label of what is started.
const NAME: &str = "nats-conformance";

/// How long an engine may take for what it is asked; it does much at once.
pub(super) const ENGINE_PATIENCE: Duration = Duration::from_secs(60);

/// The length of a network's prefix.
const PREFIX: u32 = 26;

/// Tells this run from others on the same engine.
static RUN: LazyLock<String> = LazyLock::new(|| {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    format!("{}-{}", std::process::id(), since.as_millis())
});

/// The image's name, or why there is none.
static IMAGE: OnceLock<Result<String, String>> = OnceLock::new();

/// What marks the containers and networks of this run.
pub(super) fn label() -> String {
    format!("{NAME}={}", *RUN)
}

/// Runs `docker`, which must succeed. Blocks. A call is too costly to poll with.
fn output(args: &[impl AsRef<str>]) -> Result<Output, String> {
    let mut command = Command::new("docker");
    command.args(args.iter().map(AsRef::<str>::as_ref));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().map_err(|error| format!("docker: {error}"))?;
    let (pid, (sender, ended)) = (Pid::from_child(&child), mpsc::channel());
    std::thread::spawn(move || sender.send(child.wait_with_output()));
    match ended.recv_timeout(ENGINE_PATIENCE) {
        Ok(Ok(output)) if output.status.success() => Ok(output),
        Ok(Ok(output)) => Err(format!("{command:?}: {}", text(&output.stderr).replace('\n', " "))),
        Ok(Err(error)) => Err(format!("{command:?}: {error}")),
        Err(_) => {
            let _ = kill_process(pid, Signal::KILL);
            Err(format!("{TIME_IS_UP}: {command:?}"))
        }
    }
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim().to_owned()
}

/// What `docker` prints. Blocks.
pub(super) fn docker_now(args: &[&str]) -> Result<String, String> {
    output(args).map(|output| text(&output.stdout))
}

/// Runs `docker` while the case's clients go on. Its failure is the case's.
pub(super) async fn docker(args: &[&str]) -> Output {
    let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
    aside(move || output(&args)).await
}

async fn aside<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> T {
    let result = tokio::task::spawn_blocking(work).await.expect("it does not panic");
    result.unwrap_or_else(|error| panic!("{error}"))
}

/// The image's name. Skips the case when there is no engine, or nothing to make an image of.
pub(super) fn image(target: &Target) -> &'static str {
    let built = IMAGE.get_or_init(|| {
        let binary = target.static_binary()?;
        docker_now(&["version"]).map_err(|error| {
            format!("no Docker engine answers ({error}): start one, or name one in DOCKER_HOST")
        })?;
        let context = tempfile::tempdir().expect("a folder");
        let example = conformance_tool::root().join("examples/container");
        std::fs::copy(binary, context.path().join("nats-server")).expect("room for the server");
        for file in ["Dockerfile", "nats-server.conf"] {
            std::fs::copy(example.join(file), context.path().join(file)).expect("the example");
        }
        let (name, folder) = (format!("{NAME}:{}", *RUN), context.path().to_string_lossy());
        match docker_now(&["build", "--quiet", "--force-rm", "--tag", &name, &folder]) {
            Ok(_) => Ok(name),
            // The next case tries again.
            Err(error) if is_time_out(&error) => panic!("{error}"),
            Err(error) => Err(format!("no image of {}: {error}", binary.display())),
        }
    });
    built.as_deref().unwrap_or_else(|reason| resume_unwind(Box::new(Skip(reason.clone()))))
}

/// Removes the image at the end of the run, and what a case was creating when it failed.
pub(crate) fn clean_up() {
    let Some(Ok(image)) = IMAGE.get() else { return };
    for kind in ["container", "network"] {
        let _ = docker_now(&[kind, "prune", "--force", "--filter", &format!("label={}", label())]);
    }
    let _ = docker_now(&["rmi", image]);
}

/// A network of its own, without a way out of it; this host is in it too. Gone when dropped, which
/// must be after the containers in it: make it before them.
pub(crate) struct Network {
    pub(super) name: String,
    /// Its first address.
    pub(super) subnet: Ipv4Addr,
}

impl Network {
    pub(in crate::kit) async fn new(target: &Target) -> Self {
        image(target);
        aside(Self::create).await
    }

    /// An engine has only about 30 subnets to give, so networks take small parts of one. Besides,
    /// a container can choose its address only in a subnet that was named.
    fn create() -> Result<Self, String> {
        static UNUSED: Mutex<Range<u32>> = Mutex::new(0..0);
        let mut unused = UNUSED.lock().unwrap();
        let mut refusals = Vec::new();
        while refusals.len() < 10 {
            if Range::is_empty(&unused) {
                *unused = free_addresses()?;
            }
            let subnet = Ipv4Addr::from_bits(unused.start);
            unused.start += 1 << (32 - PREFIX);
            // The engine's name server makes this a part of host names, so it has no dots.
            let name = format!("{NAME}-{}-{:x}", *RUN, subnet.to_bits());
            match create_network(&["--subnet", &format!("{subnet}/{PREFIX}"), &name]) {
                Ok(_) => return Ok(Self { name, subnet }),
                Err(error) if is_time_out(&error) => return Err(error),
                Err(error) => refusals.push(error),
            }
            // Somebody else has got the subnet while none of its parts was in use.
            *unused = 0..0;
        }
        Err(format!("no network: {refusals:?}"))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = docker_now(&["network", "rm", &self.name]);
    }
}

fn create_network(args: &[&str]) -> Result<String, String> {
    // Internal, since what is not for this host would otherwise leave through another network.
    docker_now(&[&["network", "create", "--internal", "--label", &label()], args].concat())
}

/// The subnet that the engine gives to a new network.
fn free_addresses() -> Result<Range<u32>, String> {
    let id = create_network(&[&format!("{NAME}-{}", *RUN)])?;
    let format = "{{(index .IPAM.Config 0).Subnet}}";
    let subnet = docker_now(&["network", "inspect", "--format", format, &id]);
    docker_now(&["network", "rm", &id])?;
    let subnet = subnet?;
    let addresses = subnet.split_once('/').and_then(|(first, prefix)| {
        let first = first.parse::<Ipv4Addr>().ok()?.to_bits();
        Some(first..first + (1 << (32 - prefix.parse::<u32>().ok()?)))
    });
    addresses.ok_or_else(|| format!("{subnet} is no IPv4 subnet"))
}
