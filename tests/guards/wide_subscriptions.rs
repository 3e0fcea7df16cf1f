//! Memory does not grow with the product of an account's subscriptions and imports.

use nats_testkit::{Server, cluster, eventually};

#[test]
fn subscriptions_that_match_many_imports_take_little_memory() {
    let long = "x".repeat(2000);
    let import = |n| format!("{{stream: {{account: B, subject: 'e.{n}.{long}'}}}}\n");
    let imports: String = (0..200).map(import).collect();
    let server = Server::start(&format!(
        "accounts {{
            A {{ users: [{{user: a, password: a}}], imports: [{imports}] }}
            B {{ users: [{{user: b, password: b}}], exports: [{{stream: 'e.>'}}] }}
        }}"
    ));
    let (mut importer, mut exporter) = (server.client("a"), server.client("b"));
    let before = server.peak_memory();
    let sids: Vec<u32> = (0..1000).map(|_| importer.subscribe(">")).collect();
    importer.flush();
    let grown = server.peak_memory() - before;
    assert!(grown < 150, "{grown} MiB");
    exporter.publish(&format!("e.199.{long}"), "", "", "imported");
    assert_eq!(importer.next(sids[999]).body, b"imported");
}

#[test]
fn long_subjects_of_imports_do_not_fill_the_match_cache() {
    let import = |stars: usize| {
        let tokens: Vec<_> = (0..5).map(|at| ["x", "*"][stars >> at & 1]).collect();
        let (subject, prefix) = (tokens.join("."), "p".repeat(16_000));
        format!("{{stream: {{account: A, subject: \"{subject}.*\"}}, prefix: {prefix}}}")
    };
    let imports: Vec<_> = (0..32).map(import).collect();
    let server = Server::start(&format!(
        "accounts {{
            A {{ users: [{{user: a, password: a}}], exports: [{{stream: \">\"}}] }}
            B {{ users: [{{user: b, password: b}}], imports: [{}] }}
        }}",
        imports.join(",")
    ));
    let (mut exporter, mut importer) = (server.client("a"), server.client("b"));
    importer.send("SUB > group 1\r\n");
    importer.flush();
    for n in 0..400 {
        exporter.send(format!("PUB x.x.x.x.x.{n} 0\r\n\r\n").repeat(2));
        exporter.flush();
    }
    assert!(server.peak_memory() < 160);
}

#[test]
fn a_long_filter_of_connections_is_refused() {
    let server = Server::start(nats_testkit::ACCOUNTS);
    let options = serde_json::json!({"filter_subject": "a.".repeat(400_000) + "a"}).to_string();
    let answer = server.client("a").request("$SYS.REQ.ACCOUNT.PING.CONNZ", "", options).json();
    assert!(answer["error"]["description"].as_str().unwrap().contains("longer than"), "{answer}");
}

#[test]
fn the_tokens_that_an_import_adds_to_a_subscription_count() {
    let long = "a.".repeat(4000);
    let servers = cluster(
        2,
        &format!(
            "accounts {{
            A {{
                users: [{{user: a, password: a}}]
                imports: [{{stream: {{account: B, subject: 'e.*.{long}*'}}, to: '$1.$2'}}]
            }}
            B {{ exports: [{{stream: 'e.>'}}] }}
        }}"
        ),
    );
    let server = &servers[0];
    // Each would take a megabyte on every other server.
    let mut importer = server.client("a");
    for n in 0..100 {
        importer.subscribe(&format!("x{n}.*"));
        importer.flush();
    }
    assert!(importer.errors[0].contains("too many stream imports"), "{:?}", importer.errors);
    eventually("it warns", || server.log().contains("too many stream imports").then_some(()));
}

#[test]
fn the_tokens_of_long_patterns_are_limited_for_an_account() {
    let server = Server::start(nats_testkit::ACCOUNTS);
    let long = |n: usize| format!("x{n}.{}*", "a.".repeat(2000));
    let subscribes = |client: &mut nats_testkit::Client, subject: &str| {
        client.errors.clear();
        client.subscribe(subject);
        client.flush();
        client.errors.is_empty()
    };
    let (mut first, mut second) = (server.client("a"), server.client("a"));
    let accepted = (0..200).take_while(|n| subscribes(&mut first, &long(*n))).count();
    assert_eq!(accepted, 133);
    assert!(first.errors[0].contains("too many tokens"));
    assert!(!subscribes(&mut second, &long(200)) && subscribes(&mut second, "a.*.b"));
    assert!(subscribes(&mut server.client("b"), &long(200)));
    drop(first);
    eventually("there is room again", || subscribes(&mut second, &long(200)).then_some(()));
}

#[test]
fn overlapping_imports_do_not_multiply_the_memory_of_a_match() {
    let import = |stars: usize| {
        let tokens: Vec<_> = (0..8).map(|at| ["x", "*"][stars >> at & 1]).collect();
        format!("{{stream: {{account: A, subject: '{}'}}}}\n", tokens.join("."))
    };
    let [many, two] = [256, 2].map(|count| (0..count).map(import).collect::<String>());
    let server = Server::start(&format!(
        "accounts {{
            A {{ users: [{{user: a, password: a}}], exports: [{{stream: '>'}}] }}
            B {{ users: [{{user: b, password: b}}], imports: [{many}] }}
            C {{ users: [{{user: c, password: c}}], imports: [{two}] }}
        }}"
    ));
    let [mut exporter, mut importer, mut bystander] = ["a", "b", "c"].map(|it| server.client(it));
    for _ in 0..100 {
        (0..100).for_each(|_| _ = importer.subscribe("> group"));
        importer.flush();
    }
    let own = bystander.subscribe(">");
    bystander.flush();
    let before = server.peak_memory();
    exporter.publish("x.x.x.x.x.x.x.x", "", "", "");
    exporter.flush();
    let grown = server.peak_memory().saturating_sub(before);
    assert!(grown < 80, "{grown} MiB");
    assert_eq!(bystander.drain(own).len(), 2);
    eventually("it warns", || {
        exporter.publish("x.x.x.x.x.x.x.x", "", "", "");
        exporter.flush();
        // A new subscription ends the cached match, and warnings are rate limited.
        bystander.subscribe(">");
        server.log().contains("overlapping stream imports").then_some(())
    });
}
