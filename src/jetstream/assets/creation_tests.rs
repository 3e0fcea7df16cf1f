//! Creates several streams at once on a simulated disk.

use super::*;
use crate::base::fs::{CrashFs, Fault, Fs};
use crate::jetstream::stream::ingest::tests::Bench;

const NAMES: [&str; 3] = ["A", "B", "C"];

/// Returns the names of the streams that were created.
fn create(bench: &Bench) -> Vec<String> {
    let config =
        |name: &str| StreamConfig { name: name.into(), max_bytes: 1000, ..Default::default() };
    let requests = NAMES.map(|name| Ok((config(name), false)));
    create_streams(&bench.account, requests.into()).flatten().map(|it| it.name.clone()).collect()
}

fn bench() -> (CrashFs, Bench) {
    let fs = CrashFs::default();
    (fs.clone(), Bench::new(fs, false))
}

#[tokio::test]
async fn after_a_fault_at_any_step_streams_are_whole_or_absent() {
    let (fs, sound) = bench();
    let before = fs.operations();
    assert_eq!(create(&sound), NAMES);
    for step in 1..=fs.operations() - before + 1 {
        for fault in [Fault::Freeze, Fault::NoSpace] {
            let (fs, bench) = bench();
            fs.fail_at(step, fault);
            let (created, js) = (create(&bench), &bench.account);
            assert!(js.catalog().iter().map(|config| &config.name).eq(&created), "step {step}");
            let reserved = js.ctx.reservations.capacities(&js.ctx.options.load()).file.reserved;
            assert_eq!(reserved, 1000 * created.len() as i64, "step {step}");
            for seed in 0..8 {
                let fs = fs.crash(seed);
                let after = Bench::new(fs.clone(), false).account;
                assert!(created.iter().all(|name| after.stream(name).is_ok()), "step {step}");
                let folders = fs.read_dir(&after.dir()).unwrap_or_default();
                assert_eq!(folders.len(), after.streams().len(), "step {step}: {folders:?}");
            }
        }
    }
}

#[tokio::test]
async fn an_account_that_stops_keeps_exactly_the_confirmed_streams() {
    let (fs, bench) = bench();
    let (js, runtime) = (&bench.account, tokio::runtime::Handle::current());
    let config = StreamConfig { name: "EARLY".into(), ..Default::default() };
    let created = create_streams(js, vec![Ok((config, false))]);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _runtime = runtime.enter();
            js.stop();
        });
        assert_eq!(created.flatten().count(), 1);
    });
    assert!(create(&bench).is_empty() && js.streams().is_empty());
    assert_eq!(fs.read_dir(&js.dir()).unwrap(), [js.dir().join("EARLY")]);
}
