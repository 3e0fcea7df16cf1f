//! Opens the listeners and accepts connections.

use super::{Server, StartError};
use crate::base::fs::reason;
use crate::base::net::{Listener, Stream};
use crate::base::tasks::panics;
use crate::config::listener::{ListenerKind, ListenerOptions};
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
        let (listener, addr) = self.bind(block).await.map_err(|problem| StartError::Listen {
            hostport: host_port(block.host, if block.port == -1 { 0 } else { block.port }),
            problem,
        })?;
        self.0.monitor.set_accepting(true);
        self.announce(addr.port());
        let mut info = Info::clone(&self.0.ctx.info.load());
        (info.host, info.port) = advertised(block, i64::from(addr.port()), |text, problem| {
            StartError::Advertise { text, problem }
        })?;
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
        let (listener, addr) = self.bind(block).await.map_err(StartError::ListenWebsocket)?;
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
            let (host, port) = advertised(block, i64::from(port), |_, problem| {
                StartError::AdvertiseWebsocket(problem)
            })?;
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
        let (listener, addr) = self.bind(block).await.map_err(StartError::ListenMqtt)?;
        let scheme = if block.tls.is_some() { "tls" } else { "mqtt" };
        let at = host_port(block.host, addr.port());
        self.0.log.info(format_args!("Listening for MQTT clients on {scheme}://{at}"));
        self.0.ctx.mqtt_port.get_or_init(|| addr.port());
        let mqtt = self.0.mqtt.clone();
        self.accept_on(listener, "MQTT", move |ctx, stream, peer| {
            mqtt::serve(mqtt.clone(), ctx, stream, peer)
        });
        Ok(())
    }

    /// Opens a listener; returns it with its address, or an error in upstream's words.
    pub(super) async fn bind(
        &self,
        options: ListenerOptions<'_>,
    ) -> Result<(Listener, SocketAddr), String> {
        self.listen(options.host, options.port).await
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
        self.listen_for_monitoring().await.map_err(StartError::Monitor)
    }

    async fn listen_for_monitoring(&self) -> Result<(), String> {
        let options = self.options();
        let (configured, secure) = match (options.http_port, options.https_port) {
            (0, 0) => return Ok(()),
            (http, 0) => (http, false),
            (0, https) => (https, true),
            (http, https) => {
                return Err(format!("can't specify both HTTP ({http}) and HTTPs ({https}) ports"));
            }
        };
        if secure && options.tls.is_none() {
            return Err("TLS cert and key required for HTTPS".to_owned());
        }
        let bound = self.listen(&options.http_host, configured).await;
        let (listener, addr) =
            bound.map_err(|problem| format!("can't listen to the monitor port: {problem}"))?;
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
        let wanted = match configured {
            -1 => 0,
            n => u16::try_from(n).map_err(|_| format!("listen tcp: address {n}: invalid port"))?,
        };
        if host.starts_with('[') {
            let at = host_port(host, wanted);
            return Err(format!("listen tcp: address {at}: missing port in address"));
        }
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

/// The address that INFO announces for a listener that is bound to `port`. `error` gets the
/// configured text and what is wrong with it.
pub(super) fn advertised(
    options: ListenerOptions<'_>,
    port: i64,
    error: fn(String, String) -> StartError,
) -> Result<(String, i64), StartError> {
    options.advertised(port).map_err(|e| error(options.advertise.to_owned(), e.to_string()))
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
