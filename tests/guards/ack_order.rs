//! A publisher gets its answers in the order of its messages, whether or not they wait for a sync.

use nats_testkit::{Client, JETSTREAM, Server};
use serde_json::json;

#[test]
fn refusals_are_not_overtaken_by_later_acknowledgements() {
    const REFUSED: usize = 256;
    const ALL: usize = 3000;
    let server = Server::start(JETSTREAM);
    let mut client = Client::connect(server.port, &json!({}));
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "max_msg_size": 1}));
    let sid = client.subscribe("a.*");
    let publish = |n| match n < REFUSED {
        true => format!("PUB S a.{n} 2\r\nxx\r\n"),
        false => format!("PUB S a.{n} 0\r\n\r\n"),
    };
    for _ in 0..20 {
        client.send((0..ALL).map(publish).collect::<String>());
        for n in 0..ALL {
            let answer = client.next(sid);
            assert_eq!(answer.subject, format!("a.{n}"));
            assert_eq!(answer.json()["error"].is_object(), n < REFUSED);
        }
    }
}
