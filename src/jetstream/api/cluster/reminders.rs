//! Requests that every server has left to another one.
//!
//! The copies of a request arrive at different times. The next leader of a group may see its copy
//! before a leadership transfer, and the last leader after it. Likewise, the first leader of a new asset may
//! see it before the assignment, and the meta leader after the commit.
//!
//! So servers briefly keep what they ignore, and the last leader or the meta leader sends a reminder
//! of each request that it drops then. A reminder only names the request: no server handles a change
//! from anything but its own copy, nor twice.

use super::ClusterApi;
use super::responder::{TRANSFER_TRIES, is_info};
use crate::base::sorted::SortedMap;
use crate::base::{Mono, json};
use crate::jetstream::api::replay::letters_stream;
use crate::jetstream::api::{AGAIN, Call, MSG_GET, Outcome, Place, Role, Route, respond, resume};
use crate::jetstream::common::request::{ApiLane, Request, request_id};
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::errors::CLUSTER_NOT_AVAIL;
use crate::jetstream::group::Group;
use crate::jetstream::stream::JsAccount;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Where reminders go, in the system account. Upstream's servers do not subscribe to it.
pub(super) const SUBJECT: &[u8] = b"$JSC.API.REMINDER";
/// How long an ignored request is kept; less than the request timeout of clients.
const KEPT_FOR: Duration = Duration::from_secs(3);
/// The most bytes of ignored requests that are kept, and the least that each counts.
const KEPT_BYTES: usize = 4 << 20;
const COST_MIN: usize = 2 << 10;

#[derive(Serialize, Deserialize)]
struct Reminder {
    /// See [`request_id`].
    id: String,
    /// The group and term that the sender has handed over; `None` for a question about a new asset.
    #[serde(rename = "ceded")]
    transferred: Option<(String, u64)>,
}

/// A request that this server has left to the leader of a group.
#[derive(Clone, Debug)]
struct Ignored {
    id: String,
    account: Weak<JsAccount>,
    account_id: u32,
    request: Request,
    lane: ApiLane,
    group: Weak<Group>,
    /// The group's term at that time.
    term: u64,
    at: Mono,
}

impl Ignored {
    fn cost(&self) -> usize {
        self.request.len().max(COST_MIN)
    }
}

/// The latest ignored requests.
#[derive(Debug, Default)]
pub(super) struct IgnoredRequests {
    /// Oldest first.
    all: VecDeque<Ignored>,
    cost: usize,
    cost_by_account: SortedMap<u32, usize>,
}

impl IgnoredRequests {
    /// Makes room at the expense of the account that has the most.
    fn push(&mut self, new: Ignored) {
        while self.all.front().is_some_and(|first| first.at.after(KEPT_FOR) < new.at) {
            self.remove(0);
        }
        self.cost += new.cost();
        *self.cost_by_account.entry(new.account_id).or_default() += new.cost();
        self.all.push_back(new);
        while self.cost > KEPT_BYTES
            && let Some((&busiest, _)) = self.cost_by_account.iter().max_by_key(|(_, cost)| **cost)
            && let Some(at) = self.all.iter().position(|one| one.account_id == busiest)
        {
            self.remove(at);
        }
    }

    fn remove(&mut self, at: usize) -> Option<Ignored> {
        let one = self.all.remove(at)?;
        self.cost -= one.cost();
        let left = self.cost_by_account.remove(&one.account_id)? - one.cost();
        self.cost_by_account.extend((left > 0).then_some((one.account_id, left)));
        Some(one)
    }

    fn find(&self, id: &str, now: Mono) -> Option<Ignored> {
        self.all.iter().rfind(|one| one.id == id && now <= one.at.after(KEPT_FOR)).cloned()
    }

    /// Whether the caller may handle a request. A change is given out only once. A question stays,
    /// since it may get both kinds of reminders.
    fn take(&mut self, request: &Ignored) -> bool {
        let at = self.all.iter().rposition(|one| one.id == request.id);
        request.lane == ApiLane::Info || at.and_then(|at| self.remove(at)).is_some()
    }
}

