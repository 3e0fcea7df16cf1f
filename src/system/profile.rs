//! `PROFILEZ` requests.

use super::System;
use super::message::Body;
use super::parameters::Parameters;
use super::requests::Request;
use crate::base::json;
use crate::base::text::go_duration;
use data_encoding::BASE64;
use std::sync::Arc;
use std::time::Duration;

const DURATION_MAX: Duration = Duration::from_secs(15);

impl System {
    /// Answers from a task, so that other requests do not wait for the profile.
    pub(super) fn answer_profile(self: &Arc<Self>, request: &Request, parameters: Parameters) {
        let (system, request) = (self.clone(), request.without_payload());
        self.ctx.tasks.spawn_abortable(async move {
            let (profile, error) = match system.profile(&parameters).await {
                Ok(profile) => (Some(BASE64.encode(&profile)), String::new()),
                Err(error) => (None, error),
            };
            let fields = serde_json::json!({ "data": { "profile": profile, "error": error } });
            system.answer(&request, Body::with_server(&json::compact(&fields)));
        });
    }

    async fn profile(&self, parameters: &Parameters) -> Result<Vec<u8>, String> {
        let duration = Duration::from_nanos(parameters.number("duration"));
        match parameters.text("name") {
            "" => Err("Profile name not specified".to_owned()),
            "cpu" if duration.is_zero() || duration > DURATION_MAX => {
                Err(format!("Duration {} should be between 0s and 15s", go_duration(duration)))
            }
            "cpu" => {
                let taken = self.monitor.cpu_profile(duration).await;
                taken.map_err(|e| format!("Failed to start CPU profile: {e}"))
            }
            "block" => {
                Ok(self.monitor.block_profile(Duration::ZERO, parameters.number("debug") > 0).await)
            }
            name => Err(format!(
                "Profile {name:?} not found; this server has only \"cpu\" and \"block\""
            )),
        }
    }
}
