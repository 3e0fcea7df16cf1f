//! Formats the output of one target of a batch.

use super::batch::{Ended, Publisher};
use super::endpoint::{Endpoint, flag};
use super::format::{Message, Output, Source};
use super::hub::count;
use super::kind::Kind;
use super::leaf_payload::PayloadLimit;
use super::links::{remote_latency, request_info};
use super::matched::{Matched, Target};
use super::outbound::Sent;
use super::posts::Dropped;
use super::return_path::{ReturnPath, SERVICES};
use super::routed::Address;
use super::service::{Arrival, Hears, Sender};
use super::sub::Subscription;
use super::trace::{HOP, untraced};
use crate::base::limits::OUTPUT_PER_WRITE;
use crate::base::long_step;
use crate::wire::headers;
use crate::wire::mark::{self, Joined};
use crate::wire::parser::parse_size;
use crate::wire::subject::{is_api_request, is_gateway_reply, split_return_path};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Prefixes of the subjects on which a server answers, wherever it is.
const SERVED: [&[u8]; 5] = [b"$JS.", b"$JSC.", b"$SYS.", b"$KV.", b"$O."];

/// The messages of one run that one target gets.
#[derive(Clone, Copy, Debug)]
pub(super) struct Note {
    /// Index of the first message; for control output its offset.
    pub first: u32,
    /// Number of messages; for control output its length.
    pub count: u32,
    /// Index of the match result, or [`CONTROL`].
    pub result: u32,
    /// Index of the target in the result, with marks. [`MEMBER`] marks members of queue groups,
    /// whose delivery is already counted.
    pub target: u32,
}

pub(super) const CONTROL: u32 = u32::MAX;
pub(super) const MEMBER: u32 = 1 << 31;
/// Marks notes of a consumer's deliveries: importers see the stored subject, not the deliver
/// subject.
pub(super) const OWN_SUBJECT: u32 = 1 << 30;
/// Marks notes of requests whose reply subjects have a prefix that clients do not see: that of another
/// cluster ([`super::return_path`]) or of a user ([`super::user_path`]).
pub(super) const PREFIXED_REPLY: u32 = 1 << 29;

impl Note {
    /// Index of the target in `targets` or `members`.
    fn index(&self) -> usize {
        (self.target & !(MEMBER | OWN_SUBJECT | PREFIXED_REPLY)) as usize
    }

    /// The target, and whether it is a member of a queue group.
    pub(super) fn target_of<'a>(&self, result: &'a Matched) -> (&'a Target, bool) {
        match self.target & MEMBER {
            0 => (&result.targets[self.index()], false),
            _ => (&result.members[self.index()], true),
        }
    }

    /// The subject that another server routes by instead of the published one.
    fn routed_as<'a>(&self, result: &'a Matched) -> Option<&'a [u8]> {
        result.delivers_as(self.target_of(result).0)
    }

    /// The subject that the target sees instead of the published one.
    fn delivers_as<'a>(&self, result: &'a Matched, target: &'a Target) -> Option<&'a [u8]> {
        match self.target & OWN_SUBJECT != 0 && target.import.is_some() {
            true => None,
            false => result.delivers_as(target),
        }
    }
}

/// The state while the output of one target is formatted.
pub(super) struct Delivery<'a> {
    pub by: &'a Publisher<'a>,
    pub source: Source<'a>,
    pub messages: &'a [Message],
    pub results: &'a [Rc<Matched>],
    /// See [`super::batch::Batch`].
    pub sent_to: &'a [u32],
    pub endpoint: &'a Arc<Endpoint>,
    pub flags: u32,
    pub ended: &'a mut Vec<Ended>,
    /// See [`super::batch::Touched`].
    pub hop: Option<&'a str>,
    /// Messages that are formatted and not yet counted, and their payload bytes.
    pub msgs: u64,
    pub bytes: u64,
    /// Messages that are counted.
    pub counted: u64,
    /// The outcome of the last write.
    pub sent: Sent,
}

impl<'a> Delivery<'a> {
    /// Writes the output so far, and empties it.
    pub(super) fn write(&mut self, out: &mut Output) {
        if out.len > 0 {
            if self.msgs > 0 && !self.endpoint.out.is_closed() {
                self.count();
            }
            self.sent = self.endpoint.out.send(self.endpoint, &out.parts(&self.source), out.len);
            out.clear();
        }
    }

