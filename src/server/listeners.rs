//! Opens the listeners and accepts connections.

use super::{Server, StartError};
use crate::base::fs::reason;
use crate::base::net::{Listener, Stream};
use crate::base::tasks::panics;
use crate::config::listener::{ListenerKind, ListenerOptions};
use crate::config::options::Options;
use crate::conn::{Context, client, websocket};
use crate::monitor::Port;
use crate::mqtt;
use crate::wire::info::Info;
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Pause after a failed accept. It doubles with each failure, from the first value up to the
/// second.
const ACCEPT_WAIT: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

/// Formats an address as `host:port`.
pub(super) fn host_port(host: &str, port: impl Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl Server {
    pub(super) async fn listen_for_clients(&self) -> Result<(), StartError> {
        let options = self.options();
        if options.dont_listen {
            return Ok(());
        }
        let block = options.listener(ListenerKind::Client);
        let (listener, addr) = self.bind(ListenerKind::Client).await?;
        self.0.monitor.set_accepting(true);
        self.announce(addr.port());
        let mut info = Info::clone(&self.0.ctx.info.load());
        (info.host, info.port) = advertised(&options, ListenerKind::Client, addr.port().into())?;
        if block.advertise.is_empty() && addr.ip().is_unspecified() {
            self.list_addresses(block.host);
        }
        self.0.ctx.info.store(info.into());
        self.0.addresses.lock().client = Some(addr);
        self.accept_on(listener, "Client", client::serve);
        Ok(())
    }

    /// Opens the port for WebSocket, if one is configured.
    pub(super) async fn listen_for_websocket(&self) -> Result<(), StartError> {
        let options = self.options();
        let block = options.listener(ListenerKind::Websocket);
        if block.port == 0 {
            return Ok(());
        }
        let (listener, addr) = self.bind(ListenerKind::Websocket).await?;
        let port = addr.port();
        let (host, tls) = (block.host.to_owned(), block.tls.is_some());
        let mut told = websocket::Listener { host, port, tls, connect_urls: Vec::new() };
        let (log, at) = (&self.0.log, host_port(block.host, port));
        log.info(format_args!("Listening for websocket clients on {}://{at}", told.scheme()));
        if !told.tls {
            let text = "Websocket not configured with TLS. DO NOT USE IN PRODUCTION!";
            log.warn(format_args!("{text}"));
        }
        told.connect_urls = if !block.advertise.is_empty() {
            let (host, port) = advertised(&options, ListenerKind::Websocket, port.into())?;
            vec![host_port(&host, port)]
        } else if addr.ip().is_unspecified() {
            let ips = self.list_addresses(block.host).into_iter();
            ips.map(|ip| SocketAddr::new(ip, port).to_string()).collect()
        } else {
            vec![at]
        };
        // Cannot fail: the listener is opened only once.
        let _ = self.0.ctx.websocket.set(told);
        self.0.addresses.lock().websocket = Some(addr);
        let mqtt = self.0.mqtt.clone();
        self.accept_on(listener, "websocket", move |ctx, stream, peer| {
            let mqtt = mqtt.clone();
            websocket::serve(ctx, stream, peer, move |ctx, stream, upgraded| {
                mqtt::serve_upgraded(mqtt, ctx, stream, peer, upgraded)
            })
        });
        Ok(())
    }

    /// Opens the port for MQTT, if one is configured.
    pub(super) async fn listen_for_mqtt(&self) -> Result<(), StartError> {
        let options = self.options();
        let block = options.listener(ListenerKind::Mqtt);
        if block.port == 0 {
            return Ok(());
        }
        let (listener, addr) = self.bind(ListenerKind::Mqtt).await?;
        let scheme = if block.tls.is_some() { "tls" } else { "mqtt" };
        let at = host_port(block.host, addr.port());
        self.0.log.info(format_args!("Listening for MQTT clients on {scheme}://{at}"));
        self.0.ctx.mqtt_port.get_or_init(|| addr.port());
        self.0.ctx.tasks.spawn_abortable(self.0.mqtt.clone().open_accounts(self.0.ctx.clone()));
        let mqtt = self.0.mqtt.clone();
        self.accept_on(listener, "MQTT", move |ctx, stream, peer| {
            mqtt::serve(mqtt.clone(), ctx, stream, peer)
        });
        Ok(())
    }

    /// Opens a listener; returns it with its address.
    pub(super) async fn bind(
        &self,
        kind: ListenerKind,
    ) -> Result<(Listener, SocketAddr), StartError> {
        let options = self.options();
        let block = options.listener(kind);
        self.listen(block.host, block.port).await.map_err(|e| cannot_listen(kind, block, e))
    }

    /// Accepts connections from now on; `serve` serves each in a task of its own. Log lines call them
    /// `kind`.
    pub(super) fn accept_on<F: Future<Output = ()> + Send + 'static>(
        &self,
        listener: Listener,
        kind: &'static str,
        serve: impl Fn(Arc<Context>, Stream, Option<SocketAddr>) -> F + Send + Sync + 'static,
    ) {
        let server = self.clone();
        self.0.accepting.spawn_abortable(async move {
            while panics(server.accept(&listener, kind, &serve)).await {
                server
                    .0
                    .log
                    .error(format_args!("Accepting {kind} connections panicked, and goes on"));
            }
        });
    }

    /// Opens the monitoring port, if one is configured.
    pub(super) async fn start_monitor(&self) -> Result<(), StartError> {
        let options = self.options();
        let secure = options.https_port != 0;
        let configured = if secure { options.https_port } else { options.http_port };
        if configured == 0 {
            return Ok(());
        }
        let bound = self.listen(&options.http_host, configured).await;
        let (listener, addr) = bound.map_err(cannot_monitor)?;
        let protocol = if secure { "https" } else { "http" };
        let at = host_port(&options.http_host, addr.port());
        self.0.log.info(format_args!("Starting {protocol} monitor on {at}"));
        // Browsers do not open the address that stands for all interfaces.
        let host = if addr.ip().is_unspecified() { "localhost" } else { &options.http_host };
        let (at, path) = (host_port(host, addr.port()), self.0.monitor.console_path());
        self.0.log.info(format_args!("The console is at {protocol}://{at}{path}"));
        self.0.listeners.spawn_abortable(self.0.monitor.clone().keep_history());
        {
            let mut addresses = self.0.addresses.lock();
            addresses.monitor = Some(addr);
            addresses.monitor_tls = secure;
        }
        self.serve_http(listener, if secure { Port::Https } else { Port::Http });
        Ok(())
    }

    fn serve_http(&self, listener: Listener, port: Port) {
        let tasks = &self.0.listeners;
        tasks.spawn_abortable(self.0.monitor.clone().serve(listener, port, tasks.clone()));
    }

    /// Applies `prof_block_rate`.
    pub(super) fn set_block_rate(&self, rate: i64) {
        crate::base::contention::set_rate(rate);
        if rate > 0 {
            self.0.log.warn(format_args!(
                "Block profiling is enabled (rate {rate}), this may have a performance impact"
            ));
        }
    }

    /// Starts the block profile and opens the profiling port, where configured.
    pub(super) async fn start_profiler(&self) -> Result<(), StartError> {
        let options = self.options();
        // Without the option, leave the rate to other servers of this process.
        if options.prof_block_rate > 0 {
            self.set_block_rate(options.prof_block_rate);
        }
        if options.prof_port == 0 {
            return Ok(());
        }
        let bound = self.listen(&options.host, options.prof_port).await;
        let (listener, addr) = bound.map_err(StartError::Profiler)?;
        self.0.log.info(format_args!("profiling port: {}", addr.port()));
        self.0.addresses.lock().profiler = Some(addr);
        self.serve_http(listener, Port::Profiling);
        Ok(())
    }

    /// Listens on a configured port; -1 lets the system choose one. Returns the listener and its
    /// address, or an error in upstream's words.
    async fn listen(&self, host: &str, configured: i64) -> Result<(Listener, SocketAddr), String> {
        let wanted = port_to_bind(host, configured)?;
        let listener = self.0.env.net().listen(host, wanted).await;
        let bound = listener.and_then(|listener| listener.local_addr().map(|a| (listener, a)));
        bound.map_err(|e| listen_problem(host, wanted, &e))
    }

    fn announce(&self, port: u16) {
        let (log, options) = (&self.0.log, self.options());
        let at = host_port(&options.host, port);
        log.info(format_args!("Listening for client connections on {at}"));
        if options.proxy_protocol {
            log.info(format_args!("PROXY protocol enabled for client connections"));
        }
        let Some(tls) = &options.tls else { return };
        let first_only = tls.handshake_first && tls.handshake_first_fallback.is_none();
        let kind = if options.allow_non_tls && !first_only { "available" } else { "required" };
        log.info(format_args!("TLS {kind} for client connections"));
        if first_only {
            log.warn(format_args!(
                "Clients that are not using \"TLS Handshake First\" option will fail to connect"
            ));
        }
    }

    /// The addresses by which others can reach a listener on all interfaces. The log lists them.
    fn list_addresses(&self, host: &str) -> Vec<IpAddr> {
        let log = &self.0.log;
        log.debug(format_args!("Get non local IPs for {host:?}"));
        let ips = self.global_addresses();
        ips.iter().for_each(|ip| log.debug(format_args!("  ip={ip}")));
        ips
    }

    /// The machine's addresses that others can reach.
    pub(super) fn global_addresses(&self) -> Vec<IpAddr> {
        let is_global = |ip: &IpAddr| match ip {
            IpAddr::V4(ip) => !ip.is_link_local(),
            IpAddr::V6(ip) => !ip.is_unicast_link_local(),
        };
        let ips = self.0.env.addresses().into_iter();
        ips.filter(|ip| !ip.is_loopback() && is_global(ip)).collect()
    }

    async fn accept<F: Future<Output = ()> + Send + 'static>(
        &self,
        listener: &Listener,
        kind: &str,
        serve: &impl Fn(Arc<Context>, Stream, Option<SocketAddr>) -> F,
    ) {
        let (ctx, clock) = (&self.0.ctx, self.0.env.clock());
        let mut wait = ACCEPT_WAIT.0;
        // Each client and leaf node causes events, which are never dropped.
        let is_for_peers = matches!(kind, "Route" | "Gateway");
        let backlog = || ctx.observer().filter(|_| !is_for_peers)?.backlog().map(Box::pin);
        loop {
            if let Some(sent) = backlog() {
                sent.await;
            }
            match listener.accept().await {
                Ok((stream, peer)) => {
                    wait = ACCEPT_WAIT.0;
                    ctx.tasks.spawn(serve(ctx.clone(), stream, Some(peer)));
                }
                Err(e) => {
                    let at =
                        listener.local_addr().map_or_else(|_| String::new(), |a| a.to_string());
                    self.0.log.error(format_args!(
                        "Temporary {kind} Accept Error(accept tcp {at}: accept4: {}), sleeping {}ms",
                        reason(&e),
                        wait.as_millis()
                    ));
                    clock.sleep(wait).await;
                    wait = (wait * 2).min(ACCEPT_WAIT.1);
                }
            }
        }
    }
}

