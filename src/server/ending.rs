//! Lame duck mode and shutdown.

use super::Server;
use crate::broker::CloseReason;
use crate::conn::Phase;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long shutdown waits for connections to end.
const GOODBYE: Duration = Duration::from_secs(10);
/// Longest pause between closing two clients in lame duck mode.
const LAME_DUCK_STEP_MAX: Duration = Duration::from_secs(1);

impl Server {
    /// Shuts the server down: first its listeners, then all connections. Returns when nothing runs
    /// any more. A second call waits for the first one.
    pub async fn shutdown(&self) {
        if !self.0.ctx.set_phase(Phase::ShuttingDown) {
            return self.wait_for_shutdown().await;
        }
        let log = &self.0.log;
        log.info(format_args!("Initiating Shutdown..."));
        self.stop_everything().await;
        self.remove_ports_file(&self.options());
        log.info(format_args!("Server Exiting.."));
        log.flush();
        self.0.has_ended.store(true, Ordering::Release);
        self.0.ended.notify_waiters();
    }

    /// Cleans up after a failed start. Logs nothing, because the log already says why.
    pub(super) async fn abandon(&self) {
        self.0.ctx.set_phase(Phase::ShuttingDown);
        self.stop_everything().await;
        self.0.has_ended.store(true, Ordering::Release);
        self.0.ended.notify_waiters();
    }

    async fn stop_everything(&self) {
        self.wait_out_shortages(None);
        self.0.mqtt.stop(&self.0.ctx).await;
        self.resign();
        if self.stop_accepting().await {
            self.0.log.debug(format_args!("Client accept loop exiting.."));
        }
        if let Some(system) = self.0.system.get() {
            system.tell_shutdown().await;
        }
        self.await_transfer().await;
        self.0.listeners.cancel();
        self.0.listeners.wait().await;
        if let Some(jetstream) = self.0.jetstream.load_full() {
            self.0.endings.blocking(move || jetstream.end_pull_requests()).await;
        }
        for client in self.0.ctx.registry.all() {
            client.close(CloseReason::ServerShutdown);
        }
        if let Some(routes) = &self.0.ctx.routes {
            routes.end();
            for route in routes.all() {
                route.endpoint.close(CloseReason::ServerShutdown);
            }
        }
        if let Some(gateways) = &self.0.ctx.gateways {
            gateways.end();
            for gateway in gateways.all() {
                gateway.endpoint.close(CloseReason::ServerShutdown);
            }
        }
        if let Some(leafs) = &self.0.ctx.leafs {
            leafs.end();
            for leaf in leafs.all() {
                leaf.endpoint.close(CloseReason::ServerShutdown);
            }
        }
        let ctx = self.0.ctx.clone();
        self.0.endings.blocking(move || ctx.ocsp.save()).await;
        self.stop_jetstream().await;
        self.0.tasks.cancel();
        let clock = self.0.env.clock();
        if clock.timeout(GOODBYE, self.0.tasks.wait()).await.is_none() {
            let open = self.0.tasks.live();
            self.0.log.warn(format_args!("{open} connections did not end in time"));
        }
    }

    /// Stops accepting clients; returns whether there was a listener.
    async fn stop_accepting(&self) -> bool {
        self.0.accepting.cancel();
        self.0.accepting.wait().await;
        self.0.addresses.lock().client.take().is_some()
    }

    /// Completes when the server has ended.
    pub async fn wait_for_shutdown(&self) {
        loop {
            let ended = self.0.ended.notified();
            if self.0.has_ended.load(Ordering::Acquire) {
                return;
            }
            ended.await;
        }
    }

    /// Enters lame duck mode: accepts no more clients, closes the others one by one, and then shuts
    /// down.
    pub async fn lame_duck(&self) {
        if self.client_addr().is_none() || !self.0.ctx.set_phase(Phase::LameDuck) {
            return;
        }
        let (log, options) = (&self.0.log, self.options());
        log.info(format_args!("Entering lame duck mode, stop accepting new clients"));
        self.0.mqtt.redirect();
        self.0.monitor.set_accepting(false);
        self.stop_accepting().await;
        if let Some(system) = self.0.system.get() {
            system.tell_lame_duck();
        }
        self.resign();
        let clients = self.0.ctx.registry.all();
        if clients.is_empty() {
            return self.shutdown().await;
        }
        let server = self.clone();
        self.0.tasks.spawn_abortable(async move { server.await_transfer().await });
        self.0.ctx.withdraw_client_urls();
        let told = clients.iter().filter(|client| client.takes_async_info());
        told.for_each(|client| client.send_info(|info| info.ldm = true));
        let stop = self.0.listeners.clone();
        if self.pause(options.lame_duck_grace_period, &stop).await.is_break() {
            return;
        }
        log.info(format_args!("Closing existing clients"));
        let spread = options.lame_duck_duration.saturating_sub(options.lame_duck_grace_period);
        let spread = if spread.is_zero() { Duration::from_secs(1) } else { spread };
        let count = u32::try_from(clients.len()).unwrap_or(u32::MAX);
        let step = (spread / count).clamp(Duration::from_nanos(1), LAME_DUCK_STEP_MAX);
        let nanos = u64::try_from(step.as_nanos()).unwrap_or(u64::MAX);
        let (mut rng, clock) = (self.0.env.rng(), self.0.env.clock());
        let mut due = clock.now();
        // Shutdown closes the last client.
        for client in clients.iter().take(clients.len() - 1) {
            client.close(CloseReason::ServerShutdown);
            // Compute each time from the previous one. Timers fire a little late, which would add
            // up over many pauses.
            due = due.after(Duration::from_nanos(nanos / 2 + rng.below(nanos / 2 + 1)));
            let pause = due.since(clock.now());
            if !pause.is_zero() && self.pause(pause, &stop).await.is_break() {
                return;
            }
        }
        self.shutdown().await;
    }

    /// Waits for `longest`, or until the server is told to shut down.
    async fn pause(
        &self,
        longest: Duration,
        stop: &crate::base::tasks::TaskScope,
    ) -> std::ops::ControlFlow<()> {
        match self.0.env.clock().timeout(longest, stop.cancelled()).await {
            Some(()) => std::ops::ControlFlow::Break(()),
            None => std::ops::ControlFlow::Continue(()),
        }
    }
}
