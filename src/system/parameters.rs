//! Parses the JSON of system requests: server filters and request options.

use crate::base::json;
use crate::base::limits::SYSTEM_REQUEST_TEXT_MAX;
use crate::conn::Context;
use crate::monitor::documents::Query;

/// A request field. `query` is the matching HTTP parameter; empty if there is none.
#[derive(Debug)]
pub(super) struct Field {
    name: &'static str,
    query: &'static str,
    kind: Kind,
}

/// The type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Switch,
    Number,
    /// A number that is not negative.
    Id,
    Text,
    Texts,
    /// An index into these names.
    OneOf(&'static [&'static str]),
}

const fn field(name: &'static str, query: &'static str, kind: Kind) -> Field {
    Field { name, query, kind }
}

/// The fields of a kind of request.
#[derive(Debug)]
pub(super) struct Form {
    /// The Go type name, for error messages.
    go_type: &'static str,
    fields: &'static [Field],
}

/// The server filters, which every request accepts.
const FILTER: &[Field] = &[
    field("server_name", "", Kind::Text),
    field("cluster", "", Kind::Text),
    field("host", "", Kind::Text),
    field("exact_match", "", Kind::Switch),
    field("tags", "", Kind::Texts),
    field("domain", "", Kind::Text),
];

const fn form(go_type: &'static str, fields: &'static [Field]) -> Form {
    Form { go_type, fields }
}

pub(super) const PLAIN: Form = form("EventFilterOptions", &[]);
pub(super) const STATSZ: Form = form("StatszEventOptions", &[]);
pub(super) const VARZ: Form = form("VarzEventOptions", &[]);
pub(super) const EXPVARZ: Form = form("ExpvarzEventOptions", &[]);
pub(super) const ACCOUNT: Form = form("AccInfoEventOptions", &[]);
pub(super) const CLIENT: Form = form("KickClientReq", &[field("cid", "", Kind::Id)]);
pub(super) const CONNS: Form = form("accNumConnsReq", &[field("acc", "", Kind::Text)]);
pub(super) const SUBSZ: Form = form(
    "SubszEventOptions",
    &[
        field("offset", "offset", Kind::Number),
        field("limit", "limit", Kind::Number),
        field("subscriptions", "subs", Kind::Switch),
        field("account", "acc", Kind::Text),
        field("test", "test", Kind::Text),
    ],
);
pub(super) const CONNZ: Form = form(
    "ConnzEventOptions",
    &[
        field("sort", "sort", Kind::Text),
        field("auth", "auth", Kind::Switch),
        // Both fields map to the HTTP parameter `subs`; the first takes precedence.
        field("subscriptions_detail", "subs=detail", Kind::Switch),
        field("subscriptions", "subs", Kind::Switch),
        field("offset", "offset", Kind::Number),
        field("limit", "limit", Kind::Number),
        field("cid", "cid", Kind::Id),
        field("mqtt_client", "mqtt_client", Kind::Text),
        field("state", "state", Kind::OneOf(&["open", "closed", "all"])),
        field("user", "user", Kind::Text),
        field("acc", "acc", Kind::Text),
        field("filter_subject", "filter_subject", Kind::Text),
    ],
);
pub(super) const ROUTEZ: Form = form(
    "RoutezEventOptions",
    &[
        field("subscriptions_detail", "subs=detail", Kind::Switch),
        field("subscriptions", "subs", Kind::Switch),
    ],
);
pub(super) const GATEWAYZ: Form = form(
    "GatewayzEventOptions",
    &[
        field("name", "gw_name", Kind::Text),
        field("accounts", "accs", Kind::Switch),
        field("account_name", "acc_name", Kind::Text),
        field("subscriptions_detail", "subs=detail", Kind::Switch),
        field("subscriptions", "subs", Kind::Switch),
    ],
);
pub(super) const LEAFZ: Form = form(
    "LeafzEventOptions",
    &[field("subscriptions", "subs", Kind::Switch), field("account", "acc", Kind::Text)],
);
pub(super) const ACCOUNTZ: Form =
    form("AccountzEventOptions", &[field("account", "acc", Kind::Text)]);
