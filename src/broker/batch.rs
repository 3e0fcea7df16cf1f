//! Delivers the messages of one read.
//!
//! The session adds the messages that it parsed from one read. Consecutive messages with the same
//! match result form a run, and each target of a run gets a 16-byte note instead of a copy. At the
//! end, the batch formats the output of one target after the other into a buffer that stays in the
//! processor's cache, and writes it itself (see [`super::outbound`]).

mod disk;
mod flush;
mod forwarded;
mod posted;

use super::account::Account;
use super::cache::{Cache, Scope};
use super::delivery::{CONTROL, MEMBER, Note, OWN_SUBJECT, PREFIXED_REPLY};
use super::endpoint::{Endpoint, flag};
use super::format::{HAS_HEADERS, IN_SIDE, Message, Output};
use super::hub::Hub;
use super::kind::Kind;
use super::matched::{Matched, Target, Verdict};
use super::posts::{Dropped, Posts};
use super::publish_pause::ActivePauses;
use super::return_path::{answer_targets, redirected};
use super::rounds::Round;
use super::sub::Subscription;
use super::sublist::Change;
use crate::base::disk::DiskUse;
use crate::base::limits::{
    DELIVERIES_PER_FLUSH, INPUT_PER_FLUSH, LONG_TURN_TIME, MESSAGES_PER_FLUSH, OUTPUT_PER_WRITE,
    READ_SCRATCH,
};
use crate::base::{Mono, Rng};
use crate::wire::line::{Arg, Unfit};
use crate::wire::mark;
use hashbrown::HashMap;
use std::rc::Rc;
use std::sync::Arc;

/// A parsed message, as offsets into the batch's input.
#[derive(Clone, Copy, Debug)]
pub struct Publication<'a> {
    /// The subject it was published to.
    pub subject: &'a [u8],
    /// The reply subject; empty if there is none.
    pub reply: &'a [u8],
    /// The header size as the client wrote it; empty without headers.
    pub header_size: &'a [u8],
    /// The total size as the client wrote it.
    pub size: &'a [u8],
    /// Headers and body.
    pub payload: &'a [u8],
    /// Offset of the subject in the input.
    pub at: usize,
    /// Whether the input from `subject` to the final CRLF has exactly the form that a `MSG` needs,
    /// without white space in the subjects. The batch checks and rebuilds other messages.
    pub canonical: bool,
}

impl Publication<'_> {
    /// Checks that the subjects can be arguments of a line.
    fn check(&self) -> Result<(), Unfit> {
        Arg::new(self.subject).and(Arg::optional(self.reply)).map(drop)
    }
}

/// An endpoint that gets messages.
#[derive(Debug)]
pub(super) struct Touched {
    pub endpoint: Arc<Endpoint>,
    pub notes: Vec<Note>,
    /// The position in a trace that another server gets with a traced message.
    pub hop: Option<Box<str>>,
}

/// A subscription that reached its maximum of deliveries, or was refused one.
#[derive(Debug)]
pub(super) struct Ended {
    endpoint: Arc<Endpoint>,
    sub: Arc<Subscription>,
    /// The subscription's account, if the message reached it through an import.
    importer: Option<Arc<Account>>,
    /// The reply subjects of the deliveries that go back to their consumers.
    untaken: Vec<Box<[u8]>>,
}

impl Ended {
    pub(super) fn new(endpoint: &Arc<Endpoint>, sub: &Arc<Subscription>, target: &Target) -> Self {
        let importer = target.import.as_ref().and_then(|import| import.account.upgrade());
        Self { endpoint: endpoint.clone(), sub: sub.clone(), importer, untaken: Vec::new() }
    }

    /// Notes in `all` that this subscription was refused, and the delivery to give back, if any.
    pub(super) fn note_refused(self, ack: Option<&[u8]>, all: &mut Vec<Self>) {
        let ack = ack.map(Box::from);
        match all.last_mut().filter(|last| Arc::ptr_eq(&last.sub, &self.sub)) {
            Some(last) => last.untaken.extend(ack),
            None => all.push(Self { untaken: Vec::from_iter(ack), ..self }),
        }
    }
}

