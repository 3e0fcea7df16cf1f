//! Reads JetStream's accounts, streams and consumers for one scrape. Each lock is held for one
//! stream or consumer, and none while the text is written.

use super::text::{Labels, Rows};
use crate::base::sorted::SortedMap;
use crate::jetstream::consumer::{Consumer, Figures, StreamExt};
use crate::jetstream::stream::sourcing::SourceInfo;
use crate::jetstream::stream::{Stream, StreamExtInfo};
use crate::jetstream::{JetStream, JsAccount};
use crate::model::{StreamConfig, StreamState};
use std::sync::Arc;

/// What JetStream has on this server.
pub struct Assets {
    pub jetstream: Arc<JetStream>,
    pub accounts: Vec<AccountFigures>,
}

pub struct AccountFigures {
    pub account: Arc<JsAccount>,
    pub streams: Vec<StreamFigures>,
}

pub struct StreamFigures {
    pub stream: Arc<Stream>,
    pub config: Arc<StreamConfig>,
    /// Its `consumer_count` counts the consumers on this server.
    pub state: StreamState,
    pub leads: bool,
    pub origins: Vec<SourceInfo>,
    pub ext: Option<StreamExtInfo>,
    /// Empty unless they were asked for.
    pub consumers: Vec<(Arc<Consumer>, Figures)>,
}

/// The state of the origins that share their labels.
#[derive(Clone, Copy)]
pub struct Origins {
    /// The sum of their lags.
    pub lag: u64,
    /// The longest time since one was heard, in nanoseconds; -1 if one has no contact.
    pub active_ns: i64,
}

impl Assets {
    pub fn read(jetstream: Arc<JetStream>, consumers: bool) -> Self {
        let read = |account: Arc<JsAccount>| {
            let streams = account.streams().into_iter();
            let streams = streams.map(|stream| StreamFigures::read(stream, consumers)).collect();
            AccountFigures { account, streams }
        };
        Self { accounts: jetstream.accounts().into_iter().map(read).collect(), jetstream }
    }

    /// All streams, each with the name of its account.
    pub fn streams(&self) -> impl Iterator<Item = (&str, &StreamFigures)> {
        self.accounts.iter().flat_map(|of| of.streams.iter().map(|stream| (of.name(), stream)))
    }
}

impl AccountFigures {
    pub fn name(&self) -> &str {
        &self.account.account.name
    }
}

impl StreamFigures {
    fn read(stream: Arc<Stream>, with_consumers: bool) -> Self {
        let mut consumers = stream.client_consumers();
        let state = StreamState { consumer_count: consumers.len() as u64, ..stream.recent_state() };
        if !with_consumers {
            consumers.clear();
        }
        let read = |consumer: Arc<Consumer>| {
            let figures = consumer.figures(&state);
            (consumer, figures)
        };
        let consumers = consumers.into_iter().map(read).collect();
        let (config, leads, origins) = (stream.config(), stream.leads(), stream.origins());
        Self { ext: stream.ext_info(), stream, config, state, leads, origins, consumers }
    }

    /// A row for the mirror's origin or each source. A stream may have one source several times,
    /// with different filters; those with the same labels become one row.
    pub fn origin_rows(&self, labels: impl Fn(&SourceInfo) -> Labels) -> Rows<Origins> {
        let mut rows = SortedMap::new();
        for origin in &self.origins {
            let row = rows.entry(labels(origin)).or_insert(Origins { lag: 0, active_ns: 0 });
            row.lag = row.lag.saturating_add(origin.lag);
            let is_lost = row.active_ns < 0 || origin.active < 0;
            row.active_ns = if is_lost { -1 } else { row.active_ns.max(origin.active) };
        }
        rows.into_iter().collect()
    }
}
