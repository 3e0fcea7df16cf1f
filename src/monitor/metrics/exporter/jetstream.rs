//! The exporter's metrics of `/jsz`. A series has the labels of everything above it: a consumer's
//! those of its stream, its account and the server.

use super::{Exporter, HELP};
use crate::base::sorted::SortedMap;
use crate::jetstream::group::Group;
use crate::model::StorageType;
use crate::monitor::metrics::assets::{Assets, StreamFigures};
use crate::monitor::metrics::text::{Labels, Rows, Text, shortened};
use crate::raft::wire::PeerId;

/// The names of the cluster's servers, read once for a scrape.
struct Leaders {
    own: String,
    names: SortedMap<PeerId, String>,
}

impl Leaders {
    /// The name of a group's leader, and whether that is this server. Without a group, it is.
    fn of(&self, group: Option<&Group>) -> (&str, &'static str) {
        let name = match group {
            Some(group) => group.leader().and_then(|id| self.names.get(&id)).map_or("", |it| it),
            None => &self.own,
        };
        (name, if name == self.own { "true" } else { "false" })
    }
}

impl Exporter<'_> {
    pub(super) fn jetstream(&self, assets: Option<&Assets>, text: &mut Text) {
        let ctx = assets.map(|assets| assets.jetstream.context());
        let (cluster, options) =
            (assets.and_then(|it| it.jetstream.cluster()), ctx.map(|it| it.options.load()));
        let peers = cluster.iter().flat_map(|cluster| cluster.node.peers().all());
        let leaders = Leaders {
            own: self.monitor.ctx.info.load().server_name.clone(),
            names: peers.map(|(id, peer)| (id, peer.name)).collect(),
        };
        let meta =
            cluster.as_ref().and_then(|cluster| cluster.node.meta_group()).map(|group| &**group);
        let (meta_leader, is_meta_leader) = leaders.of(meta);
        let server = self.server.with(&[
            ("server_name", &leaders.own),
            ("cluster", &meta.and(ctx).map(|ctx| ctx.cluster_name()).unwrap_or_default()),
            ("domain", options.as_ref().map_or("", |options| &options.domain)),
            ("meta_leader", meta.map_or("", |_| meta_leader)),
            ("is_meta_leader", is_meta_leader),
        ]);
        let streams = || assets.into_iter().flat_map(Assets::streams).map(|(_, s)| &s.state);
        let (prefix, row) = (self.of("server"), [(server.clone(), ())]);
        let mut t = text.prefixed(&prefix, &row);
        t.gauge("jetstream_disabled", HELP, |()| assets.is_none());
        t.gauge("max_memory", HELP, |()| options.as_ref().map_or(0, |it| it.max_memory));
        t.gauge("max_storage", HELP, |()| options.as_ref().map_or(0, |it| it.max_store));
        t.gauge("total_streams", HELP, |()| streams().count());
        t.gauge("total_consumers", HELP, |()| streams().map(|s| s.consumer_count).sum::<u64>());
        t.gauge("total_messages", HELP, |()| streams().map(|s| s.messages).sum::<u64>());
        t.gauge("total_message_bytes", HELP, |()| streams().map(|s| s.bytes).sum::<u64>());
        if let Some(assets) = assets {
            let streams = self.jetstream_accounts(assets, &server, &leaders, text);
            self.streams(&streams, text);
            self.origins(&streams, text);
            self.consumers(&streams, &leaders, text);
        }
    }

    /// What the names of JetStream's metrics of one sort begin with.
    fn of(&self, sort: &str) -> String {
        format!("{}_{sort}_", self.jetstream_prefix)
    }

    /// Writes the accounts, and returns the rows of their streams.
    fn jetstream_accounts<'a>(
        &self,
        assets: &'a Assets,
        server: &Labels,
        leaders: &Leaders,
        text: &mut Text,
    ) -> Rows<&'a StreamFigures> {
        let (mut accounts, mut streams) = (Rows::new(), Rows::new());
        for account in &assets.accounts {
            let name = self.monitor.name_tag(account.name());
            let (name, id) = (shortened(&name), account.name());
            let labels =
                server.with(&[("account", name), ("account_name", name), ("account_id", id)]);
            for s in &account.streams {
                let replica = s.stream.replica();
                let (leader, leads) =
                    leaders.of(replica.as_ref().and_then(|it| it.group()).as_deref());
                let assignment = replica.map(|replica| replica.assignment());
                let labels = labels.with(&[
                    ("stream_name", &s.stream.name),
                    ("stream_leader", leader),
                    ("is_stream_leader", leads),
                    ("stream_raft_group", assignment.as_ref().map_or("", |it| &it.group.name)),
                ]);
                streams.push((labels, s));
            }
            accounts.push((labels, &account.account));
        }
        let prefix = self.of("account");
        let mut t = text.prefixed(&prefix, &accounts);
        t.gauge("max_memory", HELP, |a| a.limits.load().reserved().0);
        t.gauge("max_storage", HELP, |a| a.limits.load().reserved().1);
        t.gauge("memory_used", HELP, |a| a.used(0, StorageType::Memory));
        t.gauge("storage_used", HELP, |a| a.used(0, StorageType::File));
        streams
    }

    fn streams(&self, rows: &Rows<&StreamFigures>, text: &mut Text) {
        let prefix = self.of("stream");
        let mut t = text.prefixed(&prefix, rows);
        t.gauge("total_messages", HELP, |s| s.state.messages);
        t.gauge("total_bytes", HELP, |s| s.state.bytes);
        t.gauge("first_seq", HELP, |s| s.state.first_seq);
        t.gauge("last_seq", HELP, |s| s.state.last_seq);
        t.gauge("consumer_count", HELP, |s| {
            let everywhere = s.stream.replica().and_then(|replica| replica.consumer_count());
            everywhere.unwrap_or(s.state.consumer_count)
        });
        t.gauge("subject_count", HELP, |s| s.state.num_subjects);
        t.gauge("limit_messages", HELP, |s| s.config.max_msgs);
        t.gauge("limit_bytes", HELP, |s| s.config.max_bytes);
    }

    fn origins(&self, streams: &Rows<&StreamFigures>, text: &mut Text) {
        for (sort, is_mirror) in [("source", false), ("mirror", true)] {
            let [name, api, deliver] = ["name", "api", "deliver"].map(|it| format!("{sort}_{it}"));
            let mut rows = Rows::new();
            for (labels, s) in
                streams.iter().filter(|(_, s)| s.config.mirror.is_some() == is_mirror)
            {
                rows.extend(s.origin_rows(|origin| {
                    let external = origin.external.as_ref();
                    labels.with(&[
                        (&name, &origin.name),
                        (&api, external.map_or("", |it| shortened(&it.api))),
                        (&deliver, external.map_or("", |it| shortened(&it.deliver))),
                    ])
                }));
            }
            let prefix = self.of(&format!("stream_{sort}"));
            let mut t = text.prefixed(&prefix, &rows);
            t.gauge("lag", HELP, |o| o.lag);
            t.gauge("active_duration_ns", HELP, |o| o.active_ns);
        }
    }

    fn consumers(&self, streams: &Rows<&StreamFigures>, leaders: &Leaders, text: &mut Text) {
        let mut rows = Rows::new();
        for (labels, stream) in streams {
            for (consumer, figures) in &stream.consumers {
                let replica = consumer.replica();
                let (leader, leads) =
                    leaders.of(replica.as_ref().and_then(|it| it.group()).as_deref());
                let labels = labels.with(&[
                    ("consumer_name", &consumer.name),
                    ("consumer_leader", replica.map_or("", |_| leader)),
                    ("is_consumer_leader", leads),
                    ("consumer_desc", shortened(&figures.config.description)),
                ]);
                rows.push((labels, figures));
            }
        }
        let now = self.monitor.clock().now().0 as i64;
        // Whole milliseconds keep the text short.
        let ago = |at: Option<i64>| at.map(|at| (now.saturating_sub(at) / 1_000_000) as f64 / 1e3);
        let prefix = self.of("consumer");
        let mut t = text.prefixed(&prefix, &rows);
        t.gauge("delivered_consumer_seq", HELP, |c| c.delivered.consumer_seq);
        t.gauge("delivered_stream_seq", HELP, |c| c.delivered.stream_seq);
        t.gauge("ack_floor_consumer_seq", HELP, |c| c.ack_floor.consumer_seq);
        t.gauge("ack_floor_stream_seq", HELP, |c| c.ack_floor.stream_seq);
        t.gauge("last_delivery_seconds", HELP, |c| ago(c.last_times.0));
        t.gauge("last_ack_seconds", HELP, |c| ago(c.last_times.1));
        t.gauge("num_ack_pending", HELP, |c| c.unacknowledged);
        t.gauge("num_redelivered", HELP, |c| c.redelivered);
        t.gauge("num_waiting", HELP, |c| c.waiting);
        t.gauge("num_pending", HELP, |c| c.pending);
    }
}
