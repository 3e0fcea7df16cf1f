//! The loaded accounts: by name, by the accounts that they import from, and by their expiries.

use super::Known;
use crate::base::sorted::{SortedMap, SortedSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The loaded accounts. Each index holds pairs of a key and an account's name.
#[derive(Debug, Default)]
pub(super) struct Loaded {
    by_name: SortedMap<String, Arc<Known>>,
    by_exporter: SortedSet<(String, Arc<str>)>,
    by_expiry: SortedSet<(i64, Arc<str>)>,
}

impl Loaded {
    pub fn by_name(&self) -> &SortedMap<String, Arc<Known>> {
        &self.by_name
    }

    /// Adds an account; returns the one that it replaces.
    pub fn insert(&mut self, name: String, known: Arc<Known>) -> Option<Arc<Known>> {
        let (before, shared) = (self.remove(&name), Arc::<str>::from(name.as_str()));
        self.by_exporter.extend(known.exporters().map(|key| (key.to_owned(), shared.clone())));
        self.by_expiry.extend(known.expiries().map(|key| (key, shared.clone())));
        self.by_name.insert(name, known);
        before
    }

    pub fn remove(&mut self, name: &str) -> Option<Arc<Known>> {
        let (known, name) = (self.by_name.remove(name)?, Arc::<str>::from(name));
        for key in known.exporters() {
            self.by_exporter.remove(&(key.to_owned(), name.clone()));
        }
        for key in known.expiries() {
            self.by_expiry.remove(&(key, name.clone()));
        }
        Some(known)
    }

    /// The accounts whose claims import from one of these.
    pub fn importers_of(&self, exporters: &SortedSet<String>) -> SortedSet<String> {
        let found = exporters.iter().flat_map(|exporter| {
            let from = self.by_exporter.range((exporter.clone(), Arc::default())..);
            from.take_while(move |(key, _)| key == exporter)
        });
        found.map(|(_, name)| name.to_string()).collect()
    }

    /// The first Unix second after `after` at which an account or an activation expires.
    pub fn next_expiry(&self, after: i64) -> Option<i64> {
        self.by_expiry.range((after.checked_add(1)?, Arc::default())..).next().map(|(at, _)| *at)
    }

    /// The accounts that expire in these Unix seconds, or have an activation that does.
    pub fn expiring(&self, due: &RangeInclusive<i64>) -> SortedSet<String> {
        let from = self.by_expiry.range((*due.start(), Arc::default())..);
        from.take_while(|(at, _)| due.contains(at)).map(|(_, name)| name.to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::claims::account::Import;
    use crate::auth::claims::{Account, Claims};
    use std::sync::Once;

    fn known(exporter: &str, expires: i64, activation_expires: i64) -> Arc<Known> {
        let imports = vec![Import { account: exporter.into(), ..Default::default() }];
        let body = Account { imports, ..Default::default() };
        Arc::new(Known {
            claims: Claims { expires, body, ..Default::default() },
            tokens: vec![Some(Claims { expires: activation_expires, ..Default::default() })],
            jwt: String::new(),
            since: Default::default(),
            loaded_ns: 0,
            removed: false,
            loading: tokio::sync::watch::channel(()).1,
            defaults: Default::default(),
            checkers: Arc::default(),
            permission_tokens: Arc::default(),
            data_warning: Once::new(),
        })
    }

    #[test]
    fn only_the_latest_claims_of_an_account_count() {
        let names = |names: &str| names.chars().map(String::from).collect::<SortedSet<_>>();
        let mut loaded = Loaded::default();
        loaded.insert("A".into(), known("X", 10, 20));
        loaded.insert("B".into(), known("X", 0, 20));
        assert_eq!(loaded.importers_of(&names("X")), names("AB"));
        assert_eq!([9, 10, 20].map(|after| loaded.next_expiry(after)), [Some(10), Some(20), None]);
        assert!(loaded.insert("A".into(), known("Y", 30, 30)).is_some());
        assert_eq!(loaded.importers_of(&names("X")), names("B"));
        assert_eq!(loaded.expiring(&(10..=20)), names("B"));
        loaded.remove("B");
        assert_eq!(loaded.importers_of(&names("XY")), names("A"));
        assert_eq!(loaded.next_expiry(1), Some(30));
    }
}
