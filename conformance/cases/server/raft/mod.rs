//! Raft: its messages, what a member does with them, groups of members, and their logs. Of
//! upstream's `raft_test.go`.

mod catch_up;
mod elections;
mod entry_cache;
mod followers;
/// Several members.
mod group;
mod groups;
mod leaders;
mod logs;
mod long_runs;
mod membership;
mod messages;
/// One member.
mod node;
mod owner;
mod rescue;
mod snapshots;

crate::collect! {
    catch_up,
    elections,
    entry_cache,
    followers,
    groups,
    leaders,
    logs,
    long_runs,
    membership,
    messages,
    owner,
    rescue,
    snapshots,
}
