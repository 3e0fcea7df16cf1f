//! What all tasks of a run share: the world, its servers, the current streams, the first failure.

use crate::family::Family;
use crate::node::Node;
use crate::plan::Plan;
use crate::target::Target;
use nats_server::base::Env;
use nats_server::base::sim::{Process, World};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;

pub const SECOND: Duration = Duration::from_secs(1);
/// How often a condition is looked at.
pub const TICK: Duration = Duration::from_millis(100);
/// How long a cluster without faults may take to do what it has promised. A source that has often
/// failed to reach its origin tries again only after two and a half minutes.
pub const PATIENCE: Duration = Duration::from_secs(180);
/// While nothing holds bytes back, a request takes effect within this time or never.
const REQUEST_LIFE: Duration = Duration::from_secs(6);

/// A broken promise.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The name of the check.
    pub check: &'static str,
    pub text: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check, self.text)
    }
}

pub type Checked<T = ()> = Result<T, Failure>;

/// Returns a [`Failure`] of the named check unless the condition holds.
#[macro_export]
macro_rules! ensure {
    ($condition:expr, $check:expr, $($text:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::context::Failure { check: $check, text: format!($($text)+) });
        }
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Faults are injected, and operators change streams.
    Faults,
    /// All faults have ended, except on one server.
    Majority,
    Healed,
    /// Publishers have stopped.
    Verifying,
    /// All workloads have stopped, and nothing is promised about data any more.
    Over,
}

pub struct Sim {
    pub plan: Plan,
    pub world: World,
    /// The process of all clients, and its machine.
    pub clients: Process,
    pub env: Env,
    /// The servers of the cluster.
    pub nodes: Vec<Node>,
    pub leaf: Option<Node>,
    pub target: Target,
    pub phase: Cell<Phase>,
    /// The latest family of each stream name.
    pub families: RefCell<BTreeMap<String, Rc<Family>>>,
    /// The server that has lost data, until the cluster has made up for that.
    pub degraded: Cell<Option<usize>>,
    /// The server whose fault stays while the others must serve.
    pub left_out: Cell<Option<usize>>,
    /// Workloads rest, so that a long wait is cheap.
    pub is_quiet: Cell<bool>,
    /// How many workloads have yet to create their streams and consumers.
    pub unready: Cell<usize>,
    /// The sum of all steps of clocks, forwards or backwards.
    pub clock_steps: Cell<Duration>,
    /// A fault has come after which the same log may give other replicas.
    pub replicas_may_differ: Cell<bool>,
    /// How many faults hold bytes back, and when the last of them ended.
    holds: Cell<(usize, Duration)>,
    /// Requests from before this time can no longer take effect.
    drained_until: Cell<Duration>,
    failure: RefCell<Option<Failure>>,
    failed: Notify,
}

/// While this lives, requests may be held back on their way.
pub struct Hold<'a>(&'a Sim);

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.0.holds.set((self.0.holds.get().0 - 1, self.0.now()));
    }
}

impl Sim {
    pub fn new(plan: Plan, world: &World) -> Rc<Self> {
        let clients = world.add_host("clients", 0).start();
        let node = |name: String| {
            let drift = world.below(2 * plan.drift_ppm) as i64 - plan.drift_ppm as i64;
            let host = world.add_host(&name, drift);
            host.replace_disk(plan.empty_disk());
            host.set_sync_time(plan.sync_time);
            host.set_volume(crate::disks::volume(&plan));
            Node::new(host)
        };
        Rc::new(Self {
            nodes: (1..=plan.servers).map(|n| node(format!("n{n}"))).collect(),
            leaf: plan.has_leaf.then(|| node("leaf".to_owned())),
            plan,
            world: world.clone(),
            env: clients.env(),
            clients,
            target: Target::default(),
            phase: Cell::new(Phase::Faults),
            families: RefCell::default(),
            degraded: Cell::default(),
            left_out: Cell::default(),
            is_quiet: Cell::default(),
            unready: Cell::default(),
            clock_steps: Cell::default(),
            replicas_may_differ: Cell::default(),
            holds: Cell::default(),
            drained_until: Cell::default(),
            failure: RefCell::default(),
            failed: Notify::new(),
        })
    }

