use std::time::{Duration, Instant};

use serde_json::json;

use crate::Cx;
use crate::kit::in_time;

crate::cases! {
    "server/ping_test.go",
    wire pings_come_at_the_interval => ["TestPing"],
}

async fn pings_come_at_the_interval(cx: Cx) {
    const INTERVAL: Duration = Duration::from_millis(250);
    let server = cx.server(r#"ping_interval: "250ms""#).await;
    // Lower bounds count from the start, since a PING that is read late shortens the next gap.
    let begin = Instant::now();
    let mut c = server.raw().await.manual_pongs();
    c.connect(json!({"verbose": false})).await;
    c.expect("PING\r\n").await;
    for gaps in 1..=3 {
        c.send("PONG\r\n").await;
        let last = Instant::now();
        c.expect("PING\r\n").await;
        assert!(begin.elapsed() >= INTERVAL * gaps, "{gaps} gaps in {:?}", begin.elapsed());
        in_time!(last.elapsed() < INTERVAL * 4, "a PING after {:?}", last.elapsed());
    }
}
