//! The MQTT-specific parts of [`Client`].

use super::Client;
use crate::auth::authenticator::{Refusal, Who};
use crate::auth::permissions::Checker;
use crate::auth::users::ConnectionType;
use crate::base::Mono;
use crate::base::text::quote;
use crate::broker::{CloseReason, Post};
use crate::conn::context::Context;
use crate::conn::timers::{Due, Kind};
use crate::model::short_hash;
use crate::wire::mqtt::Version;
use crate::wire::mqtt::answer::{code, connack};
use crate::wire::mqtt::publish_options::PublishOptions;
use crate::wire::subject::token_at;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Prefixes of the deliver subjects of MQTT consumers.
const DELIVERIES: [&[u8]; 2] = [b"$MQTT.sub.", b"$MQTT.deliver.pubrel."];

/// The part of the server that stores messages for MQTT clients.
pub trait Devices: Send + Sync {
    /// Stores a message that a NATS client is publishing with these options. It does not wait.
    fn keep(self: Arc<Self>, from: &Arc<Client>, message: &Post<'_>, options: PublishOptions);
}

crate::base::debug_by_name!(Devices);

/// What an MQTT client's CONNECT said.
#[derive(Debug)]
pub(super) struct Said {
    pub(super) id: String,
    version: Version,
    /// The keep-alive timeout; zero means none.
    silence: Duration,
    /// Whether the server is handling a packet; at first, the CONNECT.
    is_handling: bool,
}

impl Client {
    pub(super) fn speaks_mqtt(&self) -> bool {
        matches!(self.connection, ConnectionType::Mqtt | ConnectionType::MqttWs)
    }

    pub(crate) fn ctx(&self) -> &Arc<Context> {
        &self.ctx
    }

    /// The name by which the configuration may know the user; empty for other logins. It lacks the
    /// users of callouts and tokens.
    pub(crate) fn configured_user(&self) -> String {
        match self.who() {
            Who::User(name) if !self.is_vouched_for() => name,
            _ => String::new(),
        }
    }

    /// Sets the client's address that an HTTP proxy passed on.
    pub(crate) fn set_forwarded_for(&self, ip: Option<IpAddr>) {
        self.ctl().rare.replace(|rare| &mut rare.forwarded_for, ip);
    }

    /// Sets the MQTT client id, which log lines show from now on.
    pub(crate) fn name_mqtt(&self, id: &str, version: Version) {
        let mut ctl = self.ctl();
        ctl.label_suffix = format!(" - {}", quote(id.as_bytes())).into_boxed_str();
        ctl.mqtt = Some(Box::new(Said {
            id: id.to_owned(),
            version,
            silence: Duration::ZERO,
            is_handling: true,
        }));
    }

    /// Starts the keep-alive timer, which closes the client after `silence` without input.
    pub(crate) fn expect_every(&self, silence: Duration) {
        let now = self.ctx.hub.env.clock().now();
        {
            let mut ctl = self.ctl();
            ctl.last_ping_in = now;
            if let Some(mqtt) = &mut ctl.mqtt {
                mqtt.silence = silence;
            }
        }
        self.await_mqtt(now.after(silence));
    }

    fn await_mqtt(&self, at: Mono) {
        self.ctl().ping_due = Some(at);
        self.ctx.timers.set(Due { at, cid: self.cid(), kind: Kind::Ping });
    }

    /// Records input from the client, for the keep-alive timer.
    pub(crate) fn heard(&self) {
        let mut ctl = self.ctl();
        if ctl.ping_due.is_some() {
            ctl.last_ping_in = self.ctx.hub.env.clock().now();
        }
    }

    /// Suspends the keep-alive while the server handles a packet, since it reads no PINGREQ meanwhile.
    pub(crate) fn set_handling(&self, is_handling: bool) {
        self.heard();
        if let Some(mqtt) = &mut self.ctl().mqtt {
            mqtt.is_handling = is_handling;
        }
    }

    /// Records the time of the client's last publish or subscribe.
    pub(crate) fn active(&self, now: Mono) {
        self.last.store(now.0, Ordering::Relaxed);
    }

    /// Closes the client if its keep-alive has expired; otherwise rearms the timer.
    pub(super) fn check_silence(&self) {
        let now = self.ctx.hub.env.clock().now();
        if self.is_paused() {
            self.heard();
        }
        let until = {
            let ctl = self.ctl();
            let Some(mqtt) = &ctl.mqtt else { return };
            let since = if mqtt.is_handling { now } else { ctl.last_ping_in };
            since.after(mqtt.silence)
        };
        if until <= now { self.close(CloseReason::ReadError) } else { self.await_mqtt(until) }
    }

    /// Refuses a login in the client's protocol.
    pub(super) fn send_refusal(&self, refusal: &Refusal) {
        if !self.speaks_mqtt() {
            return match refusal {
                Refusal::Busy | Refusal::Limit(_) => self.send_err(&refusal.to_string()),
                // Clients stop reconnecting after errors of authorization.
                Refusal::Unjudged { .. } => {}
                _ => self.send_err("Authorization Violation"),
            };
        }
        // The reader tells a client of MQTT 5 why its connection ends.
        if self.ctl().mqtt.as_ref().is_some_and(|mqtt| mqtt.version == Version::V5) {
            return;
        }
        let code = match refusal {
            Refusal::Busy | Refusal::Unjudged { .. } => code::UNAVAILABLE,
            _ => code::NOT_AUTHORIZED,
        };
        if self.traced() {
            self.trace_out("CONNACK", format!("sp=false rc={code}").as_bytes());
        }
        self.endpoint.out.send_bytes(&self.endpoint, &connack(code, false));
    }

    /// Whether permissions allow a subscription. Internal MQTT deliver subjects need no `allow`
    /// entry, but `deny` applies to them. Topics cannot have a mark, since responders find them in a
    /// property. So `$CAN.inbox` gives an MQTT client those under its response information.
    pub(super) fn may_subscribe(
        &self,
        permissions: &Checker,
        subject: &[u8],
        queue: Option<&[u8]>,
    ) -> bool {
        let is_of_session = |mqtt: &Said| token_at(subject, 2) == short_hash(&mqtt.id).as_bytes();
        let own = self.speaks_mqtt()
            && (DELIVERIES.iter().any(|inbox| subject.starts_with(inbox))
                || permissions.has_inbox(subject)
                    && self.ctl().mqtt.as_deref().is_some_and(is_of_session));
        match own {
            true => !permissions.denies_subscribe(subject, queue),
            false => permissions.can_subscribe(subject, queue),
        }
    }
}
