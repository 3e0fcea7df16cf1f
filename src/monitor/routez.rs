//! `/routez`: connections to the other servers of a cluster.

use super::Monitor;
use super::connz::SubDetail;
use super::json::{Time, uptime};
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::base::text::go_duration;
use crate::broker::{Account, Subscription};
use crate::conn::route::{RouteSnapshot, told_subjects};
use crate::wire::server_info::Subjects;
use serde::Serialize;
use std::sync::Arc;

#[derive(Debug, Serialize)]
struct Routez {
    server_id: String,
    server_name: String,
    now: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    import: Option<Subjects>,
    #[serde(skip_serializing_if = "Option::is_none")]
    export: Option<Subjects>,
    num_routes: usize,
    routes: Vec<Route>,
}

/// One connection.
#[derive(Debug, Serialize)]
struct Route {
    rid: u64,
    remote_id: String,
    remote_name: String,
    did_solicit: bool,
    is_configured: bool,
    ip: String,
    port: u16,
    start: Time,
    last_activity: Time,
    rtt: String,
    uptime: String,
    idle: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    import: Option<Subjects>,
    #[serde(skip_serializing_if = "Option::is_none")]
    export: Option<Subjects>,
    pending_size: usize,
    in_msgs: u64,
    out_msgs: u64,
    in_bytes: u64,
    out_bytes: u64,
    subscriptions: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscriptions_list_detail: Vec<SubDetail>,
    #[serde(skip_serializing_if = "String::is_empty")]
    account: String,
    compression: &'static str,
}

impl Route {
    fn new(s: RouteSnapshot, (subs, detail): (bool, bool)) -> Self {
        let nanos = |duration: std::time::Duration| i64::try_from(duration.as_nanos()).unwrap_or(0);
        let subject = |sub: &Subscription| String::from_utf8_lossy(sub.subject()).into_owned();
        let detail_of = |(account, sub): &(Arc<Account>, Arc<Subscription>)| {
            let named = if s.account.is_empty() { &account.name[..] } else { "" };
            SubDetail::of_route(sub, named, s.rid)
        };
        Self {
            rid: s.rid,
            remote_id: s.remote.server_id.clone(),
            remote_name: s.remote.server_name.clone(),
            did_solicit: s.did_solicit,
            is_configured: s.is_configured,
            ip: s.activity.peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
            port: s.activity.peer.map_or(0, |peer| peer.port()),
            start: Time(s.activity.start_ns),
            last_activity: Time(s.activity.last_activity_ns),
            rtt: go_duration(s.activity.rtt),
            uptime: uptime(nanos(s.activity.uptime)),
            idle: uptime(nanos(s.activity.idle)),
            import: s.remote.import.clone(),
            export: s.remote.export.clone(),
            pending_size: s.activity.pending,
            in_msgs: s.activity.in_msgs,
            out_msgs: s.activity.out_msgs,
            in_bytes: s.activity.in_bytes,
            out_bytes: s.activity.out_bytes,
            subscriptions: s.num_subs,
            subscriptions_list: match subs {
                true => s.subs.iter().map(|(_, sub)| subject(sub)).collect(),
                false => Vec::new(),
            },
            subscriptions_list_detail: match detail {
                true => s.subs.iter().map(detail_of).collect(),
                false => Vec::new(),
            },
            account: s.account,
            compression: s.compression.as_str(),
        }
    }
}

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    let shown @ (subs, detail) = query.subs()?;
    monitor.count("/routez");
    let info = monitor.ctx.info.load();
    let settings = monitor.ctx.settings.load();
    let permissions = settings.options.cluster.permissions.clone().unwrap_or_default();
    let routes = monitor.ctx.routes.iter().flat_map(|routes| routes.registered());
    let routes: Vec<_> = routes
        .filter_map(|route| route.snapshot(subs || detail))
        .map(|route| Route::new(route, shown))
        .collect();
    monitor.reply(&Routez {
        server_id: info.server_id.clone(),
        server_name: info.server_name.clone(),
        now: monitor.now(),
        import: told_subjects(&permissions.import),
        export: told_subjects(&permissions.export),
        num_routes: routes.len(),
        routes,
    })
}
