//! What the monitoring port shows: the release, the health and this server's replicas.

use super::{Findings, Weight, clients};
use crate::base::Env;
use crate::base::json;
use crate::base::limits::COMPATIBLE_VERSION;
use crate::base::sorted::SortedSet;
use crate::base::text::parse_version;
use crate::conf;
use crate::config::options::Options;
use crate::jetstream::errors::ApiError;
use crate::jetstream::plan::bounds;
use crate::jetstream::plan::extensions::{ConsumerExtensions, Extensions, StreamExtensions};
use crate::model::{ConsumerConfig, DiscardPolicy, RetentionPolicy, StorageType, StreamConfig};
use crate::server::health::Question;
use crate::server::{store_dir, sync_time};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

/// `/jsz` has no pages within an account, and takes about 1 KiB for each consumer.
const DOCUMENT_MAX: usize = 1 << 30;
const PATIENCE: Duration = Duration::from_secs(60);
/// More connections and accounts than a server has, in place of the default page of 1,024.
const ALL: usize = 10_000_000;
/// A member that its leader has not heard for so many nanoseconds is away. It answers each second.
const SILENCE_MAX_NS: i64 = 10_000_000_000;
const ALL_HEALTHY: &str = "Replace a server only while all are healthy.";

/// The major and minor version.
type Release = (u64, u64);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Varz {
    server_name: String,
    version: String,
    port: i64,
    config_digest: String,
    max_payload: i64,
    metadata: ServerMetadata,
    jetstream: JetStreamVarz,
    /// How many other servers have a route to it.
    remotes: usize,
    leafnodes: usize,
    gateway: Named,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Named {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ServerMetadata {
    implementation: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct JetStreamVarz {
    config: Option<JetStreamConfig>,
    meta: Option<Group>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct JetStreamConfig {
    store_dir: PathBuf,
    sync_always: bool,
}

/// The meta group, or that of a stream.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Group {
    leader: String,
    cluster_size: usize,
    replicas: Vec<Peer>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Peer {
    name: String,
    offline: bool,
    /// Nanoseconds since it was heard. Only the leader hears all.
    active: i64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Jsz {
    account_details: Vec<Account>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Account {
    name: String,
    stream_detail: Vec<Stream>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stream {
    config: StreamConfig,
    cluster: Group,
    consumer_detail: Vec<Consumer>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Consumer {
    name: String,
    config: ConsumerConfig,
}

/// `options` are missing if the configuration was refused. Fails if the port does not answer.
pub(super) async fn examine(
    env: &Env,
    port: &Question,
    options: Option<&Options>,
    findings: &mut Findings,
) -> Result<(), String> {
    let varz: Varz = get(env, port, "varz").await?;
    let Some(release) = release_of(&varz.version) else {
        return Err("what answers is no monitoring port".to_owned());
    };
    if varz.metadata.implementation.starts_with("nats-server-rs") {
        *findings = Findings::default();
        findings.differs("the running server is nats-server-rs already", "Go on with the next.");
        return Ok(());
    }
    releases(&varz, release, findings);
    if let Some(options) = options {
        same_settings(env, &varz, options, findings);
        syncs(env, &varz, options, findings);
    }
    if let Err(problem) = port.about("healthz").answer(env, PATIENCE, DOCUMENT_MAX).await {
        findings.stop(format!("the server is not healthy: {problem}"), ALL_HEALTHY);
    }
    let connz = get(env, port, &format!("connz?auth=1&subs=detail&limit={ALL}")).await?;
    clients::examine(&connz, options, findings);
    if varz.jetstream.config.is_some() {
        let query = format!("jsz?accounts=1&streams=1&consumers=1&config=1&limit={ALL}");
        let jsz = get(env, port, &query).await?;
        peers(&jsz, &varz, findings);
        streams(&jsz, &varz, release, findings);
        configurations(&jsz, findings);
    }
    Ok(())
}

async fn get<T: DeserializeOwned>(env: &Env, port: &Question, endpoint: &str) -> Result<T, String> {
    let body = port.about(endpoint).answer(env, PATIENCE, DOCUMENT_MAX).await?;
    json::from_slice(body.as_bytes()).map_err(|e| format!("/{endpoint} cannot be read: {e}"))
}

fn release_of(version: &str) -> Option<Release> {
    parse_version(version).map(|(major, minor, _)| (major, minor))
}

fn releases(varz: &Varz, release: Release, findings: &mut Findings) {
    let version = &varz.version;
    if Some(release) > release_of(COMPATIBLE_VERSION) {
        findings.stop(
            format!("the server is {version}, and this one knows upstream's {COMPATIBLE_VERSION}"),
            "Wait for a release of this server that is tested with yours.",
        );
    } else if release < (2, 12) && varz.jetstream.config.is_some() {
        findings.stop(
            format!("the server is {version}, and has JetStream"),
            "Upgrade all servers to upstream's 2.12 or later first.",
        );
    } else if release < (2, 10) {
        findings.stop(
            format!("the server is {version}"),
            "Upgrade all servers to upstream's 2.10 or later first.",
        );
    } else if release < (2, 15) && varz.jetstream.meta.is_some() {
        findings.differs(
            format!("the server is {version}, which moves and scales streams in another way"),
            "Move, scale and restore no stream until all servers are replaced.",
        );
    }
}

/// The check of the configuration is only worth something if it is the one that the server runs on.
fn same_settings(env: &Env, varz: &Varz, options: &Options, findings: &mut Findings) {
    const ADVICE: &str = "Run the check in the server's folder, with the flags of its start.";
    let (loaded, given) = (&varz.config_digest, &options.config_digest);
    let store = store_dir::locate(env, &options.store_dir);
    if varz.jetstream.config.is_some() != options.jetstream.enabled {
        findings.stop("only one of the server and these flags has JetStream", ADVICE);
    } else if !loaded.is_empty() && given.is_empty() {
        findings.stop("the server has a configuration file, and these flags have none", ADVICE);
    } else if !loaded.is_empty() && loaded != given && !has_older_digest(env, varz, options) {
        findings.stop(
            "the server has loaded another configuration: the file has changed, or a variable differs",
            "Reload it, or undo the change. A secret in a variable ends at a blank, \";\" or \"#\" \
             there, but not here: take that end off.",
        );
    } else if options.port > 0 && options.port != varz.port {
        findings.stop(format!("the server's port is {}, not {}", varz.port, options.port), ADVICE);
    } else if let Some(JetStreamConfig { store_dir: used, .. }) = &varz.jetstream.config
        && (!used.ends_with(known_end(&store)) || env.fs().metadata(&store).is_err())
    {
        let used = used.display();
        findings
            .stop(format!("the server's store is {used}; these flags do not lead there"), ADVICE);
    }
}

/// Whether the server is of a release that left variables out of its digest, and has loaded this file.
fn has_older_digest(env: &Env, varz: &Varz, options: &Options) -> bool {
    parse_version(&varz.version) < Some((2, 12, 6))
        && conf::read_file(env, Path::new(&options.config_file)).is_ok_and(|(map, _)| {
            conf::digest::digest_without_variables(&map) == varz.config_digest
        })
}

/// How a path ends once upstream has cleaned it, whatever folder it is relative to.
fn known_end(path: &Path) -> PathBuf {
    let mut end = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => _ = end.pop(),
            part => end.push(part),
        }
    }
    end
}

/// What this server's syncs cost, if the running one has none.
fn syncs(env: &Env, varz: &Varz, options: &Options, findings: &mut Findings) {
    let is_lazy = varz.jetstream.config.as_ref().is_some_and(|it| !it.sync_always);
    if !is_lazy || !options.jetstream.sync_always {
        return;
    }
    let price = match sync_time::measure(env, &store_dir::locate(env, &options.store_dir)) {
        Ok(time) => sync_time::price(time),
        Err(e) => format!("could not be timed: {e}"),
    };
    findings.differs(
        format!("messages are synced before they are acknowledged. A sync of this store {price}"),
        sync_time::WAYS_OUT,
    );
    if varz.jetstream.meta.is_some() {
        findings.differs(
            "a group promises only what its members of upstream's sync, so a power cut can still take its messages",
            "Replace all servers, or give upstream's sync_interval: always meanwhile.",
        );
    }
}

/// Without this server, the others must still have a majority.
fn peers(jsz: &Jsz, varz: &Varz, findings: &mut Findings) {
    let Some(meta) = &varz.jetstream.meta else { return };
    let mut away = SortedSet::new();
    for group in all_streams(jsz).map(|(_, it)| &it.cluster).chain([meta]) {
        let leads = group.leader == varz.server_name;
        let is_away = |it: &&Peer| it.offline || leads && it.active > SILENCE_MAX_NS;
        away.extend(group.replicas.iter().filter(is_away).map(|it| it.name.clone()));
    }
    // Only the meta leader lists the members. Behind gateways and leaf nodes they have no route.
    let (reached, size) = (1 + varz.remotes, meta.cluster_size);
    if away.is_empty() && reached < size && varz.gateway.name.is_empty() && varz.leafnodes == 0 {
        away.insert(format!("{} of {size}", size - reached));
    }
    findings.about(Weight::Stop, "other servers are away", &Vec::from_iter(away), ALL_HEALTHY);
}

fn all_streams(jsz: &Jsz) -> impl Iterator<Item = (String, &Stream)> {
    jsz.account_details.iter().flat_map(|account| {
        let named = move |it: &Stream| format!("{} > {}", account.name, it.config.name);
        account.stream_detail.iter().map(move |stream| (named(stream), stream))
    })
}

fn streams(jsz: &Jsz, varz: &Varz, release: Release, findings: &mut Findings) {
    let those = |is_meant: &dyn Fn(&StreamConfig) -> bool| {
        Vec::from_iter(all_streams(jsz).filter(|(_, it)| is_meant(&it.config)).map(|it| it.0))
    };
    findings.about(
        Weight::Differs,
        "streams in memory with one replica lose their messages, as at any restart",
        &those(&|it| it.storage == StorageType::Memory && it.num_replicas <= 1),
        "Drain them first, or give them three replicas.",
    );
    let largest = |it: &StreamConfig| match i64::from(it.max_msg_size) {
        size if size > 0 => size.min(varz.max_payload),
        _ => varz.max_payload,
    };
    findings.about(
        Weight::Differs,
        "a message larger than max_bytes is refused, where it emptied the stream",
        &those(&|it| it.discard == DiscardPolicy::Old && (1..largest(it)).contains(&it.max_bytes)),
        "Raise max_bytes if publishers send such messages.",
    );
    if varz.jetstream.meta.is_none() {
        return;
    }
    findings.about(
        Weight::Differs,
        "streams with fewer than three replicas are away while this server is",
        &those(&|it| it.num_replicas < 3),
        "Have their publishers retry, or give them three replicas.",
    );
    findings.about(
        Weight::Differs,
        "replicas of interest streams can come to differ in a mixed cluster",
        // Only the server changes the consumers of MQTT's streams.
        &those(&|it| {
            it.retention == RetentionPolicy::Interest
                && it.num_replicas > 1
                && !it.name.starts_with("$MQTT_")
        }),
        "Create, change and delete their consumers only while all replicas are current.",
    );
    if release < (2, 14) {
        findings.about(
            Weight::Stop,
            "upstream's 2.12 can crash once this server copies a work queue or an interest stream, as these may",
            &Vec::from_iter(jsz.account_details.iter().flat_map(copies_of_queues)),
            "Upgrade all servers to upstream's 2.14 first.",
        );
    }
}

/// The mirrors and sources of an account, but for those whose origin is here and has the retention `limits`.
fn copies_of_queues(account: &Account) -> Vec<String> {
    let configs = || account.stream_detail.iter().map(|it| &it.config);
    let harmless = configs().filter(|it| it.retention == RetentionPolicy::Limits);
    let harmless = SortedSet::from_iter(harmless.map(|it| &it.name));
    let mut found = Vec::new();
    for config in configs() {
        let origins = config.mirror.iter().chain(&config.sources);
        let risky = origins.filter(|it| it.external.is_some() || !harmless.contains(&it.name));
        found.extend(
            risky.map(|it| format!("{} > {} (from {})", account.name, config.name, it.name)),
        );
    }
    found
}

/// Puts the stored configurations through the checks that upstream does not have.
fn configurations(jsz: &Jsz, findings: &mut Findings) {
    let (mut too_large, mut extended) = (Vec::new(), Vec::new());
    let mut note = |name: String, bounds: Result<(), ApiError>, has_keys: bool| match bounds {
        Err(e) => too_large.push(format!("{name} ({})", e.description)),
        Ok(()) if has_keys => extended.push(name),
        Ok(()) => {}
    };
    for (name, Stream { config, consumer_detail, .. }) in all_streams(jsz) {
        for Consumer { name: consumer, config } in consumer_detail {
            let has_keys = ConsumerExtensions::status(config).is_some();
            note(format!("{name} > {consumer}"), bounds::check_consumer(config), has_keys);
        }
        note(name, bounds::check_stream(config), StreamExtensions::status(config).is_some());
    }
    findings.about(
        Weight::Stop,
        "configurations exceed this server's limits",
        &too_large,
        "Make them smaller first.",
    );
    findings.about(
        Weight::Differs,
        "metadata keys that begin with \"ext.\" turn on extensions, and new unknown ones are refused",
        &extended,
        "Rename the keys that mean something else.",
    );
}
