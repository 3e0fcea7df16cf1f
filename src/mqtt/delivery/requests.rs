//! Requests of MQTT 5 clients that NATS services may answer.
//!
//! A service knows neither response topics nor correlation data, so the server remembers both, and
//! gives the message a reply subject of its own. It never publishes an answer to the response
//! topic, where the client could aim it at an API.

use crate::base::Mono;
use crate::base::limits::{MQTT_REQUEST_BYTES_MAX, MQTT_REQUESTS_MAX};
use crate::mqtt::extras::Extras;
use std::collections::VecDeque;
use std::time::Duration;

/// How long a request can be answered.
const LIFE: Duration = Duration::from_secs(2 * 60);

/// A request that may get any number of answers.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) topic: Box<str>,
    pub(crate) correlation: Option<Box<[u8]>>,
    until: Mono,
}

impl Request {
    fn size(&self) -> usize {
        self.topic.len() + self.correlation.as_ref().map_or(0, |data| data.len())
    }
}

/// The latest requests of a connection.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    open: VecDeque<Request>,
    /// The number of the oldest one.
    first: u64,
    bytes: usize,
}

impl Requests {
    /// Numbers begin at `first`, so that a late answer meets no request of the next connection.
    pub(crate) fn starting_at(first: u64) -> Self {
        Self { first, ..Self::default() }
    }

    /// Remembers a message if it has a response topic, and returns its number.
    pub(crate) fn add(&mut self, extras: &Extras, now: Mono) -> Option<u64> {
        let topic = extras.response_topic()?.into();
        let correlation = extras.correlation_data().map(Into::into);
        let request = Request { topic, correlation, until: now.after(LIFE) };
        self.bytes += request.size();
        self.open.push_back(request);
        while let Some(oldest) = self.open.front()
            && (oldest.until <= now
                || self.open.len() > MQTT_REQUESTS_MAX
                || self.bytes > MQTT_REQUEST_BYTES_MAX)
        {
            self.bytes -= oldest.size();
            self.first += 1;
            self.open.pop_front();
        }
        Some(self.first + self.open.len() as u64 - 1)
    }

    pub(crate) fn get(&self, number: u64, now: Mono) -> Option<&Request> {
        let at = usize::try_from(number.checked_sub(self.first)?).ok()?;
        self.open.get(at).filter(|request| request.until > now)
    }
}
