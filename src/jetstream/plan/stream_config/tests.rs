use super::*;
use crate::base::json;
use crate::jetstream::reservations::Capacity;
use crate::model::StorageType;

/// Parses a configuration from JSON.
fn config(text: &str) -> StreamConfig {
    json::from_slice(text.as_bytes()).expect(text)
}

/// Runs `then` with an unlimited account that has these streams.
fn with<T>(streams: &[&str], then: impl FnOnce(&Setting<'_>) -> T) -> T {
    let (server, account) = (JetStreamLimits::default(), AccountJetStream::default());
    let setting = Setting {
        server: &server,
        account: &account,
        streams: &Catalog::default(),
        capacities: Capacities::UNLIMITED,
        pedantic: false,
        clustered: false,
    };
    let streams: Catalog =
        streams.iter().map(|text| Arc::new(check(config(text), &setting).expect(text))).collect();
    then(&Setting { streams: &streams, ..setting })
}

#[test]
fn what_was_checked_stays_as_it_is() {
    for text in [
        r#"{"name":"a"}"#,
        r#"{"name":"a","max_age":1000000000,"max_msgs":-7,"storage":"memory"}"#,
        r#"{"name":"a","subject_delete_marker_ttl":1000000000,"deny_purge":true}"#,
        r#"{"name":"a","mirror":{"name":"b"},"placement":{}}"#,
        r#"{"name":"a","subjects":["x.*"],"republish":{"src":"","dest":"y.>"}}"#,
    ] {
        let once = with(&[], |setting| check(config(text), setting)).expect(text);
        let twice = with(&[], |setting| check(once.clone(), setting));
        assert_eq!(twice, Ok(once));
    }
}

#[test]
fn a_stream_that_is_there_is_the_same_or_another() {
    let there = [r#"{"name":"a","max_msgs":5}"#, r#"{"name":"b"}"#];
    with(&there, |setting| {
        assert_eq!(check_new(config(there[0]), setting), Ok(Creation::Same));
        let other = config(r#"{"name":"a","max_msgs":6}"#);
        assert_eq!(check_new(other, setting), Err(errors::STREAM_NAME_EXIST));
        let overlapping = config(r#"{"name":"c","subjects":["*"]}"#);
        assert_eq!(check_new(overlapping, setting), Err(errors::STREAM_SUBJECT_OVERLAP));
        let new = check_new(config(r#"{"name":"c"}"#), setting);
        assert!(matches!(new, Ok(Creation::New(config)) if config.subjects == ["c"]));
    });
}

#[test]
fn streams_may_meet_again_but_not_in_a_circle() {
    let source = |name: &str, of: &[&str]| {
        let of: Vec<_> = of.iter().map(|of| format!("{{\"name\":\"{of}\"}}")).collect();
        format!("{{\"name\":\"{name}\",\"sources\":[{}]}}", of.join(","))
    };
    let (b, c) = (source("b", &["d"]), source("c", &["d"]));
    with(&[&b, &c, r#"{"name":"d"}"#], |setting| {
        assert!(check(config(&source("a", &["b", "c"])), setting).is_ok());
        let circle = check(config(&source("d", &["b"])), setting);
        assert_eq!(circle, Err(invalid("detected cycle")));
    });
}

#[test]
fn room_is_what_others_leave() {
    let there =
        [r#"{"name":"a","max_bytes":600}"#, r#"{"name":"b","max_bytes":300,"storage":"memory"}"#];
    with(&there, |setting| {
        let account = AccountJetStream { max_store: 1000, max_memory: 0, ..Default::default() };
        let capacities =
            Capacities { file: Capacity { total: 5000, reserved: 4500 }, ..setting.capacities };
        let setting = Setting { account: &account, capacities, ..*setting };
        let asked = |max_bytes, storage| StreamConfig {
            name: "c".to_owned(),
            max_bytes,
            storage,
            ..StreamConfig::default()
        };
        let new = |max_bytes, storage| {
            limits::check_capacity(&asked(max_bytes, storage), None, &setting).is_ok()
        };
        assert!(new(400, StorageType::File) && !new(401, StorageType::File));
        assert!(new(-1, StorageType::File) && !new(-1, StorageType::Memory));
        assert!(!new(i64::MAX, StorageType::File));
        // On an update, only the increase counts against the server's limit.
        let account = AccountJetStream::default();
        let setting = Setting { account: &account, ..setting };
        let old = asked(4000, StorageType::File);
        let update = |max_bytes| {
            limits::check_capacity(&asked(max_bytes, StorageType::File), Some(&old), &setting)
                .is_ok()
        };
        assert!(update(4500) && !update(4501) && update(0));
    });
}
