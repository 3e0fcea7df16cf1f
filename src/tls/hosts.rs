//! The alternative names of certificates: whether they cover a host, and whether the constraints of
//! an authority allow them. The rules are those of Go's `crypto/x509`.

use rustls::pki_types::ServerName;
use std::net::IpAddr;
use x509_parser::extensions::{GeneralName, GeneralSubtree, NameConstraints};
use x509_parser::prelude::X509Certificate;

/// The alternative names of a certificate; `None` if they are unreadable.
fn names<'a>(cert: &'a X509Certificate<'_>) -> Option<&'a [GeneralName<'a>]> {
    let names = cert.subject_alternative_name().ok()?;
    Some(names.map_or(&[][..], |names| &names.value.general_names))
}

/// Whether `cert` was issued for `host`. The common name does not count.
pub(super) fn covers(cert: &X509Certificate<'_>, host: &ServerName<'_>) -> bool {
    let host = host.to_str();
    let wanted = host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
    let host = host.strip_suffix('.').unwrap_or(&host);
    names(cert).unwrap_or_default().iter().any(|name| match (name, wanted) {
        (GeneralName::IPAddress(bytes), Some(_)) => address(bytes) == wanted,
        (GeneralName::DNSName(name), None) => match name.strip_prefix("*.") {
            Some(domain) => {
                host.split_once('.').is_some_and(|(_, d)| d.eq_ignore_ascii_case(domain))
            }
            None => name.eq_ignore_ascii_case(host),
        },
        _ => false,
    })
}

/// The hosts and addresses that `cert` was issued for.
pub(super) fn listed(cert: &X509Certificate<'_>) -> Vec<String> {
    let shown = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => address(bytes).map(|ip| ip.to_string()),
        _ => None,
    };
    names(cert).unwrap_or_default().iter().filter_map(shown).collect()
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|ip| ip.to_canonical())
}

/// Whether [`allow`] evaluates all of the constraints.
pub(super) fn are_known(constraints: &NameConstraints<'_>) -> bool {
    let permitted = constraints.permitted_subtrees.iter().flatten();
    let mut all = permitted.chain(constraints.excluded_subtrees.iter().flatten());
    all.all(|subtree| {
        matches!(
            subtree.base,
            GeneralName::DNSName(_)
                | GeneralName::RFC822Name(_)
                | GeneralName::URI(_)
                | GeneralName::IPAddress(_)
        )
    })
}

/// Whether an authority's constraints allow all alternative names of `cert`. They do not if that
/// takes more comparisons than are `left`.
pub(super) fn allow(
    constraints: &NameConstraints<'_>,
    cert: &X509Certificate<'_>,
    left: &mut usize,
) -> bool {
    let permitted = constraints.permitted_subtrees.as_deref().unwrap_or_default();
    let excluded = constraints.excluded_subtrees.as_deref().unwrap_or_default();
    let is_allowed = |name: &GeneralName<'_>| {
        let within = |subtree: &GeneralSubtree<'_>| is_within(name, &subtree.base);
        let mut of_its_kind = permitted.iter().filter_map(within).peekable();
        (of_its_kind.peek().is_none() || of_its_kind.any(|is_within| is_within))
            && !excluded.iter().any(|subtree| may_be_within(name, &subtree.base))
    };
    let Some(names) = names(cert) else { return false };
    let comparisons = names.len().saturating_mul(permitted.len() + excluded.len());
    let Some(rest) = left.checked_sub(comparisons) else { return false };
    *left = rest;
    names.iter().all(is_allowed)
}

/// Whether `name` is within the subtree `base`; `None` if that is about another kind of name.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    Some(match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => is_in_domain(name, base),
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(base)) => {
            match (name.rsplit_once('@'), base.rsplit_once('@')) {
                (Some((_, host)), None) => is_in_domain(host, base),
                (Some(name), Some(base)) => name.0 == base.0 && name.1.eq_ignore_ascii_case(base.1),
                (None, _) => false,
            }
        }
        (GeneralName::URI(name), GeneralName::URI(base)) => {
            host_of(name).is_some_and(|host| is_in_domain(host, base))
        }
        (GeneralName::IPAddress(name), GeneralName::IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = name.iter().zip(network).zip(mask);
            name.len() == network.len() && bytes.all(|((a, b), mask)| a & mask == b & mask)
        }
        _ => return None,
    })
}

/// Like [`is_within`], and true if a wildcard could stand for a name within `base`, or the name has
/// no host to compare.
fn may_be_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> bool {
    let may = match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => {
            let domains = name.strip_prefix("*.").zip(base.split_once('.'));
            domains.is_some_and(|(domain, (_, other))| domain.eq_ignore_ascii_case(other))
        }
        (GeneralName::URI(name), GeneralName::URI(_)) => host_of(name).is_none(),
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(_)) => !name.contains('@'),
        _ => false,
    };
    may || is_within(name, base) == Some(true)
}

/// The host name of a URI; `None` if it has none, or an address.
fn host_of(uri: &str) -> Option<&str> {
    let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?.split(':').next()?;
    let is_name = !host.is_empty() && !host.contains(['[', '%']) && host.parse::<IpAddr>().is_err();
    is_name.then_some(host)
}

/// Whether `host` is `domain` or below it. A domain that begins with a dot covers only the latter.
fn is_in_domain(host: &str, domain: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let is_open = domain.is_empty() || domain.starts_with('.');
    let before = host.strip_suffix(&domain.to_ascii_lowercase());
    before.is_some_and(|before| is_open || before.is_empty() || before.ends_with('.'))
}
