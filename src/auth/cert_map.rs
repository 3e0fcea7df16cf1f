//! Finds the user for a client certificate (`verify_and_map`).
//!
//! The search tries these in order: e-mail addresses, host names and URIs among the alternative
//! names; then the subject as a distinguished name (in its own order, then in any), as text with
//! its domain components, and as text. Go: `auth.go checkClientTLSCertSubject`.

use super::directory::{Directory, KnownUser};
use super::dn::Dn;
use super::users::ConnectionType;
use crate::base::sorted::Sort as _;
use crate::base::text::quote;
use crate::wire::x509::PeerCert;

/// Finds the user for `cert` that may use this `connection` type, with lines for the debug log
/// about the search.
pub(super) fn find_user<'a>(
    directory: &'a Directory,
    cert: Option<&PeerCert>,
    connection: ConnectionType,
) -> (Option<&'a KnownUser>, Vec<String>) {
    let Some(cert) = cert else {
        return (None, vec!["User required in cert, no TLS connection state".to_owned()]);
    };
    let alternatives = [("email", &cert.emails), ("SAN", &cert.dns_names), ("URI", &cert.uris)];
    if cert.subject.is_empty() && alternatives.iter().all(|(_, names)| names.is_empty()) {
        return (None, vec!["User required in cert, none found".to_owned()]);
    }
    let named = |name: &str| {
        let user = directory.users.get(name).filter(|user| user.allows(connection));
        user.filter(|_| !name.is_empty())
    };
    let mut log = Vec::new();
    for (kind, names) in alternatives {
        if let Some(user) = names.iter().find_map(|name| named(name)) {
            log.push(format!("Using {kind} found in cert for auth [{}]", quoted(&user.name)));
            return (Some(user), log);
        }
    }
    let text = &cert.subject_known;
    if let Some(subject) = Dn::from_rdns(&cert.rdns) {
        if let Some(user) = by_distinguished_name(directory, &subject, connection) {
            log.push(format!("Using DistinguishedNameMatch for auth [{}]", quoted(&user.name)));
            return (Some(user), log);
        }
        log.push(format!("DistinguishedNameMatch could not be used for auth [{}]", quoted(text)));
    }
    let components = cert.domain_components();
    if !components.is_empty() {
        let full = format!("{text},{components}");
        if let Some(user) = named(&full) {
            log.push(format!("Using RDNSequence for auth [{}]", quoted(&full)));
            return (Some(user), log);
        }
        log.push(format!("RDNSequence could not be used for auth [{}]", quoted(&full)));
    }
    let user = named(text);
    log.push(match user {
        Some(_) => format!("Using certificate subject for auth [{}]", quoted(text)),
        None => format!("User in cert [{}], not found", quoted(text)),
    });
    (user, log)
}

fn by_distinguished_name<'a>(
    directory: &'a Directory,
    subject: &Dn,
    connection: ConnectionType,
) -> Option<&'a KnownUser> {
    let mut candidates: Vec<_> = directory
        .users
        .values()
        .filter(|user| user.allows(connection))
        .filter_map(|user| Some((user, Dn::parse(&user.name)?)))
        .collect();
    // Two users' DNs may differ only in RDN order. Sort, so that the choice does not depend on a
    // hash seed.
    candidates.order_by(|(a, _), (b, _)| a.name.cmp(&b.name));
    let find = |same: fn(&Dn, &Dn) -> bool| {
        candidates.iter().find(|(_, dn)| same(dn, subject)).map(|(user, _)| *user)
    };
    find(Dn::equals).or_else(|| find(Dn::equals_reordered))
}

fn quoted(text: &str) -> String {
    quote(text.as_bytes())
}
