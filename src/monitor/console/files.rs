//! The page's files, compiled into the server.

use crate::monitor::reply::{Headers, Reply, VARY};

macro_rules! files {
    ($($name:literal,)*) => { &[$(($name, include_bytes!(concat!("page/", $name)))),*] };
}

const FILES: &[(&str, &[u8])] = files![
    "data/cache.js",
    "data/connections.js",
    "data/jetstream.js",
    "data/letters.js",
    "data/messages.js",
    "data/mqtt.js",
    "data/objects.js",
    "data/reload.js",
    "data/search.js",
    "data/servers.js",
    "data/session.js",
    "data/trends.js",
    "findings/clients.js",
    "findings/consumers.js",
    "findings/extensions.js",
    "findings/finding.js",
    "findings/groups.js",
    "findings/servers.js",
    "findings/streams.js",
    "icon.svg",
    "index.html",
    "main.js",
    "nats/bytes.js",
    "nats/client.js",
    "nats/credentials.js",
    "nats/json.js",
    "nats/subjects.js",
    "nats/wire.js",
    "screens/buckets.js",
    "screens/connections.js",
    "screens/consumer.js",
    "screens/consumers.js",
    "screens/keys.js",
    "screens/letters.js",
    "screens/live.js",
    "screens/messages.js",
    "screens/mqtt.js",
    "screens/objects.js",
    "screens/overview.js",
    "screens/restore.js",
    "screens/server.js",
    "screens/servers.js",
    "screens/stream.js",
    "screens/streams.js",
    "screens/trace.js",
    "style.css",
    "ui/chart.js",
    "ui/dialog.js",
    "ui/dom.js",
    "ui/format.js",
    "ui/login.js",
    "ui/map.js",
    "ui/message.js",
    "ui/settings.js",
    "ui/shell.js",
    "ui/table.js",
    "ui/view.js",
    "ui/widgets.js",
];

/// The page runs only its own files, connects only to its own server, and is in nobody's frame.
/// Trusted Types make the browser refuse every assignment that would parse text as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! headers {
    ($content_type:literal) => {
        &[
            ("content-type", $content_type),
            ("content-security-policy", POLICY),
            ("x-content-type-options", "nosniff"),
            ("referrer-policy", "no-referrer"),
            // After an upgrade of the server, old and new modules must not meet.
            ("cache-control", "no-cache"),
            VARY,
        ]
    };
}

/// The file of this name.
pub fn get(name: &str) -> Option<Reply> {
    let (_, content) = FILES.iter().find(|(known, _)| *known == name)?;
    let headers: Headers = match name.rsplit_once('.')?.1 {
        "html" => headers!("text/html; charset=utf-8"),
        "css" => headers!("text/css; charset=utf-8"),
        "svg" => headers!("image/svg+xml"),
        _ => headers!("text/javascript; charset=utf-8"),
    };
    Some(Reply::file(headers, content))
}
