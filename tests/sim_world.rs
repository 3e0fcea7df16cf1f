//! The world of the simulator has the faults that it promises.

use nats_server::base::fs::Fs;
use nats_server::base::net::Stream;
use nats_server::base::sim::{Death, Process, Settings, World};
use nats_server::base::tasks::TaskScope;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Runs `test` with a client and a server that echoes what it reads on port 1.
fn with_echo<F: Future<Output = ()> + 'static>(test: impl FnOnce(World, Process, Process) -> F) {
    let world = World::new(1, Settings::default());
    let (server, client) = (world.add_host("echo", 0).start(), world.add_host("me", 0).start());
    let env = server.env();
    server.spawn(async move {
        let listener = env.net().listen("", 1).await.expect("a free port");
        let ((stream, _), mut buf) = (listener.accept().await.expect("a client"), [0; 16]);
        while let Ok(n @ 1..) = stream.read(&mut buf).await {
            stream.write_all(&buf[..n]).await.expect("the client reads");
        }
    });
    client.run_world(test(world, server, client.clone()));
}

/// The number of bytes that come back within a second.
async fn answer(world: &World, stream: &Stream) -> Option<Result<usize, ErrorKind>> {
    world.timeout(SECOND, stream.read(&mut [0; 16])).await.map(|read| read.map_err(|e| e.kind()))
}

#[test]
fn a_partition_and_a_pause_hold_bytes_back() {
    with_echo(|world, server, client| async move {
        let stream = client.env().net().connect("echo", 1).await.unwrap();
        world.cut(server.host(), client.host());
        stream.write_all(b"one").await.unwrap();
        assert_eq!(answer(&world, &stream).await, None);
        world.heal(server.host());
        assert_eq!(answer(&world, &stream).await, Some(Ok(3)));
        server.set_paused(true);
        stream.write_all(b"four").await.unwrap();
        assert_eq!(answer(&world, &stream).await, None);
        server.set_paused(false);
        assert_eq!(answer(&world, &stream).await, Some(Ok(4)));
    });
}

#[test]
fn a_kill_closes_connections() {
    with_echo(|world, server, client| async move {
        let stream = client.env().net().connect("echo", 1).await.unwrap();
        server.die(Death::Kill);
        assert_eq!(answer(&world, &stream).await, Some(Ok(0)));
        let refused = client.env().net().connect("echo", 1).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    });
}

#[test]
fn a_power_cut_is_silent_until_the_host_is_back() {
    with_echo(|world, server, client| async move {
        let stream = client.env().net().connect("echo", 1).await.unwrap();
        server.die(Death::PowerCut);
        stream.write_all(b"one").await.unwrap();
        assert_eq!(answer(&world, &stream).await, None);
        server.host().start();
        assert_eq!(answer(&world, &stream).await, Some(Err(ErrorKind::ConnectionReset)));
    });
}

#[test]
fn a_job_waits_for_its_syncs() {
    with_echo(|world, _, client| async move {
        client.host().set_sync_time(2 * SECOND);
        let env = client.env();
        let job = move || env.fs().sync_dir(Path::new("/"));
        assert!(matches!(TaskScope::new().blocking(job).await, Some(Ok(()))));
        assert!((SECOND..3 * SECOND).contains(&world.now()));
    });
}

#[test]
fn a_process_changes_nothing_after_its_death() {
    with_echo(|_, server, _| async move {
        let env = server.env();
        server.die_after(1, Death::Kill);
        for name in ["/before", "/after"] {
            env.fs().create_dir_all(Path::new(name)).unwrap();
        }
        assert_eq!(server.host().disk().read_dir(Path::new("/")).unwrap(), [Path::new("/before")]);
    });
}

#[test]
fn a_fast_clock_sleeps_less() {
    let world = World::new(1, Settings::default());
    let process = world.add_host("fast", 1_000_000).start();
    let clock = process.env().clock().clone();
    process.run_world(async move { clock.sleep(20 * SECOND).await });
    assert_eq!(world.now().as_secs(), 10);
}
