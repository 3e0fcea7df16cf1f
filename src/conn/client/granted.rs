//! Carries out what [`crate::conn::grants`] decides about a message that no ordinary permission allows.

use super::ops::Next;
use super::session::{Caller, Session, State};
use crate::auth::authenticator::Identity;
use crate::broker::batch::Publisher;
use crate::broker::matched::Verdict;
use crate::broker::{Account, Batch, Matched, Publication, Workspace};
use crate::conn::grants::{self, Decision, Finding, Holder, Memory, Question, Refused};
use crate::conn::guards::{Rule, destinations, forbidden, takes_status};
use crate::conn::input::until_closed;
use crate::model::api::errors::NO_MESSAGE_FOUND;
use crate::wire::{ack, headers, subject};
use std::rc::Rc;

/// The headers that mean something to the API.
const API_HEADERS: [&[u8]; 2] = [b"Nats-Required-Api-Level", b"Nats-Read"];

/// What a connection with grants keeps between its messages.
pub(super) struct Granted {
    memory: Memory,
    /// The request that waits for [`Session::ask`].
    waiting: Option<(Question, Request)>,
}

/// A copy of a client's request, after mappings.
struct Request {
    to: Vec<u8>,
    reply: Vec<u8>,
    headers: Vec<u8>,
    body: Vec<u8>,
}

impl Request {
    fn of(to: &[u8], p: &Publication<'_>) -> Self {
        let (block, body) = super::asking::parts(p);
        let mut headers = Vec::new();
        for key in API_HEADERS {
            headers::value(block, key).inspect(|value| headers::append(&mut headers, key, value));
        }
        Self { to: to.to_vec(), reply: p.reply.to_vec(), headers, body: body.to_vec() }
    }

    fn with<T>(&self, publish: impl FnOnce(&Publication<'_>) -> T) -> T {
        let payload = &[&self.headers[..], &self.body].concat();
        let header_size = (!self.headers.is_empty()).then(|| self.headers.len().to_string());
        publish(&Publication {
            subject: &self.to,
            reply: &self.reply,
            header_size: header_size.unwrap_or_default().as_bytes(),
            size: payload.len().to_string().as_bytes(),
            payload,
            at: 0,
            canonical: false,
        })
    }
}

/// A reader's turn: its batch, and the input that the batch's messages lie in.
pub(super) struct Turn<'a> {
    pub batch: &'a mut Batch,
    pub by: &'a Publisher<'a>,
    pub data: &'a [u8],
}

