//! The exporter's metrics of `/connz`, `/accstatz`, `/accountz`, `/gatewayz` and `/leafz`.

use super::{Exporter, HELP};
use crate::auth::claims::account::Limits;
use crate::base::sorted::SortedMap;
use crate::conn::client::Snapshot;
use crate::conn::peer::Link;
use crate::monitor::connz;
use crate::monitor::metrics::text::{Rows, Table, Text, shortened};
use std::sync::atomic::Ordering;

impl Exporter<'_> {
    /// The exporter adds up the first page of `/connz`.
    pub(super) fn clients(&self, text: &mut Text) {
        let all = self.monitor.ctx.registry.all();
        let page: Vec<_> = all.iter().take(connz::LIMIT).map(|client| client.snapshot()).collect();
        let sum = |of: fn(&Snapshot) -> u64| page.iter().map(of).sum::<u64>();
        let (prefix, row) = (self.prefix("connz"), [(self.server.clone(), ())]);
        let mut t = text.prefixed(&prefix, &row);
        t.gauge("num_connections", HELP, |()| page.len());
        t.gauge("total", HELP, |()| all.len());
        t.gauge("offset", HELP, |()| 0_u64);
        t.gauge("limit", HELP, |()| connz::LIMIT);
        t.gauge("pending_bytes", HELP, |()| sum(|c| c.pending as u64));
        t.gauge("subscriptions", HELP, |()| sum(|c| c.num_subs as u64));
        t.counter("in_bytes", HELP, |()| sum(|c| c.in_bytes));
        t.counter("out_bytes", HELP, |()| sum(|c| c.out_bytes));
        t.counter("in_msgs", HELP, |()| sum(|c| c.in_msgs));
        t.counter("out_msgs", HELP, |()| sum(|c| c.out_msgs));
    }

    pub(super) fn accounts(&self, text: &mut Text) {
        let (monitor, mut stats, mut details) = (self.monitor, Rows::new(), Rows::new());
        let operator = monitor.ctx.operator.as_ref();
        for account in monitor.accounts("") {
            let (id, name) = (&*account.name, monitor.name_tag(&account.name));
            let labels =
                self.server.with(&[("account_id", id), ("account_name", shortened(&name))]);
            stats.push((labels.with(&[("account", id)]), account.clone()));
            let known = operator.and_then(|operator| operator.known(id));
            details.push((labels, (account, known)));
        }
        let prefix = self.prefix("accstatz");
        let mut t = text.prefixed(&prefix, &stats);
        t.gauge("current_connections", HELP, |a| &a.stats.clients);
        t.gauge("total_connections", HELP, |a| {
            a.stats.clients.load(Ordering::Relaxed)
                + a.stats.leaf_connections.load(Ordering::Relaxed)
        });
        t.gauge("subscriptions", HELP, |a| a.sublist.len());
        t.gauge("leaf_nodes", HELP, |a| &a.stats.leaf_connections);
        t.gauge("sent_messages", HELP, |a| &a.stats.out_msgs);
        t.gauge("sent_bytes", HELP, |a| &a.stats.out_bytes);
        t.gauge("received_messages", HELP, |a| &a.stats.in_msgs);
        t.gauge("received_bytes", HELP, |a| &a.stats.in_bytes);
        t.gauge("slow_consumers", HELP, |a| &a.stats.slow_consumers);

        let (prefix, now_ns) = (self.prefix("accountz"), monitor.clock().wall_ns());
        let mut t = text.prefixed(&prefix, &details);
        t.gauge("client_connections", HELP, |(a, _)| &a.stats.clients);
        t.gauge("leafnode_connections", HELP, |(a, _)| &a.stats.leaf_connections);
        t.gauge("subscriptions", HELP, |(a, _)| a.sublist.len());
        t.gauge("is_system", HELP, |(a, _)| a.is_system);
        t.gauge("expired", HELP, |(_, known)| {
            known.as_ref().is_some_and(|k| k.has_expired(now_ns))
        });
        t.gauge("complete", HELP, |(_, known)| {
            operator.zip(known.as_ref()).is_none_or(|(operator, k)| operator.is_complete(k))
        });
        t.gauge("jetstream_enabled", HELP, |(a, _)| {
            monitor.jetstream().is_some_and(|js| js.account(&a.name).is_some())
        });
        for (name, limit) in JWT_LIMITS {
            t.gauge(name, HELP, |(_, k)| k.as_ref().map_or(0, |k| limit(&k.claims.body.limits)));
        }
    }

    pub(super) fn gateways(&self, text: &mut Text) {
        let Some(gateways) = &self.monitor.ctx.gateways else { return };
        let options = &self.monitor.ctx.settings.load().options.gateway;
        let is_configured = |link: &Link| options.gateways.iter().any(|it| it.name == link.name);
        let labelled = |link: Link| {
            let labels = self.server.with(&[
                ("gateway_name", &options.name),
                ("cid", itoa::Buffer::new().format(link.id)),
                ("remote_gateway_name", shortened(&link.name)),
            ]);
            (labels, link)
        };
        for (side, all) in [("outbound", gateways.outbound()), ("inbound", gateways.inbound())] {
            let rows: Rows<_> = all.iter().filter_map(|one| one.figures()).map(labelled).collect();
            let prefix = self.prefix(&format!("gatewayz_{side}_gateway"));
            let mut t = text.prefixed(&prefix, &rows);
            t.gauge("configured", HELP, |l| l.is_outbound && is_configured(l));
            t.gauge("conn_start_time_seconds", HELP, |l| l.activity.start_ns / SECOND_NS);
            t.gauge("conn_last_activity_seconds", HELP, |l| {
                l.activity.last_activity_ns / SECOND_NS
            });
            t.gauge("conn_uptime_seconds", HELP, |l| l.activity.uptime.as_secs());
            t.gauge("conn_idle_seconds", HELP, |l| l.activity.idle.as_secs());
            t.gauge("conn_pending_bytes", HELP, |l| l.activity.pending);
            t.gauge("conn_subscriptions", HELP, |l| l.subs);
            traffic(&mut t);
        }
    }

    pub(super) fn leafs(&self, text: &mut Text) {
        let leafs = self.monitor.ctx.leafs.iter().flat_map(|leafs| leafs.all());
        let links: Vec<_> = leafs.filter_map(|leaf| leaf.figures()).collect();
        let (prefix, all) = (self.prefix("leafz"), [(self.server.clone(), links.len())]);
        text.prefixed(&prefix, &all).gauge("conn_nodes_total", HELP, |count| *count);
        let labelled = |link: Link| {
            let peer = link.activity.peer;
            let labels = self.server.with(&[
                ("account", &link.account),
                ("account_id", &link.account),
                ("ip", &peer.map(|peer| peer.ip().to_string()).unwrap_or_default()),
                ("port", &peer.map_or(0, |peer| peer.port()).to_string()),
                ("name", shortened(&link.name)),
            ]);
            (labels, link)
        };
        // These labels do not tell two connections of one account to the same hub apart.
        let unique: SortedMap<_, _> = links.into_iter().map(labelled).collect();
        let rows: Rows<_> = unique.into_iter().collect();
        let mut t = text.prefixed(&prefix, &rows);
        t.gauge("info", HELP, |_| true);
        t.gauge("conn_subscriptions_total", HELP, |l| l.subs);
        traffic(&mut t);
    }
}

const SECOND_NS: i64 = 1_000_000_000;

type Limit = fn(&Limits) -> i64;

/// The limits in an account's JWT; all are 0 for an account without one.
const JWT_LIMITS: [(&str, Limit); 8] = [
    ("limit_subs", |l| l.subs),
    ("limit_data", |l| l.data),
    ("limit_payload", |l| l.payload),
    ("limit_imports", |l| l.imports),
    ("limit_exports", |l| l.exports),
    ("limit_wildcards", |l| l.wildcards.into()),
    ("limit_conn", |l| l.conn),
    ("limit_leaf", |l| l.leaf),
];

fn traffic(t: &mut Table<'_, Link>) {
    t.gauge("conn_rtt", HELP, |l| l.activity.rtt);
    t.gauge("conn_in_msgs", HELP, |l| l.activity.in_msgs);
    t.gauge("conn_out_msgs", HELP, |l| l.activity.out_msgs);
    t.gauge("conn_in_bytes", HELP, |l| l.activity.in_bytes);
    t.gauge("conn_out_bytes", HELP, |l| l.activity.out_bytes);
}
