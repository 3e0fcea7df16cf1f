//! Turns the cases into libtest-mimic trials and runs them.

use std::cell::RefCell;
use std::io::Write;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Mutex, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use conformance_tool::Outcome as CommandOutcome;
use conformance_tool::part::LeftOut;
use conformance_tool::runs::{self, Ending, Run};
use conformance_tool::source::Sources;
use libtest_mimic::{Arguments, Completion, Failed, Trial};

use crate::case::{Body, Case, Kind};
use crate::kit::container::{self, Skip};
use crate::kit::{Cx, Target, patience};
use crate::{cases, differential};

/// Cases that fail on this server, each with what is wrong. They run nevertheless, and their results are
/// recorded, but they do not make a run fail.
const KNOWN_FAULTS: &str = include_str!("known_faults.tsv");

/// How long one run of a case may take.
const CASE_TIMEOUT: Duration = Duration::from_secs(90);

thread_local! {
    /// What the last panic of this thread said, and where.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// `test`: runs the cases; the arguments are those of Rust's own tests.
pub(crate) fn main(args: &[String]) -> CommandOutcome {
    let mut args =
        Arguments::from_iter(std::iter::once("conformance").chain(args.iter().map(String::as_str)));
    let plan = Arc::new(Plan::from_env(args.list));
    // A wire case mostly waits for its server: more of them than cores, but not all at once.
    let cores = thread::available_parallelism().map_or(2, usize::from);
    let threads = var("RUST_TEST_THREADS").and_then(|count| count.parse().ok());
    args.test_threads.get_or_insert(threads.unwrap_or((3 * cores).clamp(2, 16)));
    let left_out = match var("CONFORMANCE_PART").as_deref() {
        Some("stale") => Some(LeftOut::all_that_passed(plan.server_name())?),
        Some(number) => Some(LeftOut::of_run(number.parse()?, plan.server_name())?),
        None => None,
    };
    let runs = |case: &Case| left_out.as_ref().is_none_or(|out| !out.cases.contains(&case.name));
    panic::set_hook(Box::new(|info| {
        PANIC.with(|slot| *slot.borrow_mut() = Some(info.to_string()));
    }));
    let mut trials: Vec<Trial> = cases::cases()
        .into_iter()
        .filter(|case| case.kind != Kind::NotApplicable && runs(case))
        .map(|case| {
            let plan = Arc::clone(&plan);
            Trial::ignorable_test(case.name.clone(), move || plan.run(&case))
        })
        .collect();
    trials.extend(differential::suites().into_iter().map(|suite| {
        let plan = Arc::clone(&plan);
        let name = format!("differential::{}", suite.name);
        Trial::ignorable_test(name, move || plan.compare(&suite))
    }));
    trials.push(Trial::test("harness::the_text_of_the_cases_is_what_runs", text_is_what_runs));
    let conclusion = libtest_mimic::run(&args, trials);
    container::clean_up();
    if !args.list {
        let summary = runs::summary(&plan.runs.lock().unwrap());
        print!("{summary}");
        if let Some(path) = var("CONFORMANCE_SUMMARY") {
            std::fs::write(path, summary)?;
        }
    }
    if let Some(left_out) = left_out {
        println!("{left_out}");
    }
    Ok(!conclusion.has_failed())
}

/// A variable of the environment, unless it is empty.
fn var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// What this run is to do, from the environment.
struct Plan {
    /// The server under test, or why there is none.
    target: Result<Target, String>,
    required: bool,
    times: u32,
    tries: u32,
    /// Running cases share this; a case that is tried again holds it alone.
    machine: RwLock<()>,
    record: Option<Mutex<std::fs::File>>,
    /// For the summary at the end.
    runs: Mutex<Vec<Run>>,
}

impl Plan {
    fn from_env(listing: bool) -> Self {
        let target = match listing {
            true => Err("only listing".to_owned()),
            false => Target::from_env(),
        };
        let record = var("CONFORMANCE_RECORD").map(|path| {
            let file = std::fs::OpenOptions::new().create(true).append(true).open(&path);
            Mutex::new(file.unwrap_or_else(|error| panic!("CONFORMANCE_RECORD {path}: {error}")))
        });
        let number = |name| var(name).and_then(|n| n.parse().ok()).unwrap_or(1);
        let (times, tries) = (number("CONFORMANCE_TIMES"), number("CONFORMANCE_TRIES"));
        Self {
            target,
            required: var("CONFORMANCE_REQUIRE").is_some(),
            times,
            tries,
            machine: RwLock::default(),
            record,
            runs: Mutex::default(),
        }
    }

    /// As `CONFORMANCE_SERVER` has it.
    fn server_name(&self) -> &'static str {
        match &self.target {
            Ok(target) if target.is_upstream() => "upstream",
            Ok(target) if target.is_rust() => "rust",
            _ => "",
        }
    }

    fn run(&self, case: &Case) -> Result<Completion, Failed> {
        let name = &case.name;
        let target = match (&self.target, case.kind) {
            (Ok(target), Kind::Library) if !target.is_rust() => {
                return self.skipped(name, "a library case: there is no oracle for it", false);
            }
            (Ok(target), _) => target,
            (Err(reason), _) => return self.skipped(name, reason, self.required),
        };
        let fault = known_fault(name).filter(|_| target.is_rust());
        let tries_max = if fault.is_some() { 1 } else { self.tries };
        let (mut most_tries, mut took_all) = (1, Duration::ZERO);
        for passes in 0..self.times {
            let Attempt { outcome, tries, took } =
                self.attempt(name, tries_max, || run_once(case, target));
            most_tries = most_tries.max(tries);
            took_all += took;
            match outcome {
                Outcome::Passed => {}
                // A server that does nothing is in no container, whatever this machine has.
                Outcome::Skipped(reason) => {
                    return self.skipped(name, &reason, self.required && !target.is_fake());
                }
                Outcome::Failed(message) => {
                    let ending = fault.map_or(Ending::Failed, |why| Ending::KnownFault(why.into()));
                    self.note(name, ending, passes, most_tries, took);
                    return match fault {
                        Some(fault) => {
                            Ok(Completion::ignored_with(format!("a known fault: {fault}")))
                        }
                        None => Err(Failed::from(message)),
                    };
                }
            }
        }
        self.note(name, Ending::Passed, self.times, most_tries, took_all / self.times);
        Ok(Completion::Completed)
    }

    /// Repeats `run` until it passes or has had `tries_max` tries. Further tries have the machine to
    /// themselves, since the load that made a server miss its deadlines would still be there.
    fn attempt(&self, name: &str, tries_max: u32, run: impl Fn() -> Outcome) -> Attempt {
        let timed = |tries| {
            let began = Instant::now();
            Attempt { outcome: run(), tries, took: began.elapsed() }
        };
        let mut attempt = {
            let _shared = self.machine.read();
            timed(1)
        };
        while attempt.tries < tries_max {
            let Outcome::Failed(message) = &attempt.outcome else { break };
            eprintln!("trying {name} again: {message}");
            let _alone = self.machine.write();
            attempt = timed(attempt.tries + 1);
        }
        attempt
    }

    /// A suite of the differential mode, against the oracle's answers that are kept.
    fn compare(&self, suite: &differential::Suite) -> Result<Completion, Failed> {
        let name = &format!("differential::{}", suite.name);
        match &self.target {
            Ok(target) if target.is_fake() => {
                self.skipped(name, "differences from a server that does nothing", false)
            }
            Ok(target) if !target.is_rust() => {
                self.skipped(name, "these answers are the oracle's own", false)
            }
            Ok(target) => {
                let compare = || {
                    differential::compare_with_golden(suite, target.binary())
                        .map_or_else(Outcome::Failed, |()| Outcome::Passed)
                };
                // Scripts take silence for an answer, so a stalled server looks like a difference.
                match self.attempt(name, self.tries, compare) {
                    Attempt { outcome: Outcome::Failed(message), tries, took } => {
                        self.note(name, Ending::Failed, 0, tries, took);
                        Err(Failed::from(message))
                    }
                    Attempt { tries, took, .. } => {
                        self.note(name, Ending::Passed, 1, tries, took);
                        Ok(Completion::Completed)
                    }
                }
            }
            Err(reason) => self.skipped(name, reason, self.required),
        }
    }

    /// Ends a trial that cannot run; as a failure if it is `required`.
    fn skipped(&self, name: &str, reason: &str, required: bool) -> Result<Completion, Failed> {
        self.note(name, Ending::Skipped(reason.to_owned()), 0, 0, Duration::ZERO);
        if required { Err(Failed::from(reason)) } else { Ok(Completion::ignored_with(reason)) }
    }

    fn note(&self, name: &str, ending: Ending, passes: u32, tries: u32, took: Duration) {
        let version = self.target.as_ref().map_or("", |target| target.version()).to_owned();
        let seconds = took.as_secs_f64().round() as u32;
        let run = Run { case: name.to_owned(), ending, passes, tries, version, seconds };
        if let Some(file) = &self.record {
            let written = file.lock().unwrap().write_all(run.line().as_bytes());
            written.expect("the record file is writable");
        }
        self.runs.lock().unwrap().push(run);
    }
}

