//! The block `backup {}` in `jetstream`.

use super::read::{ConfigError, Cx, Item};
use super::{Secret, Url, schema};
use std::fmt;
use std::time::Duration;

/// The shortest `every` and `keep`.
const TIME_MIN: Duration = Duration::from_millis(100);

/// Where backups are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A folder.
    Folder(String),
    /// `s3://bucket/prefix`
    S3 {
        /// The bucket's name.
        bucket: String,
        /// It may be empty, and has no slash at either end.
        prefix: String,
    },
}

impl Location {
    /// Reads a path, or a URL of S3.
    ///
    /// # Errors
    /// If it is neither. The text does not repeat it, since it may have a password.
    pub fn parse(url: &str) -> Result<Self, &'static str> {
        let Some(rest) = url.strip_prefix("s3://") else {
            let folder =
                (!url.is_empty() && !url.contains("://")).then(|| Self::Folder(url.to_owned()));
            return folder
                .ok_or("the url of backups must be s3://bucket/prefix, or the path of a folder");
        };
        let rest = rest.trim_end_matches('/');
        let is_name = |name: &str| {
            !["", ".", ".."].contains(&name)
                && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.=".contains(it))
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let s3 = Self::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() };
        rest.split('/').all(is_name).then_some(s3).ok_or(
            "the bucket and the prefix of backups may have letters, digits and -_.= between their slashes; \
             give a host as the endpoint",
        )
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => f.write_str(path),
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

/// `jetstream { backup {} }`. An empty text is a key that is not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupOptions {
    /// `url`
    pub location: Location,
    /// The time between two runs of a stream.
    pub every: Duration,
    /// For how long a state can return after it has ended.
    pub keep: Duration,
    /// Encrypts the backups.
    pub key: Secret,
    /// The URL of a store other than Amazon's.
    pub endpoint: String,
    /// The bucket's region.
    pub region: String,
    /// The id of the credentials.
    pub access_key: Secret,
    /// Their secret.
    pub secret_key: Secret,
    /// The authorities of the store's certificate.
    pub ca_file: String,
}

impl BackupOptions {
    /// The defaults for a location.
    pub fn at(location: Location) -> Self {
        let ([endpoint, region, ca_file], [key, access_key, secret_key]) = Default::default();
        let (every, keep) = (Duration::from_secs(60), Duration::from_secs(7 * 24 * 3600));
        Self { location, every, keep, key, endpoint, region, access_key, secret_key, ca_file }
    }

    fn problem(&self) -> Option<&'static str> {
        let of_s3 = [&*self.endpoint, &self.region, &self.access_key, &self.ca_file];
        match &self.location {
            Location::Folder(path) if path.is_empty() => Some("backup needs a url"),
            Location::Folder(_) if of_s3.iter().any(|value| !value.is_empty()) => {
                Some("endpoint, region, access_key and ca_file need a url that begins with s3://")
            }
            _ if self.access_key.is_empty() != self.secret_key.is_empty() => {
                Some("backup needs both access_key and secret_key, or neither")
            }
            _ => None,
        }
    }
}

fn time(item: Item<'_>) -> Result<Duration, ConfigError> {
    let time = item.duration(&format!("error parsing {}: ", item.name))?.to_std();
    let too_short = || item.error(format!("{} must be at least \"100ms\"", item.name));
    (time >= TIME_MIN).then_some(time).ok_or_else(too_short)
}

fn endpoint(item: Item<'_>) -> Result<String, ConfigError> {
    let is_usable = |url: Url| {
        ["http", "https"].contains(&&*url.scheme) && !url.host.is_empty() && url.username.is_none()
    };
    match Url::parse(item.string()?).is_ok_and(is_usable) {
        true => item.text(),
        false => {
            Err(item.error("endpoint must be a URL such as https://s3.example.com, without a user"))
        }
    }
}

pub(super) fn parse(item: Item<'_>, cx: &mut Cx<'_>) -> Result<BackupOptions, ConfigError> {
    use schema::Backup as Key;
    let (mut backup, mut has_url) = (BackupOptions::at(Location::Folder(String::new())), false);
    cx.block(item, "backup to be a map", |entry, cx| {
        match Key::find(&entry.key()) {
            Some(Key::Url) => {
                has_url = true;
                backup.location = Location::parse(entry.string()?).map_err(|e| entry.error(e))?;
            }
            Some(Key::Every) => backup.every = time(entry)?,
            Some(Key::Keep) => backup.keep = time(entry)?,
            Some(Key::Key) => {
                backup.key = cx.secret(entry)?.into();
                if backup.key.is_empty() {
                    return Err(entry.error(
                        "the key of backups is empty; leave it out if they are not to be encrypted",
                    ));
                }
            }
            Some(Key::Endpoint) => backup.endpoint = endpoint(entry)?,
            Some(Key::Region) => backup.region = entry.text()?,
            Some(Key::AccessKey) => backup.access_key = cx.secret(entry)?.into(),
            Some(Key::SecretKey) => backup.secret_key = cx.secret(entry)?.into(),
            Some(Key::CaFile) => backup.ca_file = entry.text()?,
            None => cx.unknown(entry),
        }
        Ok(())
    })?;
    // A url that was refused has its own error.
    let is_refused = has_url && backup.location == Location::Folder(String::new());
    backup.problem().filter(|_| !is_refused).map_or(Ok(backup), |problem| Err(item.error(problem)))
}
