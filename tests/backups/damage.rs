//! Damage and wrong keys are found, and named.

use super::{backed_up, command, config_for, create, messages_at, noise, publish, try_restore};
use nats_testkit::Server;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};

/// The objects of the stream `S` that end so, in the order of their runs.
fn objects(folder: &Path, end: &str) -> Vec<PathBuf> {
    let paths = |folder: &Path| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let series =
        paths(folder).find(|path| path.file_name().unwrap().to_str().unwrap().starts_with("A-S-"));
    let mut all =
        Vec::from_iter(paths(&series.unwrap()).filter(|path| path.extension().unwrap() == end));
    all.sort();
    all
}

#[test]
fn each_damaged_or_missing_object_is_named_and_earlier_states_stay() {
    for key in ["", "key: secret"] {
        let folder = tempfile::tempdir().unwrap();
        let server = Server::start(&config_for(folder.path().to_str().unwrap(), key));
        let mut client = server.client("a");
        create(&mut client, "S", &json!({}));
        let times = [1, 2].map(|seed| {
            publish(&mut client, "S.a", noise(seed, 100_000));
            backed_up(&mut client, "S")
        });
        let (code, said) = command(&server, "check -c server.conf");
        assert!(code == 0 && said.contains("is sound"), "{said}");
        assert!(
            command(&server, "list -c server.conf")
                .1
                .lines()
                .any(|it| it.split_whitespace().take(4).eq(["n1", "A", "S", "2"]))
        );

        let [segment, run] = ["msgs", "run"].map(|end| objects(folder.path(), end).pop().unwrap());
        for (object, is_removed) in [(&segment, false), (&segment, true), (&run, false)] {
            let (whole, name) =
                (fs::read(object).unwrap(), object.file_name().unwrap().to_str().unwrap());
            let mut flipped = whole.clone();
            flipped[whole.len() / 2] ^= 1;
            if is_removed { fs::remove_file(object) } else { fs::write(object, flipped) }.unwrap();
            let problem = format!("{name} is {}", if is_removed { "missing" } else { "damaged" });
            let (code, said) = command(&server, "check -c server.conf");
            assert!(code == 1 && said.contains(&problem), "{code}: {said}");
            let answer =
                try_restore(&server, &json!({"account": "A", "stream": "S", "as": "LAST"}));
            assert!(answer["error"].to_string().contains(&problem), "{answer}");
            assert_eq!(messages_at(&server, &times[0]).len(), 1);
            fs::write(object, whole).unwrap();
        }
    }
}

#[test]
fn a_wrong_key_is_no_damage_and_objects_show_no_message() {
    let folder = tempfile::tempdir().unwrap();
    let url = folder.path().to_str().unwrap();
    let server = Server::start(&config_for(url, "key: right"));
    let mut client = server.client("a");
    create(&mut client, "S", &json!({}));
    publish(&mut client, "S.a", "for our eyes");
    backed_up(&mut client, "S");
    let object = fs::read(&objects(folder.path(), "msgs")[0]).unwrap();
    assert!(memchr::memmem::find(&object, b"for our eyes").is_none());
    server.configure(&config_for(url, "key: wrong"));
    for args in ["check -c server.conf".to_owned(), format!("export {url} out")] {
        let (code, said) = command(&server, &args);
        assert!(code == 2 && said.contains("key") && !said.contains("damaged"), "{code}: {said}");
    }
    let of_encrypted_store =
        config_for(url, "").replace("store_dir", "key: of_the_store, store_dir");
    for config in [of_encrypted_store, config_for(url, "key: ''")] {
        server.configure(&config);
        let tested = server.command().arg("-t").output().unwrap();
        assert!(
            !tested.status.success() && String::from_utf8_lossy(&tested.stderr).contains("key")
        );
    }
}
