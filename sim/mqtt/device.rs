//! Devices with persistent sessions. Each moves to any server when its own fails, and now and then
//! without a reason. Subscribers also sleep.

use super::Fleet;
use super::link::{Link, PINGRESP, REFUSED, SUBACK, login};
use crate::context::{Checked, Phase, SECOND, Sim};
use crate::ensure;
use nats_testkit::mqtt::packets::{
    Connect, Message, PUBACK, PUBCOMP, PUBREC, PUBREL, RECEIVE_MAX, SESSION_EXPIRY, ack, long,
    packet, short,
};
use std::collections::BTreeSet;
use std::rc::Rc;

/// Longer than any run, with all steps of its clocks.
const SESSION_SECONDS: u32 = 86_400;

pub struct Device {
    sim: Rc<Sim>,
    fleet: Rc<Fleet>,
    hello: Connect,
    /// A CONNACK has confirmed its session.
    has_session: bool,
    /// A SUBACK has confirmed its subscription, so it never asks again.
    is_subscribed: bool,
    /// The identifiers of the messages with QoS 2 that it has got, until their PUBREL.
    unreleased: BTreeSet<u16>,
}

/// What a device subscribes to.
#[derive(Clone, Copy)]
pub struct Interest {
    /// Its name in the ledger. The members of a group have the same.
    pub name: &'static str,
    pub filter: &'static str,
    pub qos: u8,
}

/// Whether an ack reports success.
fn is_success(body: &[u8]) -> bool {
    body.get(2).is_none_or(|code| *code < REFUSED)
}

impl Device {
    pub fn new(fleet: &Rc<Fleet>, id: String) -> Self {
        let (sim, fleet) = (fleet.sim.clone(), fleet.clone());
        let window = short(RECEIVE_MAX, *sim.pick(&[1, 4, 1000]));
        let hello = Connect {
            id,
            properties: vec![long(SESSION_EXPIRY, SESSION_SECONDS), window],
            will: None,
            ..login()
        };
        Self {
            sim,
            fleet,
            hello,
            has_session: false,
            is_subscribed: false,
            unreleased: BTreeSet::new(),
        }
    }

    async fn connect(&mut self) -> Checked<Link> {
        loop {
            let Some(link) = Link::open(&self.sim, &self.hello).await else { continue };
            let id = &self.hello.id;
            ensure!(link.is_resumed || !self.has_session, "session lost", "{id} gets a new one");
            self.sim.world.count("mqtt: connect");
            self.has_session = true;
            return Ok(link);
        }
    }

    /// Whether it ends a sound connection now. It says DISCONNECT half of the time.
    async fn leaves(&self, link: &Link) -> bool {
        let leaves = self.sim.phase.get() < Phase::Verifying && self.sim.one_in(40);
        if leaves && self.sim.one_in(2) {
            link.send(&packet(0xe0, b"")).await;
        }
        leaves
    }

