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

use std::net::Ipv4Addr;
use std::ops::Deref;

use rustix::process::{getgid, getuid};

use super::engine::docker;
use super::{Container, Network};
use crate::kit::{Cx, Target};

/// Two private networks: servers reach each other by one, and the case reaches them by the other.
pub(crate) struct Lan {
    cx: Cx,
    clients: Network,
    servers: Network,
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
        Self { cx: cx.clone(), clients: cx.network().await, servers: cx.network().await }
    }

    /// The address by which other servers reach a host. It is known before the host starts.
    pub(crate) fn ip(&self, number: usize) -> Ipv4Addr {
        // The engine keeps the lowest addresses for itself.
        Ipv4Addr::from_bits(self.servers.subnet.to_bits() + 10 + number as u32)
    }

    /// Starts a server. It has the case's folder at the same path, which is `{dir}` in `config`.
    pub(crate) async fn start_host(&self, number: usize, target: &Target, config: &str) -> LanHost {
        let dir = self.cx.dir().to_string_lossy().into_owned();
        let binary = target.binary().canonicalize().expect("the server's binary exists");
        let user = format!("{}:{}", getuid().as_raw(), getgid().as_raw());
        let clock = format!("NATS_TEST_CLOCK_OFFSET_FILE={}", self.clock_file(number).display());
        let launch = self.cx.container().config(&config.replace("{dir}", &dir));
        let launch = launch.network(&self.clients).options(&["--user", &user, "--env", &clock]);
        // Mounting the binary over the image's own saves an image for each release.
        let launch = launch.mount(&binary, "/nats-server:ro").mount(self.cx.dir(), &dir);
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
        let ip = self.ip(host.number).to_string();
        docker(&["network", "connect", "--ip", &ip, &self.servers.name, &host.id]).await;
    }
}
