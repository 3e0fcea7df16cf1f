//! The last backup of a stream, its restore, and the findings about backups and refusals.

use super::browser::Tab;
use super::scene::{LOGIN, add_stream, info, single};
use crate::backups::{backed_up, config, create, publish};
use nats_testkit::Server;
use nats_testkit::s3::{Mode, Store};
use serde_json::{Value, json};

#[test]
fn a_purged_and_a_deleted_stream_are_restored_and_a_failing_target_is_found() {
    let Some(mut tab) = Tab::start() else { return };
    let target = Store::start();
    let server = Server::start(&(config(&target, "") + LOGIN));
    let mut client = server.client("a");
    create(&mut client, "S", &json!({}));
    publish(&mut client, "S.a", "one");
    let before = backed_up(&mut client, "S");
    client.api_ok("STREAM.PURGE.S", &Value::Null);
    backed_up(&mut client, "S");
    tab.open(&server);
    tab.log_in("sys");
    tab.go("streams/A/S");
    tab.see("dt", "Last backup");
    tab.prepare("Restore", &[("at", "noon")]);
    tab.click("Restore");
    tab.see("dialog .notice", "is no time");
    tab.fill("at", &before);
    tab.confirm("Restore");
    tab.see(".toast", "S_RESTORED has the 1 message of");
    assert_eq!(info(&mut client, "STREAM.INFO.S_RESTORED")["state"]["messages"], 1);

    client.api_ok("STREAM.DELETE.S", &Value::Null);
    tab.go("streams");
    tab.see("th", "Backup");
    tab.act("Restore", &[("account", "A"), ("stream", "S"), ("at", &before)]);
    assert_eq!(publish(&mut client, "S.a", "two"), 2);

    target.set_mode(Mode::Denies);
    publish(&mut client, "S.a", "three");
    tab.go("");
    tab.finds("backups-fail", "AccessDenied");
}

#[test]
fn a_refusal_is_a_finding_with_its_cause() {
    let Some((mut tab, _server, mut client)) = single("") else { return };
    add_stream(&mut client, "S", json!({"max_msg_size": 10}));
    client.publish("s.a", "", "", "more than ten bytes");
    tab.finds("refused", "message size exceeds maximum allowed");
}
