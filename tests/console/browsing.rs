//! What holds while the user only looks.

use super::browser::{Tab, with_text};
use super::scene::{LOGIN, Scene, add_consumer, add_stream, info, pull, store};
use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server};
use serde_json::{Value, json};

const MARKUP: &str = "<img/src=x/onerror=alert(1)><i>\"'&lt;";

#[test]
fn markup_stays_text() {
    let Some(mut scene) = Scene::of("a") else { return };
    let Scene { tab, client, servers } = &mut scene;
    // All that a name can hold of it.
    let (name, escaped) = ("<i&lt;\"'#?%", "%3Ci%26lt%3B%22'%23%3F%25");
    let subject = format!("m.{MARKUP}");
    add_stream(client, name, json!({"subjects": ["m.>"], "description": MARKUP}));
    add_consumer(client, name, name, json!({"filter_subject": subject, "description": MARKUP}));
    store(client, &subject, &format!("<i>: {MARKUP}\r\n"), json!({MARKUP: MARKUP}).to_string());
    pull(client, &format!("{name}.{name}"), &format!("+TERM {MARKUP}"));
    add_stream(client, "KV_b", json!({"subjects": ["$KV.b.>"]}));
    store(client, &format!("$KV.b.{MARKUP}"), "", MARKUP);
    let _named =
        Client::connect(servers[1].port, &json!({"user": "a", "pass": "a", "name": MARKUP}));
    let no_markup = "document.querySelectorAll('main img, i, body script').length";
    for (address, selector, text) in [
        ("streams".to_owned(), "td", name),
        (format!("streams/A/{escaped}"), ".heading p", MARKUP),
        (format!("streams/A/{escaped}?tab=subjects"), "td", MARKUP),
        (format!("streams/A/{escaped}?tab=messages&seq=1"), ".message dd", MARKUP),
        (format!("streams/A/{escaped}?tab=messages&seq=1"), ".payload .key", "<img/src=x"),
        (format!("streams/A/{escaped}?tab=configuration"), "pre", "<img/src=x"),
        ("consumers".to_owned(), "td", MARKUP),
        (format!("consumers/A/{escaped}/{escaped}?tab=dead-letters"), "td", MARKUP),
        ("buckets/A/KV_b".to_owned(), "td", MARKUP),
        ("connections".to_owned(), "td", MARKUP),
        // A link cannot write protocol either.
        ("streams/A/x%0D%0APUB%20m.a%200%0D%0A%3Ci%3E".to_owned(), ".blank", "is no name"),
    ] {
        tab.go(&address);
        tab.see(selector, text);
        assert_eq!(tab.eval(no_markup), 0, "{address}");
    }
    tab.go("live?subject=other.*");
    tab.click("Listen");
    tab.until_with(&with_text("td.clip", MARKUP), || client.publish("other.a", "", "", MARKUP));
    assert_eq!(tab.eval(no_markup), 0);
}

