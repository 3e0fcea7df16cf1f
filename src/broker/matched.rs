//! The result of matching a subject, grouped by connection for delivery.

use super::account::Account;
use super::cache::{Importers, Scope};
use super::endpoint::{Endpoint, flag};
use super::kind::Kind;
use super::links::{ImportId, Importer, is_jetstream_local};
use super::sub::Subscription;
use super::sublist::Collect;
use crate::base::Rng;
use crate::base::limits::OVERLAPPING_MATCHES_MAX;
use crate::base::sorted::{Sort as _, SortedMap, SortedSet};
use crate::config::accounts::ImportedSubjects;
use crate::wire::mark;
use crate::wire::subject::{is_gateway_reply, is_server_request, split_return_path};
use smallvec::SmallVec;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// The targets of a subject, for one account and one set of permissions.
///
/// Belongs to one worker thread. It holds endpoints weakly, so that a cached result does not keep a
/// closed connection's socket open.
#[derive(Debug, Default)]
pub struct Matched {
    /// Plain subscriptions, grouped by endpoint.
    pub targets: Vec<Target>,
    /// Queue groups, as ranges of `members`.
    pub groups: Vec<Group>,
    /// Members of all groups.
    pub members: Vec<Target>,
    /// Number of plain subscriptions.
    plain: usize,
    /// Bytes of the subjects that importers see.
    renamed_bytes: usize,
    /// What [`Matched::deliveries`] returns.
    deliveries: usize,
    /// Whether the publisher may publish to this subject.
    pub verdict: Verdict,
    /// Whether the subject is literal and has no empty tokens, as pedantic clients require.
    pub valid: bool,
    /// The subject that a mapping delivers under instead of the published one.
    pub deliver_as: Option<Box<[u8]>>,
    /// Whether the subject has a user's path, which comes off at the delivery.
    pub(super) has_path: bool,
    /// Whether a mapping picks a destination for each message. The other fields then mean nothing.
    pub draw: bool,
    /// Whether an account gets the message through several imports, so that a connection may be the
    /// target of more than one.
    imported_twice: bool,
    /// Whether imports were left out; see [`OVERLAPPING_MATCHES_MAX`].
    pub(super) lacks_imports: bool,
    /// Bytes at the end of the subject in which other subjects with this result may differ
    /// ([`super::family`]); 0 if the result is for one subject.
    pub(super) free_tail: usize,
    /// The last batch that found a responder behind a service import.
    pub(super) import_responds: Cell<u64>,
    /// The [`DETOUR`]s to name if the message goes to a route: none, unless it came by one.
    pub(super) detours: u8,
    /// All matching subscriptions of the publisher's account, if the cache has asked for them.
    pub(super) basis: Option<Vec<Arc<Subscription>>>,
}

/// A message that falls back to another route names this like a queue group, once for each such step.
/// A server may announce a group whose members do not match, so the steps need a limit.
pub(super) const DETOUR: &[u8] = b"$NATS.DETOUR";
const DETOURS_MAX: u8 = 2;

/// Whether a subject may be published to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// The publisher may publish.
    #[default]
    Allowed,
    /// The publisher may only publish if this answers a request (`allow_responses`).
    Denied,
    /// Nobody may publish: the subject is reserved for servers.
    Reserved,
}

/// How an account that imports a message gets it.
#[derive(Debug)]
pub struct Imported {
    /// The importing account.
    pub account: Weak<Account>,
    /// The subject that its subscribers see.
    pub subject: Box<[u8]>,
    /// The subjects of the import.
    pub subjects: Arc<ImportedSubjects>,
    id: ImportId,
}

/// The subscriptions of one endpoint that match.
#[derive(Debug)]
pub struct Target {
    /// The endpoint that owns them.
    pub endpoint: Weak<Endpoint>,
    /// A message is delivered once for each, in this order.
    pub subs: SmallVec<[Arc<Subscription>; 1]>,
    /// The last batch that had this target, and the target's index there.
    pub slot: Cell<(u64, u32)>,
    /// `None` if the endpoint is in the publisher's account.
    pub import: Option<Rc<Imported>>,
}

