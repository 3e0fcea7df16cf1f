//! Where backups are kept: a folder, or a prefix in an S3 bucket. A path is a folder's name and a file's.

mod credentials;
mod folder;
mod s3;

use super::Error;
use crate::base::Env;
use crate::base::limits::BACKUP_OBJECT_MAX;
use crate::base::tasks::TaskScope;
use crate::config::backup::{BackupOptions, Location};
use folder::Folder;
use s3::S3;
use std::time::Duration;

/// How long an operation may take that moves so many bytes. A slower target counts as down.
fn patience(bytes: usize) -> Duration {
    Duration::from_secs(20 + bytes as u64 / (128 << 10))
}

/// What a read is expected to move.
const READ_BYTES: usize = 8 << 20;

pub(super) enum Target {
    Folder(Folder),
    S3(Box<S3>),
}

impl Target {
    pub fn new(env: &Env, tasks: &TaskScope, options: &BackupOptions) -> Result<Self, Error> {
        Ok(match &options.location {
            Location::Folder(path) => Self::Folder(Folder::new(env, tasks, path)),
            Location::S3 { bucket, prefix } => {
                Self::S3(S3::new(env, options, bucket, prefix)?.into())
            }
        })
    }

    /// Durably writes a file, unless it exists. Returns whether it did.
    pub async fn put(&self, path: &str, content: Vec<u8>) -> Result<bool, Error> {
        if content.len() >= BACKUP_OBJECT_MAX {
            return Err(Error::Stream(format!("{path} would be too large to be read again")));
        }
        match self {
            Self::Folder(folder) => folder.put(path, content).await,
            Self::S3(s3) => s3.put(path, &content).await,
        }
    }

    /// The content of a file, if it exists.
    pub async fn get(&self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        match self {
            Self::Folder(folder) => folder.get(path).await,
            Self::S3(s3) => s3.get(path).await,
        }
    }

    /// Removes a file, if it exists.
    pub async fn delete(&self, path: &str) -> Result<(), Error> {
        match self {
            Self::Folder(folder) => folder.delete(path).await,
            Self::S3(s3) => s3.delete(path).await,
        }
    }

    /// Removes a folder if it is empty. A bucket has none without files.
    pub async fn delete_folder(&self, name: &str) {
        if let Self::Folder(folder) = self {
            folder.delete_folder(name).await;
        }
    }

    /// The names of the folders.
    pub async fn folders(&self) -> Result<Vec<String>, Error> {
        match self {
            Self::Folder(folder) => Ok(folder.list("").await?.folders),
            Self::S3(s3) => Ok(s3.list("").await?.folders),
        }
    }

    /// The names and the sizes of the files in a folder.
    pub async fn files(&self, name: &str) -> Result<Vec<(String, u64)>, Error> {
        match self {
            Self::Folder(folder) => Ok(folder.list(name).await?.files),
            Self::S3(s3) => Ok(s3.list(&format!("{name}/")).await?.files),
        }
    }
}

/// What a folder has.
#[derive(Default)]
struct Listed {
    folders: Vec<String>,
    files: Vec<(String, u64)>,
}
