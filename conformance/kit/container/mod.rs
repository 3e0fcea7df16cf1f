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

pub(super) mod lan;

use std::collections::HashMap;
use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::panic::{Location, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};
use testcontainers::bollard::Docker;
use testcontainers::bollard::models::{
    NetworkConnectRequest, NetworkCreateRequest, NetworkDisconnectRequest,
};
use testcontainers::bollard::query_parameters::{
    InspectContainerOptions, KillContainerOptionsBuilder, RemoveImageOptions,
};
use testcontainers::core::client::docker_client_instance;
use testcontainers::core::wait::ExitWaitStrategy;
use testcontainers::core::{IntoContainerPort, Mount, WaitFor};
use testcontainers::runners::{AsyncBuilder, AsyncRunner};
use testcontainers::{
    ContainerAsync, ContainerRequest, GenericBuildableImage, GenericImage, ImageExt,
};
use tokio::sync::OnceCell;

use super::log::Log;
use super::wait::fail;
use super::{Cx, Exit, PATIENCE, Raw, Target, http, patience};

/// The name of the image and the label of what is started.
const NAME: &str = "nats-conformance";

/// The ports of the image.
const CLIENT_PORT: u16 = 4222;
const MONITOR_PORT: u16 = 8222;

/// Where the image has its configuration.
const CONFIG_PATH: &str = "/nats-server.conf";

/// How long an engine may take for what it is asked; it does much at once.
const ENGINE_PATIENCE: Duration = Duration::from_secs(30);

/// How often a condition is looked at.
const INTERVAL: Duration = Duration::from_millis(20);

/// What a case panics with when this machine cannot run it, and why: that is no failure.
pub(crate) struct Skip(pub(crate) String);

// --- the engine and the image

/// An engine that answers, and the image of the server under test.
struct Engine {
    docker: Docker,
    image: GenericImage,
    image_name: String,
}

static ENGINE: OnceCell<Result<Engine, String>> = OnceCell::const_new();

/// Skips the case when there is no engine, or nothing to make an image of.
async fn engine(target: &Target) -> &'static Engine {
    match ENGINE.get_or_init(|| Engine::new(target)).await {
        Ok(engine) => engine,
        Err(reason) => resume_unwind(Box::new(Skip(reason.clone()))),
    }
}

impl Engine {
    async fn new(target: &Target) -> Result<Self, String> {
        let binary = target.static_binary()?;
        let docker = reach().await.map_err(|error| {
            format!("no Docker engine answers ({error}): start one, or name one in DOCKER_HOST")
        })?;
        let folder = conformance_tool::root().join("examples/container");
        let tag = unique_name();
        let image = GenericBuildableImage::new(NAME, &tag)
            .with_dockerfile(folder.join("Dockerfile"))
            .with_file(folder.join("nats-server.conf"), "nats-server.conf")
            .with_file(binary, "nats-server")
            .build_image()
            .await
            .map_err(|error| format!("no image of {}: {error}", binary.display()))?;
        Ok(Self { docker, image, image_name: format!("{NAME}:{tag}") })
    }
}

async fn reach() -> Result<Docker, Box<dyn Error>> {
    let docker = docker_client_instance().await?;
    docker.ping().await?;
    Ok(docker)
}

/// Removes what the run leaves behind when all its cases are done.
pub(crate) fn clean_up() {
    if let Some(Ok(engine)) = ENGINE.get() {
        let options = None::<RemoveImageOptions>;
        let _ = blocking(engine.docker.remove_image(&engine.image_name, options, None));
    }
}

/// A name that no other run has, nor another thing of this run.
fn unique_name() -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    format!("{}-{}-{count}", std::process::id(), since.as_millis())
}

/// Runs a future to its end where nothing can be awaited: in a destructor.
fn blocking<T: Send>(future: impl Future<Output = T> + Send) -> Option<T> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        runtime.block_on(async { tokio::time::timeout(ENGINE_PATIENCE, future).await.ok() })
    };
    std::thread::scope(|scope| scope.spawn(run).join().ok().flatten())
}

// --- networks