impl ClusterApi {
    /// Like [`ClusterApi::role`], and sees to it that the request survives a leadership transfer.
    ///
    /// # Errors
    /// The request's outcome, if this server does not handle it now.
    pub(in crate::jetstream::api) fn claim(
        &self,
        call: &Call<'_>,
        route: &Route,
        lane: ApiLane,
    ) -> Result<Role, Outcome> {
        // The fence does not reach behind gateways, and the meta leader moves between clusters. A late
        // deletion would hit the successor of its stream.
        let hash = request_id(&call.request.reply).map(|id| self.ctx.hub.seed.hash(id.as_bytes()));
        // A reminder says that the last leader has not carried the request out.
        let may_be_done =
            lane == ApiLane::Change && route.kind != MSG_GET && !call.request.is_recalled;
        let role = match self.role(call, route.place) {
            Ok(_) | Err(Outcome::Again) if may_be_done && self.is_fenced_off(call, route.place) => {
                Err(Outcome::Silence)
            }
            role => role,
        };
        let is_done = |hash| self.node.meta.lock().has_request(hash);
        if role.is_ok() && lane == ApiLane::Change && hash.is_some_and(is_done) {
            return Err(Outcome::Silence);
        }
        let Some(id) = request_id(&call.request.reply).filter(|_| !call.request.is_recalled) else {
            return role;
        };
        let group = self.responsible_group(call, route.place, lane);
        let is_leaderless =
            matches!(&role, Err(Outcome::Late(error)) if *error == CLUSTER_NOT_AVAIL);
        if let Some(group) = &group
            && let Some(transferred) = group.transferred_term()
        {
            call.transferred.borrow_mut().get_or_insert(transferred);
            // A change that began now might end after the transfer, without an answer. A further
            // step-down joins the leadership transfer.
            let waits = lane == ApiLane::Change && !route.kind.ends_with("stepdown");
            let is_between = is_leaderless && call.request.tries < TRANSFER_TRIES;
            if (role.is_ok() || is_between) && waits && self.all_take_reminders(group) {
                return Err(Outcome::Again);
            }
        }
        if matches!(role, Err(Outcome::Silence)) {
            let transferred =
                call.transferred.borrow().as_ref().map(|it| (it.group.clone(), it.term));
            if transferred.is_some() || self.asks_about_new_asset(call, route.place) {
                self.node.send(
                    SUBJECT,
                    b"",
                    &json::compact(&Reminder { id: id.to_owned(), transferred }),
                );
            }
        }
        if let Some(group) =
            group.filter(|_| is_leaderless || matches!(role, Err(Outcome::Silence)))
        {
            self.keep_ignored(call, id, &group, lane);
        }
        role
    }

    /// Ignores a request if that is all that [`ClusterApi::claim`] would do; returns whether it did.
    /// It may be called within a delivery.
    pub(in crate::jetstream::api) fn ignore_at_once(
        &self,
        call: &Call<'_>,
        route: &Route,
        lane: ApiLane,
    ) -> bool {
        let group = self.responsible_group(call, route.place, lane);
        let is_ignored = !group.iter().chain(self.node.meta_group()).any(|it| it.has_mail())
            && matches!(self.role(call, route.place), Err(Outcome::Silence))
            && group.as_ref().is_none_or(|group| group.transferred_term().is_none())
            && !self.asks_about_new_asset(call, route.place);
        if is_ignored && let (Some(id), Some(group)) = (request_id(&call.request.reply), group) {
            self.keep_ignored(call, id, &group, lane);
        }
        is_ignored
    }

    fn keep_ignored(&self, call: &Call<'_>, id: &str, group: &Arc<Group>, lane: ApiLane) {
        let ignored = Ignored {
            id: id.to_owned(),
            account: Arc::downgrade(call.account),
            account_id: call.account.account.id,
            request: Request {
                delivery_pause: None,
                transferred: None,
                is_recalled: true,
                ..call.request.clone()
            },
            lane,
            group: Arc::downgrade(group),
            term: group.term(),
            at: self.ctx.hub.env.clock().now(),
        };
        self.ignored.lock().push(ignored);
    }