/// The run of messages that the batch is extending.
#[derive(Clone, Copy, Debug)]
struct Run {
    first: u32,
    result: u32,
    /// Id of the publishing connection.
    publisher: u64,
    /// Id of its account.
    account: u32,
    /// Flag bits for the run's notes.
    marks: u32,
}

/// What the reader of a batch knows about congested routes and gateways.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Congestion {
    /// The reader never waits for one.
    Ignored,
    /// There was none when the read began.
    Absent,
    /// There was one. The reader stops after the first operation that adds to its output.
    Present,
}

/// The messages of one read, and their targets.
#[derive(Debug)]
pub struct Batch {
    cache: Cache,
    rng: Rng,
    round: Round,
    /// See [`Batch::begin_read`].
    read: Round,
    stamp: u64,
    pub(super) messages: Vec<Message>,
    results: Vec<Rc<Matched>>,
    /// For each result, the length of the deliver subject, which precedes the message's own subject
    /// in the input; 0 if the two are the same.
    sent_to: Vec<u32>,
    run: Option<Run>,
    /// [`OWN_SUBJECT`] while messages of consumers are added.
    marks: u32,
    /// The `sent_to` value of the messages being added.
    to_len: u32,
    /// See [`Publisher::origin`].
    origin: Vec<u8>,
    /// Subject of the current run, if its result has queue groups.
    run_subject: Vec<u8>,
    pub(super) touched: Vec<Touched>,
    by_endpoint: HashMap<u64, u32>,
    /// Empty note lists for reuse, and their total capacity in notes.
    spare: Vec<Vec<Note>>,
    spare_notes: usize,
    /// Deliveries that the messages so far will cause.
    deliveries: usize,
    /// Most connections that one of them goes to.
    widest: usize,
    /// The read has taken so long, or caused so many answers, that it should be delivered.
    pub(super) overdue: bool,
    /// A subscriber so far behind that the publisher should wait for it briefly.
    behind: Option<Arc<Endpoint>>,
    congestion: Congestion,
    /// Reformatted copies of messages whose input did not have the form of a `MSG`.
    side: Vec<u8>,
    /// `PONG`, `+OK` and `-ERR` for the publisher itself.
    pub(super) control: Vec<u8>,
    out: Output,
    ended: Vec<Ended>,
    /// Whether a member of a queue group was picked since this was cleared.
    has_picked: bool,
    /// Subscriptions that the publisher added or removed since its last message.
    changes: Vec<Change>,
    pub(super) in_msgs: u64,
    in_bytes: u64,
    /// Messages and work that services left during this delivery.
    pub(super) posts: Posts,
    /// The service that filled `posts`.
    poster: Option<Arc<Endpoint>>,
    /// See [`Batch::limit_disk_use`].
    disk_use: Option<DiskUse>,
    /// The account of the last messages that were parked in this turn.
    parked_in: Option<Arc<Account>>,
}

/// The publisher of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Publisher<'a> {
    /// What all endpoints of the server share.
    pub hub: &'a Arc<Hub>,
    /// The publishing connection.
    pub endpoint: &'a Arc<Endpoint>,
    /// The messages are [`Posts`]. Those of several services are delivered together, so `endpoint`
    /// then says nothing about who sent them.
    pub posted: bool,
    /// Account and permissions.
    pub scope: Scope<'a>,
    /// The leaf node cluster that the messages came from and must not return to; usually empty.
    pub origin: &'a [u8],
    /// The time that the whole batch uses.
    pub now: Mono,
    /// A time after which the messages were sent: for those of a route, when the last PING left whose PONG came
    /// before them. Other messages count as sent when they arrive.
    pub sent_after: Mono,
}

impl Publisher<'_> {
    /// The connection that sent the messages; `None` if the server did.
    pub fn connection(&self) -> Option<&Arc<Endpoint>> {
        (!self.posted).then_some(self.endpoint)
    }

    /// Whether the messages are the server's own, such as those of Raft, which limits them itself.
    /// Answers on a return path are only matched as such.
    pub(super) fn is_server_itself(&self) -> bool {
        self.scope.from == Kind::Internal && !self.endpoint.kind.is_server()
    }

    /// Whether the messages began in the system account. Its imports bring those of tenants.
    pub(super) fn is_system(&self) -> bool {
        self.scope.account.is_system && self.scope.relayed.is_empty()
    }
}