/// A network of its own, without a way out of it; this host is in it too. Gone when dropped, which
/// must be after the containers in it: make it before them.
pub(crate) struct Network {
    name: String,
    docker: Docker,
}

impl Network {
    pub(super) async fn new(target: &Target) -> Self {
        let docker = engine(target).await.docker.clone();
        let name = format!("{NAME}-{}", unique_name());
        let request = NetworkCreateRequest {
            name: name.clone(),
            // What is not for this host would otherwise leave through another network.
            internal: Some(true),
            labels: Some(HashMap::from([(NAME.to_owned(), "run".to_owned())])),
            ..Default::default()
        };
        docker.create_network(request).await.unwrap_or_else(|error| panic!("a network: {error}"));
        Self { name, docker }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = blocking(self.docker.remove_network(&self.name));
    }
}

// --- starting

/// A container yet to be started.
pub(crate) struct ContainerLaunch {
    cx: Cx,
    config: Option<String>,
    args: Vec<String>,
    networks: Vec<String>,
    adjust: Box<dyn FnOnce(Request) -> Request>,
}

/// What testcontainers makes a container of.
pub(crate) type Request = ContainerRequest<GenericImage>;

impl ContainerLaunch {
    pub(super) fn new(cx: Cx) -> Self {
        Self { cx, config: None, args: Vec::new(), networks: Vec::new(), adjust: Box::new(|r| r) }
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

    /// All else that testcontainers can say of a container.
    pub(crate) fn with(mut self, adjust: impl FnOnce(Request) -> Request + 'static) -> Self {
        self.adjust = Box::new(adjust);
        self
    }

    /// Starts it and returns when the server accepts connections.
    #[track_caller]
    pub(crate) fn start(self) -> impl Future<Output = Container> + use<> {
        self.launch(Location::caller(), WaitFor::message_on_stderr("Server is ready"))
    }

    /// Runs it until the server exits by itself.
    #[track_caller]
    pub(crate) fn run(self) -> impl Future<Output = Exit> + use<> {
        let launched = self.launch(Location::caller(), WaitFor::exit(ExitWaitStrategy::new()));
        async move {
            let container = launched.await;
            // What a process says before it gives up is for the case to judge.
            container.allow_errors("");
            let code = container.exit_code().await;
            let stdout = container.container().stdout_to_vec().await.unwrap_or_default();
            let stdout = String::from_utf8_lossy(&stdout).into_owned();
            Exit { code: code.map(|code| code as i32), stdout, stderr: container.log().await }
        }
    }

    async fn launch(self, at: &'static Location<'static>, until: WaitFor) -> Container {
        let Self { cx, config, args, networks, adjust } = self;
        let engine = engine(cx.target()).await;
        let folder = format!("container-{}", 1 + cx.0.launched.fetch_add(1, Ordering::Relaxed));
        let mut request = engine.image.clone().with_wait_for(until).with_cmd(args);
        request = request.with_label(NAME, "run");
        let config = config.map(|text| cx.file(&format!("{folder}/nats-server.conf"), &text));
        if let Some(path) = &config {
            request = request.with_mount(Mount::bind_mount(path.to_string_lossy(), CONFIG_PATH));
        }
        if let Some(network) = networks.first() {
            request = request.with_network(network);
        }
        let request = adjust(request.with_startup_timeout(ENGINE_PATIENCE));
        let container = request
            .start()
            .await
            .unwrap_or_else(|error| fail(at, &format!("the container does not start: {error}")));
        let log = Arc::new(Log::new(folder.clone(), cx.file(&format!("{folder}/stderr"), "")));
        cx.0.logs.lock().unwrap().push(Arc::clone(&log));
        let container = Container {
            container: Some(container),
            docker: engine.docker.clone(),
            config,
            first_network: networks.first().cloned(),
            log,
            at,
        };
        for network in networks.iter().skip(1) {
            container.join(network).await;
        }
        container
    }
}

// --- a running container

/// A server in a container; removed when dropped.
pub(crate) struct Container {
    /// There until it is dropped.
    container: Option<ContainerAsync<GenericImage>>,
    docker: Docker,
    config: Option<PathBuf>,
    first_network: Option<String>,
    log: Arc<Log>,
    /// Where the case started it.
    at: &'static Location<'static>,
}

impl Drop for Container {
    fn drop(&mut self) {
        let Some(container) = self.container.take() else { return };
        blocking(async {
            // The case is judged by the log when the container is gone.
            self.log.keep(&container.stderr_to_vec().await.unwrap_or_default());
            let _ = container.rm().await;
        });
    }
}

impl Container {
    fn container(&self) -> &ContainerAsync<GenericImage> {
        self.container.as_ref().expect("it is not dropped")
    }

