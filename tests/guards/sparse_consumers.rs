//! A consumer of a few messages among many misses none, whatever changes while it reads.

use nats_testkit::{Client, JETSTREAM, Server};
use serde_json::json;

fn expect(client: &mut Client, numbers: impl Iterator<Item = u32>) {
    for number in numbers {
        assert_eq!(client.request("$JS.API.CONSUMER.MSG.NEXT.S.c", "", "1").json(), number);
    }
}

#[test]
fn messages_and_filters_change() {
    let server = Server::start(JETSTREAM);
    let mut client = server.client("");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": ["s.>"]}));
    let subject = |n: u32| format!("s.{}.{}", n % 100, n % 3000);
    (1..5000).for_each(|n| client.publish(&subject(n), "", "", n.to_string()));
    client.request(&subject(5000), "", "5000");
    let filter = |client: &mut Client, filter: &str| {
        let config = json!({"durable_name": "c", "ack_policy": "none", "filter_subject": filter});
        client.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": config}));
    };
    filter(&mut client, "*.7.*");
    expect(&mut client, [7, 107].into_iter());
    client.api_ok("STREAM.MSG.DELETE.S", &json!({"seq": 207, "no_erase": true}));
    expect(&mut client, [307, 407].into_iter());
    filter(&mut client, "*.8.*");
    expect(&mut client, [408, 508].into_iter());
    client.request(&subject(5008), "", "5008");
    expect(&mut client, (608..=5008).step_by(100));
}
