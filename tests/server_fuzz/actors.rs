//! The connections that carry out the actions of the noise.

use crate::checks::STRANGER;
use crate::peer::{INBOX, Peer};
use crate::step::{Action, Letter, Who};
use crate::topology::{EDGE, Port};
use crate::{meter, noise, time};
use nats_server::base::Env;
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Connections that stay open without a login.
const STRANGERS: usize = 16;

pub struct Actors {
    network: Env,
    noisy: BTreeMap<Who, Peer>,
    strangers: VecDeque<Peer>,
}

impl Actors {
    pub fn new(network: Env) -> Self {
        Self { network, noisy: BTreeMap::new(), strangers: VecDeque::new() }
    }

    pub async fn peer(&mut self, who: Who) -> &Peer {
        if self.noisy.get(&who).is_none_or(Peer::is_closed) {
            let peer = Peer::login(&self.network, who).await;
            peer.send(&noise::subscriptions(who)).await;
            self.noisy.insert(who, peer);
            time::pass(time::MOMENT).await;
        }
        &self.noisy[&who]
    }

    pub async fn act(&mut self, action: &Action) {
        meter::configured(action.configuration_len());
        match action {
            Action::Send(who, bytes) => self.peer(*who).await.send(bytes).await,
            Action::Series { who, subject, letter, count } => {
                series(self.peer(*who).await, subject, letter, *count).await;
            }
            Action::Flood { who, start, piece, count } => {
                flood(self.peer(*who).await, start, piece, *count).await;
            }
            Action::Stranger { port, start, piece, count } => {
                let is_monitor = (0..EDGE).any(|n| *port == Port::Monitor.of(n));
                let kind = if is_monitor { Port::Monitor } else { Port::Client };
                let who = Who { user: STRANGER, port: kind, server: 0 };
                let peer = Peer::open(&self.network, who, *port).await;
                flood(&peer, start, piece, *count).await;
                self.strangers.push_front(peer);
                self.strangers.truncate(STRANGERS);
            }
            Action::Answer(who, letter) => {
                let peer = self.peer(*who).await;
                let replies = peer.seen.borrow().replies.clone();
                for reply in replies {
                    peer.send(&letter.to(reply)).await;
                }
            }
            Action::Overhear(who) => {
                let peer = self.peer(*who).await;
                let last = peer.seen.borrow().replies.front().cloned().unwrap_or_default();
                if let Some(dot) = last.iter().rposition(|byte| *byte == b'.') {
                    peer.send(&[b"UNSUB 8\r\nSUB ", &last[..dot], b".* 8\r\n"].concat()).await;
                }
            }
            Action::Chunks(who, chunks) => restore(self.peer(*who).await, chunks).await,
            Action::Close(who) => drop(self.noisy.remove(who)),
            Action::Wait(time) => time::pass(*time).await,
        }
    }
}

async fn series(peer: &Peer, subject: &str, letter: &Letter, count: usize) {
    let (mut numbered, mut output) = (letter.clone(), Vec::new());
    for n in 1..=count {
        let fill = |text: &[u8]| match str::from_utf8(text) {
            Ok(text) => text.replace("{n}", &n.to_string()).into_bytes(),
            Err(_) => text.to_vec(),
        };
        (numbered.reply, numbered.headers) = (fill(&letter.reply), fill(&letter.headers));
        output.extend_from_slice(&numbered.to(fill(subject.as_bytes())));
        if output.len() > 200_000 || n == count {
            peer.send(&std::mem::take(&mut output)).await;
        }
    }
}

/// Writes piece by piece, so that the server's reads end where the pieces do.
async fn flood(peer: &Peer, start: &[u8], piece: &[u8], count: usize) {
    peer.write(start).await;
    time::pass(time::MOMENT).await;
    for _ in (0..count).take_while(|_| !peer.is_closed()) {
        peer.write(piece).await;
        tokio::task::yield_now().await;
    }
}

async fn restore(peer: &Peer, chunks: &[Vec<u8>]) {
    let answer = async || {
        let found = time::until(Duration::from_secs(1), || peer.seen.borrow_mut().answer.take());
        found.await.map(|(_, payload)| payload)
    };
    let begun = serde_json::from_slice::<Value>(&answer().await.unwrap_or_default());
    let begun = begun.unwrap_or_default();
    let Some(subject) = begun["deliver_subject"].as_str() else { return };
    for chunk in chunks {
        peer.send(&Letter::new(INBOX, &chunk[..]).to(subject)).await;
        answer().await;
    }
}
