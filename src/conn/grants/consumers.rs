//! Judges the creation of consumers: those that a grant names, and the temporary ones of readers.

use super::filters::or_all;
use super::{API, Decision, Holder, Judged, Refused, Rewritten, decode, is_name, shown};
use crate::base::json;
use crate::base::limits::MAX_CONFIG_SUBJECT;
use crate::conn::guards::is_reserved;
use crate::model::api::CreateConsumerRequest;
use crate::model::{AckPolicy, ConsumerAction, ConsumerConfig};
use crate::wire::subject;

/// The key of the metadata that marks a temporary consumer as its user's.
const CREATED_BY: &str = "created_by";
/// The extensions that an owner may use. Dead letters hold only what the consumer's filters allow.
const EXTENSIONS: [&str; 2] = ["ext.dead_letter", "ext.max_ack_pending_per_subject"];
/// The longest inactive threshold of a temporary consumer, in nanoseconds.
const INACTIVE_MAX: i64 = 3600 * 1_000_000_000;

/// A consumer's filters; at least one.
fn filters(config: &ConsumerConfig) -> Vec<&str> {
    let mut all: Vec<&str> = config.filter_subjects.iter().map(String::as_str).collect();
    if all.is_empty() || !config.filter_subject.is_empty() {
        all.push(or_all(&config.filter_subject));
    }
    all
}

/// What makes a consumer more than a temporary one. With acks it could empty a work queue.
fn lasting_part(config: &ConsumerConfig) -> Option<&'static str> {
    let parts = [
        (!config.durable_name.is_empty(), "a durable name"),
        (config.ack_policy != AckPolicy::None, "acks"),
        (config.metadata.iter().any(|(key, _)| key.starts_with("ext.")), "ext. keys"),
        (config.inactive_threshold.0 > INACTIVE_MAX, "an inactive threshold above an hour"),
        (config.pause_until.is_some_and(|until| !until.is_zero()), "a pause"),
    ];
    parts.into_iter().find_map(|(has, part)| has.then_some(part))
}

impl Holder<'_> {
    /// Whether a reader may use this consumer of `stream`.
    pub(super) fn is_own(self, stream: &str, config: &ConsumerConfig, creator: &str) -> bool {
        config.durable_name.is_empty()
            && config.metadata.get(CREATED_BY).is_some_and(|by| by == creator)
            && config.ack_policy == AckPolicy::None
            && self.check_filters(stream, config).is_ok()
    }

    fn check_filters(self, stream: &str, config: &ConsumerConfig) -> Result<(), Refused> {
        filters(config).into_iter().try_for_each(|filter| self.check_read(stream, filter))
    }

    /// `CONSUMER.CREATE` and `CONSUMER.DURABLE.CREATE`. `named` and `filter` are from the subject.
    pub(super) fn create(
        self,
        stream: &str,
        named: &str,
        filter: Option<&str>,
        body: &[u8],
        creator: &str,
    ) -> Judged {
        let mut request = decode(body, &[])?;
        let CreateConsumerRequest { stream_name, config, action, pedantic: _ } = &mut request;
        let names = [named, &config.name, &config.durable_name];
        let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or_default().to_owned();
        if names.iter().any(|other| !other.is_empty() && *other != name)
            || stream_name != stream
            || filter.is_some_and(|filter| filter != config.filter_subject)
        {
            return Err(Refused::because(
                "the subject and the body differ in a name or the filter",
            ));
        }
        if !is_name(stream) || !name.is_empty() && !is_name(&name) {
            return Err(Refused::because("the name of the stream or the consumer is not valid"));
        }
        if config.direct || config.sourcing {
            return Err(Refused::because("direct and sourcing are for the consumers of servers"));
        }
        if !config.deliver_subject.is_empty() {
            self.check_target(&config.deliver_subject)?;
        }
        let mut subject = None;
        let is_owned = self.grants.owns(stream, &name);
        match (is_owned.then(|| self.check_filters(stream, config)), lasting_part(config)) {
            (Some(Ok(())), _) => check_extensions(config)?,
            (Some(Err(too_wide)), Some(_)) => return Err(too_wide),
            (None, Some(part)) => {
                let grant =
                    Refused::needs(&["own", stream, if name.is_empty() { "*" } else { &name }]);
                return Err(Refused(format!("{} for a consumer with {part}", grant.0)));
            }
            (_, None) => {
                if self.check_filters(stream, config).is_err() {
                    self.narrow_filters(stream, config)?;
                    subject = filter.map(|_| format!("{API}CONSUMER.CREATE.{stream}.{name}"));
                }
                // An update could replace the consumer of another user.
                *action = ConsumerAction::Create;
            }
        }
        if config.durable_name.is_empty() {
            config.name = name;
            config.metadata.insert(CREATED_BY.to_owned(), creator.to_owned());
        }
        Ok(Decision::Send(Rewritten { subject, body: json::compact(&request) }))
    }

    fn narrow_filters(self, stream: &str, config: &mut ConsumerConfig) -> Result<(), Refused> {
        let parts = self.narrow(stream, &filters(config))?;
        (config.filter_subject, config.filter_subjects) = match <[String; 1]>::try_from(parts) {
            Ok([one]) => (one, Vec::new()),
            Err(several) => (String::new(), several),
        };
        Ok(())
    }

    /// Refuses to have deliveries or a backup sent to `to`, unless that is an inbox of the user, or the
    /// user could publish there itself.
    pub(super) fn check_target(self, to: &str) -> Result<(), Refused> {
        let bytes = to.as_bytes();
        let is_inbox = self.user.has_inbox(bytes)
            || (to.starts_with('_') || subject::is_named_inbox(bytes))
                && self.user.can_receive(bytes);
        let is_usable = to.len() <= MAX_CONFIG_SUBJECT
            && subject::is_valid_publish_subject(bytes)
            && !is_reserved(bytes);
        match is_usable && (is_inbox || self.user.lets_client_publish(bytes)) {
            true => Ok(()),
            false => Err(Refused(format!(
                "the deliver subject {} is no inbox of the user, and it may not publish there: use an \
                 inbox prefix that begins with _ or has the word inbox, and let the user subscribe there",
                shown(to)
            ))),
        }
    }
}

/// Refuses an extension that grants have no decision about.
fn check_extensions(config: &ConsumerConfig) -> Result<(), Refused> {
    let mut keys = config.metadata.iter().map(|(key, _)| key.as_str());
    match keys.find(|key| key.starts_with("ext.") && !EXTENSIONS.contains(key)) {
        Some(key) => Err(Refused(format!("grants do not know the key {}", shown(key)))),
        None => Ok(()),
    }
}
