//! Servers in containers that have fixed addresses and can be cut off from each other.
//!
//! ```text
//! let lan = Lan::new(&cx).await;            // before its hosts, so that it is dropped after them
//! let config = format!("cluster {{ name: C, port: 6222, routes: ['nats://{}:6222'] }}", lan.ip(0));
//! let ours = lan.start_host(0, cx.target(), &config).await;
//! let theirs = lan.start_host(1, &Target::upstream_release("2.12.8"), &config).await;
//! lan.partition(&ours).await;               // the case's clients still reach it
//! lan.heal(&ours).await;
//! ```

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::ops::Deref;

use rustix::process::{getgid, getuid};
use testcontainers::ImageExt;
use testcontainers::bollard::models::{
    EndpointIpamConfig, EndpointSettings, NetworkConnectRequest, NetworkCreateRequest,
};
use testcontainers::core::{AccessMode, Mount};

use super::{Container, NAME, Network};
use crate::kit::{Cx, Target};

/// Two private networks: servers reach each other by one, and the case reaches them by the other.
pub(crate) struct Lan {
    cx: Cx,
    clients: Network,
    servers: Network,
    /// The first address of `servers`.
    subnet: Ipv4Addr,
}

/// A container in a [`Lan`]. Once it is dropped, another one can take its number.
pub(crate) struct LanHost {
    container: Container,
    number: usize,
}

impl Deref for LanHost {
    type Target = Container;

    fn deref(&self) -> &Container {
        &self.container
    }
}

impl Lan {
    pub(crate) async fn new(cx: &Cx) -> Self {
        let clients = cx.network().await;
        let (servers, subnet) = network_with_fixed_subnet(cx).await;
        Self { cx: cx.clone(), clients, servers, subnet }
    }

    /// The address by which other servers reach a host. It is known before the host starts.
    pub(crate) fn ip(&self, number: usize) -> Ipv4Addr {
        // The engine keeps the lowest addresses for itself.
        Ipv4Addr::from_bits(self.subnet.to_bits() + 10 + number as u32)
    }

    /// Starts a server. It has the case's folder at the same path, which is `{dir}` in `config`.
    pub(crate) async fn start_host(&self, number: usize, target: &Target, config: &str) -> LanHost {
        let dir = self.cx.dir().to_string_lossy().into_owned();
        let binary = target.binary().canonicalize().expect("the server's binary exists");
        // Mounting the binary over the image's own saves an image for each release.
        let binary = Mount::bind_mount(binary.to_string_lossy(), "/nats-server");
        let user = format!("{}:{}", getuid().as_raw(), getgid().as_raw());
        let clock = self.clock_file(number).to_string_lossy().into_owned();
        let launch = self.cx.container().config(&config.replace("{dir}", &dir));
        let launch = launch.network(&self.clients).with(move |request| {
            request
                .with_mount(binary.with_access_mode(AccessMode::ReadOnly))
                .with_mount(Mount::bind_mount(&dir, &dir))
                .with_user(user)
                .with_env_var("NATS_TEST_CLOCK_OFFSET_FILE", clock)
        });
        let host = LanHost { container: launch.start().await, number };
        self.heal(&host).await;
        host
    }

    /// Sets a host's wall clock so many seconds ahead of the machine's. Upstream's server ignores it.
    pub(crate) fn set_clock_offset(&self, number: usize, seconds: i64) {
        let written = self.cx.file("clock-new", &seconds.to_string());
        std::fs::rename(written, self.clock_file(number)).expect("the case's folder is writable");
    }

    fn clock_file(&self, number: usize) -> std::path::PathBuf {
        self.cx.dir().join(format!("clock-{number}"))
    }

    /// Cuts a host off from all other servers. Neither side gets a FIN or an RST.
    pub(crate) async fn partition(&self, host: &LanHost) {
        host.leave(&self.servers).await;
    }

    /// Connects a host to the other servers, with the address of its number.
    pub(crate) async fn heal(&self, host: &LanHost) {
        let ipv4_address = Some(self.ip(host.number).to_string());
        let ipam_config = Some(EndpointIpamConfig { ipv4_address, ..Default::default() });
        let request = NetworkConnectRequest {
            container: host.id().to_owned(),
            endpoint_config: Some(EndpointSettings { ipam_config, ..Default::default() }),
        };
        let joined = self.servers.docker.connect_network(&self.servers.name, request).await;
        host.done("joining a network", joined);
    }
}

/// The engine gives out chosen addresses only in a subnet that the caller named. So let it pick a
/// free subnet, and create the network again with that one.
async fn network_with_fixed_subnet(cx: &Cx) -> (Network, Ipv4Addr) {
    let mut refusals = Vec::new();
    // Another case may take the subnet in between.
    while refusals.len() < 10 {
        let network = cx.network().await;
        let (docker, name) = (&network.docker, &network.name);
        let ipam = docker.inspect_network(name, None).await.expect("the network exists").ipam;
        let cidr = ipam.as_ref().and_then(|ipam| ipam.config.as_ref()?.first()?.subnet.as_ref());
        let subnet = cidr.and_then(|cidr| cidr.split('/').next()?.parse().ok());
        docker.remove_network(name).await.expect("the network is empty");
        let request = NetworkCreateRequest {
            name: name.clone(),
            internal: Some(true),
            labels: Some(HashMap::from([(NAME.to_owned(), "run".to_owned())])),
            ipam,
            ..Default::default()
        };
        match docker.create_network(request).await {
            Ok(_) => return (network, subnet.expect("an IPv4 subnet")),
            Err(error) => refusals.push(error),
        }
    }
    panic!("no network with a fixed subnet: {refusals:?}")
}