pub(super) const ACCOUNT_STATZ: Form = form(
    "AccountStatzEventOptions",
    &[field("accounts", "acc", Kind::Texts), field("include_unused", "unused", Kind::Switch)],
);
pub(super) const JSZ: Form = form(
    "JszEventOptions",
    &[
        field("account", "acc", Kind::Text),
        field("accounts", "accounts", Kind::Switch),
        field("streams", "streams", Kind::Switch),
        field("consumer", "consumers", Kind::Switch),
        field("direct_consumer", "direct-consumers", Kind::Switch),
        field("config", "config", Kind::Switch),
        field("leader_only", "leader-only", Kind::Switch),
        field("offset", "offset", Kind::Number),
        field("limit", "limit", Kind::Number),
        field("raft", "raft", Kind::Switch),
        field("stream_leader_only", "stream-leader-only", Kind::Switch),
        field("balancing", "balancing", Kind::Switch),
        field("consumer_limit", "consumer-limit", Kind::Number),
        field("consumer_from", "consumer-from", Kind::Text),
    ],
);
pub(super) const HEALTHZ: Form = form(
    "HealthzEventOptions",
    &[
        field("js-enabled", "js-enabled", Kind::Switch),
        field("js-enabled-only", "js-enabled-only", Kind::Switch),
        field("js-server-only", "js-server-only", Kind::Switch),
        field("js-meta-only", "js-meta-only", Kind::Switch),
        field("account", "account", Kind::Text),
        field("stream", "stream", Kind::Text),
        field("consumer", "consumer", Kind::Text),
        field("details", "details", Kind::Switch),
    ],
);
pub(super) const IPQUEUESZ: Form = form(
    "IpqueueszEventOptions",
    &[field("all", "all", Kind::Switch), field("filter", "queues", Kind::Text)],
);
pub(super) const PROFILEZ: Form = form(
    "ProfilezEventOptions",
    &[
        field("name", "", Kind::Text),
        field("debug", "", Kind::Number),
        field("duration", "", Kind::Number),
    ],
);
pub(super) const RAFTZ: Form = form(
    "RaftzEventOptions",
    &[field("account", "acc", Kind::Text), field("group", "group", Kind::Text)],
);

/// The parsed fields of a request, without unset and false ones.
#[derive(Debug, Default)]
pub(super) struct Parameters(Vec<(&'static Field, String)>);

impl Form {
    /// Parses a request's payload, which may be empty.
    ///
    /// # Errors
    /// If it is not JSON, or a value has the wrong type or is too long. The first two texts match Go's.
    pub(super) fn read(&self, payload: &[u8]) -> Result<Parameters, String> {
        if payload.is_empty() {
            return Ok(Parameters::default());
        }
        json::check(payload).map_err(|error| error.to_string())?;
        let payload = payload.trim_ascii();
        if payload == b"null" {
            return Ok(Parameters::default());
        }
        let members = json::members(payload).ok_or_else(|| {
            let (found, go_type) = (kind_of(payload), self.go_type);
            format!("json: cannot unmarshal {found} into Go value of type server.{go_type}")
        })?;
        let mut read = Vec::new();
        for field in self.fields.iter().chain(FILTER) {
            let named = |exact: bool| {
                members.iter().rev().find(|(name, _)| match exact {
                    true => name == field.name,
                    false => name.eq_ignore_ascii_case(field.name),
                })
            };
            let Some((_, value)) = named(true).or_else(|| named(false)) else { continue };
            let values = field.kind.read(value).map_err(|go_type| {
                let (found, place) = (found(value, go_type), (self.go_type, field.name));
                let (form, name) = place;
                format!(
                    "json: cannot unmarshal {found} into Go struct field {form}.{name} of type {go_type}"
                )
            })?;
            if values.iter().any(|value| value.len() > SYSTEM_REQUEST_TEXT_MAX) {
                let name = field.name;
                return Err(format!("{name} is longer than {SYSTEM_REQUEST_TEXT_MAX} bytes"));
            }
            read.extend(values.into_iter().map(|value| (field, value)));
        }
        Ok(Parameters(read))
    }
}

impl Kind {
    /// Converts a JSON value to parameter values; none for `null`, `false` and `""`. The error is
    /// Go's name for the expected type.
    fn read(self, value: &[u8]) -> Result<Vec<String>, &'static str> {
        let text = std::str::from_utf8(value).unwrap_or_default();
        let is_text = value.first() == Some(&b'"');
        match self {
            _ if value == b"null" => Ok(Vec::new()),
            Self::Switch if value == b"true" => Ok(vec!["true".to_owned()]),
            Self::Switch if value == b"false" => Ok(Vec::new()),
            Self::Switch => Err("bool"),
            Self::Number | Self::OneOf(_) if text.parse::<i64>().is_err() => Err("int"),
            Self::Id if text.parse::<u64>().is_err() => Err("uint64"),
            // Pass an unknown index on, to be rejected like an unknown name over HTTP.
            Self::OneOf(texts) => {
                let known = text.parse().ok().and_then(|at: usize| texts.get(at));
                Ok(vec![known.map_or(text, |known| known).to_owned()])
            }
            Self::Number | Self::Id => Ok(vec![text.to_owned()]),
            Self::Text if is_text => {
                Ok(Some(json::text(value)).filter(|text| !text.is_empty()).into_iter().collect())
            }
            Self::Text => Err("string"),
            Self::Texts => {
                let elements = json::elements(value).ok_or("[]string")?;
                let all_text = elements.iter().all(|element| element.first() == Some(&b'"'));
                all_text.then(|| elements.into_iter().map(json::text).collect()).ok_or("string")
            }
        }
    }
}

/// The type of a JSON value, as Go's errors name it.
fn kind_of(value: &[u8]) -> &'static str {
    match value.first() {
        Some(b'{') => "object",
        Some(b'[') => "array",
        Some(b'"') => "string",
        Some(b't' | b'f') => "bool",
        _ => "number",
    }
}

