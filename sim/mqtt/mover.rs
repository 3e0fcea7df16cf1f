//! A device that publishes without waiting, hangs up or not, and turns up at any server.
//!
//! Each of its messages has the next number, and the will of a connection the number after its last
//! message. So the order of its client id is that of the numbers.

use super::link::{Link, SUBACK, login};
use crate::context::{Checked, PATIENCE, Phase, SECOND, Sim};
use crate::ensure;
use nats_testkit::mqtt::packets::{Connect, Message, PUBACK, SESSION_EXPIRY, ack, long};
use std::rc::Rc;
use std::time::Duration;

/// The messages of one connection, with the retained one that begins them.
const BURST: u64 = 4;
const MOVES: u64 = 6;
/// Longer than any delay of a network without faults.
const ARRIVAL: Duration = Duration::from_millis(200);

struct Mover {
    sim: Rc<Sim>,
    /// Its client id, and its topic.
    name: String,
    hello: Connect,
    /// The number of its last message or will.
    last: u64,
}

impl Mover {
    fn new(sim: &Rc<Sim>, name: &str) -> Self {
        let (is_clean, expiry) = (sim.one_in(2), *sim.pick(&[0, 600]));
        let properties = vec![long(SESSION_EXPIRY, expiry)];
        let hello = Connect { id: name.to_owned(), is_clean, properties, ..login() };
        Self { sim: sim.clone(), name: name.to_owned(), hello, last: 0 }
    }

    fn message(&self, number: u64) -> Message {
        Message::new(&self.name, &number.to_string(), 1).numbered(1 + (number % 1000) as u16)
    }

    /// Connects, and sends a burst.
    async fn turn_up(&mut self) -> Option<Link> {
        let (first, will) = (self.last + 1, self.last + BURST + 1);
        self.last = will;
        let hello = Connect { will: Some(self.message(will).retained()), ..self.hello.clone() };
        let link = Link::open(&self.sim, &hello).await?;
        self.sim.world.count("mqtt: move");
        let encode = |n| Message { retain: n == first, ..self.message(n) }.encode(true);
        link.send(&(first..will).flat_map(encode).collect::<Vec<u8>>()).await?;
        Some(link)
    }
}

/// Moves while there are faults.
pub async fn roam(sim: Rc<Sim>) -> Checked {
    let (mut mover, mut _open) = (Mover::new(&sim, "roamer"), None);
    while sim.phase.get() == Phase::Faults {
        _open = mover.turn_up().await.filter(|_| sim.one_in(2));
        sim.sleep(sim.up_to(6 * SECOND)).await;
    }
    Ok(())
}

/// Checks that subscribers of each QoS and the retained store see one order, in a cluster without faults.
pub async fn verify(sim: &Rc<Sim>) -> Checked {
    let mut mover = Mover::new(sim, "mover");
    let mut watchers = [watch(sim, "live", 0).await?, watch(sim, "durable", 1).await?];
    // The subscription with QoS 0 reaches the other servers in this time.
    sim.sleep(ARRIVAL).await;
    let (mut _open, mut was_open) = (None, false);
    for left in (0..MOVES).rev() {
        let link = mover.turn_up().await;
        ensure!(link.is_some(), "mqtt does not serve", "the mover is refused after {}", mover.last);
        let stays = left == 0 || sim.one_in(2);
        _open = link.filter(|_| stays);
        // A client id that has just been taken over is refused for a second.
        sim.sleep(if was_open { 2 * SECOND } else { ARRIVAL }).await;
        was_open = stays;
    }
    for (watcher, qos) in watchers.iter_mut().zip(0..) {
        for wanted in 1..mover.last {
            let came = next_number(watcher, 15 * SECOND).await;
            let text = format!("the subscriber with QoS {qos} gets {came:?} in place of {wanted}");
            ensure!(came == Some(wanted), "client order", "{text}");
        }
    }
    let (mut later, wanted) = (watch(sim, "later", 0).await?, mover.last - BURST);
    let retained = next_number(&mut later, 15 * SECOND).await;
    ensure!(
        retained == Some(wanted),
        "client order",
        "{retained:?} is retained in place of {wanted}"
    );
    Ok(())
}

async fn watch(sim: &Rc<Sim>, id: &str, qos: u8) -> Checked<Link> {
    let hello = Connect { id: id.to_owned(), is_clean: true, keep_alive: 0, ..login() };
    let subscribe = async || {
        let complaint = || format!("{id} cannot subscribe");
        let mut link = Link::open(sim, &hello).await.ok_or_else(complaint)?;
        link.subscribe("mover", qos).await;
        match link.next(link.patience).await.flatten() {
            Some((SUBACK, body)) if body.last() == Some(&qos) => Ok(link),
            _ => Err(complaint()),
        }
    };
    sim.within(PATIENCE, "mqtt does not serve", subscribe).await
}

async fn next_number(link: &mut Link, limit: Duration) -> Option<u64> {
    let (first, body) = link.next(limit).await??;
    let message = (first >> 4 == 3).then(|| Message::decode(first, &body, true))?;
    if message.qos > 0 {
        link.send(&ack(PUBACK, message.id)).await?;
    }
    message.payload.parse().ok()
}
