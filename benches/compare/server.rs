//! Server processes: started for one run, killed after it.

use std::ffi::OsString;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};
use tempfile::TempDir;

use crate::conn::Target;
use crate::settings::{Ports, Settings};
use crate::{Result, mosquitto};

/// The server of a run, or several that are connected and measured together.
pub struct Server {
    nodes: Vec<Node>,
    /// Where publishers connect.
    pub target: Target,
    /// Where subscribers connect: another server or another account, if the settings have one.
    pub far: Target,
    /// Of each process.
    pub targets: Vec<Target>,
}

impl Server {
    /// Starts the processes on free ports of 127.0.0.1 and waits until they serve. They run
    /// `binary`, except where the settings ask for `upstream`.
    pub fn start(binary: &Path, upstream: &Path, settings: Settings) -> Result<Server> {
        let free = free_addresses(3 * settings.nodes())?;
        let ports: Vec<Ports> = free
            .as_chunks()
            .0
            .iter()
            .map(|&[clients, other, edge]| Ports { clients, other, edge })
            .collect();
        let (mut nodes, mut targets) = (Vec::new(), Vec::new());
        for (at, Ports { clients, .. }) in ports.iter().enumerate() {
            let folder = TempDir::with_prefix("compare-").map_err(|e| e.to_string())?;
            let mut target = Target::plain(*clients);
            let mut arguments: Vec<OsString> =
                ["-a", "127.0.0.1", "-p", &clients.port().to_string()].map(OsString::from).into();
            if let Some(file) = settings.write(folder.path(), &ports, at, &mut target)? {
                arguments.extend(["-c".into(), file.into()]);
            }
            let mut binary = if settings.is_upstream(at) { upstream } else { binary };
            if let Some(delay) = settings.sync_delay() {
                arguments.splice(..0, delaying_syncs(binary, delay));
                binary = Path::new("strace");
            }
            let child = spawn(binary, &arguments, folder.path())?;
            let mut node = Node { child, binary: binary.into(), arguments, folder };
            node.await_ready(&target)?;
            nodes.push(node);
            targets.push(target);
        }
        let far = settings.far(&targets[targets.len() - 1], &ports[0]);
        Ok(Server { nodes, target: targets[0].clone(), far, targets })
    }

    /// Starts Mosquitto on a free port of 127.0.0.1 and waits until it listens.
    pub fn mosquitto(binary: &Path) -> Result<Server> {
        let folder = TempDir::with_prefix("compare-").map_err(|e| e.to_string())?;
        let (file, address) = (folder.path().join("mosquitto.conf"), free_address()?);
        std::fs::write(&file, mosquitto::configuration(address)).map_err(|e| e.to_string())?;
        let arguments = vec!["-c".into(), file.into()];
        let child = spawn(binary, &arguments, folder.path())?;
        let mut node = Node { child, binary: binary.into(), arguments, folder };
        node.await_listener(address)?;
        let target = Target::plain(address);
        Ok(Server { nodes: vec![node], far: target.clone(), targets: vec![target.clone()], target })
    }

    /// Ends the first process by a signal, starts another one in its place, and waits until that
    /// serves; the moment at which it was started.
    pub fn restart(&mut self, signal: Signal) -> Result<Instant> {
        let node = &mut self.nodes[0];
        kill_process(Pid::from_child(&node.child), signal)
            .map_err(|e| format!("ending the server: {e}"))?;
        node.child.wait().map_err(|e| e.to_string())?;
        let begun = Instant::now();
        node.child = spawn(&node.binary, &node.arguments, node.folder.path())?;
        node.await_ready(&self.target)?;
        Ok(begun)
    }

    /// Sends a signal to these processes; whether they have ended within `limit`. Those that have not are killed.
    pub fn end(&mut self, nodes: &[usize], signal: Signal, limit: Duration) -> Result<bool> {
        let say = |e: &dyn std::fmt::Display| format!("ending the server: {e}");
        for node in nodes {
            kill_process(Pid::from_child(&self.nodes[*node].child), signal).map_err(|e| say(&e))?;
        }
        let (deadline, mut is_in_time) = (Instant::now() + limit, true);
        for node in nodes {
            let child = &mut self.nodes[*node].child;
            while child.try_wait().map_err(|e| say(&e))?.is_none() {
                if Instant::now() > deadline {
                    is_in_time = false;
                    child.kill().map_err(|e| say(&e))?;
                }
                sleep(Duration::from_millis(10));
            }
        }
        Ok(is_in_time)
    }

