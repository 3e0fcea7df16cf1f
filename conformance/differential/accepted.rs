//! Differences that are meant.

/// A difference that is meant, by where it shows and what each side says.
pub(crate) struct Accepted {
    /// Its row in docs/deviations.md.
    pub(crate) row: &'static str,
    /// What the suite's name starts with.
    pub(crate) suite: &'static str,
    /// What upstream's answer contains.
    pub(crate) upstream: &'static str,
    /// What ours contains.
    pub(crate) here: &'static str,
}

const fn row(
    row: &'static str,
    suite: &'static str,
    upstream: &'static str,
    here: &'static str,
) -> Accepted {
    Accepted { row, suite, upstream, here }
}

/// Every accepted difference. `docs/deviations.md` says why.
pub(crate) const ACCEPTED: &[Accepted] = &[
    row("version-second-line", "flags::", "nats-server: v2.15.1", "nats-server-rs "),
    row("go-values-in-errors", "keys::", "<pointer>", "exit 1"),
    row("go-values-in-errors", "damage::", "<pointer>", "exit 1"),
    row("go-values-in-errors", "keys::", "%!", "exit 1"),
    row("go-values-in-errors", "damage::", "%!", "exit 1"),
    row("go-values-in-errors", "keys::", "nkey for an account: '", "exit 1"),
    row("go-values-in-errors", "keys::", "Detected service ", "exit 1"),
    row("go-values-in-errors", "keys::jetstream", "for bool value, got '", "exit 1"),
    row("go-values-in-errors", "log::", "cannot unmarshal number 9999", "cannot unmarshal number"),
    row("negative-numbers", "", "is valid", "needs to be positive"),
    row("negative-numbers", "", "converted to a duration", "needs to be positive"),
    row("negative-numbers", "", "is valid", "value can not be negative"),
    row("secrets-in-errors", "", "is out of the range", "put them in quotes"),
    row("secrets-in-errors", "", "parse \"nats://a:b@", "parse \"nats://xxxxx@"),
    row("open-by-mistake", "", "is valid", "names nobody"),
    row("open-by-mistake", "reload::", "Reloaded server", "or remove it if that is meant"),
    row("open-by-mistake", "reload::", "Reloaded server", "Nobody has to authenticate any more"),
    row("quoted-values", "", "is string, not int64", "exit 0"),
    row("quoted-values", "", "is string, not bool", "exit 0"),
    row("quoted-values", "", "Expected a parseable size", "exit 0"),
    row("plain-values", "keys::", "is int64, not string", "exit 0"),
    row("plain-values", "damage::", "is int64, not string", "exit 0"),
    row("plain-values", "damage::", "is float64, not string", "exit 0"),
    row("plain-values", "keys::", "is int64, not string", "does not support tokens"),
    row("plain-values", "keys::", "is int64, not string", "User entry requires a user"),
    row("plain-values", "keys::", "is int64, not bool", "exit 0"),
    row("plain-values", "keys::resolver", "is int64, not bool", "error parsing account resolver"),
    row("plain-values", "keys::tls_ocsp_peer", "peer config, unknown field [", "exit 0"),
    row("check-as-start", "", "is valid", "the server would not start with"),
    row("check-as-start", "flags::failing", "ClientAdvertise value", "ClientAdvertise value"),
    row("wrong-flag", "flags::", "Usage: nats-server", "exit 2"),
    row("saved-files", "config::", "\\ufeffport", "exit 0"),
    row("operator-jwt", "", "error parsing operator JWT", "error parsing operator JWT"),
    row("err-ends-it", "log::", "Client Error ", "Client Error "),
    row("hmsg-from-client", "log::operations", "state=41: proto='\"NATS/1.0", "state=18: "),
    row("first-line-break", "log::operations", "[PUB ", "[PUB]"),
    row("index-page", "monitor::", "<html lang=\"en\">", "<html"),
    row("stacksz", "monitor::", "application/json", "WAITS IN"),
    row("places-in-errors", "flags::alone", "missing port in address", "missing port in address"),
    row("places-in-errors", "keys::", "interface conversion", "interface conversion"),
    row("places-in-errors", "damage::", "interface conversion", "interface conversion"),
];

