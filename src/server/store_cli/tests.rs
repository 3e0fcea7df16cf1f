use super::*;
use crate::model::{FileStreamInfo, StreamConfig};
use crate::store::file::build::{Builder, Message, Place};
use data_encoding::BASE64;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const KEY: &str = "golden stores, not a secret";
const SETS: [&str; 6] = ["stopped", "killed", "stale", "s2", "chacha", "aes"];

pub(super) fn golden(set: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance/golden/stores").join(set)
}

/// An in-memory machine with these variables, and with the named golden store at `/data`, if there
/// is one.
pub(super) fn machine(set: &str, vars: &[(&str, &str)]) -> Env {
    let vars: BTreeMap<_, _> =
        vars.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let (env, os) = (Env::simulated_with_vars(1, vars), Env::os());
    let mut dirs = vec![golden(set)];
    dirs.retain(|dir| SETS.iter().any(|set| *dir == golden(set)));
    while let Some(dir) = dirs.pop() {
        for path in os.fs().read_dir(&dir).unwrap() {
            if os.fs().metadata(&path).unwrap().is_dir {
                dirs.push(path);
                continue;
            }
            let target = Path::new("/data").join(path.strip_prefix(golden(set)).unwrap());
            env.fs().create_dir_all(target.parent().unwrap()).unwrap();
            env.fs().write(&target, &os.fs().read(&path).unwrap(), 0).unwrap();
        }
    }
    env
}

fn encrypted(set: &str) -> Env {
    let cipher = if set == "aes" { "aes" } else { "chacha" };
    machine(set, &[("NATS_STORE_KEY", KEY), ("NATS_STORE_CIPHER", cipher)])
}

pub(super) fn store(env: &Env, args: &[&str]) -> (u8, String) {
    store_with_input(env, args, b"")
}

pub(super) fn store_with_input(env: &Env, args: &[&str], mut input: &[u8]) -> (u8, String) {
    let args: Vec<String> = args.iter().map(|arg| arg.to_string()).collect();
    let mut out = Vec::new();
    let status = run(env, &args, &mut input, &mut out);
    (status, String::from_utf8(out).unwrap())
}

pub(super) fn check_json(env: &Env, dir: &str) -> (u8, Vec<Value>) {
    let (status, out) = store(env, &["check", dir, "--json"]);
    let Ok(document) = serde_json::from_str::<Value>(&out) else { return (status, Vec::new()) };
    (status, document["streams"].as_array().unwrap().clone())
}

fn expected(set: &str) -> Value {
    let text = Env::os().fs().read_to_string(&golden(set).join("expected.json")).unwrap();
    serde_json::from_str(&text).unwrap()
}

#[test]
fn what_is_checked_is_what_upstream_says() {
    for set in SETS {
        let (env, told) = (encrypted(set), expected(set));
        let (status, streams) = check_json(&env, "/data");
        assert_eq!(status, SOUND, "{set}");
        assert_eq!(streams.len(), told.as_object().unwrap().len(), "{set}");
        for ours in streams {
            let name = ours["name"].as_str().unwrap();
            let told = &told[name];
            assert_eq!(ours["account"], "$G");
            for field in ["messages", "bytes", "first_seq", "first_ts", "last_seq"] {
                assert_eq!(ours["state"][field], told["state"][field], "{set} {name} {field}");
            }
            for field in ["num_subjects", "consumer_count"] {
                assert_eq!(ours["state"][field], told["state"][field], "{set} {name} {field}");
            }
            if name != "FRESH" {
                let deleted = &ours["state"]["num_deleted"];
                assert_eq!(deleted, &told["state"]["num_deleted"], "{set} {name}");
            }
            for field in ["subjects", "retention", "max_bytes", "compression", "first_seq"] {
                assert_eq!(ours["config"][field], told["config"][field], "{set} {name} {field}");
            }
            for consumer in ours["consumers"].as_array().unwrap() {
                let told = &told["consumers"][consumer["name"].as_str().unwrap()];
                assert_eq!(consumer["config"]["ack_policy"], told["config"]["ack_policy"]);
                if set != "stale" || name != "WORK" {
                    assert_eq!(consumer["num_ack_pending"], told["num_ack_pending"]);
                }
            }
        }
    }
}

