//! The cases of `server/jwt_test.go`, by topic.

mod accounts;
mod changes;
mod claims;
mod clusters;
mod limits;
mod resolvers;
mod scopes;
mod sharing;
pub(crate) mod synced;
mod system;
mod users;
mod withdrawals;

pub(super) use resolvers::web;

crate::collect! {
    accounts,
    changes,
    claims,
    clusters,
    limits,
    resolvers,
    scopes,
    sharing,
    synced,
    system,
    users,
    withdrawals,
}
