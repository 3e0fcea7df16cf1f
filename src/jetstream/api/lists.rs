//! Requests that list streams and consumers, page by page.

use super::Call;
use crate::base::json;
use crate::base::limits::{LIST_BYTES_MAX, MAX_DELETED_DETAILS};
use crate::jetstream::common::response::Answer;
use crate::jetstream::consumer::{Consumer, ConsumerInfo, StreamExt};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::group::info::{Alternate, ClusterInfo};
use crate::jetstream::plan::bounds;
use crate::jetstream::stream::StreamInfo;
use crate::model::StreamConfig;
use crate::store::stream::Filter;
use crate::store::subject_counts::SubjectCounts;
use crate::wire::subject;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The page size of name lists.
const NAMES: usize = 1024;
/// The page size of info lists.
const DESCRIPTIONS: usize = 256;
/// The page size of a stream's subject details.
const SUBJECTS: usize = 100_000;

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiStreamNamesRequest")]
struct StreamNamesRequest {
    offset: i64,
    subject: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiConsumersRequest")]
struct ConsumersRequest {
    offset: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiStreamInfoRequest")]
struct StreamInfoRequest {
    offset: i64,
    deleted_details: bool,
    subjects_filter: String,
}

/// The paging fields of a response.
#[derive(Default, Serialize)]
pub(super) struct Page {
    total: usize,
    offset: usize,
    limit: usize,
}

impl Page {
    /// The paging fields and the items of the page that starts at `offset`.
    fn of<T>(mut all: Vec<T>, offset: i64, limit: usize) -> (Self, Vec<T>) {
        let total = all.len();
        let offset = usize::try_from(offset).unwrap_or(0).min(total);
        all.drain(..offset);
        all.truncate(limit);
        (Self { total, offset, limit }, all)
    }

