//! Handles the protocol operations of a route.

use super::Route;
use super::admission::Login;
use crate::auth::nkey;
use crate::base::text::quote;
use crate::broker::interest::NO_CLUSTER;
use crate::broker::{CloseReason, Kind};
use crate::conn::peer::reader::{Dialect, Event, Read, Reader, Rules, SubArgs, SubFields};
use crate::wire::peer::{Message, Names, Op};
use crate::wire::server_info::ServerConnect;
use std::sync::Arc;

/// The state of a route that operations need. Only events change it.
struct Session<'a> {
    route: &'a Route,
    /// The account of a dedicated route; otherwise empty.
    own: String,
    registered: bool,
    /// See [`crate::wire::server_info::ServerInfo::omits_unsub_origin`].
    omits_unsub_origin: bool,
    /// The accounts with dedicated routes, if this one is in a pool.
    pinned: Arc<Vec<String>>,
}

impl Route {
    /// Reads until the connection ends.
    pub(super) async fn read(self: &Arc<Self>) -> Result<(), CloseReason> {
        let mut reader = Reader::new(Kind::Route, self.ctx.accounts.global().clone(), Vec::new());
        loop {
            match reader.next(self, &mut self.session()).await {
                Event::Info(json) => {
                    if !self.agree(&json, &mut reader.input).await? {
                        self.hear(&json);
                    }
                }
                Event::Connect(json) => self.admit(&json).await?,
                Event::Review => self.forget_moved_accounts(),
                Event::Close(reason) => return Err(reason),
            }
        }
    }

    fn session(&self) -> Session<'_> {
        let pinned = self.ctx.routes.as_ref().map(|routes| routes.pinned());
        let ctl = self.ctl();
        Session {
            pinned: pinned.filter(|_| !ctl.alone && ctl.account.is_empty()).unwrap_or_default(),
            route: self,
            own: ctl.account.clone(),
            registered: ctl.index.is_some(),
            omits_unsub_origin: ctl.remote.as_ref().is_some_and(|info| info.omits_unsub_origin()),
        }
    }

    /// Handles a CONNECT.
    async fn admit(&self, json: &[u8]) -> Result<(), CloseReason> {
        let refuse = |text: &str, reason| {
            self.send_err_and_log(text);
            Err(reason)
        };
        let said: ServerConnect = match serde_json::from_slice(json) {
            Ok(said) => said,
            Err(e) => {
                return refuse(&format!("Invalid CONNECT: {e}"), CloseReason::ProtocolViolation);
            }
        };
        self.ctl().login = Some(Login { user: said.user.clone(), pass: said.pass });
        if !self.is_admitted().await {
            return Err(self.refuse_login(&said.name, &said.user));
        }
        if !said.lang.is_empty() {
            return refuse("attempted to connect to route port", CloseReason::WrongPort);
        }
        if !said.gateway.is_empty() {
            let text =
                format!("Rejecting connection from gateway {:?} on the Route port", said.gateway);
            return refuse(&text, CloseReason::WrongGateway);
        }
        let own = self.ctx.routes.as_ref().map(|routes| routes.info()).unwrap_or_default();
        if said.cluster.as_bytes() == NO_CLUSTER {
            let text = "Rejecting connection, cluster name \"_\" is reserved";
            return refuse(text, CloseReason::ProtocolViolation);
        }
        if said.cluster != own.cluster {
            let joined = || self.leave_others(&said.name);
            if !self.ctx.joins_cluster(&said.cluster, said.cluster_dynamic, joined) {
                let (theirs, ours) = (&said.cluster, &own.cluster);
                let text = format!(
                    "Rejecting connection, cluster name {theirs:?} does not match {ours:?}"
                );
                return refuse(&text, CloseReason::ClusterNameConflict);
            }
        }
        self.ctl().said_id = said.name;
        Ok(())
    }

    /// Whether the other server connected and has not sent its CONNECT yet.
    fn awaits_connect(&self) -> bool {
        !self.is_solicited() && self.ctl().said_id.is_empty()
    }
}

