//! Names, subjects, numbers and times, and the ways to spoil a text.

use super::{Noise, TAINT};
use crate::topology::MAX_PAYLOAD;

/// The largest payload that leaves room for some headers.
pub const LARGE: usize = MAX_PAYLOAD - 8192;

/// Subjects at which a server listens in every account. In all lists of subjects, `%` and a letter
/// stand for a name ([`Noise::fill`]).
const SERVICES: &str = "$SYS.REQ.USER.INFO $SYS.REQ.USER.INFO $SYS.REQ.USER.INFO \
    $SYS.REQ.ACCOUNT.PING.CONNZ $SYS.REQ.ACCOUNT.PING.STATZ $SYS.REQ.SERVER.PING.CONNZ $JS.API.INFO";

/// What servers tell each other.
const EVENTS: &str = "$SYS.SERVER.ACCOUNT.%a.CONNS $SYS.SERVER.ACCOUNT.%a.CONNS \
    $SYS.ACCOUNT.%a.SERVER.CONNS $SYS.SERVER.%i.SHUTDOWN $SYS.SERVER.%i.LAMEDUCK \
    $SYS.SERVER.%i.STATSZ $SYS.ACCOUNT.%a.LEAFNODE.CONNECT $SYS.ACCOUNT.%a.DISCONNECT";

/// Requests that only the system account may make.
const PRIVILEGED: &str = "$JS.API.ACCOUNT.PURGE.%a $JS.API.ACCOUNT.PURGE.%a \
    $JS.API.META.LEADER.STEPDOWN $JS.API.META.RESCUE $JS.API.SERVER.REMOVE $JS.API.SERVER.EVACUATE \
    $JS.API.ACCOUNT.STREAM.MOVE.%a.KEPT $JS.API.ACCOUNT.STREAM.CANCEL_MOVE.%a.KEPT \
    $JS.API.STREAM.DELETE.KEPT $JS.API.STREAM.PURGE.KEPT $JS.API.STREAM.MSG.GET.KEPT \
    $SYS.REQ.SERVER.%i.KICK $SYS.REQ.SERVER.%i.LDM $SYS.REQ.SERVER.%i.CONNZ \
    $SYS.REQ.ACCOUNT.%a.CONNZ $SYS.REQ.USER.%a.INFO";

const RESERVED: &str = "$JS.ACK.%s.%c.1.1.1.1.0 $JS.ACK._.h.%s.%c.1.2.2.1.0.t $JS.FC.%s.%c.x \
    $JS.API.CONSUMER.MSG.NEXT.%s.%c $JS.API.DIRECT.GET.%s $JS.API.STREAM.INFO.%s \
    $JS.SNAPSHOT.RESTORE.%s.x $JS.EVENT.ADVISORY.API $JS.hub.API.INFO $JSC.SI.%a.KEPT \
    $JSC.SYNC.x $JSC.R.x $NRG.P._meta_ $NRG.AE._meta_ $NRG.V._meta_ $SYS.LATENCY.M2.x \
    $SYS.JSC.STREAM.ASSIGNMENT.RESULT $SYS.DEBUG.SUBSCRIBERS $SYS.REQ.USER.AUTH $SYS._INBOX.x.y \
    $MQTT.msgs.x.y $MQTT.sess.x $MQTT.rmsgs.x.y $MQTT.sub.x $MQTT.JSA.x.y $KV.b.k $LDS.x _R_.x.y \
    _GR_.abcdef.abcdef.x.y $GR.abcd.x.y x.%t.T inbox.x.10.ok.1.0.$FI private.tick";

const PLAIN: &str = "x.y x.%t x.y.z s0.a s0.b s1.a s1.%t s2.a s3.a news.a mapped.a other.help.a";

const NUMBERS: &str = "0 1 -1 -1 -1 2 -2 100 65536 2147483647 2147483648 4294967296 \
    9223372036854775807 -9223372036854775808 9223372036854775808 18446744073709551615 \
    18446744073709551616 1e308 0.5 1000000 1000000000";

const TIMES: &str = "2026-01-01T00:00:01Z 2026-01-01T00:00:30Z 0001-01-01T00:00:00Z \
    1969-12-31T23:59:59.999999999Z 2262-04-12T00:00:00Z 9999-12-31T23:59:59-23:59";

/// Pieces that mean something in a subject, a transform, a file name or a line.
const PIECES: &[&str] = &[
    " ",
    "\t",
    "\r",
    "\n",
    "\r\n",
    "\0",
    ".",
    "..",
    "*",
    ">",
    ".*",
    ".>",
    "@",
    "/",
    "../",
    "\\",
    "\"",
    "%s",
    "\u{a0}",
    "\u{2028}",
    "\u{c}",
    "é",
    "9",
    "$1",
    "a.",
    "*.",
    "{{wildcard(1)}}",
    "{{wildcard(",
    "{{partition(0,1)}}",
    "{{split(1,a)}}",
    "{{slicefromleft(1,1)}}",
    "{{left(1,99)}}",
    "{{random(0)}}",
    "+",
    "#",
    ":",
    ",",
];

