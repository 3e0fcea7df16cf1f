//! Publishers, readers and slow links.

use crate::cases::server::jetstream_cluster::cluster::ELECTION;
use crate::cases::server::jetstream_cluster::js::{Js, MS, sequences};
use crate::cases::server::jetstream_cluster::replicas::extent;
use crate::kit::{eventually, free_port};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Stores `count` messages in order. The function names the subject of each.
pub(crate) async fn fill(js: &Js, count: usize, subject: impl Fn(usize) -> String) {
    // Every so often an acknowledgement is awaited, so that no queue of the stream overflows.
    for number in 0..count {
        match number % 500 == 0 || number + 1 == count {
            true => _ = js.publish(&subject(number), "OK").await,
            false => js.client.publish(subject(number), "OK".into()).await.unwrap(),
        }
    }
}

/// Runs `work` for each number below `count`, a few at a time.
pub(crate) async fn for_many(count: usize, work: impl AsyncFn(usize)) {
    stream::iter(0..count).for_each_concurrent(16, |number| work(number)).await;
}

/// Waits until a stream's leader has this [`extent`].
#[track_caller]
pub(crate) fn spans<'a>(
    js: &'a Js,
    name: &str,
    wanted: [u64; 3],
) -> impl Future<Output = Value> + use<'a> {
    js.await_answer(&format!("STREAM.INFO.{name}"), move |info| extent(&info["state"]) == wanted)
}

/// Pulls and acknowledges until `count` different messages have come and none is pending. Returns
/// their sequences.
pub(crate) async fn drain(js: &Js, stream: &str, consumer: &str, count: usize) -> Vec<u64> {
    let (mut seen, info) = (BTreeSet::new(), format!("CONSUMER.INFO.{stream}.{consumer}"));
    eventually(ELECTION, async || {
        let messages = js.pull(stream, consumer, json!({"batch": 100, "expires": 100 * MS})).await;
        seen.extend(sequences(&messages));
        for reply in messages.into_iter().filter_map(|message| message.reply) {
            js.client.publish(reply, "+ACK".into()).await.unwrap();
        }
        seen.len() >= count
            && js.poll(&info, Value::Null).await.is_some_and(|info| info["num_ack_pending"] == 0)
    })
    .await;
    Vec::from_iter(seen)
}

/// Forwards connections to a port of this machine, with a delay of 10 ms each way.
pub(crate) struct SlowLink {
    pub(crate) port: u16,
    _accepting: JoinSet<()>,
}

impl SlowLink {
    pub(crate) async fn to(target: u16) -> Self {
        let (port, mut accepting) = (free_port(), JoinSet::new());
        let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
        accepting.spawn(async move {
            let mut directions = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(("127.0.0.1", target)).await else { continue };
                let (near, far) = (near.into_split(), far.into_split());
                directions.spawn(copy_slowly(near.0, far.1));
                directions.spawn(copy_slowly(far.0, near.1));
            }
        });
        Self { port, _accepting: accepting }
    }
}

async fn copy_slowly(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> std::io::Result<()> {
    let mut bytes = vec![0; 1 << 20];
    to.as_ref().set_nodelay(true)?;
    while let len @ 1.. = from.read(&mut bytes).await? {
        tokio::time::sleep(Duration::from_millis(10)).await;
        to.write_all(&bytes[..len]).await?;
    }
    Ok(())
}
