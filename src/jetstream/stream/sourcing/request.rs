//! The request for the push consumer of a mirror or source, and its response.

use crate::base::duration::GoDuration;
use crate::base::json;
use crate::base::sorted::SortedMap;
use crate::model::api::CreateConsumerRequest;
use crate::model::api::errors::ApiError;
use crate::model::{
    AckPolicy, ConsumerConfig, DeliverPolicy, SequencePair, StreamConfig, StreamSource, Time,
    short_hash,
};
use serde::Deserialize;
use std::collections::HashMap;

/// The consumer's heartbeat interval.
const HEARTBEAT: GoDuration = GoDuration(1_000_000_000);
/// The timeout for a silent consumer, and the consumer's inactivity threshold.
pub const SILENCE: GoDuration = GoDuration(10_000_000_000);
/// Upstream's value. It has no effect, since the consumer takes no acknowledgements.
const ACK_WAIT: GoDuration = GoDuration(22 * 3_600_000_000_000);
/// API prefix of this account.
const API: &str = "$JS.API";

/// The stream that requests the consumer.
#[derive(Clone, Debug)]
pub struct Requester<'a> {
    /// The stream that stores the messages.
    pub stream: &'a StreamConfig,
    /// Its account.
    pub account: &'a str,
    /// The domain of this server; empty if it has none.
    pub domain: &'a str,
}

/// Where to begin in the origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the first message.
    All,
    /// At this sequence.
    Seq(u64),
    /// At the first message stored at or after this time.
    Time(Time),
}

impl Start {
    /// The configured start position.
    pub fn configured(source: &StreamSource) -> Self {
        match (source.opt_start_seq, source.opt_start_time) {
            (0, None) => Self::All,
            (0, Some(time)) => Self::Time(time),
            (seq, _) => Self::Seq(seq),
        }
    }
}

/// The features that a request needs. Older servers support fewer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Features {
    /// A resumable consumer, on the stream with the known identity.
    Identity,
    /// A resumable consumer.
    Sourcing,
    /// A plain ephemeral consumer.
    Plain,
}

impl Features {
    /// The features of the first attempt.
    pub fn first(is_mirror: bool) -> Self {
        if is_mirror { Self::Sourcing } else { Self::Identity }
    }

    /// The fallback for an origin that is too old.
    pub fn lower(self) -> Option<Self> {
        match self {
            Self::Identity => Some(Self::Sourcing),
            Self::Sourcing => Some(Self::Plain),
            Self::Plain => None,
        }
    }

    /// The API level that these features require.
    pub fn api_level(self) -> Option<&'static [u8]> {
        match self {
            Self::Identity => Some(b"5"),
            Self::Sourcing => Some(b"4"),
            Self::Plain => None,
        }
    }
}

/// A request, ready to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRequest {
    /// The API subject.
    pub subject: String,
    /// Its payload.
    pub payload: Vec<u8>,
    /// The consumer's deliver subject.
    pub deliver_subject: String,
}

/// The fields of the API's response that matter here.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Answer {
    pub error: Option<ApiError>,
    pub config: Option<ConsumerConfig>,
    pub delivered: SequencePair,
    pub num_pending: u64,
}

impl Requester<'_> {
    /// The stable part of this stream's consumer names.
    fn id(&self) -> String {
        let mut id = format!("{} {}", self.stream.name, self.account);
        if !self.domain.is_empty() {
            id = format!("{id} {}", self.domain);
        }
        short_hash(&id)
    }

    /// The mirror or the sources, each with the name of its consumer.
    pub fn origins(&self) -> impl Iterator<Item = (&StreamSource, String)> {
        let mut readers = HashMap::<&str, usize>::new();
        for source in &self.stream.sources {
            *readers.entry(&source.name).or_default() += 1;
        }
        self.stream.mirror.iter().chain(&self.stream.sources).map(move |source| {
            let is_shared = readers.get(source.name.as_str()).is_some_and(|count| *count > 1);
            (source, self.consumer_name(source, is_shared))
        })
    }

    /// Sources that read the same stream get distinct names.
    fn consumer_name(&self, source: &StreamSource, is_shared: bool) -> String {
        if let Some(consumer) = &source.consumer {
            return consumer.name.clone();
        }
        if self.stream.mirror.is_some() {
            return format!("JS_MIRROR_{}", self.id());
        }
        let id = match is_shared {
            false => self.id(),
            true => format!("{} {}", self.id(), source.index_name()),
        };
        format!("JS_SRC_{}", short_hash(&id))
    }

    fn metadata(&self) -> SortedMap<String, String> {
        let kind = if self.stream.mirror.is_some() { "mirror" } else { "src" };
        [("stream", self.stream.name.as_str()), ("acc", self.account), ("domain", self.domain)]
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(key, value)| (format!("_nats.{kind}.{key}"), value.to_owned()))
            .collect()
    }

    /// Builds the request for a source's messages from `start` on. `name` is its consumer's, and
    /// `token` is unique to this attempt.
    pub fn request_consumer(
        &self,
        source: &StreamSource,
        name: &str,
        start: Start,
        features: Features,
        token: &str,
    ) -> ConsumerRequest {
        if let Some(consumer) = &source.consumer {
            let seq = match start {
                Start::Seq(seq) => format!("{{\"seq\":{seq}}}").into_bytes(),
                Start::All | Start::Time(_) => Vec::new(),
            };
            return ConsumerRequest {
                subject: reach(source, &format!("RESET.{}.{}", source.name, consumer.name)),
                payload: seq,
                deliver_subject: consumer.deliver_subject.clone(),
            };
        }
        let kind = if self.stream.mirror.is_some() { "M" } else { "S" };
        let external = source.external.as_ref().map_or("", |external| &external.deliver);
        let deliver_subject = match external {
            "" => format!("$JS.{kind}.{token}"),
            prefix => format!("{prefix}.{kind}.{token}").replace("..", "."),
        };
        let sourcing = features != Features::Plain;
        let mut config = ConsumerConfig {
            // Servers that know `sourcing` make the name unique themselves.
            name: if sourcing { name.to_owned() } else { format!("{name}_{token}") },
            deliver_subject: deliver_subject.clone(),
            ack_policy: AckPolicy::None,
            ack_wait: ACK_WAIT,
            max_deliver: 1,
            idle_heartbeat: HEARTBEAT,
            flow_control: true,
            direct: true,
            sourcing,
            inactive_threshold: SILENCE,
            metadata: self.metadata().into(),
            ..ConsumerConfig::default()
        };
        match start {
            Start::All => {}
            Start::Seq(seq) => {
                config.deliver_policy = DeliverPolicy::ByStartSequence;
                config.opt_start_seq = seq;
            }
            Start::Time(time) => {
                config.deliver_policy = DeliverPolicy::ByStartTime;
                config.opt_start_time = Some(time);
            }
        }
        let mut filters: Vec<String> =
            source.subject_transforms.iter().map(|transform| transform.src.clone()).collect();
        // A transform without a source takes every subject.
        filters.retain(|filter| !filter.is_empty());
        if !source.filter_subject.is_empty() {
            filters = vec![source.filter_subject.clone()];
        }
        let names = format!("CREATE.{}", source.name);
        let request = match filters.as_slice() {
            // The filter goes into the subject, so that permissions can restrict it.
            [filter] => {
                let request = format!("{names}.{}.{filter}", config.name);
                config.filter_subject.clone_from(filter);
                request
            }
            _ => {
                config.filter_subjects = filters;
                names
            }
        };
        let payload = json::compact(&CreateConsumerRequest::new(&source.name, config));
        ConsumerRequest { subject: reach(source, &request), payload, deliver_subject }
    }
}

