//! Judges the requests that change or copy a stream. A stream must not take, copy or send for its manager
//! what that user could not itself.

use super::filters::{bucket_of, check_valid, lacks, or_all};
use super::{Decision, Holder, Judged, Refused, decode, require, shown};
use crate::auth::grants::covers;
use crate::base::json::Decoder;
use crate::conn::guards::republished;
use crate::model::api::{PurgeRequest, RequestFlags, SnapshotRequest};
use crate::model::{RetentionPolicy, StreamConfig, StreamSource};
use serde::Serialize;

#[derive(Serialize)]
struct Configuration {
    #[serde(flatten)]
    config: StreamConfig,
    #[serde(flatten)]
    flags: RequestFlags,
}

impl Holder<'_> {
    /// `STREAM.CREATE.<stream>` and `STREAM.UPDATE.<stream>`. The subjects and origins that the stream
    /// has may stay: its manager reads their messages anyway. The caller checks that for an update.
    pub(super) fn configure(self, stream: &str, body: &[u8]) -> Judged {
        require(self.grants.manages(stream), &["manage", stream])?;
        let config: StreamConfig = decode(body, &["pedantic"])?;
        if config.name != stream {
            return Err(Refused::because("the subject and the body name different streams"));
        }
        let present = self.config_of(stream).unwrap_or_default();
        // Without subjects and origins, a stream takes its own name.
        let is_bare = config.subjects.is_empty() && origins(&config).next().is_none();
        for taken in config.subjects.iter().chain(is_bare.then_some(&config.name)) {
            crate::base::long_step::count(present.subjects.len() / 8);
            if !present.subjects.contains(taken) {
                self.check_taken(stream, taken)?;
            }
        }
        for origin in origins(&config) {
            crate::base::long_step::count(present.sources.len() / 8);
            if present.mirror.as_ref() != Some(origin) && !present.sources.contains(origin) {
                self.check_origin(origin)?;
            }
        }
        self.check_mirror(&present).and_then(|()| self.check_mirror(&config))?;
        if let Some(republish) = &config.republish {
            let targets = republished(&config);
            let is_open = |to: &Vec<u8>| {
                self.user.can_publish_all(to) && !self.user.denies_publish_as_copy(to)
            };
            if targets.is_empty() || !targets.iter().all(is_open) {
                let dest = shown(&republish.dest);
                return Err(Refused(format!("the user may not publish to all of {dest}")));
            }
        }
        let flags = Decoder::default().decode(body).unwrap_or_default();
        let RequestFlags { pedantic: _ } = flags;
        Ok(Decision::send(&Configuration { config, flags }))
    }

    /// A mirror may answer the direct gets of its origin, so to change it is to change the origin.
    fn check_mirror(self, config: &StreamConfig) -> Result<(), Refused> {
        let Some(origin) = &config.mirror else { return Ok(()) };
        self.manage(&origin.name).map_err(|Refused(why)| {
            Refused(format!("a mirror answers for its origin, unlike a source, so {why}"))
        })
    }

    /// Refuses to remove messages from a mirror whose origin the user does not manage.
    pub(super) fn check_removal(self, stream: &str) -> Result<(), Refused> {
        self.config_of(stream).map_or(Ok(()), |config| self.check_mirror(&config))
    }

    fn check_taken(self, stream: &str, taken: &str) -> Result<(), Refused> {
        check_valid(taken)?;
        let is_of_bucket = bucket_of(stream)
            .is_some_and(|((_, prefix), bucket)| covers(&format!("{prefix}{bucket}.>"), taken));
        if !is_of_bucket && !self.user.can_subscribe(taken.as_bytes(), None) {
            Err(Refused(format!("the user may not subscribe to {}", shown(taken))))
        } else if self.user.hides_some_of(taken.as_bytes()) {
            Err(Refused(format!("the user is denied subscribing to a part of {}", shown(taken))))
        } else {
            Ok(())
        }
    }

    fn check_origin(self, origin: &StreamSource) -> Result<(), Refused> {
        if origin.external.is_some() {
            return Err(Refused::because("grants do not cover an external stream"));
        }
        let name = &origin.name;
        let config = self.config_of(name);
        // An origin that is yet to be created may have any subject.
        let reader = self.knowing(self.assets.filter(|_| config.is_some()));
        if origin.subject_transforms.is_empty() || !origin.filter_subject.is_empty() {
            reader.check_read(name, or_all(&origin.filter_subject))?;
        }
        for transform in &origin.subject_transforms {
            reader.check_read(name, or_all(&transform.src))?;
        }
        if let Some(consumer) = &origin.consumer {
            // The stream takes all that arrives there, whatever its filters are.
            reader.check_read(name, ">")?;
            self.check_taken("", &consumer.deliver_subject)?;
        }
        // Copying acknowledges messages, which removes them from other kinds of streams.
        let keeps_all = config.is_some_and(|config| config.retention == RetentionPolicy::Limits);
        if keeps_all && origin.consumer.is_none() { Ok(()) } else { self.manage(name) }
    }

    /// `STREAM.PURGE.<stream>`.
    pub(super) fn purge(self, stream: &str, body: &[u8]) -> Judged {
        let request = decode(body, &[])?;
        let PurgeRequest { filter, seq: _, keep: _ } = &request;
        let filter = or_all(filter);
        check_valid(filter)?;
        let is_writer = self.grants.writes(stream, filter);
        if is_writer && !self.user.denies_some_of(filter.as_bytes()) {
            // The user could delete each of these keys.
        } else if self.grants.manages(stream) {
            self.manage(stream)?;
        } else if is_writer {
            let filter = shown(filter);
            return Err(Refused(format!("the user is denied publishing to a part of {filter}")));
        } else {
            return Err(lacks("write", stream, filter));
        }
        self.check_removal(stream)?;
        Ok(Decision::send(&request))
    }

    /// `STREAM.SNAPSHOT.<stream>`.
    pub(super) fn snapshot(self, stream: &str, body: &[u8]) -> Judged {
        self.manage(stream)?;
        let request = decode(body, &[])?;
        let SnapshotRequest {
            deliver_subject,
            no_consumers: _,
            chunk_size: _,
            window_size: _,
            jsck: _,
        } = &request;
        self.check_target(deliver_subject)?;
        Ok(Decision::send(&request))
    }

    /// A replay reads and deletes letters in their stream, and publishes their messages in `stream`.
    pub(super) fn check_replay(self, stream: &str, name: &str) -> Result<(), Refused> {
        self.manage(stream)?;
        let letters = format!("$DLQ.{stream}.{name}.>");
        let configs = self.assets.and_then(|assets| {
            assets.stream_config(stream).zip(assets.stream_at(letters.as_bytes()))
        });
        let Some((target, store)) = configs else {
            let letters = shown(&letters);
            return Err(Refused(format!("the stream, or one for all of {letters}, is not known")));
        };
        self.manage(&store.name)?;
        match target.subjects.iter().find(|to| !self.user.can_publish_all(to.as_bytes())) {
            Some(to) => Err(Refused(format!("a replay needs publishing to {}", shown(to)))),
            None => Ok(()),
        }
    }
}

fn origins(config: &StreamConfig) -> impl Iterator<Item = &StreamSource> {
    config.mirror.iter().chain(&config.sources)
}
