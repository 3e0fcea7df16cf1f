//! An ack counts only for the delivery that it names.

use nats_testkit::{Client, JETSTREAM, Server, eventually, free_port};
use serde_json::{Value, json};

/// Gives the client's account the work queue `Q` with one job, and has its consumer `C` deliver that.
fn take_job(client: &mut Client) -> String {
    let config = json!({"name": "Q", "subjects": ["job"], "retention": "workqueue"});
    client.api_ok("STREAM.CREATE.Q", &config);
    let config = json!({"durable_name": "C", "ack_policy": "explicit"});
    client.api_ok("CONSUMER.CREATE.Q.C", &json!({"stream_name": "Q", "config": config}));
    client.request("job", "", "");
    client.request("$JS.API.CONSUMER.MSG.NEXT.Q.C", "", "1").reply
}

fn unacknowledged(client: &mut Client) -> Value {
    client.api_ok("CONSUMER.INFO.Q.C", &Value::Null)["num_ack_pending"].take()
}

#[test]
fn an_ack_for_another_accounts_job_spares_the_own_one() {
    let mut server = Server::start(&format!(
        "{JETSTREAM}accounts {{
            A {{ jetstream: on, users: [{{user: a, password: a}}] }}
            B {{ jetstream: on, users: [{{user: b, password: b}}] }}
        }}"
    ));
    let [foreign, own] = ["a", "b"].map(|user| take_job(&mut server.client(user)));
    // After a restart, only the stream knows the time of a pending message.
    for _ in 0..2 {
        let mut client = server.client("b");
        assert!(client.request(&foreign, "", "+ACK").headers.starts_with("NATS/1.0 503"));
        assert_eq!(unacknowledged(&mut client), 1);
        server.stop();
        server.run();
    }
    let mut client = server.client("b");
    client.request(&own, "", "+ACK");
    assert_eq!(unacknowledged(&mut client), 0);
}

#[test]
fn an_importer_acks_only_what_it_got() {
    let server = Server::start(&format!(
        "{JETSTREAM}accounts {{
            A {{ jetstream: on, users: [{{user: a, password: a}}], exports: [{{service: '$JS.ACK.Q.>'}}] }}
            B {{ users: [{{user: b, password: b}}], imports: [{{service: {{account: A, subject: '$JS.ACK.Q.>'}}}}] }}
        }}"
    ));
    let (mut owner, mut importer) = (server.client("a"), server.client("b"));
    let ack = take_job(&mut owner);
    assert!(importer.request("$JS.ACK.Q.C.1.1.1.0.0", "", "+ACK").is_status());
    assert_eq!(unacknowledged(&mut owner), 1);
    importer.request(&ack, "", "+ACK");
    assert_eq!(unacknowledged(&mut owner), 0);
}

#[test]
fn a_leaf_node_acks_only_what_it_got() {
    let port = free_port();
    let server = Server::start(&format!("{JETSTREAM}leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let mut owner = Client::connect(server.port, &json!({}));
    let (ack, done) = (take_job(&mut owner), owner.subscribe("done"));
    owner.flush();
    let mut leaf = Client::open(port);
    leaf.send("CONNECT {\"name\":\"L\"}\r\n");
    for time in [0_u64, 1, 1_700_000_000_000_000_000] {
        leaf.send(format!("LMSG $JS.ACK.Q.C.1.1.1.{time}.0 0\r\n\r\n"));
    }
    leaf.send("LMSG done 0\r\n\r\n");
    owner.next(done);
    assert_eq!(unacknowledged(&mut owner), 1);
    leaf.send(format!("LMSG {ack} 0\r\n\r\n"));
    eventually("the ack counts", || (unacknowledged(&mut owner) == 0).then_some(()));
}
