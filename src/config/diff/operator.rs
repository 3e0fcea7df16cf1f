//! Reload rules for operator mode.

use super::{Compared, ReloadError};
use crate::config::operator::OperatorOptions;

/// Trusted operators and keys are fixed at startup, and so is whether there is a resolver.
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
    if old.resolver.is_some() != new.resolver.is_some() {
        let text = "config reload does not support moving to or from an account resolver";
        return Err(ReloadError::Invalid(text.to_owned()));
    }
    Ok(Vec::new())
}

fn list<'a>(items: impl Iterator<Item = &'a str>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(" "))
}
