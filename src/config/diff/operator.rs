//! Reload rules for operator mode.

use super::{Compared, ReloadError};
use crate::config::operator::{OperatorOptions, Resolver};

/// Trusted operators, trusted keys and the resolver type are fixed at startup. Preloaded accounts
/// and the resolver URL may change.
pub(super) fn compare(old: &OperatorOptions, new: &OperatorOptions) -> Compared {
    if old.operators != new.operators {
        let names = |options: &OperatorOptions| {
            list(options.operators.iter().map(|operator| &operator.claims.subject[..]))
        };
        let (old, new) = (names(old), names(new));
        return Err(ReloadError::Fixed { field: "TrustedOperators", old, new });
    }
    if old.trusted_keys != new.trusted_keys {
        let keys = |options: &OperatorOptions| list(options.trusted_keys.iter().map(|k| &k[..]));
        let (old, new) = (keys(old), keys(new));
        return Err(ReloadError::Fixed { field: "TrustedKeys", old, new });
    }
    let refused = |text: &str| Err(ReloadError::Invalid(text.to_owned()));
    match (&old.resolver, &new.resolver) {
        (old, new) if old == new => Ok(Vec::new()),
        (Some(Resolver::Url(_)), Some(Resolver::Url(_))) => Ok(Vec::new()),
        (Some(_), Some(_)) => refused("config reload does not support another account resolver"),
        _ => refused("config reload does not support moving to or from an account resolver"),
    }
}

fn list<'a>(items: impl Iterator<Item = &'a str>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(" "))
}
