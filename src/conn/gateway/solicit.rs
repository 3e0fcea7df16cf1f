//! Solicits outbound gateway connections, with retries.

use super::remote::Remote;
use super::{Target, opening};
use crate::base::net::Stream;
use crate::conn::context::{Context, Phase};
use crate::conn::peer::dial::{DIAL, PAUSE, PAUSE_MAX, is_reported};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Pause before the first attempts: this cluster should have formed by then, so that the others
/// learn all of its addresses.
const FORMING: Duration = Duration::from_secs(1);

/// Why a cluster is dialed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reason {
    /// It has not been connected yet.
    New,
    /// The connection has ended, perhaps because the server at the address `silent` did not answer.
    Lost { silent: Option<SocketAddr> },
}

impl Context {
    /// Connects to the configured clusters.
    pub fn solicit_gateways(self: &Arc<Self>) {
        let ctx = self.clone();
        self.tasks.spawn_abortable(async move {
            ctx.hub.env.clock().sleep(FORMING).await;
            let remotes = ctx.gateways.iter().flat_map(|gateways| gateways.remotes());
            for remote in remotes.filter(|remote| !remote.implicit) {
                ctx.solicit_gateway(remote, Reason::New);
            }
        });
    }

    /// Connects to a cluster.
    pub(super) fn solicit_gateway(self: &Arc<Self>, remote: Arc<Remote>, reason: Reason) {
        let ctx = self.clone();
        self.tasks.spawn_abortable(async move {
            if let Some((stream, peer, target)) = ctx.connect_to_cluster(remote, reason).await {
                let serving = opening::serve(ctx.clone(), stream, peer, Some(target));
                // Not abortable, so that the connection can close cleanly at shutdown.
                ctx.tasks.spawn(serving);
            }
        });
    }

    async fn connect_to_cluster(
        &self,
        remote: Arc<Remote>,
        reason: Reason,
    ) -> Option<(Stream, Option<SocketAddr>, Target)> {
        let clock = self.hub.env.clock();
        let kind = if remote.implicit { "implicit" } else { "explicit" };
        let (mut attempts, mut pause) = (0_i64, PAUSE);
        let (first, mut silent) = match reason {
            Reason::New => (true, None),
            Reason::Lost { silent } => (false, silent),
        };
        while self.phase() != Phase::ShuttingDown {
            let urls = remote.urls(&mut self.hub.rng());
            attempts += 1;
            let settings = self.settings.load_full();
            let options = &settings.options;
            let reports = is_reported(options, first, attempts);
            // The first attempt leaves out a silent server: if it is paused, it accepts and never greets.
            let silent = silent.take();
            for url in urls {
                let mut addresses = self.resolve(&url).await;
                if let Ok(addresses) = &mut addresses {
                    addresses.retain(|address| Some(*address) != silent);
                    if addresses.is_empty() && silent.is_some() {
                        continue;
                    }
                }
                let (log, name, at) = (&self.hub.log, &remote.name, &url.host);
                let what = format!("{kind} gateway {name:?} ({at}) at {at} (attempt {attempts})");
                match reports {
                    true => log.info(format_args!("Connecting to {what}")),
                    false => log.debug(format_args!("Connecting to {what}")),
                }
                let problem = match async { self.dial_any(&addresses?, DIAL).await }.await {
                    Ok(stream) => {
                        let peer = stream.peer_addr();
                        return Some((stream, peer, Target { remote, url }));
                    }
                    Err(problem) => problem,
                };
                match reports {
                    true => log.error(format_args!("Error connecting to {what}: {problem}")),
                    false => log.debug(format_args!("Error connecting to {what}: {problem}")),
                }
            }
            let retries = options.gateway.connect_retries;
            if remote.implicit
                && (retries == 0 || attempts > retries)
                && self.gateways.as_ref().is_none_or(|gateways| gateways.forget(&remote))
            {
                return None;
            }
            clock.sleep(pause).await;
            if options.gateway.connect_backoff {
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
        None
    }
}