/// Refuses addresses that no machine can bind or announce, and two listeners on one port.
pub(super) fn check(options: &Options) -> Result<(), StartError> {
    use ListenerKind::{Client, Gateway, Leafnode, Mqtt, Route, Websocket};
    let mut taken = Taken::default();
    taken.add("prof_port", &options.host, options.prof_port).map_err(StartError::Profiler)?;
    let monitor = match (options.http_port, options.https_port) {
        (http, 0) => Ok(http),
        (0, _) if options.tls.is_none() => Err("TLS cert and key required for HTTPS".to_owned()),
        (0, https) => Ok(https),
        (http, https) => Err(format!("can't specify both HTTP ({http}) and HTTPs ({https}) ports")),
    };
    let monitor = monitor.map_err(StartError::Monitor)?;
    taken.add("monitoring", &options.http_host, monitor).map_err(cannot_monitor)?;
    for listener in [Mqtt, Client, Gateway, Leafnode, Websocket, Route] {
        let block = options.listener(listener);
        if block.port != 0 && !(listener == Client && options.dont_listen) {
            let added = taken.add(listener.name(), block.host, block.port);
            added.map_err(|problem| cannot_listen(listener, block, problem))?;
            advertised(options, listener, block.port)?;
        }
    }
    Ok(())
}