#[test]
fn any_folder_of_a_store_will_do() {
    let env = encrypted("stopped");
    let count = |dir: &str| {
        let (status, streams) = check_json(&env, dir);
        let consumers = streams.iter().map(|s| s["consumers"].as_array().unwrap().len());
        (status, streams.len(), consumers.sum::<usize>())
    };
    // A folder that was left half created or half removed.
    let aside = Path::new("/data/jetstream/$G/streams/.X.load/msgs");
    env.fs().create_dir_all(aside).unwrap();
    assert_eq!(count("/data"), (SOUND, 9, 4));
    assert_eq!(count("/data/jetstream"), (SOUND, 9, 4));
    assert_eq!(count("/data/jetstream/$G"), (SOUND, 9, 4));
    assert_eq!(count("/data/jetstream/$G/streams/ORDERS"), (SOUND, 1, 3));
    assert_eq!(count("/data/jetstream/$G/streams/x/../ORDERS/"), (SOUND, 1, 3));
    assert_eq!(count("/data/jetstream/$G/streams/ORDERS/obs/busy"), (SOUND, 1, 1));
    assert_eq!(count("/data/jetstream/$G/streams/ORDERS/obs/nobody").0, UNREADABLE);
    assert_eq!(count("/nowhere").0, UNREADABLE);
    env.fs().create_dir_all(Path::new("/other/x")).unwrap();
    assert_eq!(count("/other").0, UNREADABLE);
    env.fs().create_dir_all(Path::new("/empty/jetstream")).unwrap();
    assert_eq!(count("/empty"), (SOUND, 0, 0));
}

#[test]
fn keys_come_from_the_environment_or_a_configuration() {
    let dir = "/data";
    for set in ["chacha", "aes"] {
        assert_eq!(check_json(&machine(set, &[]), dir).0, UNREADABLE, "no key");
        let wrong = machine(set, &[("NATS_STORE_KEY", "wrong")]);
        let (status, streams) = check_json(&wrong, dir);
        assert_eq!(status, UNREADABLE);
        assert!(streams[0]["error"].as_str().unwrap().contains("no configured key opens it"));
        // The key works with either cipher, and as the previous key.
        let old = [("NATS_STORE_KEY", "new"), ("NATS_STORE_OLD_KEY", KEY)];
        assert_eq!(check_json(&machine(set, &old), dir).0, SOUND);
        let env = machine(set, &[("NATS_STORE_KEY", KEY)]);
        assert_eq!(check_json(&env, dir).0, SOUND);
        let env = machine(set, &[]);
        let config = format!("jetstream {{ store_dir: \"/data\", key: \"{KEY}\", cipher: aes }}");
        env.fs().write(Path::new("/server.conf"), config.as_bytes(), 0).unwrap();
        assert_eq!(store(&env, &["check", "-config", "/server.conf", dir]).0, SOUND);
        assert_eq!(store(&env, &["check", "--config=/gone.conf", dir]).0, UNREADABLE);
    }
}

/// Flips a bit in the second block of ORDERS.
fn damaged() -> Env {
    let env = encrypted("stopped");
    let path = Path::new("/data/jetstream/$G/streams/ORDERS/msgs/2.blk");
    let mut block = env.fs().read(path).unwrap();
    block[5_000] ^= 1;
    env.fs().write(path, &block, 0).unwrap();
    env
}

#[test]
fn damage_is_told_and_nothing_is_written() {
    let env = damaged();
    let before = snapshot(&env);
    let (status, streams) = check_json(&env, "/data");
    assert_eq!(status, DAMAGED);
    let orders = streams.iter().find(|stream| stream["name"] == "ORDERS").unwrap();
    let damage = &orders["damage"][0];
    assert!(damage["file"].as_str().unwrap().ends_with("ORDERS/msgs/2.blk"));
    let (offset, length) = (&damage["offset"], &damage["length"]);
    let range = offset.as_u64().unwrap()..offset.as_u64().unwrap() + length.as_u64().unwrap();
    assert!(range.contains(&5_000));
    assert_eq!(damage["first_seq"], damage["last_seq"]);
    assert_eq!(damage["cause"], "checksum mismatch");
    assert_eq!(damage["remedy"], "quarantine");
    let (status, text) = store(&env, &["check", "/data"]);
    assert_eq!(status, DAMAGED);
    assert!(text.contains("DAMAGE:") && text.contains("checksum mismatch"), "{text}");
    assert_eq!(snapshot(&env), before);
}