/// One queue group.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    /// Index of its first member.
    pub start: u32,
    /// Number of members.
    pub len: u32,
    /// Number of nearest members, which come first and are tried first.
    near: u32,
    /// Number of members before the fallbacks; see [`Builder::falls_back`].
    direct: u32,
    /// Total weight of the nearest members.
    weight: u32,
}

impl Group {
    /// Picks the member to try first, at random by weight.
    #[inline]
    pub(super) fn draw(&self, members: &[Target], rng: &mut Rng) -> u32 {
        let draw = rng.below(u64::from(self.weight.max(1))) as u32;
        if self.weight == self.near { draw } else { self.heaviest(members, draw) }
    }

    /// The near member that stands for subscriber number `draw`.
    #[cold]
    fn heaviest(&self, members: &[Target], mut draw: u32) -> u32 {
        let near = &members[self.start as usize..][..self.near as usize];
        for (at, member) in (0..).zip(near) {
            match draw.checked_sub(member.subs[0].weight()) {
                Some(rest) => draw = rest,
                None => return at,
            }
        }
        0
    }

    /// Whether to stop after `asked` members refused a message. Fallbacks replace only ended
    /// members; otherwise two servers whose members always refuse would bounce it forever.
    #[inline]
    pub(super) fn stops_at(&self, asked: u32, members: &[Target]) -> bool {
        let remains = |member: &Target| !member.subs[0].is_closed() && !member.subs[0].exhausted();
        asked == self.direct && members[self.start as usize..][..asked as usize].iter().any(remains)
    }

    /// Whether one of the near members after attempt `asked` is not behind a [silent](flag::SILENT) route.
    #[cold]
    pub(super) fn has_heard_member(&self, first: u32, asked: u32, members: &[Target]) -> bool {
        let later =
            (asked + 1..self.near).map(|asked| &members[self.member(first, asked) as usize]);
        later.filter_map(|it| it.endpoint.upgrade()).any(|it| it.flags() & flag::SILENT == 0)
    }

    /// The index of the member to try after `asked` attempts that began at `first`.
    #[inline]
    pub(super) fn member(&self, first: u32, asked: u32) -> u32 {
        self.start
            + match asked < self.near {
                true => (first + asked) % self.near,
                false => asked,
            }
    }
}

impl Target {
    fn new(sub: &Arc<Subscription>, import: Option<Rc<Imported>>) -> Self {
        Self {
            endpoint: sub.endpoint().clone(),
            subs: SmallVec::from_buf([sub.clone()]),
            slot: Cell::default(),
            import,
        }
    }

    /// Whether its `cluster` is `origin`, the one at the far end of the leaf connection that a
    /// message came by. A message returns there only by an import of the hub.
    #[inline]
    pub(super) fn leads_back(&self, cluster: &[u8], origin: &[u8]) -> bool {
        !origin.is_empty()
            && cluster == origin
            && (self.import.is_none() || self.subs[0].kind() == Kind::Hub)
    }

    fn is(&self, sub: &Subscription) -> bool {
        Weak::ptr_eq(&self.endpoint, sub.endpoint())
    }
}

impl Matched {
    /// Whether a service import may be among the targets.
    pub fn may_be_relayed(&self) -> bool {
        self.targets.iter().flat_map(|to| &to.subs).any(|sub| matches!(sub.kind(), Kind::Internal))
    }

    /// The plain subscriptions in the publisher's account.
    pub fn own_subs(&self) -> impl Iterator<Item = &Arc<Subscription>> + Clone {
        self.targets.iter().filter(|target| target.import.is_none()).flat_map(|target| &target.subs)
    }