/// The names, hosts and ports of listeners.
#[derive(Default)]
struct Taken<'a>(Vec<(&'static str, &'a str, u16)>);

impl<'a> Taken<'a> {
    fn add(&mut self, name: &'static str, host: &'a str, configured: i64) -> Result<(), String> {
        let port = if configured == 0 { 0 } else { port_to_bind(host, configured)? };
        let is_any = |host: &str| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        let overlaps = |other: &str| other == host || is_any(other) || is_any(host);
        let before =
            self.0.iter().find(|(_, other, at)| port != 0 && *at == port && overlaps(other));
        if let Some((other, ..)) = before {
            let at = host_port(host, port);
            return Err(format!("listen tcp {at}: bind: address already in use by {other}"));
        }
        self.0.push((name, host, port));
        Ok(())
    }
}

/// The port to ask the system for, or an error in upstream's words. With 0 the system chooses.
fn port_to_bind(host: &str, configured: i64) -> Result<u16, String> {
    let port = match configured {
        -1 => 0,
        n => u16::try_from(n).map_err(|_| format!("listen tcp: address {n}: invalid port"))?,
    };
    if host.starts_with('[') {
        let at = host_port(host, port);
        return Err(format!("listen tcp: address {at}: missing port in address"));
    }
    Ok(port)
}

