//! Requests and waits that concern where streams and consumers are. An asset is `STREAM` or
//! `STREAM.consumer`.

use crate::cases::server::jetstream_cluster::cluster::{ELECTION, number};
use crate::cases::server::jetstream_cluster::js::{
    Js, SECOND, followers_of, is_current, stream, with,
};
use crate::kit::{Server, eventually, in_time};
use serde_json::{Value, json};
use std::time::Duration;

/// The part of a configuration that asks for servers with these tags.
pub(super) fn tags(tags: &[&str]) -> Value {
    json!({"placement": {"tags": tags}})
}

/// The part of a configuration that asks for a cluster.
pub(super) fn in_site(site: &str) -> Value {
    json!({"placement": {"cluster": site}})
}

/// The servers in an info, sorted.
pub(super) fn peers_of(info: &Value) -> Vec<usize> {
    let mut peers = followers_of(info);
    peers.extend(number(&info["cluster"]["leader"]));
    peers.sort_unstable();
    peers
}

/// Waits until an asset has so many current peers that `fit`, and no change is under way. Returns its info.
#[track_caller]
pub(super) fn settled<'a, F: Fn(usize) -> bool + 'a>(
    js: &'a Js,
    asset: &str,
    replicas: usize,
    fit: F,
) -> impl Future<Output = Value> + use<'a, F> {
    let kind = if asset.contains('.') { "CONSUMER" } else { "STREAM" };
    js.await_answer(&format!("{kind}.INFO.{asset}"), move |info| {
        let peers = peers_of(info);
        is_current(info)
            && info["cluster"]["desired"].is_null()
            && peers.len() == replicas
            && peers.into_iter().all(&fit)
    })
}

/// Repeats a request that is safe to repeat until it succeeds: while interest or statistics spread, or a
/// leader changes.
pub(super) async fn ask_at(js: &Js, subject: &str, request: Value) -> Value {
    let end = tokio::time::Instant::now() + crate::kit::patience(ELECTION);
    let payload = if request.is_null() { String::new() } else { request.to_string() };
    loop {
        let asked = js.client.request(subject.to_owned(), payload.clone().into());
        let answer = tokio::time::timeout(Duration::from_secs(2), asked).await;
        if let Ok(Ok(message)) = &answer
            && let Ok(answer) = serde_json::from_slice::<Value>(&message.payload)
            && answer["error"].is_null()
        {
            return answer;
        }
        in_time!(tokio::time::Instant::now() < end, "{subject} {request}: {answer:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// [`ask_at`] for `$JS.API.<subject>`.
pub(super) async fn insist(js: &Js, subject: &str, request: Value) -> Value {
    ask_at(js, &format!("$JS.API.{subject}"), request).await
}

/// Creates a stream as soon as that is possible. Returns its cluster.
pub(super) async fn placed(js: &Js, name: &str, replicas: u8, more: Value) -> Value {
    insist(js, &format!("STREAM.CREATE.{name}"), stream(name, replicas, more)).await["cluster"]["name"].take()
}

#[track_caller]
pub(super) fn update<'a>(
    js: &'a Js,
    name: &str,
    replicas: u8,
    more: Value,
) -> impl Future<Output = Value> + use<'a> {
    js.ask(&format!("STREAM.UPDATE.{name}"), stream(name, replicas, more))
}

/// Why `STREAM.<verb>` is refused, which it must be.
pub(super) async fn refusal(js: &Js, verb: &str, name: &str, replicas: u8, more: Value) -> String {
    let answer = js.try_ask(&format!("STREAM.{verb}.{name}"), stream(name, replicas, more)).await;
    answer["error"]["description"]
        .as_str()
        .unwrap_or_else(|| panic!("not refused: {answer}"))
        .to_owned()
}

/// Asks for a consumer that is ephemeral unless `more` says otherwise. Returns the error's code, or 0.
pub(super) async fn consumer_request(js: &Js, asset: &str, more: Value) -> u64 {
    let config = with(json!({"ack_policy": "explicit", "inactive_threshold": 600 * SECOND}), more);
    let request = json!({"stream_name": asset.split('.').next(), "config": config});
    js.try_ask(&format!("CONSUMER.CREATE.{asset}"), request).await["error"]["err_code"]
        .as_u64()
        .unwrap_or(0)
}

/// The name of an asset's group on a server, also if it has one peer. Empty if it is not there.
pub(super) async fn group_of(server: &Server, asset: &str) -> String {
    let jsz = server.json("/jsz?acc=$G&consumers=true&raft=true").await;
    let find =
        |list: &Value, name: &str| list.as_array()?.iter().find(|one| one["name"] == name).cloned();
    let (stream, consumer) = asset.split_once('.').unwrap_or((asset, ""));
    let mut stream = find(&jsz["account_details"][0]["stream_detail"], stream).unwrap_or_default();
    let group = match consumer {
        "" => stream["stream_raft_group"].take(),
        _ => {
            find(&stream["consumer_raft_groups"], consumer).unwrap_or_default()["raft_group"].take()
        }
    };
    group.as_str().unwrap_or_default().to_owned()
}

/// Waits until a server has no stream, no consumer, no stored byte, and no group but the meta group.
#[track_caller]
pub(super) fn emptied(server: &Server) -> impl Future<Output = ()> + '_ {
    eventually(ELECTION, async move || {
        let jsz = server.json("/jsz").await;
        ["streams", "consumers", "storage"].iter().all(|field| jsz[field] == 0)
            && jsz["ha_assets"] == 1
    })
}