impl Dialect for Session<'_> {
    const PEER: &'static str = "Router";

    fn begin(&mut self) -> Rules {
        let usual = usize::from(self.own.is_empty());
        let names = Names { usual, leaf: usual + 1, leaf_headers: true };
        Rules { names, registered: self.registered, max_payload: None }
    }

    /// The system account's route carries the Raft groups. Leaving their work to tasks costs a fifth of
    /// their throughput, which is only worth it for groups in memory, or if other cores share the work.
    fn may_use_disk(&self) -> bool {
        let ctx = &self.route.ctx;
        ctx.hub.reader_tasks == 1
            && ctx.hub.groups_in_memory.holders() == 0
            && ctx.accounts.system().is_some_and(|system| system.name == self.own)
    }

    #[inline]
    fn operation(&mut self, read: &mut Read<'_>, op: Op<'_>) -> Option<Event> {
        let (route, registered) = (self.route, self.registered);
        match op {
            Op::Message(message) if registered => self.message(read, &message),
            Op::Sub { leaf, args } if registered => match self.parse(args, leaf, true) {
                Some(args) => self.subscribe(read, args),
                None => return Some(read.malformed("processRemoteSub", args)),
            },
            Op::Unsub { leaf, args } if registered => {
                match self.parse(args, leaf && !self.omits_unsub_origin, false) {
                    Some(args) => read.unsubscribe(args, self.omits_unsub_origin),
                    None => return Some(read.malformed("processRemoteUnsub", args)),
                }
            }
            Op::Connect(json) => return Some(Event::Connect(json.to_vec())),
            _ if !registered && route.awaits_connect() && route.requires_login() => {
                return Some(Event::Close(route.unauthorized()));
            }
            Op::Info(json) if !route.awaits_connect() => return Some(Event::Info(json.to_vec())),
            Op::Ping => read.answer_ping(),
            Op::Pong => read.take_pong(|| route.answered()),
            Op::Err(text) => {
                route.log_error(&format!("Route Error {}", String::from_utf8_lossy(text)));
                return Some(Event::Close(CloseReason::ParseError));
            }
            Op::Ok => {}
            _ => return Some(Event::Close(route.unauthorized())),
        }
        None
    }
}

impl Session<'_> {
    #[inline]
    fn message(&self, read: &mut Read<'_>, message: &Message<'_>) {
        let (origin, name) = match self.own.is_empty() {
            true => message.origin_and_account(),
            false => (message.names, self.own.as_bytes()),
        };
        if !read.enter(name) {
            let (name, subject) = (quote(name), quote(message.subject));
            let text = format!("Unknown account {name} for routed message on subject: {subject}");
            return self.route.log_debug(&text);
        }
        read.relay(origin, message, |subject| {
            self.route.ctl().permissions.as_ref().is_none_or(|p| p.can_publish(subject))
        });
    }

    fn parse<'a>(&'a self, args: &'a [u8], origin: bool, weight: bool) -> Option<SubArgs<'a>> {
        let account = self.own.is_empty();
        let args = SubArgs::parse(args, SubFields { origin, account, weight })?;
        Some(if account { args } else { SubArgs { account: self.own.as_bytes(), ..args } })
    }

    fn subscribe(&self, read: &mut Read<'_>, args: SubArgs<'_>) {
        let route = self.route;
        let permissions = route.ctl().permissions.clone();
        if permissions.is_some_and(|permissions| !permissions.can_subscribe(args.subject, None)) {
            let subject = quote(args.subject);
            let text = format!("Can not export {subject}, ignoring remote subscription request");
            return route.log_debug(&text);
        }
        // In operator mode, the account's claims are fetched when its first user connects here.
        if route.ctx.operator.is_some()
            && !read.enter(args.account)
            && let Ok(name) = std::str::from_utf8(args.account)
            && nkey::PublicKey::parse_kind(name, nkey::Kind::Account).is_ok()
        {
            route.ctx.accounts.get_or_create(name);
        }
        if let Some(account) = self.pinned.iter().find(|name| name.as_bytes() == args.account) {
            route.take_over_from_dedicated(account);
        }
        read.subscribe(args);
    }
}