fn cannot_monitor(problem: String) -> StartError {
    StartError::Monitor(format!("can't listen to the monitor port: {problem}"))
}

fn cannot_listen(
    listener: ListenerKind,
    block: ListenerOptions<'_>,
    problem: String,
) -> StartError {
    let port = block.port;
    match listener {
        ListenerKind::Client => {
            let hostport = host_port(block.host, if port == -1 { 0 } else { port });
            StartError::Listen { hostport, problem }
        }
        ListenerKind::Websocket => StartError::ListenWebsocket(problem),
        ListenerKind::Mqtt => StartError::ListenMqtt(problem),
        ListenerKind::Route => StartError::Cluster { port, problem },
        ListenerKind::Gateway => StartError::Gateway { port, problem },
        ListenerKind::Leafnode => StartError::Leafnode { port, problem },
    }
}

/// The address that INFO announces for a listener that is bound to `port`.
pub(super) fn advertised(
    options: &Options,
    listener: ListenerKind,
    port: i64,
) -> Result<(String, i64), StartError> {
    let block = options.listener(listener);
    block.advertised(port).map_err(|e| {
        let (text, problem) = (block.advertise.to_owned(), e.to_string());
        match listener {
            ListenerKind::Client | ListenerKind::Mqtt => StartError::Advertise { text, problem },
            ListenerKind::Websocket => StartError::AdvertiseWebsocket(problem),
            ListenerKind::Route => StartError::ClusterAdvertise { text, problem },
            ListenerKind::Gateway => StartError::GatewayAdvertise { text, problem },
            ListenerKind::Leafnode => StartError::LeafnodeAdvertise { text, problem },
        }
    })
}

/// The resolver's error if no name server answers.
const NOBODY_TO_ASK: &str = "Temporary failure in name resolution";

/// Why listening failed, in upstream's words.
fn listen_problem(host: &str, port: u16, error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(_) => format!("listen tcp {}: bind: {}", host_port(host, port), reason(error)),
        // Only a failed look-up of the name has no error number. If no name server answered, that
        // says nothing about the name.
        None if error.to_string().ends_with(NOBODY_TO_ASK) => {
            format!("listen tcp: lookup {host}: {NOBODY_TO_ASK}")
        }
        None => format!("listen tcp: lookup {host}: no such host"),
    }
}
