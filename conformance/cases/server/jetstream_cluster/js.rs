//! A client of a cluster that asks JetStream's API in JSON.

use super::cluster::{ELECTION, name, number};
use crate::kit::{PATIENCE, eventually, in_time, patience, timed_out};
use async_nats::header::HeaderMap;
use async_nats::{Client, ConnectOptions, Message, RequestErrorKind, Subscriber};
use futures_util::StreamExt;
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::time::Duration;

/// How long one of many tries waits for its answer.
const TRY: Duration = Duration::from_secs(2);

pub(crate) const MS: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1000 * MS;

#[derive(Clone)]
pub(crate) struct Js {
    pub(crate) client: Client,
}

impl Js {
    pub(crate) async fn connect(urls: &[String], options: ConnectOptions) -> Self {
        let options = options
            .retain_servers_order()
            .request_timeout(Some(patience(PATIENCE)))
            .reconnect_delay_callback(|_| Duration::from_millis(20));
        let client =
            options.connect(urls).await.unwrap_or_else(|error| panic!("{urls:?}: {error}"));
        Self { client }
    }

    // --- the API

    /// Asks `$JS.API.<subject>`; the answer must be no error.
    #[track_caller]
    pub(crate) fn ask(
        &self,
        subject: &str,
        request: Value,
    ) -> impl Future<Output = Value> + use<'_> {
        let (subject, at) = (subject.to_owned(), std::panic::Location::caller());
        async move {
            let answer = self.try_ask(&subject, request).await;
            assert!(answer["error"].is_null(), "{at}: {subject}: {answer}");
            answer
        }
    }

    /// Asks `$JS.API.<subject>`.
    #[track_caller]
    pub(crate) fn try_ask(
        &self,
        subject: &str,
        request: Value,
    ) -> impl Future<Output = Value> + use<'_> {
        let (subject, at) = (subject.to_owned(), std::panic::Location::caller());
        async move {
            let answer = self.client.request(format!("$JS.API.{subject}"), body(&request)).await;
            let answer = answer.unwrap_or_else(|error| panic!("{at}: {subject}: {error}"));
            serde_json::from_slice(&answer.payload).expect("an answer in JSON")
        }
    }

    /// Asks `$JS.API.<subject>`; `None` if no answer comes soon.
    pub(crate) async fn soon(&self, subject: &str, request: Value) -> Option<Value> {
        let asked = self.client.request(format!("$JS.API.{subject}"), body(&request));
        let answer = tokio::time::timeout(TRY, asked).await.ok()?.ok()?;
        serde_json::from_slice(&answer.payload).ok()
    }

    /// As [`Js::soon`]; an error is no answer.
    pub(crate) async fn poll(&self, subject: &str, request: Value) -> Option<Value> {
        self.soon(subject, request).await.filter(|answer| answer["error"].is_null())
    }

    /// Asks until the answer is no error and `wanted` holds for it; returns the answer.
    #[track_caller]
    pub(crate) fn await_answer<F: FnMut(&Value) -> bool>(
        &self,
        subject: &str,
        mut wanted: F,
    ) -> impl Future<Output = Value> + use<'_, F> {
        let subject = subject.to_owned();
        let mut found = Value::Null;
        let at = std::panic::Location::caller();
        async move {
            let end = tokio::time::Instant::now() + patience(ELECTION);
            loop {
                if let Some(answer) = self.poll(&subject, Value::Null).await {
                    found = answer;
                    if wanted(&found) {
                        return found;
                    }
                }
                in_time!(tokio::time::Instant::now() < end, "{at}: {subject} still has {found}");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }

    // --- streams

    /// Makes a stream in files.
    #[track_caller]
    pub(crate) fn stream(
        &self,
        name: &str,
        replicas: u8,
        more: Value,
    ) -> impl Future<Output = Value> + use<'_> {
        self.ask(&format!("STREAM.CREATE.{name}"), stream(name, replicas, more))
    }

    pub(crate) async fn info(&self, name: &str) -> Value {
        self.ask(&format!("STREAM.INFO.{name}"), Value::Null).await
    }

    /// Waits until the stream has this many messages.
    #[track_caller]
    pub(crate) fn holds(&self, name: &str, messages: u64) -> impl Future<Output = Value> + use<'_> {
        self.await_answer(&format!("STREAM.INFO.{name}"), move |info| {
            info["state"]["messages"] == messages
        })
    }

    /// Waits until the stream has a leader and its followers are up to date; returns the leader.
    #[track_caller]
    pub(crate) fn stream_leader(&self, name: &str) -> impl Future<Output = usize> + use<'_> {
        let current = self.await_answer(&format!("STREAM.INFO.{name}"), is_current);
        async move { leader_of(&current.await) }
    }

    /// Waits until another server than `gone` leads the stream, and returns it.
    #[track_caller]
    pub(crate) fn stream_leader_without(
        &self,
        name: &str,
        gone: usize,
    ) -> impl Future<Output = usize> + use<'_> {
        let led = self.await_answer(&format!("STREAM.INFO.{name}"), move |info| {
            number(&info["cluster"]["leader"]).is_some_and(|leader| leader != gone)
        });
        async move { leader_of(&led.await) }
    }

    // --- consumers

    /// Makes a consumer: durable, with explicit acknowledgements.
    #[track_caller]
    pub(crate) fn consumer(
        &self,
        stream: &str,
        name: &str,
        more: Value,
    ) -> impl Future<Output = Value> + use<'_> {
        let request = json!({"stream_name": stream, "config": consumer(name, more)});
        self.ask(&format!("CONSUMER.DURABLE.CREATE.{stream}.{name}"), request)
    }

    pub(crate) async fn consumer_info(&self, stream: &str, name: &str) -> Value {
        self.ask(&format!("CONSUMER.INFO.{stream}.{name}"), Value::Null).await
    }

    /// As [`Js::stream_leader`], for a consumer.
    #[track_caller]
    pub(crate) fn consumer_leader(
        &self,
        stream: &str,
        name: &str,
    ) -> impl Future<Output = usize> + use<'_> {
        let current = self.await_answer(&format!("CONSUMER.INFO.{stream}.{name}"), is_current);
        async move { leader_of(&current.await) }
    }

    /// As [`Js::stream_leader_without`], for a consumer.
    #[track_caller]
    pub(crate) fn consumer_leader_without(
        &self,
        stream: &str,
        name: &str,
        gone: usize,
    ) -> impl Future<Output = usize> + use<'_> {
        let led = self.await_answer(&format!("CONSUMER.INFO.{stream}.{name}"), move |info| {
            number(&info["cluster"]["leader"]).is_some_and(|leader| leader != gone)
        });
        async move { leader_of(&led.await) }
    }

    /// Asks a consumer for messages until `count` have come.
    #[track_caller]
    pub(crate) fn fetch(
        &self,
        stream: &str,
        consumer: &str,
        count: usize,
    ) -> impl Future<Output = Vec<Message>> + use<'_> {
        let (stream, consumer) = (stream.to_owned(), consumer.to_owned());
        let at = std::panic::Location::caller();
        async move {
            let mut messages = Vec::new();
            let end = tokio::time::Instant::now() + patience(ELECTION);
            while messages.len() < count {
                in_time!(
                    tokio::time::Instant::now() < end,
                    "{at}: only {} messages",
                    messages.len()
                );
                let wanted = json!({"batch": count - messages.len(), "expires": 2 * SECOND});
                messages.extend(self.pull(&stream, &consumer, wanted).await);
            }
            messages
        }
    }

    /// One pull request: the messages that came until it ended.
    pub(crate) async fn pull(&self, stream: &str, consumer: &str, request: Value) -> Vec<Message> {
        let inbox = self.client.new_inbox();
        let mut answers = self.client.subscribe(inbox.clone()).await.unwrap();
        let wanted = request["batch"].as_u64().unwrap_or(1);
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}");
        self.client.publish_with_reply(subject, inbox, body(&request)).await.unwrap();
        let mut messages = Vec::new();
        while (messages.len() as u64) < wanted {
            // The server ends the request; without one, the client does.
            match tokio::time::timeout(TRY * 2, answers.next()).await {
                Ok(Some(message)) if message.status.is_none() => messages.push(message),
                _ => break,
            }
        }
        messages
    }

    /// Acknowledges a message and waits for the answer.
    pub(crate) async fn ack(&self, message: &Message) {
        self.answer(message, "+ACK").await;
    }

    /// Acknowledges all of these messages, and waits for all answers.
    pub(crate) async fn ack_all(&self, messages: &[Message]) {
        join_all(messages.iter().map(|message| self.ack(message))).await;
    }

    /// Says this about a message and waits for the answer.
    pub(crate) async fn answer(&self, message: &Message, what: &'static str) {
        let reply = message.reply.clone().expect("a message to acknowledge");
        self.client.request(reply, what.into()).await.expect("an acknowledgement is answered");
    }

    // --- messages

    /// Publishes a message; the answer must be no error. Returns its sequence.
    #[track_caller]
    pub(crate) fn publish(
        &self,
        subject: &str,
        payload: &str,
    ) -> impl Future<Output = u64> + use<'_> {
        let (subject, payload) = (subject.to_owned(), payload.to_owned());
        let at = std::panic::Location::caller();
        async move {
            let answer = self.publish_with(&subject, &[], &payload).await;
            answer["seq"]
                .as_u64()
                .filter(|_| answer["error"].is_null())
                .unwrap_or_else(|| panic!("{at}: {subject}: {answer}"))
        }
    }

    /// Publishes a message with headers; returns the answer.
    pub(crate) async fn publish_with(
        &self,
        subject: &str,
        headers: &[(&str, &str)],
        payload: &str,
    ) -> Value {
        let mut map = HeaderMap::new();
        for &(name, value) in headers {
            map.insert(name, value);
        }
        let end = tokio::time::Instant::now() + patience(PATIENCE);
        loop {
            let payload = payload.to_owned().into();
            let answer = if headers.is_empty() {
                self.client.request(subject.to_owned(), payload).await
            } else {
                self.client.request_with_headers(subject.to_owned(), map.clone(), payload).await
            };
            match answer {
                Ok(answer) => {
                    return serde_json::from_slice(&answer.payload).expect("an answer in JSON");
                }
                // The stream is on another server, which has not told this one yet.
                Err(error) if error.kind() == RequestErrorKind::NoResponders => {}
                Err(error) => panic!("{subject}: {error}"),
            }
            in_time!(tokio::time::Instant::now() < end, "{subject}: no stream takes messages");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Publishes as many messages, all at once.
    pub(crate) async fn publish_many(&self, subject: &str, count: usize) {
        join_all((0..count).map(|_| self.publish(subject, "OK"))).await;
    }

    /// Publishes until it is acknowledged; returns its sequence.
    pub(crate) async fn publish_at_last(&self, subject: &str, payload: &str) -> u64 {
        let mut seq = 0;
        eventually(ELECTION, async || {
            let asked = self.client.request(subject.to_owned(), payload.to_owned().into());
            let Ok(Ok(answer)) = tokio::time::timeout(TRY, asked).await else { return false };
            let answer: Value = serde_json::from_slice(&answer.payload).unwrap_or_default();
            seq = answer["seq"].as_u64().unwrap_or_default();
            answer["error"].is_null() && seq > 0
        })
        .await;
        seq
    }

    pub(crate) async fn subscribe(&self, subject: &str) -> Subscriber {
        let sub = self.client.subscribe(subject.to_owned()).await.unwrap();
        self.client.flush().await.unwrap();
        sub
    }
}

fn body(request: &Value) -> bytes::Bytes {
    if request.is_null() { bytes::Bytes::new() } else { request.to_string().into() }
}

/// The configuration of a stream in files.
pub(crate) fn stream(name: &str, replicas: u8, more: Value) -> Value {
    let whole = json!({
        "name": name, "storage": "file", "retention": "limits", "discard": "old",
        "num_replicas": replicas,
    });
    with(whole, more)
}

/// The configuration of a durable consumer.
pub(crate) fn consumer(name: &str, more: Value) -> Value {
    let whole = json!({
        "durable_name": name, "deliver_policy": "all", "ack_policy": "explicit",
        "replay_policy": "instant",
    });
    with(whole, more)
}

/// An object with more fields, or others.
pub(crate) fn with(mut whole: Value, more: Value) -> Value {
    for (key, value) in more.as_object().into_iter().flatten() {
        whole[key] = value.clone();
    }
    whole
}

/// Whether what an INFO tells has a leader, and followers that are up to date.
pub(crate) fn is_current(info: &Value) -> bool {
    let replicas = info["cluster"]["replicas"].as_array();
    number(&info["cluster"]["leader"]).is_some()
        && replicas.into_iter().flatten().all(|peer| {
            peer["current"] == true && peer["offline"].is_null() && peer["lag"].is_null()
        })
}

/// The number of the server that leads a stream or a consumer.
pub(crate) fn leader_of(info: &Value) -> usize {
    number(&info["cluster"]["leader"]).unwrap_or_else(|| panic!("no leader in {info}"))
}

/// The numbers of the servers that follow, in their order.
pub(crate) fn followers_of(info: &Value) -> Vec<usize> {
    let replicas = info["cluster"]["replicas"].as_array();
    replicas.into_iter().flatten().filter_map(|peer| number(&peer["name"])).collect()
}

/// The next message, which must come soon.
#[track_caller]
pub(crate) fn next(sub: &mut Subscriber) -> impl Future<Output = Message> + '_ {
    let at = std::panic::Location::caller();
    async move {
        match tokio::time::timeout(patience(PATIENCE), sub.next()).await {
            Ok(Some(message)) => message,
            _ => timed_out(format_args!("{at}: no message came")),
        }
    }
}

