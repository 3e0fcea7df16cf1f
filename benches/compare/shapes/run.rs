//! One run of a shape: waits for its servers, and measures them.

use std::fmt::{Debug, Display};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::publish::message;
use super::setup;
use crate::client::{Client, Request, document};
use crate::conn::Target;
use crate::jetstream::api::Api;
use crate::sample::Sample;
use crate::server::Server;
use crate::{Result, measure};

/// How long one answer, or one change of state, may take.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Between the requests of a bystander.
const PAUSE: Duration = Duration::from_millis(5);

pub struct Run<'a> {
    pub server: &'a mut Server,
    pub row: &'static str,
    pub size: u64,
    pub replicas: usize,
    /// Where `api` is connected.
    pub target: Target,
    pub api: Api,
    /// In the system account.
    pub system: Client,
}

impl<'a> Run<'a> {
    pub fn new(server: &'a mut Server, row: &'static str, size: u64) -> Result<Run<'a>> {
        let (target, replicas) = (server.target.clone(), server.targets.len());
        let (api, system) = (connect(&target)?, Client::connect(&setup::system(&target))?);
        let mut run = Run { server, row, size, replicas, target, api, system };
        if replicas > 1 {
            // A cluster has formed when it can place a stream.
            let (subject, config) = run.stream("FORMED", json!({}));
            until(|| {
                let mut api = Api::connect(&run.target)?;
                api.set_patience(Duration::from_secs(1))?;
                api.request(&subject, &config)
            })?;
            run.api.request("STREAM.DELETE.FORMED", &Value::Null)?;
        }
        Ok(run)
    }

    /// Measures `work`, up to the moment at which all replicas have its messages.
    pub fn measure<T>(
        &mut self,
        operations: u64,
        work: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<Sample> {
        let measured = measure::cost(&self.server.pids(), self.row, operations as usize, || {
            let made = work(self)?;
            self.await_replicas().map(|()| made)
        });
        Ok(measured?.0)
    }

    /// The same, while another client gets a message of another stream again and again.
    pub fn measure_with_bystander(
        &mut self,
        operations: u64,
        work: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<Sample> {
        self.create("OTHER", json!({}))?;
        self.fill([message("OTHER.one".into(), 0)].into_iter())?;
        let mut api = connect(&self.target)?;
        let (running, ended) = mpsc::channel::<()>();
        let bystander = thread::spawn(move || {
            let mut longest = None;
            while ended.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                let begun = Instant::now();
                api.request("STREAM.MSG.GET.OTHER", &json!({ "seq": 1 }))?;
                longest = longest.max(Some(begun.elapsed()));
            }
            Result::Ok(longest)
        });
        let sample = self.measure(operations, work);
        drop(running);
        let longest = bystander.join().map_err(|_| "the bystander panicked")??;
        Ok(Sample { wait_us: longest.map(|wait| wait.as_secs_f64() * 1e6), ..sample? })
    }

    /// Waits until all servers hold as many messages.
    pub fn await_replicas(&mut self) -> Result<()> {
        if self.replicas == 1 {
            return Ok(());
        }
        until(|| {
            self.system.send(&Request::new("$SYS.REQ.SERVER.PING.JSZ", ""), Some(0));
            let count = |_| Ok(self.system.receive(document)?["data"]["messages"].take());
            let counts = (0..self.replicas).map(count).collect::<Result<Vec<_>>>()?;
            counts.iter().try_for_each(|count| same("a replica's messages", count, &counts[0]))
        })
    }

    /// Waits until the answer to a request has `due` at the JSON pointer.
    pub fn await_answer(&mut self, subject: &str, pointer: &str, due: u64) -> Result<()> {
        until(|| {
            let answer = self.api.request(subject, &Value::Null)?;
            let got = answer.pointer(pointer).and_then(Value::as_u64);
            same(format_args!("{pointer} of {subject}"), got, Some(due))
        })
    }
}

pub fn connect(target: &Target) -> Result<Api> {
    let api = Api::connect(target)?;
    api.set_patience(PATIENCE)?;
    Ok(api)
}

/// Repeats `check` until it passes; ever more rarely, since asking costs the server, too.
pub fn until<T>(mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let begun = Instant::now();
    loop {
        match check() {
            Err(_) if begun.elapsed() < PATIENCE => {
                sleep(Duration::from_millis(2) + begun.elapsed() / 20)
            }
            outcome => return outcome,
        }
    }
}

pub fn same<A: PartialEq<B> + Debug, B: Debug>(what: impl Display, got: A, due: B) -> Result<()> {
    if got == due { Ok(()) } else { Err(format!("{what}: {got:?}, where {due:?} is due")) }
}

/// `base` with the fields of `more`.
pub fn merged(mut base: Value, more: Value) -> Value {
    if let (Some(base), Value::Object(more)) = (base.as_object_mut(), more) {
        base.extend(more);
    }
    base
}