/// A difference from Mosquitto: its row in docs/deviations.md, its scripts, a part of Mosquitto's
/// answer, and what stands there in ours. The rest of the answers must be equal.
type Replaced = (&'static str, &'static [&'static str], &'static str, &'static str);

const CLOSED: &str = "a< (closed)\n";
const CONNECTED: &str = "a< connack present=0 reason=00\n";

const FROM_MOSQUITTO: &[Replaced] = &[
    (
        "mosquitto-reasons",
        &["takeover", "at a takeover", "a takeover keeps messages"],
        CLOSED,
        "a< disconnect reason=8e\na< (closed)\n",
    ),
    ("mosquitto-reasons", &["keep-alive"], CLOSED, "a< disconnect reason=8d\na< (closed)\n"),
    ("mosquitto-reasons", &["alias 0"], CLOSED, "a< disconnect reason=94\na< (closed)\n"),
    (
        "mosquitto-reasons",
        &["topic with +", "topic with #"],
        CLOSED,
        "a< disconnect reason=90\na< (closed)\n",
    ),
    (
        "mosquitto-reasons",
        &["will with a wildcard", "will with an empty topic"],
        CLOSED,
        "a< connack present=0 reason=90\na< (closed)\n",
    ),
    ("mosquitto-reasons", &["PUBREL for no message"], "9 reason=00", "9 reason=92"),
    ("mosquitto-errors", &["authentication data without a method"], CONNECTED, CLOSED),
    (
        "mosquitto-errors",
        &[
            "SUBACK from a client",
            "UNSUBACK from a client",
            "PINGRESP from a client",
            "PINGREQ with flags",
            "PINGREQ with a body",
            "PUBLISH with QoS 0 and DUP",
            "PUBLISH with a subscription id",
            "payload format 2",
            "response topic with a wildcard",
        ],
        CONNECTED,
        "a< connack present=0 reason=00\na< (closed)\n",
    ),
    ("mosquitto-errors", &["shared with no local"], "a< suback 1 [00]\n", CLOSED),
    (
        "mosquitto-filters",
        &["filter with misplaced wildcards"],
        CLOSED,
        "a< suback 1 [8f, 8f, 8f]\n",
    ),
    ("mosquitto-filters", &["without a filter", "wildcard in the name"], "[00]", "[8f]"),
    (
        "mosquitto-packet-size",
        &["too large for the client"],
        "a< publish ~/t <85 bytes> qos=0\n",
        "",
    ),
    (
        "mosquitto-packet-size",
        &["too large leaves the window free"],
        "(silent)",
        "publish ~/t end qos=1 #1",
    ),
    (
        "mosquitto-will-delay",
        &["the end of the session ends the delay", "a clean start ends the delay"],
        "(silent)",
        "publish ~/w gone qos=0",
    ),
    (
        "mosquitto-shared-retained",
        &["no retained messages"],
        "a< publish ~/t no qos=0 retain\n",
        "",
    ),
    ("mosquitto-shared-qos", &["shared with QoS 2"], "[02]", "[01]"),
];

/// The row of docs/deviations.md that covers a difference, if one does.
pub(crate) fn accepted(
    suite: &str,
    script: &str,
    upstream: &str,
    here: &str,
) -> Option<&'static str> {
    if suite.starts_with("mqtt::") {
        let covers = |(_, scripts, theirs, ours): &&Replaced| {
            scripts.contains(&script) && upstream.replacen(theirs, ours, 1) == here
        };
        return FROM_MOSQUITTO.iter().find(covers).map(|(row, ..)| *row);
    }
    ACCEPTED
        .iter()
        .find(|entry| {
            suite.starts_with(entry.suite)
                && upstream.contains(entry.upstream)
                && here.contains(entry.here)
        })
        .map(|entry| entry.row)
}
