//! A folder as the target. It may be on a network volume that hangs, so each operation has a thread of its own,
//! for which no shutdown waits.

use super::{Listed, READ_BYTES, patience};
use crate::backup::Error;
use crate::base::Env;
use crate::base::fs::{Fs, OpenMode, reason};
use crate::base::limits::BACKUP_OBJECT_MAX;
use crate::base::tasks::TaskScope;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};

/// The most threads that a volume can hold up.
const THREADS_MAX: usize = 16;

pub(in crate::backup) struct Folder {
    env: Env,
    tasks: TaskScope,
    root: PathBuf,
    threads: Arc<Semaphore>,
}

fn if_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    outcome.map(Some).or_else(|e| if e.kind() == ErrorKind::NotFound { Ok(None) } else { Err(e) })
}

/// Creates a folder and its parents durably.
fn create(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
    let Some(parent) = dir.parent().filter(|_| fs.metadata(dir).is_err()) else { return Ok(()) };
    create(fs, parent)?;
    fs.create_dir_all(dir)?;
    fs.sync_dir(parent)
}

/// Writes `content` to `aside`, and gives it the name `path` unless that exists.
fn write_new(fs: &dyn Fs, path: &Path, aside: &Path, content: &[u8]) -> io::Result<bool> {
    let file = fs.open(aside, OpenMode { write: true, create_new: true, ..OpenMode::default() })?;
    file.write_at(content, 0)?;
    file.sync_all()?;
    drop(file);
    match fs.link(aside, path) {
        Ok(()) => Ok(true),
        Err(_) if fs.metadata(path).is_ok() => Ok(false),
        // The volume has no links, and so no way to exclude another writer.
        Err(_) => fs.rename(aside, path).map(|()| true),
    }
}

impl Folder {
    pub(super) fn new(env: &Env, tasks: &TaskScope, root: &str) -> Self {
        let root = env.absolute(root).unwrap_or_else(|_| root.into());
        Self {
            env: env.clone(),
            tasks: tasks.clone(),
            root,
            threads: Semaphore::new(THREADS_MAX).into(),
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        (verb, path, bytes): (&str, &str, usize),
        work: impl FnOnce(&dyn Fs, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let (fs, path) = (self.env.shared_fs(), self.root.join(path));
        let own = path.clone();
        let outcome = self.env.clock().timeout(patience(bytes), async move {
            let thread = self.threads.clone().acquire_owned().await.ok()?;
            let (sender, outcome) = oneshot::channel();
            self.tasks.spawn_detached(&self.env, "backup", move || {
                _ = sender.send(work(&*fs, &own));
                drop(thread);
            });
            outcome.await.ok()
        });
        let why = match outcome.await.flatten() {
            Some(Ok(done)) => return Ok(done),
            Some(Err(error)) => reason(&error),
            None => "the volume does not answer".to_owned(),
        };
        Err(Error::Target(format!("cannot {verb} {}: {why}", path.display())))
    }

    pub(super) async fn put(&self, path: &str, content: Vec<u8>) -> Result<bool, Error> {
        let aside = self.root.join(format!("{path}.{}.tmp", self.env.rng().letters(8)));
        let what = ("write", path, content.len());
        let put = move |fs: &dyn Fs, path: &Path| {
            let dir = path.parent().unwrap_or(path);
            create(fs, dir)?;
            let is_new = write_new(fs, path, &aside, &content);
            // A later removal of old runs takes a file that stays.
            let _ = fs.remove_file(&aside);
            is_new.and_then(|is_new| fs.sync_dir(dir).map(|()| is_new))
        };
        self.run(what, put).await
    }

    pub(super) async fn get(&self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        let get = |fs: &dyn Fs, path: &Path| {
            let Some(file) = if_found(fs.open(path, OpenMode::default()))? else { return Ok(None) };
            let mut content = vec![0; file.len()?.min(BACKUP_OBJECT_MAX as u64) as usize];
            let len = file.read_at(&mut content, 0)?;
            content.truncate(len);
            Ok(Some(content))
        };
        self.run(("read", path, READ_BYTES), get).await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<(), Error> {
        self.run(("remove", path, 0), |fs, path| if_found(fs.remove_file(path)).map(drop)).await
    }

    pub(super) async fn delete_folder(&self, name: &str) {
        // Files that no server has written keep it.
        let _ = self.run(("remove", name, 0), |fs, path| fs.remove_dir(path)).await;
    }

    pub(super) async fn list(&self, name: &str) -> Result<Listed, Error> {
        let list = |fs: &dyn Fs, dir: &Path| {
            let mut listed = Listed::default();
            for path in if_found(fs.read_dir(dir))?.unwrap_or_default() {
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                match if_found(fs.metadata(&path))? {
                    Some(found) if found.is_dir => listed.folders.push(name),
                    found => listed.files.extend(found.map(|found| (name, found.len))),
                }
            }
            Ok(listed)
        };
        self.run(("list", name, READ_BYTES), list).await
    }
}
