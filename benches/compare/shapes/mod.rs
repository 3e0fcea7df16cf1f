//! Shapes of real use, each at a size and at ten times that size.
//!
//! A shape prepares a fresh server, measures a fixed amount of work, and checks the answers. It
//! counts its work in operations that should cost the same at any size.
//!
//! ```text
//! buckets.rs, streams.rs, consumers.rs, acks.rs   the shapes
//! heavy.rs, copies.rs, assets.rs, logins.rs
//! queries.rs, purges.rs, subscribers.rs, monitoring.rs
//! setup.rs, operator.rs                           the configuration of their servers
//! run.rs                                          waits for the servers, and measures
//! publish.rs, read.rs                             the steps that shapes are made of
//! table.rs                                        the results, and the goal
//! ```

mod acks;
mod assets;
mod buckets;
mod consumers;
mod copies;
mod heavy;
mod logins;
mod monitoring;
mod operator;
pub mod publish;
mod purges;
mod queries;
pub mod read;
pub mod run;
pub mod setup;
mod streams;
mod subscribers;
pub mod table;

use crate::Result;
use crate::args::Args;
use crate::sample::Sample;
use crate::scenario::{Load, Scenario};
use crate::server::Server;
use crate::settings::Settings;
use run::Run;
use setup::{Feature, Setup};

type Work = fn(&mut Run) -> Result<Sample>;

#[derive(Clone, Copy)]
pub struct Shape {
    name: &'static str,
    /// `#` stands for the size.
    title: &'static str,
    /// The greater of its two sizes.
    size: u64,
    /// The same with `--large`.
    large: Option<u64>,
    feature: Feature,
    work: Work,
}

const fn shape(name: &'static str, size: u64, title: &'static str, work: Work) -> Shape {
    Shape { name, title, size, large: None, feature: Feature::None, work }
}

impl Shape {
    const fn large(self, size: u64) -> Shape {
        Shape { large: Some(size), ..self }
    }

    const fn with(self, feature: Feature) -> Shape {
        Shape { feature, ..self }
    }

    pub fn settings(&self, args: &Args) -> Settings {
        let nodes = if self.feature == Feature::Cluster { 3 } else { args.replicas };
        Settings::Shape(Setup { nodes, feature: self.feature, size: self.size })
    }

    /// The samples at a tenth of the size and at the size; the latter has the growth between them.
    pub fn at_both_sizes(self, run: impl Fn(Shape) -> Result<Vec<Sample>>) -> Result<Vec<Sample>> {
        let name = format!("{}/10", self.name).leak();
        let mut samples = run(Shape { name, size: self.size / 10, ..self })?;
        samples.extend(run(self)?);
        if let [small, full] = &mut samples[..] {
            let each = |sample: &Sample| sample.per_million(sample.cpu.total);
            full.growth = Some(each(full) / each(small));
        }
        Ok(samples)
    }

    pub fn run(&self, server: &mut Server) -> Result<Sample> {
        let sample =
            Run::new(server, self.name, self.size).and_then(|mut run| (self.work)(&mut run));
        sample.map_err(|why| format!("at a size of {}: {why}", self.size))
    }
}

/// The scenarios in the order of the table.
pub fn scenarios(args: &Args) -> Vec<Scenario> {
    let all = [
        buckets::SHAPES,
        streams::SHAPES,
        queries::SHAPES,
        heavy::SHAPES,
        purges::SHAPES,
        copies::SHAPES,
        consumers::SHAPES,
        acks::SHAPES,
        assets::SHAPES,
        logins::SHAPES,
        subscribers::SHAPES,
        monitoring::SHAPES,
    ];
    let scenario = |shape: Shape| {
        let size = if args.large { shape.large? } else { shape.size };
        // Shapes divide their size into equal parts.
        let step = if shape.size >= 10_000 { 10_000 } else { 100 };
        let size = ((size as f64 * args.scale) as u64).next_multiple_of(step);
        let shape = Shape { size, ..shape };
        Some(Scenario {
            name: shape.name,
            title: shape.title.replace('#', &size.to_string()).leak(),
            core: true,
            settings: shape.settings(args),
            load: Load::Shape(shape),
        })
    };
    all.concat().into_iter().filter_map(scenario).collect()
}
