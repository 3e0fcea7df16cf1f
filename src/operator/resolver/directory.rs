//! Stores account JWTs in a directory, one `<key>.jwt` file each, in upstream's layout.
//!
//! A full resolver keeps all JWTs until they expire. A cache keeps the most recently used ones,
//! each for its TTL. Go: `dirstore.go`.

use crate::auth::claims::{self, Account, Claims, ClaimsError};
use crate::auth::nkey::PublicKey;
use crate::base::Env;
use crate::base::fs::reason;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::text::decode_file;
use crate::config::operator::DirResolver;
use sha2::{Digest, Sha256};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

const EXTENSION: &str = ".jwt";
const FILE_MODE: u32 = 0o600;
/// The default number of accounts in a cache.
const CACHE_LIMIT: usize = 1000;
/// Longest time between two searches for expired files.
const EXPIRY_CHECK_MAX: Duration = Duration::from_secs(60);

/// Why a JWT cannot be read from the directory or written to it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// The account has no file.
    #[error("open {0}: no such file or directory")]
    Missing(String),
    /// The name is not a public key.
    #[error("invalid public key")]
    Name,
    /// The JWT is empty.
    #[error("invalid JWT")]
    Empty,
    /// The directory has reached its `limit`.
    #[error("jwt store is full")]
    Full,
    /// Accounts may not be deleted.
    #[error("store is not set up to for delete")]
    NoDelete,
    /// The JWT belongs to another account.
    #[error("jwt subject nkey and provided nkey do not match")]
    Subject,
    /// The JWT cannot be read.
    #[error("{0}")]
    Claims(#[from] ClaimsError),
    /// A file operation failed.
    #[error("{operation} {path}: {problem}")]
    Disk {
        /// The operation's name, such as `open`.
        operation: &'static str,
        path: String,
        problem: String,
    },
}

fn disk(operation: &'static str, path: &Path) -> impl Fn(std::io::Error) -> StoreError {
    move |error| match error.kind() {
        ErrorKind::NotFound => StoreError::Missing(path.display().to_string()),
        _ => StoreError::Disk {
            operation,
            path: path.display().to_string(),
            problem: reason(&error),
        },
    }
}

/// The index entry of a file.
#[derive(Clone, Copy, Debug)]
struct Item {
    hash: [u8; 32],
    /// Wall time at which the file is removed; `None` means never.
    expires_ns: Option<i64>,
    /// The use counter's value at the last access, for LRU eviction.
    used: u64,
}

#[derive(Debug, Default)]
struct Index {
    items: SortedMap<String, Item>,
    uses: u64,
    /// Accounts that were deleted, and not stored again.
    deleted: SortedSet<String>,
}

/// A directory of JWTs.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    options: DirResolver,
    index: Mutex<Index>,
}

impl Directory {
    /// Opens the directory, and creates it if it does not exist.
    ///
    /// # Errors
    /// If it cannot be read or created.
    pub fn open(env: &Env, options: &DirResolver) -> Result<Self, StoreError> {
        let path = PathBuf::from(&options.dir);
        env.fs().create_dir_all(&path).map_err(disk("mkdir", &path))?;
        let path = env.absolute(&options.dir).unwrap_or(path);
        // The names of new folders must last as the files in them do. Folders further up may not be readable.
        path.ancestors().skip(1).for_each(|parent| _ = env.fs().sync_dir(parent));
        let index = Mutex::new(Rank::AccountRegistry, Index::default());
        let directory = Self { path, options: options.clone(), index };
        directory.reload(env)?;
        Ok(directory)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn options(&self) -> &DirResolver {
        &self.options
    }

    fn limit(&self) -> usize {
        let configured = self.options.limit.and_then(|limit| usize::try_from(limit).ok());
        match configured.filter(|limit| *limit > 0) {
            Some(limit) => limit,
            None if self.options.full => usize::MAX,
            None => CACHE_LIMIT,
        }
    }

    fn file(&self, name: &str) -> Result<PathBuf, StoreError> {
        PublicKey::parse(name).map_err(|_| StoreError::Name)?;
        Ok(self.path.join(format!("{name}{EXTENSION}")))
    }

    /// Reads the directory again. Returns the accounts whose files changed.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn reload(&self, env: &Env) -> Result<SortedSet<String>, StoreError> {
        let files = env.fs().read_dir(&self.path).map_err(disk("open", &self.path))?;
        let mut index = Index::default();
        for file in files {
            let name = file.file_name().and_then(|name| name.to_str());
            let Some(name) = name.and_then(|name| name.strip_suffix(EXTENSION)) else { continue };
            if let Ok(jwt) = read_jwt(env, &file) {
                self.track(env, &mut index, name, &jwt);
            }
        }
        let mut before = self.index.lock();
        let hash = |index: &Index, name: &str| index.items.get(name).map(|item| item.hash);
        let names = index.items.keys().chain(before.items.keys());
        let changed = names.filter(|name| hash(&index, name) != hash(&before, name));
        let changed = changed.cloned().collect();
        index.deleted = std::mem::take(&mut before.deleted);
        index.deleted.retain(|name| !index.items.contains_key(name));
        *before = index;
        Ok(changed)
    }

