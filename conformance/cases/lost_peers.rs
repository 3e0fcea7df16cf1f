//! What a server logs when another one is not there.
//!
//! Every case with linked servers can cause these lines: it starts them one after the other, and at
//! its end they are killed one after the other.

use crate::kit::Server;

impl Server {
    /// It may call a server that has not started yet or has ended, and write to one that just ended.
    pub(crate) fn allow_lost_peers(&self) {
        for line in [
            "Error trying to connect to route (attempt ",
            "Error trying to connect as leafnode to remote server ",
            "Error connecting to explicit gateway ",
            "Error connecting to implicit gateway ",
            // On a busy machine, a hub takes longer than the second that a leaf node waits for it.
            "The hub sent no INFO in time",
            "Leafnode Error 'Stale Leaf Node Connection - Closing'",
        ] {
            self.allow_errors(line);
        }
        self.allow_failed_writes();
    }

    /// It may write to a route, gateway or leaf node that has closed. Only upstream's server logs that.
    pub(crate) fn allow_failed_writes(&self) {
        self.allow_errors("Error flushing: ");
    }
}
