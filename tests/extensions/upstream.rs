//! Clusters that have upstream's servers in them, or go back to those.

use super::order::leave_deferred;
use super::scene::{Delivery, MS, Scene, header};
use super::{config, metric};
use nats_testkit::{Server, cluster, cluster_of, eventually, oracle};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

/// The indexes of our server and of one of upstream's in [`mixed`].
const OURS: usize = 0;
const THEIRS: usize = 1;

fn mixed(upstream: &Path) -> Vec<Server> {
    let servers = cluster_of(3, &config(), |server, at, _| {
        server.program = (at != OURS).then(|| upstream.to_owned());
    });
    let (mut client, probe) = (servers[OURS].client("a"), json!({"name": "P", "num_replicas": 3}));
    eventually("the meta leader places streams on all servers", || {
        client.api("STREAM.CREATE.P", &probe)["error"].is_null().then_some(())
    });
    client.api_ok("STREAM.DELETE.P", &json!({}));
    servers
}

impl Scene {
    /// The `ext` of the `STREAM` or the `CONSUMER` in `/jsz`.
    fn monitored_ext(&self, kind: &str, server: &Server) -> Value {
        let monitored = if kind == "STREAM" { Self::monitored_stream } else { Self::monitored };
        monitored(self, server)["ext"].take()
    }

    /// What `/metrics` says: whether all is active, and whether the leader or a bad key prevent it.
    fn gauges(&self, kind: &str, server: &Server) -> [Option<f64>; 3] {
        let off =
            |reason: &str| self.series(kind, "extensions_off", &format!(",reason={reason:?}"));
        [self.series(kind, "extensions_active", ""), off("leader"), off("bad_key")]
            .map(|series| metric(server, &series))
    }

    /// Updates the `STREAM` or the `CONSUMER`. A change of the leader may swallow the answer.
    fn set_metadata(&mut self, kind: &str, metadata: &Value) {
        let name = self.name.clone();
        let (api, body) = if kind == "STREAM" {
            let mut config = self.api("STREAM.INFO", &Value::Null)["config"].take();
            config["metadata"] = metadata.clone();
            (format!("STREAM.UPDATE.{name}"), config)
        } else {
            let mut config = self.info()["config"].take();
            config["metadata"] = metadata.clone();
            (format!("CONSUMER.CREATE.{name}.C"), json!({"stream_name": name, "config": config}))
        };
        self.client.publish(&format!("$JS.API.{api}"), "_INBOX.unheard", "", body.to_string());
    }
}

#[test]
fn servers_list_their_extensions() {
    let server = Server::start(&config());
    let statsz = server.client("sys").request("$SYS.REQ.SERVER.PING.STATSZ", "", "").json();
    let listed = &statsz["server"]["metadata"]["_nats.extensions"];
    assert_eq!(listed, "rate,reads,dead_letter,max_ack_pending_per_subject");
}

#[test]
fn extensions_are_shown_as_off_until_a_leader_of_upstream_has_stepped_down() {
    let Some(upstream) = oracle::binary() else { return };
    let servers = mixed(&upstream);
    let ours = &servers[OURS];
    for (kind, key, value, name) in [
        ("STREAM", "ext.rate.msgs", "1000", "rate"),
        ("CONSUMER", "ext.dead_letter", "term", "dead_letter"),
        ("CONSUMER", "ext.max_ack_pending_per_subject", "1", "max_ack_pending_per_subject"),
    ] {
        let mut s = Scene::new(ours, "file", 3);
        s.stream(&json!({}));
        s.consumer(&json!({}));
        s.set_metadata(kind, &json!({key: value}));
        // Upstream's server leads for up to a second each time, and the test may miss that.
        let off = format!("the leader n2 does not run {name}");
        eventually("/jsz says why", || {
            s.move_leader(kind, THEIRS);
            let ext = s.monitored_ext(kind, ours);
            (ext["off"] == off && ext["active"] == json!([])).then_some(())
        });
        eventually("/metrics says why", || {
            s.move_leader(kind, THEIRS);
            (s.gauges(kind, ours) == [Some(0.0), Some(1.0), None]).then_some(())
        });
        eventually("our server leads and runs the extension", || {
            let leads = metric(ours, &s.series(kind, "leader", "")) == Some(1.0);
            let ext = s.monitored_ext(kind, ours);
            let is_on = ext["off"].is_null() && ext["active"] == json!([name]);
            (leads && is_on && s.gauges(kind, ours) == [Some(1.0), None, None]).then_some(())
        });
    }
}