    fn track(&self, env: &Env, index: &mut Index, name: &str, jwt: &str) {
        index.uses += 1;
        let expires_ns = match self.options.ttl {
            Some(ttl) if !ttl.is_zero() => Some(after(env, ttl)),
            // Most accounts never expire, and a start would check the signatures of all.
            _ if !claims::names_expiry(jwt) => None,
            _ => claims::decode::<Account>(jwt)
                .ok()
                .map(|claims| claims.expires.saturating_mul(1_000_000_000)),
        };
        let hash = Sha256::digest(jwt.as_bytes()).into();
        index.deleted.remove(name);
        index.items.insert(name.to_owned(), Item { hash, expires_ns, used: index.uses });
    }

    /// Reads the JWT of an account.
    ///
    /// # Errors
    /// If there is none, or it cannot be read.
    pub fn load(&self, env: &Env, name: &str) -> Result<String, StoreError> {
        let path = self.file(name)?;
        let jwt = read_jwt(env, &path).map_err(disk("open", &path))?;
        let mut index = self.index.lock();
        index.uses += 1;
        let uses = index.uses;
        if let Some(item) = index.items.get_mut(name) {
            item.used = uses;
            if let Some(ttl) = self.options.ttl.filter(|ttl| !ttl.is_zero()) {
                item.expires_ns = Some(after(env, ttl));
            }
        }
        Ok(jwt)
    }

    /// Writes an account's JWT. Returns whether the file changed.
    ///
    /// # Errors
    /// If a full resolver is at its limit, or a file operation fails.
    pub fn save(&self, env: &Env, name: &str, jwt: &str) -> Result<bool, StoreError> {
        let path = self.file(name)?;
        if jwt.is_empty() {
            return Err(StoreError::Empty);
        }
        let mut index = self.index.lock();
        let hash: [u8; 32] = Sha256::digest(jwt.as_bytes()).into();
        match index.items.get(name) {
            Some(item) if item.hash == hash => return Ok(false),
            Some(_) => {}
            None if index.items.len() < self.limit() => {}
            None if self.options.full => return Err(StoreError::Full),
            None => {
                let oldest = index.items.iter().min_by_key(|(_, item)| item.used);
                if let Some(oldest) = oldest.map(|(name, _)| name.clone()) {
                    let path = self.file(&oldest)?;
                    env.fs().remove_file(&path).map_err(disk("remove", &path))?;
                    index.items.remove(&oldest);
                }
            }
        }
        env.fs().replace(&path, jwt.as_bytes(), FILE_MODE).map_err(disk("open", &path))?;
        self.track(env, &mut index, name, jwt);
        Ok(true)
    }

    /// Like [`Directory::save`], but keeps a stored JWT that was issued later.
    ///
    /// # Errors
    /// As [`Directory::save`], and if the JWT is malformed or belongs to another account.
    pub fn save_if_newer(&self, env: &Env, name: &str, jwt: &str) -> Result<bool, StoreError> {
        let new = claims::decode::<Account>(jwt)?;
        if new.subject != name {
            return Err(StoreError::Subject);
        }
        let existing = read_jwt(env, &self.file(name)?).ok();
        let existing = existing.and_then(|jwt| claims::decode::<Account>(&jwt).ok());
        let is_newer = |old: Claims<Account>| old.id != new.id && old.issued_at <= new.issued_at;
        if existing.is_some_and(|old| !is_newer(old)) {
            return Ok(false);
        }
        self.save(env, name, jwt)
    }