    /// Counts the formatted messages as sent. That comes before the write, so that whoever has
    /// a message finds it in the counters.
    pub(super) fn count(&mut self) {
        let (msgs, bytes) = (std::mem::take(&mut self.msgs), std::mem::take(&mut self.bytes));
        let add = |out_msgs, out_bytes| {
            count(out_msgs, msgs);
            count(out_bytes, bytes);
        };
        let (server, account) = (&self.by.hub.stats, &self.by.scope.account.stats);
        let own = &self.endpoint.stats;
        self.counted += msgs;
        add(&own.out_msgs, &own.out_bytes);
        if msgs > 0 {
            own.last_out.store(self.by.now.0, Ordering::Relaxed);
        }
        // As upstream, deliveries to internal services do not count as sent.
        if self.endpoint.service().is_none() {
            add(&server.out_msgs, &server.out_bytes);
            add(&account.out_msgs, &account.out_bytes);
        }
        if let Some(of_kind) = account.of(self.endpoint.kind) {
            for traffic in [&server.of_servers, of_kind] {
                add(&traffic.out_msgs, &traffic.out_bytes);
            }
        }
    }

    /// Writes the output if it is large. Returns whether the target takes more.
    #[inline]
    pub(super) fn make_room(&mut self, out: &mut Output) -> bool {
        if out.len >= OUTPUT_PER_WRITE {
            self.write(out);
        }
        self.sent != Sent::Closed
    }

    /// Formats the target's messages of one run.
    pub(super) fn run(&mut self, out: &mut Output, note: &Note) {
        let result = &self.results[note.result as usize];
        if note.target & PREFIXED_REPLY != 0 || result.has_path {
            return self.prefixed(out, note, result);
        }
        if self.by.scope.account.return_paths.may_answer() {
            self.forget_paths(note, self.endpoint.id);
        }
        if note.target & MEMBER != 0 {
            return self.member(out, note, result);
        }
        let target = &result.targets[note.index()];
        if self.flags & flag::NO_ECHO != 0 && self.endpoint.id == self.by.endpoint.id {
            return;
        }
        let deliver_as = note.delivers_as(result, target);
        let messages = &self.messages[note.first as usize..(note.first + note.count) as usize];
        // A long subject or id in each line can make the output much larger than the input.
        let is_small = |sub: &Subscription| {
            let added = sub.sid().len() + deliver_as.map_or(0, <[u8]>::len);
            messages.len() * added <= OUTPUT_PER_WRITE
        };
        match &target.subs[..] {
            [sub] if self.flags & flag::SPECIAL == 0 && is_small(sub) => {
                let allowed = self.admit(sub, target, messages.len() as u64) as usize;
                if let [first, others @ ..] = &messages[..allowed] {
                    let from = out.bytes.len();
                    self.one(out, first, deliver_as, sub);
                    if result.free_tail > 0 {
                        others.iter().for_each(|message| self.one(out, message, deliver_as, sub));
                    } else if !others.is_empty() {
                        self.others(out, from, first, others, deliver_as, sub);
                    }
                }
            }
            subs => {
                for message in messages {
                    for sub in subs {
                        if !self.make_room(out) {
                            return;
                        }
                        if self.is_granted(
                            message,
                            deliver_as,
                            sub,
                            (target, result),
                            sub.subject(),
                        ) && self.careful(message, deliver_as, sub)
                            && self.admit(sub, target, 1) == 1
                        {
                            let from = out.bytes.len();
                            self.one_unmarked(out, message, deliver_as, sub);
                            self.after(message, &out.bytes[from..]);
                        }
                    }
                }
            }
        }
    }