/// Like [`kind_of`], but includes a number that does not fit the expected integer type.
fn found(value: &[u8], go_type: &str) -> String {
    match kind_of(value) {
        "number" if go_type.contains("int") => format!("number {}", String::from_utf8_lossy(value)),
        kind => kind.to_owned(),
    }
}

impl Parameters {
    /// The text of a field; empty if it is not set.
    pub(super) fn text(&self, name: &str) -> &str {
        self.texts(name).next().unwrap_or_default()
    }

    /// The number in a field; 0 if it is not set.
    pub(super) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }

    fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(field, _)| field.name == name).map(|(_, text)| text.as_str())
    }

    /// Whether this server matches the request's filters.
    pub(super) fn concern(&self, ctx: &Context) -> bool {
        let (info, settings) = (ctx.info.load(), ctx.settings.load());
        let exact = !self.text("exact_match").is_empty();
        let fits = |name: &str, own: &str| {
            let wanted = self.text(name);
            wanted.is_empty() || own == wanted || !exact && own.contains(wanted)
        };
        let tags = &settings.options.server_tags;
        let domain = self.text("domain");
        fits("server_name", &info.server_name)
            && fits("host", &info.host)
            && fits("cluster", &info.cluster)
            && self.texts("tags").all(|tag| tags.contains(&tag.trim().to_lowercase()))
            && (domain.is_empty() || domain == settings.options.jetstream.domain)
    }

    /// Converts the fields to an HTTP query. `account` overrides any that the request names.
    pub(super) fn query(&self, account: Option<&str>) -> Query {
        let mut query = Vec::new();
        let named = |name: &str| account.is_some() && name == "acc";
        for (field, value) in self.0.iter().filter(|(field, _)| !named(field.query)) {
            match field.query.split_once('=') {
                Some((name, value)) => query.push((name.to_owned(), value.to_owned())),
                None if field.query.is_empty() => {}
                None => query.push((field.query.to_owned(), value.clone())),
            }
        }
        match account {
            Some(account) => Query::of(query).with("acc", account),
            None => Query::of(query),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_become_parameters() {
        let body = br#" {"limit":5,"Auth":true,"subscriptions":true,"subscriptions_detail":true,
            "state":2,"acc":"A","user":"","tags":["x"],"other":{}} "#;
        let read = CONNZ.read(body).unwrap();
        let query = read.query(None);
        let text = |name| query.text(name).to_owned();
        assert_eq!(
            ["limit", "auth", "subs", "state", "acc"].map(text),
            ["5", "true", "detail", "all", "A"]
        );
        assert_eq!(read.query(Some("B")).texts("acc").collect::<Vec<_>>(), ["B"]);
        assert_eq!(
            ACCOUNT_STATZ.read(br#"{"accounts":["A","B"]}"#).unwrap().texts("accounts").count(),
            2
        );
    }

    #[test]
    fn what_is_wrong_is_in_gos_words() {
        for (body, error) in [
            ("{bad", "invalid character 'b' looking for beginning of object key string"),
            (" ", "unexpected end of JSON input"),
            ("{} x", "invalid character 'x' after top-level value"),
            ("[]", "json: cannot unmarshal array into Go value of type server.ConnzEventOptions"),
            (
                r#"{"limit":"x"}"#,
                "json: cannot unmarshal string into Go struct field ConnzEventOptions.limit of type int",
            ),
            (
                r#"{"cid":-1}"#,
                "json: cannot unmarshal number -1 into Go struct field ConnzEventOptions.cid of type uint64",
            ),
            (
                r#"{"cluster":5}"#,
                "json: cannot unmarshal number into Go struct field ConnzEventOptions.cluster of type string",
            ),
        ] {
            assert_eq!(CONNZ.read(body.as_bytes()).unwrap_err(), error, "{body}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_fine(bytes: Vec<u8>, text in r#"[{}\[\]":,a-c0-9nulltre ]{0,40}"#) {
            let _ = (CONNZ.read(&bytes), CONNZ.read(text.as_bytes()));
        }
    }
}
