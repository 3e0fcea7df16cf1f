//! Forwards gateway replies to the requester's server in this cluster.

use crate::broker::Account;
use crate::broker::endpoint::flag;
use crate::broker::return_path::ReturnPath;
use crate::conn::context::Context;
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
        let mut out = if has_headers { b"HMSG".to_vec() } else { b"RMSG".to_vec() };
        let one_account = endpoint.flags() & flag::ONE_ACCOUNT != 0;
        let name = if one_account { "" } else { &account.name };
        let args =
            [name.as_bytes(), message.subject, message.reply, message.header_size, message.size];
        for arg in args.into_iter().filter(|arg| !arg.is_empty()) {
            out.push(b' ');
            out.extend_from_slice(arg);
        }
        for part in [b"\r\n", message.payload, b"\r\n"] {
            out.extend_from_slice(part);
        }
        endpoint.out.send_bytes(endpoint, &out);
        true
    }
}