/// What is known to be wrong where this case fails.
fn known_fault(case: &str) -> Option<&'static str> {
    let faults = KNOWN_FAULTS.lines().filter_map(|line| line.split_once('\t'));
    faults.filter(|(name, _)| *name == case).map(|(_, fault)| fault).next()
}

/// The last try of a case.
struct Attempt {
    outcome: Outcome,
    /// How many there were.
    tries: u32,
    /// Without the wait for other cases.
    took: Duration,
}

enum Outcome {
    Passed,
    /// This machine cannot run it, and why.
    Skipped(String),
    /// What it panicked with, and the servers' logs below it.
    Failed(String),
}

fn run_once(case: &Case, target: &Target) -> Outcome {
    let cx = Cx::new(target.clone());
    let for_case = cx.clone();
    let body = case.body;
    PANIC.with(|slot| slot.borrow_mut().take());
    let outcome = panic::catch_unwind(AssertUnwindSafe(move || match body {
        Body::Sync(function) => function(),
        Body::Async(function) => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime starts");
            runtime.block_on(async move {
                let seconds = var("CONFORMANCE_TIMEOUT").and_then(|seconds| seconds.parse().ok());
                let limit = patience(seconds.map_or(CASE_TIMEOUT, Duration::from_secs));
                if tokio::time::timeout(limit, function(for_case)).await.is_err() {
                    panic!("not done after {limit:?}");
                }
            });
        }
        Body::Nothing => {}
    }));
    let said = PANIC.with(|slot| slot.borrow_mut().take());
    let failure = match (outcome, said) {
        (Err(payload), None) => match payload.downcast::<Skip>() {
            Ok(skip) => return Outcome::Skipped(skip.0),
            Err(_) => Some("panicked".to_owned()),
        },
        (Ok(()), None) => cx.unexpected_errors(),
        // The runtime swallows the panic of a task that the case spawned.
        (_, Some(said)) => Some(said),
    };
    match failure {
        None => Outcome::Passed,
        Some(message) => Outcome::Failed(format!("{message}\n{}", cx.logs())),
    }
}

