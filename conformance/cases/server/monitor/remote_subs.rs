//! How monitoring shows the subscriptions of other servers.

use crate::Cx;
use crate::cases::leafs::{hub, joined, node, url};
use crate::cases::peers::{CLUSTER, formed, route_to};
use crate::cases::sites::{reaches, subscribed};
use serde_json::{Value, json};

crate::cases! {
    "server/monitor_test.go",
    cluster listed_with_their_connections_only => [],
}

/// The id and the message count of each subscription to `far.>`, in these connections.
fn details(connections: &Value) -> Value {
    let lists = connections.as_array().into_iter().flatten();
    let lists = lists.filter_map(|one| one["subscriptions_list_detail"].as_array());
    let far = lists
        .flatten()
        .filter(|sub| sub["subject"].as_str().is_some_and(|s| s.starts_with("far.")));
    let mut found: Vec<_> = far.map(|sub| json!([sub["sid"], sub["msgs"]])).collect();
    found.sort_by_key(Value::to_string);
    json!(found)
}

async fn listed_with_their_connections_only(cx: Cx) {
    crate::exercises!("http_endpoints", "/routez|subs", "/subsz|subs");
    let first = hub(&cx, "", CLUSTER).await;
    let routes = format!("name: C, routes: [{}],", route_to(&first));
    let servers = [first, cx.server(&CLUSTER.replace("name: C,", &routes)).await];
    formed(&servers).await;
    let [first, second] = &servers;
    let leaf = node(&cx, &format!("{{url: '{}'}}", url(first, "").await), "").await;
    joined(first, 1).await;

    let mut here = subscribed(first.raw_connected().await, &["far.here"]).await;
    let mut routed = subscribed(second.raw_connected().await, &["far.route", "far.jobs q"]).await;
    let mut at_leaf = subscribed(leaf.raw_connected().await, &["far.leaf"]).await;
    reaches(&mut here, &mut routed).await;
    reaches(&mut here, &mut at_leaf).await;
    for (subject, count) in [("far.route", 3), ("far.jobs", 2), ("far.leaf", 4)] {
        here.send(format!("PUB {subject} 0\r\n\r\n").repeat(count)).await;
    }
    here.flush().await;

    let routez = first.json("/routez?subs=detail").await;
    assert_eq!(details(&routez["routes"]), json!([["R $G far.jobs q", 2], ["R $G far.route", 3]]));
    let connz = first.connz("acc=$G&subs=detail").await;
    assert_eq!(details(&connz["connections"]), json!([["1", 0], ["far.leaf", 4]]));
    for (subject, total) in [("here", 1), ("route", 0), ("leaf", 0)] {
        assert_eq!(first.subsz(&format!("subs=1&test=far.{subject}")).await["total"], total);
    }
}
