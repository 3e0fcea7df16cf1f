//! Passes what the clients of an account send to `$JS.` on to the API and the consumers.

use super::{PREFIX, Pacer, routes};
use crate::base::disk::DiskUse;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Assets, Line, Posts, Service, SlowLink};
use crate::jetstream::common::account::{ACK, FLOW_CONTROL};
use crate::jetstream::common::request::Request;
use crate::jetstream::consumer::{self, StreamExt};
use crate::jetstream::plan::catalog::Catalog;
use crate::jetstream::stream::JsAccount;
use crate::model::api::ApiRequest;
use crate::model::{ConsumerConfig, StreamConfig};
use crate::wire::subject;
use std::sync::Arc;

/// Has the API and the consumers serve the clients of an account.
pub fn serve(account: &Arc<JsAccount>) {
    account.set_service(Arc::<JsAccount>::downgrade(account) as _);
    account.account.set_assets(Arc::<JsAccount>::downgrade(account) as _);
}

impl Assets for JsAccount {
    fn take_ack(&self, subject: &[u8]) -> bool {
        consumer::is_ack_of(self, subject)
    }

    fn stream_config(&self, name: &str) -> Option<Arc<StreamConfig>> {
        all_streams(self).get(name).cloned()
    }

    fn stream_at(&self, to: &[u8]) -> Option<Arc<StreamConfig>> {
        let takes = |config: &&Arc<StreamConfig>| {
            config.subjects.iter().any(|own| subject::matches(to, own.as_bytes()))
        };
        let all = all_streams(self);
        all.candidates(&[String::from_utf8_lossy(to).into_owned()]).find(takes).cloned()
    }

    fn consumer_config(&self, stream: &str, name: &str) -> Option<Arc<ConsumerConfig>> {
        match self.node() {
            Some(node) => Some(node.consumer(&self.account.name, stream, name)?.config.clone()),
            None => Some(self.stream(stream).ok()?.consumer(name).ok()?.config()),
        }
    }

    fn consumer_at(&self, inbox: &[u8]) -> Option<(Box<str>, Box<str>)> {
        match self.node() {
            Some(node) => node.table().inbox_consumers(&self.account.name)?.find(inbox),
            None => self.inbox_consumers.lock().find(inbox),
        }
    }
}

/// The account's streams on all servers.
fn all_streams(account: &JsAccount) -> Arc<Catalog> {
    match account.node() {
        Some(node) => node.table().configs(&account.account.name),
        None => account.catalog(),
    }
}

/// The stream of an ack, a flow control reply, a pull request or a direct get.
fn direct_topic<'a>(account: &JsAccount, subject: &'a [u8]) -> Option<&'a [u8]> {
    let Some(request) = subject.strip_prefix(PREFIX) else {
        return consumer::stream_of(account, subject);
    };
    subject::tokens(ApiRequest::names_in_direct(request)?).next()
}

impl Service for JsAccount {
    fn disk_use(&self) -> DiskUse {
        DiskUse::Usual
    }

    /// Each stream has a line, which its consumers share.
    fn line_of(&self, arrivals: &[Arrival<'_>]) -> (Line, usize) {
        let (first, topic) = (arrivals[0].subject, direct_topic(self, arrivals[0].subject));
        let is_alike = |next: &&Arrival<'_>| direct_topic(self, next.subject) == topic;
        let count = topic.map_or(1, |_| arrivals.iter().take_while(is_alike).count());
        let name = match (topic, first.strip_prefix(PREFIX)) {
            (Some(name), _) => name,
            // It is decided under the lock of the meta group which server answers.
            _ if self.ctx.is_clustered() => {
                return (Line { number: 0, disk_use: DiskUse::Usual }, count);
            }
            (None, request) => routes::topic(request.unwrap_or_default()).line,
        };
        let disk_use = match str::from_utf8(name).ok().and_then(|name| self.stream(name).ok()) {
            Some(stream) => stream.disk_use(),
            // A mirror may answer a direct get for it.
            None if topic.is_some() => DiskUse::Usual,
            None => DiskUse::Never,
        };
        (Line { number: consumer::line_of(self, name), disk_use }, count)
    }

    fn slow_link(&self) -> Option<&SlowLink> {
        Some(&self.slow_link)
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        let mut pacer = Pacer::new(&self);
        // Process consecutive acks as one batch.
        for arrivals in arrivals.chunk_by(|one, next| one.sub.sid() == next.sub.sid()) {
            match arrivals[0].sub.sid() {
                ACK => consumer::acknowledge(&self, arrivals, by, posts),
                FLOW_CONTROL => arrivals
                    .iter()
                    .for_each(|arrival| consumer::flow_control(&self, arrival, by, posts)),
                _ => arrivals
                    .iter()
                    .for_each(|arrival| pacer.take(Request::new(arrival, by, None), posts)),
            }
        }
        pacer.finish(posts);
    }
}