    /// Ends the page early if its items are large. Clients go on after the
    /// items that they got, or after `limit`.
    pub(super) fn shorten<T>(&mut self, items: &mut Vec<T>, len: impl Fn(&T) -> usize) {
        let mut bytes = 0;
        let is_beyond = |item| {
            bytes += len(item);
            bytes > LIST_BYTES_MAX
        };
        let fitting = items.iter().position(is_beyond).unwrap_or(items.len()).max(1);
        if fitting < items.len() {
            self.limit = fitting;
            items.truncate(fitting);
        }
    }
}

#[derive(Serialize)]
struct StreamNames {
    #[serde(flatten)]
    page: Page,
    /// `null` if there are none, as upstream has it.
    streams: Option<Vec<String>>,
}

#[derive(Serialize)]
struct StreamList<T> {
    #[serde(flatten)]
    page: Page,
    streams: Vec<T>,
    #[serde(flatten)]
    missing: Missing,
}

#[derive(Serialize)]
struct ConsumerNames {
    #[serde(flatten)]
    page: Page,
    consumers: Vec<String>,
}

#[derive(Serialize)]
struct ConsumerList<T> {
    #[serde(flatten)]
    page: Page,
    consumers: Vec<T>,
    #[serde(flatten)]
    missing: Missing,
}

/// The entries of a list that are offline, or for which no server answered.
#[derive(Default, Serialize)]
pub(super) struct Missing {
    #[serde(rename = "missing", skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    #[serde(rename = "offline", skip_serializing_if = "BTreeMap::is_empty")]
    reasons: BTreeMap<String, String>,
}

impl Missing {
    pub fn add(&mut self, name: &str, reason: String) {
        self.names.push(name.to_owned());
        self.reasons.insert(name.to_owned(), reason);
    }
}

/// All streams of an account, by name.
fn streams(call: &Call<'_>) -> Vec<Arc<StreamConfig>> {
    let running = call.account.streams().into_iter().map(|stream| stream.config());
    let offline = call.account.offline().into_iter().map(|offline| offline.config);
    let mut streams: Vec<_> = running.chain(offline).collect();
    streams.sort_by(|a, b| a.name.cmp(&b.name));
    streams
}

/// A page of the streams whose subjects overlap the request's filter.
fn page_of_streams(
    call: &Call<'_>,
    mut streams: Vec<Arc<StreamConfig>>,
    limit: usize,
) -> Result<(Page, Vec<Arc<StreamConfig>>), ApiError> {
    let request: StreamNamesRequest = call.optional_body()?;
    bounds::check_filters([&request.subject])?;
    let filter = request.subject.as_bytes();
    if !filter.is_empty() {
        let collides = |own: &String| subject::collide(own.as_bytes(), filter);
        streams.retain(|stream| stream.subjects.iter().any(collides));
    }
    Ok(Page::of(streams, request.offset, limit))
}

/// The answer with the names of these streams.
pub(super) fn name_streams(call: &Call<'_>, streams: Vec<Arc<StreamConfig>>) -> Answer {
    let (page, streams) = page_of_streams(call, streams, NAMES)?;
    let names: Vec<_> = streams.iter().map(|stream| stream.name.clone()).collect();
    let streams = (!names.is_empty()).then_some(names);
    Ok(json::compact(&StreamNames { page, streams }))
}

/// The page of these streams that a `STREAM.LIST` request asks for.
///
/// # Errors
/// If the request is malformed.
pub(super) fn streams_to_list(
    call: &Call<'_>,
    streams: Vec<Arc<StreamConfig>>,
) -> Result<(Page, Vec<Arc<StreamConfig>>), ApiError> {
    let (mut page, mut streams) = page_of_streams(call, streams, DESCRIPTIONS)?;
    page.shorten(&mut streams, |config| json::compact(&**config).len());
    Ok((page, streams))
}

/// The answer with the infos of a page of streams.
pub(super) fn list_streams<T: Serialize>(page: Page, streams: Vec<T>, missing: Missing) -> Answer {
    Ok(json::compact(&StreamList { page, streams, missing }))
}

/// `STREAM.NAMES`.
pub(super) fn stream_names(call: &Call<'_>) -> Answer {
    name_streams(call, streams(call))
}

/// `STREAM.LIST`.
pub(super) fn stream_list(call: &Call<'_>) -> Answer {
    let (page, listed) = streams_to_list(call, streams(call))?;
    let (mut streams, mut missing) = (Vec::new(), Missing::default());
    for config in listed {
        if let Some(offline) = call.account.offline_stream(&config.name) {
            missing.add(&config.name, offline.reason);
        } else if let Ok(stream) = call.account.stream(&config.name) {
            streams.push(stream.listed_info());
        }
    }
    list_streams(page, streams, missing)
}

/// A stream info response, with the requested page of subjects.
#[derive(Serialize)]
struct StreamDetails {
    #[serde(flatten)]
    page: Page,
    #[serde(flatten)]
    info: StreamInfo,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    alternates: Vec<Alternate>,
}

/// `STREAM.INFO.<stream>`.
pub(super) fn stream_info(call: &Call<'_>) -> Answer {
    let request: StreamInfoRequest = call.optional_body()?;
    let stream = call.account.stream(&call.name(2))?;
    bounds::check_filters([&request.subjects_filter])?;
    let mut info = stream.info();
    if request.deleted_details {
        let state = stream.lock();
        // A gap takes no room in the store, however long it is.
        if state.store.get().fast_state().num_deleted > MAX_DELETED_DETAILS {
            return Err(errors::stream_general_error(format_args!(
                "deleted details would exceed the maximum of {MAX_DELETED_DETAILS} sequences"
            )));
        }
        info.state.deleted = state.store.get().state().deleted;
    }
    let mut page = Page::default();
    if !request.subjects_filter.is_empty() {
        let filter = Filter::of(request.subjects_filter.as_bytes());
        let totals = SubjectCounts::of(stream.lock().store.get(), filter);
        if !totals.is_empty() {
            let offset = usize::try_from(request.offset).unwrap_or(0);
            page = Page { total: totals.len(), offset, limit: SUBJECTS };
            let mut subjects = Vec::from_iter(totals.page(offset, SUBJECTS));
            page.shorten(&mut subjects, |(subject, _)| json::compact(subject).len());
            info.state.subjects = BTreeMap::from_iter(subjects);
        }
    }
    if info.cluster.is_none() {
        let leader = call.account.ctx.identity.name.clone();
        info.cluster = Some(ClusterInfo { leader, ..ClusterInfo::default() });
    }
    let alternates =
        call.account.node().map(|node| node.alternates(&call.requester(), &stream.name));
    Ok(json::compact(&StreamDetails { page, info, alternates: alternates.unwrap_or_default() }))
}

/// Why each consumer of a stream cannot run here, by name.
type OfflineConsumers = BTreeMap<String, String>;

/// The requested stream's consumers: the running ones, or else the offline ones.
fn consumers(call: &Call<'_>) -> Result<(Vec<Arc<Consumer>>, OfflineConsumers), ApiError> {
    let name = call.name(2);
    match call.account.offline_stream(&name) {
        Some(offline) => Ok((Vec::new(), offline.consumers)),
        None => Ok((call.account.stream(&name)?.client_consumers(), BTreeMap::new())),
    }
}

/// The answer with these names of consumers.
pub(super) fn name_consumers(call: &Call<'_>, names: Vec<String>) -> Answer {
    let request: ConsumersRequest = call.optional_body()?;
    let (page, consumers) = Page::of(names, request.offset, NAMES);
    Ok(json::compact(&ConsumerNames { page, consumers }))
}

/// The page of these consumers that a `CONSUMER.LIST` request asks for.
///
/// # Errors
/// If the request is malformed.
pub(super) fn consumers_to_list<C>(
    call: &Call<'_>,
    consumers: Vec<C>,
) -> Result<(Page, Vec<C>), ApiError> {
    let request: ConsumersRequest = call.optional_body()?;
    Ok(Page::of(consumers, request.offset, DESCRIPTIONS))
}

/// The answer with the infos of a page of consumers.
pub(super) fn list_consumers<T: Serialize>(
    page: Page,
    consumers: Vec<T>,
    missing: Missing,
) -> Answer {
    Ok(json::compact(&ConsumerList { page, consumers, missing }))
}

/// `CONSUMER.NAMES.<stream>`.
pub(super) fn consumer_names(call: &Call<'_>) -> Answer {
    call.optional_body::<ConsumersRequest>()?;
    let (running, offline) = consumers(call)?;
    let names = running.iter().map(|consumer| consumer.name.clone()).chain(offline.into_keys());
    name_consumers(call, names.collect())
}

/// `CONSUMER.LIST.<stream>`.
pub(super) fn consumer_list(call: &Call<'_>) -> Answer {
    call.optional_body::<ConsumersRequest>()?;
    let (running, offline) = consumers(call)?;
    if offline.is_empty() {
        let (mut page, mut listed) = consumers_to_list(call, running)?;
        page.shorten(&mut listed, |consumer| json::compact(&*consumer.config()).len());
        let infos = listed.iter().map(|consumer| consumer.info()).collect();
        return list_consumers(page, infos, Missing::default());
    }
    let (page, listed) = consumers_to_list(call, offline.into_iter().collect())?;
    let mut missing = Missing::default();
    listed.into_iter().for_each(|(name, reason)| missing.add(&name, reason));
    list_consumers::<ConsumerInfo>(page, Vec::new(), missing)
}