impl Caller {
    /// The user, if its grants have a say about a message that was not admitted.
    fn holder_for(&self, p: &Publication<'_>, result: &Matched) -> Option<Holder<'_>> {
        Holder::of(self.permissions.as_deref()?).filter(|_| {
            result.verdict == Verdict::Denied
                && (grants::concerns(p.subject) || grants::concerns(result.delivered_as(p.subject)))
        })
    }

    /// Refuses a message that would not reach the account's own JetStream under its subject.
    fn check_way(&self, published: &[u8], result: &Matched) -> Result<(), Refused> {
        let to = result.delivered_as(published);
        let is_imported = result.may_be_relayed() && self.account.imports_service(to);
        match is_imported || !grants::is_undiverted(published, to) {
            true => Err(Refused::because("a mapping or an import redirects this subject")),
            false => Ok(()),
        }
    }

    /// Judges a put, an ack or a flow control reply; `None` for a request to the API.
    fn judge_plain(
        &self,
        holder: Holder<'_>,
        p: &Publication<'_>,
        result: &Matched,
    ) -> Result<Option<Decision>, Refused> {
        let to = result.delivered_as(p.subject);
        holder.check_denials(to)?;
        self.check_way(p.subject, result)?;
        if grants::is_put(to) {
            holder.put(to, super::asking::parts(p).0).map(|()| Some(Decision::Pass))
        } else if ack::has_prefix(to) {
            holder.ack(to, &self.ctx().settings.load().options.jetstream.domain).map(Some)
        } else {
            Ok(None)
        }
    }

    /// Whether a grant lets a message pass as it is, without a look at its body. This is all that
    /// grants allow an MQTT client, and a message that is traced.
    pub(crate) fn is_granted(&self, p: &Publication<'_>, result: &Matched) -> bool {
        let judged = self.holder_for(p, result).map(|holder| self.judge_plain(holder, p, result));
        matches!(judged, Some(Ok(Some(Decision::Pass))))
    }

    /// Handles a message that no ordinary permission allows.
    #[inline(never)]
    pub(super) fn publish_unlisted(
        &self,
        state: &mut State,
        turn: Turn<'_>,
        p: &Publication<'_>,
        result: Rc<Matched>,
    ) -> Next {
        let to = result.delivered_as(p.subject);
        let Some(holder) = self.holder_for(p, &result) else {
            self.client.refund(p.subject, super::asking::sent_size(p));
            self.publish_denied(turn.batch, to);
            return Next::Operation;
        };
        let judged = self.judge_plain(holder, p, &result).transpose().unwrap_or_else(|| {
            let assets = self.account.assets();
            let creator = self.granted(state).memory.creator();
            holder.knowing(assets.as_deref()).request(to, super::asking::parts(p).1, creator)
        });
        match judged {
            Ok(Decision::Ask(question))
                if !self.granted(state).memory.passes(holder, &question) =>
            {
                self.granted(state).waiting = Some((question, Request::of(to, p)));
                return Next::Question;
            }
            Ok(Decision::Pass | Decision::Ask(_)) => self.publish_granted(state, turn, p, result),
            Ok(Decision::Send(new)) => {
                let to = new.subject.as_ref().map_or(to, |subject| subject.as_bytes());
                self.send_on(state, turn, &Request { body: new.body, ..Request::of(to, p) });
            }
            Err(refused) => {
                self.client.refund(p.subject, super::asking::sent_size(p));
                self.refuse_granted(turn.batch, &refused, to, p.reply);
            }
        }
        Next::Operation
    }

    /// Whether a message is a request to the API that only a grant can allow.
    pub(super) fn needs_grant(&self, published: &[u8]) -> bool {
        let Some(user) = self.permissions.as_ref().filter(|user| user.grants().is_some()) else {
            return false;
        };
        let all = destinations(&self.account, published).unwrap_or_else(|| vec![published.into()]);
        all.iter().any(|to| subject::is_api_request(to) && !user.can_publish(to))
    }

    /// Publishes such a request without the headers that ask for a trace or for MQTT.
    pub(super) fn publish_unasked(
        &self,
        state: &mut State,
        turn: Turn<'_>,
        p: &Publication<'_>,
    ) -> Next {
        Request::of(p.subject, p)
            .with(|p| self.publish_plain(state, turn.batch, turn.by, turn.data, p))
    }

    fn granted<'s>(&self, state: &'s mut State) -> &'s mut Granted {
        state.granted.get_or_insert_with(|| {
            let memory = Memory::new(&self.hub, &self.account, self.client.who());
            Box::new(Granted { memory, waiting: None })
        })
    }

    /// The guards hold for a granted message as for any other.
    #[inline(never)]
    fn publish_granted(
        &self,
        state: &State,
        turn: Turn<'_>,
        p: &Publication<'_>,
        result: Rc<Matched>,
    ) {
        self.publish_admitted(state, turn.batch, turn.by, turn.data, p, result);
    }

    /// Publishes a request in place of the client's, which was counted already.
    fn send_on(&self, state: &State, turn: Turn<'_>, request: &Request) {
        let result = turn.batch.targets(turn.by, &request.to);
        let size = request.headers.len() + request.body.len();
        let checked = match state.limits.max_payload.is_some_and(|max| size > max) {
            true => Err(Refused::because("the checked request exceeds the maximum payload")),
            false => self.check_way(&request.to, &result),
        };
        match checked {
            Ok(()) => request.with(|p| self.publish_granted(state, turn, p, result)),
            Err(refused) => self.refuse_granted(turn.batch, &refused, &request.to, &request.reply),
        }
    }

    /// Reports the usual violation, and answers, so that the client need not wait for its timeout.
    #[cold]
    fn refuse_granted(&self, batch: &mut Batch, refused: &Refused, to: &[u8], reply: &[u8]) {
        self.violation(batch, Rule::Target, to, &format!(" - {refused}"));
        self.guarded().answer_error(&forbidden(refused), to, reply, batch);
    }

    /// Carries out what was found for a request that has waited.
    fn conclude(&self, state: &State, turn: Turn<'_>, mut request: Request, finding: Finding) {
        let (to, reply) = (&request.to, &request.reply);
        if state.verbose && matches!(finding, Finding::Answer(_) | Finding::Error(_)) {
            self.ok(turn.batch);
        }
        match finding {
            Finding::Pass => self.send_on(state, turn, &request),
            Finding::Send(body) => {
                request.body = body;
                self.send_on(state, turn, &request);
            }
            Finding::Answer(body) => self.guarded().answer(reply, b"", &body, turn.batch),
            // These have no errors in JSON, so they get the statuses that JetStream would send.
            Finding::Error(error) if takes_status(to) => {
                let status = match error.err_code {
                    code if code == NO_MESSAGE_FOUND.err_code => "404 Message Not Found",
                    _ if grants::is_missing(&error) => "503",
                    _ => "503 JetStream system temporarily unavailable",
                };
                let block = format!("NATS/1.0 {status}\r\n\r\n");
                self.guarded().answer(reply, block.as_bytes(), b"", turn.batch);
            }
            Finding::Error(error) => self.guarded().answer_error(&error, to, reply, turn.batch),
            Finding::Refuse(refused) => self.refuse_granted(turn.batch, &refused, to, reply),
        }
    }
}

