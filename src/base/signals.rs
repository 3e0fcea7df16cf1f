//! Signals from the operating system.

use std::io;
use tokio::signal::unix::{Signal as Stream, SignalKind, signal};

/// Signals whose default is to end the process although they mean nothing to a server: those of
/// timers and limits (`SIGALRM`, `SIGXCPU`, `SIGXFSZ`, `SIGVTALRM`, `SIGPROF`), `SIGIO`, `SIGPWR`,
/// and the real-time ones.
#[cfg(target_os = "linux")]
const MEANINGLESS: [std::ops::RangeInclusive<i32>; 4] = [14..=14, 24..=27, 29..=30, 34..=64];
#[cfg(not(target_os = "linux"))]
const MEANINGLESS: [std::ops::RangeInclusive<i32>; 2] = [14..=14, 24..=27];

/// A signal that the server handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT
    Interrupt,
    /// SIGTERM
    Terminate,
    /// SIGHUP
    Hangup,
    /// SIGUSR1
    User1,
    /// SIGUSR2
    User2,
}

impl Signal {
    /// The signal's name in log lines.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Interrupt => "interrupt",
            Self::Terminate => "terminated",
            Self::Hangup => "hangup",
            Self::User1 => "user defined signal 1",
            Self::User2 => "user defined signal 2",
        }
    }
}

/// Blocks (`true`) or unblocks every [`Signal`] in the calling thread, whose new threads inherit
/// that. The program supplies it, since it takes `unsafe`.
pub type SignalMask = fn(bool);

/// Receives the signals of this process.
#[derive(Debug)]
pub struct Signals {
    interrupt: Stream,
    terminate: Stream,
    hangup: Stream,
    user1: Stream,
    user2: Stream,
}

impl Signals {
    /// Catches the server's signals from now on, and ignores the meaningless ones. Only signals
    /// that are meant to end a process, or report a fault in it, still do.
    ///
    /// tokio installs each handler before its action and its receiver, and drops a signal that
    /// arrives in between. So all threads should block the signals meanwhile ([`SignalMask`]).
    pub fn catch() -> io::Result<Self> {
        for number in MEANINGLESS.into_iter().flatten() {
            // A signal that was caught once never has its default effect again. Ignore errors: they
            // mean that the system does not have this signal.
            let _ = signal(SignalKind::from_raw(number));
        }
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            user1: signal(SignalKind::user_defined1())?,
            user2: signal(SignalKind::user_defined2())?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => Signal::Interrupt,
            _ = self.terminate.recv() => Signal::Terminate,
            _ = self.hangup.recv() => Signal::Hangup,
            _ = self.user1.recv() => Signal::User1,
            _ = self.user2.recv() => Signal::User2,
        }
    }
}
