//! Reads typed values from a parsed configuration, and collects errors and warnings.
//!
//! Upstream turns a failed type assertion into an error at the value's position, and the functions
//! here return the same text, with a hint that says what to write. Upstream reads maps in random
//! order and stops reading a block after such an error. This module reads maps in the order of the
//! file and skips nothing.

use super::go::{self, quote};
use super::options::{Unsupported, WriteTimeoutPolicy};
use super::void_restrictions::VoidRestrictions;
use crate::base::Env;
use crate::base::duration::GoDuration;
use crate::conf::{ConfError, Key, Map, Pos, Value, ValueKind, whole_number};
use std::fmt;
use std::time::Duration;

/// The error for the cluster name `_`, which routes use for a leaf node without a cluster.
pub(super) const RESERVED_CLUSTER_NAME: &str = "cluster name is reserved";

/// What keys take, for hints.
pub(super) const TEXT: &str = "a text, in quotes if it looks like a number";
pub(super) const TEXTS: &str = "a list of texts, such as [\"a\", \"b\"]";
pub(super) const SWITCH: &str = "true or false";
const DURATION: &str = "a time with its unit, in quotes, such as \"30s\", \"2h\" or \"7d\"";

/// An error with its position. Formats as `file:line:col: message`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The position; `None` if the error concerns several places.
    pub pos: Option<Pos>,
    /// The text.
    pub message: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(pos) = &self.pos {
            write!(f, "{pos}: ")?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for ConfigError {}

/// A problem that does not prevent the server from starting.
pub type Warning = ConfigError;

/// The errors and warnings collected so far.
#[derive(Debug)]
pub(super) struct Cx<'e> {
    pub(super) env: &'e Env,
    /// Ignore missing certificates and keys.
    pub(super) without_certs: bool,
    pub(super) void_restrictions: VoidRestrictions,
    pub(super) errors: Vec<ConfigError>,
    pub(super) warnings: Vec<Warning>,
    pub(super) unsupported: Vec<Unsupported>,
}

impl<'e> Cx<'e> {
    pub(super) fn new(env: &'e Env) -> Self {
        Self {
            env,
            without_certs: false,
            void_restrictions: VoidRestrictions::default(),
            errors: Vec::new(),
            warnings: Vec::new(),
            unsupported: Vec::new(),
        }
    }

    /// Records an error; reading continues.
    pub(super) fn error(&mut self, error: ConfigError) {
        self.errors.push(error);
    }

    /// Returns the value, or records the error; reading continues.
    pub(super) fn check<T>(&mut self, result: Result<T, ConfigError>) -> Option<T> {
        result.map_err(|e| self.error(e)).ok()
    }

