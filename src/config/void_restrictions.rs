//! Finds what reads as a restriction, but lets everybody in or allows everything. A template whose list
//! came out empty is the usual cause. A server does not start with one, unless `permission_guards` is
//! `warn`, since upstream's does.

use super::options::Options;
use super::read::{Item, entries};
use super::schema::AllowAndDeny;
use crate::auth::users::SubjectPermission;
use crate::conf::{Map, ValueKind};

/// What a file has of them. Each text says where it is, and what to write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct VoidRestrictions {
    certain: Vec<String>,
    /// The first place that should ask for a login, and what to write there. It is harmless if others
    /// must log in, also by a flag.
    without_login: Option<(String, &'static str)>,
}

fn is_empty_list(item: Item<'_>) -> bool {
    matches!(item.kind(), ValueKind::Array(all) if all.is_empty())
}

impl VoidRestrictions {
    /// Looks at a list of users.
    pub(super) fn note_users(&mut self, list: Item<'_>) {
        if is_empty_list(list) {
            let place = format!("{}: the list of users is empty", list.pos);
            self.without_login.get_or_insert((place, "name a user"));
        }
    }

    /// Notes an `authorization` block with a user, a password or a token. That asks for no login if it
    /// is empty, or a password without a user.
    pub(super) fn note_credentials(&mut self, block: Item<'_>) {
        let place = format!("{}: 'authorization' names nobody", block.pos);
        let advice = "write a token, or a user and a password, that are not empty";
        self.without_login.get_or_insert((place, advice));
    }

    /// Looks at the included files without values, which may be those that `file` takes its users from.
    pub(super) fn note_empty_files(&mut self, file: &Map, empty: &[String]) {
        let takes_users = |item: Item<'_>| ["authorization", "accounts"].contains(&&*item.key());
        if let Some(first) = empty.first().filter(|_| entries(file).any(takes_users)) {
            self.without_login.get_or_insert((format!("{first} has no values"), "name a user"));
        }
    }

    /// Looks at one direction of permissions, as it is written and as it was `read`.
    pub(super) fn note_subjects(&mut self, side: Item<'_>, read: Option<&SubjectPermission>) {
        let is_allow =
            |it: &Item<'_>| matches!(AllowAndDeny::find(&it.key()), Some(AllowAndDeny::Allow));
        let (kind, empty) = match side.kind() {
            ValueKind::Map(map) if map.is_empty() => ("block", Some(side)),
            ValueKind::Map(map) => {
                ("list", entries(map).filter(is_allow).last().filter(|it| is_empty_list(*it)))
            }
            _ => ("list", Some(side).filter(|it| is_empty_list(*it))),
        };
        let is_open =
            read.is_none_or(|it| it.allow.is_none() && !it.deny.iter().any(|it| it == ">"));
        if let Some(empty) = empty.filter(|_| is_open) {
            self.certain.push(format!(
                "{}: the empty {kind} of {} allows every subject: write {{ deny: \">\" }} to allow none, \
                 or leave the {kind} out to allow all",
                empty.pos, side.name
            ));
        }
    }

    /// Notes a password or token that is the name of a variable. The text may be the secret in use, so it
    /// is not shown.
    pub(super) fn note_quoted_secret(&mut self, secret: Item<'_>) {
        self.certain.push(format!(
            "{}: the {} is in quotes, so it is the name of a variable, which anybody can guess: \
             remove the quotes to use the variable's value",
            secret.pos, secret.name
        ));
    }
}

impl Options {
    /// Describes the place that should ask for a login, if nothing does.
    pub(super) fn void_login(&self) -> Option<String> {
        let is_open = !self.authenticates() && self.auth_hooks.clients.is_none();
        let (place, advice) = self.void_restrictions.without_login.as_ref().filter(|_| is_open)?;
        Some(format!(
            "{place}, so everybody could connect: {advice}, or remove it if that is meant"
        ))
    }

    /// Describes the restrictions that restrict nothing.
    pub(super) fn void_restrictions(&self) -> Vec<String> {
        self.void_login().into_iter().chain(self.void_restrictions.certain.clone()).collect()
    }

    /// Refuses such restrictions, unless guards only warn.
    pub(super) fn check_restrictions(&self) -> Result<(), String> {
        let found = self.void_restrictions();
        match found.is_empty() || self.guards_only_warn {
            true => Ok(()),
            false => Err(format!(
                "{}\npermission_guards: warn lets the server start like this",
                found.join("\n")
            )),
        }
    }
}
