//! Extensions that fail are found, and dead letters are listed and sent again.

use super::browser::{Tab, with_text};
use super::scene::{LOGIN, add_consumer, add_stream, info, last, pull, single, store};
use nats_testkit::{Client, JETSTREAM, Server, oracle};
use serde_json::json;

const HOUR: u64 = 3_600_000_000_000;

/// The work queue JOBS, whose consumer `worker` makes letters of terminated messages.
fn add_jobs(client: &mut Client) {
    add_stream(client, "JOBS", json!({"retention": "workqueue"}));
    add_consumer(client, "JOBS", "worker", json!({"metadata": {"ext.dead_letter": "term"}}));
}

/// Stores a job and terminates it, without waiting for its letter.
fn give_up(client: &mut Client, payload: &str) {
    store(client, "jobs.print", "Own: kept\r\n", payload);
    let job = client.request("$JS.API.CONSUMER.MSG.NEXT.JOBS.worker", "", "");
    client.publish(&job.reply, "", "", "+TERM no paper");
}

#[test]
fn blocked_keys_and_letters_without_a_stream_are_found() {
    let Some((mut tab, _server, mut client)) = single("") else { return };
    let client = &mut client;
    add_stream(client, "S", json!({}));
    let metadata = json!({"ext.max_ack_pending_per_subject": "1"});
    let settings = json!({"metadata": metadata, "max_ack_pending": 5, "ack_wait": HOUR});
    add_consumer(client, "S", "clerks", settings);
    (0..9).for_each(|_| store(client, "s.ann", "", "x"));
    pull(client, "S.clerks", "");
    let (inbox, _) = client.inbox();
    client.publish("$JS.API.CONSUMER.MSG.NEXT.S.clerks", &inbox, "", "");
    add_jobs(client);
    ["lost", "kept"].iter().for_each(|payload| give_up(client, payload));
    tab.finds("deferred-limit", "clerks of S has 8 messages waiting for their keys");
    tab.finds("letters", "worker of JOBS cannot store 2 dead letters");
    client.api_ok("STREAM.MSG.DELETE.JOBS", &json!({"seq": 1}));
    tab.finds("letters-missed", "worker of JOBS has lost 1 message before");

    tab.go("consumers/$G/JOBS/worker?tab=dead-letters");
    tab.see("h1", "Letters not stored");
    tab.act("Store them", &[("max_bytes", "1 MiB")]);
    tab.see("td", "Terminated: no paper");
    tab.click("1");
    tab.see(".payload", "kept");
    tab.act("Delete message", &[("confirm", "1")]);
    tab.see(".blank", "No dead letters");
}

#[test]
fn letters_are_sent_again_singly_and_all() {
    let Some((mut tab, _server, mut client)) = single("") else { return };
    let client = &mut client;
    add_stream(client, "DEAD", json!({"subjects": ["$DLQ.>"]}));
    add_jobs(client);
    (1..=30).for_each(|n| give_up(client, &format!("job {n}")));
    tab.go("consumers/$G/JOBS/worker?tab=dead-letters");
    tab.see("header", "30 letters in DEAD");
    tab.click("Older");
    tab.lists(&[5, 4, 3, 2, 1]);
    tab.act("Send again", &[]);
    let (headers, payload) = last(client, "JOBS", "jobs.print");
    assert!(headers.contains("Own: kept") && !headers.contains("Dlq-"), "{headers}");
    assert_eq!(payload, "job 1");
    tab.lists(&[5, 4, 3, 2]);
    tab.act("Send all again", &[]);
    tab.see(".toast", "Sent 29 letters again");
    tab.see(".blank", "No dead letters");
    assert_eq!(info(client, "STREAM.INFO.JOBS")["state"]["messages"], 30);
}

#[test]
fn rate_limits_are_shown_and_found() {
    let limit = "publish_rate { msgs: 200, burst: 10 }";
    let Some((mut tab, server, mut client)) = single(limit) else { return };
    add_stream(&mut client, "S", json!({"metadata": {"ext.rate.msgs": "1"}}));
    let mut hasty = Client::connect(server.port, &json!({"name": "hasty"}));
    for (selector, text) in [
        (".warning[data-kind=stream-rate]", "above its rate limit of 1 message/s"),
        ("[data-kind=throttled]", "Client hasty on n1 is paused"),
    ] {
        tab.until_with(&with_text(selector, text), || {
            hasty.send("PUB s.a 0\r\n\r\n".repeat(100));
            hasty.flush();
        });
    }
    tab.until("document.querySelector('[data-kind=throttled] a').click() ?? true");
    tab.see("dd", "200 messages/s for its connection");
    tab.go("streams");
    tab.see("td", "1 message/s");
}

#[test]
fn keys_that_have_no_effect_are_found() {
    let (Some(oracle), Some(mut tab)) = (oracle::binary(), Tab::start()) else { return };
    // Only upstream's server stores a key unchecked.
    let mut server = Server::stopped("n1", JETSTREAM);
    let own = server.program.replace(oracle);
    server.run();
    let mut client = server.client("");
    add_stream(&mut client, "S", json!({"metadata": {"ext.rate.msgs": "many"}}));
    add_consumer(&mut client, "S", "c", json!({"metadata": {"ext.dead_letter": "term"}}));
    let of_upstream = info(&mut client, "CONSUMER.INFO.S.c");
    server.stop();
    server.program = own;
    server.configure(&format!("{JETSTREAM}{LOGIN}"));
    server.run();
    tab.open(&server);
    tab.finds("extension-error", "Stream S ignores its metadata \"ext.rate.msgs\"");
    assert!(!tab.text().contains("c of S"));

    // In a cluster upstream's server leads only for moments, so its answer is judged directly.
    let texts = tab.eval(&format!(
        "import('./findings/extensions.js').then(({{extensionFindings}}) => extensionFindings(\
         {{source: 'leader', info: {of_upstream}}}, 'c', []).map(({{text}}) => text))"
    ));
    let text = "c works without its extensions: its server does not run ext.dead_letter.";
    assert_eq!(texts, json!([text]));
}