    /// Starts processes in place of these, which have ended, and does not wait for them; the moment of their start.
    pub fn start_again(&mut self, nodes: &[usize]) -> Result<Instant> {
        let begun = Instant::now();
        for node in nodes {
            let node = &mut self.nodes[*node];
            node.child = spawn(&node.binary, &node.arguments, node.folder.path())?;
        }
        Ok(begun)
    }

    /// The folder with a process's accounts.
    pub fn store(&self, node: usize) -> PathBuf {
        self.nodes[node].folder.path().join("store/jetstream")
    }

    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.child.id()).collect()
    }

    /// The bytes of the files in a folder of the first process's store.
    pub fn stored_bytes(&self, dir: &str) -> Result<u64> {
        fn below(dir: &Path) -> std::io::Result<u64> {
            let bytes = |entry: std::fs::DirEntry| match entry.metadata()? {
                found if found.is_dir() => below(&entry.path()),
                found => Ok(found.len()),
            };
            // The server may be removing some.
            Ok(std::fs::read_dir(dir)?.flatten().flat_map(bytes).sum())
        }
        below(&self.store(0).join(dir)).map_err(|e| format!("{dir}: {e}"))
    }

    /// The end of what each process has logged.
    pub fn log(&self) -> String {
        self.nodes.iter().map(Node::log).collect::<Vec<_>>().join("\n\n")
    }
}

/// A running process; dropping it kills it.
struct Node {
    child: Child,
    binary: PathBuf,
    arguments: Vec<OsString>,
    folder: TempDir,
}

impl Node {
    fn await_ready(&mut self, target: &Target) -> Result<()> {
        self.await_listener(target.address)?;
        target.connect().map(drop).map_err(|e| format!("{e}\n{}", self.log()))
    }

    fn await_listener(&mut self, address: SocketAddr) -> Result<()> {
        let deadline = Instant::now() + Duration::from_secs(300);
        while TcpStream::connect(address).is_err() {
            let ended = self.child.try_wait().map_err(|e| e.to_string())?;
            if ended.is_some() || Instant::now() > deadline {
                return Err(format!("the server does not start:\n{}", self.log()));
            }
            sleep(Duration::from_millis(2));
        }
        Ok(())
    }

    fn log(&self) -> String {
        let text = std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(12)..].join("\n")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill(); // It may have ended by itself.
        let _ = self.child.wait();
    }
}

/// Starts `binary`; what it says goes to the end of the log in `folder`.
fn spawn(binary: &Path, arguments: &[OsString], folder: &Path) -> Result<Child> {
    let log = File::options().create(true).append(true).open(folder.join("log"));
    let log = log.map_err(|e| e.to_string())?;
    let also = log.try_clone().map_err(|e| e.to_string())?;
    Command::new(binary)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(also)
        .spawn()
        .map_err(|e| format!("starting {}: {e}", binary.display()))
}

/// The arguments with which strace runs `binary` and prolongs each of its syncs. The server remains
/// our child (`-D`), and its other system calls are not stopped.
fn delaying_syncs(binary: &Path, delay: Duration) -> Vec<OsString> {
    let (calls, delay) = ("fsync,fdatasync", delay.as_micros());
    // strace stops a new thread at every call until its first traced one. Threads begin with these.
    let traced = format!("{calls},set_robust_list,sigaltstack");
    let options = format!(
        "-D -f --seccomp-bpf -o /dev/null -e trace={traced} -e inject={calls}:delay_exit={delay}"
    );
    options.split(' ').map(OsString::from).chain([binary.into()]).collect()
}

/// A port that was free a moment ago.
pub fn free_address() -> Result<SocketAddr> {
    Ok(free_addresses(1)?[0])
}

/// All are bound at once, or the kernel might give the same port twice.
fn free_addresses(count: usize) -> Result<Vec<SocketAddr>> {
    let bound: std::io::Result<Vec<_>> =
        (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect();
    bound
        .and_then(|all| all.iter().map(TcpListener::local_addr).collect())
        .map_err(|e| e.to_string())
}

/// Raises the limit of open files (which the servers inherit) as far as allowed; says how far.
pub fn raise_open_files() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let most = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if setrlimit(Resource::Nofile, most).is_err() {
        return limit.current.unwrap_or(u64::MAX);
    }
    limit.maximum.unwrap_or(u64::MAX)
}

/// The version that a server's binary states.
pub fn version(binary: &Path) -> Result<String> {
    let say = |e: String| format!("{}: {e}", binary.display());
    let output = Command::new(binary).arg("--version").output().map_err(|e| say(e.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout).trim().replace('\n', ", ");
    if text.is_empty() { Err(say("states no version".into())) } else { Ok(text) }
}
