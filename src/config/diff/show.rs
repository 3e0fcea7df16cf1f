//! Values in the log, as Go's `%v` prints them.

use crate::base::duration::GoDuration;
use crate::base::secret::Secret;
use crate::config::jetstream::{StoreCipher, TpmOptions};
use crate::config::operator::AuthCallout;
use crate::config::options::WriteTimeoutPolicy;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

/// A value as the log shows it.
pub(super) trait Show {
    fn show(&self) -> String;
}

macro_rules! show_by_display {
    ($($type:ty),*) => {$(
        impl Show for $type {
            fn show(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

show_by_display!(String, bool, i64, i32, u8, StoreCipher);

impl Show for Vec<String> {
    fn show(&self) -> String {
        format!("[{}]", self.join(" "))
    }
}

impl Show for Duration {
    fn show(&self) -> String {
        GoDuration(i64::try_from(self.as_nanos()).unwrap_or(i64::MAX)).to_string()
    }
}

impl Show for WriteTimeoutPolicy {
    fn show(&self) -> String {
        match self {
            Self::Default => "",
            Self::Close => "close",
            Self::Retry => "retry",
        }
        .to_owned()
    }
}

/// Redacts the secret.
impl Show for Secret {
    fn show(&self) -> String {
        if self.is_empty() { String::new() } else { format!("{self:?}") }
    }
}

impl Show for TpmOptions {
    fn show(&self) -> String {
        let Self { keys_file, key_password, srk_password, pcr } = self;
        format!("{{{keys_file} {} {} {pcr}}}", key_password.show(), srk_password.show())
    }
}

impl Show for Option<AuthCallout> {
    fn show(&self) -> String {
        format!("{self:?}")
    }
}

impl<T: Display> Show for BTreeMap<String, T> {
    fn show(&self) -> String {
        let entries: Vec<String> = self.iter().map(|(k, v)| format!("{k}:{v}")).collect();
        format!("map[{}]", entries.join(" "))
    }
}