impl Batch {
    pub(super) fn new(hub: &Hub) -> Self {
        Self {
            cache: Cache::new(),
            rng: hub.rng(),
            round: hub.rounds.worker(),
            read: hub.publish_pauses.reads.worker(),
            stamp: 1,
            messages: Vec::with_capacity(INPUT_PER_FLUSH / size_of::<Message>()),
            results: Vec::new(),
            sent_to: Vec::new(),
            run: None,
            marks: 0,
            to_len: 0,
            origin: Vec::new(),
            run_subject: Vec::new(),
            touched: Vec::new(),
            by_endpoint: HashMap::new(),
            spare: Vec::new(),
            spare_notes: 0,
            deliveries: 0,
            widest: 0,
            overdue: false,
            behind: None,
            congestion: Congestion::Ignored,
            side: Vec::new(),
            control: Vec::new(),
            out: Output::with_capacity(2 * INPUT_PER_FLUSH),
            ended: Vec::new(),
            has_picked: false,
            changes: Vec::new(),
            in_msgs: 0,
            in_bytes: 0,
            posts: Posts::default(),
            poster: None,
            disk_use: None,
            parked_in: None,
        }
    }

    /// Prepares for another task. The batch belongs to the thread, and a turn that ended late must
    /// not make the next one deliver its first message alone.
    pub(super) fn begin_turn(&mut self) {
        self.overdue = false;
        // What a service published may have left one, which is none of the next reader's.
        self.behind = None;
        self.congestion = Congestion::Ignored;
        (self.disk_use, self.parked_in) = (None, None);
    }

    /// Begins a read of a client or leaf node. The batch [is full](Self::is_full) as soon as it
    /// [is held up](Self::is_held_up), so that no later operation can skip the wait or add to it.
    /// If the server has holds, the reader must check each message against them.
    #[inline]
    pub(crate) fn begin_read(&mut self, hub: &Hub) -> Option<ActivePauses> {
        self.congestion = match hub.congested_link() {
            Some(_) => Congestion::Present,
            None => Congestion::Absent,
        };
        self.read.begin(0);
        hub.publish_pauses.active()
    }

    /// Ends that read, after its flush.
    #[inline]
    pub(crate) fn end_read(&self) {
        self.read.end();
    }

    /// Whether the reader has added output to a congested route or gateway, and must wait for it.
    #[inline]
    pub fn is_held_up(&self) -> bool {
        self.behind.as_ref().is_some_and(|link| link.is_congested())
            && self.congestion != Congestion::Ignored
    }

    /// Where [`super::service::publish`] puts messages.
    pub(super) fn posts(&mut self) -> &mut Posts {
        &mut self.posts
    }

    /// Counts an incoming message and returns its match result.
    ///
    /// # Errors
    /// When the publisher may not publish to the subject; the match result names the mapped one.
    #[inline(always)]
    pub fn admit(
        &mut self,
        by: &Publisher<'_>,
        publication: &Publication<'_>,
    ) -> Result<Rc<Matched>, Rc<Matched>> {
        if !self.changes.is_empty() {
            self.apply_changes(by);
        }
        self.in_msgs += 1;
        self.in_bytes += publication.payload.len() as u64;
        let result = self.look_up(by, publication.subject);
        if result.verdict != Verdict::Allowed {
            return admit_response(by, publication.subject, result);
        }
        if by.scope.account.return_paths.may_answer()
            && let Some(back) = answer_targets(by, by.endpoint.id, b"", publication.subject)
        {
            return Ok(back);
        }
        Ok(result)
    }

    /// The targets of a message that takes the place of one that was counted. The caller must have
    /// checked the permission for it.
    pub(crate) fn targets(&mut self, by: &Publisher<'_>, subject: &[u8]) -> Rc<Matched> {
        self.look_up(by, subject)
    }

