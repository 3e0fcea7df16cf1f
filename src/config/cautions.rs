//! Warns about options that are valid, but probably a mistake.

use super::options::Options;
use super::read::{ConfigError, Item, entries};
use crate::base::Env;
use crate::conf::{Map, Pos, ValueKind};

impl Options {
    /// Describes options that are probably a mistake.
    pub(crate) fn cautions(&self) -> Vec<String> {
        // For `-t`. A start refuses this, unless its flags mend it.
        let console = self.console.check(self).err();
        self.noted.iter().cloned().chain(self.open_by_mistake()).chain(console).collect()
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
    fn authenticates(&self) -> bool {
        let tls = self.tls.as_ref().is_some_and(|tls| tls.verify || tls.map);
        let named = !self.users.is_empty()
            || !self.nkeys.is_empty()
            || !self.username.is_empty()
            || !self.authorization.is_empty()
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

    /// Refuses credentials with which everybody could connect: an empty password or token, or a
    /// password without a user.
    pub(super) fn check_credentials(&self, block: Option<Pos>) -> Result<(), ConfigError> {
        if block.is_none() || self.authenticates() {
            return Ok(());
        }
        let message = "'authorization' names nobody: everybody could connect".to_owned();
        Err(ConfigError { pos: block, message })
    }

    /// Refuses a reload that would turn off authentication because a file is empty or no longer
    /// names any user. Saving a file may empty it first.
    pub(super) fn check_reload(&self, running: &Self) -> Result<(), ConfigError> {
        let empty = self.empty_files.first() == Some(&self.config_file);
        let problem = match self.open_by_mistake() {
            Some(problem) if running.authenticates() => problem,
            _ if empty => format!("{} has no values", self.config_file),
            _ => return Ok(()),
        };
        Err(ConfigError { pos: None, message: problem })
    }
}

/// Finds quoted texts that name an environment variable; the quotes prevent looking it up.
pub(super) fn quoted_variables(env: &Env, map: &Map, noted: &mut Vec<String>) {
    entries(map).for_each(|item| quoted_variable(env, item, noted));
}

fn quoted_variable(env: &Env, item: Item<'_>, noted: &mut Vec<String>) {
    match item.kind() {
        ValueKind::Map(map) => quoted_variables(env, map, noted),
        ValueKind::Array(_) => {
            item.elements().into_iter().for_each(|item| quoted_variable(env, item, noted));
        }
        ValueKind::String(text) if item.value.environment.is_none() => {
            let name = text.strip_prefix('$').unwrap_or_default();
            let name = name.strip_prefix('{').and_then(|n| n.strip_suffix('}')).unwrap_or(name);
            if !name.is_empty() && env.var(name).is_some() {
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
