//! All streams and consumers of the cluster, as every server of the meta group knows them: entries
//! change the table, and a snapshot is the table itself.

use super::assignment::{Assigned, ConsumerAssignment, RaftGroup, StreamAssignment, read_raw};
use super::catalog::Catalog;
use super::inbox_consumers::{InboxConsumer, InboxConsumers};
use super::loads::{Load, Loads};
use super::table_size::{self, TableSize};
use crate::base::json;
use crate::base::sorted::SortedMap;
use crate::jetstream::common::requester::Requester;
use crate::jetstream::errors::ApiError;
use crate::model::Time;
use crate::store::s2_stream::Unpacker;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::io::Read;
use std::sync::{Arc, OnceLock};

/// The operation in an entry's first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[allow(missing_docs)]
pub enum Op {
    AssignStream = 0,
    AssignConsumer = 1,
    RemoveStream = 2,
    RemoveConsumer = 3,
    AssignConsumerPacked = 9,
    UpdateStream = 11,
}

/// An entry of the meta group.
#[derive(Clone, Debug)]
pub enum Change {
    /// Assigns a stream.
    Stream(Arc<StreamAssignment>),
    /// Updates an existing stream's assignment.
    StreamUpdate(Arc<StreamAssignment>),
    /// Removes a stream.
    StreamGone(Arc<StreamAssignment>),
    /// Assigns or updates a consumer.
    Consumer(Arc<ConsumerAssignment>),
    /// Removes a consumer.
    ConsumerGone(Arc<ConsumerAssignment>),
}

/// Why an entry cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("jetstream cluster bad replicated entry")]
pub struct BadEntry;

impl Change {
    /// The time of creation of the stream that an entry assigns, if it assigns one.
    pub fn stream_created(entry: &[u8]) -> Option<i64> {
        let text = entry.strip_prefix(&[Op::AssignStream as u8])?;
        Some(StreamAssignment::read(text)?.created.unix_ns())
    }

    /// Reads an entry.
    ///
    /// # Errors
    /// If it is damaged, or of a kind that only a newer server knows.
    pub fn decode(entry: &[u8]) -> Result<Self, BadEntry> {
        let (op, text) = entry.split_first().ok_or(BadEntry)?;
        let stream = |text| StreamAssignment::read(text).map(Arc::new).ok_or(BadEntry);
        let consumer = |text| ConsumerAssignment::read(text).map(Arc::new).ok_or(BadEntry);
        Ok(match *op {
            op if op == Op::AssignStream as u8 => Self::Stream(stream(text)?),
            op if op == Op::UpdateStream as u8 => Self::StreamUpdate(stream(text)?),
            op if op == Op::RemoveStream as u8 => Self::StreamGone(stream(text)?),
            op if op == Op::AssignConsumer as u8 => Self::Consumer(consumer(text)?),
            op if op == Op::RemoveConsumer as u8 => Self::ConsumerGone(consumer(text)?),
            op if op == Op::AssignConsumerPacked as u8 => {
                let mut plain = Vec::new();
                Unpacker::new(text).read_to_end(&mut plain).map_err(|_| BadEntry)?;
                Self::Consumer(consumer(&plain)?)
            }
            _ => return Err(BadEntry),
        })
    }

    /// Encodes the change as a log entry.
    pub fn encode(&self) -> Vec<u8> {
        let (op, text) = match self {
            Self::Stream(stream) => (Op::AssignStream, json::compact(&**stream)),
            Self::StreamUpdate(stream) => (Op::UpdateStream, json::compact(&**stream)),
            Self::StreamGone(stream) => (Op::RemoveStream, json::compact(&**stream)),
            Self::Consumer(consumer) => (Op::AssignConsumer, json::compact(&**consumer)),
            Self::ConsumerGone(consumer) => (Op::RemoveConsumer, json::compact(&**consumer)),
        };
        let mut entry = Vec::with_capacity(text.len() + 1);
        entry.push(op as u8);
        entry.extend_from_slice(&text);
        entry
    }

    /// The reply subject of the request that has caused the change; empty without one.
    pub fn reply(&self) -> &str {
        match self {
            Self::Stream(one) | Self::StreamUpdate(one) | Self::StreamGone(one) => &one.reply,
            Self::Consumer(one) | Self::ConsumerGone(one) => &one.reply,
        }
    }