    /// Like [`Cx::check`], for functions that need the context.
    pub(super) fn check_with<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, ConfigError>,
    ) -> Option<T> {
        let result = read(self);
        self.check(result)
    }

    /// Reads each field of the map `item` and records its errors. `expected` describes the block in
    /// the error for a value that is not a map.
    pub(super) fn block<'i>(
        &mut self,
        item: Item<'i>,
        expected: &str,
        mut field: impl FnMut(Item<'i>, &mut Self) -> Result<(), ConfigError>,
    ) -> Result<(), ConfigError> {
        let map = item.map_or(|| format!("Expected {expected}, got {}", item.type_name()))?;
        for entry in entries(map) {
            self.check_with(|cx| field(entry, cx));
        }
        Ok(())
    }

    /// Records a warning about how a field is used.
    pub(super) fn misuse(&mut self, item: Item<'_>, field: &str, reason: &str) {
        let message = format!("invalid use of field {}: {reason}", go::quote(field));
        self.warnings.push(item.error(message));
    }

    /// Records an unknown key, unless it defines a variable.
    pub(super) fn unknown(&mut self, item: Item<'_>) {
        let mut message = format!("unknown field {}", quote(item.name));
        if let Some(variable) = &item.value.environment
            && let Some(problem @ ConfError::Syntax { .. }) = &variable.problem
        {
            message.push_str(&format!(" (${}: {problem})", variable.name));
        }
        self.unknown_as(item, message);
    }

    /// Like [`Cx::unknown`], with another text.
    pub(super) fn unknown_as(&mut self, item: Item<'_>, message: String) {
        if !item.is_variable {
            self.error(item.error(message));
        }
    }

    /// Records a key that is not supported yet.
    pub(super) fn unsupported(&mut self, key: impl Into<String>, item: Item<'_>) {
        self.unsupported.push(Unsupported { key: key.into(), pos: Some(item.pos.clone()) });
    }

    /// Reads a duration such as `ping_interval`. Also accepts a number of seconds, with a warning.
    pub(super) fn duration(&mut self, field: &str, item: Item<'_>) -> GoDuration {
        let seconds = match &item.value.kind {
            ValueKind::String(_) => {
                let duration = item.duration(&format!("error parsing {field}: "));
                return self.check(duration).unwrap_or_default();
            }
            _ => {
                let mut reason = format!("{field} should be converted to a duration");
                if let ValueKind::Integer(seconds) = item.kind() {
                    let plain = || format!("write \"{seconds}s\"");
                    reason +=
                        &format!(" (hint: {})", item.unquoted_minutes().unwrap_or_else(plain));
                }
                self.misuse(item, field, &reason);
                let number = item.integer().map_err(|_| item.mismatch("int64", DURATION));
                self.check(number).unwrap_or_default()
            }
        };
        match seconds.checked_mul(1_000_000_000) {
            Some(ns) => GoDuration(ns),
            // Upstream's value wraps around here.
            None => {
                let problem = format!("time: invalid duration \"{seconds}\"");
                self.error(item.takes(DURATION, format!("error parsing {field}: {problem}")));
                GoDuration::default()
            }
        }
    }

    /// Like [`Cx::duration`], but refuses negative values, with which the server would be useless.
    pub(super) fn positive_duration(&mut self, field: &str, item: Item<'_>) -> Duration {
        let duration = self.duration(field, item);
        if duration.0 < 0 {
            self.error(item.error(format!("invalid {field}, needs to be positive")));
        }
        duration.to_std()
    }

    /// Reads `write_timeout`.
    pub(super) fn write_timeout(&mut self, item: Item<'_>) -> WriteTimeoutPolicy {
        match self.check(item.string()) {
            Some("close") => WriteTimeoutPolicy::Close,
            Some("retry") => WriteTimeoutPolicy::Retry,
            Some("default") | None => WriteTimeoutPolicy::Default,
            Some(_) => {
                self.error(item.error("write_timeout must be 'default', 'close' or 'retry'"));
                WriteTimeoutPolicy::Default
            }
        }
    }

    /// Reads one string or a list of them. Go: parseStringArray.
    pub(super) fn strings(&mut self, field: &str, item: Item<'_>) -> Option<Vec<String>> {
        match &item.value.kind {
            ValueKind::Array(_) => {
                let mut strings = Vec::new();
                for element in item.elements() {
                    match element.string() {
                        Ok(text) => strings.push(text.to_owned()),
                        Err(_) => self.error(element.error(format!(
                            "error parsing {field}: unsupported type in array {}",
                            element.type_name()
                        ))),
                    }
                }
                Some(strings)
            }
            _ => self.check(item.text().map(|text| vec![text]).map_err(|_| {
                item.error(format!("error parsing {field}: unsupported type {}", item.type_name()))
            })),
        }
    }

    /// Reads a password, token or key. The whole text of an environment variable is the secret. An
    /// empty variable is an error, because it would let everybody in.
    pub(super) fn secret(&mut self, item: Item<'_>) -> Result<String, ConfigError> {
        let Some(variable) = &item.value.environment else { return item.word() };
        if variable.text.trim_ascii().is_empty() {
            let name = quote(item.name);
            let message = format!("environment variable {} for {name} is empty", variable.name);
            self.error(item.error(message));
        }
        Ok(variable.text.clone())
    }
}

/// A value with its name, and the position that errors report.
#[derive(Clone, Copy, Debug)]
pub(super) struct Item<'a> {
    /// The key as it was written; empty for elements of lists.
    pub(super) name: &'a str,
    /// The key that hints name: for an element, that of its list.
    holder: &'a str,
    pub(super) value: &'a Value,
    pub(super) pos: &'a Pos,
    /// Whether the entry defines a variable that is used somewhere.
    pub(super) is_variable: bool,
}

impl<'a> Item<'a> {
    pub(super) fn entry((key, value): (&'a Key, &'a Value)) -> Self {
        Self { name: &key.name, ..Self::element(&key.name, value) }
    }

    fn element(holder: &'a str, value: &'a Value) -> Self {
        Self { name: "", holder, value, pos: &value.pos, is_variable: value.used_as_variable }
    }

    /// The same value, with the position of `other` in errors.
    pub(super) fn reported_at(self, other: Item<'a>) -> Self {
        Self { pos: other.pos, ..self }
    }

