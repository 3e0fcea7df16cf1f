//! The loaded files of a `tls` block, which newer ones can replace while the server runs.

use super::TlsOptions;
use super::load::{LoadedTls, PeerTls, ServerTls, TlsError};
use crate::base::Env;
use crate::base::lock::{Mutex, Rank};
use crate::base::text::decode_file;
use arc_swap::ArcSwap;
use sha2::{Digest as _, Sha256};
use std::path::Path;
use std::sync::Arc;

type Digest = [u8; 32];

/// What a block is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A listener for clients or leaf nodes.
    Listener,
    /// The same, with monitoring, whose clients need a certificate if it `verifies`.
    Monitored {
        /// Whether they do.
        verifies: bool,
    },
    /// Connections between servers, whichever side connects.
    Peers,
}

/// A block's files at one time.
#[derive(Debug)]
pub struct Loaded {
    /// For connections that this server accepts.
    pub accepts: ServerTls,
    monitoring: Option<ServerTls>,
    peers: Option<Arc<PeerTls>>,
    digest: Digest,
}

/// A block with the files that new handshakes use.
#[derive(Debug)]
pub struct Certificates {
    /// The block.
    pub options: TlsOptions,
    purpose: Purpose,
    loaded: ArcSwap<Loaded>,
    watch: Mutex<Watch>,
}

#[derive(Debug, Default)]
struct Watch {
    /// The last reading.
    seen: Option<Digest>,
    /// Why the files are not in use, if they should be.
    problem: Option<String>,
    is_checked: bool,
}

/// A check of a block's files is under way, until this is dropped.
#[derive(Debug)]
pub struct Check(Arc<Certificates>);

impl Certificates {
    /// Loads the files of a block. Blocks.
    ///
    /// # Errors
    /// If a file cannot be read or used, or the settings leave nothing to negotiate.
    pub fn load(env: &Env, options: &TlsOptions, purpose: Purpose) -> Result<Arc<Self>, TlsError> {
        // First, so that a change amid the loading counts as a later one.
        let loaded = load(env, options, purpose, digest(env, options))?;
        let (loaded, watch) =
            (ArcSwap::from_pointee(loaded), Mutex::new(Rank::Leaf, Watch::default()));
        Ok(Arc::new(Self { options: options.clone(), purpose, loaded, watch }))
    }

    /// For connections that this server accepts.
    pub fn accepts(&self) -> ServerTls {
        self.loaded.load().accepts.clone()
    }

    /// For monitoring, if the block is [`Purpose::Monitored`].
    pub fn monitoring(&self) -> Option<ServerTls> {
        self.loaded.load().monitoring.clone()
    }

    /// For both sides, if the block is for [`Purpose::Peers`].
    pub fn peers(&self) -> Option<Arc<PeerTls>> {
        self.loaded.load().peers.clone()
    }

    /// Differs if any file in use does.
    pub fn digest(&self) -> [u8; 32] {
        self.loaded.load().digest
    }

    /// Whether its files have changed, and cannot be used.
    pub fn has_problem(&self) -> bool {
        self.watch.lock().problem.is_some()
    }

    /// Begins a check, unless the last one has not ended.
    pub fn begin_check(self: &Arc<Self>) -> Option<Check> {
        let was_checked = std::mem::replace(&mut self.watch.lock().is_checked, true);
        (!was_checked).then(|| Check(self.clone()))
    }
}

impl Check {
    /// Loads the files if they differ from those in use, and were the same at the last check: half a chain
    /// or bundle is sound by itself. Blocks.
    ///
    /// # Errors
    /// Why such files cannot be used.
    pub fn load_changed(&self, env: &Env) -> Result<Option<Loaded>, String> {
        let Certificates { options, purpose, loaded, watch } = &*self.0;
        let found = digest(env, options);
        let is_settled = watch.lock().seen.replace(found) == Some(found);
        if found == loaded.load().digest {
            watch.lock().problem = None;
            return Ok(None);
        } else if !is_settled {
            return Ok(None);
        }
        let cut = files(options).find(|name| is_cut_off(&read(env, name)));
        let new = load(env, options, *purpose, found);
        if digest(env, options) != found {
            return Ok(None);
        }
        if let Some(name) = cut {
            return Err(format!("{name} ends amid a certificate or key"));
        }
        let new =
            new.map_err(|e| format!("{e} ({})", Vec::from_iter(files(options)).join(", ")))?;
        new.accepts.check_dates(env.clock().wall_ns().div_euclid(1_000_000_000))?;
        new.accepts.inherit_staple(&loaded.load().accepts);
        Ok(Some(new))
    }

    /// Has new handshakes use these files.
    pub fn replace(&self, loaded: Loaded) {
        self.0.loaded.store(Arc::new(loaded));
        self.0.watch.lock().problem = None;
    }

    /// Notes why the files are not used. Returns whether that is news.
    pub fn refuse(&self, problem: &str) -> bool {
        self.0.watch.lock().problem.replace(problem.to_owned()).as_deref() != Some(problem)
    }
}

impl Drop for Check {
    fn drop(&mut self) {
        self.0.watch.lock().is_checked = false;
    }
}

fn load(
    env: &Env,
    options: &TlsOptions,
    purpose: Purpose,
    digest: Digest,
) -> Result<Loaded, TlsError> {
    if purpose == Purpose::Peers {
        let peers = Arc::new(PeerTls::load(env, options)?);
        return Ok(Loaded {
            accepts: peers.accepts.clone(),
            monitoring: None,
            peers: Some(peers),
            digest,
        });
    }
    let LoadedTls { clients, monitoring } =
        LoadedTls::load(env, options, purpose == Purpose::Monitored { verifies: true })?;
    let monitoring = (purpose != Purpose::Listener).then_some(monitoring);
    Ok(Loaded { accepts: clients, monitoring, peers: None, digest })
}

fn files(options: &TlsOptions) -> impl Iterator<Item = &str> {
    let pairs = options.certs.iter().flat_map(|pair| [&pair.cert_file, &pair.key_file]);
    let names = [&options.ca_file, &options.cert_file, &options.key_file].into_iter().chain(pairs);
    names.map(String::as_str).filter(|name| !name.is_empty())
}

/// An unreadable file counts as empty, and so does a pipe: reading would take from it what is meant for a reload.
fn read(env: &Env, name: &str) -> Vec<u8> {
    let (fs, path) = (env.fs(), Path::new(name));
    let has_content = fs.metadata(path).is_ok_and(|it| it.len > 0);
    has_content.then(|| fs.read(path).ok()).flatten().unwrap_or_default()
}

/// Whether the last PEM block lacks its end, as on a full disk. Loading skips such a block, as upstream does.
fn is_cut_off(content: &[u8]) -> bool {
    let text = decode_file(content.to_vec()).unwrap_or_default();
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let last = lines.rfind(|line| line.starts_with(b"-----"));
    last.is_some_and(|line| !line.starts_with(b"-----END ") || !line.ends_with(b"-----"))
}

fn digest(env: &Env, options: &TlsOptions) -> Digest {
    let mut hash = Sha256::new();
    for content in files(options).map(|name| read(env, name)) {
        hash.update(content.len().to_le_bytes());
        hash.update(content);
    }
    hash.finalize().into()
}
