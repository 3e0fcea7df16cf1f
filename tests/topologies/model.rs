//! Who must get a message. It depends on the accounts alone, not on where clients are connected.

use nats_server::base::Rng;

pub const ACCOUNTS: [&str; 3] = ["A", "B", "C"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Stream,
    Service,
}

/// An import of all subjects below `there`.
#[derive(Clone, Debug)]
pub struct Import {
    pub kind: Kind,
    pub importer: &'static str,
    pub exporter: &'static str,
    pub there: String,
    pub here: String,
}

/// An account in which a message appears, and its subject there.
pub type Place = (&'static str, String);

/// An account exports its events as a stream, and its requests as a service and as a stream.
pub fn offers(account: &str) -> [(Kind, String); 3] {
    let (events, requests) = (format!("events.{account}"), format!("requests.{account}"));
    [(Kind::Stream, events), (Kind::Service, requests.clone()), (Kind::Stream, requests)]
}

pub fn draw_imports(rng: &mut Rng) -> Vec<Import> {
    let mut imports = Vec::new();
    for importer in ACCOUNTS {
        for exporter in ACCOUNTS.into_iter().filter(|exporter| *exporter != importer) {
            for (kind, there) in offers(exporter) {
                let here = match rng.below(4) {
                    0 => there.clone(),
                    1 => format!("imported.{there}"),
                    _ => continue,
                };
                imports.push(Import { kind, importer, exporter, there, here });
            }
        }
    }
    imports
}

/// Where a message appears. Each plain subscriber of a place gets it once, and so does one member of
/// each queue group.
#[derive(Debug)]
pub struct Places {
    pub certain: Vec<Place>,
    /// As upstream, the importers of a stream see a relayed request only on other servers.
    pub possible: Vec<Place>,
}

/// The places of a message that is published in `account`.
pub fn places(
    imports: &[Import],
    account: &'static str,
    subject: &str,
    is_request: bool,
) -> Places {
    let (mut certain, mut possible) = (with_streams(imports, account, subject), Vec::new());
    for service in imports.iter().filter(|one| one.kind == Kind::Service && one.importer == account)
    {
        let Some(rest) = subject.strip_prefix(&service.here) else { continue };
        let relayed = with_streams(imports, service.exporter, &format!("{}{rest}", service.there));
        // A message does not come back to its account.
        for place in relayed.into_iter().filter(|(there, _)| *there != account) {
            let is_certain = !is_request || place.0 == service.exporter;
            if is_certain { &mut certain } else { &mut possible }.push(place);
        }
    }
    Places { certain, possible }
}

/// A place, and those of the accounts that import it as a stream. They pass it on to nobody.
fn with_streams(imports: &[Import], account: &'static str, subject: &str) -> Vec<Place> {
    let streams = imports.iter().filter(|one| one.kind == Kind::Stream && one.exporter == account);
    let seen = |stream: &Import| {
        Some((stream.importer, format!("{}{}", stream.here, subject.strip_prefix(&stream.there)?)))
    };
    [(account, subject.to_owned())].into_iter().chain(streams.filter_map(seen)).collect()
}
