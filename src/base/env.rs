//! [`Env`] is the server's only access to the machine.

use super::cache::Cache;
use super::disk::DiskWatch;
use super::fs::{FilePool, Fs, Gate, GatedFs, MemFs, MovableFiles, PipesKept, Space, WriteBehind};
use super::limits::OPEN_FILES_SHARE;
use super::lock::{Mutex, Rank};
use super::net::{Net, Polling};
use super::sampler::Sampler;
use super::secret::Secret;
use super::signals::{self, SignalMask};
use super::sim::Process;
use super::{Clock, Rng, host};
use crate::base::sorted::Sort as _;
use std::collections::BTreeMap;
use std::io::Write;

use std::net::IpAddr;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Clock, randomness, file system, network and process. Cloning it is cheap.
#[derive(Clone, Debug)]
pub struct Env {
    inner: Arc<Inner>,
    fs: Arc<dyn Fs>,
    /// `fs`, if that is a pool.
    pool: Option<FilePool>,
    space: Space,
    disk: DiskWatch,
}

#[derive(Debug)]
struct Inner {
    clock: Clock,
    net: Net,
    /// The file system without any gate.
    fs: Arc<dyn Fs>,
    cache: Cache,
    polling: Arc<Polling>,
    sampler: OnceLock<Sampler>,
    signal_mask: OnceLock<SignalMask>,
    command_line: OnceLock<Vec<Secret>>,
    seeds: Mutex<Rng>,
    /// The environment variables of a simulated machine. `None` uses the real machine's environment
    /// and entropy.
    simulated: Option<BTreeMap<String, String>>,
}

impl Env {
    fn new(inner: Arc<Inner>, fs: Arc<dyn Fs>) -> Self {
        Self { inner, space: Space::new(fs.clone()), fs, pool: None, disk: DiskWatch::default() }
    }

    /// The real machine.
    pub fn os() -> Self {
        let mut seed = [0; 8];
        os_entropy(&mut seed);
        let fs: Arc<dyn Fs> = Arc::new(PipesKept::default());
        let fs = if cfg!(windows) { Arc::new(MovableFiles::new(fs)) } else { fs };
        let inner = Inner {
            clock: Clock::os(),
            net: Net::os(),
            fs: fs.clone(),
            cache: Cache::default(),
            polling: Arc::default(),
            sampler: OnceLock::new(),
            signal_mask: OnceLock::new(),
            command_line: OnceLock::new(),
            seeds: Mutex::new(Rank::Leaf, Rng::from_seed(u64::from_le_bytes(seed))),
            simulated: None,
        };
        Self::new(Arc::new(inner), fs)
    }

    /// A machine in memory that depends only on `seed`. Create it on the runtime that uses it.
    pub fn simulated(seed: u64) -> Self {
        Self::simulated_with_vars(seed, BTreeMap::new())
    }

    /// Like [`Env::simulated`], with environment variables.
    pub fn simulated_with_vars(seed: u64, vars: BTreeMap<String, String>) -> Self {
        Self::simulation(seed, Arc::new(MemFs::default()), vars, Net::mem())
    }

    /// Like [`Env::simulated`], with the given file system.
    pub fn simulated_on(seed: u64, fs: Arc<dyn Fs>) -> Self {
        Self::simulation(seed, fs, BTreeMap::new(), Net::mem())
    }

    /// The machine of a process in a simulated world. Its number of cores is fixed.
    pub(super) fn of_process(process: &Process, fs: Arc<dyn Fs>, seed: u64) -> Self {
        let vars = [("GOMAXPROCS".to_owned(), "4".to_owned())].into();
        Self::simulation(seed, fs, vars, Net::Sim(process.clone()))
    }

    fn simulation(seed: u64, fs: Arc<dyn Fs>, vars: BTreeMap<String, String>, net: Net) -> Self {
        let inner = Inner {
            clock: Clock::virtual_in(net.process().cloned()),
            net,
            fs: fs.clone(),
            cache: Cache::default(),
            polling: Arc::default(),
            sampler: OnceLock::new(),
            signal_mask: OnceLock::new(),
            command_line: OnceLock::new(),
            seeds: Mutex::new(Rank::Leaf, Rng::from_seed(seed)),
            simulated: Some(vars),
        };
        Self::new(Arc::new(inner), fs)
    }

