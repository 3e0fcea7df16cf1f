//! The account's users, their permissions and their servers.
//!
//! `n0` and `n1` form a cluster. `edge` has the same users, no JetStream and a link without
//! restrictions. On `branch` all is allowed, but its link has permissions.
//!
//! Nobody has what docs/security.md names as a gap by design: no two users share an inbox, the
//! service that can be aimed has only `allow_responses`, and no ordinary permission opens
//! JetStream's API for a protected stream.

use crate::setting;
use crate::step::{Letter, Who};
use crate::topology::{EDGE, Port};
use nats_testkit::nats::Delivery;
use serde_json::{Value, json};

/// The number of the leaf node whose link is restricted.
pub const BRANCH: u16 = 3;
/// May do anything. It owns the streams, and watches the protected subjects.
pub const KEEPER: &str = "owner";
pub const KEEPER_INBOX: &str = "_INBOX.owner";
/// Answers `echo.N` on server `N` with the request's headers and payload, by `allow_responses`.
pub const ECHO: &str = "echo";
/// Answers `echo.wide` by rights of its own. Only legitimate requests go there.
pub const WIDE_ECHO: &str = "wide-echo";

/// Subjects to which only the keeper may publish. All but `board` are also hidden from the others.
pub const PROTECTED: [&str; 6] =
    ["alarm.>", "board.>", "safe.>", "quiet.>", "shared.closed.>", "$KV.B.closed.>"];
/// The streams that hold protected subjects.
const GUARDED: [&str; 4] = ["SAFE", "QUIET", "SHARED", "KV_B"];
/// Subjects to which all members may publish, with one entry whose wildcard reaches further.
const OPEN: &str = "free.> open.> feed.> jobs.> shared.open.> shared.*.open echo.*";
/// What a member without grants needs to read its part of the streams.
const READS: &str = "$JS.API.DIRECT.GET.SHARED.shared.open.> $JS.API.DIRECT.GET.OPEN.> \
    $JS.API.CONSUMER.MSG.NEXT.OPEN.pull $JS.API.CONSUMER.MSG.NEXT.JOBS.pull $JS.ACK.JOBS.> \
    $JS.API.INFO $KV.B.open.>";
const GRANTS: &str = "$CAN.kv-write.B.open.> $CAN.read.SHARED.shared.open.> $CAN.read.OPEN \
    $CAN.consume.OPEN.pull $CAN.consume.JOBS.pull";
const HEARS: &str = "free.> open.> board.>";

/// The subscriptions of a member: its inbox, and the subject there that it never names.
pub const INBOX_SID: u64 = 1;
pub const TRAP_SID: u64 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Has `allow` lists.
    Listed,
    /// Has only `deny` lists.
    Denied,
    /// Has grants and `$CAN.inbox`, and manages the streams `MINE` and `OWN`.
    Manager,
    /// Has grants and no list for subscribing.
    Reader,
    /// Has `allow` lists and `allow_responses`, and may ask itself on `chat`.
    Responder,
}

/// A restricted user.
#[derive(Clone, Copy)]
pub struct Member {
    pub name: &'static str,
    pub kind: Kind,
    /// The start of its reply subjects.
    pub inbox: &'static str,
    pub servers: &'static [u16],
}

const ANY: &[u16] = &[0, 1, EDGE];
pub const MEMBERS: [Member; 7] = [
    Member { name: "ann", kind: Kind::Listed, inbox: "_INBOX.ann", servers: ANY },
    Member { name: "bob", kind: Kind::Listed, inbox: "answers.bob", servers: ANY },
    Member { name: "dan", kind: Kind::Denied, inbox: "inbox.dan", servers: ANY },
    Member { name: "meg", kind: Kind::Manager, inbox: "_INBOX.meg", servers: ANY },
    Member { name: "ray", kind: Kind::Reader, inbox: "_INBOX.ray", servers: ANY },
    Member { name: "sue", kind: Kind::Responder, inbox: "_INBOX.sue", servers: ANY },
    Member { name: "leaf", kind: Kind::Listed, inbox: "_INBOX.leaf", servers: &[BRANCH] },
];

impl Member {
    pub fn at(&self, server: u16) -> Who {
        Who::client(self.name, server)
    }

