//! Measures a sync, since a publisher that waits for each acknowledgement waits for one each time.

use crate::base::Env;
use crate::base::fs::OpenMode;
use crate::base::sorted::Sort as _;
use std::io;
use std::path::Path;
use std::time::Duration;

/// From this time on, operators are told the price.
pub(super) const SLOW: Duration = Duration::from_millis(1);
/// What to do about it.
pub(super) const WAYS_OUT: &str = "Publish without waiting for each acknowledgement. To acknowledge before the \
    sync, and lose messages in a power cut, set sync_interval: \"1s\", or persist_mode: async on a stream.";

/// The median time to overwrite and sync a page of a file in `dir`, which is removed again. Blocks.
pub(super) fn measure(env: &Env, dir: &Path) -> io::Result<Duration> {
    let (fs, clock, path) = (env.fs(), env.clock(), dir.join(".sync_time"));
    let file = fs.open(&path, OpenMode { write: true, create: true, ..OpenMode::default() })?;
    let time = |_| {
        let began = clock.now();
        file.write_at(&[1; 4096], 0).and_then(|()| file.sync_data())?;
        Ok(clock.now().since(began))
    };
    let times: io::Result<Vec<_>> = (0..3).map(time).collect();
    drop(file);
    let mut times = fs.remove_file(&path).and(times)?;
    times.order_by_key(|time| *time);
    Ok(times[1])
}

/// A sync's time, and the rate that follows from it.
pub(super) fn price(time: Duration) -> String {
    let seconds = time.as_secs_f64().max(1e-6);
    format!(
        "takes {:.2} ms, so a publisher that waits for each acknowledgement gets at most {:.0} a second",
        seconds * 1e3,
        seconds.recip()
    )
}
