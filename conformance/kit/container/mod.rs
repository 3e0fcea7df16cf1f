//! Servers in containers, for cases that need a real network of hosts.
//!
//! ```text
//! let (near, far) = (cx.network().await, cx.network().await);
//! let server = cx.container().config("ping_max: 1").network(&near).network(&far).start().await;
//! let mut c = server.raw_in(&far).await;
//! server.leave(&far).await;             // no FIN, no RST: the server hears nothing any more
//! server.closed_for("Stale Connection").await;
//! ```
//!
//! The image is what `examples/container/Dockerfile` makes of the server under test, a static
//! executable; it is built once a run. Containers and networks are gone when dropped, also when
//! the case fails, the image at the end of the run. Without a Docker engine or a static executable
//! the case is skipped (see [`Skip`]).

mod engine;
pub(super) mod lan;

use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use serde_json::{Value, json};

use super::deadline::Deadline;
use super::log::Log;
use super::wait::fail;
use super::{Cx, Exit, PATIENCE, Raw, http};
use engine::{ENGINE_PATIENCE, docker, docker_now, text};
pub(crate) use engine::{Network, clean_up};

/// The ports of the image.
const CLIENT_PORT: u16 = 4222;
const MONITOR_PORT: u16 = 8222;

/// Where the image has its configuration.
const CONFIG_PATH: &str = "/nats-server.conf";

/// What a case panics with when this machine cannot run it, and why: that is no failure.
pub(crate) struct Skip(pub(crate) String);

// --- starting

/// A container yet to be started.
pub(crate) struct ContainerLaunch {
    cx: Cx,
    config: Option<String>,
    args: Vec<String>,
    networks: Vec<String>,
    options: Vec<String>,
}

impl ContainerLaunch {
    pub(super) fn new(cx: Cx) -> Self {
        Self { cx, config: None, args: Vec::new(), networks: Vec::new(), options: Vec::new() }
    }

    /// The configuration, mounted in the place of the image's own. The kit adds the monitoring
    /// port.
    pub(crate) fn config(mut self, text: &str) -> Self {
        self.config = Some(with_monitoring(text));
        self
    }

    /// Arguments instead of those of the image.
    pub(crate) fn args(mut self, args: &[&str]) -> Self {
        self.args.extend(args.iter().map(|&arg| arg.to_owned()));
        self
    }

    /// Joins a network; the first is the one by which the kit reaches the server where a case
    /// names none. Without one it is in the engine's own network, with its ports published.
    pub(crate) fn network(mut self, network: &Network) -> Self {
        self.networks.push(network.name.clone());
        self
    }

    /// Further options of `docker create`.
    pub(crate) fn options(mut self, options: &[&str]) -> Self {
        self.options.extend(options.iter().map(|&option| option.to_owned()));
        self
    }

    /// Shows it a file or folder of this machine. `inside` may end in `:ro`.
    pub(crate) fn mount(self, path: &Path, inside: &str) -> Self {
        self.options(&["--volume", &format!("{}:{inside}", path.display())])
    }

    /// Starts it and returns when the server accepts connections.
    #[track_caller]
    pub(crate) fn start(self) -> BoxFuture<'static, Container> {
        let at = Location::caller();
        Box::pin(async move {
            let container = self.create(at).await;
            container.start().await;
            for network in container.networks.iter().skip(1) {
                container.join(network).await;
            }
            container.read_addresses().await;
            container
        })
    }

    /// Runs it until the server exits by itself.
    #[track_caller]
    pub(crate) fn run(self) -> BoxFuture<'static, Exit> {
        let at = Location::caller();
        Box::pin(async move {
            let container = self.create(at).await;
            // What a process says before it gives up is for the case to judge.
            container.allow_errors("");
            container.attach();
            let code = Some(container.ended().await as i32);
            let stdout = std::fs::read_to_string(container.folder.join("stdout"));
            Exit { code, stdout: stdout.unwrap_or_default(), stderr: container.log.text() }
        })
    }

    async fn create(mut self, at: &'static Location<'static>) -> Container {
        let cx = self.cx.clone();
        let image = engine::image(cx.target());
        let name = format!("container-{}", 1 + cx.0.launched.fetch_add(1, Ordering::Relaxed));
        let config = self.config.take().map(|text| cx.file(&format!("{name}{CONFIG_PATH}"), &text));
        if let Some(path) = &config {
            self = self.mount(path, CONFIG_PATH);
        }
        let label = engine::label();
        let ports = [CLIENT_PORT, MONITOR_PORT].map(|port| format!("--publish=127.0.0.1::{port}"));
        let mut args = vec!["create", "--label", &label];
        match self.networks.first() {
            Some(network) => args.extend(["--network", network]),
            None => args.extend(ports.iter().map(String::as_str)),
        }
        args.extend(self.options.iter().map(String::as_str));
        args.push(image);
        args.extend(self.args.iter().map(String::as_str));
        let id = text(&docker(&args).await.stdout);
        let log = Arc::new(Log::new(name.clone(), cx.file(&format!("{name}/stderr"), "")));
        cx.0.logs.lock().unwrap().push(Arc::clone(&log));
        let (folder, (attached, addresses)) = (cx.dir().join(name), Default::default());
        Container { id, folder, attached, addresses, config, networks: self.networks, log, at }
    }
}

