//! One connection of an MQTT 5 device.

use crate::context::{SECOND, Sim};
use crate::node::{MQTT_PORT, Node};
use nats_server::base::net::Stream;
use nats_testkit::mqtt::packets::{Connect, packet, take_packet, text};
use std::rc::Rc;
use std::time::Duration;

pub const CONNACK: u8 = 0x20;
pub const SUBACK: u8 = 0x90;
pub const PINGRESP: u8 = 0xd0;
/// Reason codes from this one on are refusals.
pub const REFUSED: u8 = 0x80;
/// A server drops a silent device after one and a half times this many seconds.
const KEEP_ALIVE: u16 = 20;

/// What the CONNECTs of all devices share. They never ask for a clean start.
pub fn login() -> Connect {
    Connect { is_v5: true, user: ["app", "p"], keep_alive: KEEP_ALIVE, ..Connect::default() }
}

/// Dropping it closes the connection without a DISCONNECT.
pub struct Link {
    sim: Rc<Sim>,
    stream: Stream,
    input: Vec<u8>,
    /// How long it waits for an answer: less than the server waits for JetStream, or more.
    pub patience: Duration,
    /// The CONNACK's "session present".
    pub is_resumed: bool,
}

impl Link {
    /// Connects to any server that runs. Waits a moment if that fails.
    pub async fn open(sim: &Rc<Sim>, hello: &Connect) -> Option<Self> {
        let nodes: Vec<_> =
            sim.nodes.iter().filter(|node| node.is_up() && !sim.is_left_out(node)).collect();
        if !nodes.is_empty()
            && let Some(link) = Self::open_at(sim, sim.pick::<&Node>(&nodes), hello).await
        {
            return Some(link);
        }
        sim.sleep(sim.up_to(2 * SECOND)).await;
        None
    }

    pub async fn open_at(sim: &Rc<Sim>, node: &Node, hello: &Connect) -> Option<Self> {
        let connecting = sim.env.net().connect(node.name(), MQTT_PORT);
        let stream = sim.world.timeout(SECOND, connecting).await?.ok()?;
        let (input, patience) = (Vec::new(), *sim.pick(&[3, 8]) * SECOND);
        let mut link = Self { sim: sim.clone(), stream, input, patience, is_resumed: false };
        let answer = link.ask(&hello.encode(), CONNACK).await?;
        let (id, name, present, code) = (&hello.id, node.name(), answer[0], answer[1]);
        sim.trace(format_args!("{id} connects to {name}: code {code:#x}, present {present}"));
        link.is_resumed = present == 1;
        (code == 0).then_some(link)
    }

    pub async fn send(&self, bytes: &[u8]) -> Option<()> {
        self.sim.world.timeout(SECOND, self.stream.write_all(bytes)).await?.ok()
    }

    pub async fn subscribe(&self, filter: &str, qos: u8) -> Option<()> {
        self.send(&packet(0x82, &[vec![0, 1, 0], text(filter), vec![qos]].concat())).await
    }

    pub async fn ping(&self) -> Option<()> {
        self.send(&packet(0xc0, b"")).await
    }

    /// Sends a packet, and returns the body of the next one if that begins with `first`.
    pub async fn ask(&mut self, bytes: &[u8], first: u8) -> Option<Vec<u8>> {
        self.send(bytes).await?;
        let (came, body) = self.next(self.patience).await??;
        (came == first).then_some(body)
    }

    /// The first byte and the body of the next packet. `Some(None)` if none comes within `limit`,
    /// and `None` if the connection has ended.
    pub async fn next(&mut self, limit: Duration) -> Option<Option<(u8, Vec<u8>)>> {
        let mut chunk = vec![0; 4096];
        loop {
            if let Some(packet) = take_packet(&mut self.input) {
                return Some(Some(packet));
            }
            match self.sim.world.timeout(limit, self.stream.read(&mut chunk)).await {
                Some(Ok(n @ 1..)) => self.input.extend_from_slice(&chunk[..n]),
                Some(_) => return None,
                None => return Some(None),
            }
        }
    }
}