    /// The key in lower case.
    pub(super) fn key(self) -> String {
        self.name.to_lowercase()
    }

    pub(super) fn kind(self) -> &'a ValueKind {
        &self.value.kind
    }

    pub(super) fn error(self, message: impl Into<String>) -> ConfigError {
        ConfigError { pos: Some(self.pos.clone()), message: message.into() }
    }

    /// Creates an error that, as in upstream, has no position.
    pub(super) fn placeless(self, message: impl Into<String>) -> ConfigError {
        ConfigError { pos: None, message: message.into() }
    }

    pub(super) fn type_name(self) -> &'static str {
        go::type_name(&self.value.kind)
    }

    /// An error whose `message` does not say what to write, with a hint: the key takes `what`.
    pub(super) fn takes(self, what: &str, message: impl fmt::Display) -> ConfigError {
        let own = &self.value.pos;
        let at = if own == self.pos { String::new() } else { format!(" at {own}") };
        let key = quote(self.holder);
        let subject = if self.name.is_empty() { format!("each entry of {key}") } else { key };
        self.error(format!("{message} (hint: {subject}{at} takes {what})"))
    }

    /// The error for a value that is not of Go's type `wanted`.
    fn mismatch(self, wanted: &str, what: &str) -> ConfigError {
        self.takes(what, go::conversion(self.value, wanted))
    }

    /// Both readings of a time such as `30m`, which without quotes is millions of seconds.
    pub(super) fn unquoted_minutes(self) -> Option<String> {
        let (ValueKind::Integer(seconds), Some(written)) = (self.kind(), &self.value.written)
        else {
            return None;
        };
        let (minutes, days) = (written.strip_suffix('m')?, seconds / 86_400);
        Some(format!(
            "without quotes, {written} is {seconds} seconds, or {days} days; for {minutes} minutes \
             write \"{written}\""
        ))
    }

    pub(super) fn string(self) -> Result<&'a str, ConfigError> {
        match (&self.value.kind, &self.value.environment) {
            (ValueKind::String(text), _) => Ok(text),
            // A name from an environment variable may look like a number, boolean or list.
            (_, Some(variable)) => Ok(variable.text.trim_end_matches(['\n', '\r'])),
            _ => Err(self.mismatch("string", TEXT)),
        }
    }

    pub(super) fn text(self) -> Result<String, ConfigError> {
        self.string().map(str::to_owned)
    }

    /// Reads a user's name or a secret. A number counts as it was written.
    pub(super) fn word(self) -> Result<String, ConfigError> {
        let number =
            self.value.written.as_deref().filter(|_| !matches!(self.kind(), ValueKind::Bool(_)));
        self.text().or_else(|e| number.map(str::to_owned).ok_or(e))
    }

    /// Reads the name of a `server`, `cluster` or `gateway`, as `whose` says.
    pub(super) fn name_of(self, whose: &str) -> Result<String, ConfigError> {
        match self.text()? {
            name if name.contains(' ') => {
                Err(self.error(format!("{whose} name cannot contain spaces")))
            }
            name if name == "_" && whose != "server" => Err(self.error(RESERVED_CLUSTER_NAME)),
            name => Ok(name),
        }
    }

    /// Reads a boolean without quotes.
    pub(super) fn boolean_alone(self) -> Result<bool, ConfigError> {
        match self.value.kind {
            ValueKind::Bool(value) => Ok(value),
            _ => Err(self.mismatch("bool", SWITCH)),
        }
    }

    /// Reads a boolean with or without quotes, or 0 or 1.
    pub(super) fn boolean(self) -> Result<bool, ConfigError> {
        let word = |text: &str| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Some(true),
            "false" | "no" | "off" => Some(false),
            _ => None,
        };
        let value = match &self.value.kind {
            ValueKind::Bool(value) => Some(*value),
            ValueKind::String(text) => word(text),
            ValueKind::Integer(digit @ (0 | 1)) => Some(*digit == 1),
            _ => None,
        };
        value.ok_or_else(|| self.mismatch("bool", SWITCH))
    }

    /// Reads a number with or without quotes.
    pub(super) fn integer(self) -> Result<i64, ConfigError> {
        let value = match &self.value.kind {
            ValueKind::Integer(value) => Some(*value),
            ValueKind::String(text) => whole_number(text),
            _ => None,
        };
        value.ok_or_else(|| self.mismatch("int64", "a whole number, such as 100 or 64MB"))
    }

    /// Reads an integer that is at least `least`.
    pub(super) fn at_least(self, least: i64) -> Result<i64, ConfigError> {
        match self.integer()? {
            value if value < least => {
                Err(self.error(format!("{} value can not be negative", self.name)))
            }
            value => Ok(value),
        }
    }

    pub(super) fn array(self) -> Result<Vec<Item<'a>>, ConfigError> {
        match &self.value.kind {
            ValueKind::Array(_) => Ok(self.elements()),
            _ => Err(self.mismatch("[]interface {}", "a list in [ ]")),
        }
    }

    pub(super) fn map(self) -> Result<&'a Map, ConfigError> {
        match &self.value.kind {
            ValueKind::Map(map) => Ok(map),
            _ => Err(self.mismatch("map[string]interface {}", "a block in { }")),
        }
    }

    /// Returns the map, or an error with this text.
    pub(super) fn map_or(self, message: impl FnOnce() -> String) -> Result<&'a Map, ConfigError> {
        match &self.value.kind {
            ValueKind::Map(map) => Ok(map),
            _ => Err(self.error(message())),
        }
    }

    /// Returns the list, or an error with this text.
    pub(super) fn array_or(
        self,
        message: impl FnOnce() -> String,
    ) -> Result<Vec<Item<'a>>, ConfigError> {
        match &self.value.kind {
            ValueKind::Array(_) => Ok(self.elements()),
            _ => Err(self.error(message())),
        }
    }

    /// The elements of a list; empty for other values.
    pub(super) fn elements(self) -> Vec<Item<'a>> {
        match &self.value.kind {
            ValueKind::Array(items) => {
                items.iter().map(|value| Item::element(self.holder, value)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Reads a list of strings; the error is Go's text for the first failed assertion.
    pub(super) fn string_list(self) -> Result<Vec<String>, ConfigError> {
        self.array()?.into_iter().map(Item::text).collect()
    }

    /// Parses a string as a duration; the error is `prefix` followed by Go's text.
    pub(super) fn duration(self, prefix: &str) -> Result<GoDuration, ConfigError> {
        let text = self.string().map_err(|_| self.mismatch("string", DURATION))?;
        GoDuration::parse_with_days(text).map_err(|e| self.takes(DURATION, format!("{prefix}{e}")))
    }

    /// Reads a timeout: like [`Item::seconds`], but refuses negative values.
    pub(super) fn timeout(self, prefix: &str) -> Result<f64, ConfigError> {
        match self.seconds(prefix, &format!("{prefix}wrong type"))? {
            seconds if seconds < 0.0 => Err(self.error(format!("{prefix}needs to be positive"))),
            seconds => Ok(seconds),
        }
    }

    /// Reads a number of seconds or a duration; `prefix` has the same meaning as in
    /// [`Item::duration`].
    pub(super) fn seconds(self, prefix: &str, wrong: &str) -> Result<f64, ConfigError> {
        match &self.value.kind {
            ValueKind::Integer(n) => Ok(*n as f64),
            ValueKind::Float(x) => Ok(*x),
            ValueKind::String(_) => Ok(self.duration(prefix)?.as_secs_f64()),
            _ => Err(self.error(wrong)),
        }
    }
}

/// Converts floating-point seconds, upstream's type for timeouts.
pub(super) fn secs(seconds: f64) -> Duration {
    GoDuration::from_secs_f64(seconds).to_std()
}

/// The entries of a map in the order of the file.
pub(super) fn entries(map: &Map) -> impl Iterator<Item = Item<'_>> {
    map.iter().map(Item::entry)
}

/// The address of a listener.
#[derive(Debug)]
pub(super) struct Listen {
    pub(super) host: String,
    pub(super) port: i64,
}

/// Reads `listen` and similar keys: a port, or `host:port`. Go: parseListen.
pub(super) fn listen(item: Item<'_>) -> Result<Listen, ConfigError> {
    if let Ok(port) = item.integer() {
        return Ok(Listen { host: String::new(), port });
    }
    match item.kind() {
        ValueKind::String(text) => {
            let (host, port) = go::split_host_port(text).map_err(|_| {
                item.error(format!("could not parse address string {}", go::quote(text)))
            })?;
            let port = go::parse_int("Atoi", port)
                .map_err(|_| item.error(format!("could not parse port {}", go::quote(port))))?;
            Ok(Listen { host: host.to_owned(), port })
        }
        _ => Err(item.error(format!("expected port or host:port, got {}", item.type_name()))),
    }
}