// --- a running container

/// A server in a container; removed when dropped.
pub(crate) struct Container {
    id: String,
    /// Where its output is kept.
    folder: PathBuf,
    /// The command that has started it. It copies the output, and ends with the server's exit code.
    attached: Mutex<Option<Child>>,
    /// The engine's `NetworkSettings` after the last start.
    addresses: Mutex<Value>,
    config: Option<PathBuf>,
    networks: Vec<String>,
    log: Arc<Log>,
    /// Where the case started it.
    at: &'static Location<'static>,
}

impl Drop for Container {
    fn drop(&mut self) {
        let removed = docker_now(&["rm", "--force", "--volumes", &self.id]);
        let Ok(Some(attached)) = self.attached.get_mut() else { return };
        // The case is judged by the log, so the last of it has to be copied. But a command whose
        // container has never started may wait without end.
        if removed.is_err() || self.log.text().is_empty() {
            let _ = attached.kill();
        }
        let _ = attached.wait();
    }
}

impl Container {
    fn attach(&self) {
        let append = |name| {
            let file = File::options().create(true).append(true).open(self.folder.join(name));
            file.expect("the case's folder is writable")
        };
        let mut command = Command::new("docker");
        command.args(["start", "--attach", &self.id]);
        command.stdin(Stdio::null()).stdout(append("stdout")).stderr(append("stderr"));
        *self.attached.lock().unwrap() = Some(command.spawn().expect("docker runs"));
    }

    async fn start(&self) {
        let (from, deadline) = (self.log.text().len(), Deadline::new(self.at, ENGINE_PATIENCE));
        self.attach();
        while self.log.find(from, "Server is ready").is_none() {
            if let Some(code) = self.exit_code() {
                fail(self.at, &format!("the container ended with {code} while starting"));
            }
            deadline.pause("the container is not ready").await;
        }
    }

    async fn read_addresses(&self) {
        let output = docker(&["inspect", "--format", "{{json .NetworkSettings}}", &self.id]).await;
        *self.addresses.lock().unwrap() = serde_json::from_slice(&output.stdout).expect("JSON");
    }

    // --- where it listens

    /// The client address, by the first network or the published port.
    pub(crate) async fn addr(&self) -> SocketAddr {
        self.address_of(CLIENT_PORT)
    }

    /// The client address in a network.
    pub(crate) async fn addr_in(&self, network: &Network) -> SocketAddr {
        SocketAddr::new(self.ip_in(&network.name), CLIENT_PORT)
    }

    fn address_of(&self, port: u16) -> SocketAddr {
        if let Some(network) = self.networks.first() {
            return SocketAddr::new(self.ip_in(network), port);
        }
        let addresses = self.addresses.lock().unwrap();
        let published = addresses["Ports"][format!("{port}/tcp")][0]["HostPort"].as_str();
        let published = published.and_then(|port| port.parse().ok()).expect("a published port");
        SocketAddr::from(([127, 0, 0, 1], published))
    }

    fn ip_in(&self, network: &str) -> IpAddr {
        let addresses = self.addresses.lock().unwrap();
        let ip =
            addresses["Networks"][network]["IPAddress"].as_str().and_then(|ip| ip.parse().ok());
        ip.unwrap_or_else(|| fail(self.at, &format!("it has no address in {network}")))
    }

    // --- connections

