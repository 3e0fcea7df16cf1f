//! Handles the protocol operations of a leaf connection.

use super::Leaf;
use super::inbound::{Inbound, Verdict};
use crate::auth::authenticator::UserLimits;
use crate::auth::permissions::Checker;
use crate::base::text::quote;
use crate::broker::endpoint::Owner;
use crate::broker::leaf_payload::PayloadLimit;
use crate::broker::user_path::Beacon;
use crate::broker::{Account, CloseReason};
use crate::conn::client::LeafLogin;
use crate::conn::guards::{Refusal, Rule};
use crate::conn::peer::keep_alive::KeptAlive;
use crate::conn::peer::reader::{Dialect, Event, Read, Reader, Rules, SubArgs, SubFields};
use crate::conn::trace::Changed;
use crate::wire::parser::parse_size;
use crate::wire::peer::{Message, Names, Op};
use crate::wire::subject::{has_wildcard, is_internal, is_valid_subject};
use std::sync::Arc;

/// The leaf node protocol has no account names.
pub(super) const NAMES: Names = Names { usual: 0, leaf: 0, leaf_headers: false };

/// The state of a leaf connection that operations need.
struct Session<'a> {
    leaf: &'a Leaf,
    account: Arc<Account>,
    beacon: &'a Beacon,
    user_limits: UserLimits,
    max_subs: Option<usize>,
    inbound: Option<Arc<Checker>>,
    /// The permissions that bind the peer's rollups and schedules.
    author: Option<Arc<Checker>>,
}

fn lowest(limits: [Option<usize>; 3]) -> Option<usize> {
    limits.into_iter().flatten().min()
}

impl Leaf {
    /// The payload limit for the peer's messages, bytes.
    pub(super) fn max_payload(&self, user: UserLimits) -> Option<usize> {
        let of_server = self.ctx.settings.load().limits(true).max_payload;
        lowest([of_server, self.account().limits().payload, user.payload])
    }

    /// Reads until the connection ends, beginning with `input`. `login` is the peer's user, for an
    /// accepted connection.
    pub(super) async fn read(
        &self,
        input: Vec<u8>,
        mut login: Option<LeafLogin>,
    ) -> Result<(), CloseReason> {
        let mut reader = Reader::new(self.kind(), self.account(), input);
        let beacon = &Beacon::default();
        loop {
            let user_limits = login.as_ref().map(|login| login.limits).unwrap_or_default();
            if let Some(login) = &login {
                let before = self.keep_alive().throttle.clone();
                let throttle = login.throttle(before.as_deref());
                self.keep_alive().throttle = throttle;
            }
            let account = self.account();
            let mut session = Session {
                leaf: self,
                account,
                beacon,
                user_limits,
                max_subs: None,
                inbound: None,
                author: None,
            };
            let (clock, next) = (self.ctx.hub.env.clock(), reader.next(self, &mut session));
            let event = match login.as_ref().and_then(|login| login.expires) {
                // A timeout never fires while events keep coming.
                Some(at) if at <= clock.now() => None,
                Some(at) => clock.timeout(at.since(clock.now()), next).await,
                None => Some(next.await),
            };
            match (event, &mut login) {
                (None, _) => {
                    self.send_err("User Authentication Expired");
                    return Err(CloseReason::AuthenticationExpired);
                }
                (Some(Event::Info(json)), _) => match super::notices::parse(&json) {
                    Some(notice) => Box::pin(self.hear_notice(notice)).await,
                    None => self.hear(&json),
                },
                (Some(Event::Review), Some(login)) => {
                    Box::pin(login.review()).await?;
                    if login.limits.subs.is_some_and(|max| self.subs.count() > max) {
                        self.send_err_and_log("maximum subscriptions exceeded");
                        return Err(CloseReason::MaxSubscriptionsExceeded);
                    }
                    self.tell_max_payload(self.max_payload(login.limits));
                    self.share_imports();
                }
                (Some(Event::Review), None) => {
                    self.tell_max_payload(self.max_payload(user_limits));
                    self.share_imports();
                }
                (Some(Event::Connect(_)), _) => {}
                (Some(Event::Close(reason)), _) => return Err(reason),
            }
        }
    }
}

impl Dialect for Session<'_> {
    const PEER: &'static str = "Leafnode";

    fn begin(&mut self) -> Rules {
        let (settings, account) = (self.leaf.ctx.settings.load(), self.account.limits());
        let user = self.user_limits;
        self.max_subs = lowest([settings.max_subs(), account.subscriptions, user.subs]);
        self.inbound = self.leaf.inbound.load_full().filter(|user| user.restricts_publishing());
        let is_chosen_hub = self.leaf.remote.is_some() && !self.leaf.is_hub();
        let restricts =
            |user: &Arc<Checker>| user.restricts_publishing() || user.restricts_subscribing();
        self.author =
            self.leaf.inbound.load_full().filter(|user| !is_chosen_hub && restricts(user));
        let takes_responses = self.leaf.takes_notices();
        let max_payload =
            self.leaf.max_payload(user).map(|max| PayloadLimit { max, takes_responses });
        Rules { names: NAMES, registered: true, max_payload }
    }

    #[inline]
    fn operation(&mut self, read: &mut Read<'_>, op: Op<'_>) -> Option<Event> {
        match op {
            Op::Message(message) => self.message(read, &message),
            Op::Sub { leaf: true, args } => match self.parse(args, true) {
                Some(args) => self.subscribe(read, args),
                None => return Some(read.malformed("processLeafSub", args)),
            },
            Op::Unsub { leaf: true, args } => read.unsubscribe(self.parse(args, false)?, false),
            Op::Info(json) => return Some(Event::Info(json.to_vec())),
            Op::Ping => read.answer_ping(),
            Op::Pong => self.leaf.pong(),
            Op::Ok => {}
            Op::Err(text) => self.leaf.scolded(&String::from_utf8_lossy(text)),
            _ => {
                return Some(
                    read.unknown("Leafnode sent an operation that leaf nodes do not have"),
                );
            }
        }
        None
    }
}