    fn id(&self) -> &str {
        self.container().id()
    }

    /// What the engine says of a request.
    fn done<T, E: std::fmt::Display>(&self, what: &str, result: Result<T, E>) -> T {
        result.unwrap_or_else(|error| fail(self.at, &format!("{what}: {error}")))
    }

    // --- where it listens

    /// The client address, by the first network or the published port.
    pub(crate) async fn addr(&self) -> SocketAddr {
        self.address_of(CLIENT_PORT).await
    }

    /// The client address in a network.
    pub(crate) async fn addr_in(&self, network: &Network) -> SocketAddr {
        SocketAddr::new(self.ip_in(&network.name).await, CLIENT_PORT)
    }

    async fn address_of(&self, port: u16) -> SocketAddr {
        match &self.first_network {
            Some(network) => SocketAddr::new(self.ip_in(network).await, port),
            None => {
                let published = self.container().get_host_port_ipv4(port.tcp()).await;
                SocketAddr::from(([127, 0, 0, 1], self.done("a published port", published)))
            }
        }
    }

    async fn ip_in(&self, network: &str) -> IpAddr {
        let options = None::<InspectContainerOptions>;
        let inspected = self.docker.inspect_container(self.id(), options).await;
        let settings = self.done("inspecting", inspected).network_settings.unwrap_or_default();
        let endpoint = settings.networks.as_ref().and_then(|networks| networks.get(network));
        let ip = endpoint.and_then(|endpoint| endpoint.ip_address.as_ref()?.parse().ok());
        ip.unwrap_or_else(|| fail(self.at, &format!("it has no address in {network}")))
    }

    // --- connections

    /// A bare connection that has read INFO and sent CONNECT; see [`super::Server::raw_connected`].
    pub(crate) async fn raw(&self) -> Raw {
        connected(self.addr().await).await
    }

    /// [`Container::raw`] through a network.
    pub(crate) async fn raw_in(&self, network: &Network) -> Raw {
        connected(self.addr_in(network).await).await
    }

    /// A real client.
    pub(crate) async fn client(&self) -> async_nats::Client {
        let connected = async_nats::connect(self.addr().await.to_string()).await;
        self.done("connecting", connected)
    }

    // --- monitoring

    /// `GET path` on the monitoring port, which must answer 200 and JSON.
    pub(crate) async fn json(&self, path: &str) -> Value {
        let response = http::get(self.address_of(MONITOR_PORT).await, None, path, "").await;
        if response.status != 200 {
            fail(self.at, &format!("GET {path}: {} {}", response.status, response.body));
        }
        response.json()
    }

    pub(crate) async fn varz(&self) -> Value {
        self.json("/varz").await
    }