    /// The account and stream that the change affects.
    pub fn place(&self) -> (&str, &str) {
        match self {
            Self::Stream(one) | Self::StreamUpdate(one) | Self::StreamGone(one) => {
                (one.account(), &one.config.name)
            }
            Self::Consumer(one) | Self::ConsumerGone(one) => (one.account(), &one.stream),
        }
    }
}

/// The streams of all accounts.
#[derive(Clone, Debug, Default)]
pub struct Table {
    streams: SortedMap<String, SortedMap<String, Assigned>>,
    catalogs: SortedMap<String, Arc<Catalog>>,
    inboxes: SortedMap<String, Arc<InboxConsumers>>,
    loads: Loads,
    size: TableSize,
}

/// A stream's entry in a meta snapshot.
#[derive(Serialize, Deserialize)]
struct Saved {
    client: Option<Requester>,
    #[serde(default)]
    created: Time,
    #[serde(deserialize_with = "read_raw")]
    stream: Box<RawValue>,
    #[serde(default)]
    group: RaftGroup,
    #[serde(default)]
    sync: String,
    #[serde(rename = "Consumers", default)]
    consumers: Option<Vec<ConsumerAssignment>>,
}

impl Table {
    /// A stream.
    pub fn get(&self, account: &str, stream: &str) -> Option<&Assigned> {
        self.streams.get(account)?.get(stream)
    }

    /// A consumer.
    pub fn consumer(
        &self,
        account: &str,
        stream: &str,
        name: &str,
    ) -> Option<&Arc<ConsumerAssignment>> {
        self.get(account, stream)?.consumers.get(name)
    }

    /// The streams of an account, by name.
    pub fn of_account(&self, account: &str) -> impl Iterator<Item = &Assigned> {
        self.streams.get(account).into_iter().flat_map(SortedMap::values)
    }

    /// All streams.
    pub fn all(&self) -> impl Iterator<Item = &Assigned> {
        self.streams.values().flat_map(SortedMap::values)
    }

    /// The groups of all streams and consumers.
    pub fn groups(&self) -> impl Iterator<Item = &RaftGroup> {
        self.all().flat_map(|one| {
            one.consumers.values().map(|consumer| &consumer.group).chain([&one.stream.group])
        })
    }

    /// Number of streams and consumers.
    pub fn counts(&self) -> (usize, usize) {
        self.all().fold((0, 0), |(streams, consumers), one| {
            (streams + 1, consumers + one.consumers.len())
        })
    }

    /// The configurations of an account's streams.
    pub fn configs(&self, account: &str) -> Arc<Catalog> {
        self.catalogs.get(account).cloned().unwrap_or_default()
    }

    /// An account's push consumers that deliver to inboxes.
    pub fn inbox_consumers(&self, account: &str) -> Option<&InboxConsumers> {
        self.inboxes.get(account).map(Arc::as_ref)
    }

    /// What is assigned to the server with this peer id.
    pub fn load(&self, peer: &str) -> Load {
        self.loads.of(peer)
    }

    /// Checks that the table stays within its limits with `change`.
    ///
    /// # Errors
    /// If the change makes it larger, and too large.
    pub fn check_size(&self, change: &Change) -> Result<(), ApiError> {
        if matches!(change, Change::StreamUpdate(one) if one.group.deleting) {
            return Ok(());
        }
        let account = change.place().0;
        self.check_room(account, self.growth(change))?;
        self.size.check_tokens(account, self.token_growth(change))
    }

    /// Checks that an account has room for that many more bytes.
    ///
    /// # Errors
    /// If they exceed its limit or the cluster's.
    pub fn check_room(&self, account: &str, bytes: i64) -> Result<(), ApiError> {
        self.size.check(account, bytes)
    }

    /// By how many bytes `change` makes the table larger.
    fn growth(&self, change: &Change) -> i64 {
        use table_size::{of_assigned, of_consumer, of_stream};
        let (account, name) = change.place();
        let Some(known) = self.get(account, name) else {
            return if let Change::Stream(new) = change { of_stream(new) } else { 0 };
        };
        match change {
            Change::Stream(new) | Change::StreamUpdate(new) => {
                of_stream(new) - of_stream(&known.stream)
            }
            Change::StreamGone(_) => -of_assigned(known),
            Change::Consumer(new) => {
                let old = known.consumers.get(&new.name);
                of_consumer(new) - old.map_or(0, |old| of_consumer(old))
            }
            Change::ConsumerGone(gone) => {
                let old = known.consumers.get(&gone.name);
                let old = old.filter(|old| old.group.name == gone.group.name);
                old.map_or(0, |old| -of_consumer(old))
            }
        }
    }

