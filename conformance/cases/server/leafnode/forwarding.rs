//! Messages and interest that must cross leaf connections, or must not.

use crate::Cx;
use crate::cases::leafs::{hub, node, url};
use crate::cases::traffic::{crossing, log_in};

crate::cases! {
    "server/leafnode_test.go",
    better a_message_that_is_imported_twice => "leaf-imports-twice",
}

const IMPORTS: &str = "accounts {
    X { users: [{user: x, password: x}], exports: [{stream: '>'}] }
    Y {
        users: [{user: y, password: y}]
        imports: [
            {stream: {account: X, subject: 'f.*'}, prefix: a}
            {stream: {account: X, subject: 'f.>'}, prefix: b}
            {stream: {account: X, subject: 'barrier.>'}}
        ]
    }
}";

async fn a_message_that_is_imported_twice(cx: Cx) {
    let hub = hub(&cx, "", IMPORTS).await;
    let edge = node(&cx, &format!("{{url: '{}'}}", url(&hub, "y:y@").await), "").await;
    let (mut from, mut to) = (log_in(hub.addr(), "x").await, log_in(edge.addr(), "").await);
    for subs in ["SUB a.> 1\r\nSUB b.> 2\r\n", "SUB a.> q 1\r\nSUB b.> r 2\r\n"] {
        to.send(subs).await;
        let mut subjects = crossing(&mut from, &mut to, &["f.1"]).await;
        subjects.sort();
        match cx.on_upstream() {
            true => assert_eq!(subjects.len(), 1),
            false => assert_eq!(subjects, ["a.f.1", "b.f.1"]),
        }
        to.send("UNSUB 1\r\nUNSUB 2\r\n").await;
    }
}
