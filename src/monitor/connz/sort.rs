//! The order of connections.

use crate::base::sorted::Sort as _;
use crate::conn::client::Snapshot;
use crate::monitor::json::Time;
use crate::monitor::reply::Refusal;
use std::cmp::Reverse;
use std::sync::Arc;

/// The sort key. ID (and so start time), uptime and reason sort ascending, the rest descending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortBy {
    Cid,
    Subs,
    Pending,
    OutMsgs,
    InMsgs,
    OutBytes,
    InBytes,
    Last,
    Idle,
    Uptime,
    Stop,
    Reason,
    Rtt,
}

impl SortBy {
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        Ok(match text {
            "" | "cid" | "start" => Self::Cid,
            "subs" => Self::Subs,
            "pending" => Self::Pending,
            "msgs_to" => Self::OutMsgs,
            "msgs_from" => Self::InMsgs,
            "bytes_to" => Self::OutBytes,
            "bytes_from" => Self::InBytes,
            "last" => Self::Last,
            "idle" => Self::Idle,
            "uptime" => Self::Uptime,
            "stop" => Self::Stop,
            "reason" => Self::Reason,
            "rtt" => Self::Rtt,
            _ => return Err(Refusal(format!("invalid sorting option: {text}"))),
        })
    }

    /// Rejects sort keys that apply only to closed connections.
    pub fn check_open(self) -> Result<(), Refusal> {
        let name = match self {
            Self::Stop => "stop",
            Self::Reason => "reason",
            _ => return Ok(()),
        };
        Err(Refusal(format!("sort by {name} only valid on closed connections")))
    }

    pub fn sort(self, connections: &mut [Arc<Snapshot>], now: Time) {
        connections.order_by_key(|s| s.cid);
        match self {
            Self::Cid => {}
            Self::Subs => connections.order_by_key(|s| Reverse(s.num_subs)),
            Self::Pending => connections.order_by_key(|s| Reverse(s.pending)),
            Self::OutMsgs => connections.order_by_key(|s| Reverse(s.out_msgs)),
            Self::InMsgs => connections.order_by_key(|s| Reverse(s.in_msgs)),
            Self::OutBytes => connections.order_by_key(|s| Reverse(s.out_bytes)),
            Self::InBytes => connections.order_by_key(|s| Reverse(s.in_bytes)),
            Self::Last => connections.order_by_key(|s| Reverse(s.last_activity_ns)),
            Self::Idle => connections.order_by_key(|s| s.last_activity_ns),
            Self::Uptime => connections.order_by_key(|s| s.stop_ns.unwrap_or(now.0) - s.start_ns),
            Self::Stop => connections.order_by_key(|s| Reverse(s.stop_ns)),
            Self::Reason => connections.order_by_key(|s| s.reason.map(|r| r.as_str())),
            Self::Rtt => connections.order_by_key(|s| Reverse(s.rtt)),
        }
    }
}