#[test]
fn bad_values_that_a_meta_leader_of_upstream_stores_are_reported() {
    let Some(upstream) = oracle::binary() else { return };
    let servers = mixed(&upstream);
    let (ours, mut system) = (&servers[OURS], servers[OURS].client("sys"));
    eventually("upstream's server is the meta leader", || {
        let request = json!({"placement": {"preferred": "n2"}}).to_string();
        let names_it = |server: &Server| server.get("/jsz")["meta_cluster"]["leader"] == "n2";
        let leads = servers.iter().all(names_it);
        if !leads {
            system.publish("$JS.API.META.LEADER.STEPDOWN", "_INBOX.unheard", "", request);
        }
        leads.then_some(())
    });
    let mut s = Scene::new(ours, "file", 3);
    let (inbox, answers) = s.client.inbox();
    eventually("it serves the API", || {
        s.client.publish("$JS.API.STREAM.NAMES", &inbox, "", "");
        let answer = s.client.drain(answers).pop().filter(|answer| !answer.body.is_empty())?;
        answer.json()["error"].is_null().then_some(())
    });
    s.stream(&json!({"metadata": {"ext.rate.msgs": "0"}}));
    s.consumer(&json!({"metadata": {"ext.dead_letter": "never"}}));
    let name = s.name.clone();
    for (kind, asset, error) in [
        ("STREAM", name.clone(), r#"metadata "ext.rate.msgs": must be a number above 0"#),
        ("CONSUMER", format!("{name}.C"), r#"metadata "ext.dead_letter": the value must be"#),
    ] {
        s.move_leader(kind, OURS);
        let info = s.client.api_ok(&format!("{kind}.INFO.{asset}"), &Value::Null);
        for ext in [&info["ext"], &s.monitored_ext(kind, ours)] {
            assert_eq!(ext["active"], json!([]), "{info}");
            assert!(ext["errors"][0].as_str().unwrap().starts_with(error), "{ext}");
        }
        assert_eq!(s.gauges(kind, ours), [Some(0.0), None, Some(1.0)]);
        let line = format!("'A > {}' ignores its {error}", asset.replace('.', " > "));
        eventually("the log names the key", || ours.log().contains(&line).then_some(()));
    }
}

#[test]
fn a_message_that_a_leader_of_upstream_gave_up_gets_its_letter_from_ours() {
    let Some(upstream) = oracle::binary() else { return };
    let servers = mixed(&upstream);
    let mut s = Scene::new(&servers[OURS], "file", 3);
    let advisories = s.advisories("MAX_DELIVERIES");
    s.stream(&json!({"retention": "workqueue"}));
    s.target(&json!({}));
    s.consumer(&json!({"max_deliver": 2, "ack_wait": 100 * MS}));
    s.publish("a");
    s.move_leader("CONSUMER", THEIRS);
    let (inbox, _) = s.client.inbox();
    eventually("upstream's server has given the message up", || {
        s.pull_to(&inbox);
        s.client.drain(advisories).pop()
    });
    s.set_metadata("CONSUMER", &json!({"ext.dead_letter": "max_deliver"}));
    s.follow(&servers, OURS);
    s.await_messages(0, 1);
    assert_eq!(header(&s.letter(1), "Dlq-Deliveries"), Some("2"));
}

#[test]
fn a_hold_ends_when_a_server_of_upstream_has_taken_over() {
    let Some(upstream) = oracle::binary() else { return };
    let servers = mixed(&upstream);
    let mut s = Scene::new(&servers[OURS], "file", 3);
    s.stream(&json!({}));
    // A hold that nobody ends is counted. A slow election has that effect too, so one good move suffices.
    let timeouts = || metric(&servers[OURS], "nats_raft_hold_timeouts_total");
    // Upstream's leader holds nothing, and a hold that has run out refuses its messages.
    let is_stored = |s: &mut Scene| !s.client.request(&format!("{}.a", s.name), "", "").is_status();
    eventually("a hold ends before its limit", || {
        s.move_leader("STREAM", OURS);
        is_stored(&mut s).then_some(())?;
        let before = timeouts();
        s.move_leader("STREAM", THEIRS);
        (is_stored(&mut s) && timeouts() == before).then_some(())
    });
}

#[test]
fn a_cluster_that_used_all_three_goes_back_with_nothing_lost() {
    let Some(upstream) = oracle::binary() else { return };
    let mut servers = cluster(3, &config());
    let mut s = Scene::new(&servers[0], "file", 3);
    let first = leave_deferred(&mut s);
    let metadata = json!({"ext.max_ack_pending_per_subject": "1", "ext.dead_letter": "term"});
    s.consumer(&json!({"metadata": metadata, "ack_wait": 2000 * MS}));
    s.tell(&first, "+TERM");
    s.await_info("/ext/dead_letter/pending", 1);
    s.set_metadata("STREAM", &json!({"ext.rate.msgs": "1000"}));
    for server in &servers {
        eventually("the server has all", || {
            let stream = s.monitored_stream(server);
            let has_all = stream["consumer_detail"][0]["delivered"]["stream_seq"] == 5;
            (has_all && stream["ext"]["active"] == json!(["rate"])).then_some(())
        });
    }
    servers.iter_mut().for_each(Server::stop);
    for server in &mut servers {
        server.program = Some(upstream.clone());
        server.run();
    }
    s.client = servers[0].client("a");
    let ((inbox, sid), mut seen) = (s.client.inbox(), BTreeSet::new());
    eventually("upstream's servers have delivered every message", || {
        s.pull_to(&inbox);
        let messages = s.client.drain(sid).into_iter().filter(|it| !it.reply.is_empty());
        seen.extend(messages.map(|message| Delivery::of(message).seq));
        seen.iter().copied().eq(1..=5).then_some(())
    });
}
