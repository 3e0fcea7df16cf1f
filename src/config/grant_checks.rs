//! Where a configuration may have grants, and which permissions beside them undo their limits.

use super::options::Options;
use crate::auth::grants::{covers, is_grant};
use crate::auth::permissions::Checker;
use crate::auth::users::{Permissions, SubjectPermission};

/// The requests by each of which a user reads any stream.
const READS_ALL: [&str; 5] = [
    "$JS.API.CONSUMER.CREATE.*",
    "$JS.API.CONSUMER.CREATE.*.*",
    "$JS.API.DIRECT.GET.*",
    "$JS.API.DIRECT.GET.*.>",
    "$JS.API.STREAM.MSG.GET.*",
];

fn entries(side: &Option<SubjectPermission>) -> impl Iterator<Item = &String> {
    side.iter().flat_map(|side| side.allow.iter().flatten().chain(&side.deny))
}

impl Options {
    /// Refuses grants for other servers. Only a client's own server can check them.
    pub(super) fn check_grants(&self) -> Result<(), String> {
        let is_leaf = |kinds: &[String]| {
            let is_of_leaf = |kind: &String| kind.to_ascii_uppercase().starts_with("LEAFNODE");
            !kinds.is_empty() && kinds.iter().all(is_of_leaf)
        };
        let users = self.users.iter().filter(|user| is_leaf(&user.allowed_connection_types));
        let nkeys = self.nkeys.iter().filter(|user| is_leaf(&user.allowed_connection_types));
        let users = users.chain(&self.leafnode.users).map(|user| &user.permissions);
        let leafs = users.chain(nkeys.map(|user| &user.permissions)).flatten();
        let leafs = leafs.flat_map(|it| entries(&it.publish).chain(entries(&it.subscribe)));
        let remotes = self.leafnode.remotes.iter();
        let remotes = remotes.flat_map(|it| it.deny_imports.iter().chain(&it.deny_exports));
        let routes = self.cluster.permissions.iter();
        let routes = routes.flat_map(|it| entries(&it.import).chain(entries(&it.export)));
        match leafs.chain(remotes).chain(routes).find(|entry| is_grant(entry)) {
            Some(entry) => Err(format!(
                "grant {entry:?} is for clients; a leaf node or a route cannot have one"
            )),
            None => Ok(()),
        }
    }
}

/// Describes an ordinary permission that gives the user `name` more than its grants say.
pub(super) fn undone_grants(name: &str, user: &Checker) -> Option<String> {
    let grants = user.grants()?;
    let Permissions { publish, subscribe, .. } = user.listed();
    // Any wildcard may stand for a client's own prefix.
    let mut heard = subscribe.iter().flat_map(|side| side.allow.iter().flatten());
    let lists_inbox = heard.any(|entry| entry.contains(['*', '>']));
    let is_wide = |entry: &&String| READS_ALL.iter().any(|all| covers(entry.trim(), all));
    let mut allowed = publish.iter().flat_map(|side| side.allow.iter().flatten());
    if let Some(wide) = allowed.find(is_wide).filter(|_| grants.has_streams()) {
        Some(format!("user {name:?} may publish to {wide:?}, so its grants hide no message"))
    } else if [&b"_INBOX.*"[..], b"_INBOX.*.*"].iter().any(|all| user.can_subscribe(all, None)) {
        Some(format!(
            "user {name:?} has grants, but may subscribe to \"_INBOX.>\" and read the answers to \
             others there; allow only \"$CAN.inbox\""
        ))
    } else if grants.has_streams() && !grants.has_inbox() && !lists_inbox {
        Some(format!(
            "user {name:?} has grants, but no inbox for JetStream's answers; allow subscribing to \
             \"$CAN.inbox\""
        ))
    } else {
        None
    }
}
