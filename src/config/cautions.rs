//! Warns about options that are valid, but probably a mistake.

use super::options::Options;
use super::read::{ConfigError, Cx, Item, entries};
use super::schema::{TOP_LEVEL, Table, Type};
use crate::conf::{Map, ValueKind};

/// The warnings about a whole configuration. `-t` prints them and succeeds; a start logs them, and
/// a reload those that are new. Each function returns its texts, or none.
const CAUTIONS: &[fn(&Options) -> Vec<String>] = &[
    |options| options.noted.clone(),
    // With `warn`, the last entry tells the same, and the place.
    |options| {
        let is_told = options.guards_only_warn && options.void_login().is_some();
        Vec::from_iter(options.open_by_mistake().filter(|_| !is_told))
    },
    wildcard_origins,
    closed_profiler,
    Options::doubtful_token_rules,
    open_guards,
    |options| if options.guards_only_warn { options.void_restrictions() } else { Vec::new() },
];

fn open_guards(options: &Options) -> Vec<String> {
    let text = "permission_guards is warn: users can have the server publish where they may not";
    Vec::from_iter(options.guards_only_warn.then(|| text.to_owned()))
}

fn wildcard_origins(options: &Options) -> Vec<String> {
    let wildcards = options.websocket.allowed_origins.iter().filter(|origin| origin.contains('*'));
    let text =
        |origin| format!("websocket: the origin {origin:?} matches nothing: list each origin");
    wildcards.map(text).collect()
}

fn closed_profiler(options: &Options) -> Vec<String> {
    let is_closed = options.prof_port != 0 && options.http_authorization.needs_tls();
    let text =
        "prof_port has no TLS and admits nobody: give http_authorization a password or a token";
    Vec::from_iter(is_closed.then(|| text.to_owned()))
}

impl Options {
    /// Describes options that are probably a mistake.
    pub(crate) fn cautions(&self) -> Vec<String> {
        CAUTIONS.iter().flat_map(|caution| caution(self)).collect()
    }

    /// Warnings that a reload adds to those of `before`.
    pub(crate) fn new_cautions(&self, before: &Self) -> Vec<String> {
        let known = before.cautions();
        let mut new = self.cautions();
        new.retain(|caution| !known.contains(caution));
        if new.is_empty() && before.authenticates() && !self.authenticates() {
            new.push("Nobody has to authenticate any more: everybody may connect".to_owned());
        }
        new
    }

    /// Whether clients must authenticate.
    pub(super) fn authenticates(&self) -> bool {
        let tls = self.tls.as_ref().is_some_and(|tls| tls.verify || tls.map);
        let named = !self.users.is_empty()
            || !self.nkeys.is_empty()
            || !self.username.is_empty()
            || !self.authorization.is_empty()
            || self.asks_for_tokens()
            || self.operator.is_on();
        tls || named && self.guest_user.is_empty()
    }

    /// Returns a warning if authentication seems intended but the configuration admits everybody.
    fn open_by_mistake(&self) -> Option<String> {
        let problem = match self.empty_files.first() {
            _ if self.authenticates() => return None,
            Some(file) => format!("{file} has no values"),
            None if self.auth_block_defined => "'authorization' names nobody".to_owned(),
            None => return None,
        };
        Some(format!("{problem}: everybody may connect"))
    }

    /// Refuses a reload that would turn off authentication because a file is empty or no longer
    /// names any user. Saving a file may empty it first.
    pub(super) fn check_reload(&self, running: &Self) -> Result<(), ConfigError> {
        let empty = self.empty_files.first() == Some(&self.config_file);
        // An empty file is refused in any case, since nobody has decided on its content.
        let only_warns = self.guards_only_warn && self.empty_files.is_empty();
        let problem = match self.open_by_mistake() {
            Some(problem) if running.authenticates() && !only_warns => {
                let advised = format!("{problem}: name a user, or remove it if that is meant");
                self.void_login().unwrap_or(advised)
            }
            _ if empty => format!("{} has no values", self.config_file),
            _ => return Ok(()),
        };
        Err(ConfigError { pos: None, message: problem })
    }
}

/// Finds quotes that are probably a mistake: around the name of an environment variable, and missing
/// around a time.
pub(super) fn note_quotes(cx: &mut Cx<'_>, map: &Map, noted: &mut Vec<String>) {
    entries(map).for_each(|item| note_quotes_of(cx, item, noted));
}

/// Whether a key of this name, in any of the tables or those below them, takes a time.
fn takes_time(tables: &[&Table], name: &str) -> bool {
    tables.iter().flat_map(|table| table.rows).any(|row| {
        row.types.iter().any(|kind| match kind {
            Type::Seconds | Type::Duration => row.names.contains(&name),
            Type::Block(table) | Type::ListOfBlocks(table) => takes_time(&[table], name),
            _ => false,
        })
    })
}

/// Whether `name` is so like a variable's that it counts as one on a machine where it is not set.
fn is_usual_name(name: &str) -> bool {
    name.len() > 3 && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
}

fn note_quotes_of(cx: &mut Cx<'_>, item: Item<'_>, noted: &mut Vec<String>) {
    match item.kind() {
        ValueKind::Map(map) => note_quotes(cx, map, noted),
        ValueKind::Array(_) => {
            item.elements().into_iter().for_each(|item| note_quotes_of(cx, item, noted));
        }
        ValueKind::Integer(_) => {
            if let Some(readings) = item.unquoted_minutes()
                && takes_time(TOP_LEVEL, &item.key())
                && !cx.warnings.iter().any(|warning| warning.pos.as_ref() == Some(item.pos))
            {
                noted.push(format!("{}: {}: {readings}", item.pos, item.name));
            }
        }
        ValueKind::String(text) if item.value.environment.is_none() => {
            let name = text.strip_prefix('$').unwrap_or_default();
            let name = name.strip_prefix('{').and_then(|n| n.strip_suffix('}')).unwrap_or(name);
            let is_set = !name.is_empty() && cx.env.var(name).is_some();
            let is_secret = ["password", "pass", "token"].contains(&&*item.key());
            if is_secret && (is_set || is_usual_name(name)) {
                cx.void_restrictions.note_quoted_secret(item);
            } else if is_set {
                let pos = item.pos;
                noted.push(format!(
                    "{pos}: \"{text}\" is no variable, since it is in quotes: without them it is \
                     the value of {name}"
                ));
            }
        }
        _ => {}
    }
}
