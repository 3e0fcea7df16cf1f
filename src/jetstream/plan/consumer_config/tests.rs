use super::*;
use crate::base::json;

fn config(text: &str) -> ConsumerConfig {
    json::from_slice(text.as_bytes()).expect(text)
}

fn with<T>(stream: &str, then: impl FnOnce(&Setting<'_>) -> T) -> T {
    let (server, account) = (JetStreamLimits::default(), AccountJetStream::default());
    let stream = json::from_slice(stream.as_bytes()).expect(stream);
    then(&Setting { stream: &stream, server: &server, account: &account, pedantic: false })
}

#[test]
fn what_was_checked_stays_as_it_is() {
    for text in [
        r#"{"ack_policy":"explicit","max_deliver":-5,"backoff":[5,6]}"#,
        r#"{"deliver_subject":"d","flow_control":true,"idle_heartbeat":1000000000}"#,
        r#"{"ack_policy":"flow_control","deliver_subject":"d"}"#,
        r#"{"priority_policy":"pinned_client","priority_groups":["A"]}"#,
    ] {
        with(r#"{"name":"s","num_replicas":1}"#, |setting| {
            let once = check(config(text), setting).expect(text);
            assert_eq!(check(once.clone(), setting), Ok(once));
        });
    }
}

#[test]
fn a_work_queue_is_divided() {
    let filtered = |filter: &str| {
        config(&format!("{{\"ack_policy\":\"explicit\",\"filter_subject\":\"{filter}\"}}"))
    };
    with(r#"{"name":"s","num_replicas":1,"retention":"workqueue"}"#, |setting| {
        let (a, b, all) = (filtered("w.a"), filtered("w.b"), filtered(""));
        let unfiltered = Err(errors::CONSUMER_WQ_MULTIPLE_UNFILTERED);
        let not_unique = Err(errors::CONSUMER_WQ_CONSUMER_NOT_UNIQUE);
        assert_eq!(check_new(&all, setting, &[]), Ok(()));
        assert_eq!(check_new(&b, setting, &[&a]), Ok(()));
        assert_eq!(check_new(&all, setting, &[&a]), unfiltered);
        assert_eq!(check_new(&a, setting, &[&all]), not_unique);
        assert_eq!(check_new(&filtered("w.*"), setting, &[&a]), not_unique);
        // The consumer of a mirror or source does not conflict.
        let direct = ConsumerConfig { direct: true, ..all.clone() };
        assert_eq!(check_new(&all, setting, &[&direct]), Ok(()));
    });
}

#[test]
fn a_stream_has_a_thousand_consumers() {
    let one = config("{}");
    let (many, most) = (vec![&one; 1000], vec![&one; 999]);
    let full = Err(errors::MAXIMUM_CONSUMERS_LIMIT);
    with(r#"{"max_consumers":-1}"#, |setting| {
        assert_eq!(check_new(&one, setting, &most), Ok(()));
        assert_eq!(check_new(&one, setting, &many), full);
        let server = JetStreamLimits { default_max_consumers: -1, ..Default::default() };
        assert_eq!(check_new(&one, &Setting { server: &server, ..*setting }, &many), Ok(()));
        let account = AccountJetStream { max_consumers: 2000, ..Default::default() };
        assert_eq!(check_new(&one, &Setting { account: &account, ..*setting }, &many), Ok(()));
    });
    with(r#"{"max_consumers":999}"#, |setting| {
        assert_eq!(check_new(&one, setting, &most), full);
    });
}
