//! `$SYS.REQ.USER.INFO`: the requester's user, account and permissions.

use super::System;
use super::requests::Request;
use crate::auth::permissions::Checker;
use crate::auth::users::SubjectPermission;
use crate::base::json::{self, is_zero};
use serde::Serialize;

#[derive(Debug, Default, Serialize)]
struct UserInfo {
    user: String,
    account: String,
    #[serde(skip_serializing_if = "is_zero")]
    account_name: String,
    /// The name in the claims of a user with a JWT.
    #[serde(skip_serializing_if = "is_zero")]
    user_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    permissions: Option<Permissions>,
    /// Time until the credentials expire, in nanoseconds.
    #[serde(skip_serializing_if = "is_zero")]
    expires: u64,
}

#[derive(Debug, Serialize)]
struct Permissions {
    publish: Subjects,
    subscribe: Subjects,
    #[serde(skip_serializing_if = "Option::is_none")]
    responses: Option<Responses>,
}

#[derive(Debug, Default, Serialize)]
struct Subjects {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    allow: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    deny: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Responses {
    max: i32,
    /// Nanoseconds; -1 for no expiry.
    ttl: i64,
}

impl Subjects {
    fn of(listed: Option<&SubjectPermission>) -> Self {
        let listed = listed.cloned().unwrap_or_default();
        Self { allow: listed.allow.unwrap_or_default(), deny: listed.deny }
    }
}

impl Permissions {
    fn of(checker: &Checker) -> Self {
        let listed = checker.listed();
        let ttl = |expires: std::time::Duration| i64::try_from(expires.as_nanos());
        Self {
            publish: Subjects::of(listed.publish.as_ref()),
            subscribe: Subjects::of(listed.subscribe.as_ref()),
            responses: checker.responses().map(|responses| Responses {
                max: responses.max_msgs,
                ttl: responses.expires.map_or(-1, |expires| ttl(expires).unwrap_or(i64::MAX)),
            }),
        }
    }
}

impl System {
    /// The requester's user info as JSON.
    pub(super) fn user(&self, request: &Request) -> Vec<u8> {
        let client = request.client(&self.ctx);
        // The client may have disconnected.
        let Some(client) = client else { return json::compact(&UserInfo::default()) };
        let snapshot = client.snapshot();
        json::compact(&UserInfo {
            user: snapshot.user,
            account_name: self.name_tag(&snapshot.account),
            account: snapshot.account,
            user_name: snapshot.profile.map(|profile| profile.name.clone()).unwrap_or_default(),
            expires: client.expires_in().map_or(0, |left| left.as_secs() * 1_000_000_000),
            permissions: client.permissions().map(|checker| Permissions::of(&checker)),
        })
    }
}