#[test]
fn sequences_are_exact_and_pages_pass_gaps() {
    const FIRST: u64 = (1 << 60) + 1;
    let Some(mut scene) = Scene::of("a") else { return };
    let Scene { tab, client, .. } = &mut scene;
    add_stream(client, "S", json!({"first_seq": FIRST}));
    for n in 0..90 {
        store(
            client,
            if n % 3 == 0 { "s.third" } else { "s.other" },
            "",
            format!("[{}]", u64::MAX),
        );
    }
    let listed = |tab: &mut Tab, sequences: Vec<u64>| {
        tab.lists(&sequences.iter().map(|n| FIRST + n).collect::<Vec<_>>());
    };
    tab.go("streams/A/S");
    tab.see("dd", &FIRST.to_string());
    tab.click("Messages");
    listed(tab, (65..90).rev().collect());
    tab.click(&(FIRST + 88).to_string());
    tab.see(".message dd", &(FIRST + 88).to_string());
    tab.see(".payload", &u64::MAX.to_string());
    tab.click("Hex");
    tab.see(".payload", "0000  5b 31 38");
    tab.fill("subject", "s.third");
    tab.click("Show");
    listed(tab, (5..30).rev().map(|n| 3 * n).collect());
    tab.click("Older");
    listed(tab, (0..5).rev().map(|n| 3 * n).collect());

    tab.act("Edit", &[("description", "edited"), ("confirm", "S")]);
    assert_eq!(info(client, "STREAM.INFO.S")["config"]["first_seq"], FIRST);

    // Digits in a string stay text, whatever is escaped before them.
    let long = u64::MAX;
    let text = format!(r#"{{"a\\":{long},"b":"\":{long},","c":[null,{{"d":-{long}}},1]}}"#);
    let again = format!(
        "import('./nats/json.js').then(({{parse, stringify}}) => stringify(parse({})))",
        json!(text)
    );
    assert_eq!(tab.eval(&again), text);
}

#[test]
fn looking_changes_nothing() {
    let Some(mut scene) = Scene::of("a") else { return };
    let Scene { tab, client, .. } = &mut scene;
    add_stream(client, "Q", json!({"retention": "workqueue", "num_replicas": 3}));
    add_consumer(client, "Q", "c", json!({"ack_wait": 3_600_000_000_000_u64}));
    (0..3).for_each(|n| store(client, "q.job", "", format!("job {n}")));
    let asked = client.subscribe("$JS.API.>");
    let acks = client.subscribe("$JS.ACK.>");
    for (address, text) in [
        ("streams/A/Q?tab=messages&seq=1", "job 0"),
        ("streams/A/Q?tab=subjects", "q.job"),
        ("consumers/A/Q/c", "job 0"),
        ("consumers/A/Q/c?tab=dead-letters", "No dead letters"),
        ("overview", "Findings"),
    ] {
        tab.go(address);
        tab.see("main", text);
    }
    for request in client.drain(asked) {
        let reads = [".INFO", ".LIST", ".NAMES", "STREAM.MSG.GET."];
        assert!(reads.iter().any(|api| request.subject.contains(api)), "{}", request.subject);
    }
    assert_eq!(info(client, "STREAM.INFO.Q")["state"]["messages"], 3);
    assert_eq!(info(client, "CONSUMER.INFO.Q.c")["delivered"]["consumer_seq"], 0);

    // A live view stops at its limit, and answers nothing.
    tab.go("live?subject=watched");
    tab.see(".notice", "no responders");
    tab.click("Listen");
    let (inbox, answers) = client.inbox();
    tab.until_with(&with_text(".badge", "Stopped after 100 messages"), || {
        (0..30).for_each(|_| client.publish("watched", &inbox, "", "x"));
    });
    assert!(client.drain(answers).iter().all(|answer| answer.headers.starts_with("NATS/1.0 503")));
    assert!(client.drain(acks).is_empty());
    assert!(client.request("watched", "", "").headers.starts_with("NATS/1.0 503"));
}

#[test]
fn ten_thousand_consumers_are_paged_and_rarely_read() {
    let Some(mut tab) = Tab::start() else { return };
    let server = Server::start(&format!("{JETSTREAM}{LOGIN}"));
    let mut client = server.client("");
    add_stream(&mut client, "S", json!({"storage": "memory", "max_consumers": 20_000}));
    let (inbox, answers) = client.inbox();
    for hundred in 0..100 {
        for n in 100 * hundred..100 * (hundred + 1) {
            let subject = format!("$JS.API.CONSUMER.CREATE.S.c{n}");
            let request = json!({"stream_name": "S", "config": {"durable_name": format!("c{n}")}});
            client.publish(&subject, &inbox, "", request.to_string());
        }
        (0..100).for_each(|_| assert!(client.next(answers).json()["error"].is_null()));
    }
    let lists = client.subscribe("$JS.API.CONSUMER.LIST.S");
    let infos = client.subscribe("$JS.API.CONSUMER.INFO.S.*");
    client.flush();
    // Without users, the page connects by itself.
    tab.open(&server);
    tab.go("consumers");
    tab.see("footer", "1–25 of 10,000");
    assert_eq!(tab.eval("document.querySelectorAll('tbody tr').length"), 25);

    // Later drawings ask only for the rows that they show.
    client.drain(infos);
    tab.click("Next");
    tab.see("footer", "26–50 of 10,000");
    assert!((25..=50).contains(&client.drain(infos).len()));
    assert_eq!(client.drain(lists).len(), 40);

    tab.press("/", "/");
    tab.call("Input.insertText", json!({"text": "c9999"}));
    tab.until("document.querySelectorAll('tbody tr').length === 1");
    assert_eq!(tab.eval("location.hash"), "#/consumers?q=c9999");
    ["Escape", "j"].iter().for_each(|key| tab.press(key, ""));
    tab.press("Enter", "\r");
    tab.see("h1", "c9999");
    tab.press("4", "4");
    tab.see("h1", "Streams");
}

#[test]
fn a_page_of_jsz_names_the_next() {
    let server = Server::start(JETSTREAM);
    let mut client = server.client("");
    for (stream, consumers) in [("A", "abc"), ("A-", ""), ("B", "a"), ("C", "ab")] {
        add_stream(&mut client, stream, json!({"storage": "memory"}));
        for name in consumers.chars() {
            add_consumer(&mut client, stream, &name.to_string(), json!({}));
        }
    }
    for (query, listed, next) in [
        ("consumer-limit=2", "A.a A.b", json!("A.c")),
        ("consumer-limit=2&consumer-from=A.c", "A.c B.a", json!("C.a")),
        ("consumer-limit=2&consumer-from=C.a", "C.a C.b", json!("")),
        ("consumer-limit=1&consumer-from=A.gone", "B.a", json!("C.a")),
        ("consumer-limit=1&consumer-from=Z", "", json!("")),
        ("consumer-limit=-1", "A.a A.b A.c B.a C.a C.b", Value::Null),
    ] {
        let account = &server.get(&format!("/jsz?consumers=true&{query}"))["account_details"][0];
        let streams = account["stream_detail"].as_array().into_iter().flatten();
        let all = streams.filter_map(|stream| stream["consumer_detail"].as_array()).flatten();
        let name = |one: &Value| format!("{}.{}", one["stream_name"], one["name"]).replace('"', "");
        assert_eq!(all.map(name).collect::<Vec<_>>().join(" "), listed, "{query}");
        assert_eq!(account["next_consumer"], next, "{query}");
    }
}

#[test]
fn the_system_account_reads_consumers_in_pages() {
    let Some(mut tab) = Tab::start() else { return };
    let config = format!("{JETSTREAM}{LOGIN}{ACCOUNTS}authorization {{ timeout: 60 }}");
    let server = Server::start(&config);
    let (mut client, mut system) = (server.client("a"), server.client("sys"));
    for (stream, consumers) in [("S", 501), ("T", 2)] {
        add_stream(&mut client, stream, json!({"storage": "memory"}));
        (0..consumers).for_each(|n| add_consumer(&mut client, stream, &format!("c{n}"), json!({})));
    }
    tab.open(&server);
    tab.go("consumers");
    tab.see("footer", "1–25 of 503");
    tab.go("streams");
    let asked = system.subscribe("$SYS.REQ.SERVER.PING.JSZ");
    system.flush();
    tab.log_in("sys");
    for (address, selector, text, pages) in [
        ("consumers", "footer", "1–25 of 503", &["", "S.c99"][..]),
        ("streams/A/T?tab=consumers", "tr:nth-child(2):last-child", "c1", &["T."]),
        ("consumers/A/S/c7", "h1", "c7", &["S.c7"]),
    ] {
        tab.go(address);
        tab.see(selector, text);
        let requests = system.drain(asked).into_iter().map(|request| request.json());
        let starts: Vec<_> = requests.map(|mut body| body["consumer_from"].take()).collect();
        assert!(pages.iter().all(|from| starts.contains(&json!(from))), "{address}: {starts:?}");
    }
}

#[test]
fn a_server_without_a_name_is_not_called_by_its_id() {
    let Some(mut tab) = Tab::start() else { return };
    let server = Server::start("server_name: ''");
    tab.open(&server);
    tab.see("h2", "Messages on this server");
    assert!(!tab.text().contains(server.get("/varz")["server_id"].as_str().unwrap()));
}

#[test]
fn a_hidden_tab_asks_nothing() {
    let Some(mut tab) = Tab::start() else { return };
    let server = Server::start(&format!("{JETSTREAM}{LOGIN}"));
    tab.open(&server);
    tab.until("document.querySelector('.plot')");
    tab.finds_nothing();
    let mut hide = |hidden: bool| -> Value {
        // Virtual time runs the page's timers for ten minutes, without waiting for them.
        let end = tab.eval(&format!(
            "Object.defineProperty(document, 'hidden', {{value: {hidden}, configurable: true}}); \
             document.dispatchEvent(new Event('visibilitychange')); \
             globalThis.asked = 0; \
             globalThis.fetch = WebSocket.prototype.send = (what) => {{ asked += what !== 'PONG\\r\\n'; \
             return new Promise(() => {{}}) }}; Date.now() + 600_000"
        ));
        tab.call("Emulation.setVirtualTimePolicy", json!({"policy": "advance", "budget": 601_000}));
        tab.until(&format!("Date.now() >= {end}"));
        tab.eval("asked")
    };
    assert_eq!(hide(true), 0);
    assert_ne!(hide(false), 0);
}

#[test]
fn the_consumers_of_a_stream_that_upstream_leads_are_all_counted() {
    let Some(mut scene) = Scene::of("sys") else { return };
    let Scene { tab, client, .. } = &mut scene;
    add_stream(client, "S", json!({"num_replicas": 3}));
    (0..17).for_each(|n| add_consumer(client, "S", &format!("c{n}"), json!({"num_replicas": 1})));
    client.move_leader("STREAM", "S", "n2");
    tab.go("streams");
    tab.press("r", "r");
    tab.until("[...document.querySelectorAll('td')].some((cell) => cell.textContent === '17')");
}
