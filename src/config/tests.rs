use super::{Options, load_str};
use crate::base::Env;

fn load(text: &str) -> Result<Options, String> {
    match load_str(&Env::simulated(1), text) {
        Ok((options, _)) => Ok(options),
        Err(e) => Err(e.to_string().trim_end().to_owned()),
    }
}

fn refused(text: &str) -> String {
    load(text).map(|_| ()).unwrap_err()
}

#[test]
fn a_resolver_with_letters_that_grow_in_lower_case_causes_no_panic() {
    assert_eq!(load("resolver: 'İurl'").is_ok(), load("resolver: 'Iurl'").is_ok());
}

#[test]
fn numbers_are_as_wide_as_upstreams() {
    let large = 3_000_000_000;
    let options = load(&format!("ping_max: {large}, max_closed_clients: {large}")).unwrap();
    assert_eq!((options.max_pings_out, options.max_closed_clients), (large, large));
    let options = load(&format!("listen: 'a:{large}', http: {large}")).unwrap();
    assert_eq!((options.port, options.http_port), (large, large));
    assert_eq!(load(&format!("port: {}", i64::MAX)).unwrap().port, i64::MAX);
}

#[test]
fn numbers_with_which_nobody_is_served_are_refused() {
    for (text, message) in [
        ("ping_interval: '-1ns'", "invalid ping_interval, needs to be positive"),
        ("write_deadline: '-5s'", "invalid write_deadline, needs to be positive"),
        ("max_payload: -2", "max_payload value can not be negative"),
        ("max_control_line: -1", "max_control_line value can not be negative"),
        ("max_subs: -2", "max_subs value can not be negative"),
        ("max_closed_clients: -1", "max_closed_clients value can not be negative"),
    ] {
        assert_eq!(refused(text), format!(":1:0: {message}"), "{text}");
    }
    let refused = refused("authorization { token: t, timeout: -1 }");
    assert!(refused.ends_with(", 'timeout' needs to be positive"), "{refused}");
    // No limit, and default values.
    let options = load("max_payload: -1, max_subs: -1, ping_interval: '0s'").unwrap();
    assert_eq!((options.max_payload, options.max_subs), (-1, -1));
    assert_eq!(options.ping_interval, Options::default().ping_interval);
}

#[test]
fn seconds_that_are_no_duration_are_refused() {
    let refused = refused("ping_interval: 9223372037");
    let message = "error parsing ping_interval: time: invalid duration \"9223372037\" (hint: ";
    assert!(refused.contains(message), "{refused}");
}

#[test]
fn blocks_that_switch_nothing_on_need_no_subsystem() {
    let unsupported = |text: &str| {
        let options = load(text).unwrap_or_else(|e| panic!("{text}: {e}"));
        options.unsupported().len()
    };
    for text in [
        "cluster {}",
        "cluster { name: C, port: 0, no_advertise: true, routes: [] }",
        "gateway { host: h, reject_unknown: true, gateways: [] }",
        "leafnodes { host: h, remotes: [], reconnect: 2s, compression: off }",
        "websocket { port: -1, no_tls: true }",
        "mqtt { ack_wait: 5s, stream_replicas: 2 }",
        "jetstream: disabled",
        "jetstream {}",
        "ocsp {}",
        "ocsp: true",
        "ocsp: { mode: must }",
        "resolver_tls {}",
        "resolver_preload {}",
        "resolver_pinned_accounts: []",
        "operator: []",
        "trusted_keys: []",
        "resolver: MEM",
        "proxies { trusted: [] }",
        "default_js_domain { A: d }",
        "default_sentinel: ''",
        "accounts { A { exports: [{ stream: s }], imports: [], limits { max_conn: 1 } } }",
    ] {
        assert_eq!(unsupported(text), 0, "{text}");
    }
    let migrates =
        "leafnodes { remotes: [{ url: 'nats://a:1', jetstream_cluster_migrate: true }] }";
    assert_eq!(unsupported(migrates), 0);
}

#[test]
fn who_only_configures_the_system_account_locks_nobody_out() {
    let guests = |text: &str| {
        let mut options = load(text).unwrap_or_else(|e| panic!("{text}: {e}"));
        options.admit_guests(|| "guest".to_owned());
        let made_up = options.users.iter().any(|u| u.username == "guest" && u.account.is_none());
        assert_eq!(options.no_auth_user == "guest", made_up, "{text}");
        made_up
    };
    let users = "{ users: [{ user: a, password: b }] }";
    assert!(guests(&format!("accounts {{ $SYS {users} }}")));
    assert!(guests(&format!("accounts {{ S {users} }}, system_account: S")));
    assert!(guests("accounts: [S], system_account: S"));
    assert!(!guests(&format!("accounts {{ S {users} }}")));
    assert!(!guests(&format!("accounts {{ S {users}, B {{}} }}, system_account: S")));
    assert!(!guests(&format!("accounts {{ S {users} }}, system_account: S, no_auth_user: a")));
    assert!(!guests(&format!("accounts {{ S {users} }}, system_account: S, authorization {{}}")));
    assert!(!guests("port: 1"));
}

