//! Routes, gateways and leaf nodes in `/metrics`.
//!
//! Each connection has its own series, with its id as a label: two may have the same name, and a
//! sum of their counters would fall whenever one of them closes.

use super::text::{Labels, Rows, Text, shortened};
use crate::base::sorted::SortedMap;
use crate::conn::peer::Link;
use crate::monitor::Monitor;
use std::sync::atomic::AtomicU64;

pub fn write(monitor: &Monitor, text: &mut Text) {
    let ctx = &monitor.ctx;
    let (slow, options) = (&ctx.hub.stats.slow_consumers, &ctx.settings.load().options);
    if let Some(routes) = &ctx.routes {
        let help = "Other servers of the cluster that this one has routes to.";
        text.gauge("nats_route_peers", help, routes.num_servers());
        let links = routes.registered().iter().filter_map(|route| route.figures()).collect();
        connections("nats_route_", "peer", links, &slow.routes, text);
    }
    if let Some(gateways) = &ctx.gateways {
        let all = gateways.outbound().into_iter().chain(gateways.inbound());
        let links: Vec<_> = all.filter_map(|gateway| gateway.figures()).collect();
        let configured = options.gateway.gateways.iter().map(|remote| remote.name.as_str());
        reached_clusters(configured.filter(|name| *name != options.gateway.name), &links, text);
        connections("nats_gateway_", "gateway", links, &slow.gateways, text);
    }
    if let Some(leafs) = &ctx.leafs {
        let links: Vec<_> = leafs.all().iter().filter_map(|leaf| leaf.figures()).collect();
        let remotes = options.leafnode.remotes.iter().filter(|remote| !remote.disabled).count();
        text.gauge("nats_leafnode_remotes", "Remotes that are configured and enabled.", remotes);
        let connected = links.iter().filter(|link| link.is_outbound).count();
        text.gauge("nats_leafnode_connected_remotes", "Those that are connected.", connected);
        connections("nats_leafnode_", "peer", links, &slow.leafs, text);
    }
}

/// A series for each cluster that is configured or connected.
fn reached_clusters<'a>(
    configured: impl Iterator<Item = &'a str>,
    links: &'a [Link],
    text: &mut Text,
) {
    let connected = links.iter().filter(|link| link.is_outbound).map(|link| (&*link.name, true));
    let all = configured.map(|name| (name, false)).chain(connected);
    let labelled = |(name, is_up)| (Labels::new(&[("gateway", shortened(name))]), is_up);
    let rows: Rows<_> = all.map(labelled).collect::<SortedMap<_, _>>().into_iter().collect();
    let help = "1 if this server has its outbound connection to that cluster.";
    text.table(&rows).gauge("nats_gateway_connected", help, |is_up| *is_up);
}

/// The families that all three sorts have. `label` names the other side.
fn connections(prefix: &str, label: &str, links: Vec<Link>, slow: &AtomicU64, text: &mut Text) {
    text.gauge(&format!("{prefix}connections"), "Open connections.", links.len());
    let help = "How often the other side of a connection read too slowly.";
    text.counter(&format!("{prefix}slow_consumers_total"), help, slow);
    let labelled = |link: Link| {
        let labels = Labels::new(&[
            (label, shortened(&link.name)),
            ("account", &link.account),
            ("direction", if link.is_outbound { "outbound" } else { "inbound" }),
            ("id", itoa::Buffer::new().format(link.id)),
        ]);
        (labels, link)
    };
    let rows: Rows<_> = links.into_iter().map(labelled).collect();
    let mut t = text.prefixed(prefix, &rows);
    t.counter("received_messages_total", "Messages received.", |l| l.activity.in_msgs);
    t.counter("received_bytes_total", "Payload bytes received.", |l| l.activity.in_bytes);
    t.counter("sent_messages_total", "Messages sent.", |l| l.activity.out_msgs);
    t.counter("sent_bytes_total", "Payload bytes sent.", |l| l.activity.out_bytes);
    t.gauge("pending_bytes", "Output that is not written yet.", |l| l.activity.pending);
    t.gauge("subscriptions", "Subscriptions of the other side.", |l| l.subs);
    t.gauge("rtt_seconds", "The last round trip time.", |l| {
        Some(l.activity.rtt).filter(|rtt| !rtt.is_zero())
    });
}