    /// Formats the messages for another server: each goes there once, and names the queue groups
    /// for which that server was picked.
    pub(super) fn send_to_server(&mut self, out: &mut Output, notes: &[Note], control: &[u8]) {
        let mut notes = notes;
        while let [note, rest @ ..] = notes {
            let all = std::mem::replace(&mut notes, rest);
            if note.result == CONTROL {
                out.raw(&control[note.first as usize..][..note.count as usize]);
                continue;
            }
            // All notes of a message follow each other.
            let is_same = |next: &&Note| next.result == note.result && next.first == note.first;
            let more = rest.iter().take_while(is_same).count();
            let same = &all[..=more];
            notes = &rest[more..];
            let results = self.results;
            let result: &Matched = &results[note.result as usize];
            // No message returns to its server or its cluster of leaf nodes, except for a queue
            // group. A route matches its own message only if that is an answer from a gateway,
            // which the server there passed on without delivering it.
            let (by, to) = (self.by, self.endpoint);
            let goes = |note: &Note| {
                (to.id != by.endpoint.id
                    || note.target & MEMBER != 0
                    || matches!(to.kind, Kind::Route))
                    && !note.target_of(result).0.leads_back(to.origin(), by.origin)
            };
            // Several imports may give a leaf node one message under several subjects.
            let mut same: SmallVec<[&Note; 8]> = same.iter().collect();
            // The shared sort would allocate on the path of a message.
            same.sort_by_key(|note| note.routed_as(result));
            long_step::count(same.len() / 2);
            for alike in same.chunk_by(|one, next| one.routed_as(result) == next.routed_as(result))
            {
                let Some(first) = alike.iter().position(|note| goes(note)) else { continue };
                let mut queues = SmallVec::<[Arc<Subscription>; 4]>::new();
                for note in &alike[first..] {
                    // Members of queue groups were counted when they were picked.
                    if note.target & MEMBER != 0 {
                        queues.push(result.members[note.index()].subs[0].clone());
                    } else if goes(note)
                        && let Some(sub) = result.targets[note.index()].subs.first()
                    {
                        sub.deliver(u64::from(note.count));
                    }
                }
                self.forward(out, alike[first], &queues);
            }
        }
    }

    /// Formats the messages of one note for another server, which was picked for `queues`.
    #[inline]
    fn forward(&mut self, out: &mut Output, note: &Note, queues: &[Arc<Subscription>]) {
        let result = &self.results[note.result as usize];
        let (target, _) = note.target_of(result);
        let deliver_as = note.delivers_as(result, target);
        let (hub, account) = (self.by.hub, &self.by.scope.account.name);
        let link = match self.endpoint.link(account, self.by.origin) {
            Ok(link) => link,
            Err(why) => return hub.warn_dropped(account, why.into()),
        };
        let limit = self.endpoint.payload_limit();
        let is_detour = !queues.is_empty() && matches!(self.endpoint.kind, Kind::Route);
        let detours = if is_detour { result.detours } else { 0 };
        let may_drop = !self.by.is_server_itself() && !self.by.is_system();
        for message in &self.messages[note.first as usize..][..note.count as usize] {
            if !self.make_room(out) {
                return;
            }
            // For each message, since one batch can hold as much as the link does.
            if may_drop && hub.drops_on(self.endpoint, self.by.scope.account) {
                self.sent = self.endpoint.out.backlog();
                return;
            }
            if !may_drop && self.endpoint.out.is_jammed() && self.drops_replication(message) {
                continue;
            }
            if self.endpoint.kind.is_leaf_link()
                && self.endpoint.out.is_quarter_full()
                && self.drops_on_leaf_link(message)
            {
                continue;
            }
            // A consumer's delivery is addressed to its deliver subject, not its stored one.
            let mut to = match self.sent_to[note.result as usize] {
                0 => deliver_as,
                _ if deliver_as.is_some_and(is_gateway_reply) => deliver_as,
                _ if target.import.is_some() => result.delivers_as(target),
                len => Some(self.source.before(message, len as usize)),
            };
            let mut subject = to.unwrap_or_else(|| self.source.subject(message));
            if result.has_path
                && let Some(rest) = self.endpoint.mark().after_own_path(subject)
            {
                (to, subject) = (Some(rest), rest);
            }
            if self.flags & flag::DENY_FILTER != 0 && !self.endpoint.may_forward(subject, queues) {
                continue;
            }
            // A leaf connection does not say who sent a message, and one may follow on any link.
            if is_api_request(subject)
                && Sender::of(self.by, self.source.parts(message).0) == Sender::Answer
            {
                continue;
            }
            if remote_latency::is_measured(subject) {
                remote_latency::time_answer(self.by, subject);
            }
            let own = self.sent_to[note.result as usize] != 0;
            let path = self.return_path(message);
            let mut changed = self.renamed_requester(message);
            if let Some(hop) = self.hop {
                let block = changed.get_or_insert_with(|| self.source.parts(message).1.to_vec());
                headers::replace(block, HOP, hop.as_bytes());
            } else if message.has_headers()
                && (self.by.posted || target.import.is_some() || changed.is_some())
            {
                // Nobody has checked a trace destination in these headers for this account.
                let block = changed.map_or_else(|| self.source.parts(message).1.into(), Cow::Owned);
                changed = match untraced(block) {
                    Cow::Owned(block) => Some(block),
                    Cow::Borrowed(_) => None,
                };
            }
            if (message.size as usize > limit.max || changed.is_some())
                && !self.is_within(limit, message, changed.as_deref(), target.import.is_some())
            {
                hub.warn_dropped(account, Dropped::TooLarge);
                continue;
            }
            let bare = match note.target & PREFIXED_REPLY {
                0 => None,
                _ => self.reply_without_paths(message, subject),
            };
            let (reply, headers) = (bare.as_deref(), changed.as_deref());
            let address = Address { to, own, queues, detours, path, reply, headers };
            let headers = self.flags & flag::HEADERS != 0;
            if let Err(why) = out.send_to_server(&self.source, message, &link, headers, &address) {
                hub.warn_dropped(account, why);
                continue;
            }
            if self.flags & flag::TRACK_REPLIES != 0 {
                self.after(message, &[]);
            }
            self.msgs += 1;
            self.bytes += u64::from(message.size);
        }
    }