/// The subject of a request to the consumer API of a source.
pub fn reach(source: &StreamSource, request: &str) -> String {
    let api = source.external.as_ref().map_or(API, |external| &external.api);
    format!("{api}.CONSUMER.{request}").replace("..", ".")
}

/// The tokens that `js_api_reply_v2` adds to reply subjects, so that permissions can tell sources
/// apart.
pub fn reply_tokens(source: &StreamSource, account: &str, consumer: &str) -> String {
    let domain = source.external.as_ref().and_then(|external| external.api.split('.').nth(1));
    let domain = domain.filter(|domain| !domain.is_empty()).unwrap_or("_");
    format!("{domain}.{}.{}.{consumer}", short_hash(account), source.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ExternalStream, SubjectTransformConfig};

    fn source(name: &str) -> StreamSource {
        StreamSource { name: name.to_owned(), ..StreamSource::default() }
    }

    fn request_consumer(
        stream: &StreamConfig,
        source: &StreamSource,
        start: Start,
    ) -> ConsumerRequest {
        let requester = Requester { stream, account: "$G", domain: "" };
        requester.request_consumer(
            source,
            &requester.consumer_name(source, false),
            start,
            Features::Identity,
            "X",
        )
    }

    #[test]
    fn one_filter_stands_in_the_subject() {
        let mut origin = source("O");
        origin.filter_subject = "a.*".to_owned();
        let stream = StreamConfig { mirror: Some(origin.clone()), ..StreamConfig::default() };
        let asked = request_consumer(&stream, &origin, Start::Seq(7));
        assert!(asked.subject.starts_with("$JS.API.CONSUMER.CREATE.O.JS_MIRROR_"));
        assert!(asked.subject.ends_with(".a.*"));
        assert_eq!(asked.deliver_subject, "$JS.M.X");
        let text = String::from_utf8(asked.payload).unwrap();
        assert!(
            text.contains("\"opt_start_seq\":7") && text.contains("\"filter_subject\":\"a.*\"")
        );
    }

    #[test]
    fn elsewhere_is_reached_by_its_prefixes() {
        let mut origin = source("O");
        let both = ["a", "b"]
            .map(|src| SubjectTransformConfig { src: src.to_owned(), dest: String::new() });
        origin.subject_transforms = both.to_vec();
        origin.external =
            Some(ExternalStream { api: "$JS.hub.API".to_owned(), deliver: "from.hub.".to_owned() });
        let stream = StreamConfig { sources: vec![origin.clone()], ..StreamConfig::default() };
        let asked = request_consumer(&stream, &origin, Start::All);
        assert_eq!(asked.subject, "$JS.hub.API.CONSUMER.CREATE.O");
        assert_eq!(asked.deliver_subject, "from.hub.S.X");
        assert!(String::from_utf8(asked.payload).unwrap().contains("[\"a\",\"b\"]"));
    }

    #[test]
    fn sources_that_read_one_stream_have_consumers_of_their_own() {
        let mut second = source("O");
        second.filter_subject = "b".to_owned();
        let sources = vec![source("O"), second.clone()];
        let stream = StreamConfig { sources, ..StreamConfig::default() };
        let requester = Requester { stream: &stream, account: "$G", domain: "" };
        let names: Vec<_> = requester.origins().map(|(_, name)| name).collect();
        assert_ne!(names[0], names[1]);
    }
}
