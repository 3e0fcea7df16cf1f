//! Samples of where the process spends its CPU time.

use std::io;
use std::time::Duration;

/// CPU time between two samples.
pub const PERIOD: Duration = Duration::from_millis(10);

/// The program's means of sampling. An embedded server has none.
#[derive(Clone, Copy, Debug)]
pub struct Sampler {
    /// Starts sampling; fails if it runs already.
    pub start: fn() -> io::Result<()>,
    /// Stops sampling, and returns the instruction address of each sample.
    pub stop: fn() -> Vec<usize>,
}

impl Sampler {
    /// Samples until `end` completes. Dropping the future stops the sampler, too.
    ///
    /// # Errors
    /// If the sampler does not start.
    pub async fn run(self, end: impl Future<Output = ()>) -> io::Result<Vec<usize>> {
        struct Running<'a>(Sampler, &'a mut Vec<usize>);
        impl Drop for Running<'_> {
            fn drop(&mut self) {
                *self.1 = (self.0.stop)();
            }
        }
        (self.start)()?;
        let mut addresses = Vec::new();
        let running = Running(self, &mut addresses);
        end.await;
        drop(running);
        Ok(addresses)
    }
}

/// A position in the source. File and line are unknown without debug information.
#[derive(Debug)]
pub struct Frame {
    /// The function's full name.
    pub function: String,
    /// The path of its file, or empty.
    pub file: String,
    /// The line, or 0.
    pub line: u32,
}

/// For each address, the functions that were inlined there, innermost first. Blocks, since it reads
/// the executable.
pub fn resolve(addresses: impl Iterator<Item = usize>) -> Vec<Vec<Frame>> {
    let frames_at = |address: usize| {
        let mut frames = Vec::new();
        // The library expects a return address, and subtracts one.
        backtrace::resolve(std::ptr::without_provenance_mut(address + 1), |symbol| {
            frames.push(Frame {
                function: symbol.name().map(|name| format!("{name:#}")).unwrap_or_default(),
                file: symbol.filename().map(|path| path.display().to_string()).unwrap_or_default(),
                line: symbol.lineno().unwrap_or(0),
            });
        });
        frames
    };
    let resolved = addresses.map(frames_at).collect();
    backtrace::clear_symbol_cache();
    resolved
}
