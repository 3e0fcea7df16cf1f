//! Memory does not grow with the product of an account's subscriptions and imports.

use crate::kit::Server;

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