    /// Waits until a connection is listed as closed for this reason.
    #[track_caller]
    pub(crate) fn closed_for<'a>(&'a self, reason: &'a str) -> impl Future<Output = Value> + 'a {
        let at = Location::caller();
        async move {
            let end = Instant::now() + patience(PATIENCE);
            loop {
                let closed = self.json("/connz?state=closed").await;
                let connections = closed["connections"].as_array();
                let found = connections.into_iter().flatten().find(|c| c["reason"] == reason);
                if let Some(connection) = found {
                    return connection.clone();
                }
                if Instant::now() >= end {
                    fail(at, &format!("no connection is closed for {reason:?}: {closed}"));
                }
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }

    // --- the log

    /// What the server wrote to standard error so far, in all its lives.
    pub(crate) async fn log(&self) -> String {
        let bytes = self.done("the log", self.container().stderr_to_vec().await);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Waits for a line of the log that contains the text, and returns the first one.
    #[track_caller]
    pub(crate) fn log_line<'a>(&'a self, contains: &'a str) -> impl Future<Output = String> + 'a {
        self.log_line_from(0, contains)
    }

    /// [`Container::log_line`] that leaves out what the log held when its length was `from`.
    #[track_caller]
    pub(crate) fn log_line_from<'a>(
        &'a self,
        from: usize,
        contains: &'a str,
    ) -> impl Future<Output = String> + 'a {
        let at = Location::caller();
        async move {
            let end = Instant::now() + patience(PATIENCE);
            loop {
                let text = self.log().await;
                let fresh = text.get(from..).unwrap_or_default();
                if let Some(line) = fresh.lines().find(|line| line.contains(contains)) {
                    return line.to_owned();
                }
                if Instant::now() >= end {
                    fail(at, &format!("no line with {contains:?} in the log"));
                }
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }

    /// Error lines that contain the text are expected.
    pub(crate) fn allow_errors(&self, contains: &str) {
        self.log.allow(contains);
    }

    // --- its networks

    /// Takes it out of a network: whoever it talks to there hears nothing any more, nor does it.
    pub(crate) async fn leave(&self, network: &Network) {
        let request =
            NetworkDisconnectRequest { container: self.id().to_owned(), ..Default::default() };
        let left = self.docker.disconnect_network(&network.name, request).await;
        self.done("leaving a network", left);
    }

    /// Puts it back, with the address that it had: no other container joined meanwhile.
    pub(crate) async fn rejoin(&self, network: &Network) {
        self.join(&network.name).await;
    }

    async fn join(&self, network: &str) {
        let request =
            NetworkConnectRequest { container: self.id().to_owned(), endpoint_config: None };
        let joined = self.docker.connect_network(network, request).await;
        self.done("joining a network", joined);
    }

    // --- its life

    /// Freezes all of it where it is.
    pub(crate) async fn pause(&self) {
        self.done("pausing", self.container().pause().await);
    }

    pub(crate) async fn resume(&self) {
        self.done("resuming", self.container().unpause().await);
    }

    /// `docker kill --signal`, by the name of the signal: `KILL`, `HUP`, `USR2`.
    pub(crate) async fn signal(&self, name: &str) {
        let options = KillContainerOptionsBuilder::new().signal(name).build();
        let sent = self.docker.kill_container(self.id(), Some(options)).await;
        self.done("a signal", sent);
    }

    /// `docker stop`, which is SIGTERM and, when that does not help, SIGKILL; returns the exit code.
    pub(crate) async fn stop(&self) -> i64 {
        let seconds = ENGINE_PATIENCE.as_secs() as i32;
        self.done("stopping", self.container().stop_with_timeout(Some(seconds)).await);
        self.ended().await
    }

    /// Waits until the server has ended, and returns its exit code.
    #[track_caller]
    pub(crate) fn ended(&self) -> impl Future<Output = i64> + '_ {
        let at = Location::caller();
        async move {
            let end = Instant::now() + patience(ENGINE_PATIENCE);
            loop {
                if let Some(code) = self.exit_code().await {
                    return code;
                }
                if Instant::now() >= end {
                    fail(at, "the server did not end");
                }
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }

    async fn exit_code(&self) -> Option<i64> {
        self.done("the exit code", self.container().exit_code().await)
    }

    /// Starts it again after its end, as `docker start` does.
    pub(crate) async fn restart(&self) {
        let from = self.log().await.len();
        self.done("starting again", self.container().start().await);
        self.log_line_from(from, "Server is ready").await;
    }

    /// Rewrites the mounted configuration, sends SIGHUP, and waits until the server has taken it.
    #[track_caller]
    pub(crate) fn reload<'a>(&'a self, config: &'a str) -> impl Future<Output = ()> + 'a {
        let at = Location::caller();
        async move {
            let path = self.config.as_ref().unwrap_or_else(|| fail(at, "no configuration"));
            std::fs::write(path, with_monitoring(config)).expect("the case's folder is writable");
            let from = self.log().await.len();
            self.signal("HUP").await;
            self.log_line_from(from, "Reloaded server configuration").await;
        }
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