    /// Another simulated machine on this one's network, with a clock and a disk of its own.
    pub fn neighbour(&self, fs: Arc<dyn Fs>) -> Self {
        let inner = Inner {
            clock: Clock::simulated(),
            net: self.net().clone(),
            fs: fs.clone(),
            seeds: Mutex::new(Rank::Leaf, self.rng()),
            simulated: Some(BTreeMap::new()),
            cache: Cache::default(),
            polling: Arc::default(),
            sampler: OnceLock::new(),
            signal_mask: OnceLock::new(),
            command_line: OnceLock::new(),
        };
        Self::new(Arc::new(inner), fs)
    }

    /// The same environment, with all file operations limited by `gate`.
    pub fn gated(&self, gate: &Gate) -> Self {
        let fs = Arc::new(GatedFs::new(self.fs.clone(), gate.clone()));
        self.process().inspect(|process| process.watch_disk(gate.watch()));
        Self { fs, pool: None, disk: gate.watch().clone(), ..self.clone() }
    }

    /// The same environment, with a [`Space`] of its own that all file operations pass.
    pub fn with_space(&self) -> Self {
        let space = Space::new(self.fs.clone());
        Self { fs: Arc::new(space.clone()), pool: None, space, ..self.clone() }
    }

    /// The same environment, with a [`WriteBehind`] of its own that all file operations pass.
    pub(crate) fn with_write_behind(&self) -> (Self, WriteBehind) {
        let behind = WriteBehind::new(self.fs.clone());
        (Self { fs: Arc::new(behind.clone()), ..self.clone() }, behind)
    }

    /// The room on the store's volume. It has no end, unless this comes from [`Env::with_space`].
    pub fn space(&self) -> &Space {
        &self.space
    }

    /// The same environment, with open files that share a budget of descriptors. A simulated
    /// machine has no descriptors.
    pub fn pooled(self) -> Self {
        if self.inner.simulated.is_some() {
            return self;
        }
        let budget =
            usize::try_from(host::open_files_limit() / OPEN_FILES_SHARE).unwrap_or(usize::MAX);
        let pool = FilePool::new(self.fs, budget);
        Self { fs: Arc::new(pool.clone()), pool: Some(pool), ..self }
    }

    /// Watches the work that uses the disk.
    pub(crate) fn disk(&self) -> &DiskWatch {
        &self.disk
    }

    /// The pool of an environment from [`Env::pooled`].
    pub fn file_pool(&self) -> Option<&FilePool> {
        self.pool.as_ref()
    }

    /// The same environment without a gate, for reads that must not wait for a stuck disk.
    pub fn ungated(&self) -> Self {
        Self::new(self.inner.clone(), self.inner.fs.clone())
    }

    /// The same environment with an empty file system in memory.
    pub fn in_memory(&self) -> Self {
        Self::new(self.inner.clone(), Arc::new(MemFs::default()))
    }

    pub(super) fn is_simulated(&self) -> bool {
        self.inner.simulated.is_some()
    }

    fn process(&self) -> Option<&Process> {
        self.inner.net.process()
    }

    /// Whether to take a path that is legal but rare, such as an early snapshot. Never true outside
    /// of a simulated world, where each seed picks some of the points.
    #[inline]
    pub fn buggify(&self, point: &'static str) -> bool {
        self.process().is_some_and(|process| process.world().buggify(point))
    }

    /// The clock.
    pub fn clock(&self) -> &Clock {
        &self.inner.clock
    }

    /// The file system.
    pub fn fs(&self) -> &dyn Fs {
        &*self.fs
    }

    /// The file system, for callers that keep it.
    pub fn shared_fs(&self) -> Arc<dyn Fs> {
        self.fs.clone()
    }

