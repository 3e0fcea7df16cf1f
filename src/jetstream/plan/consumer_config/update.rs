//! The fields of a consumer's configuration that an update may change.

use super::delivery::check_backoff;
use crate::jetstream::errors::{self, ApiError};
use crate::model::{ConsumerConfig, Time};

/// Validates an update. `bound` says whether the current deliver subject has subscribers.
///
/// # Errors
/// Names the field that cannot change.
pub fn check_update(
    old: &ConsumerConfig,
    new: &ConsumerConfig,
    bound: bool,
) -> Result<(), ApiError> {
    let start = |config: &ConsumerConfig| config.opt_start_time.map(Time::unix_ns);
    let (pushed, pushes) = (!old.deliver_subject.is_empty(), !new.deliver_subject.is_empty());
    for (changes, text) in [
        (old.deliver_policy != new.deliver_policy, "deliver policy can not be updated"),
        (old.mem_storage != new.mem_storage, "storage type can not be updated"),
        (old.direct != new.direct, "direct can not be updated"),
        (old.sourcing != new.sourcing, "sourcing can not be updated"),
        (old.opt_start_seq != new.opt_start_seq, "start sequence can not be updated"),
        (start(old) != start(new), "start time can not be updated"),
        (old.ack_policy != new.ack_policy, "ack policy can not be updated"),
        (old.replay_policy != new.replay_policy, "replay policy can not be updated"),
        (old.idle_heartbeat != new.idle_heartbeat, "heart beats can not be updated"),
        (old.flow_control != new.flow_control, "flow control can not be updated"),
        (!pushed && pushes, "can not update pull consumer to push based"),
        (pushed && !pushes, "can not update push consumer to pull based"),
    ] {
        if changes {
            return Err(errors::consumer_create(text));
        }
    }
    if old.deliver_subject != new.deliver_subject && bound {
        return Err(errors::CONSUMER_NAME_EXIST);
    }
    if old.max_waiting != new.max_waiting {
        return Err(errors::consumer_create("max waiting can not be updated"));
    }
    check_backoff(new)
}