    /// Runs `creation`, which the checks of a healed cluster wait for: a new group is not healthy yet.
    pub async fn set_up<T>(&self, creation: impl Future<Output = T>) -> T {
        self.unready.update(|count| count + 1);
        let outcome = creation.await;
        self.unready.update(|count| count - 1);
        outcome
    }

    /// The most by which the servers' clocks have differed, from each other or from themselves.
    pub fn clock_skew(&self) -> Duration {
        let drift = self.now().mul_f64(2.0 * self.plan.drift_ppm as f64 / 1e6);
        self.clock_steps.get() + drift + SECOND
    }

    pub fn now(&self) -> Duration {
        self.world.now()
    }

    pub fn note(&self, text: impl fmt::Display) {
        self.world.note("sim", text);
    }

    /// Notes what happens to a message, if that is asked for.
    pub fn trace(&self, text: impl fmt::Display) {
        if self.plan.logs_messages {
            self.note(text);
        }
    }

    pub fn enter(&self, phase: Phase) {
        self.note(format_args!("phase {phase:?}"));
        self.phase.set(phase);
    }

    pub fn one_in(&self, n: u64) -> bool {
        self.world.below(n) == 0
    }

    pub fn pick<'a, T>(&self, options: &'a [T]) -> &'a T {
        &options[self.world.below(options.len() as u64) as usize]
    }

    /// A random time of at most `longest`.
    pub fn up_to(&self, longest: Duration) -> Duration {
        Duration::from_micros(self.world.below(longest.as_micros() as u64))
    }

    pub async fn sleep(&self, time: Duration) {
        self.world.sleep(time).await;
    }

    pub async fn until(&self, condition: impl Fn() -> bool) {
        while !condition() {
            self.sleep(TICK).await;
        }
    }

    /// Sleeps for `time`, or until `condition` holds.
    pub async fn sleep_unless(&self, time: Duration, condition: impl Fn() -> bool) {
        self.world.timeout(time, self.until(condition)).await;
    }

    /// Repeats `attempt` until it succeeds; after `limit`, its complaint fails `check`.
    pub async fn within<T>(
        &self,
        limit: Duration,
        check: &'static str,
        mut attempt: impl AsyncFnMut() -> Result<T, String>,
    ) -> Checked<T> {
        let start = self.now();
        loop {
            let complaint = match attempt().await {
                Ok(done) => return Ok(done),
                Err(complaint) => complaint,
            };
            let waited = self.now() - start;
            ensure!(waited < limit, check, "after {limit:?}, {complaint}");
            self.sleep((waited / 8).clamp(TICK, 2 * SECOND)).await;
        }
    }

    pub fn families(&self) -> Vec<Rc<Family>> {
        self.families.borrow().values().cloned().collect()
    }

    /// Runs a task whose failure ends the run.
    pub fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(Rc<Self>) -> Checked + 'static) {
        let sim = self.clone();
        self.clients.spawn(async move {
            if let Err(failure) = task(sim.clone()).await {
                sim.fail(failure);
            }
        });
    }

    pub fn fail(&self, failure: Failure) {
        self.failure.borrow_mut().get_or_insert(failure);
        self.failed.notify_one();
    }

    /// Completes with the first failure of a task.
    pub async fn failure(&self) -> Failure {
        self.failed.notified().await;
        self.failure.take().expect("it is set before the notice")
    }

    pub fn hold(&self) -> Hold<'_> {
        self.update_drained();
        self.holds.update(|(count, ended)| (count + 1, ended));
        Hold(self)
    }

    fn update_drained(&self) -> Duration {
        let (count, ended) = self.holds.get();
        if count == 0 && ended + REQUEST_LIFE <= self.now() {
            self.drained_until.set(self.now() - REQUEST_LIFE);
        }
        self.drained_until.get()
    }

    /// Waits until a request that was sent at `sent` can no longer take effect.
    pub async fn drain(&self, sent: Duration) {
        self.until(|| self.update_drained() > sent).await;
    }
}
