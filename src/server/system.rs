//! Starts the system account's services and lets them reload the server.

use super::{Inner, Server};
use crate::system::{Control, Reloaded, System};
use std::sync::{Arc, Weak};

/// Lets the system account reload a server without keeping it alive.
#[derive(Debug)]
struct Reload(Weak<Inner>);

impl Control for Reload {
    fn reload(&self) -> Reloaded {
        let server = self.0.upgrade().map(Server);
        Box::pin(async move {
            match server {
                Some(server) => server.reload().await.map_err(|e| e.to_string()),
                None => Err("the server has ended".to_owned()),
            }
        })
    }
}

impl Server {
    /// Starts the services and events of the system account, if there is one.
    pub(super) fn start_system(&self) {
        let inner = &self.0;
        let control = Box::new(Reload(Arc::downgrade(inner)));
        let Some(system) = System::start(&inner.ctx, &inner.monitor, control) else { return };
        let (accounts, statistics) = (system.clone(), system.clone());
        inner.listeners.spawn_abortable(async move { accounts.repeat_connections().await });
        inner.listeners.spawn_abortable(async move { statistics.repeat_statsz().await });
        // Cannot fail: a server starts only once.
        let _ = inner.system.set(system);
    }
}
