//! The replicas of MQTT's streams, which follow the size of the cluster unless `stream_replicas` is set.

use super::api::{Api, Nothing, RequestError, kind};
use super::names::STREAMS;
use super::user_streams::Place;
use crate::config::options::Options;
use crate::model::StreamConfig;
use serde::Deserialize;
use std::ops::RangeInclusive;
use std::time::Duration;

const DEFAULT_MAX: usize = 3;
/// Time between two looks at the cluster, and until the next try after a refusal.
const PAUSES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// The replicas of a new stream: it gets the most that JetStream grants.
pub(super) async fn of_new_streams(
    api: &Api,
    options: &Options,
    place: Place,
) -> RangeInclusive<i64> {
    if options.mqtt.stream_replicas > 0 {
        return options.mqtt.stream_replicas..=options.mqtt.stream_replicas;
    }
    // These count before they have joined.
    let mut named = 0;
    if options.jetstream.enabled {
        for (host, _) in options.routes.iter().filter_map(|url| url.host_and_port()) {
            named += api.hub.env.net().resolve(&host, 0).await.map_or(0, |all| all.len());
        }
    }
    let known = match place {
        Place::Here | Place::Cluster => api.hub.clustered().map_or(1, |it| it.servers().0),
        Place::Elsewhere => DEFAULT_MAX,
    };
    let bounded = |servers: usize| servers.clamp(1, DEFAULT_MAX) as i64;
    bounded(named)..=bounded(named.max(known))
}

/// Scales the streams up, now and whenever the cluster has grown, until it has three servers.
pub(super) async fn follow_cluster(api: &Api) {
    let (clock, mut done) = (api.hub.env.clock(), 1);
    while done < DEFAULT_MAX {
        // Upstream's earlier releases can lose the messages of an interest stream that scales.
        let servers = api.hub.clustered().map(|it| it.servers()).filter(|(_, are_ours)| *are_ours);
        let replicas = servers.map_or(done, |(count, _)| count.clamp(done, DEFAULT_MAX));
        let outcome = if replicas > done { scale_up(api, replicas as i64).await } else { Ok(()) };
        match outcome {
            Ok(()) => done = replicas,
            Err(problem) if problem.is_temporary() => {}
            Err(problem) => {
                api.warn(format_args!(
                    "Unable to give the MQTT streams of account {:?} {replicas} replicas, so the loss \
                     of one server can stop MQTT; make room, or set mqtt.stream_replicas: {problem}",
                    api.account.name
                ));
                clock.sleep(PAUSES.1).await;
            }
        }
        clock.sleep(PAUSES.0).await;
    }
}

async fn scale_up(api: &Api, replicas: i64) -> Result<(), RequestError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Info {
        config: StreamConfig,
    }
    for (name, _) in STREAMS {
        let Info { config } = api.request(kind::STREAM_INFO, "STREAM.INFO", &[name], &()).await?;
        if config.num_replicas < replicas {
            let account = &api.account.name;
            api.info(format_args!("Scaling stream '{account} > {name}' to {replicas} replicas"));
            let config = StreamConfig { num_replicas: replicas, ..config };
            api.request::<Nothing>(kind::UPDATE_STREAM, "STREAM.UPDATE", &[name], &config).await?;
        }
    }
    Ok(())
}