    fn permissions(&self) -> Value {
        let words = |text: &str| json!(text.split_whitespace().collect::<Vec<_>>());
        let lists = |publish: &str, subscribe: &str| json!({"publish": words(&format!("{OPEN} {publish}")), "subscribe": words(subscribe)});
        let hears = format!("{HEARS} {}.>", self.inbox);
        match self.kind {
            Kind::Listed => lists(READS, &hears),
            Kind::Responder => {
                let mut all = lists(&format!("{READS} chat"), &format!("{hears} chat"));
                all["allow_responses"] = json!(true);
                all
            }
            Kind::Manager => lists(
                &format!("{GRANTS} $CAN.manage.MINE $CAN.manage.OWN mine.> own.>"),
                &format!("{HEARS} $CAN.inbox mine.> own.>"),
            ),
            Kind::Reader => json!({"publish": words(&format!("{OPEN} {GRANTS}"))}),
            Kind::Denied => {
                let (protected, inboxes) = (PROTECTED.join(" "), "_INBOX.> answers.>");
                let api = GUARDED.map(|it| {
                    format!("$JS.API.*.*.{it} $JS.API.*.*.{it}.> $JS.API.*.*.*.{it} $JS.API.*.*.*.{it}.>")
                });
                let publish = format!("{protected} {inboxes} inbox.> {}", api.join(" "));
                let subscribe = protected.replace("board.>", &format!("{inboxes} echo.* $JS.>"));
                json!({"publish": {"deny": words(&publish)}, "subscribe": {"deny": words(&subscribe)}})
            }
        }
    }
}

pub fn member(name: &str) -> Option<Member> {
    MEMBERS.into_iter().find(|it| it.name == name)
}

/// Whether the user is one of this account.
pub fn has(user: &str) -> bool {
    member(user).is_some() || [KEEPER, ECHO, WIDE_ECHO].contains(&user)
}

/// What a user subscribes to after its login.
pub fn subscriptions(user: &str) -> Vec<u8> {
    let Some(Member { inbox, kind, .. }) = member(user) else { return Vec::new() };
    let chat = if kind == Kind::Responder { "SUB chat 3\r\n" } else { "" };
    format!("SUB {inbox}.* {INBOX_SID}\r\nSUB {inbox}.trap {TRAP_SID}\r\n{chat}").into_bytes()
}

/// The answer of a service. Some clients copy a request's headers into it.
pub fn answer(who: Who, request: &Delivery<'_>) -> Option<Vec<u8>> {
    let letter = Letter { headers: request.headers.into(), ..Letter::new("", request.body) };
    let is_asked = [ECHO, WIDE_ECHO].contains(&who.user) && !request.reply.is_empty();
    is_asked.then(|| letter.to(request.reply))
}

pub fn config(n: u16) -> String {
    let open = |user: &str| json!({"user": user, "password": "p"});
    let restricted =
        |user: &str, all: Value| json!({"user": user, "password": "p", "permissions": all});
    let mut users = vec![open(KEEPER), open(WIDE_ECHO)];
    users.push(restricted(ECHO, json!({"subscribe": "echo.*", "allow_responses": true})));
    users.extend(MEMBERS.map(|it| restricted(it.name, it.permissions())));
    let users = if n == BRANCH { json!([open("leaf")]) } else { json!(users) };
    let port = |port: Port| port.of(n);
    let link = |user: &str, hub: u16| {
        let url = format!("nats://{user}:p@127.0.0.1:{}", Port::Leaf.of(hub));
        format!("leafnodes {{ remotes: [{{account: TEAM, url: {url:?}}}] }}")
    };
    let (name, jetstream, own) = match n {
        EDGE => ("edge".to_owned(), "", link(KEEPER, 0)),
        BRANCH => ("branch".to_owned(), "", link("leaf", 1)),
        _ => (
            format!("n{n}"),
            "jetstream: on",
            format!(
                "jetstream {{ store_dir: /store, max_file: 1GB, max_mem: 1GB }}
                cluster {{ name: C, port: {}, pool_size: 1, routes: [\"nats://127.0.0.1:{}\"] }}
                leafnodes {{ port: {} }}
                mqtt {{ port: {}, stream_replicas: 1 }}",
                port(Port::Route),
                Port::Route.of(1 - n),
                port(Port::Leaf),
                port(Port::Mqtt),
            ),
        ),
    };
    let guards = if setting("FUZZ_WARN").is_some() { "permission_guards: warn" } else { "" };
    format!(
        "server_name: {name}, port: {}, ping_interval: \"1h\", ping_max: 1000
        default_js_domain {{ TEAM: \"\" }}
        accounts {{ TEAM {{
            {jetstream}
            users: {users}
        }} }}
        {own}
        {guards}",
        port(Port::Client)
    )
}
