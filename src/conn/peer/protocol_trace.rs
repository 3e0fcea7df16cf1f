//! Logs the protocol between servers, for `trace: true`.

use super::Connection;
use crate::auth::users::CALLOUT_SUBJECT;
use crate::broker::Kind;
use crate::broker::endpoint::flag;
use crate::conn::client::traced_payload;
use crate::logging::redact::redact_connect;
use crate::wire::parser::parse_size;
use crate::wire::peer::{Names, Op, Step, parse};

const IN: &str = "<<-";
const OUT: &str = "->>";

impl Connection {
    /// Traces an operation of the other server; `bytes` begin with it.
    #[cold]
    pub(in crate::conn) fn trace_received(&self, op: &Op<'_>, bytes: &[u8]) {
        self.trace_op(IN, op, bytes);
    }

    /// Traces output. Parsing it again spares all code that formats it a check for tracing.
    pub(in crate::conn) fn trace_sent(&self, mut bytes: &[u8]) {
        let usual = usize::from(self.endpoint.flags() & flag::ONE_ACCOUNT == 0);
        let names = match self.endpoint.kind {
            Kind::Leaf | Kind::Hub => Names { usual: 0, leaf: 0, leaf_headers: false },
            _ => Names { usual, leaf: usual + 1, leaf_headers: true },
        };
        while let Step::Op(op, len) = parse(bytes, names) {
            // This server's own credentials stay out of the log altogether.
            if !matches!(op, Op::Connect(_)) {
                self.trace_op(OUT, &op, bytes);
            }
            bytes = &bytes[len..];
        }
    }

    fn trace_op(&self, arrow: &str, op: &Op<'_>, bytes: &[u8]) {
        let (log, name, text) = (&self.ctx.hub.log, self.name(), String::from_utf8_lossy);
        let line = match op {
            Op::Info(_) => return,
            Op::Connect(json) => {
                format!("CONNECT {}", String::from_utf8_lossy(&redact_connect(json)))
            }
            Op::Err(problem) => format!("-ERR {}", text(problem).trim_matches('\'')),
            _ => {
                let line = bytes.split(|b| matches!(b, b'\r' | b'\n')).next();
                text(line.unwrap_or_default()).into_owned()
            }
        };
        log.trace(format_args!("{name} - {arrow} [{line}]"));
        // The request of an auth callout holds a client's password.
        if let Op::Message(message) = op
            && message.subject != CALLOUT_SUBJECT.as_bytes()
            && let Some(shown) = traced_payload(
                &self.ctx.settings.load().options,
                message.payload,
                parse_size(message.header_size).unwrap_or(0),
            )
        {
            log.trace(format_args!("{name} - {arrow} MSG_PAYLOAD: [{shown}]"));
        }
    }
}
