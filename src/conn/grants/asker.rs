//! Asks JetStream what a decision depends on. It uses the API, so any server may lead the stream.
//!
//! It fetches messages only within the user's filters, since a wide subscription in the account would see
//! the answers.

use super::{API, Holder, Listing, Refused, Search, Subjects, is_name};
use crate::base::json;
use crate::base::limits::LIST_BYTES_MAX;
use crate::base::sorted::SortedMap;
use crate::broker::{Account, Hears, Hub, Post, Replies, Requester, ScopedSubscription, service};
use crate::conn::guards::destinations;
use crate::model::ConsumerConfig;
use crate::model::api::errors::{self, ApiError, CLUSTER_NOT_AVAIL, NO_MESSAGE_FOUND};
use crate::model::api::{GetRequest, InfoRequest, ListRequest, Outcome};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use std::time::Duration;

/// How long the server waits for JetStream. Most clients wait five seconds in all.
const PATIENCE: Duration = Duration::from_secs(2);
/// How many requests are under way at once.
const WINDOW: usize = 16;
/// The API's page sizes for names, for information, and for subjects.
const NAMES: usize = 1024;
const DESCRIPTIONS: usize = 256;
const SUBJECTS: usize = 100_000;

/// Whether the stream or the consumer of a request does not exist.
pub(in crate::conn) fn is_missing(error: &ApiError) -> bool {
    [errors::CONSUMER_NOT_FOUND, errors::STREAM_NOT_FOUND]
        .iter()
        .any(|it| it.err_code == error.err_code)
}

/// What becomes of a request after its question.
#[derive(Debug)]
pub(in crate::conn) enum Finding {
    /// It goes on as it is.
    Pass,
    /// It goes on with this body.
    Send(Vec<u8>),
    /// The client gets this answer.
    Answer(Vec<u8>),
    /// The client gets this error.
    Error(ApiError),
    Refuse(Refused),
}

/// Reads an answer of the API.
fn read<T: DeserializeOwned>(answer: Option<&[u8]>) -> Result<T, ApiError> {
    let answer = answer.ok_or(CLUSTER_NOT_AVAIL)?;
    match json::from_slice(answer) {
        Ok(Outcome { error: Some(error) }) => Err(error),
        _ => json::from_slice(answer).map_err(|_| CLUSTER_NOT_AVAIL),
    }
}

/// Reads an answer that is passed on to the client.
fn read_object(answer: Option<&[u8]>) -> Result<Map<String, Value>, ApiError> {
    read::<serde::de::IgnoredAny>(answer)?;
    match answer.map(json::parse) {
        Some(Ok(Value::Object(fields))) => Ok(fields),
        _ => Err(CLUSTER_NOT_AVAIL),
    }
}

/// The part of `total` items that a request with `offset` skips.
fn skipped(offset: i64, total: usize) -> usize {
    usize::try_from(offset).unwrap_or(0).min(total)
}

/// The server's requests for one connection.
#[derive(Debug)]
pub(super) struct Asker {
    hub: Arc<Hub>,
    account: Arc<Account>,
    requester: Arc<Requester>,
    inbox: String,
    _subscription: ScopedSubscription,
}

impl Asker {
    pub(super) fn new(hub: &Arc<Hub>, account: &Arc<Account>) -> Self {
        let requester = Requester::new(hub, Hears::Account);
        let inbox = format!("$SYS._INBOX.{}.", hub.rng().letters(12));
        let _subscription = requester.listen(account, &format!("{inbox}*"));
        Self { hub: hub.clone(), account: account.clone(), requester, inbox, _subscription }
    }

    /// Sends a request to the subject `end` of the API, unless another JetStream might answer it.
    fn send(&self, end: &str, headers: &[u8], payload: &[u8]) -> Option<Replies> {
        let (account, to) = (&self.account, format!("{API}{end}").into_bytes());
        let is_mapped =
            destinations(account, &to).is_some_and(|all| all.iter().any(|it| *it != to));
        if is_mapped || account.imports_service(&to) {
            return None;
        }
        let reply = format!("{}{}", self.inbox, self.hub.rng().letters(16));
        let replies = self.requester.expect(reply);
        let post =
            Post { account, to: &to, subject: &to, reply: replies.subject(), headers, payload };
        service::publish(&self.hub, self.requester.endpoint(), |posts| posts.post(&post));
        Some(replies)
    }

