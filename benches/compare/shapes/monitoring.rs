//! Small monitoring requests beside many connections, each in an account of its own.

use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};

use super::run::{Run, same};
use super::setup::Feature;
use super::subscribers::tenant;
use super::{Shape, Work, shape};
use crate::client::{Request, document};
use crate::sample::Sample;
use crate::{Result, crowd};

const REQUESTS: u64 = 1000;

pub const SHAPES: &[Shape] = &[
    beside_tenants("monitor-statsz", "statistics of a server with # tenants", |run| {
        ask(run, "SERVER.#.STATSZ", json!({}), "/statsz/active_accounts", run.size + 2)
    }),
    beside_tenants("monitor-varz", "its VARZ", |run| {
        ask(run, "SERVER.#.VARZ", json!({}), "/data/system_account", "$SYS")
    }),
    beside_tenants("monitor-page", "ten of # connections", |run| {
        ask(run, "SERVER.#.CONNZ", json!({ "limit": 10 }), "/data/num_connections", 10)
    }),
    beside_tenants("monitor-tenant", "the connections of one of # tenants", |run| {
        ask(run, "SERVER.#.CONNZ", json!({ "acc": "T7" }), "/data/num_connections", 1)
    }),
    beside_tenants("monitor-account", "details of one of # accounts", |run| {
        let pointer = "/data/account_detail/client_connections";
        ask(run, "SERVER.#.ACCOUNTZ", json!({ "account": "T7" }), pointer, 1)
    }),
    beside_tenants("monitor-subscribers", "subscribers of a subject in one of # accounts", |run| {
        ask(run, "ACCOUNT.NSUBS", json!({ "acc": "T7", "subject": "tenant.7.x" }), "", 1)
    }),
];

const fn beside_tenants(name: &'static str, title: &'static str, work: Work) -> Shape {
    shape(name, 2000, title, work).with(Feature::Importers)
}

/// Repeats a request, whose answer must have `due` at the JSON pointer. `#` stands for the server's id.
fn ask(
    run: &mut Run,
    subject: &str,
    body: Value,
    pointer: &str,
    due: impl Into<Value>,
) -> Result<Sample> {
    let (target, due) = (&run.target, due.into());
    let _tenants = crowd::open(run.size as usize, |n| tenant(target, n as u64))?;
    if run.replicas > 1 {
        // Servers that have just met ask each other about every account, and no event marks the end.
        sleep(Duration::from_secs(3));
    }
    run.system.send(&Request::new("$SYS.REQ.USER.INFO", ""), Some(0));
    let user = run.system.receive(document)?;
    let id = user["server"]["id"].as_str().ok_or("an answer without its server")?;
    let subject = format!("$SYS.REQ.{}", subject.replace('#', id));
    run.measure(REQUESTS, |run| {
        let requests = (0..REQUESTS).map(|_| Request::new(&subject, body.to_string()));
        run.system.ask_all(1, requests, |_, answer| {
            same(pointer, document(answer)?.pointer(pointer), Some(&due))
        })
    })
}
