//! The table of assignments replaces a configuration that is damaged on disk.

use super::*;

#[test]
fn the_table_replaces_the_damaged_configuration_of_an_only_copy() {
    with_cluster(async |cluster| {
        let at = leader(&cluster.create(1).await);
        cluster.publish().await;
        let disk = cluster.servers[at].0.host().disk();
        disk.flip_bit(Path::new("/data/jetstream/$G/streams/S/meta.inf"), 0).unwrap();
        cluster.restart(at).await;
        assert_eq!(cluster.publish().await, Some(2));
    });
}

#[test]
fn the_table_replaces_damaged_times_of_creation() {
    with_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.publish().await;
        let consumer = json!({"stream_name": "S", "config": {"durable_name": "C"}});
        cluster.ask("$JS.API.CONSUMER.CREATE.S.C", consumer).await;
        for file in ["meta.inf", "obs/C/meta.inf"] {
            let path = Path::new("/data/jetstream/$G/streams/S").join(file);
            // The field's name changes, and the file remains valid JSON.
            cluster.servers[1].0.host().disk().flip_bit(&path, 4 * 8).unwrap();
        }
        for death in [Death::Kill, Death::PowerCut] {
            cluster.servers[1].0.die(death);
            cluster.restart(1).await;
            let [sound, damaged] = [0, 1].map(|at| cluster.stream(at));
            assert_eq!((damaged.created, damaged.state().messages), (sound.created, 1));
            assert_eq!(
                damaged.consumer("C").unwrap().created,
                sound.consumer("C").unwrap().created
            );
        }
    });
}

#[test]
fn an_only_copy_opens_without_its_identity_and_configuration() {
    let dir = Path::new("/data/jetstream/$G/streams/S");
    // Without the meta log, nothing tells that the folder is not an earlier stream's.
    for (loses_log, messages) in [(false, 2), (true, 1)] {
        with_cluster(async move |cluster| {
            let at = leader(&cluster.create(1).await);
            cluster.publish().await;
            cluster.restart_cleanly(at).await;
            cluster.servers[at].0.die(Death::Kill);
            let process = cluster.servers[at].0.host().start();
            process.host().disk().truncate(&dir.join("meta.inf"), 20).unwrap();
            process.env().fs().remove_file(&dir.join("identity.idx")).unwrap();
            if loses_log {
                process.env().fs().remove_dir_all(Path::new("/data/jetstream/$SYS")).unwrap();
            }
            cluster.servers[at] = start(process).await;
            cluster.world.sleep(SETTLE).await;
            assert!(cluster.publish().await.is_some());
            assert_eq!(cluster.stream(at).state().messages, messages);
        });
    }
}
