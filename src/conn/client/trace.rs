//! Protocol trace lines.

use super::Client;
use crate::base::text::quote;
use crate::config::Options;

impl Client {
    /// Traces an operation; `arrow` ends in a space.
    pub(in crate::conn) fn trace_line(&self, arrow: &str, line: &[u8]) {
        use crate::broker::endpoint::Owner;
        let (arrow, text) = (arrow.trim_end_matches(' '), String::from_utf8_lossy(line));
        self.ctx.hub.log.trace(format_args!("{} - {arrow} [{text}]", self.label()));
    }

    /// Traces an incoming operation.
    pub(crate) fn trace_in(&self, verb: &str, args: &[u8]) {
        self.trace_op("<<-", verb, args);
    }

    /// Traces an outgoing operation.
    pub(in crate::conn) fn trace_out(&self, verb: &str, args: &[u8]) {
        self.trace_op("->>", verb, args);
    }

    /// Traces an operation after an arrow for its direction.
    pub(in crate::conn) fn trace_op(&self, arrow: &str, verb: &str, args: &[u8]) {
        let mut line = verb.as_bytes().to_vec();
        if !args.is_empty() {
            line.push(b' ');
            line.extend_from_slice(args);
        }
        self.trace_line(arrow, &line);
    }

    /// Traces a payload with its CRLF.
    pub(crate) fn trace_payload(&self, arrow: &str, payload: &[u8], header_len: usize) {
        use crate::broker::endpoint::Owner;
        let payload = &payload[..payload.len().saturating_sub(2)];
        if let Some(text) = traced_payload(&self.ctx.settings.load().options, payload, header_len) {
            let label = self.label();
            self.ctx.hub.log.trace(format_args!("{label} - {arrow} MSG_PAYLOAD: [{text}]"));
        }
    }
}

/// The part of a payload that `trace_headers` and `max_traced_msg_len` let the log show, in quotes.
pub(in crate::conn) fn traced_payload(
    options: &Options,
    payload: &[u8],
    header_len: usize,
) -> Option<String> {
    let shown = match options.trace_headers {
        true => payload.get(..header_len.checked_sub("\r\n\r\n".len())?)?,
        false => payload,
    };
    let max = usize::try_from(options.max_traced_msg_len).unwrap_or(0);
    if max > 0 && shown.len() > max {
        let cut = quote(&shown[..max]);
        return Some(format!("\"{}...\"", &cut[1..cut.len() - 1]));
    }
    (!shown.is_empty()).then(|| quote(shown))
}