#[test]
fn accounts_are_judged_as_upstream_does() {
    let nkey = "Not a valid public nkey for an account: ";
    for (value, shown) in [("[]", "[]"), ("{}", "map[]"), ("x", "\"x\"")] {
        let refused = refused(&format!("accounts {{ A {{ nkey: {value} }} }}"));
        assert!(refused.ends_with(&format!("{nkey}{shown}")), "{refused}");
    }
    for subject in ["", "a b", "a..b"] {
        let exports = format!("accounts {{ A {{ exports: [{{ service: '{subject}' }}] }} }}");
        assert!(load(&exports).is_ok(), "{subject:?}");
    }
}

#[test]
fn errors_repeat_no_secrets() {
    let seed = "SUAGMJH5XLGZKQQWAWKRZJIGMOU4HPFUYLXJMXOO5NLFEO2OOQJ5LPRDPM";
    for text in [
        "authorization { users: { user: joe, password: s3cr3t } }",
        "authorization { users: [[joe, s3cr3t]] }",
        "authorization { user: joe, password: 99999999999999999999s }",
        "cluster { routes: ['nats://joe:s3cr3t%zz@h:1', 'nats://joe:s3cr3t/@h:1'] }",
        "leafnodes { remotes: [{ url: 'nats://joe:s3cr3t#@h:1' }] }",
        "resolver: 'URL(http://joe:s3cr3t%@h:1)'",
        "trusted_keys: SEED",
        "operator: SEED",
        "accounts { A { nkey: SEED } }",
        "leafnodes { remotes: [{ url: 'nats://h:1', nkey: SEEDs }] }",
        "proxies { trusted: [{ key: SEED }] }",
    ] {
        match load(&text.replace("SEED", seed)) {
            Ok(_) => assert!(text.contains("9999"), "{text}"),
            Err(e) => assert!(!e.is_empty() && !e.contains("s3cr3t") && !e.contains("SUAG"), "{e}"),
        }
    }
    let refused = refused("authorization { user: joe, password: 99999999999999999999 }");
    assert!(refused.contains("put them in quotes") && !refused.contains("999"), "{refused}");
}

#[test]
fn who_may_connect_by_mistake() {
    let cautions = |text: &str| load(text).unwrap_or_else(|e| panic!("{text}: {e}")).cautions();
    for text in ["authorization {}", "authorization { users: [] }", "authorization { timeout: 1 }"]
    {
        assert_eq!(cautions(text), ["'authorization' names nobody: everybody may connect"]);
    }
    let users = "users: [{ user: a, password: b }]";
    for text in [
        "port: 1",
        "authorization { user: a }",
        &format!("authorization {{ {users} }}"),
        &format!("authorization {{ timeout: 1 }}, accounts {{ A {{ {users} }} }}"),
    ] {
        assert_eq!(cautions(text), [""; 0], "{text}");
    }
    for text in ["token: ''", "password: a", "user: '', password: a"] {
        let mut options = load(&format!("authorization {{ {text} }}")).unwrap();
        let refused = options.validate().unwrap_err().to_string();
        assert!(refused.contains("names nobody, so everybody could connect"), "{refused}");
    }
    let (some, none) =
        (load(&format!("authorization {{ {users} }}")).unwrap(), load("port: 1").unwrap());
    assert_eq!(none.new_cautions(&some).len(), 1);
    assert_eq!(some.new_cautions(&none), [""; 0]);
    // A password without a user is accepted here, because other users enforce authentication.
    cautions(&format!("authorization {{ password: a }}, accounts {{ A {{ {users} }} }}"));
}

#[test]
fn a_reload_takes_no_authentication_away_by_mistake() {
    let users = "users: [{ user: a, password: b }]";
    let running = load(&format!("authorization {{ {users} }}")).unwrap();
    let check = |text: &str, running: &Options| load(text).unwrap().check_reload(running);
    let refused = check("authorization { users: [] }", &running).unwrap_err().to_string();
    assert!(refused.contains("the list of users is empty, so everybody could"), "{refused}");
    let refused = check("authorization { token: '' }", &running).unwrap_err().to_string();
    assert!(refused.contains("everybody could connect: write a token"), "{refused}");
    let warned = load("authorization { users: [] }, permission_guards: warn").unwrap().cautions();
    assert_eq!(warned.iter().filter(|it| it.contains("everybody")).count(), 1, "{warned:?}");
    for meant in ["port: 1", &format!("accounts {{ A {{ {users} }} }}, authorization {{}}")] {
        assert_eq!(check(meant, &running), Ok(()), "{meant}");
    }
    let open = load("port: 1").unwrap();
    assert_eq!(check("authorization { users: [] }", &open), Ok(()));
}

#[test]
fn the_name_of_the_system_account() {
    for (text, name) in [
        ("port: 1", Some("$SYS")),
        ("accounts: [S], system_account: S", Some("S")),
        ("no_sys_acc: true", None),
        ("no_sys_acc: true, accounts: [\"$SYS\"]", Some("$SYS")),
    ] {
        assert_eq!(load(text).unwrap().system(), name, "{text}");
    }
}

#[test]
fn numbers_and_switches_may_be_in_quotes() {
    let options = load("port: \"4333\", max_payload: '2KB', debug: 'Yes', http: '8222'").unwrap();
    assert_eq!((options.port, options.max_payload, options.http_port), (4333, 2048, 8222));
    assert!(options.debug);
    for text in ["port: '4222x'", "port: ''", "port: '5s'", "port: ' 1'", "max_payload: '50%'"] {
        assert!(refused(text).contains("interface {} is string, not int64"), "{text}");
    }
    assert!(refused("debug: 'maybe'").contains("interface {} is string, not bool"));
}