    /// Finds a message's targets. A weighted mapping picks a destination per message.
    #[inline(always)]
    fn look_up(&mut self, by: &Publisher<'_>, key: &[u8]) -> Rc<Matched> {
        let result = self.cache.lookup(&by.scope, key);
        let result = match result.draw {
            true => self.cache.draw(&by.scope, key, &mut self.rng),
            false => result,
        };
        if let Some(effort) = self.cache.take_effort() {
            // The batch holds each new result until it is delivered.
            self.deliveries += effort;
            if result.lacks_imports {
                by.hub.warn_dropped(&by.scope.account.name, Dropped::OverlappingImports);
            }
            self.check_time(by);
        }
        result
    }

    #[inline(never)]
    fn check_time(&mut self, by: &Publisher<'_>) {
        self.overdue |= by.hub.env.clock().now() >= by.now.after(LONG_TURN_TIME);
    }

    /// Adds an admitted message.
    #[inline(always)]
    pub fn deliver(
        &mut self,
        by: &Publisher<'_>,
        publication: &Publication<'_>,
        result: Rc<Matched>,
    ) {
        match result.is_empty() {
            true => self.recycle(result),
            false => self.add(by, publication, result),
        }
    }

    /// Adds an admitted message, delivers everything and tells whether anybody got that message.
    /// `input` is the same as for [`Batch::flush`].
    #[cold]
    pub fn deliver_now(
        &mut self,
        by: &Publisher<'_>,
        publication: &Publication<'_>,
        result: Rc<Matched>,
        input: &[u8],
    ) -> bool {
        if result.is_empty() {
            self.recycle(result);
            return false;
        }
        self.flush(by, input);
        self.add(by, publication, result);
        self.flush(by, input) > 0
    }

    /// Adds or removes a subscription of the publisher. The change applies before the publisher's
    /// next message and before any answer to what it sends next.
    pub fn change(&mut self, change: Change) {
        self.changes.push(change);
        self.overdue |= self.congestion == Congestion::Present;
    }

    /// Applies the changes that the publisher has made so far.
    #[cold]
    pub(crate) fn apply_changes(&mut self, by: &Publisher<'_>) {
        by.scope.account.sublist.apply(&mut self.changes);
        // Changes of interest are output to other servers, which is never dropped.
        if let Some(link) = by.hub.jammed_link() {
            self.behind = Some(link);
            self.overdue |= self.is_held_up();
        }
        self.changes.shrink_to(READ_SCRATCH / size_of::<Change>());
    }