    /// The reply subject of a request to `to` for a peer that would show its clients a user's path, where
    /// they may have no right to answer. Its streams and APIs have that right, so they get the path.
    #[cold]
    fn reply_without_paths(&self, message: &Message, to: &[u8]) -> Option<Vec<u8>> {
        let reply = self.source.reply(message);
        let (back, reply) = split_return_path(reply).unwrap_or((&[][..], reply));
        let is_served = || {
            SERVED.iter().any(|prefix| to.starts_with(prefix))
                || self.by.hub.cluster_acknowledger(&self.by.scope.account.name, to).is_some()
        };
        let stays = !mark::has_path(reply)
            || self.endpoint.knows_paths()
            || is_served() && self.endpoint.may_send_anything();
        (!stays).then(|| [back, mark::bare(reply)].concat())
    }

    /// Whether a jammed link drops this as a message of Raft or a part of a catch-up. Replicas
    /// notice what they lack, and ask for it again.
    #[cold]
    fn drops_replication(&self, message: &Message) -> bool {
        let drops = self.endpoint.kind.is_shared()
            && (self.source.subject(message).starts_with(b"$NRG.")
                || self.source.reply(message).starts_with(b"$JSC.ACK."));
        if drops {
            self.by.hub.warn_dropped(&self.by.scope.account.name, Dropped::Overflow);
        }
        drops
    }

    /// Whether a leaf link that is far behind drops this message. Other accounts and strangers cause
    /// those under `$SYS.` and the system account's, and must not close a link with them. Events and
    /// monitoring go first, so that they cannot crowd out replication and the API.
    #[cold]
    fn drops_on_leaf_link(&self, message: &Message) -> bool {
        let account = self.by.scope.account;
        let drops = self.source.subject(message).starts_with(b"$SYS.")
            || account.is_system && self.endpoint.out.is_half_full();
        if drops {
            self.by.hub.warn_dropped(&account.name, Dropped::LeafOverflow);
        }
        drops
    }

    /// Whether the peer takes a message of this size; `headers` replace its own.
    #[cold]
    fn is_within(
        &self,
        limit: PayloadLimit,
        message: &Message,
        headers: Option<&[u8]>,
        is_imported: bool,
    ) -> bool {
        let (_, own, body) = self.source.parts(message);
        let has_headers = message.has_headers() && self.flags & flag::HEADERS != 0;
        let headers = if has_headers { headers.unwrap_or(own).len() } else { 0 };
        let is_of_client = !self.by.posted && self.by.endpoint.kind.is_here();
        let published = is_of_client.then_some(message.size as usize);
        limit.sends(headers, &body[..body.len() - "\r\n".len()], published, is_imported)
    }

