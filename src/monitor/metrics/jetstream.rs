//! JetStream in `/metrics`: the server, its accounts, their streams and, if asked for, consumers.

use super::Family;
use super::text::Kind::{Counter, Gauge};
use super::text::Text;
use crate::jetstream::consumer::ConsumerInfo;
use crate::jetstream::stream::Stream;
use crate::jetstream::{JetStream, JsAccount};
use crate::model::{StorageType, StreamState};

const ACCOUNTS: [Family<JsAccount>; 6] = [
    ("nats_jetstream_streams", Gauge, "Streams of an account.", |a| a.streams().len() as u64),
    ("nats_jetstream_consumers", Gauge, "Consumers of an account.", |a| {
        a.streams().iter().map(|stream| stream.client_consumers().len() as u64).sum()
    }),
    ("nats_jetstream_memory_bytes", Gauge, "Bytes that an account's streams use in memory.", |a| {
        a.usage.get(StorageType::Memory)
    }),
    ("nats_jetstream_storage_bytes", Gauge, "Bytes that an account's streams use on disk.", |a| {
        a.usage.get(StorageType::File)
    }),
    ("nats_jetstream_api_requests_total", Counter, "An account's requests to the API.", |a| {
        a.requests.counts().0
    }),
    ("nats_jetstream_api_errors_total", Counter, "Requests to the API that failed.", |a| {
        a.requests.counts().1
    }),
];

const STREAMS: [Family<StreamState>; 4] = [
    ("nats_stream_messages", Gauge, "Messages in a stream.", |s| s.messages),
    ("nats_stream_bytes", Gauge, "Bytes in a stream.", |s| s.bytes),
    ("nats_stream_first_sequence", Gauge, "Sequence of a stream's first message.", |s| s.first_seq),
    ("nats_stream_last_sequence", Gauge, "Sequence of a stream's last message.", |s| s.last_seq),
];

const CONSUMERS: [Family<ConsumerInfo>; 4] = [
    (
        "nats_consumer_pending_messages",
        Gauge,
        "Messages that a consumer has yet to deliver.",
        |c| c.num_pending,
    ),
    (
        "nats_consumer_unacknowledged_messages",
        Gauge,
        "Delivered messages that wait for an acknowledgement.",
        |c| c.num_ack_pending as u64,
    ),
    (
        "nats_consumer_redelivered_messages",
        Gauge,
        "Unacknowledged messages that were delivered more than once.",
        |c| c.num_redelivered as u64,
    ),
    ("nats_consumer_waiting_requests", Gauge, "Pull requests that wait for messages.", |c| {
        c.num_waiting as u64
    }),
];

/// Writes the JetStream metrics; only `nats_jetstream_enabled` if JetStream is disabled.
pub fn write(jetstream: Option<&JetStream>, consumers: bool, text: &mut Text) {
    let help = "1 if JetStream is on.";
    text.one("nats_jetstream_enabled", Gauge, help, u8::from(jetstream.is_some()));
    let Some(jetstream) = jetstream else { return };
    limits(jetstream, text);
    let accounts = jetstream.accounts();
    for (name, kind, help, value) in ACCOUNTS {
        text.family(name, kind, help);
        for account in &accounts {
            text.sample(name, &[("account", &account.account.name)], value(account));
        }
    }
    let streams: Vec<_> = accounts
        .iter()
        .flat_map(|account| account.streams().into_iter().map(move |stream| (account, stream)))
        .collect();
    let states: Vec<_> = streams.iter().map(|(_, stream)| stream.state()).collect();
    for (name, kind, help, value) in STREAMS {
        text.family(name, kind, help);
        for ((account, stream), state) in streams.iter().zip(&states) {
            text.sample(name, &labels(account, stream), value(state));
        }
    }
    if consumers {
        let infos = |(account, stream): &(_, std::sync::Arc<Stream>)| -> Vec<_> {
            let consumers = stream.client_consumers();
            consumers.iter().map(|consumer| (*account, stream.clone(), consumer.info())).collect()
        };
        let infos: Vec<_> = streams.iter().flat_map(infos).collect();
        for (name, kind, help, value) in CONSUMERS {
            text.family(name, kind, help);
            for (account, stream, info) in &infos {
                let [account, stream] = labels(account, stream);
                text.sample(name, &[account, stream, ("consumer", &info.name)], value(info));
            }
        }
    }
}

fn labels<'a>(account: &'a JsAccount, stream: &'a Stream) -> [(&'static str, &'a str); 2] {
    [("account", &account.account.name), ("stream", &stream.name)]
}

/// The server's storage limits and reservations.
fn limits(jetstream: &JetStream, text: &mut Text) {
    let ctx = jetstream.context();
    let rooms = ctx.reservations.rooms(&ctx.options.load());
    for (name, help, bytes) in [
        ("max_memory", "Memory that JetStream may use.", rooms.memory.total),
        ("max_storage", "Disk space that JetStream may use.", rooms.file.total),
        ("reserved_memory", "Memory that streams have reserved.", rooms.memory.reserved),
        ("reserved_storage", "Disk space that streams have reserved.", rooms.file.reserved),
    ] {
        text.one(&format!("nats_jetstream_{name}_bytes"), Gauge, help, bytes.max(0));
    }
}
