//! Compiles equal permissions once, however many connections have them.

use super::permissions::Checker;
use super::users::Permissions;
use crate::base::weak_map::WeakMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// The compiled permissions that are in use, by their hash.
#[derive(Debug, Default)]
pub(crate) struct Checkers(WeakMap<u64, Checker>);

impl Checkers {
    /// The checker of `permissions`; calls `compile` only if nobody has one.
    pub(crate) fn share<E>(
        &self,
        permissions: &Permissions,
        compile: impl FnOnce() -> Result<Checker, E>,
    ) -> Result<Arc<Checker>, E> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(permissions);
        let is_equal = |checker: &Arc<Checker>| checker.listed() == permissions;
        if let Some(shared) = self.0.get(&hash).filter(is_equal) {
            return Ok(shared);
        }
        let own = Arc::new(compile()?);
        let first = self.0.get_or_insert_with(hash, || own.clone());
        Ok(if is_equal(&first) { first } else { own })
    }
}