    /// Publishes one message after the other. The last one comes after all subscriptions.
    pub async fn publish_all(mut self, topic: &'static str, qos: u8, retain: bool) -> Checked {
        let (sim, fleet, mut link) = (self.sim.clone(), self.fleet.clone(), None);
        let receipt = if qos == 2 { PUBREC } else { PUBACK };
        loop {
            let is_last = fleet.pause().await;
            let id = fleet.ledger.borrow_mut().next_id(topic);
            let message = Message::new(topic, &id.to_string(), qos).numbered(id as u16);
            let mut message = Message { retain, ..message };
            while !self.ask(&mut link, &message.encode(true), receipt).await? {
                message.dup = link.is_none();
                // A late copy would replace a newer retained message.
                if retain {
                    sim.drain(sim.now()).await;
                }
            }
            sim.trace(format_args!("message {id} of {topic} is confirmed"));
            sim.world.count("mqtt: confirmed");
            fleet.ledger.borrow_mut().confirm(id);
            if qos == 2 {
                self.release(&mut link, message.id).await?;
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Repeats a PUBREL until any PUBCOMP comes: an earlier PUBREL may have ended the exchange.
    async fn release(&mut self, link: &mut Option<Link>, id: u16) -> Checked {
        loop {
            self.ask(link, &ack(PUBREL, id), PUBCOMP).await?;
            if link.is_some() {
                return Ok(());
            }
        }
    }

    /// Sends a packet, and tells whether its ack reports success. Without an ack, `link` is gone.
    async fn ask(&mut self, link: &mut Option<Link>, bytes: &[u8], first: u8) -> Checked<bool> {
        let mut open = match link.take() {
            Some(open) if !self.leaves(&open).await => open,
            // Half of the old connections stay open until the new one has taken the session.
            old => {
                let _old = old.filter(|_| self.sim.one_in(2));
                self.connect().await?
            }
        };
        let Some(answer) = open.ask(bytes, first).await else { return Ok(false) };
        *link = Some(open);
        if !is_success(&answer) {
            self.sim.sleep(SECOND).await;
        }
        Ok(is_success(&answer))
    }

    /// Subscribes, and takes messages until the run is over.
    pub async fn listen(mut self, interest: Interest) -> Checked {
        while self.sim.phase.get() < Phase::Over {
            let mut link = self.connect().await?;
            if !self.is_subscribed {
                link.subscribe(interest.filter, interest.qos).await;
            }
            while let Some((first, body)) = self.receive(&mut link).await
                && let Some(answer) = self.take(interest, first, &body)?
                && !self.leaves(&link).await
                && (answer.is_empty() || link.send(&answer).await.is_some())
            {}
            drop(link);
            let sleep = if self.sim.one_in(5) { 20 } else { 2 };
            self.sim.sleep(self.sim.up_to(sleep * SECOND)).await;
        }
        Ok(())
    }

    /// The next packet, for which it pings a silent server. `None` if the connection is lost.
    async fn receive(&self, link: &mut Link) -> Option<(u8, Vec<u8>)> {
        if let Some(packet) = link.next(3 * SECOND).await? {
            return Some(packet).filter(|_| self.sim.phase.get() < Phase::Over);
        }
        link.ping().await?;
        link.next(link.patience).await?
    }

    /// Checks and records a packet. Returns the answer, or `None` to give the connection up.
    fn take(&mut self, interest: Interest, first: u8, body: &[u8]) -> Checked<Option<Vec<u8>>> {
        let Interest { name, filter, qos } = interest;
        let (mut ledger, device) = (self.fleet.ledger.borrow_mut(), &self.hello.id);
        match first {
            _ if self.sim.phase.get() == Phase::Over => Ok(None),
            SUBACK if body.last() == Some(&qos) => {
                self.sim.trace(format_args!("{device} is subscribed"));
                self.is_subscribed = true;
                ledger.subscribed(name);
                Ok(Some(Vec::new()))
            }
            PINGRESP => Ok(Some(Vec::new())),
            PUBREL => {
                let id = u16::from_be_bytes([body[0], body[1]]);
                self.sim.trace(format_args!("{device} gets the PUBREL of {id}"));
                self.unreleased.remove(&id);
                Ok(Some(ack(PUBCOMP, id)))
            }
            0x30..=0x3f => {
                let message = Message::decode(first, body, true);
                let id = ledger.id_in(&message.topic, &message.payload)?;
                self.sim.trace(format_args!("{device} gets message {id} as {}", message.id));
                self.sim.world.count("mqtt: delivered");
                // A device tells a copy with QoS 2 by its identifier alone.
                if message.qos < 2 || self.unreleased.insert(message.id) {
                    let is_first = ledger.deliver(name, id);
                    ensure!(is_first || message.qos < 2, "mqtt twice", "{device} gets {id} again");
                    if is_first && !filter.starts_with("$share/") {
                        ledger.check_order(name, id)?;
                    }
                }
                Ok(Some(ack(if message.qos == 2 { PUBREC } else { PUBACK }, message.id)))
            }
            _ => Ok(None),
        }
    }
}
