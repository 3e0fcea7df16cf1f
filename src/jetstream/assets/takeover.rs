//! Asks leaders that do not run a group's extensions to step down for this server.

use super::Assets;
use crate::base::json;
use crate::base::sorted::Sort as _;
use crate::broker::{Post, service};
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::group::Group;
use crate::jetstream::plan::extensions::{self, ConsumerExtensions, Extensions, StreamExtensions};
use crate::jetstream::stream::JsAccount;
use std::time::Duration;

/// The time between two requests for one group.
const ROUND: Duration = Duration::from_secs(1);

impl Assets {
    /// Looks for such leaders, forever.
    pub(super) async fn take_over_extended(&self) {
        let supported: Vec<_> = extensions::supported().collect();
        loop {
            self.ctx.hub.env.clock().sleep(ROUND).await;
            if self.node.is_live() && self.node.peers().any_without(self.node.id, &supported) {
                self.accounts().iter().for_each(|account| self.take_over_in(account));
            }
        }
    }

    fn take_over_in(&self, account: &JsAccount) {
        for stream in account.streams() {
            let names = StreamExtensions::of(&stream.config()).names();
            if stream.group().is_some_and(|group| self.should_ask(&group, &names)) {
                self.ask(account, &format!("STREAM.LEADER.STEPDOWN.{}", stream.name));
            }
            for consumer in stream.consumers() {
                let names = ConsumerExtensions::of(&consumer.config()).names();
                let group = consumer.replica().and_then(|replica| replica.group());
                if group.is_some_and(|group| self.should_ask(&group, &names)) {
                    let (stream, name) = (&stream.name, &consumer.name);
                    self.ask(account, &format!("CONSUMER.LEADER.STEPDOWN.{stream}.{name}"));
                }
            }
        }
    }

    /// The members that could lead take turns, so that one does not unseat the other.
    fn should_ask(&self, group: &Group, names: &[&str]) -> bool {
        if names.is_empty() || self.node.leader_without(group, names).is_none() {
            return false;
        }
        let (peers, mut able) = (self.node.peers(), group.peers());
        able.retain(|id| {
            *id == self.node.id || peers.get(*id).is_some_and(|it| !it.offline && it.runs(names))
        });
        able.order();
        let round = self.ctx.now_ns().unsigned_abs() / (2 * ROUND.as_nanos() as u64);
        let turn = round.checked_rem(able.len() as u64).map(|at| able[at as usize]);
        turn == Some(self.node.id) && !group.status().catches_up
    }

    /// Sends the request. Its answer is not needed: the next round shows the result.
    fn ask(&self, account: &JsAccount, api: &str) {
        let to = format!("$JS.API.{api}");
        let reply = format!("$JSC.R.{}", self.ctx.hub.rng().letters(16));
        let request = serde_json::json!({"placement": {"preferred": self.ctx.identity.name}});
        service::publish(&self.ctx.hub, account.endpoint(), |posts| {
            posts.post(&Post {
                account: &account.account,
                to: to.as_bytes(),
                subject: to.as_bytes(),
                reply: reply.as_bytes(),
                headers: b"",
                payload: &json::compact(&request),
            });
        });
    }
}