    /// A result with one of [`Self::own_subs`] for each endpoint that `is_wanted`.
    pub(super) fn only(&self, is_wanted: impl Fn(&Subscription) -> bool) -> Self {
        let own = self.targets.iter().filter(|it| it.import.is_none() && is_wanted(&it.subs[0]));
        let targets: Vec<Target> = own.map(|target| Target::new(&target.subs[0], None)).collect();
        let (plain, deliver_as) = (targets.len(), self.deliver_as.clone());
        Self { targets, plain, deliveries: plain, deliver_as, ..Self::default() }
    }

    /// Empties the result and keeps its memory.
    pub fn clear(&mut self) {
        self.targets.clear();
        self.groups.clear();
        self.members.clear();
        (self.plain, self.renamed_bytes, self.deliveries) = (0, 0, 0);
        self.verdict = Verdict::Allowed;
        self.valid = false;
        self.deliver_as = None;
        (self.has_path, self.draw) = (false, false);
        self.basis = None;
        (self.imported_twice, self.lacks_imports) = (false, false);
        (self.free_tail, self.detours) = (0, 0);
        self.import_responds.set(0);
    }

    /// The subject that `target` sees instead of the published one.
    #[inline]
    pub fn delivers_as<'a>(&'a self, target: &'a Target) -> Option<&'a [u8]> {
        match &target.import {
            None => self.deliver_as.as_deref(),
            Some(import) => Some(&import.subject),
        }
    }

    /// The subject that subscribers see for a message published to `published`.
    pub fn delivered_as<'a>(&'a self, published: &'a [u8]) -> &'a [u8] {
        self.deliver_as.as_deref().unwrap_or(published)
    }

    /// Whether the message is an answer that only one user gets, here or in another cluster.
    pub(crate) fn is_for_one_user(&self) -> bool {
        let is_afar = |to: &[u8]| split_return_path(to).is_some_and(|(_, to)| mark::has_path(to));
        self.has_path || self.deliver_as.as_deref().is_some_and(is_afar)
    }

    /// Whether the message has no targets.
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty() && self.members.is_empty()
    }

    /// Whether a message from `publisher` is certain to have a recipient. If not, only delivering
    /// it shows whether it has one.
    pub fn reaches_somebody(&self, publisher: u64) -> bool {
        let takes_all = |target: &Target| {
            let unlimited = target.subs.iter().any(|sub| sub.max() == 0 && !sub.is_closed());
            unlimited
                && target.endpoint.upgrade().is_some_and(|endpoint| {
                    let flags = endpoint.flags();
                    let echo = endpoint.id != publisher || flags & flag::NO_ECHO == 0;
                    echo && flags & (flag::DENY_FILTER | flag::RELAY) == 0
                        && endpoint.closing().is_none()
                        && !endpoint.skips_messages()
                })
        };
        self.targets.iter().chain(&self.members).any(takes_all)
    }

    /// Whether consecutive messages can be delivered together. They cannot if a connection may get
    /// a message for both a plain subscription and a queue group: it must get both before the next
    /// message.
    pub fn makes_runs(&self) -> bool {
        (self.groups.is_empty() || self.targets.is_empty()) && !self.imported_twice
    }

    /// Most deliveries that one message causes. Members of queue groups count a little, since each
    /// may be asked in vain. So do the names that a line to another server has besides the input.
    #[inline]
    pub fn deliveries(&self) -> usize {
        self.deliveries
    }

    /// Whether a route or gateway that may get the message is congested.
    #[cold]
    pub(super) fn reaches_congested_link(&self) -> bool {
        let all = self.targets.iter().chain(&self.members);
        let links = all.filter(|target| target.subs[0].kind().is_shared());
        links.filter_map(|target| target.endpoint.upgrade()).any(|link| link.is_congested())
    }

    /// Its memory, in subscriptions. Long subjects count as several.
    pub fn memory(&self) -> usize {
        let subjects = self.renamed_bytes + self.deliver_as.as_ref().map_or(0, |it| it.len());
        let basis = self.basis.as_ref().map_or(0, Vec::len);
        basis.max(self.plain + self.members.len()) + subjects / size_of::<Target>()
    }
}