    /// By how many tokens `change` makes the filters of the account's consumers longer.
    fn token_growth(&self, change: &Change) -> i64 {
        use table_size::filter_tokens;
        let (account, name) = change.place();
        let Some(Assigned { consumers, .. }) = self.get(account, name) else { return 0 };
        match change {
            Change::Stream(_) | Change::StreamUpdate(_) => 0,
            Change::StreamGone(_) => -filter_tokens(consumers.values()),
            Change::Consumer(new) => filter_tokens([new]) - filter_tokens(consumers.get(&new.name)),
            Change::ConsumerGone(gone) => {
                let old = consumers.get(&gone.name);
                -filter_tokens(old.filter(|old| old.group.name == gone.group.name))
            }
        }
    }

    /// The group of a stream whose deletion has begun.
    pub fn deleting(&self, account: &str, stream: &str) -> Option<&RaftGroup> {
        self.get(account, stream).map(|one| &one.stream.group).filter(|group| group.deleting)
    }

    /// Whether a change would bring back a part of a stream whose deletion has begun.
    pub fn undoes_deletion(&self, change: &Change) -> bool {
        let (account, name) = change.place();
        !matches!(change, Change::StreamGone(_) | Change::ConsumerGone(_))
            && self.deleting(account, name).is_some()
    }

    /// Whether a client's request has overtaken this change, which a server has forwarded. It must
    /// be skipped: it would hit another stream of the name, or reserve storage without a check.
    pub fn is_overtaken(&self, change: &Change) -> bool {
        if self.undoes_deletion(change) {
            return true;
        }
        let (Change::StreamUpdate(one) | Change::StreamGone(one)) = change else { return false };
        // A deletion by upstream's meta leader has only a part of the identity.
        let is_forwarded = one.subject.is_empty() && !one.sync.is_empty();
        let (account, name) = change.place();
        self.get(account, name).filter(|_| is_forwarded).is_some_and(|now| {
            let reserves_more = one.config.max_bytes > now.stream.config.max_bytes.max(0);
            !now.stream.identity().is_same(&one.identity())
                || reserves_more && matches!(change, Change::StreamUpdate(_))
        })
    }

    /// Applies a change. Updating a stream keeps its consumers.
    pub fn apply(&mut self, change: &Change) {
        let (account, name) = change.place();
        self.size.add(account, self.growth(change));
        self.size.add_tokens(account, self.token_growth(change));
        match change {
            Change::Stream(stream) | Change::StreamUpdate(stream) => {
                let streams = self.streams.entry(account.to_owned()).or_default();
                match streams.get_mut(name) {
                    Some(known) => {
                        self.loads.remove(&known.stream);
                        known.stream = stream.clone();
                    }
                    None if matches!(change, Change::StreamUpdate(_)) => return,
                    None => {
                        let new = Assigned::new(stream.clone(), SortedMap::new());
                        streams.insert(name.to_owned(), new);
                    }
                }
                self.loads.insert(stream);
                self.catalog_mut(account).insert(stream.config.clone());
            }
            Change::StreamGone(_) => {
                if let Some(streams) = self.streams.get_mut(account) {
                    let gone = streams.remove(name).inspect(|gone| self.loads.remove(&gone.stream));
                    if streams.is_empty() {
                        self.streams.remove(account);
                        self.catalogs.remove(account);
                        self.inboxes.remove(account);
                    } else {
                        self.catalog_mut(account).remove(name);
                        for consumer in gone.iter().flat_map(|gone| gone.consumers.values()) {
                            self.index_inbox(account, Some(consumer), None);
                        }
                    }
                }
            }
            Change::Consumer(consumer) => {
                if let Some(stream) = self.stream_mut(account, name) {
                    let old = stream.consumers.insert(consumer.name.clone(), consumer.clone());
                    stream.filters = Arc::default();
                    stream.newest_ns = stream.newest_ns.max(consumer.created.unix_ns());
                    self.index_inbox(account, old.as_deref(), Some(consumer));
                }
            }
            Change::ConsumerGone(consumer) => {
                if let Some(stream) = self.stream_mut(account, name) {
                    // Spare a recreated consumer of the same name, which has a different group.
                    let group = |known: &Arc<ConsumerAssignment>| known.group.name.clone();
                    if stream.consumers.get(&consumer.name).map(group).as_ref()
                        == Some(&consumer.group.name)
                    {
                        let old = stream.consumers.remove(&consumer.name);
                        stream.filters = Arc::default();
                        self.index_inbox(account, old.as_deref(), None);
                    }
                }
            }
        }
    }