    /// Whether no messages wait for delivery.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Whether the batch should deliver before it takes more operations. The reader should then
    /// yield if its turn is over.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.overdue || self.has_many_deliveries()
    }

    #[inline]
    fn has_many_deliveries(&self) -> bool {
        self.deliveries >= DELIVERIES_PER_FLUSH
            && self.deliveries >= self.widest * MESSAGES_PER_FLUSH
    }

    /// Takes the subscriber that fell so far behind that the publisher should wait for it briefly.
    pub fn take_behind(&mut self) -> Option<Arc<Endpoint>> {
        self.behind.take()
    }

    /// Whether a request is certain to have a responder. If not, [`Batch::deliver_now`] finds out.
    #[inline]
    pub fn has_responder(&self, by: &Publisher<'_>, subject: &[u8], result: &Matched) -> bool {
        if result.import_responds.get() == self.stamp || result.reaches_somebody(by.endpoint.id) {
            return true;
        }
        let subject = result.delivered_as(subject);
        let mut subs = result.targets.iter().flat_map(|target| &target.subs);
        let responds = subs.any(|sub| by.scope.account.import_responds(sub, subject));
        if responds && result.free_tail == 0 {
            result.import_responds.set(self.stamp);
        }
        responds
    }

    fn recycle(&mut self, result: Rc<Matched>) {
        if Rc::strong_count(&result) == 1 {
            self.cache.recycle(Some(result));
        }
    }

    #[inline(always)]
    fn add(&mut self, by: &Publisher<'_>, publication: &Publication<'_>, result: Rc<Matched>) {
        if !publication.canonical {
            if let Err(why) = publication.check() {
                return by.hub.warn_dropped(&by.scope.account.name, why.into());
            }
            if self.marks & PREFIXED_REPLY == 0 && mark::has_path(publication.reply) {
                return self.add_with_path(by, publication, result);
            }
        }
        let index = self.messages.len() as u32;
        self.deliveries += result.deliveries();
        let same = self.run.is_some()
            && self.results.last().is_some_and(|last| Rc::ptr_eq(last, &result))
            && result.makes_runs();
        if !same {
            self.end_run();
            self.run_subject.clear();
            if !result.groups.is_empty() {
                self.run_subject.extend_from_slice(publication.subject);
            }
            self.widest = self.widest.max(result.targets.len());
            if self.congestion == Congestion::Present {
                self.overdue |= result.reaches_congested_link();
            }
            self.results.push(result);
            self.sent_to.push(self.to_len);
            let result = self.results.len() as u32 - 1;
            let (publisher, account, marks) = (by.endpoint.id, by.scope.account.id, self.marks);
            self.run = Some(Run { first: index, result, publisher, account, marks });
        }
        let message = self.message(publication);
        self.messages.push(message);
    }

    /// Adds a request whose reply subject has got a path. All messages of a run have the same marks.
    #[inline(never)]
    fn add_with_path(
        &mut self,
        by: &Publisher<'_>,
        request: &Publication<'_>,
        result: Rc<Matched>,
    ) {
        self.end_run();
        self.marks |= PREFIXED_REPLY;
        self.add(by, request, result);
        self.end_run();
        self.marks &= !PREFIXED_REPLY;
    }

    #[inline(always)]
    fn message(&mut self, publication: &Publication<'_>) -> Message {
        let headers = if publication.header_size.is_empty() { 0 } else { HAS_HEADERS };
        let (subject, size) = (publication.subject, publication.payload.len());
        let rest = |p: &Publication<'_>| {
            let reply = if p.reply.is_empty() { 0 } else { p.reply.len() + 1 };
            let header = if p.header_size.is_empty() { 0 } else { p.header_size.len() + 1 };
            subject.len() + 1 + reply + header + p.size.len() + 2 + size + 2
        };
        let (at, len) = if publication.canonical {
            (publication.at as u32, rest(publication))
        } else {
            (self.rebuild(publication) as u32 | IN_SIDE, rest(publication))
        };
        Message {
            at: at | headers,
            len: len as u32,
            size: size as u32,
            subject_len: subject.len() as u32,
        }
    }

    #[cold]
    fn rebuild(&mut self, publication: &Publication<'_>) -> usize {
        let at = self.side.len();
        let args = [publication.reply, publication.header_size, publication.size];
        self.side.extend_from_slice(publication.subject);
        for arg in args.into_iter().filter(|arg| !arg.is_empty()) {
            self.side.push(b' ');
            self.side.extend_from_slice(arg);
        }
        self.side.extend_from_slice(b"\r\n");
        self.side.extend_from_slice(publication.payload);
        self.side.extend_from_slice(b"\r\n");
        at
    }

    /// Adds output for the publisher itself, in order with what it gets delivered.
    pub fn control(&mut self, me: &Arc<Endpoint>, bytes: &[u8]) {
        self.end_run();
        let first = self.control.len() as u32;
        self.control.extend_from_slice(bytes);
        self.overdue |= self.control.len() >= OUTPUT_PER_WRITE;
        let note = Note { first, count: bytes.len() as u32, result: CONTROL, target: 0 };
        let at = self.touch(me);
        self.touched[at as usize].notes.push(note);
    }

    /// Ends the current run, so that later messages can use other subscriptions or permissions.
    pub fn end_run(&mut self) {
        let Some(run) = self.run.take() else { return };
        let count = self.messages.len() as u32 - run.first;
        let result = self.results[run.result as usize].clone();
        for (i, target) in result.targets.iter().enumerate() {
            if let Some(at) = self.place(target) {
                let target = i as u32 | run.marks;
                let note = Note { first: run.first, count, result: run.result, target };
                self.touched[at as usize].notes.push(note);
            }
        }
        // Pick queue members last: a connection gets a message for its plain subscriptions first.
        if !result.groups.is_empty() {
            self.pick(run, count, &result);
        }
    }

    /// Picks one member of every queue group for each message of a run.
    fn pick(&mut self, run: Run, count: u32, result: &Matched) {
        self.round.begin(run.account);
        let published = std::mem::take(&mut self.run_subject);
        for first in run.first..run.first + count {
            for group in &result.groups {
                let first_asked = group.draw(&result.members, &mut self.rng);
                for asked in 0..group.len {
                    if group.stops_at(asked, &result.members) {
                        break;
                    }
                    let member = group.member(first_asked, asked);
                    let target = &result.members[member as usize];
                    let Some(at) = self.place(target) else { continue };
                    let touched = &mut self.touched[at as usize];
                    let endpoint = &touched.endpoint;
                    if endpoint.flags() & flag::SILENT != 0
                        && group.has_heard_member(first_asked, asked, &result.members)
                    {
                        continue;
                    }
                    let sub = &target.subs[0];
                    let subject = result.delivers_as(target).unwrap_or(&published);
                    // Count the delivery now, so that a member whose maximum other publishers used
                    // up is skipped.
                    let gets_it = !target.leads_back(sub.origin(), &self.origin)
                        && (run.marks & OWN_SUBJECT != 0
                            || !endpoint.is_barred_from(subject, sub.queue()))
                        && deliverable(run.publisher, endpoint, sub, subject)
                        && sub.deliver(1) == 1;
                    if !gets_it {
                        continue;
                    }
                    if sub.exhausted() {
                        self.ended.push(Ended::new(endpoint, sub, target));
                    }
                    let target = member | MEMBER | run.marks;
                    touched.notes.push(Note { first, count: 1, result: run.result, target });
                    self.has_picked = true;
                    break;
                }
            }
        }
        self.run_subject = published;
    }

    /// The index of a target in this batch; `None` when its connection is gone.
    #[inline]
    fn place(&mut self, target: &Target) -> Option<u32> {
        let (stamp, at) = target.slot.get();
        if stamp == self.stamp {
            return Some(at);
        }
        let endpoint = target.endpoint.upgrade()?;
        let at = self.touch(&endpoint);
        target.slot.set((self.stamp, at));
        Some(at)
    }

    fn touch(&mut self, endpoint: &Arc<Endpoint>) -> u32 {
        let next = self.touched.len() as u32;
        let at = *self.by_endpoint.entry(endpoint.id).or_insert(next);
        if at == next {
            let notes = self.spare.pop().unwrap_or_default();
            self.spare_notes -= notes.capacity();
            self.touched.push(Touched { endpoint: endpoint.clone(), notes, hop: None });
        }
        at
    }
}