    /// The memory for what was read from files, and can be read again.
    pub fn cache(&self) -> &Cache {
        &self.inner.cache
    }

    /// The network.
    pub fn net(&self) -> &Net {
        &self.inner.net
    }

    /// The polling of the runtime that [`super::tasks::runtime`] has made for this machine.
    pub(crate) fn polling(&self) -> &Arc<Polling> {
        &self.inner.polling
    }

    /// Lets the command line program block signals while it installs their handlers.
    pub fn with_signal_mask(self, mask: SignalMask) -> Self {
        self.inner.signal_mask.get_or_init(|| mask);
        self
    }

    /// Blocks or unblocks the server's signals in this thread, if the program has a [`SignalMask`].
    pub fn block_signals(&self, blocked: bool) {
        if let Some(mask) = self.inner.signal_mask.get() {
            mask(blocked);
        }
    }

    /// Lets servers on this machine take CPU profiles.
    pub fn with_sampler(self, sampler: Sampler) -> Self {
        self.inner.sampler.get_or_init(|| sampler);
        self
    }

    /// The sampler for CPU profiles, if the program has one.
    pub fn sampler(&self) -> Option<Sampler> {
        self.inner.sampler.get().copied()
    }

    /// Records the server's arguments (without the program's name), for monitoring.
    pub fn with_arguments(self, args: &[String]) -> Self {
        let all = std::iter::once(self.program()).chain(args.iter().cloned());
        self.inner.command_line.get_or_init(|| all.map(Secret::from).collect());
        self
    }

    /// The program's name and the recorded arguments. Empty for an embedded server, since the
    /// process's arguments belong to its host.
    pub fn command_line(&self) -> &[Secret] {
        self.inner.command_line.get().map(Vec::as_slice).unwrap_or_default()
    }

    /// Creates a random generator, seeded from this machine's seed.
    pub fn rng(&self) -> Rng {
        Rng::from_seed(self.inner.seeds.lock().next_u64())
    }

    /// Fills `buf` with bytes that are good enough for secrets. A simulated machine takes them from
    /// its seed.
    pub fn entropy(&self, buf: &mut [u8]) {
        match self.inner.simulated {
            Some(_) => self.inner.seeds.lock().fill(buf),
            None => os_entropy(buf),
        }
    }

    /// Total RAM in bytes, if known.
    pub fn memory(&self) -> Option<u64> {
        if self.inner.simulated.is_some() { None } else { host::memory() }
    }

    /// An environment variable.
    pub fn var(&self, name: &str) -> Option<String> {
        match &self.inner.simulated {
            Some(vars) => vars.get(name).cloned(),
            None => std::env::var(name).ok(),
        }
    }

    /// Makes a path absolute, as this process would resolve it, and removes `.` and `..`.
    ///
    /// # Errors
    ///
    /// If the path is empty, or the current folder no longer exists.
    pub fn absolute(&self, path: &str) -> std::io::Result<PathBuf> {
        let absolute = match self.inner.simulated {
            Some(_) => Path::new("/").join(path),
            None => std::path::absolute(path)?,
        };
        let mut clean = PathBuf::new();
        for part in absolute.components() {
            match part {
                Component::ParentDir => {
                    clean.pop();
                }
                Component::CurDir => {}
                part => clean.push(part),
            }
        }
        Ok(clean)
    }

    /// The id of this process.
    pub fn pid(&self) -> u32 {
        if self.inner.simulated.is_some() { 1 } else { std::process::id() }
    }

    /// Blocks this thread for `duration`. A simulated machine's time does not pass meanwhile, so it
    /// blocks for a millisecond at most, which keeps a thread that polls from spinning.
    pub fn pause(&self, duration: Duration) {
        assert!(self.process().is_none(), "a task of a simulated world blocks its only thread");
        let longest = self.inner.simulated.as_ref().map_or(duration, |_| Duration::from_millis(1));
        std::thread::sleep(duration.min(longest));
    }

