//! A leaf cluster with a leaf node of its own, whose servers connect to different clusters.

use nats_testkit::{Server, eventually, free_port};

fn start(name: &str, config: &str) -> Server {
    let mut server = Server::stopped(name, config);
    server.run();
    server
}

#[test]
fn a_queue_group_behind_it_misses_nothing() {
    let [to_a, to_b, to_second, gateway, route] = [(); 5].map(|()| free_port());
    let hub = |name: &str, own: &str, leaf_port: u16| {
        start(
            name,
            &format!(
                "gateway {{ name: {name}, {own} }}\nleafnodes {{ listen: 127.0.0.1:{leaf_port} }}
             accounts {{ SYS {{}} }}\nsystem_account: SYS"
            ),
        )
    };
    let _a = hub("A", &format!("listen: 127.0.0.1:{gateway}"), to_a);
    let to_gateway = format!("gateways: [{{name: A, url: 'nats://127.0.0.1:{gateway}'}}]");
    let _b = hub("B", &format!("listen: '127.0.0.1:-1', {to_gateway}"), to_b);
    let remote = |port: u16| format!("remotes: [{{url: 'nats://127.0.0.1:{port}'}}]");
    let first = start(
        "first",
        &format!(
            "cluster {{ name: L, listen: 127.0.0.1:{route} }}\nleafnodes {{ {} }}",
            remote(to_a)
        ),
    );
    let _second = start(
        "second",
        &format!(
            "cluster {{ name: L, listen: '127.0.0.1:-1', routes: ['nats://127.0.0.1:{route}'] }}
         leafnodes {{ listen: 127.0.0.1:{to_second}, {} }}",
            remote(to_b)
        ),
    );
    let behind = start("behind", &format!("leafnodes {{ {} }}", remote(to_second)));
    let (mut member, mut publisher) = (behind.client(""), first.client(""));
    member.send("SUB jobs workers 77\r\n");
    member.flush();
    eventually("the group is known both ways", || {
        let knows = |server: &Server, page: &str| server.page(page).contains("jobs");
        (knows(&first, "/leafz?subs=1") && knows(&first, "/routez?subs=1")).then_some(())
    });
    for _ in 0..100 {
        publisher.publish("jobs", "", "", "");
        publisher.flush();
        member.next(77);
    }
}