    fn index_inbox(
        &mut self,
        account: &str,
        old: Option<&ConsumerAssignment>,
        new: Option<&ConsumerAssignment>,
    ) {
        let entry = |it: &ConsumerAssignment| InboxConsumer::new(&it.stream, &it.name, &it.config);
        let (old, new) = (old.and_then(entry), new.and_then(entry));
        if old != new {
            Arc::make_mut(self.inboxes.entry(account.to_owned()).or_default()).replace(old, new);
        }
    }

    fn catalog_mut(&mut self, account: &str) -> &mut Catalog {
        Arc::make_mut(self.catalogs.entry(account.to_owned()).or_default())
    }

    fn stream_mut(&mut self, account: &str, stream: &str) -> Option<&mut Assigned> {
        self.streams.get_mut(account)?.get_mut(stream)
    }

    /// Encodes the table as a meta snapshot; empty if there are no streams.
    pub fn encode(&self) -> Vec<u8> {
        let saved = |one: &Assigned| {
            let stream = &*one.stream;
            let client = |client: &Option<Requester>| client.as_ref().map(Requester::for_snapshot);
            let consumers = one.consumers.values().map(|consumer| ConsumerAssignment {
                client: client(&consumer.client),
                ..consumer.without_request()
            });
            Saved {
                client: client(&stream.client),
                created: stream.created,
                stream: stream.written.clone(),
                group: stream.group.clone(),
                sync: stream.sync.clone(),
                consumers: Some(consumers.collect()),
            }
        };
        let all: Vec<_> = self.all().map(saved).collect();
        if all.is_empty() { Vec::new() } else { minlz::s2::encode(&json::compact(&all)) }
    }

    /// Reads a snapshot.
    ///
    /// # Errors
    /// If it is damaged.
    pub fn decode(snapshot: &[u8]) -> Result<Self, BadEntry> {
        let mut table = Self::default();
        if snapshot.is_empty() {
            return Ok(table);
        }
        // `minlz::s2::decode` refuses more than 256 MiB, and accounts can make the table larger.
        let (len, _) = minlz::s2::decode_len(snapshot).map_err(|_| BadEntry)?;
        let mut text = vec![0; len];
        minlz::s2::decode_into(&mut text, snapshot).map_err(|_| BadEntry)?;
        let all: Vec<Saved> = json::from_slice(&text).map_err(|_| BadEntry)?;
        for Saved { client, created, stream, group, sync, consumers } in all {
            let stream = StreamAssignment {
                client,
                created,
                written: stream,
                group,
                sync,
                subject: String::new(),
                reply: String::new(),
                restore: None,
                config: Arc::default(),
                unsupported: OnceLock::new(),
            };
            let stream = Arc::new(stream.with_parsed_config());
            let name = stream.config.name.clone();
            let named = |consumer: ConsumerAssignment| {
                let consumer =
                    ConsumerAssignment { stream: name.clone(), ..consumer }.with_parsed_config();
                (consumer.name.clone(), Arc::new(consumer))
            };
            let consumers = consumers.unwrap_or_default().into_iter().map(named).collect();
            let (account, one) = (stream.account().to_owned(), Assigned::new(stream, consumers));
            table.size.add(&account, table_size::of_assigned(&one));
            table.size.add_tokens(&account, table_size::filter_tokens(one.consumers.values()));
            table.loads.insert(&one.stream);
            one.consumers.values().for_each(|it| table.index_inbox(&account, None, Some(it)));
            table.catalog_mut(&account).insert(one.stream.config.clone());
            table.streams.entry(account).or_default().insert(name.clone(), one);
        }
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ConsumerConfig, StreamConfig};

