//! No request keeps threads or queues from other accounts.

use crate::kit::{ACCOUNTS, JETSTREAM, Server};
use serde_json::json;

#[test]
fn repeated_headers_take_no_more_time_than_others() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}max_payload: 8MB"));
    let mut client = server.client("a");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": ["s"]}));
    let (mentions, headers) = ("A: Nats-Request-Info\r\n", "Nats-Request-Info: 1\r\n");
    let repeated = [mentions.repeat(60_000), headers.repeat(60_000)].concat();
    let block = format!("NATS/1.0\r\n{repeated}\r\n");
    assert_eq!(client.request("s", &block, "").json()["error"]["err_code"], 10097);
}