/// The next messages, which must come soon.
#[track_caller]
pub(crate) fn take(sub: &mut Subscriber, count: usize) -> impl Future<Output = Vec<Message>> + '_ {
    let at = std::panic::Location::caller();
    async move {
        let mut messages = Vec::new();
        while messages.len() < count {
            match tokio::time::timeout(patience(PATIENCE), sub.next()).await {
                Ok(Some(message)) => messages.push(message),
                _ => timed_out(format_args!("{at}: {} messages came, not {count}", messages.len())),
            }
        }
        messages
    }
}

/// The next message, as JSON.
#[track_caller]
pub(crate) fn next_json(sub: &mut Subscriber) -> impl Future<Output = Value> + '_ {
    let message = next(sub);
    async move { serde_json::from_slice(&message.await.payload).expect("a message in JSON") }
}

/// Payloads as text.
pub(crate) fn payloads(messages: &[Message]) -> Vec<String> {
    messages.iter().map(|message| String::from_utf8_lossy(&message.payload).into_owned()).collect()
}

/// The sequences in the stream, from the subjects to which acknowledgements go.
pub(crate) fn sequences(messages: &[Message]) -> Vec<u64> {
    let sequence = |message: &Message| {
        let reply = message.reply.as_ref()?;
        let tokens: Vec<&str> = reply.split('.').collect();
        // `$JS.ACK.<stream>.<consumer>.<deliveries>.<sequence>...`, or with a domain and an account.
        tokens.get(if tokens.len() > 9 { 7 } else { 5 })?.parse().ok()
    };
    messages.iter().filter_map(sequence).collect()
}

/// The name of the server with this number, in JSON.
pub(crate) fn named(at: usize) -> Value {
    Value::from(name(at))
}