fn snapshot(env: &Env) -> Vec<(PathBuf, Vec<u8>)> {
    let (mut files, mut dirs) = (Vec::new(), vec![PathBuf::from("/data")]);
    while let Some(dir) = dirs.pop() {
        for path in env.fs().read_dir(&dir).unwrap() {
            match env.fs().metadata(&path).unwrap().is_dir {
                true => dirs.push(path),
                false => files.push((path.clone(), env.fs().read(&path).unwrap())),
            }
        }
    }
    files
}

const ORDERS: &str = "/data/jetstream/$G/streams/ORDERS";

fn lines(out: &str) -> Vec<Value> {
    out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn a_dump_is_what_the_api_gives() {
    for set in SETS {
        let told = expected(set)["ORDERS"]["messages"].clone();
        let (status, out) = store(&encrypted(set), &["dump", ORDERS]);
        assert_eq!(status, SOUND);
        let found = lines(&out);
        assert_eq!(found.len(), told.as_array().unwrap().len());
        for (ours, told) in found.iter().zip(told.as_array().unwrap()) {
            assert_eq!(
                [&ours["seq"], &ours["subject"], &ours["time"]],
                [0, 1, 2].map(|i| &told[i])
            );
        }
        let with_headers = found.iter().find(|message| !message["hdrs"].is_null()).unwrap();
        let headers = with_headers["hdrs"].as_str().unwrap().as_bytes();
        assert!(BASE64.decode(headers).unwrap().starts_with(b"NATS/1.0\r\n"));
    }
}

#[test]
fn a_dump_is_filtered() {
    let env = encrypted("stopped");
    let seqs = |args: &[&str]| {
        let (status, out) = store(&env, &[&["dump", ORDERS], args].concat());
        assert_eq!(status, SOUND);
        lines(&out).iter().map(|m| m["seq"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(seqs(&["--from", "507"]), [507, 508, 509]);
    assert_eq!(seqs(&["--from=3", "--to=6"]), [4, 5]);
    let asia = seqs(&["--subject", "orders.asia.*"]);
    assert!(!asia.is_empty() && asia.iter().all(|seq| seq % 3 == 2));
    assert_eq!(seqs(&["--subject", "none"]), [0; 0]);
}

#[test]
fn a_damaged_stream_is_dumped_only_to_salvage() {
    let env = damaged();
    assert_eq!(store(&env, &["dump", ORDERS]), (DAMAGED, String::new()));
    let (status, out) = store(&env, &["dump", ORDERS, "--salvage"]);
    let all = store(&encrypted("stopped"), &["dump", ORDERS]).1;
    assert_eq!((status, lines(&out).len() + 1), (DAMAGED, lines(&all).len()));
}

#[test]
fn a_wrong_command_line_is_refused() {
    let env = encrypted("s2");
    for args in [
        &[][..],
        &["mend", "/data"],
        &["check"],
        &["check", "/data", "/data"],
        &["check", "/data", "--salvage"],
        &["check", "/data", "--config"],
        &["dump", "/data"],
        &["dump", ORDERS, "--from", "x"],
        &["dump", ORDERS, "--subject", "a..b"],
    ] {
        assert_eq!(store(&env, args), (UNREADABLE, String::new()), "{args:?}");
    }
    for args in [
        &["--help"][..],
        &["help"],
        &["check", "--help"],
        &["dump", "-h"],
        &["load", ORDERS, "--stream", "/s.json", "-help"],
    ] {
        assert_eq!(store(&env, args), (SOUND, USAGE.to_owned()), "{args:?}");
    }
}

#[test]
fn what_was_dumped_is_loaded() {
    let ciphers = ["", "chacha", "aes"];
    for set in SETS {
        let from = encrypted(set);
        for stream in expected(set).as_object().unwrap().keys() {
            let dir = format!("/data/jetstream/$G/streams/{stream}");
            // Read without regard to the messages' age.
            let (_, dumped) = store(&from, &["dump", &dir, "--salvage"]);
            let (_, checked) = check_json(&from, &dir);
            for (cipher, compression) in ciphers.iter().flat_map(|c| [(*c, "none"), (*c, "s2")]) {
                let at = format!("{set} {stream} {cipher} {compression}");
                let key = if cipher.is_empty() { "" } else { "other" };
                let vars = [("NATS_STORE_KEY", key), ("NATS_STORE_CIPHER", cipher)];
                let to = machine("none of them", &vars);
                let mut config = checked[0]["config"].clone();
                config["compression"] = compression.into();
                to.fs().write(Path::new("/s.json"), config.to_string().as_bytes(), 0).unwrap();
                let load = ["load", &dir, "--stream", "/s.json"];
                let last = checked[0]["state"]["last_seq"].as_u64().unwrap();
                let is_last = lines(&dumped).last().is_none_or(|m| m["seq"] == last);
                let last = (!is_last).then(|| format!("--last={last}"));
                let empty = dumped.is_empty().then_some("--empty");
                let load: Vec<&str> =
                    load.into_iter().chain(last.as_deref()).chain(empty).collect();
                let (status, told) = store_with_input(&to, &load, dumped.as_bytes());
                let count = lines(&dumped).len();
                let count = if count == 0 { "no".to_owned() } else { count.to_string() };
                assert_eq!(status, SOUND, "{at}");
                assert!(told.starts_with(&format!("{stream}: {count} message")), "{at}: {told}");
                assert_eq!(
                    store(&to, &["dump", &dir, "--salvage"]),
                    (SOUND, dumped.clone()),
                    "{at}"
                );
                let (status, loaded) = check_json(&to, &dir);
                assert_eq!((status, &loaded[0]["config"]), (SOUND, &config), "{at}");
                assert_eq!(store_with_input(&to, &load, b"").0, UNREADABLE, "{at}: it is there");
                assert_eq!(store(&to, &["dump", &dir, "--salvage"]).1, dumped, "{at}");
            }
        }
    }
}

/// Loads a stream S from a text; returns the output or the error.
fn load(text: &[u8], flags: &[&str]) -> Result<String, String> {
    let env = Env::simulated(1);
    env.fs().write(Path::new("/s.json"), br#"{"name":"S"}"#, 0).unwrap();
    let args = [&["/js/$G/streams/S", "--stream=/s.json"], flags].concat();
    let args: Vec<String> = args.iter().map(|arg| arg.to_string()).collect();
    let args = Args::parse(&args, &["empty"], &["stream", "last"], "").unwrap().unwrap();
    let (mut out, mut input) = (Vec::new(), text);
    let loaded = load::run(&env, &args, &mut input, &mut out);
    let left = env.fs().read_dir(Path::new("/js/$G/streams")).unwrap();
    assert_eq!(left.len(), usize::from(loaded.is_ok()), "{left:?}");
    loaded.map(|status| {
        assert_eq!(status, SOUND);
        String::from_utf8(out).unwrap()
    })
}

const LINE: &str = r#"{"subject":"a","seq":5,"time":"2026-01-01T00:00:00Z"}"#;

#[test]
fn a_bad_line_is_told_and_leaves_nothing() {
    let base64 = |text: &str| BASE64.encode(text.as_bytes());
    let with_headers = |headers| LINE.replace(":5", &format!(r#":6,"hdrs":"{}""#, base64(headers)));
    let refused = [
        (r#"{"subject":"a","seq":6}"#, "line 2: missing field `time` at column 23"),
        ("seq,subject", "line 2: no JSON object at column 1: \"seq,subject\""),
        (r#"{"subject":"a""#, "line 3: EOF while parsing an object at column 0"),
        (LINE, "line 2: sequence 5 after 5: lines have to be in the order"),
        (&LINE.replace('5', "0"), "line 2: no message has sequence 0"),
        (&LINE.replace('5', "4611686018427387904"), "line 2: no message has sequence 46116860"),
        (&LINE.replace('5', "5.5"), "line 2: invalid value: floating point `5.5`, expected a seq"),
        (&LINE.replace('5', "-5"), "line 2: invalid type: integer `-5`, expected a sequence"),
        (&LINE.replace('5', r#""x""#), r#"line 2: invalid value: string "x", expected a sequence"#),
        (&LINE.replace(":5", r#":6,"data":"x""#), "line 2: data: no base64: invalid length at 0"),
        (&LINE.replace(r#""a""#, r#""a.*""#), r#"line 2: subject: not one to publish to: "a.*""#),
        (&LINE.replace("2026", "0001"), "line 2: time: out of range: 0001-01-01T00:00:00Z"),
        (&LINE.replace(":5", r#":6,"x":1"#), "line 2: unknown field `x`"),
        (
            &LINE.replace(r#""a""#, r#""a b""#).replace('5', "6"),
            r#"line 2: subject: not one to publish to: "a b""#,
        ),
        (
            &with_headers("A: b\r\n\r\n"),
            "line 2: no client could read this message: headers that do not begin with NATS/1.0",
        ),
        (
            &with_headers("NATS/1.0\r\nA: b\r\n"),
            "line 2: no client could read this message: headers",
        ),
    ];
    for (line, problem) in refused {
        let told = load(format!("{LINE}\n{line}\n").as_bytes(), &[]).unwrap_err();
        assert!(told.starts_with(problem), "{told}");
    }
}

#[test]
fn lines_are_taken_as_editors_and_shells_leave_them() {
    let next = |seq: &str| LINE.replace('5', seq);
    let plain = format!("{LINE}\n{}\n", next("6"));
    let utf16: Vec<u8> =
        format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for text in [
        plain.clone().into_bytes(),
        plain.trim_end().into(),
        format!("{plain}\n").into(),
        format!("\n{}\r\n", plain.replace('\n', "\r\n\r\n")).into(),
        format!("\u{feff}{plain}").into(),
        utf16,
        format!("[{LINE},\n{}]\n", next("6")).into(),
        plain.replace(',', ",\n  ").into(),
        format!("{LINE}{}", next("6.0")).into(),
        format!("{LINE}\n{}", next(r#""6""#)).into(),
        plain.replace(r#""seq""#, r#""hdrs":null,"data":null,"seq""#).into(),
    ] {
        let told = load(&text, &[]);
        let at = String::from_utf8_lossy(&text);
        assert_eq!(told.as_deref(), Ok("S: 2 messages, sequences 5 to 6\n"), "{at}");
    }
}

#[test]
fn a_stream_without_messages_is_made_only_when_that_is_meant() {
    for nothing in ["", "\n", "[]"] {
        for flags in [&[][..], &["--last=7"]] {
            let told = load(nothing.as_bytes(), flags).unwrap_err();
            assert!(told.starts_with("no messages on standard input"), "{told}");
        }
        for flags in [&["--empty"][..], &["--empty", "--last=7"], &["--empty", "--last=0"]] {
            assert_eq!(load(nothing.as_bytes(), flags).as_deref(), Ok("S: no messages\n"));
        }
    }
    assert_eq!(load(LINE.as_bytes(), &["--empty"]).as_deref(), Ok("S: 1 message, sequence 5\n"));
}

#[test]
fn the_last_sequence_may_be_that_of_the_last_message() {
    for last in ["--last=5", "--last=6", "--last=70000000"] {
        assert_eq!(load(LINE.as_bytes(), &[last]).as_deref(), Ok("S: 1 message, sequence 5\n"));
    }
    let told = load(LINE.as_bytes(), &["--last=4"]).unwrap_err();
    assert_eq!(told, "--last 4: there is a message with sequence 5");
}

#[test]
fn messages_that_no_client_can_read_are_told() {
    let env = Env::simulated(1);
    let dir = Path::new("/js/$G/streams/S");
    let config = StreamConfig { name: "S".to_owned(), ..StreamConfig::default() };
    let info = FileStreamInfo { config, ..FileStreamInfo::default() };
    let mut entropy = |buf: &mut [u8]| env.entropy(buf);
    let place = Place { fs: env.fs(), dir, keys: None, entropy: &mut entropy };
    let mut stream = Builder::new(place, &info).unwrap();
    let messages: [(&[u8], &[u8]); 4] = [
        (b"a", b""),
        (b"a b", b""),
        (b"a", b"Key: value\r\n\r\n"),
        (b"a", b"NATS/1.0 503 Sorry\r\nKey: value\r\n\r\n"),
    ];
    for (seq, (subject, headers)) in (1..).zip(messages) {
        stream.add(&Message { seq, time_ns: 1, subject, headers, payload: b"" }).unwrap();
    }
    stream.finish().unwrap();
    let (status, streams) = check_json(&env, "/js/$G/streams/S");
    assert_eq!((status, &streams[0]["damage"]), (DAMAGED, &serde_json::json!([])));
    let expected = serde_json::json!([
        { "seq": 2, "cause": "white space in the subject" },
        { "seq": 3, "cause": "headers that do not begin with NATS/1.0" },
    ]);
    assert_eq!(streams[0]["malformed"], expected);
    let (_, text) = store(&env, &["check", "/js/$G/streams/S"]);
    assert!(text.contains("DAMAGE:     sequence 2: white space in the subject"), "{text}");
}

#[test]
fn what_cannot_be_loaded_is_refused() {
    let key = [("NATS_STORE_KEY".to_owned(), KEY.to_owned())];
    let env = Env::simulated_with_vars(1, BTreeMap::from(key));
    let configs = [
        ("/s.json", r#"{"name":"S"}"#),
        ("/memory.json", r#"{"name":"S","storage":"memory"}"#),
        ("/bad.json", r#"{"name":"../S"}"#),
        ("/broken.json", r#"{"#),
    ];
    for (path, content) in configs {
        env.fs().write(Path::new(path), content.as_bytes(), 0).unwrap();
    }
    const DIR: &str = "/js/$G/streams/S";
    for args in [
        &["load", DIR][..],
        &["load", DIR, "--stream", "/gone.json"],
        &["load", DIR, "--stream", "/memory.json"],
        &["load", DIR, "--stream", "/bad.json"],
        &["load", DIR, "--stream", "/broken.json"],
        &["load", "/js/$G/streams/T", "--stream", "/s.json"],
        // The account is unknown, and the keys depend on it.
        &["load", "/elsewhere/S", "--stream", "/s.json"],
        &["load", DIR, "--stream", "/s.json", "--last", "0"],
    ] {
        assert_eq!(store(&env, args), (UNREADABLE, String::new()), "{args:?}");
        assert!(env.fs().metadata(Path::new(DIR)).is_err(), "{args:?}");
    }
    assert_eq!(store(&env, &["load", DIR, "--stream", "/s.json", "--empty"]).0, SOUND);
}

#[test]
fn blocks_that_were_set_aside_are_told() {
    let env = encrypted("stopped");
    let dir = "/data/jetstream/$G/streams/ORDERS";
    let kept = Path::new(dir).join("msgs/2.blk.damaged");
    env.fs().write(&kept, b"damaged", 0).unwrap();
    let (status, streams) = check_json(&env, dir);
    assert_eq!(status, SOUND);
    assert_eq!(streams[0]["set_aside"], serde_json::json!([kept]));
    let (_, text) = store(&env, &["check", dir]);
    assert!(text.contains(&format!("Set aside:  {}", kept.display())), "{text}");
}

#[test]
fn a_renamed_directory_is_told() {
    let env = machine("stopped", &[]);
    let (status, streams) = check_json(&env, "/data");
    assert_eq!(status, SOUND);
    let name = streams[0]["name"].as_str().unwrap();
    let dir = Path::new("/data/jetstream/$G/streams");
    env.fs().rename(&dir.join(name), &dir.join("RENAMED")).unwrap();
    let (status, streams) = check_json(&env, "/data");
    assert_eq!(status, DAMAGED);
    let renamed = streams.iter().find(|stream| stream["name"] == "RENAMED").unwrap();
    let told = renamed["error"].as_str().unwrap();
    assert!(told.ends_with(&format!("meta.inf: the stream's name is {name:?}")), "{told}");
}