/// The tool reads the cases as text; this holds it to what the compiler sees.
fn text_is_what_runs() -> Result<(), Failed> {
    let text = Sources::read(conformance_tool::root()).map_err(Failed::from)?;
    let mut written: Vec<String> = text
        .cases
        .iter()
        .map(|case| {
            let tests: Vec<&str> = case.go_tests.iter().map(|test| test.written.as_str()).collect();
            format!("{} {} {} {tests:?}", case.kind, case.name, case.go_file)
        })
        .collect();
    let mut compiled: Vec<String> = cases::cases()
        .iter()
        .map(|case| {
            let kind = format!("{:?}", case.kind).to_lowercase().replace("notapplic", "not_applic");
            format!("{kind} {} {} {:?}", case.name, case.go_file, case.go_tests)
        })
        .collect();
    written.sort();
    compiled.sort();
    if let Some(twice) = compiled.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(Failed::from(format!("collected twice: {}", twice[0])));
    }
    for name in &compiled {
        if !written.contains(name) {
            return Err(Failed::from(format!("compiled, but not found in the text: {name}")));
        }
    }
    for name in &written {
        if !compiled.contains(name) {
            return Err(Failed::from(format!(
                "in the text, but not compiled (a missing `mod` or `collect!` line?): {name}"
            )));
        }
    }
    Ok(())
}
