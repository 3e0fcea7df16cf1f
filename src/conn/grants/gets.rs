//! Judges the requests that only read: gets, stream information and lists.

use super::filters::or_all;
use super::{Decision, Holder, Judged, Question, Refused, decode, is_name, require};
use crate::model::api::{GetRequest, InfoRequest, ListRequest};

/// A get of one message that may lie in any of several filters, or in none.
#[derive(Debug)]
pub struct Search {
    pub(super) stream: String,
    pub(super) get: GetRequest,
    pub(super) filters: Vec<String>,
}

/// A request for stream information whose `subjects_filter` has several granted parts.
#[derive(Debug)]
pub struct Subjects {
    pub(super) stream: String,
    pub(super) request: InfoRequest,
    pub(super) filters: Vec<String>,
}

/// A request for a list of which the user may see a part.
#[derive(Debug)]
pub struct Listing {
    /// The stream whose consumers it lists; `None` lists streams.
    pub(super) stream: Option<String>,
    /// Whether it wants information, and not only names.
    pub(super) is_detailed: bool,
    pub(super) request: ListRequest,
}

impl Holder<'_> {
    /// `DIRECT.GET.<stream>.<last>`.
    pub(super) fn get_last(self, stream: &str, last: &str, body: &[u8]) -> Judged {
        self.check_read(stream, last)?;
        if body.is_empty() {
            return Ok(Decision::Pass);
        }
        let get: GetRequest = decode(body, &[])?;
        match get == (GetRequest { no_hdr: get.no_hdr, ..GetRequest::default() }) {
            true => Ok(Decision::send(&get)),
            false => Err(mixed()),
        }
    }

    /// `STREAM.MSG.GET.<stream>` and `DIRECT.GET.<stream>`. A server ignores some fields beside others, so
    /// only those go on together that leave it no choice.
    pub(super) fn get(self, stream: &str, body: &[u8], is_direct: bool) -> Judged {
        let mut get: GetRequest = decode(body, &[])?;
        // A new field must not compile until it is decided here.
        let GetRequest {
            seq: _,
            last_by_subj: _,
            next_by_subj: _,
            batch: _,
            max_bytes: _,
            start_time: _,
            multi_last: _,
            up_to_seq: _,
            up_to_time: _,
            no_hdr: _,
        } = get;
        // A stream may hold subjects that it no longer takes, so any `deny` has a get looked at.
        if self.check_read(stream, ">").is_ok() && !self.user.hides_some_of(b">") {
            return Ok(Decision::send(&get));
        }
        if !get.last_by_subj.is_empty() {
            let last_by_subj = std::mem::take(&mut get.last_by_subj);
            let alone = GetRequest { no_hdr: get.no_hdr, ..GetRequest::default() };
            if get != alone {
                return Err(mixed());
            }
            get.last_by_subj = self.narrow_to_one(stream, &last_by_subj)?;
        } else if !get.multi_last.is_empty() {
            if !is_direct || !get.next_by_subj.is_empty() {
                return Err(mixed());
            }
            let wanted: Vec<&str> = get.multi_last.iter().map(String::as_str).collect();
            get.multi_last = self.narrow(stream, &wanted)?;
        } else if get.batch != 0 {
            get.next_by_subj = self.narrow_to_one(stream, or_all(&get.next_by_subj))?;
        } else {
            let wanted = [or_all(&get.next_by_subj)];
            // The subject of a sequence is compared with the denials once it is known.
            let mut filters = match get.is_by_sequence() {
                true => self.granted_parts(stream, &wanted)?,
                false => self.narrow(stream, &wanted)?,
            };
            if get.is_by_sequence() || filters.len() > 1 {
                require(is_name(stream), &["read", stream])?;
                let search = Search { stream: stream.to_owned(), get, filters };
                return Ok(Decision::Ask(Question::Message(search)));
            }
            get.next_by_subj = filters.swap_remove(0);
        }
        Ok(Decision::send(&get))
    }

    /// `STREAM.INFO.<stream>`.
    pub(super) fn stream_info(self, stream: &str, body: &[u8]) -> Judged {
        require(self.grants.shows(stream) && is_name(stream), &["info", stream])?;
        let mut request: InfoRequest = decode(body, &[])?;
        let InfoRequest { subjects_filter, offset: _, deleted_details: _ } = &request;
        if !subjects_filter.is_empty() {
            let mut filters = self.narrow(stream, &[subjects_filter])?;
            if filters.len() > 1 {
                let subjects = Subjects { stream: stream.to_owned(), request, filters };
                return Ok(Decision::Ask(Question::Subjects(subjects)));
            }
            request.subjects_filter = filters.swap_remove(0);
        }
        Ok(Decision::send(&request))
    }

    /// The names or the list of the consumers of `stream`, or of all streams.
    pub(super) fn list(self, stream: Option<&str>, is_detailed: bool, body: &[u8]) -> Judged {
        let (shows_some, shows_all) = match stream {
            Some(it) => (self.grants.shows(it) && is_name(it), self.grants.shows_consumer(it, "")),
            None => (self.grants.has_streams(), self.grants.shows_all()),
        };
        require(shows_some, &["info", stream.unwrap_or("*")])?;
        let request @ ListRequest { offset: _, subject: _ } = decode(body, &[])?;
        if shows_all {
            return Ok(Decision::send(&request));
        }
        let stream = stream.map(str::to_owned);
        Ok(Decision::Ask(Question::List(Listing { stream, is_detailed, request })))
    }
}

impl GetRequest {
    /// Whether it wants the message of one sequence, and no later one in its place.
    pub(super) fn is_by_sequence(&self) -> bool {
        self.seq > 0 && self.next_by_subj.is_empty()
    }
}

fn mixed() -> Refused {
    Refused::because("the get selects its messages in more than one way")
}
