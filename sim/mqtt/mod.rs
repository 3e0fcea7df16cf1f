//! A fleet of MQTT 5 devices, and the checks of what they were promised.

mod device;
mod ledger;
mod link;
mod mover;
mod readings;

use crate::context::{Checked, PATIENCE, Phase, SECOND, Sim};
use crate::ensure;
use device::{Device, Interest};
use ledger::{Ledger, ONCE, WILLS};
use link::{Link, PINGRESP, SUBACK, login};
use nats_testkit::mqtt::packets::{Connect, Message, SESSION_EXPIRY, WILL_DELAY, long};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

const RETAINED: &str = "state/lamp";
/// Topic and QoS of each publisher.
const PUBLISHERS: [(&str, u8); 3] = [("data/one", 1), (ONCE, 2), (RETAINED, 1)];
const GROUP: Interest = Interest { name: "group", filter: "$share/group/data/+", qos: 1 };
const SUBSCRIBERS: [Interest; 4] = [
    Interest { name: "one", filter: "data/+", qos: 1 },
    Interest { name: "two", filter: "data/+", qos: 2 },
    GROUP,
    GROUP,
];

pub struct Fleet {
    sim: Rc<Sim>,
    ledger: RefCell<Ledger>,
    /// How many devices have not sent their last message.
    senders: Cell<usize>,
}

impl Fleet {
    pub async fn start(sim: &Rc<Sim>) -> Rc<Self> {
        readings::create(sim).await;
        let (ledger, senders) = Default::default();
        let fleet = Rc::new(Self { sim: sim.clone(), ledger, senders });
        for (n, interest) in SUBSCRIBERS.into_iter().enumerate() {
            let device = Device::new(&fleet, format!("sub{n}-{}", interest.name));
            sim.spawn(async move |_| device.listen(interest).await);
        }
        for (n, (topic, qos)) in PUBLISHERS.into_iter().enumerate() {
            let device = Device::new(&fleet, format!("pub{n}"));
            fleet.spawn(async move |_| device.publish_all(topic, qos, topic == RETAINED).await);
        }
        fleet.spawn(async |fleet| fleet.visit_all().await);
        fleet.spawn(async |fleet| fleet.command_all().await);
        sim.spawn(mover::roam);
        fleet
    }

    fn spawn(self: &Rc<Self>, sender: impl AsyncFnOnce(Rc<Self>) -> Checked + 'static) {
        self.senders.update(|count| count + 1);
        let fleet = self.clone();
        self.sim.spawn(async move |_| {
            sender(fleet.clone()).await?;
            fleet.senders.update(|count| count - 1);
            Ok(())
        });
    }

    /// Waits for the time of the next message, and tells whether that is the last one.
    async fn pause(&self) -> bool {
        let sim = &self.sim;
        // Messages come in bursts.
        if !sim.one_in(3) {
            sim.sleep(sim.up_to(4 * sim.plan.publish_pause)).await;
        }
        sim.until(|| !sim.is_quiet.get()).await;
        sim.phase.get() >= Phase::Verifying
            && SUBSCRIBERS.iter().all(|it| self.ledger.borrow().is_subscribed(it.name))
    }

    /// One new device after the other connects with a will, reads the retained message, and drops
    /// its connection.
    async fn visit_all(&self) -> Checked {
        let sim = &self.sim;
        loop {
            let is_last = self.pause().await;
            let id = self.ledger.borrow_mut().next_id(WILLS);
            let (delay, expiry) = (*sim.pick(&[0, 3]), *sim.pick(&[0, 10]));
            let will = Message::new(WILLS, &id.to_string(), 1).with(&[long(WILL_DELAY, delay)]);
            let hello = Connect {
                id: format!("visitor{id}"),
                properties: vec![long(SESSION_EXPIRY, expiry)],
                will: Some(will),
                ..login()
            };
            let Some(mut link) = Link::open(sim, &hello).await else { continue };
            sim.world.count("mqtt: will");
            self.ledger.borrow_mut().confirm(id);
            self.read_retained(&mut link, &hello.id).await?;
            if is_last {
                return Ok(());
            }
            sim.sleep(sim.up_to(8 * SECOND)).await;
            sim.trace(format_args!("{} leaves: will delay {delay}, expiry {expiry}", hello.id));
        }
    }

    /// Checks that a new subscriber gets the last confirmed retained message, or a later one.
    /// Returns false if the subscription or the connection fails.
    async fn read_retained(&self, link: &mut Link, device: &str) -> Checked<bool> {
        let confirmed = self.ledger.borrow().confirmed_of(RETAINED).last().unwrap_or(0);
        let mut found = 0;
        link.subscribe(RETAINED, 0).await;
        loop {
            match link.next(link.patience).await.flatten() {
                // Retained messages with QoS 0 come before the answer to this.
                Some((SUBACK, body)) if body.last() == Some(&0) => drop(link.ping().await),
                Some((first @ 0x30..=0x3f, body)) => {
                    let Message { topic, payload, .. } = Message::decode(first, &body, true);
                    found = found.max(self.ledger.borrow().id_in(&topic, &payload)?);
                }
                Some((PINGRESP, _)) => break,
                _ => return Ok(false),
            }
        }
        ensure!(
            found >= confirmed,
            "stale retained",
            "{device} gets message {found}, after {confirmed} was confirmed"
        );
        self.sim.world.count("mqtt: retained read");
        Ok(true)
    }

    /// The checks at the end of a run.
    pub async fn verify(&self) -> Checked {
        let sim = &self.sim;
        let at_rest = async || match self.senders.get() {
            0 => Ok(()),
            count => Err(format!("{count} devices wait for an ack, or for all subscriptions")),
        };
        sim.within(PATIENCE, "mqtt does not serve", at_rest).await?;
        // This also has each server look for the wills of its earlier runs.
        for node in &sim.nodes {
            let hello = Connect { id: format!("reader-{}", node.name()), ..login() };
            let read = async || {
                let complaint = || format!("{} takes no subscriber", node.name());
                let mut link = Link::open_at(sim, node, &hello).await.ok_or_else(complaint)?;
                match self.read_retained(&mut link, &hello.id).await {
                    Ok(false) => Err(complaint()),
                    outcome => Ok(outcome),
                }
            };
            sim.within(PATIENCE, "mqtt does not serve", read).await??;
        }
        self.await_delivery("mqtt not delivered", |topic| ![WILLS, RETAINED].contains(&topic))
            .await?;
        self.await_delivery("will lost", |topic| topic == WILLS).await?;
        self.verify_readings().await?;
        mover::verify(sim).await
    }

    async fn await_delivery(&self, check: &'static str, wanted: fn(&str) -> bool) -> Checked {
        for Interest { name, .. } in SUBSCRIBERS {
            let delivered = async || match &self.ledger.borrow().missing(name, wanted)[..] {
                [] => Ok(()),
                missing => Err(format!("the subscription {name} lacks the messages {missing:?}")),
            };
            self.sim.within(PATIENCE, check, delivered).await?;
        }
        Ok(())
    }
}