    /// The name by which this process was called (`argv[0]`).
    pub fn program(&self) -> String {
        let called = match self.inner.simulated {
            Some(_) => None,
            None => std::env::args_os().next().map(|a| a.to_string_lossy().into_owned()),
        };
        called.unwrap_or_else(|| "nats-server".to_owned())
    }

    /// Writes all of `bytes` to standard error. A simulated machine drops them, or adds them to
    /// its world's log.
    pub fn write_stderr(&self, bytes: &[u8]) -> std::io::Result<()> {
        if let Some(process) = self.process() {
            process.write_stderr(bytes);
        }
        match self.inner.simulated {
            Some(_) => Ok(()),
            None => std::io::stderr().lock().write_all(bytes),
        }
    }

    /// Whether standard error is a regular file, to which writing never blocks.
    pub fn stderr_is_file(&self) -> bool {
        host::stderr_is_file()
    }

    /// Prints to standard output. Ignores errors, because standard output may be closed.
    pub fn print(&self, text: &str) {
        let _ = std::io::stdout().lock().write_all(text.as_bytes());
    }

    /// Prints to standard error. A service has none, and uses the event log.
    pub fn print_error(&self, text: &str) {
        let _ = match self.is_service().then(host::EventLog::open).flatten() {
            Some(log) => log.and_then(|log| log.report(host::Event::Error, text)),
            None => self.write_stderr(text.as_bytes()),
        };
    }

    /// Whether the program runs as a service of Windows.
    pub(crate) fn is_service(&self) -> bool {
        self.inner.simulated.is_none() && signals::is_service()
    }

    /// All addresses of this machine, interface by interface.
    pub fn addresses(&self) -> Vec<IpAddr> {
        if self.inner.simulated.is_some() {
            let own = self.process().map(|process| process.host().address());
            return vec![own.unwrap_or(IpAddr::from([127, 0, 0, 1]))];
        }
        let mut interfaces = if_addrs::get_if_addrs().unwrap_or_default();
        interfaces.order_by_key(|interface| interface.index);
        interfaces.iter().map(if_addrs::Interface::ip).collect()
    }

    /// The ids of other processes of this name, from `pgrep`. Fails if `pgrep` is missing or prints
    /// anything else.
    pub fn processes(&self, name: &str) -> std::io::Result<Vec<i32>> {
        let found = std::process::Command::new("pgrep").arg(name).output()?;
        let own = i32::try_from(self.pid()).unwrap_or(0);
        let output = String::from_utf8_lossy(&found.stdout);
        let pids = output.split('\n').filter(|line| !line.is_empty()).map(str::parse);
        let mut pids: Vec<i32> = pids.collect::<Result<_, _>>().map_err(std::io::Error::other)?;
        pids.retain(|pid| *pid != own);
        Ok(pids)
    }

    /// Runs `work` on its own thread, for blocking work that belongs to no runtime. Returns `false`
    /// if there is no thread, as on a simulated machine.
    pub fn thread(&self, name: &str, work: impl FnOnce() + Send + 'static) -> bool {
        self.inner.simulated.is_none()
            && std::thread::Builder::new().name(name.to_owned()).spawn(work).is_ok()
    }

    /// Raises the soft limit on open files, and so on connections, to the hard limit. Shells and
    /// service managers keep the soft limit (`ulimit -Sn`) low for compatibility with old programs.
    pub fn raise_open_files_limit(&self) {
        if self.inner.simulated.is_none() {
            host::raise_open_files_limit();
        }
    }

    /// Whether standard error is a terminal.
    pub fn stderr_is_terminal(&self) -> bool {
        self.inner.simulated.is_none() && host::stderr_is_terminal()
    }

    /// The machine's name.
    pub fn hostname(&self) -> String {
        match self.inner.simulated {
            Some(_) => "simulated".to_owned(),
            None => host::hostname(),
        }
    }
}

fn os_entropy(buf: &mut [u8]) {
    if let Err(e) = host::entropy(buf) {
        panic!("the kernel gave no entropy: {e}");
    }
}
