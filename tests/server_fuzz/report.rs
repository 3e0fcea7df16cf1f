//! What the process of one seed prints. Any thread may report a finding.

use nats_server::base::lock::{Mutex, Rank};
use std::collections::BTreeSet;
use std::sync::LazyLock;

pub const STEP: &str = "step ";
pub const FINDING: &str = "FINDING ";
pub const CLEAN: &str = "no findings";

/// Bytes that are shown of a long text.
const SHOWN: usize = 600;

#[derive(Default)]
struct Report {
    number: usize,
    scene: &'static str,
    kinds: BTreeSet<String>,
}

static REPORT: LazyLock<Mutex<Report>> =
    LazyLock::new(|| Mutex::new(Rank::Leaf, Report::default()));
static VERBOSE: LazyLock<bool> = LazyLock::new(|| crate::setting("FUZZ_VERBOSE").is_some());

pub fn step(number: usize, scene: &'static str) {
    let mut report = REPORT.lock();
    (report.number, report.scene) = (number, scene);
    println!("{STEP}{number}: {scene}");
}

/// Reports the first finding of each kind.
pub fn finding(kind: &str, detail: impl AsRef<[u8]>) {
    let mut report = REPORT.lock();
    if report.kinds.insert(kind.to_owned()) {
        let (number, scene) = (report.number, report.scene);
        println!("{FINDING}{kind} | {STEP}{number}: {scene} | {}", shown(detail.as_ref()));
    }
}

/// Reports the first finding of each kind in each scene.
pub fn finding_in_scene(kind: &str, detail: impl AsRef<[u8]>) {
    let scene = REPORT.lock().scene;
    finding(&format!("{kind} in {scene}"), detail);
}

/// Reports that the current step took too much, and ends the process.
pub fn excess(of: &str, detail: &str) -> ! {
    finding_in_scene(of, detail);
    end()
}

pub fn verbose(who: &dyn std::fmt::Debug, bytes: &[u8]) {
    if *VERBOSE {
        println!("    {who:?}: {}", shown(bytes));
    }
}

/// Ends the process, whatever its other threads are doing.
pub fn end() -> ! {
    let is_clean = REPORT.lock().kinds.is_empty();
    if is_clean {
        println!("{CLEAN}");
    }
    std::process::exit(i32::from(!is_clean))
}

/// Bytes on one line, without the middle if they are many.
pub fn shown(bytes: &[u8]) -> String {
    if bytes.len() <= SHOWN {
        return bytes.escape_ascii().to_string().replace("\\\"", "\"");
    }
    let (start, end) = (&bytes[..SHOWN * 3 / 4], &bytes[bytes.len() - SHOWN / 4..]);
    format!("{} ...{} bytes... {}", shown(start), bytes.len() - SHOWN, shown(end))
}