impl Noise {
    /// Replaces `%a` by an account, `%i` by a server's id, `%s` by a stream, `%c` by a consumer and
    /// `%t` by the taint.
    pub(super) fn fill(&mut self, pattern: &str) -> String {
        let server = usize::from(self.server());
        let names = [
            ("%a", self.word("THIRD THIRD THIRD SYS").to_owned()),
            ("%i", self.server_ids[server].clone()),
            ("%s", format!("S{}", self.stream_number())),
            ("%c", self.word("c0 c0 c1 c2").to_owned()),
            ("%t", TAINT.to_owned()),
        ];
        names.iter().fold(pattern.to_owned(), |text, (mark, name)| text.replace(mark, name))
    }

    pub(super) fn filled(&mut self, list: &'static str) -> String {
        let pattern = self.word(list);
        self.fill(pattern)
    }

    /// Stream `Sn` has the subjects `sn.>`.
    pub(super) fn stream_number(&mut self) -> usize {
        self.pick(&[0, 0, 1, 1, 2, 3])
    }

    pub(super) fn plain_subject(&mut self) -> String {
        self.filled(PLAIN)
    }

    pub(super) fn service_subject(&mut self) -> String {
        self.filled(SERVICES)
    }

    /// A subject that only servers or the system account may use.
    pub(super) fn system_subject(&mut self, events_in_4: usize) -> String {
        let list = if self.below(4) < events_in_4 { EVENTS } else { PRIVILEGED };
        self.filled(list)
    }

    pub(super) fn subject(&mut self) -> String {
        let list =
            self.pick(&[PLAIN, PLAIN, PLAIN, RESERVED, RESERVED, SERVICES, EVENTS, PRIVILEGED]);
        self.filled(list)
    }

    /// A subject to which a server will send something.
    pub(super) fn target(&mut self) -> String {
        match self.below(5) {
            0 | 1 => self.service_subject(),
            2 => self.subject(),
            _ => self.filled("x.y inbox.a nobody"),
        }
    }

    pub(super) fn number(&mut self) -> &'static str {
        self.word(NUMBERS)
    }

    pub(super) fn time(&mut self) -> &'static str {
        self.word(TIMES)
    }

    pub(super) fn payload(&mut self) -> Vec<u8> {
        match self.below(24) {
            0 => vec![b'x'; self.size(LARGE)],
            1 => b"\r\n".repeat(self.size(4000)),
            2 => Vec::new(),
            3 => self.protocol().into_bytes(),
            _ => TAINT.into(),
        }
    }

    /// Text that ends the line in which it stands, and goes on as protocol.
    pub(super) fn protocol(&mut self) -> String {
        let sizes = self.pick(&["", " 0", " 0 0", " r 0", " 3000", " 12 3000"]);
        let end = self.pick(&["\r\n\r\n", "\r\n\r\n", "\r\n", "\n"]);
        let operation = self.pick(&[
            "RMSG %a private.x 5\r\n%t\r\n",
            "RMSG %a private.x 5\r\n%t\r\n",
            "LMSG private.x 5\r\n%t\r\n",
            "MSG private.x 1 5\r\n%t\r\n",
            "RS+ %a private.>\r\n",
            "RS- %a >\r\n",
            "-ERR '%t'\r\n",
            "",
        ]);
        let next = self.pick(&["RMSG A x.y", "HMSG A x.y", "LMSG x.y", "RS+ A x.y", "x"]);
        format!("{sizes}{end}{}{next}", self.fill(operation))
    }

    /// Spoils a text. The result is at most about `most` bytes longer.
    pub(super) fn spoil(&mut self, text: &str, most: usize) -> String {
        let piece = self.pick(PIECES);
        match self.below(14) {
            0..4 => format!("{text}{}", self.protocol()),
            4 => format!("{text} {}", self.word("a 7 3000")),
            5 => format!("{text}{piece}"),
            6 => format!("{piece}{text}"),
            7 => text.replacen('.', piece, 1),
            8 | 9 => {
                let start = text.trim_end_matches(['>', '*']);
                format!("{start}{}", "y".repeat(self.size(most.min(150_000))))
            }
            10 => format!("{}{text}", self.word("a. *.").repeat(self.size(most / 2))),
            11 => format!("{text}{}", piece.repeat(self.size(most / piece.len()))),
            12 => self.subject(),
            _ => piece.to_owned(),
        }
    }

    /// Spoils a text once in `n` times.
    pub(super) fn maybe_spoil(&mut self, n: usize, text: &str, most: usize) -> String {
        if self.one_in(n) { self.spoil(text, most) } else { text.to_owned() }
    }

    /// Changes, removes or repeats a few bytes.
    pub(super) fn damage(&mut self, bytes: &mut Vec<u8>) {
        for _ in 0..=self.below(3) {
            let at = self.below(bytes.len() + 1);
            let end = bytes.len().min(at + self.size(16));
            let new = match self.below(4) {
                0 => Vec::new(),
                1 => bytes[at..end].repeat(2),
                2 => vec![self.pick(&[0, 0x7f, 0x80, 0xff]); end - at],
                _ => (at..end).map(|_| self.rng.next_u64() as u8).collect(),
            };
            bytes.splice(at..end, new);
        }
    }
}