/// Whether the optimistic-mode gateway behind `guess` may have interest in `subject`.
#[cold]
fn may_want(guess: &Subscription, account: &Account, subject: &[u8]) -> bool {
    let owner = guess.endpoint().upgrade().and_then(|endpoint| endpoint.owner());
    owner.is_some_and(|owner| owner.may_want(account, subject))
}

/// How far away a member of a queue group is. The nearest ones share the messages: first a preferred one,
/// then those of this cluster, then leaf nodes, then the nearest other cluster.
fn distance(sub: &Subscription) -> (u8, u32) {
    let of_link = || sub.endpoint().upgrade().map_or(u32::MAX, |endpoint| endpoint.distance());
    match sub.kind() {
        // A routed subscription with an origin cluster belongs to a leaf node of another server.
        Kind::Route if !sub.sid().is_empty() => (1, 0),
        Kind::Client | Kind::Internal | Kind::Route => (0, u32::from(!sub.is_preferred())),
        Kind::Leaf => (1, 0),
        Kind::Hub => (1, of_link()),
        Kind::Gateway => (2, of_link()),
    }
}

/// So many bytes of names in a line count as a delivery.
const BYTES_PER_DELIVERY: usize = 64;

/// Up to this many targets or queue groups, a scan finds one faster than a map.
const SCAN_MAX: usize = 16;

/// A queue group with its members from all matching patterns.
#[derive(Debug)]
struct Gathered {
    name: Box<[u8]>,
    members: Vec<(Arc<Subscription>, Option<Rc<Imported>>)>,
}

/// Collects a match into a [`Matched`].
pub(super) struct Builder<'a> {
    matched: &'a mut Matched,
    by_endpoint: hashbrown::HashMap<usize, usize>,
    /// The queue groups found so far.
    groups: SmallVec<[Gathered; 2]>,
    /// Their indexes, once there are many.
    by_name: SortedMap<Box<[u8]>, usize>,
    scope: &'a Scope<'a>,
    subject: &'a [u8],
    /// The queue groups that may get the message, sorted; `None` for all.
    queues: Option<SmallVec<[&'a [u8]; 2]>>,
    /// The addresses of the importing accounts that have targets.
    importers: SortedSet<usize>,
    /// The import being collected, if any; `first` is the index of its first target.
    import: Option<Rc<Imported>>,
    first: usize,
    /// The subscriptions that this import has matched.
    matches: usize,
    /// Those of earlier imports that matched many, by the address of their account.
    earlier_matches: SortedMap<usize, usize>,
    /// Whether an optimistic-mode gateway was checked, which ties the result to this subject.
    pub guessed: bool,
}

impl<'a> Builder<'a> {
    pub(super) fn new(
        matched: &'a mut Matched,
        scope: &'a Scope<'a>,
        subject: &'a [u8],
        queues: Option<&'a [u8]>,
    ) -> Self {
        let (by_endpoint, groups) = (hashbrown::HashMap::new(), SmallVec::new());
        let queues = queues.map(|queues| {
            let mut names: SmallVec<[&[u8]; 2]> = queues.split(|b| *b == b' ').collect();
            names.order();
            names
        });
        if scope.from == Kind::Route {
            let taken = queues.iter().flatten().filter(|name| **name == DETOUR);
            matched.detours = 1 + taken.take(DETOURS_MAX.into()).count() as u8;
        }
        Self {
            matched,
            by_endpoint,
            groups,
            by_name: SortedMap::new(),
            importers: SortedSet::new(),
            scope,
            subject,
            queues,
            import: None,
            first: 0,
            matches: 0,
            earlier_matches: SortedMap::new(),
            guessed: false,
        }
    }

