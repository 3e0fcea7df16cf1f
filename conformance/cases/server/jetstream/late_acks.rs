//! Acknowledgements under `ack_policy: all` after a message has reached `max_deliver`.

use super::reading::{acknowledge, consumer, fetch, holds, publish};
use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::kit::Msg;
use serde_json::json;

crate::cases! {
    "server/jetstream_test.go",
    wire its_own_ack_removes_the_message => [],
    wire the_ack_of_a_later_message_keeps_it => [],
}

/// Rejects both deliveries of an interest stream's first message; returns the last one.
async fn exhausted(js: &mut Js) -> Msg {
    js.create("S", json!({"retention": "interest"})).await;
    let config = json!({"ack_policy": "all", "max_deliver": 2});
    consumer(js, "S", "C", config).await;
    publish(js, "S", 1).await;
    reject(js).await;
    reject(js).await
}

/// Fetches a message and answers it with `-NAK`.
async fn reject(js: &mut Js) -> Msg {
    let message = fetch(js, "S", "C", 1).await.remove(0);
    js.publish(message.reply.as_deref().unwrap(), "", "-NAK").await;
    message
}

async fn its_own_ack_removes_the_message(cx: Cx) {
    crate::exercises!("gap_areas", "3.3");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let last = exhausted(&mut js).await;
    acknowledge(&mut js, &last).await;
    holds(&mut js, "S", [0, 2, 1]).await;
}

async fn the_ack_of_a_later_message_keeps_it(cx: Cx) {
    crate::exercises!("gap_areas", "3.3");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    exhausted(&mut js).await;
    publish(&mut js, "S", 1).await;
    let later = fetch(&mut js, "S", "C", 1).await.remove(0);
    acknowledge(&mut js, &later).await;
    holds(&mut js, "S", [1, 1, 2]).await;
    server.stop().await;
    let server = cx.server(ON).await;
    assert_eq!(Js::new(&server).await.extent("S").await, [1, 1, 2]);
}
