//! The streams that the loads use.

use serde_json::{Value, json};

use super::api::Api;
use crate::Result;

/// A stream and the subjects `<prefix>0000000`, `<prefix>0000001`... that are published to it.
#[derive(Clone, Copy)]
pub struct Stream {
    pub name: &'static str,
    pub prefix: &'static str,
    pub subjects: u64,
    pub replicas: usize,
    pub retention: &'static str,
}

pub const LOAD: Stream =
    Stream { name: "LOAD", prefix: "load.", subjects: 1, replicas: 1, retention: "limits" };
/// A key-value bucket, as clients make it.
pub const BUCKET: Stream =
    Stream { name: "KV_load", prefix: "$KV.load.", subjects: 10_000, ..LOAD };

impl Stream {
    pub fn create(&self, api: &mut Api) -> Result<()> {
        let (subject, config) = self.creation();
        api.request(&subject, &config).map(drop)
    }

    /// The subject and the body of the request that creates it.
    pub fn creation(&self) -> (String, Value) {
        let mut config = json!({
            "name": self.name, "subjects": [format!("{}>", self.prefix)],
            "storage": "file", "num_replicas": self.replicas, "retention": self.retention,
        });
        if self.name.starts_with("KV_") {
            config["max_msgs_per_subject"] = 1.into();
            config["discard"] = "new".into();
            for flag in ["allow_direct", "allow_rollup_hdrs", "deny_delete"] {
                config[flag] = true.into();
            }
        }
        (format!("STREAM.CREATE.{}", self.name), config)
    }

    /// The number of the subject to which the n-th message goes: every subject comes once before
    /// any comes again, in no order.
    pub fn subject(&self, n: u64) -> u64 {
        n.wrapping_mul(7_368_787) % self.subjects
    }

    /// Fails unless the stream holds what `published` messages leave there.
    pub fn verify(&self, api: &mut Api, published: u64) -> Result<()> {
        let info = api.request(&format!("STREAM.INFO.{}", self.name), &Value::Null)?;
        let count = |key: &str| info["state"][key].as_u64().unwrap_or(0);
        let (messages, subjects) = (count("messages"), count("num_subjects"));
        // The loads acknowledge every message.
        let kept = if self.retention == "limits" { published } else { 0 };
        let due_subjects = kept.min(self.subjects);
        let due = if self.name.starts_with("KV_") { due_subjects } else { kept };
        if (messages, subjects, count("last_seq")) == (due, due_subjects, published) {
            return Ok(());
        }
        Err(format!(
            "{published} messages were acknowledged, {due} with {due_subjects} subjects are due, \
             and the stream's state is {}",
            info["state"]
        ))
    }
}
