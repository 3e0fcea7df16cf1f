//! Where the store is without `store_dir`.

use nats_testkit::{Server, server_binary};
use std::fs;
use std::os::unix::fs::PermissionsExt;

/// Starts the server with these variables, in which `@` is its folder. Returns its store within that folder.
fn store_with(server: &mut Server, vars: &str) -> String {
    let own = server.path("").display().to_string();
    let vars =
        format!("-u STATE_DIRECTORY -u XDG_STATE_HOME TMPDIR=@tmp {vars}").replace('@', &own);
    let start = format!("#!/bin/sh\nexec env {vars} {} \"$@\"\n", server_binary().display());
    fs::write(server.path("start"), start).unwrap();
    fs::set_permissions(server.path("start"), fs::Permissions::from_mode(0o700)).unwrap();
    server.program = Some(server.path("start"));
    server.run();
    let store = server.get("/jsz")["config"]["store_dir"].as_str().unwrap().to_owned();
    assert!(server.log().contains(&store));
    assert_eq!(server.log().contains("Temporary storage"), store.ends_with("tmp/nats/jetstream"));
    server.stop();
    store.replace(&own, "")
}

fn server_with(folders: &[&str]) -> Server {
    let server = Server::stopped("n1", "jetstream: true");
    folders.iter().for_each(|folder| fs::create_dir_all(server.path(folder)).unwrap());
    server
}

#[test]
fn it_is_in_the_folder_for_lasting_state() {
    for (vars, store) in [
        ("HOME=@home", "home/.local/state/nats/jetstream"),
        ("HOME=@home XDG_STATE_HOME=@state", "state/nats/jetstream"),
        ("HOME=@home XDG_STATE_HOME=relative", "home/.local/state/nats/jetstream"),
        ("HOME=@home XDG_STATE_HOME=@state STATE_DIRECTORY=@unit:@other", "unit/jetstream"),
    ] {
        assert_eq!(store_with(&mut server_with(&["home", "tmp"]), vars), store);
    }
}

#[test]
fn it_is_in_the_temporary_folder_if_there_is_no_other() {
    for vars in ["HOME=", "HOME=/", "HOME=@missing"] {
        assert_eq!(store_with(&mut server_with(&["tmp"]), vars), "tmp/nats/jetstream");
    }
}

#[test]
fn a_store_stays_where_it_is() {
    let mut server = server_with(&["home", "tmp/nats"]);
    assert_eq!(store_with(&mut server, "HOME=@home"), "tmp/nats/jetstream");

    let mut server = server_with(&["home", "tmp"]);
    let lasting = store_with(&mut server, "HOME=@home");
    fs::create_dir_all(server.path("tmp/nats/jetstream")).unwrap();
    assert_eq!(store_with(&mut server, "HOME=@home"), lasting);
    assert!(server.log().contains("tmp/nats/jetstream is not used"));
}