    /// Returns the filter for subscriptions that get the message. Imported messages go to no server
    /// that applies the import itself, as those behind routes and gateways do. As upstream, they
    /// do not enter service imports either.
    fn takes(&self) -> impl Fn(&Subscription) -> bool + use<'a> {
        let (scope, subject) = (self.scope, self.subject);
        let import = self.import.as_ref().map(|import| import.id);
        // The other side of a leaf connection cannot tell that a message was imported, and would obey it.
        let is_request =
            self.import.as_ref().is_some_and(|import| is_server_request(&import.subject));
        // Gateway replies go only to servers on the return path.
        let returns = is_gateway_reply(subject);
        move |sub| {
            let to = sub.kind();
            if returns {
                return to.is_server() && scope.from.reaches(to) && is_gateway_reply(sub.subject());
            }
            match (to, import) {
                (Kind::Client, _) | (Kind::Internal, None) => true,
                (Kind::Internal | Kind::Route | Kind::Gateway, Some(_)) => false,
                (_, Some(import)) => {
                    scope.from.reaches(to)
                        && !is_request
                        && (!import.is_applied_behind(sub) || is_jetstream_local(subject))
                }
                (_, None) => {
                    scope.from.reaches(to)
                        && (!sub.is_guess() || may_want(sub, scope.account, subject))
                }
            }
        }
    }

    /// Returns the test for fallback queue members: those behind another route. A routed message
    /// goes to them if the local members ended while it was in flight. The requester's own
    /// members have not ended, but are left out on every server, so its request would bounce forever.
    fn falls_back(&self) -> impl Fn(&Subscription) -> bool + use<> {
        let routed = matches!(self.scope.from, Kind::Route)
            && self.matched.detours <= DETOURS_MAX
            && !is_gateway_reply(self.subject)
            && self.scope.importers == Importers::All;
        move |sub| routed && matches!(sub.kind(), Kind::Route)
    }

    /// Whether the account of `importer` may match the message once more.
    pub(super) fn admits(&mut self, importer: &Importer) -> bool {
        let matches = std::mem::take(&mut self.matches);
        // A few cost no more than their import does, and need no entry.
        if let Some(before) = self.import.as_ref().filter(|_| matches > SCAN_MAX) {
            *self.earlier_matches.entry(before.account.as_ptr().addr()).or_default() += matches;
        }
        let earlier = self.earlier_matches.get(&importer.account.as_ptr().addr());
        let is_full = earlier.is_some_and(|count| *count >= OVERLAPPING_MATCHES_MAX);
        self.matched.lacks_imports |= is_full;
        !is_full
    }

    /// The subscriptions that follow belong to `importer`, which sees the message as `subject`.
    pub(super) fn import(&mut self, importer: &Importer, subject: &[u8]) {
        let Importer { account, subjects, id, .. } = importer;
        if let Some(before) =
            self.import.as_ref().filter(|_| self.matched.targets.len() > self.first)
        {
            self.importers.insert(before.account.as_ptr().addr());
        }
        self.matched.imported_twice |= self.importers.contains(&account.as_ptr().addr());
        self.matched.renamed_bytes += subject.len();
        let (account, subject, subjects) = (account.clone(), subject.into(), subjects.clone());
        self.import = Some(Rc::new(Imported { account, subject, subjects, id: *id }));
        self.first = self.matched.targets.len();
        self.by_endpoint.clear();
    }

    pub(super) fn finish(self) {
        let falls_back = self.falls_back();
        let distance = |sub: &Subscription| (falls_back(sub), distance(sub));
        // A mapping's subject, and the names of groups with members on other servers.
        let mut line_bytes = self.subject.len();
        for Gathered { name, mut members } in self.groups {
            if members.iter().any(|(sub, _)| sub.kind().is_server()) {
                line_bytes += name.len();
            }
            let start = self.matched.members.len() as u32;
            let len = members.len() as u32;
            members.order_by_cached_key(|(sub, _)| distance(sub));
            let nearest = members.first().map(|(sub, _)| distance(sub));
            let near = members.iter().take_while(|(sub, _)| Some(distance(sub)) == nearest);
            let near: SmallVec<[u32; 8]> = near.map(|(sub, _)| sub.weight()).collect();
            let (near, weight) =
                (near.len() as u32, near.iter().copied().fold(0, u32::saturating_add));
            let direct = members.partition_point(|(sub, _)| !falls_back(sub)) as u32;
            self.matched.groups.push(Group { start, len, near, direct, weight });
            self.matched
                .members
                .extend(members.into_iter().map(|(sub, import)| Target::new(&sub, import)));
        }
        let Matched { plain, groups, members, deliveries, .. } = self.matched;
        *deliveries = *plain + groups.len() + members.len() / 16 + line_bytes / BYTES_PER_DELIVERY;
    }

    fn count(&mut self, subs: &[Arc<Subscription>]) {
        self.matches += subs.len();
        if let Some(basis) = self.matched.basis.as_mut().filter(|_| self.import.is_none()) {
            basis.extend_from_slice(subs);
        }
    }

    fn find_group(&mut self, name: &[u8]) -> Option<usize> {
        if self.groups.len() <= SCAN_MAX {
            return self.groups.iter().position(|group| *group.name == *name);
        }
        let new = self.groups.iter().enumerate().skip(self.by_name.len());
        self.by_name.extend(new.map(|(at, group)| (group.name.clone(), at)));
        self.by_name.get(name).copied()
    }

    fn place(&mut self, sub: &Arc<Subscription>) -> Option<usize> {
        let targets = &self.matched.targets[self.first..];
        if targets.len() <= SCAN_MAX {
            return Some(self.first + targets.iter().position(|t| t.is(sub))?);
        }
        if self.by_endpoint.is_empty() {
            let keys = (self.first..).zip(targets).map(|(i, t)| (t.endpoint.as_ptr().addr(), i));
            self.by_endpoint.extend(keys);
        }
        self.by_endpoint.get(&sub.endpoint().as_ptr().addr()).copied()
    }
}