    /// Removes an account's JWT, or renames its file, as configured. Returns whether it existed.
    ///
    /// # Errors
    /// If deletion is not allowed, or a file operation fails.
    pub fn delete(&self, env: &Env, name: &str) -> Result<bool, StoreError> {
        // Like upstream, a cache accepts deletions without being configured to.
        if self.options.full && !self.options.allow_delete {
            return Err(StoreError::NoDelete);
        }
        let path = self.file(name)?;
        let mut index = self.index.lock();
        let (operation, done) = match self.options.full && !self.options.hard_delete {
            true => {
                let aside = self.path.join(format!("{name}{EXTENSION}.deleted"));
                ("rename", env.fs().rename(&path, &aside))
            }
            false => ("remove", env.fs().remove_file(&path)),
        };
        let existed = match done {
            Ok(()) => true,
            Err(e) if e.kind() == ErrorKind::NotFound => false,
            Err(e) => return Err(disk(operation, &path)(e)),
        };
        // A cache may have evicted the JWT, or be about to get it.
        if existed || !self.options.full {
            index.items.remove(name);
            index.deleted.insert(name.to_owned());
        }
        drop(index);
        // Also if the file is gone: an earlier request may have failed here.
        env.fs().sync_dir(&self.path).map_err(disk("sync", &self.path))?;
        Ok(existed)
    }

    /// Whether an account's JWT is gone by [`Directory::delete`], rather than evicted or expired.
    pub fn is_deleted(&self, env: &Env, name: &str) -> bool {
        let was_deleted = self.index.lock().deleted.contains(name);
        // An administrator may have put the file back.
        was_deleted && self.load(env, name).is_err()
    }

    /// All accounts with their JWTs, except expired ones.
    pub fn all(&self, env: &Env) -> Vec<(String, String)> {
        let now = env.clock().wall_ns();
        let names: Vec<String> = self.index.lock().items.keys().cloned().collect();
        let read = |name: String| {
            let jwt = read_jwt(env, &self.file(&name).ok()?).ok()?;
            let expires = claims::decode::<Account>(&jwt).map_or(0, |claims| claims.expires);
            let expired = expires > 0 && expires.saturating_mul(1_000_000_000) < now;
            (!jwt.is_empty() && !expired).then_some((name, jwt))
        };
        names.into_iter().filter_map(read).collect()
    }

    /// A digest of all JWTs. Servers with the same one have the same accounts.
    pub fn hash(&self) -> [u8; 32] {
        let index = self.index.lock();
        index.items.values().fold([0; 32], |mut all, item| {
            all.iter_mut().zip(item.hash).for_each(|(all, byte)| *all ^= byte);
            all
        })
    }

    /// How often to call [`Directory::expire`].
    pub fn expiry_check(&self) -> Duration {
        let ttl = self.options.ttl.filter(|ttl| !ttl.is_zero());
        ttl.map_or(EXPIRY_CHECK_MAX, |ttl| (ttl / 2).min(EXPIRY_CHECK_MAX))
    }

    /// Removes expired files.
    pub fn expire(&self, env: &Env) {
        let now = env.clock().wall_ns();
        let mut index = self.index.lock();
        index.items.retain(|name, item| {
            let expired = item.expires_ns.is_some_and(|at| at <= now);
            let removed = || self.file(name).is_ok_and(|path| env.fs().remove_file(&path).is_ok());
            !(expired && removed())
        });
    }
}

fn after(env: &Env, ttl: Duration) -> i64 {
    let ttl = i64::try_from(ttl.as_nanos()).unwrap_or(i64::MAX);
    env.clock().wall_ns().saturating_add(ttl)
}

fn read_jwt(env: &Env, file: &Path) -> std::io::Result<String> {
    env.fs().read(file).and_then(decode_file).map(|text| claims::in_file(&text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::fs::{CrashFs, Fs};
    use std::sync::Arc;

    #[tokio::test]
    async fn a_deleted_account_stays_deleted_after_a_power_cut() {
        const ACCOUNT: &str = "AAAACAQDAQCQMBYIBEFAWDANBYHRAEISCMKBKFQXDAMRUGY4DUPB776S";
        for hard_delete in [false, true] {
            let disk = Arc::new(CrashFs::default());
            let env = Env::simulated_on(1, disk.clone());
            let options = DirResolver {
                dir: "/jwt".into(),
                full: true,
                allow_delete: true,
                hard_delete,
                ..DirResolver::default()
            };
            let directory = Directory::open(&env, &options).unwrap();
            directory.save(&env, ACCOUNT, "claims").unwrap();
            let file = directory.file(ACCOUNT).unwrap();
            let survives = |seed| disk.crash(seed).metadata(&file).is_ok();
            assert!((0..32).all(survives));
            directory.delete(&env, ACCOUNT).unwrap();
            assert!(!(0..32).any(survives));
        }
    }
}
