//! A run as the archive that `STREAM.RESTORE` takes. Streams in S2 can be joined, so each segment becomes a piece
//! of its own, and one whose messages are all held is not even decompressed.

use super::names::{Object, SeriesName};
use super::run::{self, Documents, Segment, document};
use super::{Ahead, Error, Found, Repository, segment};
use crate::base::duration::GoDuration;
use crate::base::json;
use crate::model::{RetentionPolicy, StreamConfig, StreamState};
use crate::store::archive::{Entry, Writer};
use crate::store::file::snapshot::{self, Consumer, Remembered};
use crate::store::file::state::Gaps;
use crate::store::s2_stream::Packer;
use serde::Serialize;

/// An archive that is being read from the target.
pub struct Export {
    /// The body of the request that restores it, and the content of the file `backup.json` beside it.
    pub request: Vec<u8>,
    /// The stream's name.
    pub name: String,
    /// How many pieces it has.
    pub pieces: usize,
    head: Option<Vec<u8>>,
    segments: Ahead<Vec<u8>>,
    end: Option<Vec<u8>>,
}

/// How the names of buckets' streams begin, and how their subjects do.
const BUCKETS: [(&str, &str); 2] = [("KV_", "$KV."), ("OBJ_", "$O.")];

/// How the subjects of a bucket begin, and those of its copy. `None` unless both streams are named as buckets.
fn bucket_prefixes(names: [&str; 2]) -> Option<[String; 2]> {
    BUCKETS.iter().find_map(|(kind, start)| {
        let [from, to] = names.map(|name| Some(format!("{start}{}.", name.strip_prefix(kind)?)));
        Some([from?, to?])
    })
}

#[derive(Serialize)]
struct Described {
    config: StreamConfig,
    state: StreamState,
    #[serde(skip)]
    consumers: Vec<Consumer>,
    #[serde(skip)]
    remembered: Remembered,
}

impl Described {
    fn read(documents: &Documents, time_ns: i64) -> Option<Self> {
        let consumers = run::under(documents, document::CONSUMERS);
        let consumers = consumers.map(|(_, it)| json::from_slice_exactly(it).ok());
        let mut consumers = consumers.collect::<Option<Vec<Consumer>>>()?;
        let pending = consumers.iter_mut().flat_map(|it| it.state.pending.values_mut());
        pending.for_each(|pending| pending.timestamp = time_ns);
        Some(Self {
            config: json::from_slice_exactly(documents.get(document::CONFIG)?).ok()?,
            state: json::from_slice_exactly(documents.get(document::STATE)?).ok()?,
            consumers,
            remembered: json::from_slice_exactly(documents.get(document::REMEMBERED)?).ok()?,
        })
    }

    /// Makes it a stream that can stand beside the original: it takes no messages, sends none unasked, and
    /// lets none expire. A bucket's copy is a bucket, with the subjects that `prefixes` give it.
    fn make_copy(&mut self, name: &str, prefixes: Option<&[String; 2]>) {
        let config = &mut self.config;
        name.clone_into(&mut config.name);
        let renamed = |it: &String| {
            prefixes.and_then(|[from, to]| Some(format!("{to}{}", it.strip_prefix(from)?)))
        };
        (config.subjects, config.sources) =
            (config.subjects.iter().filter_map(renamed).collect(), Vec::new());
        (config.mirror, config.subject_transform, config.republish) = (None, None, None);
        (config.mirror_direct, config.allow_msg_schedules, config.allow_msg_ttl) =
            (false, false, false);
        (config.max_age, config.subject_delete_marker_ttl) = (GoDuration(0), GoDuration(0));
        if config.retention == RetentionPolicy::Interest {
            config.retention = RetentionPolicy::Limits;
        }
        self.consumers
            .retain(|consumer| consumer.config.deliver_subject.is_empty() && prefixes.is_none());
    }

    /// The first and the last piece of the archive.
    fn ends(&self, time_ns: i64) -> Option<[Vec<u8>; 2]> {
        let mut head = Writer::new(Packer::new(Vec::new()));
        snapshot::write_head(&mut head, (&self.state, &self.remembered), &self.consumers, time_ns)
            .ok()?;
        let mut end = Writer::continued(Packer::new(Vec::new()));
        end.entry(&Entry::default()).ok()?;
        Some([head.finish().ok()?.finish().ok()?, end.finish().ok()?.finish().ok()?])
    }
}

impl Export {
    /// Begins to read a run. With `copy_name`, the archive is that of a copy without subjects.
    ///
    /// # Errors
    /// If the target fails, or the run is damaged or lacks a segment.
    pub async fn begin(
        repository: &Repository,
        found: &Found,
        copy_name: Option<&str>,
    ) -> Result<Self, Error> {
        let (series, time_ns) = (found.series.clone(), found.header.time.unix_ns());
        let run = repository.run(&series, found.number).await?;
        let (contents, _) = repository.contents(&series, &run).await?;
        let damaged = || Error::Damaged(series.path(&Object::run(found.number)));
        let mut described = Described::read(&contents.documents, time_ns).ok_or_else(damaged)?;
        let prefixes = copy_name.and_then(|name| bucket_prefixes([&found.header.stream, name]));
        copy_name.into_iter().for_each(|name| described.make_copy(name, prefixes.as_ref()));
        described.state.consumer_count = described.consumers.len() as u64;
        let [head, end] = described.ends(time_ns).ok_or_else(damaged)?.map(Some);
        let (listing, mut parts) = (repository.list(&series).await?, Vec::new());
        for segment in contents.segments {
            let missing = || Error::Missing(series.path(&segment.object()));
            let object = listing.get(segment.id).ok_or_else(missing)?;
            parts.push((segment, object, contents.held.between(segment.first, segment.last)));
        }
        let (pieces, own) = (parts.len() + 2, repository.clone());
        let number = found.number;
        let step = move |part| piece(own.clone(), (series.clone(), number), part, prefixes.clone());
        let segments = Ahead::new(&repository.tasks, parts, step);
        let request = json::compact(&described);
        Ok(Self { request, name: described.config.name, pieces, head, segments, end })
    }

    /// The next bytes of the archive; `None` after its end. A wait that is given up loses none.
    ///
    /// # Errors
    /// If the target fails, or a segment is damaged.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        if self.head.is_some() {
            return Ok(self.head.take());
        }
        Ok(self.segments.next().await.transpose()?.or_else(|| self.end.take()))
    }

    /// Bytes that add nothing to an archive, and may stand between any two pieces.
    pub fn filler() -> Vec<u8> {
        Packer::new(Vec::new()).finish().expect("memory takes all writes")
    }
}

async fn piece(
    repository: Repository,
    (series, run): (SeriesName, u64),
    (segment, listed, held): (Segment, Object, Gaps),
    prefixes: Option<[String; 2]>,
) -> Result<Vec<u8>, Error> {
    let (object, content) = repository.segment(&series, &segment, Some(listed)).await?;
    if object == segment.object() && held.len() == segment.messages && prefixes.is_none() {
        return Ok(content);
    }
    if object != segment.object() {
        // Once a run is removed, its messages are erased from the segments that later runs need.
        repository.run(&series, run).await?;
    }
    segment::select(&content, &held, prefixes.as_ref())
        .ok_or_else(|| Error::Damaged(series.path(&object)))
}
