//! What a server does for peers before 2.15 during a move; see [`crate::jetstream::plan::legacy`].

use super::Assets;
use crate::base::json;
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::model::RetentionPolicy;
use std::time::Duration;

/// The meta leader asks a stream for its info at this interval, at most [`POLLS`] times.
const POLL: Duration = Duration::from_millis(50);
const POLLS: u32 = 200;

impl Assets {
    /// Whether the consumers of a moving stream have to stay on its old peers for now. A server
    /// before 2.15 drops an interest stream's messages when their consumer leaves it, even if no
    /// new peer has them yet. It hands the stream over without waiting for consumers.
    pub(super) fn holds_interest(&self, stream: &StreamAssignment) -> bool {
        if stream.config.retention != RetentionPolicy::Interest || !stream.is_moving() {
            return false;
        }
        let open =
            self.account(stream.account()).and_then(|it| it.stream(&stream.config.name).ok());
        let replica = open.and_then(|open| open.replica()).filter(|it| !it.is_catching_up());
        replica.and_then(|replica| replica.group()?.leader()).is_none_or(|leader| {
            !stream.consumer_hosts().contains(&leader.to_string())
                && self.node.peers().get(leader).is_none_or(|peer| peer.is_legacy)
        })
    }

    /// Responds to an update with the info of the stream's leader, once the update is committed.
    pub async fn respond_for_leader(&self, asked: &StreamAssignment) {
        let (account_name, name, env) = (asked.account(), &asked.config.name, &self.ctx.hub.env);
        let Some(account) = self.account(account_name) else { return };
        let mut replies = self.node.subscribe_replies(self.node.inbox("R"));
        for _ in 0..POLLS {
            if self
                .node
                .stream(account_name, name)
                .is_some_and(|stream| stream.config == asked.config)
            {
                let subject = format!("$JSC.SI.{account_name}.{name}");
                self.node.send(subject.as_bytes(), replies.subject(), b"");
            }
            env.clock().sleep(POLL).await;
            let mut infos = replies.arrived().flat_map(|it| json::parse(&it.payload));
            if let Some(info) = infos.find(|info| info["config"]["num_replicas"] == 1) {
                return asked.request().send(
                    &account,
                    asked.update_kind(),
                    Ok(json::compact(&info)),
                );
            }
        }
    }
}
