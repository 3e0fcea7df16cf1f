//! Runs the loads that publish and read messages.

use super::api::Api;
use super::consumer::{Kind, Readers, verify_acks};
use super::requester::{Ask, Pace, Requests, fill};
use super::stream::{BUCKET, LOAD, Stream};
use crate::Result;
use crate::args::Args;
use crate::measure;
use crate::request::percentile;
use crate::sample::Sample;
use crate::server::Server;
use crate::subscribe::Shared;

/// Bytes of payload, if nothing else is said.
pub const SIZE: usize = 128;

/// A run against one server.
pub struct Run<'a> {
    pub args: &'a Args,
    pub server: &'a Server,
    /// The row of the table that it fills.
    pub row: &'static str,
}

impl Run<'_> {
    pub fn publish(&self, clients: usize, in_flight: usize, size: usize) -> Result<Sample> {
        let mut api = self.create(&LOAD)?;
        self.requests(&mut api, &[LOAD], (clients, in_flight), Ask::Publish(size))
    }

    pub fn put(&self, in_flight: usize) -> Result<Sample> {
        let mut api = self.create(&BUCKET)?;
        self.requests(&mut api, &[BUCKET], (1, in_flight), Ask::Publish(SIZE))
    }

    pub fn get(&self, in_flight: usize) -> Result<Sample> {
        let mut api = self.create(&BUCKET)?;
        fill(&self.server.target, &BUCKET, BUCKET.subjects, SIZE)?;
        self.requests(&mut api, &[BUCKET], (1, in_flight), Ask::Get)
    }

    pub fn history(&self, readers: usize, kind: Kind, subjects: u64) -> Result<Sample> {
        let stream = Stream { subjects, ..LOAD };
        let mut api = self.create(&stream)?;
        let history = self.args.messages / 5;
        fill(&self.server.target, &stream, history, SIZE)?;
        stream.verify(&mut api, history)?;
        let readers = Readers::start(&self.server.target, readers, kind, Some(history))?;
        let sample = self.window(&readers.shared, || readers.shared.arrived());
        for reader in &readers.finish()? {
            verify_acks(&mut api, &reader.inbox)?;
        }
        sample
    }

    /// The row counts published messages, and its times are from publishing to delivery.
    pub fn follow(&self, followers: usize, rate: Option<u32>) -> Result<Sample> {
        let mut api = self.create(&LOAD)?;
        let target = &self.server.target;
        let readers = Readers::start(target, followers, Kind::Pull, None)?;
        let followers = followers as u64;
        let pace = match rate {
            Some(rate) => Pace::Rate(rate.into()),
            None => Pace::Followed {
                followers: readers.shared.clone(),
                count: followers,
                ahead: 50_000,
            },
        };
        let requests = Requests::start(target, &[LOAD], (1, 1000), Ask::Publish(SIZE), pace)?;
        let sample = self.window(&readers.shared, || requests.shared.arrived());
        let published = requests.finish()?.count;
        let times = readers.finish_at(published, followers)?;
        LOAD.verify(&mut api, published)?;
        Ok(timed(sample?, &times))
    }

    fn create(&self, stream: &Stream) -> Result<Api> {
        let mut api = Api::connect(&self.server.target)?;
        stream.create(&mut api)?;
        Ok(api)
    }

    pub fn requests(
        &self,
        api: &mut Api,
        streams: &[Stream],
        clients: (usize, usize),
        ask: Ask,
    ) -> Result<Sample> {
        let requests = Requests::start(&self.server.target, streams, clients, ask, Pace::AtOnce)?;
        let sample = self.window(&requests.shared, || requests.shared.arrived());
        let done = requests.finish()?; // Its failure tells more than the window's.
        for stream in streams {
            let published = done.acknowledged[stream.name].count;
            stream.verify(api, if ask == Ask::Get { stream.subjects } else { published })?;
        }
        Ok(timed(sample?, &done.times))
    }

    pub fn window(&self, shared: &Shared, count: impl Fn() -> u64) -> Result<Sample> {
        let Args { seconds, syscalls, .. } = *self.args;
        measure::window(&self.server.pids(), self.row, seconds, syscalls, &shared.open, count)
    }
}

pub fn timed(sample: Sample, times: &[u32]) -> Sample {
    Sample { p50_us: percentile(times, 0.5), p99_us: percentile(times, 0.99), ..sample }
}