impl Session {
    /// Asks JetStream about the waiting request, and concludes it. The reader pauses meanwhile, so the
    /// client's messages keep their order.
    pub(super) async fn ask(&mut self) {
        let Self { who, state, .. } = self;
        let assets = who.account.assets();
        let holder = who.permissions.as_deref().and_then(Holder::of);
        let holder = holder.map(|holder| holder.knowing(assets.as_deref()));
        let Some((holder, granted)) = holder.zip(state.granted.as_deref_mut()) else { return };
        let Some((question, request)) = granted.waiting.take() else { return };
        let asking = async {
            Ok(granted.memory.find(holder, question, &request.to, &request.headers).await)
        };
        let Ok(finding) = until_closed(&who.endpoint, Box::pin(asking)).await else { return };
        let (hub, mut waiting) = (&who.hub, Some((request, finding)));
        while let Some(pauses) = Workspace::with(hub, |_, batch| {
            let is_held =
                |(request, _): &(Request, _), by: crate::broker::publish_pause::ActivePauses| {
                    by.concerns(&who.account, &request.to)
                };
            let pauses = batch.begin_read(hub);
            let pauses = pauses.filter(|by| waiting.as_ref().is_some_and(|it| is_held(it, *by)));
            if let Some((request, finding)) = waiting.take_if(|_| pauses.is_none()) {
                let by = &who.publisher(hub.env.clock().now());
                who.conclude(state, Turn { batch, by, data: b"" }, request, finding);
                batch.flush(by, b"");
            }
            batch.end_read();
            pauses
        }) {
            pauses.wait(hub).await;
        }
    }

    /// Forgets what the connection remembers for another identity.
    pub(super) fn renew_grants(&mut self, account: &Account, new: &Identity) {
        self.state.granted.take_if(|granted| !granted.memory.renew(account, &new.who));
    }
}
