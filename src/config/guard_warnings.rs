//! What `-t` can tell of the guards of permissions, before a client meets one. Such permissions are
//! usually meant as they are, so a start does not log this.

use super::grant_checks::undone_grants;
use super::options::Options;
use crate::auth::permissions::{Checker, CheckerIds};
use crate::auth::users::Permissions;
use crate::wire::subject::{collide, is_named_inbox};
use std::sync::Arc;

/// Most users that are named for one rule.
const NAMED_MAX: usize = 8;

impl Options {
    /// Describes the configured users whom a guard treats otherwise than their permissions suggest.
    pub(crate) fn guard_warnings(&self) -> Vec<String> {
        let named = self.users.iter().chain(&self.leafnode.users);
        let named = named.map(|user| (&user.username, &user.permissions));
        let all = named.chain(self.nkeys.iter().map(|user| (&user.nkey, &user.permissions)));
        let mut rules = Vec::new();
        for issuer in &self.token_issuers {
            for (number, rule) in (1..).zip(self.rules_of(issuer)) {
                let sample = rule.sample_permissions().ok().flatten().map(Arc::new);
                rules.push((format!("{}, rule {number}", issuer.name), sample));
            }
        }
        let all = all.chain(rules.iter().map(|(name, sample)| (name, sample)));
        let (mut closed, mut open, mut undone) = (Vec::new(), Vec::new(), Vec::new());
        for (name, permissions) in all.filter(|_| self.jetstream.enabled) {
            let compile = |it: &Permissions| Checker::compile(it, &CheckerIds::default()).ok();
            let Some(user) = permissions.as_deref().and_then(compile) else { continue };
            undone.extend(undone_grants(name, &user));
            if let Some(denied) = closed_target(&user).filter(|_| !self.guards_only_warn) {
                closed.push(format!(
                    "user {name:?} is denied publishing to {denied:?}, so JetStream will not \
                     deliver or republish there at its request; permission_guards: warn lets that pass"
                ));
            }
            let domain = &self.jetstream.domain;
            let by_domain = format!("$JS.{domain}.API.INFO");
            if !domain.is_empty()
                && self.leafnode.port != 0
                && user.denies_publish(b"$JS.API.>")
                && user.can_publish(by_domain.as_bytes())
            {
                open.push(format!(
                    "user {name:?} is denied \"$JS.API.>\", but as a leaf node it reaches the API by the \
                     domain; deny \"$JS.*.API.>\" too, to close that"
                ));
            }
        }
        [closed, open, undone].into_iter().flat_map(shortened).collect()
    }
}

/// A denied subject that a user of JetStream's API may want as an inbox or a target.
fn closed_target(user: &Checker) -> Option<&str> {
    let Permissions { publish, subscribe, .. } = user.listed();
    let is_of_api = |entry: &String| collide(entry.trim().as_bytes(), b"$JS.>");
    let publish = publish.as_ref().filter(|side| {
        side.allow.as_ref().is_none_or(|allow| allow.iter().any(is_of_api))
            && !user.denies_publish(b"$JS.>")
    })?;
    let has_inbox = |denied: &str| {
        let mut allowed = subscribe.iter().flat_map(|side| side.allow.iter().flatten());
        is_named_inbox(denied.as_bytes())
            || user.has_private_inbox()
                && allowed.any(|own| collide(own.as_bytes(), denied.as_bytes()))
    };
    let mut denied = publish.deny.iter().map(|entry| entry.trim());
    denied.find(|it| it.starts_with("$DLQ.") || !it.starts_with(['$', '_']) && !has_inbox(it))
}

fn shortened(mut warnings: Vec<String>) -> Vec<String> {
    if warnings.len() > NAMED_MAX {
        let more = warnings.drain(NAMED_MAX..).count();
        warnings.push(format!("the same holds for {more} more users"));
    }
    warnings
}
