//! Valid configurations of streams and consumers, with every field.

use super::json::merge;
use super::{Noise, TAINT};
use serde_json::{Value, json};

const SECOND: u64 = 1_000_000_000;

impl Noise {
    /// Stream `n`, with the features that headers ask for.
    pub(super) fn plain_stream(&mut self, n: usize) -> Value {
        json!({
            "name": format!("S{n}"), "subjects": [format!("s{n}.>")],
            // An update cannot change the storage.
            "storage": if n.is_multiple_of(2) { "file" } else { "memory" },
            "num_replicas": self.pick(&[1, 1, 2]), "allow_direct": true, "allow_atomic": true,
            "allow_batched": true, "allow_msg_ttl": true, "allow_rollup_hdrs": true,
            "allow_msg_schedules": n < 2,
        })
    }

    /// Stream `n` with further fields, and the pointer to the most telling of them.
    pub(super) fn stream_config(&mut self, n: usize) -> (Value, &'static str) {
        let mut config = self.plain_stream(n);
        let transform = |to: &str| json!({"src": format!("s{n}.*"), "dest": to});
        let (more, pointer) = match self.below(11) {
            0 | 1 if n >= 2 => {
                config = json!({"name": config["name"], "mirror_direct": self.one_in(2)});
                (json!({"mirror": self.origin()}), "/mirror")
            }
            2 | 3 | 9 | 10 if n >= 2 => (json!({"sources": [self.origin()]}), "/sources"),
            4 => {
                let to = format!("{}.{{{{wildcard(1)}}}}", self.word("x x news s1"));
                let to = if self.one_in(3) { self.target() } else { to };
                let mut republish = transform(&to);
                republish["headers_only"] = self.one_in(4).into();
                (json!({"republish": republish}), "/republish")
            }
            5 => {
                let function =
                    self.word("wildcard(1) partition(3,1) split(1,a) slicefromleft(1,2)");
                let to = format!("x.{{{{{function}}}}}");
                (json!({"subject_transform": transform(&to)}), "/subject_transform")
            }
            6 if n >= 2 => (json!({"subjects": [format!("s{n}.>"), "$DLQ.>"]}), "/subjects"),
            6 => (json!({}), "/subjects"),
            7 if self.one_in(2) => (json!({"metadata": self.stream_rate()}), "/metadata"),
            _ => (self.stream_limits(), ""),
        };
        merge(&mut config, more);
        (config, pointer)
    }

    fn stream_limits(&mut self) -> Value {
        let all = json!({
            "description": TAINT, "retention": self.word("limits interest workqueue"),
            "max_consumers": 4, "max_msgs": 10, "max_bytes": 2_000_000, "max_age": 5 * SECOND,
            "max_msgs_per_subject": 2, "max_msg_size": 100_000, "discard": self.word("old new"),
            "no_ack": true, "duplicate_window": SECOND, "compression": "s2", "first_seq": 100,
            "placement": {"cluster": "C", "tags": [], "preferred": ""}, "sealed": self.one_in(4),
            "discard_new_per_subject": self.one_in(4), "deny_delete": true, "deny_purge": false,
            "consumer_limits": {"inactive_threshold": 5 * SECOND, "max_ack_pending": 10},
            "subject_delete_marker_ttl": SECOND, "allow_msg_counter": self.one_in(2),
            "persist_mode": self.word("default async"), "metadata": {"key": TAINT},
        });
        self.some_of(5, all)
    }

    /// The metadata of a rate limit.
    fn stream_rate(&mut self) -> Value {
        let mut rate = json!({"ext.rate.msgs": self.word("1 100 1k 18446744073709551615")});
        let more = json!({
            "ext.rate.bytes": self.word("1 10KB 15eb"),
            "ext.rate.burst": self.word("1ns 100ms 2562047h 1 18446744073709551615"),
        });
        merge(&mut rate, self.some_of(2, more));
        rate
    }

    /// What a stream mirrors or sources.
    fn origin(&mut self) -> Value {
        let n = self.below(2);
        let mut origin = json!({"name": format!("S{n}")});
        let more = match self.below(5) {
            0 | 1 => json!({"filter_subject": format!("s{n}.a")}),
            2 => json!({"subject_transforms": [{"src": format!("s{n}.>"), "dest": "x.>"}]}),
            _ => json!({}),
        };
        merge(&mut origin, more);
        if !self.one_in(3) {
            origin["external"] = json!({"api": self.word("x.api x.api other.API")});
            if self.one_in(3) {
                origin["external"]["deliver"] = self.word("news.d x.d").into();
            }
        }
        let rare = json!({
            "opt_start_seq": 2, "opt_start_time": self.time(),
            "consumer": {"name": "c1", "deliver_subject": "x.c"},
        });
        merge(&mut origin, self.some_of(10, rare));
        origin
    }

    /// A consumer of stream `n`.
    pub(super) fn consumer_config(&mut self, n: usize, name: &str) -> Value {
        let mut config = json!({"ack_policy": self.word("explicit explicit explicit all none")});
        config[self.word("durable_name durable_name name")] = name.into();
        let mode = if self.one_in(2) {
            config["deliver_subject"] = self.target().into();
            json!({
                "deliver_group": "q", "idle_heartbeat": SECOND, "rate_limit_bps": 100_000,
                "flow_control": self.one_in(2),
            })
        } else if self.one_in(4) {
            config["priority_groups"] = json!(["g"]);
            config["priority_policy"] = self.word("overflow pinned_client prioritized").into();
            json!({"priority_timeout": SECOND})
        } else {
            json!({"max_waiting": 5, "max_batch": 100, "max_expires": 9 * SECOND, "max_bytes": 9999})
        };
        merge(&mut config, self.some_of(4, mode));
        let start = match self.below(10) {
            0 => json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 2}),
            1 => json!({"deliver_policy": "by_start_time", "opt_start_time": self.time()}),
            2 | 3 => json!({
                "deliver_policy": self.word("all last new last_per_subject"),
                "filter_subject": format!("s{n}.*"),
            }),
            4..7 => json!({"filter_subjects": [format!("s{n}.a"), format!("s{n}.b.>")]}),
            _ => json!({"max_ack_pending": self.pick(&[10, 10, -1, 0, 1 << 20])}),
        };
        merge(&mut config, start);
        let rest = json!({
            "description": TAINT, "ack_wait": SECOND, "max_deliver": 3, "backoff": [SECOND, SECOND],
            "replay_policy": "original", "sample_freq": "100%", "headers_only": true,
            "inactive_threshold": 2 * SECOND, "num_replicas": 1, "mem_storage": true,
            "direct": true, "sourcing": true, "metadata": {"key": TAINT}, "pause_until": self.time(),
        });
        merge(&mut config, self.some_of(12, rest));
        if self.one_in(3) {
            config["metadata"] = self.consumer_extensions(n);
        }
        config
    }

    fn consumer_extensions(&mut self, n: usize) -> Value {
        let by_token = json!([{
            "filter_subject": format!("s{n}.*.>"), "wildcards": [self.pick(&[1, 1, 1, 0, 2])],
            "max_ack_pending": self.pick(&[1, 1, 2, 0, u64::MAX]),
        }]);
        let limits =
            if self.one_in(2) { by_token.to_string() } else { self.word("1 1 2 -1 [").to_owned() };
        let all = json!({
            "ext.dead_letter": self.word("max_deliver,term max_deliver,term term max_deliver ,"),
            "ext.max_ack_pending_per_subject": limits,
        });
        self.some_of(2, all)
    }
}
