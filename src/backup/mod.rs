//! Backups in a folder or an S3 bucket: their format, and how they are written and read. `jetstream::backup`
//! decides when, and `docs/backups.md` says what they promise.
//!
//! Each stream has a *series* of numbered *runs*, and each run is a state that the stream had. A run lists the
//! sequences that the stream held, and the *segments* that have these messages. Later runs list the same
//! segments, so a message is sent once.
//!
//! Objects never change. A run is written after all that it lists, and only if its number is free. So a series
//! has one history, whoever else believes that it leads the stream.
//!
//! | file | owns |
//! | --- | --- |
//! | `target/` | the folder or bucket: put, get, list and delete |
//! | `names.rs` | the names of series and objects |
//! | `seal.rs` | the checksum or encryption of an object |
//! | `run.rs` | the content of a run |
//! | `segment.rs` | the content of a segment |
//! | `repository.rs` | reading runs and segments |
//! | `series.rs` | adding runs to a series |
//! | `removal.rs` | removing old runs, deleted streams and erased messages |
//! | `catalog.rs` | finding the runs to restore, and listing and checking all |
//! | `origins.rs` | the order of a restore, and mirrors that are ahead |
//! | `export.rs` | a run as the archive that `STREAM.RESTORE` takes |
//! | `ahead.rs` | doing several steps at once |
//!
//! Its functions compress and encrypt between their waits, so call them from a blocking task.

mod ahead;
mod catalog;
mod export;
mod names;
mod origins;
mod removal;
mod repository;
mod run;
mod seal;
mod segment;
mod series;
mod target;

pub use ahead::Ahead;
pub use catalog::{Chosen, Found, Selection, Summary, parse_time};
pub use export::Export;
pub use names::SeriesName;
pub use origins::in_stages;
pub use repository::Repository;
pub use run::{Documents, Header, decode as decode_run, document};
pub use segment::{SegmentWriter, count as count_messages};
pub use series::Series;

/// Why a backup cannot be written or read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The folder or bucket does not answer, or refuses.
    #[error("{0}")]
    Target(String),
    /// This object should exist.
    #[error("{0} is missing")]
    Missing(String),
    /// This object is not as it was written.
    #[error("{0} is damaged")]
    Damaged(String),
    /// Another server has added to the series.
    #[error("another server writes the same backups")]
    Overtaken,
    /// The stream cannot be read or restored.
    #[error("{0}")]
    Stream(String),
    /// The request names no backup, or several.
    #[error("{0}")]
    Selection(String),
    /// JetStream stops, or a step has panicked.
    #[error("the work was stopped")]
    Stopped,
}

impl Error {
    /// Whether it concerns the content of one object, so that others may be sound.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged(_))
    }
}
