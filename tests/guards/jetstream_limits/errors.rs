//! An error is short, however much of the request it could quote.

use super::start;
use serde_json::json;

#[test]
fn an_error_that_quotes_a_long_value_fits_into_a_message() {
    let (_server, mut a) = start("max_streams: 2");
    a.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    // JSON has six bytes for each of these in a response.
    let long = "<".repeat(300_000);
    let consumer = |field: &str| json!({"stream_name": "S", "config": {"name": "c", field: long}});
    for (path, body) in [
        ("STREAM.CREATE.T", json!({"name": "T", "retention": long})),
        ("CONSUMER.CREATE.S.c", consumer("sample_freq")),
        ("CONSUMER.CREATE.S.c", consumer("opt_start_time")),
    ] {
        let answer = a.request(&format!("$JS.API.{path}"), "", body.to_string());
        assert!(answer.body.len() < 128 << 10, "{path}: {} bytes", answer.body.len());
        assert_eq!(answer.json()["error"]["code"], 400);
    }
}