    /// Other headers for a request over a leaf connection; see [`request_info::renamed`].
    #[inline]
    fn renamed_requester(&self, message: &Message) -> Option<Vec<u8>> {
        if !message.has_headers() || !self.endpoint.kind.is_leaf_link() {
            return None;
        }
        let (reply, size) = self.source.reply_and_header_size(message);
        let block = self.source.args_and_payload(message).1.get(..parse_size(size)?)?;
        if reply.is_empty() {
            None
        } else {
            request_info::renamed(self.by.hub, self.endpoint, block)
        }
    }

    /// The messages that a service hears, one for each matching subscription.
    pub(super) fn arrivals(&self, notes: &[Note], hears: Hears) -> Vec<Arrival<'a>> {
        let mut arrivals = Vec::with_capacity(notes.iter().map(|note| note.count as usize).sum());
        for note in notes.iter().filter(|note| note.result != CONTROL) {
            let result = &self.results[note.result as usize];
            let (target, _) = note.target_of(result);
            let deliver_as = note.delivers_as(result, target);
            if note.target & PREFIXED_REPLY == 0 && self.by.scope.account.return_paths.may_answer()
            {
                self.forget_paths(note, SERVICES);
            }
            for message in &self.messages[note.first as usize..][..note.count as usize] {
                let subject = deliver_as.unwrap_or_else(|| self.source.subject(message));
                let to = match self.sent_to[note.result as usize] {
                    0 => subject,
                    len => note
                        .routed_as(result)
                        .unwrap_or_else(|| self.source.before(message, len as usize)),
                };
                // Of all services, only MQTT clients have a user.
                let (to, subject) = match result.has_path {
                    true => (mark::bare(to), mark::bare(subject)),
                    false => (to, subject),
                };
                let payload = &self.source.args_and_payload(message).1[..message.size as usize];
                let (mut reply, header_size) = self.source.reply_and_header_size(message);
                let headers = parse_size(header_size).unwrap_or(0).min(payload.len());
                if note.target & PREFIXED_REPLY != 0
                    && let Some((path, rest)) = ReturnPath::split(reply)
                {
                    reply = rest;
                    self.note_path(target, SERVICES, reply, path);
                }
                let (headers, payload) = payload.split_at(headers);
                for sub in target.subs.iter().filter(|sub| !sub.is_closed()) {
                    let arrival = Arrival { sub, to, subject, reply, headers, payload };
                    if let Some(arrival) = hears.admit(arrival, self.by, target.import.is_some()) {
                        arrivals.push(arrival);
                    }
                }
            }
        }
        arrivals
    }

    /// The prefix that the reply subject of a request needs in another cluster, if any.
    fn return_path(&self, message: &Message) -> Option<&'a ReturnPath> {
        let paths = &self.by.scope.account.return_paths;
        if !self.endpoint.kind.is_afar() || !paths.any_fresh() {
            return None;
        }
        let reply = self.source.reply(message);
        let is_fresh = |subject| paths.is_fresh(subject, self.by.now);
        let needed = ReturnPath::split(reply).is_none()
            && (is_fresh(reply) || mark::has_path(reply) && is_fresh(mark::bare(reply)));
        self.by.hub.return_path.get().filter(|_| needed)
    }

    /// Forgets the paths of earlier requests that had the same reply subjects as these.
    #[cold]
    fn forget_paths(&self, note: &Note, who: u64) {
        for message in &self.messages[note.first as usize..][..note.count as usize] {
            let reply = self.source.reply(message);
            if !reply.is_empty() {
                self.by.scope.account.return_paths.answered_here(who, reply);
            }
        }
    }

    /// Records the return path for the reply of responder `who` to a gateway request. An importer
    /// gets none: the exporter could lead its messages past its mappings and service imports.
    fn note_path(&self, target: &Target, who: u64, reply: &[u8], path: ReturnPath) {
        if target.import.is_none() {
            self.by.scope.account.return_paths.asked(who, reply, path, self.by.now);
        }
    }

    /// Formats messages whose subject or reply subject has a prefix, which clients do not see.
    #[cold]
    fn prefixed(&mut self, out: &mut Output, note: &Note, result: &Matched) {
        let (target, picked) = note.target_of(result);
        if self.flags & flag::NO_ECHO != 0 && self.endpoint.id == self.by.endpoint.id {
            return;
        }
        let (deliver_as, paths) =
            (note.delivers_as(result, target), &self.by.scope.account.return_paths);
        for message in &self.messages[note.first as usize..][..note.count as usize] {
            let reply = self.source.reply(message);
            if let Some((path, reply)) = ReturnPath::split(reply) {
                self.note_path(target, self.endpoint.id, mark::bare(reply), path);
            } else if paths.may_answer() {
                paths.answered_here(self.endpoint.id, mark::bare(reply));
            }
            let subject = deliver_as.unwrap_or_else(|| self.source.subject(message));
            let subject = if result.has_path { mark::bare(subject) } else { subject };
            for sub in &target.subs {
                if !self.make_room(out) {
                    return;
                }
                let to = if result.has_path { mark::PATH } else { sub.subject() };
                let gets_it = self.is_granted(message, Some(subject), sub, (target, result), to)
                    && (picked
                        || self.careful(message, Some(subject), sub)
                            && self.admit(sub, target, 1) == 1);
                if !gets_it {
                    continue;
                }
                let (from, unmarked) = (out.bytes.len(), self.unmarked(subject, sub));
                self.msgs += 1;
                self.bytes += u64::from(message.size);
                let headers = message.has_headers() && self.flags & flag::HEADERS != 0;
                let shown = unmarked.as_deref().unwrap_or(subject);
                out.rewritten(&self.source, message, Some(shown), sub, headers);
                self.after(message, &out.bytes[from..]);
            }
        }
    }

    /// Formats the message that a member of a queue group was picked for.
    fn member(&mut self, out: &mut Output, note: &Note, result: &Matched) {
        let target = &result.members[note.index()];
        let sub = &target.subs[0];
        let message = &self.messages[note.first as usize];
        let (from, deliver_as) = (out.bytes.len(), note.delivers_as(result, target));
        if !self.is_granted(message, deliver_as, sub, (target, result), sub.subject()) {
            return;
        }
        self.one_unmarked(out, message, deliver_as, sub);
        if self.flags & flag::SPECIAL != 0 {
            self.after(message, &out.bytes[from..]);
        }
    }

    /// Counts `n` deliveries and returns how many of them the subscription takes. Notes an
    /// exhausted subscription, even if it took nothing: its client may have set the maximum just
    /// after the last message.
    #[inline]
    fn admit(&mut self, sub: &Arc<Subscription>, target: &Target, n: u64) -> u64 {
        if sub.is_closed() {
            return 0;
        }
        let allowed = sub.deliver(n);
        if sub.exhausted() {
            self.ended.push(Ended::new(self.endpoint, sub, target));
        }
        allowed
    }

    #[inline]
    fn one(
        &mut self,
        out: &mut Output,
        message: &Message,
        deliver_as: Option<&[u8]>,
        sub: &Subscription,
    ) {
        self.msgs += 1;
        self.bytes += u64::from(message.size);
        if message.has_headers() && self.flags & flag::HEADERS == 0 {
            out.rewritten(&self.source, message, deliver_as, sub, false);
        } else {
            out.message(&self.source, message, deliver_as, sub);
        }
    }

    /// Like [`Self::one`], for a subscription that may be an inbox with its user's mark.
    #[inline]
    fn one_unmarked(
        &mut self,
        out: &mut Output,
        message: &Message,
        deliver_as: Option<&[u8]>,
        sub: &Subscription,
    ) {
        if self.flags & flag::GRANTS == 0 {
            return self.one(out, message, deliver_as, sub);
        }
        let subject = deliver_as.unwrap_or_else(|| self.source.subject(message));
        self.one(out, message, self.unmarked(subject, sub).as_deref().or(deliver_as), sub);
    }

    /// `subject` as the client wrote it, if the server has put a mark into that inbox.
    fn unmarked(&self, subject: &[u8], sub: &Subscription) -> Option<Joined> {
        let is_marked = self.flags & flag::GRANTS != 0 && mark::is_marked_inbox(sub.subject());
        is_marked.then(|| mark::unmarked(subject))?
    }

    /// Formats the rest of a run, whose `first` message begins at `from` in the output.
    fn others(
        &mut self,
        out: &mut Output,
        from: usize,
        first: &Message,
        others: &[Message],
        deliver_as: Option<&[u8]>,
        sub: &Subscription,
    ) {
        let has_headers = first.has_headers() || others.iter().any(Message::has_headers);
        if has_headers && self.flags & flag::HEADERS == 0 {
            return others.iter().for_each(|message| self.one(out, message, deliver_as, sub));
        }
        self.msgs += others.len() as u64;
        self.bytes += others.iter().map(|message| u64::from(message.size)).sum::<u64>();
        // All have the same subject, so each begins as the first did, except for the H of HMSG.
        let from = from + usize::from(first.has_headers());
        let subject_len = deliver_as.map_or(first.subject_len as usize, <[u8]>::len);
        let opening = from..from + "MSG".len() + 1 + subject_len + 1 + sub.sid().len() + 1;
        out.repeat(&self.source, opening, others);
    }

    /// Whether permissions allow this delivery.
    fn careful(&self, message: &Message, deliver_as: Option<&[u8]>, sub: &Subscription) -> bool {
        if self.flags & flag::DENY_FILTER == 0 {
            return true;
        }
        let subject = deliver_as.unwrap_or_else(|| self.source.subject(message));
        !self.endpoint.delivery_denied(subject, sub.listed_queue())
    }

    /// Whether a user with grants may read this message, if it is a consumer's delivery that comes by `to`.
    /// If not, the subscription ends, and the consumer gets its deliveries back ([`super::untaken`]).
    #[inline]
    fn is_granted(
        &mut self,
        message: &Message,
        deliver_as: Option<&[u8]>,
        sub: &Arc<Subscription>,
        (target, result): (&Target, &Matched),
        to: &[u8],
    ) -> bool {
        if self.flags & flag::GRANTS == 0 {
            return true;
        }
        let reply = self.source.reply(message);
        let ack = ReturnPath::split(reply).map_or(reply, |(_, reply)| reply);
        let subject = deliver_as.unwrap_or_else(|| self.source.subject(message));
        if !ack.starts_with(b"$JS.ACK.") {
            return !sub.is_refused();
        }
        if !sub.is_refused() && self.endpoint.may_get_delivery(to, ack, subject) {
            return true;
        }
        sub.refuse();
        // Outside of queue groups, another subscriber of the deliver subject gets the same delivery.
        let takes_it =
            |other: &Arc<Subscription>| !other.is_closed() && other.subject() == sub.subject();
        let is_taken =
            sub.queue().is_empty() && result.targets.iter().flat_map(|it| &it.subs).any(takes_it);
        let untaken = (!is_taken).then_some(ack);
        Ended::new(self.endpoint, sub, target).note_refused(untaken, self.ended);
        false
    }

    /// Does what reply tracking and protocol tracing need after a delivery.
    fn after(&self, message: &Message, written: &[u8]) {
        if self.flags & flag::TRACK_REPLIES != 0 {
            let reply = self.source.reply(message);
            let reply = ReturnPath::split(reply).map_or(reply, |(_, reply)| reply);
            // By asking itself, a connection could earn the right to publish to a shared inbox.
            let asks_itself = self.endpoint.id == self.by.endpoint.id
                && !self.by.posted
                && !mark::has_path(reply)
                && !self.endpoint.awaits_reply(reply)
                && self.by.scope.account.has_other_listeners(reply, self.endpoint);
            if !reply.is_empty() && !asks_itself {
                self.endpoint.track_reply(reply, self.by.now);
            }
        }
        if self.flags & flag::TRACE != 0
            && let Some(owner) = self.endpoint.owner()
        {
            let line = written.split(|b| *b == b'\r').next().unwrap_or_default();
            let payload = self.source.args_and_payload(message).1;
            let header_len = self.source.parts(message).1.len();
            let stripped = self.flags & flag::HEADERS == 0;
            let (payload, header_len) = match payload.get(header_len..) {
                Some(rest) if stripped => (rest, 0),
                _ => (payload, header_len),
            };
            owner.trace_delivery(line, payload, header_len);
        }
    }
}
