//! Solicits the connections to configured remotes, and reconnects when they end.

use super::Leaf;
use crate::base::limits::HUB_URLS_MAX;
use crate::base::net::Stream;
use crate::base::sorted::Sort as _;
use crate::broker::endpoint::flag;
use crate::broker::{CloseReason, Endpoint, Kind};
use crate::config::leafnode::RemoteLeaf;
use crate::config::url::Url;
use crate::conn::context::{Context, Phase};
use crate::conn::input::until_closed;
use crate::conn::peer::dial::{DIAL, is_reported};
use crate::conn::peer::keep_alive::watch;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// What a connection to a hub leaves for the next attempt.
#[derive(Default)]
struct Ended {
    /// Whether the handshake was completed.
    was_admitted: bool,
    /// The reconnect delay, if longer than usual.
    pause: Option<Duration>,
    /// The URLs that the hub advertised.
    hubs: Vec<String>,
}

impl Context {
    /// Connects to a hub as long as the server runs and the configuration names it. Does nothing if
    /// a task does so already.
    pub fn join_hub(self: &Arc<Self>, remote: RemoteLeaf) {
        let Some(leafs) = &self.leafs else { return };
        if !leafs.solicited.lock().insert(remote.describe(false)) {
            return;
        }
        let ctx = self.clone();
        self.tasks.spawn(async move {
            let clock = ctx.hub.env.clock().clone();
            let (mut attempts, mut first, mut next) = (0_i64, true, 0_usize);
            let mut urls = ctx.in_dial_order(&remote, remote.urls.clone());
            while ctx.phase() == Phase::Running && let Some(remote) = ctx.configured_hub(&remote) {
                let at = next % urls.len().max(1);
                next = at + 1;
                let url = urls.get(at).cloned().unwrap_or_default();
                let pause = match ctx.connect_to_hub(&remote, &url).await {
                    Ok(stream) => {
                        (attempts, first) = (0, false);
                        let ended = ctx.clone().serve_hub(stream, &remote, &url).await;
                        let mut known = all_urls(&remote, &ended.hubs);
                        if ended.was_admitted {
                            (urls, next) = (ctx.in_dial_order(&remote, known), 0);
                        } else {
                            // The round goes on, or a failing hub would hide those after it.
                            known.retain(|url| !urls.contains(url));
                            known.truncate((remote.urls.len() + HUB_URLS_MAX).saturating_sub(urls.len()));
                            urls.extend(known);
                        }
                        ended.pause
                    }
                    Err(problem) => {
                        attempts += 1;
                        let line = format!(
                            "Error trying to connect as leafnode to remote server {:?} (attempt {attempts}): {problem}",
                            url.host
                        );
                        match is_reported(&ctx.settings.load().options, first, attempts) {
                            true => ctx.hub.log.error(format_args!("{line}")),
                            false => ctx.hub.log.debug(format_args!("{line}")),
                        }
                        None
                    }
                };
                let usual = ctx.settings.load().options.leafnode.reconnect_interval;
                let pause = clock.sleep(pause.unwrap_or(usual));
                tokio::select! {
                    biased;
                    () = ctx.tasks.cancelled() => return,
                    () = pause => {}
                }
            }
        });
    }

    /// The current options of a remote. After `None` its task must end, and a reload may start
    /// another.
    fn configured_hub(&self, remote: &RemoteLeaf) -> Option<Arc<RemoteLeaf>> {
        let mut solicited = self.leafs.as_ref()?.solicited.lock();
        let remotes = &self.settings.load().options.leafnode.remotes;
        let current = remotes.iter().find(|other| other.is_same(remote) && !other.disabled);
        if current.is_none() {
            solicited.remove(&remote.describe(false));
        }
        current.cloned().map(Arc::new)
    }

    /// Shuffles the addresses of a hub, unless the remote forbids it. They are then tried in turn, so
    /// that one round finds a hub that is up.
    fn in_dial_order(&self, remote: &RemoteLeaf, mut urls: Vec<Url>) -> Vec<Url> {
        if !remote.no_randomize {
            urls.order_by_cached_key(|_| self.hub.rng().next_u64());
        }
        urls
    }

    /// Connects to an address of a hub.
    async fn connect_to_hub(
        &self,
        remote: &RemoteLeaf,
        url: &Url,
    ) -> Result<(Stream, Option<SocketAddr>), String> {
        let configured = self.settings.load().options.leafnode.dial_timeout;
        let longest = [remote.dial_timeout, configured, DIAL].into_iter().find(|t| !t.is_zero());
        self.dial(remote, url, longest.unwrap_or(DIAL)).await
    }

    /// Serves a connection to a hub until it ends.
    async fn serve_hub(
        self: Arc<Self>,
        (stream, peer): (Stream, Option<SocketAddr>),
        remote: &Arc<RemoteLeaf>,
        url: &Url,
    ) -> Ended {
        let Some(leafs) = self.leafs.clone() else { return Ended::default() };
        if let Some(operator) = &self.operator
            && let Err(e) = Box::pin(operator.account(&remote.local_account)).await
        {
            self.hub.log.debug(format_args!("Account of a leafnode remote: {e}"));
        }
        let account = match remote.local_account.as_str() {
            "" => self.accounts.global().clone(),
            name => match self.accounts.get(name) {
                Some(account) => account,
                None => {
                    self.hub.log.error(format_args!(
                        "Unable to lookup account {name} for solicited leafnode connection"
                    ));
                    return Ended::default();
                }
            },
        };
        let id = self.registry.next_id();
        let kind = if remote.hub { Kind::Leaf } else { Kind::Hub };
        let endpoint = Arc::new(Endpoint::of_server(id, stream, self.hub.clone(), kind));
        endpoint.set_flag(flag::NO_ECHO, true);
        let leaf = Leaf::new(self, endpoint.clone(), peer, Some(remote.clone()), account);
        watch(&leaf, None, |_: &Leaf| {});
        if !leafs.add(&leaf) {
            endpoint.close(CloseReason::ServerShutdown);
        }
        // A reload may have removed the remote while this task was connecting.
        leaf.follow(&leaf.ctx.settings.load().options.leafnode);
        let name = leaf.account().name.clone();
        leaf.log_info(&format!("Leafnode connection created for account: {name}"));
        let serving = async {
            let rest = until_closed(&endpoint, Box::pin(leaf.enter(url))).await?;
            leaf.join();
            leaf.read(rest, None).await
        };
        let unregister = |reason: CloseReason| {
            leaf.leave();
            leaf.log_info(&format!("Leafnode connection closed: {}", reason.as_str()));
        };
        leaf.serve(serving, unregister).await;
        let mut ctl = leaf.ctl();
        Ended {
            was_admitted: ctl.is_admitted,
            pause: ctl.pause,
            hubs: std::mem::take(&mut ctl.hubs),
        }
    }
}

/// A remote's configured URLs plus the advertised ones, which get the configured credentials.
fn all_urls(remote: &RemoteLeaf, hubs: &[String]) -> Vec<Url> {
    let mut urls = remote.urls.clone();
    let has_user = |url: &&Url| url.username.is_some();
    let model = remote.urls.iter().find(has_user).or(remote.urls.first());
    let Some(model) = model.filter(|_| !remote.ignore_discovered_servers) else { return urls };
    for hub in hubs {
        if !urls.iter().any(|url| url.host == *hub) {
            urls.push(Url { host: hub.clone(), ..model.clone() });
        }
    }
    urls
}