impl Session<'_> {
    #[inline]
    fn message(&self, read: &mut Read<'_>, message: &Message<'_>) {
        let leaf = self.leaf;
        let (account, user) = (&self.account, self.inbound.as_deref());
        let inbound = Inbound { leaf, account, beacon: self.beacon, user };
        let (changed, subjects);
        let message = match inbound.judge(message, read.now) {
            Verdict::Deliver => message,
            Verdict::DeliverBare => {
                self.refused("Reply subject removed from", message);
                changed = Message { reply: b"", canonical: false, ..*message };
                &changed
            }
            Verdict::DeliverAs(new) => {
                subjects = new;
                let [subject, reply] = &*subjects;
                changed = Message { subject, reply, canonical: false, ..*message };
                &changed
            }
            Verdict::Drop => return self.refused("Dropped", message),
            Verdict::Refuse(refusal) => {
                return self.guard_refuses(read, &inbound, &refusal, message);
            }
            Verdict::Violation if leaf.is_hub() => {
                return leaf.violation("Publish", message.subject);
            }
            Verdict::Violation => return,
        };
        let authored = self.author.as_deref().and_then(|user| {
            let block = message.payload.get(..parse_size(message.header_size)?)?;
            let block = inbound.guarded().with_author(user, message.subject, block)?;
            Some(Changed::of_message(block, message))
        });
        let authored = authored.as_ref().map(|changed| changed.message(message));
        let message = authored.as_ref().unwrap_or(message);
        if let Some(denied) = read.relay(leaf.endpoint.origin(), message, |to| inbound.allows(to)) {
            let error =
                format!("-ERR 'Permissions Violation for Publish to {}'\r\n", quote(&denied));
            read.batch.control(&leaf.endpoint, error.as_bytes());
        }
    }

    /// Logs why a guard has dropped a message, and answers it.
    #[cold]
    fn guard_refuses(
        &self,
        read: &mut Read<'_>,
        inbound: &Inbound<'_>,
        refusal: &Refusal,
        message: &Message<'_>,
    ) {
        let Message { subject, reply, .. } = *message;
        let (ctx, account) = (&self.leaf.ctx, &self.account);
        if ctx.first_in_a_while(&format!("{:?} in {}", refusal.rule, account.name))
            && account.may_log(&ctx.hub)
        {
            let (label, to) = (self.leaf.label(), quote(subject));
            ctx.hub.log.warn(format_args!("{label} - Dropped a message to {to} by the {refusal}"));
        }
        match refusal.rule {
            // A consumer of the same name behind the connection may have taken it, and answers.
            Rule::Ack if !reply.is_empty() => self.leaf.report_no_responders(subject, reply),
            _ => inbound.guarded().explain(refusal, subject, reply, read.batch),
        }
    }

    /// The peer gets no error, so the log must explain what became of its message.
    #[cold]
    fn refused(&self, what: &str, message: &Message<'_>) {
        if self.leaf.ctx.first_in_a_while(&format!("{what} a message in {}", self.account.name)) {
            let (subject, reply) = (quote(message.subject), quote(message.reply));
            self.leaf.log_error(&format!(
                "{what} a message to {subject} with the reply subject {reply}: the leaf node has no \
                 permission for a subject that it leads to"
            ));
        }
    }

    fn parse<'a>(&'a self, args: &'a [u8], weight: bool) -> Option<SubArgs<'a>> {
        let args = SubArgs::parse(args, SubFields { origin: false, account: false, weight })?;
        Some(SubArgs {
            account: self.account.name.as_bytes(),
            origin: self.leaf.endpoint.origin(),
            ..args
        })
    }

    fn subscribe(&self, read: &mut Read<'_>, args: SubArgs<'_>) {
        let (leaf, subject) = (self.leaf, args.subject);
        if is_internal(subject) && subject == leaf.loop_subject() {
            return leaf.loop_detected(true);
        }
        let queue = (!args.queue.is_empty()).then_some(args.queue);
        // A wildcard may cover allowed subjects among others; delivery checks each message.
        let allows = |permissions: Arc<Checker>| match has_wildcard(subject) {
            true => !permissions.denies_subscribe(subject, queue),
            false => permissions.can_subscribe(subject, queue),
        };
        if !is_internal(subject) && !leaf.permissions.load_full().is_none_or(allows) {
            leaf.log_debug(&format!("Not permitted to subscribe to {}", quote(subject)));
        } else if !is_valid_subject(subject) {
            leaf.send_err("Invalid Subscription");
            leaf.log_repeatable("Invalid Subscription");
        } else if self.max_subs.is_some_and(|max| leaf.subs.count() >= max)
            || !self.account.sublist.has_room_for(subject)
        {
            let text = "maximum subscriptions exceeded";
            leaf.send_err(text);
            if leaf.ctx.first_in_a_while(&format!("{text} in {}", self.account.name)) {
                leaf.log_error(text);
            }
        } else {
            read.subscribe(args);
        }
    }
}
