//! Requests that list streams and consumers, page by page.

use super::cluster::infos;
use super::overdue::Patience;
use super::{Call, Mode};
use crate::base::json;
use crate::base::limits::{LIST_BYTES_MAX, MAX_DELETED_DETAILS};
use crate::base::sorted::SortedMap;
use crate::jetstream::common::response::Answer;
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::group::info::{Alternate, ClusterInfo};
use crate::jetstream::plan::bounds;
use crate::jetstream::plan::catalog::Catalog;
use crate::jetstream::stream::StreamInfo;
use crate::model::StreamConfig;
use crate::model::api::{InfoRequest, ListRequest};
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
/// What an info counts as, besides its configuration.
const INFO_BYTES: usize = 2048;

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiConsumersRequest")]
struct ConsumersRequest {
    offset: i64,
}

/// The paging fields of a response.
#[derive(Default, Serialize)]
pub(super) struct Page {
    total: usize,
    offset: usize,
    limit: usize,
    /// About the memory of its infos, after [`Page::shorten`].
    #[serde(skip)]
    bytes: usize,
}

impl Page {
    /// The paging fields and the items of the page that starts at `offset`.
    fn of<T>(mut all: Vec<T>, offset: i64, limit: usize) -> (Self, Vec<T>) {
        let total = all.len();
        let offset = usize::try_from(offset).unwrap_or(0).min(total);
        all.drain(..offset);
        all.truncate(limit);
        (Self { total, offset, limit, bytes: 0 }, all)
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
        self.bytes = bytes + items.len() * INFO_BYTES;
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
    #[serde(rename = "offline", skip_serializing_if = "SortedMap::is_empty")]
    reasons: SortedMap<String, String>,
}

impl Missing {
    pub fn add(&mut self, name: &str, reason: String) {
        self.names.push(name.to_owned());
        self.reasons.insert(name.to_owned(), reason);
    }
}

/// All streams of an account.
fn streams(call: &Call<'_>) -> Result<Arc<Catalog>, ApiError> {
    if let Mode::Clustered(cluster) = &call.mode {
        return cluster.meta.read_proposed_table(|table| table.configs(&call.account.account.name));
    }
    Ok(call.account.catalog())
}

/// A page of the streams whose subjects overlap the request's filter.
fn page_of_streams(
    call: &Call<'_>,
    limit: usize,
) -> Result<(Page, Vec<Arc<StreamConfig>>), ApiError> {
    let catalog = streams(call)?;
    let request: ListRequest = call.optional_body()?;
    bounds::check_filters([&request.subject])?;
    let filter = request.subject.as_bytes();
    let mut streams: Vec<_> = if filter.is_empty() {
        catalog.iter().cloned().collect()
    } else {
        let collides = |own: &String| subject::collide(own.as_bytes(), filter);
        let candidates = catalog.candidates(std::slice::from_ref(&request.subject));
        candidates.filter(|stream| stream.subjects.iter().any(collides)).cloned().collect()
    };
    streams.retain(|stream| !catalog.is_pending(&stream.name));
    Ok(Page::of(streams, request.offset, limit))
}

/// `STREAM.NAMES`.
pub(super) fn stream_names(call: &Call<'_>) -> Answer {
    let (page, streams) = page_of_streams(call, NAMES)?;
    let names: Vec<_> = streams.iter().map(|stream| stream.name.clone()).collect();
    let streams = (!names.is_empty()).then_some(names);
    Ok(json::compact(&StreamNames { page, streams }))
}

/// `STREAM.LIST`.
pub(super) fn stream_list(call: &Call<'_>) -> Answer {
    let (mut page, mut listed) = page_of_streams(call, DESCRIPTIONS)?;
    page.shorten(&mut listed, |config| json::compact(&**config).len());
    if let Mode::Clustered(cluster) = &call.mode {
        let infos = infos::of_streams(cluster, &call.account.account.name, &listed);
        call.patience.set(Some(Patience::of_list(page.bytes)));
        return call.answer_after(infos, |_, (streams, missing)| {
            Ok(json::compact(&StreamList { page, streams, missing }))
        });
    }
    let (mut streams, mut missing) = (Vec::new(), Missing::default());
    for config in listed {
        if let Some(offline) = call.account.offline_stream(&config.name) {
            missing.add(&config.name, offline.reason);
        } else if let Ok(stream) = call.account.stream(&config.name) {
            streams.push(stream.listed_info());
        }
    }
    Ok(json::compact(&StreamList { page, streams, missing }))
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
    let request: InfoRequest = call.optional_body()?;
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
            page = Page { total: totals.len(), offset, limit: SUBJECTS, bytes: 0 };
            let mut subjects = totals.page(offset, SUBJECTS);
            page.shorten(&mut subjects, |(subject, _)| quoted_len(subject));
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

/// The length of a subject in JSON. Most need no escapes, and so no encoding.
fn quoted_len(subject: &str) -> usize {
    let is_plain =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_' | b'$');
    if subject.bytes().all(is_plain) { subject.len() + 2 } else { json::compact(&subject).len() }
}

/// A page of the sorted names of a stream's consumers.
fn page_of_consumers(
    call: &Call<'_>,
    stream: &str,
    limit: usize,
) -> Result<(Page, Vec<String>), ApiError> {
    let request = call.optional_body::<ConsumersRequest>();
    let names = if let Mode::Clustered(cluster) = &call.mode {
        cluster.meta.read_proposed_table(|table| {
            let known = table.get(&call.account.account.name, stream);
            known.map(|it| it.consumers.keys().cloned().collect()).ok_or(errors::STREAM_NOT_FOUND)
        })??
    } else if let Err(error) = request {
        // Only a single server reports a malformed request before a missing stream.
        return Err(error);
    } else if let Some(offline) = call.account.offline_stream(stream) {
        offline.consumers.into_keys().collect()
    } else {
        call.account.stream(stream)?.client_consumers().iter().map(|it| it.name.clone()).collect()
    };
    Ok(Page::of(names, request?.offset, limit))
}

/// `CONSUMER.NAMES.<stream>`.
pub(super) fn consumer_names(call: &Call<'_>) -> Answer {
    let (page, consumers) = page_of_consumers(call, &call.name(2), NAMES)?;
    Ok(json::compact(&ConsumerNames { page, consumers }))
}

/// `CONSUMER.LIST.<stream>`.
pub(super) fn consumer_list(call: &Call<'_>) -> Answer {
    let (account, stream) = (call.account, call.name(2));
    let (mut page, names) = page_of_consumers(call, &stream, DESCRIPTIONS)?;
    if let Mode::Clustered(cluster) = &call.mode {
        let infos = infos::of_consumers(cluster, &account.account.name, &stream, &names, &mut page);
        call.patience.set(Some(Patience::of_list(page.bytes)));
        return call.answer_after(infos, |_, (consumers, missing)| {
            Ok(json::compact(&ConsumerList { page, consumers, missing }))
        });
    }
    let (mut running, mut missing) = (Vec::new(), Missing::default());
    if let Some(offline) = account.offline_stream(&stream) {
        let listed = names.iter().filter_map(|name| offline.consumers.get_key_value(name));
        listed.for_each(|(name, reason)| missing.add(name, reason.clone()));
    } else {
        let stream = account.stream(&stream)?;
        running.extend(names.iter().filter_map(|name| stream.consumer(name).ok()));
    }
    page.shorten(&mut running, |consumer| json::compact(&*consumer.config()).len());
    let consumers = running.iter().map(|consumer| consumer.info()).collect();
    Ok(json::compact(&ConsumerList { page, consumers, missing }))
}