impl Collect for Builder<'_> {
    fn plain(&mut self, subs: &[Arc<Subscription>]) {
        self.count(subs);
        self.guessed |= subs.iter().any(|sub| sub.is_guess());
        let takes = self.takes();
        for sub in subs.iter().filter(|sub| takes(sub)) {
            self.matched.plain += 1;
            match self.place(sub) {
                Some(at) => self.matched.targets[at].subs.push(sub.clone()),
                None => {
                    if !self.by_endpoint.is_empty() {
                        let key = sub.endpoint().as_ptr().addr();
                        self.by_endpoint.insert(key, self.matched.targets.len());
                    }
                    self.matched.targets.push(Target::new(sub, self.import.clone()));
                }
            }
        }
    }

    fn group(&mut self, subs: &[Arc<Subscription>]) {
        self.count(subs);
        let name = subs[0].queue();
        if self.queues.as_ref().is_some_and(|queues| queues.binary_search(&name).is_err()) {
            return;
        }
        let (takes, import) = (self.takes(), self.import.clone());
        let falls_back = self.falls_back();
        let members = subs.iter().filter(|sub| takes(sub) || import.is_none() && falls_back(sub));
        let mut members = members.map(|sub| (sub.clone(), import.clone())).peekable();
        if members.peek().is_none() {
            return;
        }
        // As upstream, members of one group share the messages also if they are in several
        // accounts.
        match self.find_group(name) {
            Some(at) => self.groups[at].members.extend(members),
            None => {
                let members = members.collect();
                self.groups.push(Gathered { name: name.into(), members });
            }
        }
    }
}