    /// A bare connection that has read INFO and sent CONNECT; see [`super::Server::raw_connected`].
    pub(crate) fn raw(&self) -> BoxFuture<'_, Raw> {
        Box::pin(async move { connected(self.addr().await).await })
    }

    /// [`Container::raw`] through a network.
    pub(crate) fn raw_in<'a>(&'a self, network: &'a Network) -> BoxFuture<'a, Raw> {
        Box::pin(async move { connected(self.addr_in(network).await).await })
    }

    /// A real client.
    pub(crate) fn client(&self) -> BoxFuture<'_, async_nats::Client> {
        Box::pin(async move {
            let connected = async_nats::connect(self.addr().await.to_string()).await;
            connected.unwrap_or_else(|error| fail(self.at, &format!("connecting: {error}")))
        })
    }

    // --- monitoring

    /// `GET path` on the monitoring port, which must answer 200 and JSON.
    pub(crate) fn json<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Value> {
        Box::pin(async move {
            let response = http::get(self.address_of(MONITOR_PORT), None, path, "").await;
            if response.status != 200 {
                fail(self.at, &format!("GET {path}: {} {}", response.status, response.body));
            }
            response.json()
        })
    }

    pub(crate) fn varz(&self) -> BoxFuture<'_, Value> {
        self.json("/varz")
    }

    /// Waits until a connection is listed as closed for this reason.
    #[track_caller]
    pub(crate) fn closed_for<'a>(&'a self, reason: &'a str) -> BoxFuture<'a, Value> {
        let at = Location::caller();
        Box::pin(async move {
            let deadline = Deadline::new(at, PATIENCE);
            loop {
                let closed = self.json("/connz?state=closed").await;
                let connections = closed["connections"].as_array();
                let found = connections.into_iter().flatten().find(|c| c["reason"] == reason);
                if let Some(connection) = found {
                    return connection.clone();
                }
                deadline.pause(&format!("no connection is closed for {reason:?}: {closed}")).await;
            }
        })
    }

    // --- the log

    /// What the server wrote to standard error so far, in all its lives.
    pub(crate) async fn log(&self) -> String {
        self.log.text()
    }

    /// Waits for a line of the log that contains the text, and returns the first one.
    #[track_caller]
    pub(crate) fn log_line<'a>(&'a self, contains: &'a str) -> BoxFuture<'a, String> {
        self.log_line_from(0, contains)
    }

    /// [`Container::log_line`] that leaves out what the log held when its length was `from`.
    #[track_caller]
    pub(crate) fn log_line_from<'a>(
        &'a self,
        from: usize,
        contains: &'a str,
    ) -> BoxFuture<'a, String> {
        Box::pin(self.log.line(Location::caller(), from, contains))
    }

    /// Error lines that contain the text are expected.
    pub(crate) fn allow_errors(&self, contains: &str) {
        self.log.allow(contains);
    }

    // --- its networks

    /// Takes it out of a network: whoever it talks to there hears nothing any more, nor does it.
    pub(crate) async fn leave(&self, network: &Network) {
        docker(&["network", "disconnect", &network.name, &self.id]).await;
    }

    /// Puts it back, with the address that it had: no other container joined meanwhile.
    pub(crate) async fn rejoin(&self, network: &Network) {
        self.join(&network.name).await;
    }

    async fn join(&self, network: &str) {
        docker(&["network", "connect", network, &self.id]).await;
    }

    // --- its life

    /// Freezes all of it where it is.
    pub(crate) async fn pause(&self) {
        docker(&["pause", &self.id]).await;
    }

    pub(crate) async fn resume(&self) {
        docker(&["unpause", &self.id]).await;
    }

    /// Runs a command in it, which must succeed, and returns all that it said.
    pub(crate) async fn exec(&self, command: &[&str]) -> String {
        let output = docker(&[&["exec", &self.id], command].concat()).await;
        text(&[output.stdout, output.stderr].concat())
    }

    /// `docker kill --signal`, by the name of the signal: `KILL`, `HUP`, `USR2`.
    pub(crate) async fn signal(&self, name: &str) {
        docker(&["kill", "--signal", name, &self.id]).await;
    }

    /// `docker stop`, which is SIGTERM and, when that does not help, SIGKILL; returns the exit code.
    pub(crate) async fn stop(&self) -> i64 {
        docker(&["stop", "-t", "30", &self.id]).await;
        self.ended().await
    }

    /// Waits until the server has ended, and returns its exit code.
    #[track_caller]
    pub(crate) fn ended(&self) -> BoxFuture<'_, i64> {
        let at = Location::caller();
        Box::pin(async move {
            let deadline = Deadline::new(at, ENGINE_PATIENCE);
            loop {
                if let Some(code) = self.exit_code() {
                    return code;
                }
                deadline.pause("the server has not ended").await;
            }
        })
    }

    fn exit_code(&self) -> Option<i64> {
        let status = self.attached.lock().unwrap().as_mut()?.try_wait();
        status.expect("a child can be waited for")?.code().map(i64::from)
    }

    /// Starts it again after its end, as `docker start` does.
    pub(crate) async fn restart(&self) {
        self.ended().await;
        self.start().await;
        self.read_addresses().await;
    }

    /// Rewrites the mounted configuration, sends SIGHUP, and waits until the server has taken it.
    #[track_caller]
    pub(crate) fn reload<'a>(&'a self, config: &'a str) -> BoxFuture<'a, ()> {
        let at = Location::caller();
        Box::pin(async move {
            let path = self.config.as_ref().unwrap_or_else(|| fail(at, "no configuration"));
            std::fs::write(path, with_monitoring(config)).expect("the case's folder is writable");
            let from = self.log().await.len();
            self.signal("HUP").await;
            self.log_line_from(from, "Reloaded server configuration").await;
        })
    }
}

async fn connected(addr: SocketAddr) -> Raw {
    let mut raw = Raw::tcp(addr).await;
    raw.connect(json!({"verbose": false})).await;
    raw
}

fn with_monitoring(config: &str) -> String {
    format!("{config}\nmonitor_port: {MONITOR_PORT}\n")
}
