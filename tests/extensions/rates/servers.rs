//! The limits of users and accounts where servers are connected.

use super::{TRICKLE, accounts, overdraw, paused, reload};
use nats_testkit::{Server, cluster_of, eventually, free_port};

/// Subscribes to `waits` on one server, and waits until messages from the other arrive there.
fn listen(to: &Server, from: &Server) -> (nats_testkit::Client, u32) {
    let (mut reader, mut writer) = (to.client("a2"), from.client("a2"));
    let (sid, probe) = (reader.subscribe("waits"), reader.subscribe("probe"));
    eventually("the interest is known", || {
        writer.publish("probe", "", "", "");
        reader.drain(probe).pop()
    });
    (reader, sid)
}

/// Only `limited` has a limit, and must not apply it to what `other` sends.
fn assert_not_charged(limited: &Server, other: &Server) {
    let (mut reader, sid) = listen(limited, other);
    reader.publish("passes", "", "", super::large());
    reader.flush();
    let mut writer = other.client("a");
    overdraw(&mut writer);
    reader.next(sid);
    reader.publish("waits", "", "", "x");
    paused(limited, 1);
}

#[test]
fn routes_are_not_charged() {
    let servers = cluster_of(2, &accounts("", TRICKLE), |server, at, config| {
        if at == 1 {
            server.configure(&config.replace(TRICKLE, ""));
        }
    });
    assert_not_charged(&servers[0], &servers[1]);
}

#[test]
fn gateways_are_not_charged() {
    let [here, there] = [(); 2].map(|()| free_port());
    let start = |name: &str, port: u16, rate| {
        let gateway = format!(
            "gateway {{ name: {name}, listen: 127.0.0.1:{port}, gateways: [
                {{ name: here, url: 'nats://127.0.0.1:{here}' }}
                {{ name: there, url: 'nats://127.0.0.1:{there}' }}
            ] }}"
        );
        let mut server = Server::stopped(name, &(accounts("", rate) + &gateway));
        server.run();
        server
    };
    assert_not_charged(&start("here", here, TRICKLE), &start("there", there, ""));
}

/// A leaf node that logs in at `port` as the user `a`.
fn leaf_node(port: u16, more: &str) -> Server {
    let remote = format!("{{ url: 'nats://a:a@127.0.0.1:{port}', account: A }}");
    let mut leaf = Server::stopped("leaf", &format!("{more}\nleafnodes {{ remotes: [{remote}] }}"));
    leaf.run();
    leaf
}

#[test]
fn a_hub_is_not_charged() {
    let port = free_port();
    let hub =
        Server::start(&format!("{}leafnodes {{ listen: 127.0.0.1:{port} }}", accounts("", "")));
    assert_not_charged(&leaf_node(port, &accounts("", TRICKLE)), &hub);
}

#[test]
fn a_leaf_node_is_charged_to_its_user_and_account() {
    let own_user =
        format!("authorization {{ users: [{{user: a, password: a, account: A, {TRICKLE}}}] }}");
    for (of_user, of_account, users) in [(TRICKLE, "", ""), ("", TRICKLE, ""), ("", "", &*own_user)]
    {
        let port = free_port();
        let listener = format!("leafnodes {{ listen: 127.0.0.1:{port}, {users} }}");
        let config = accounts(of_user, of_account) + &listener;
        let hub = Server::start(&config);
        let leaf = leaf_node(port, &accounts("", ""));
        let mut early = hub.client("a2");
        early.subscribe("passes");
        early.flush();
        let (mut reader, sid) = listen(&hub, &leaf);
        let mut writer = leaf.client("a");
        overdraw(&mut writer);
        let is_paused = || {
            let all = hub.get("/connz?acc=A")["connections"].take();
            let leaf = all.as_array()?.iter().find(|one| one["kind"] == "Leafnode")?.clone();
            (leaf["publish_rate"]["paused"].as_str()? != "0s").then_some(())
        };
        eventually("the leaf node is paused", is_paused);
        assert!(reader.drain(sid).is_empty());
        reload(&hub, &config.replace(TRICKLE, ""));
        reader.next(sid);
    }
}

#[test]
fn neither_side_takes_a_paused_leaf_node_for_stale() {
    let (port, pings) = (free_port(), "ping_interval: 1s\nping_max: 1\n");
    let listener = format!("{pings}leafnodes {{ listen: 127.0.0.1:{port} }}");
    let hub = Server::start(&(accounts(TRICKLE, "") + &listener));
    let leaf = leaf_node(port, &(accounts("", "") + pings));
    let (mut reader, _) = listen(&hub, &leaf);
    let mut writer = leaf.client("a");
    writer.publish("waits", "", "", super::large());
    writer.publish("waits", "", "", "x");
    let before = hub.get("/leafz")["leafs"][0]["id"].take();
    eventually("the leaf node was paused for three intervals", || {
        reader.flush();
        let all = hub.get("/connz?acc=A")["connections"].take();
        let leaf = all.as_array()?.iter().find(|one| one["cid"] == before).expect("it stays");
        let seconds = leaf["publish_rate"]["paused"].as_str()?.strip_suffix('s')?;
        (seconds.parse::<f64>().ok()? > 3.0).then_some(())
    });
    assert_eq!(leaf.get("/leafz")["leafnodes"], 1);
    assert!(!leaf.log().contains("Stale"), "{}", leaf.log());
}