    fn group(name: &str) -> RaftGroup {
        RaftGroup { name: name.to_owned(), peers: vec!["peer".to_owned()], ..RaftGroup::default() }
    }

    #[test]
    fn a_snapshot_is_the_table() {
        let client = || Requester::of_account("A", "C");
        let config = StreamConfig { name: "S".to_owned(), ..StreamConfig::default() };
        let stream = StreamAssignment::new(client(), Time::from_unix_ns(7), config, group("s"));
        let consumer = |of: &str| {
            let (durable_name, filter_subject) = ("D".to_owned(), ["a"; 100].join("."));
            let config = ConsumerConfig { durable_name, filter_subject, ..Default::default() };
            let place = ("S", "D");
            ConsumerAssignment::new(client(), Time::from_unix_ns(8), place, config, group(of))
        };
        let mut table = Table::default();
        for change in [
            Change::Stream(Arc::new(stream.clone())),
            Change::StreamUpdate(Arc::new(stream.clone())),
            Change::Consumer(Arc::new(consumer("c"))),
            Change::ConsumerGone(Arc::new(consumer("other"))),
        ] {
            let decoded = Change::decode(&change.encode()).unwrap();
            assert_eq!(decoded.place(), ("A", "S"));
            table.apply(&decoded);
        }
        let read = Table::decode(&table.encode()).unwrap();
        assert_eq!(read.counts(), (1, 1));
        assert_eq!(read.encode(), table.encode());
        assert_eq!(read.consumer("A", "S", "D").unwrap().config.durable_name, "D");
        assert!(read.configs("A").get("S").is_some() && read.catalogs == table.catalogs);
        assert_eq!((read.load("peer").streams, &read.loads), (1, &table.loads));
        assert_eq!(read.size, table.size);
        assert_ne!(table.size, TableSize::default());
        table.apply(&Change::StreamGone(Arc::new(stream)));
        assert_eq!(table.size, TableSize::default());
        assert_eq!(table.loads, Loads::default());
        assert!(table.encode().is_empty() && table.catalogs.is_empty());
        assert!(Change::decode(b"").is_err() && Change::decode(b"\x63{}").is_err());
        assert!(Table::decode(b"damaged").is_err());
    }

    #[test]
    fn the_filters_of_a_stream_follow_its_consumers() {
        let client = || Requester::of_account("A", "C");
        let config = StreamConfig { name: "S".to_owned(), ..StreamConfig::default() };
        let stream = StreamAssignment::new(client(), Time::from_unix_ns(7), config, group("s"));
        let consumer = |filter: &str| {
            let config = ConsumerConfig { filter_subject: filter.to_owned(), ..Default::default() };
            let created = Time::from_unix_ns(8);
            Arc::new(ConsumerAssignment::new(client(), created, ("S", "D"), config, group("c")))
        };
        let mut table = Table::default();
        for (change, wanted) in [
            (Change::Stream(Arc::new(stream)), [false, false]),
            (Change::Consumer(consumer("a.*")), [true, false]),
            (Change::Consumer(consumer("b")), [false, true]),
            (Change::Consumer(consumer("")), [true, true]),
            (Change::ConsumerGone(consumer("")), [false, false]),
        ] {
            table.apply(&change);
            let stream = table.get("A", "S").unwrap();
            assert_eq!([&b"a.1"[..], b"b"].map(|it| stream.has_consumer_for(it)), wanted);
        }
    }

    #[test]
    fn a_snapshot_may_be_larger_than_the_blocks_of_the_library() {
        // The library's encoder garbles runs above 16 MiB, which no table has. So join pieces.
        let tokens = |text: &[u8]| {
            let block = minlz::s2::encode(text);
            block[minlz::s2::decode_len(&block).unwrap().1..].to_vec()
        };
        let (len, piece) = (minlz::s2::MAX_DECODE_DST_SIZE, 1 << 20);
        let mut snapshot = Vec::new();
        crate::base::codec::put_uvarint(&mut snapshot, len as u64 + 2);
        snapshot.extend(tokens(&vec![b' '; piece]).repeat(len / piece));
        snapshot.extend(tokens(b"[]"));
        assert_eq!(Table::decode(&snapshot).unwrap().counts(), (0, 0));
    }
}
