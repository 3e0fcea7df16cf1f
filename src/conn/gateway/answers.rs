//! Forwards gateway replies to the requester's server in this cluster.

use crate::broker::Account;
use crate::broker::endpoint::flag;
use crate::broker::return_path::ReturnPath;
use crate::conn::context::Context;
use crate::wire::line::{Arg, Reply, Sizes, Unfit};
use crate::wire::parser::parse_size;
use crate::wire::peer::Message;

impl Context {
    /// Forwards a reply to the server that `path` names. Returns false without a usable route; the
    /// caller then delivers the reply by interest.
    pub(super) fn answer_by_route(
        &self,
        account: &Account,
        path: &ReturnPath,
        message: &Message<'_>,
    ) -> bool {
        let routes = self.routes.as_ref();
        let Some(route) = routes.and_then(|routes| routes.towards(path, &account.name)) else {
            return false;
        };
        let endpoint = &route.endpoint;
        let has_headers = !message.header_size.is_empty();
        if has_headers && endpoint.flags() & flag::HEADERS == 0 {
            return false;
        }
        if !account.is_system && self.hub.drops_on(endpoint, account) {
            return true;
        }
        let line = || -> Result<Vec<u8>, Unfit> {
            let (mut out, subject) = (Vec::new(), Arg::new(message.subject)?);
            let reply = Arg::optional(message.reply)?;
            let reply = reply.map(|subject| Reply { path: None, subject, shown: None });
            let sizes =
                Sizes { headers: parse_size(message.header_size), total: message.payload.len() };
            let link = endpoint.link(&account.name, &[])?;
            link.message(&mut out, subject, reply, std::iter::empty(), sizes)?;
            Ok(out)
        };
        let Ok(line) = line() else { return false };
        endpoint.out.send_bytes(endpoint, &[&line, message.payload, b"\r\n"].concat());
        true
    }
}
