//! The runs of streams that copy each other. Each stream is backed up by itself, so a copy may be ahead of its origin.

use super::{Chosen, Error, Found, Repository};
use crate::base::sorted::{SortedMap, SortedSet};

/// Divides runs into stages, so that origins come before their copies. Streams that copy each other share a stage.
pub fn in_stages(mut runs: Vec<Found>) -> Vec<Vec<Found>> {
    let mut stages = Vec::new();
    while !runs.is_empty() {
        let names = runs.iter().map(|it| (it.header.account.clone(), it.header.stream.clone()));
        let left = SortedSet::from_iter(names);
        let waits = |Found { header, .. }: &Found| {
            header
                .origins
                .iter()
                .any(|origin| left.contains(&(header.account.clone(), origin.clone())))
        };
        let stage = Vec::from_iter(runs.extract_if(.., |run| !waits(run)));
        stages.push(if stage.is_empty() { std::mem::take(&mut runs) } else { stage });
    }
    stages
}

impl Repository {
    /// Takes an earlier run of each mirror that is ahead of its origin. The origin will give those sequences to new
    /// messages, which the mirror would skip.
    pub(super) async fn align_mirrors(&self, chosen: &mut Chosen) -> Result<(), Error> {
        let mut ends = SortedMap::new();
        for mut found in in_stages(std::mem::take(&mut chosen.streams)).into_iter().flatten() {
            let (account, label, newest) =
                (found.header.account.clone(), found.header.label(), found.header.time);
            let origin = found.header.origins.first().filter(|_| found.header.is_mirror);
            let end = origin.and_then(|name| ends.get(&(account.clone(), name.clone())).copied());
            let mut earlier = Some(found.clone());
            while let Some(run) =
                earlier.take_if(|run| end.is_some_and(|end| run.header.last_seq > end))
            {
                earlier = self.clone().find(run.series, run.header.time.unix_ns() - 1).await?;
            }
            match earlier {
                Some(run) if run.number == found.number => {}
                Some(run) => {
                    let time = run.header.time;
                    chosen.warnings.push(format!(
                        "the mirror {label} is taken as of {time}, since its backup of {newest} is ahead of its origin's"
                    ));
                    found = run;
                }
                None => chosen.warnings.push(format!(
                    "the mirror {label} is ahead of its origin, and will skip new messages; create it again"
                )),
            }
            ends.insert((account, found.header.stream.clone()), found.header.last_seq);
            chosen.streams.push(found);
        }
        Ok(())
    }
}
