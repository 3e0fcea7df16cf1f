//! Requests with side effects: `RELOAD`, `KICK` and `LDM`.

use super::System;
use super::parameters::Parameters;
use crate::broker::CloseReason;
use std::pin::Pin;

/// Completes when the reload does. After an error, the running configuration stays.
pub type Reloaded = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// Server operations that system requests can trigger.
pub trait Control: Send + Sync {
    /// Reads the configuration again.
    fn reload(&self) -> Reloaded;
}

crate::base::debug_by_name!(Control);

impl System {
    /// Disconnects the client or leaf node with the id in `said`.
    pub(super) fn kick(&self, said: &Parameters) -> Result<(), String> {
        let id = said.number("cid");
        if let Some(client) = self.ctx.registry.get(id) {
            client.close(CloseReason::Kicked);
            return Ok(());
        }
        let mut leafs = self.ctx.leafs.iter().flat_map(|leafs| leafs.all());
        let leaf = leafs.find(|leaf| leaf.lid() == id).ok_or("no such client or leafnode id")?;
        leaf.endpoint.close(CloseReason::Kicked);
        Ok(())
    }

    /// Sends a lame duck INFO to the one client whose id is in `said`.
    pub(super) fn send_away(&self, said: &Parameters) -> Result<(), String> {
        let client = self.ctx.registry.get(said.number("cid")).ok_or("no such client id")?;
        if !client.takes_async_info() {
            let problem = "client does not support Lame Duck Mode or is not ready to receive the \
                           notification";
            return Err(problem.to_owned());
        }
        client.send_info(|info| info.ldm = true);
        Ok(())
    }
}
