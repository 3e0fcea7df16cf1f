//! Takes a stream's archive, and restores a stream from one.

use crate::client::{Client, Refusal};
use crate::context::{SECOND, Sim};
use serde_json::{Value, json};
use std::rc::Rc;

pub struct Backup {
    /// The stream's configuration and state.
    description: Value,
    chunks: Vec<Vec<u8>>,
}

impl Backup {
    /// `None` if the transfer fails.
    pub async fn take(sim: &Rc<Sim>, stream: &str) -> Option<Self> {
        let (mut asker, mut receiver) = (Client::new(sim), Client::new(sim));
        let (inbox, sid) = receiver.subscribe().await?;
        let request = json!({"deliver_subject": inbox, "chunk_size": 4096});
        let response = asker.api(&format!("STREAM.SNAPSHOT.{stream}"), &request).await.ok()?;
        let description = json!({"config": response["config"], "state": response["state"]});
        let mut chunks = Vec::new();
        loop {
            let chunk = receiver.next(sid, sim.now() + 3 * SECOND).await?;
            if chunk.body.is_empty() {
                let is_whole = !chunk.is_status() || chunk.headers.starts_with("NATS/1.0 204");
                return is_whole.then_some(Self { description, chunks });
            }
            if !chunk.reply.is_empty() {
                receiver.publish(&chunk.reply, "", "", b"").await?;
            }
            chunks.push(chunk.body);
        }
    }

    pub fn last_seq(&self) -> u64 {
        self.description["state"]["last_seq"].as_u64().unwrap_or(0)
    }

    pub async fn restore(&self, client: &mut Client, stream: &str) -> Result<(), Refusal> {
        let response = client.api(&format!("STREAM.RESTORE.{stream}"), &self.description).await?;
        let subject = response["deliver_subject"].as_str().unwrap_or_default();
        for chunk in &self.chunks {
            client.request(subject, "", chunk, 3 * SECOND).await?;
        }
        // This answer waits until a majority has the messages.
        client.request_json(subject, "", b"", 60 * SECOND).await.map(drop)
    }
}
