//! Handles the protocol operations of a gateway connection.

use super::Gateway;
use crate::base::sorted::SortedSet;
use crate::base::text::quote;
use crate::broker::return_path::ReturnPath;
use crate::broker::{CloseReason, Kind};
use crate::conn::peer::keep_alive::KeptAlive;
use crate::conn::peer::reader::{Dialect, Event, Read, Reader, Rules, SubArgs, SubFields};
use crate::wire::line::{self, Arg};
use crate::wire::peer::{Message, Names, Op};
use std::sync::Arc;

/// Messages name their account, and before that their cluster of leaf nodes if they have one.
const NAMES: Names = Names { usual: 1, leaf: 2, leaf_headers: true };

/// The state of a gateway that operations need.
struct Session<'a> {
    gateway: &'a Gateway,
    registered: bool,
    /// Unknown accounts for which `A-` was already sent.
    refused: SortedSet<Box<[u8]>>,
}

impl Dialect for Session<'_> {
    const PEER: &'static str = "Gateway";

    fn begin(&mut self) -> Rules {
        self.registered = self.gateway.ctl().info.is_some();
        Rules { names: NAMES, registered: self.registered, max_payload: None }
    }

    #[inline]
    fn operation(&mut self, read: &mut Read<'_>, op: Op<'_>) -> Option<Event> {
        let (gateway, registered) = (self.gateway, self.registered);
        let inbound = gateway.target.is_none();
        match op {
            Op::Message(message) if inbound && registered => self.message(read, &message),
            Op::Connect(json) if inbound && !registered => {
                return Some(Event::Connect(json.to_vec()));
            }
            // The server that connected must send CONNECT first.
            _ if inbound && !gateway.ctl().admitted => {
                return Some(Event::Close(gateway.unauthorized()));
            }
            Op::Info(json) => return Some(Event::Info(json.to_vec())),
            Op::Err(text) => {
                gateway.log_error(&format!("Gateway Error {}", String::from_utf8_lossy(text)));
                return Some(Event::Close(CloseReason::ParseError));
            }
            _ if !registered => return Some(Event::Close(gateway.unauthorized())),
            Op::Ping => read.answer_ping(),
            Op::Pong => gateway.answered(),
            Op::Sub { leaf: false, args } => return self.interest(read, args, true),
            Op::Unsub { leaf: false, args } => return self.interest(read, args, false),
            Op::Account { wanted, name } if !inbound => gateway.learn_of_account(name, wanted),
            Op::Ok => {}
            _ => return Some(read.unknown("Gateway sent an operation that does not belong there")),
        }
        None
    }
}

impl Session<'_> {
    #[inline]
    fn message(&mut self, read: &mut Read<'_>, message: &Message<'_>) {
        let (origin, account) = message.origin_and_account();
        if !read.enter(account) {
            return self.refuse(account, message);
        }
        if let Some((path, _)) = ReturnPath::split(message.subject) {
            let ctx = &self.gateway.ctx;
            let here = ctx.hub.return_path.get();
            if here.is_none_or(|here| here.cluster() != path.cluster()) {
                return;
            }
            if here != Some(&path) && ctx.answer_by_route(read.account(), &path, message) {
                return;
            }
        }
        read.relay(origin, message, |_| true);
    }

    /// Tells the other cluster, once, that an account has no interest here.
    fn refuse(&mut self, account: &[u8], message: &Message<'_>) {
        /// Most accounts to remember.
        const REFUSED_MAX: usize = 1024;
        let (name, subject) = (quote(account), quote(message.subject));
        let text = format!("Unknown account {name} for gateway message on subject: {subject}");
        self.gateway.log_debug(&text);
        if self.refused.len() >= REFUSED_MAX {
            self.refused.clear();
        }
        if let Ok(account) = Arg::new(account)
            && self.refused.insert(account.as_bytes().into())
        {
            self.gateway.send(&line::no_account(account));
        }
    }

    /// Handles `RS+` and `RS-`.
    fn interest(&self, read: &mut Read<'_>, args: &[u8], wanted: bool) -> Option<Event> {
        let gateway = self.gateway;
        let (op, step) = match wanted {
            true => ("RS+", "processGatewaySubjectSub"),
            false => ("RS-", "processGatewaySubjectUnsub"),
        };
        if gateway.target.is_none() {
            gateway.log_error(&format!("Received {op} from gateway on inbound connection"));
            return Some(Event::Close(CloseReason::ProtocolViolation));
        }
        let fields = SubFields { origin: false, account: true, weight: wanted };
        let Some(args) = SubArgs::parse(args, fields) else {
            return Some(read.malformed(step, args));
        };
        let account = String::from_utf8_lossy(args.account);
        if args.queue.is_empty() && !gateway.refuses(&account, args.subject, wanted) {
            return None;
        }
        if wanted && !args.queue.is_empty() {
            gateway.learn_of_group(&account);
        }
        match wanted {
            // A whole cluster counts as one member of a queue group.
            true => read.subscribe(SubArgs { weight: 1, ..args }),
            false => read.unsubscribe(args, false),
        }
        None
    }
}

impl Gateway {
    /// Reads until the connection ends.
    pub(super) async fn read(self: &Arc<Self>) -> Result<(), CloseReason> {
        let mut reader = Reader::new(Kind::Gateway, self.ctx.accounts.global().clone(), Vec::new());
        let mut session = Session { gateway: self, registered: false, refused: SortedSet::new() };
        loop {
            match reader.next(self, &mut session).await {
                Event::Info(json) => self.hear(&json),
                Event::Connect(json) => self.admit(&json).await?,
                Event::Review => {}
                Event::Close(reason) => return Err(reason),
            }
        }
    }

    /// Handles a PONG. The nearest cluster gets messages of queue groups first.
    fn answered(&self) {
        self.pong();
        let rtt = u32::try_from(self.keep_alive().rtt.as_micros()).unwrap_or(u32::MAX).max(1);
        let before = self.endpoint.distance();
        self.endpoint.set_distance(rtt);
        let Some(gateways) = &self.ctx.gateways else { return };
        // Cached match results depend on the RTT order of the clusters.
        let is_passed = |other: &Arc<Self>| {
            let other = other.endpoint.distance();
            (before < other) != (rtt < other)
        };
        if self.target.is_some() && gateways.outbound().iter().any(is_passed) {
            self.ctx.accounts.all().iter().for_each(|account| account.sublist.invalidate());
            self.ctx.order_clusters();
        }
    }
}