    /// Sends requests side by side, and returns the answers that come in time, in their order.
    async fn ask_all(
        &self,
        requests: &[(String, Vec<u8>)],
        headers: &[u8],
    ) -> Vec<Option<Vec<u8>>> {
        let clock = self.hub.env.clock();
        let end = clock.now().after(PATIENCE);
        let sent: Vec<_> = requests.iter().map(|(to, body)| self.send(to, headers, body)).collect();
        let mut answers = Vec::new();
        for replies in sent {
            let answer = match replies {
                Some(mut replies) => replies.before(end).await.or_else(|| replies.arrived().next()),
                None => None,
            };
            answers.push(answer.map(|answer| answer.payload));
        }
        answers
    }

    async fn ask(&self, end: String, body: Vec<u8>) -> Option<Vec<u8>> {
        self.ask_all(&[(end, body)], b"").await.pop()?
    }

    /// A consumer's configuration, and the whole answer that has it.
    pub(super) async fn consumer(
        &self,
        stream: &str,
        name: &str,
    ) -> Result<(ConsumerConfig, Vec<u8>), ApiError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Info {
            config: ConsumerConfig,
        }
        let answer = self.ask(format!("CONSUMER.INFO.{stream}.{name}"), Vec::new()).await;
        read::<Info>(answer.as_deref()).map(|info| (info.config, answer.unwrap_or_default()))
    }

    /// Looks for the next message in each filter. The get that goes on names the subject of the first, so
    /// that it finds no other one, whatever has changed meanwhile.
    pub(super) async fn search(
        &self,
        holder: Holder<'_>,
        search: Search,
        headers: &[u8],
    ) -> Result<Finding, ApiError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Found {
            message: Stored,
        }
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Stored {
            subject: String,
            seq: u64,
        }
        let Search { stream, get, filters } = search;
        let request = |filter: &String| {
            let GetRequest { seq, start_time, .. } = get;
            let next = GetRequest {
                seq,
                start_time,
                next_by_subj: filter.clone(),
                ..GetRequest::default()
            };
            (format!("STREAM.MSG.GET.{stream}"), json::compact(&next))
        };
        let mut first: Option<Stored> = None;
        for filters in filters.chunks(WINDOW) {
            let requests: Vec<_> = filters.iter().map(request).collect();
            for answer in self.ask_all(&requests, headers).await {
                match read::<Found>(answer.as_deref()) {
                    Ok(Found { message }) => {
                        first = first.filter(|it| it.seq < message.seq).or(Some(message));
                    }
                    Err(error) if error.err_code == NO_MESSAGE_FOUND.err_code => {}
                    Err(error) => return Err(error),
                }
            }
        }
        let is_wanted = |found: &Stored| {
            (!get.is_by_sequence() || found.seq == get.seq)
                && holder.check_read(&stream, &found.subject).is_ok()
        };
        let Some(Stored { subject, seq }) = first.filter(is_wanted) else {
            return Err(NO_MESSAGE_FOUND);
        };
        let get =
            GetRequest { seq, next_by_subj: subject, no_hdr: get.no_hdr, ..GetRequest::default() };
        Ok(Finding::Send(json::compact(&get)))
    }

    /// Answers with a stream's information, and a page of its subjects within several filters.
    pub(super) async fn subjects(&self, wanted: Subjects) -> Result<Finding, ApiError> {
        let Subjects { stream, request: InfoRequest { offset, deleted_details, .. }, filters } =
            wanted;
        let (mut info, mut all, mut bytes) = (Map::new(), SortedMap::new(), 0);
        for subjects_filter in filters {
            let request = InfoRequest { offset: 0, deleted_details, subjects_filter };
            let answer = self.ask(format!("STREAM.INFO.{stream}"), json::compact(&request)).await;
            info = read_object(answer.as_deref())?;
            let part = match info.get_mut("state").and_then(|state| state.get_mut("subjects")) {
                Some(Value::Object(part)) => std::mem::take(part),
                _ => Map::new(),
            };
            bytes += answer.map_or(0, |answer| answer.len());
            let total = info.get("total").and_then(Value::as_u64).unwrap_or(0);
            if total > part.len() as u64 || bytes > LIST_BYTES_MAX {
                let why = "too many subjects for several grants at once; name a filter within one";
                return Ok(Finding::Refuse(Refused::because(why)));
            }
            for (subject, count) in part {
                all.insert(subject, count);
            }
        }
        let (total, offset) = (all.len(), skipped(offset, all.len()));
        let page = all.iter().skip(offset).take(SUBJECTS);
        let page: Map<_, _> =
            page.map(|(subject, count)| (subject.clone(), count.clone())).collect();
        if let Some(Value::Object(state)) = info.get_mut("state").filter(|_| total > 0) {
            state.insert("subjects".to_owned(), page.into());
        }
        let paging = [("total", total), ("offset", offset), ("limit", SUBJECTS)];
        info.extend(paging.map(|(key, number)| (key.to_owned(), number.into())));
        Ok(Finding::Answer(json::compact(&info)))
    }

    /// The sorted names of the streams or consumers that the user has grants for.
    async fn names(&self, holder: Holder<'_>, listing: &Listing) -> Result<Vec<String>, ApiError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Page {
            total: i64,
            streams: Vec<String>,
            consumers: Vec<String>,
        }
        let is_shown = |name: &String| match &listing.stream {
            Some(stream) => holder.grants.shows_consumer(stream, name),
            None => holder.grants.shows(name),
        };
        let to = listing.stream.as_ref().map(|stream| format!("CONSUMER.NAMES.{stream}"));
        let to = to.unwrap_or_else(|| "STREAM.NAMES".to_owned());
        let mut request = ListRequest { offset: 0, subject: listing.request.subject.clone() };
        let mut names = Vec::new();
        loop {
            let page: Page = read(self.ask(to.clone(), json::compact(&request)).await.as_deref())?;
            let all = [page.streams, page.consumers].concat();
            request.offset += all.len() as i64;
            let is_last = all.is_empty() || request.offset >= page.total;
            names.extend(all.into_iter().filter(|name| is_name(name)).filter(is_shown));
            if is_last {
                // A new name may shift an old one onto the next page, too.
                names.dedup();
                return Ok(names);
            }
        }
    }

    /// Answers with a page of the names, or of the information.
    pub(super) async fn list(
        &self,
        holder: Holder<'_>,
        listing: Listing,
    ) -> Result<Finding, ApiError> {
        let mut names = self.names(holder, &listing).await?;
        let (total, offset) = (names.len(), skipped(listing.request.offset, names.len()));
        let limit = if listing.is_detailed { DESCRIPTIONS } else { NAMES };
        names.drain(..offset);
        names.truncate(limit);
        let (kind, to) = match &listing.stream {
            Some(stream) => ("consumer", format!("CONSUMER.INFO.{stream}")),
            None => ("stream", "STREAM.INFO".to_owned()),
        };
        let form = if listing.is_detailed { "list" } else { "names" };
        let mut page = Page {
            kind: format!("io.nats.jetstream.api.v1.{kind}_{form}_response"),
            total,
            offset,
            limit,
            items: SortedMap::new(),
            missing: Vec::new(),
        };
        let items = match listing.is_detailed {
            true => self.describe(&to, &names, &mut page).await,
            false => names.into_iter().map(|name| json!(name)).collect(),
        };
        page.items.insert(format!("{kind}s"), items);
        Ok(Finding::Answer(json::compact(&page)))
    }

    /// The information on `names`. Ends the page early if that is large or slow; clients then go on after
    /// the items that they got, or after `limit`.
    async fn describe(&self, to: &str, names: &[String], page: &mut Page) -> Vec<Value> {
        let clock = self.hub.env.clock();
        let end = clock.now().after(PATIENCE / 2);
        let (mut items, mut bytes, mut asked) = (Vec::new(), 0, 0);
        for names in names.chunks(WINDOW) {
            if asked > 0 && (bytes > LIST_BYTES_MAX / 4 || clock.now() >= end) {
                page.limit = asked;
                break;
            }
            let requests: Vec<_> = names.iter().map(|it| (format!("{to}.{it}"), vec![])).collect();
            for (name, answer) in names.iter().zip(self.ask_all(&requests, b"").await) {
                bytes += answer.as_ref().map_or(0, Vec::len);
                match read_object(answer.as_deref()) {
                    Ok(mut info) => {
                        info.retain(|key, _| {
                            !["type", "total", "offset", "limit"].contains(&&**key)
                        });
                        items.push(info.into());
                    }
                    Err(error) if is_missing(&error) => {}
                    Err(_) => page.missing.push(name.clone()),
                }
            }
            asked += names.len();
        }
        items
    }
}

/// The answer to a request for names or for a list.
#[derive(Serialize)]
struct Page {
    #[serde(rename = "type")]
    kind: String,
    total: usize,
    offset: usize,
    limit: usize,
    /// Under `streams` or `consumers`.
    #[serde(flatten)]
    items: SortedMap<String, Vec<Value>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing: Vec<String>,
}