/// Whether this member of a queue group can get a message; otherwise another member is picked.
fn deliverable(
    publisher: u64,
    endpoint: &Arc<Endpoint>,
    sub: &Arc<Subscription>,
    subject: &[u8],
) -> bool {
    let flags = endpoint.flags();
    let echo = endpoint.id != publisher || flags & flag::NO_ECHO == 0;
    let permitted =
        || flags & flag::DENY_FILTER == 0 || !endpoint.delivery_denied(subject, sub.listed_queue());
    let takes_it = echo
        && flags & flag::UNWRITABLE == 0
        && endpoint.closing().is_none()
        && !sub.is_closed()
        && !sub.exhausted()
        && !endpoint.skips_messages()
        && permitted();
    // A refused member gives a delivery back to its consumer.
    takes_it || sub.is_refused()
}

/// Admits a message that only `allow_responses` can allow. It takes the paths of its request.
#[cold]
fn admit_response(
    by: &Publisher<'_>,
    published: &[u8],
    result: Rc<Matched>,
) -> Result<Rc<Matched>, Rc<Matched>> {
    if result.verdict == Verdict::Reserved || by.endpoint.flags() & flag::TRACK_REPLIES == 0 {
        return Err(result);
    }
    let to = result.delivered_as(published);
    let Some(paths) = by.endpoint.reply_allowed(to, by.now) else { return Err(result) };
    if by.scope.account.return_paths.may_answer()
        && let Some(back) = answer_targets(by, by.endpoint.id, &paths, published)
    {
        return Ok(back);
    }
    Ok(if paths.is_empty() {
        result
    } else {
        redirected(&by.scope, [&paths[..], to].concat(), None)
    })
}