    /// This server's member of the group whose leader handles a request.
    fn responsible_group(
        &self,
        call: &Call<'_>,
        place: Place,
        lane: ApiLane,
    ) -> Option<Arc<Group>> {
        let meta = || self.node.meta_group().cloned();
        let stream = |at| call.account.stream(&call.name(at)).ok();
        let own = match place {
            // A mirror or source asks again by itself.
            Place::MetaOrOrigin if self.origin(call).is_some() => None,
            Place::Meta | Place::MetaOrOrigin => meta(),
            Place::Stream(at) => stream(at).and_then(|stream| stream.group()),
            Place::Consumer(at) => {
                stream(at).and_then(|it| it.consumer(&call.name(at + 1)).ok()?.replica()?.group())
            }
            Place::Letters => {
                letters_stream(call).ok().and_then(|it| call.account.stream(&it.name).ok()?.group())
            }
        };
        // The meta leader answers "not found".
        own.or_else(|| meta().filter(|_| lane == ApiLane::Info))
    }

    /// Whether no member is one of upstream's servers, which list no extensions.
    fn all_take_reminders(&self, group: &Group) -> bool {
        let is_ours = |id| self.node.peers().is_ours(id);
        group.peers().into_iter().filter(|id| *id != self.node.id).all(is_ours)
    }

    /// On the meta leader, whether a request asks for the information of a new stream or consumer.
    fn asks_about_new_asset(&self, call: &Call<'_>, place: Place) -> bool {
        if !is_info(call) || !self.node.is_meta_leader() {
            return false;
        }
        let (node, account) = (&self.node, &call.account.account.name);
        let created = match place {
            Place::Stream(at) => node.stream(account, &call.name(at)).map(|it| it.created),
            Place::Consumer(at) => {
                node.consumer(account, &call.name(at), &call.name(at + 1)).map(|it| it.created)
            }
            Place::Meta | Place::MetaOrOrigin | Place::Letters => None,
        };
        created.is_some_and(|at| {
            Duration::from_nanos(self.ctx.now_ns().abs_diff(at.unix_ns())) < KEPT_FOR
        })
    }

    /// Handles the request that a reminder names, if this server has ignored it and is responsible.
    pub(super) fn take_reminder(self: &Arc<Self>, payload: &[u8]) {
        let Ok(reminder) = json::from_slice::<Reminder>(payload) else { return };
        let cluster = self.clone();
        self.ctx.tasks.spawn_abortable(async move {
            // Another thread may be about to ignore the request, or to store the assignment.
            let clock = cluster.ctx.hub.env.clock();
            clock.sleep(AGAIN.0).await;
            let now = clock.now();
            let Some(mut ignored) = cluster.ignored.lock().find(&reminder.id, now) else {
                return;
            };
            // The time so far counts, so that nothing takes effect long after its client's timeout.
            let waited = clock.now().since(ignored.at).div_duration_f32(AGAIN.0) as u8;
            ignored.request.tries = ignored.request.tries.saturating_add(waited);
            let Some(account) = ignored.account.upgrade() else { return };
            let Some(_ticket) = account.requests.backlog.admit(&ignored.request) else { return };
            let owner = account.clone();
            let answer = async move {
                // The reminder of an earlier leadership transfer must leave the request for the right one.
                if cluster.is_addressed(&reminder, &ignored)
                    && cluster.ignored.lock().take(&ignored)
                {
                    respond(&owner, &ignored.request).await;
                }
            };
            resume(&account, answer).await;
        });
    }

    fn is_addressed(&self, reminder: &Reminder, ignored: &Ignored) -> bool {
        let Some((name, term)) = &reminder.transferred else {
            return ignored.lane == ApiLane::Info && !self.node.is_meta_leader();
        };
        // Only the sender has led since the request was ignored, so nobody has handled it.
        let group = ignored.group.upgrade().filter(|group| group.name == *name);
        ignored.term >= *term
            && group.and_then(|group| group.led_term()) == Some(term.saturating_add(1))
    }
}
