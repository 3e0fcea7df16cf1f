//! The `tls` block in a reload: every option that new handshakes use may change.

use super::show::Show;
use super::{Compared, fixed};
use crate::tls::TlsOptions;
use std::collections::BTreeSet;

/// Compares the blocks. Certificates may have changed even if the names of their files have not:
/// `same_files` says whether they are the same.
pub(super) fn compare(
    old: Option<&TlsOptions>,
    new: Option<&TlsOptions>,
    same_files: bool,
) -> Compared {
    let none = TlsOptions::default();
    let (a, b) = (old.unwrap_or(&none), new.unwrap_or(&none));
    fixed("TLSMap")(&a.map, &b.map)?;
    fixed("TLSRateLimit")(&a.rate_limit, &b.rate_limit)?;
    let mut lines = match (old, new) {
        (None, None) => return Ok(Vec::new()),
        // Upstream always reports a block with a `ca_file` as changed.
        (Some(old), Some(new)) if same_files && new.ca_file.is_empty() && same(old, new) => {
            Vec::new()
        }
        (_, Some(_)) => vec!["Reloaded: tls = enabled".to_owned()],
        (Some(_), None) => vec!["Reloaded: tls = disabled".to_owned()],
    };
    if a.pinned_certs != b.pinned_certs {
        lines.push(format!("Reloaded: {} pinned_certs", b.pinned_certs.len()));
    }
    if a.handshake_first != b.handshake_first {
        let first = b.handshake_first;
        lines.push(format!("Reloaded: Client TLS handshake first: {first}"));
    }
    if a.handshake_first_fallback != b.handshake_first_fallback {
        let delay = b.handshake_first_fallback.unwrap_or_default().show();
        lines.push(format!("Reloaded: Client TLS handshake first fallback delay: {delay}"));
    }
    Ok(lines)
}

/// Whether two blocks have the same handshake settings, apart from their files.
fn same(old: &TlsOptions, new: &TlsOptions) -> bool {
    // Files are compared by content, and the other cleared fields have their own log lines.
    let essence = |tls: &TlsOptions| TlsOptions {
        cert_file: String::new(),
        key_file: String::new(),
        certs: Vec::new(),
        timeout: None,
        pinned_certs: BTreeSet::new(),
        handshake_first: false,
        handshake_first_fallback: None,
        ..tls.clone()
    };
    essence(old) == essence(new)
}
