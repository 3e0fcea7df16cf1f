//! Converts a stream's directory to the configured key and cipher. It may be unencrypted, or use
//! the previous key or the other cipher. This happens before a stream or consumer is opened.
//!
//! Every asset (stream, block or consumer) gets a new seed. Its files and its key file are replaced
//! atomically ([`super::replace::together`]), asset by asset. After a crash each asset is either
//! old or converted, and the next call continues. Encryption is never removed: like upstream, the
//! converter refuses an encrypted directory if no key is configured.
//!
//! A half-converted stream needs both keys: with one alone, recovery treats the other blocks as
//! damaged. `meta.key` is converted last and so requires the old key; [`layout::CONVERTING`] is
//! written first and requires the new one.
//!
//! Go: server/filestore.go convertCipher, convertToEncrypted, recoverAEK, setupAEK;
//! server/jetstream.go decryptMeta.

use super::block;
use super::compress::{self, Unpacked};
use super::crypt::{AssetKey, CryptError, KeyRing};
use super::files::{self, FileError};
use super::hash::{HASH_LEN, KeyedHash};
use super::id_file;
use super::journal;
use super::layout;
use super::replace;
use crate::base::fs::Fs;
use crate::store::consumer::codec;
use serde::de::IgnoredAny;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Why an asset cannot be converted. It stays as it was.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// A file cannot be read, decrypted or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// There is no key file, yet the file is not valid plaintext.
    #[error("{}: no key file, and not in the clear", .0.display())]
    NotPlain(PathBuf),
}

/// The result of a conversion.
#[derive(Debug, Default)]
pub struct Converted {
    /// Number of blocks, consumers and configurations with a new key.
    pub assets: usize,
    /// Assets that could not be converted.
    pub refused: Vec<ConvertError>,
    /// Unencrypted `meta.inf` files that did not match their `meta.sum`; they do now.
    pub wrong_sums: Vec<PathBuf>,
}

/// Converts directories on a file system to the configured keys.
pub struct Converter<'a> {
    /// The file system.
    pub fs: &'a dyn Fs,
    /// The store's keys; `None` if it must not be encrypted.
    pub keys: Option<&'a KeyRing>,
    /// Source of cryptographically secure random bytes.
    pub entropy: &'a mut dyn FnMut(&mut [u8]),
}

/// The small files that a stream's or consumer's key seals.
struct Sealed<'a> {
    dir: &'a Path,
    /// The asset name that the key belongs to.
    asset: &'a str,
    /// The name that keys the hash in `meta.sum`.
    hashed: &'a str,
    /// The state file: `index.db` or `o.dat`.
    state: &'a Path,
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> ConvertError {
    let error = FileError::io(path);
    |source| error(source).into()
}

fn crypt_error(path: &Path) -> impl FnOnce(CryptError) -> ConvertError {
    let path = path.to_owned();
    |source| FileError::Crypt { path, source }.into()
}

/// Refuses a half-converted stream if `keys` lacks the key that it was being converted to.
pub(super) fn check_interrupted(
    fs: &dyn Fs,
    dir: &Path,
    keys: Option<&KeyRing>,
) -> Result<(), FileError> {
    let name = super::recover::name(dir);
    files::asset_key(fs, &dir.join(layout::CONVERTING), &name, keys).map(drop)
}

impl Converter<'_> {
    /// Converts the stream in `dir`: first its blocks and consumers, then its configuration.
    ///
    /// # Errors
    ///
    /// If the stream's own files cannot be converted, or the disk fails at a block. Damaged blocks
    /// and problems with consumers are part of the result.
    pub fn stream(&mut self, dir: &Path) -> Result<Converted, ConvertError> {
        let name = dir.file_name().map(|name| name.to_string_lossy().into_owned());
        let name = name.unwrap_or_default();
        let mut done = Converted::default();
        // Fail on a wrong key before changing anything.
        files::asset_key(self.fs, &dir.join(layout::META_KEY), &name, self.keys)?;
        check_interrupted(self.fs, dir, self.keys)?;
        for folder in [layout::MESSAGES, layout::NEW_MESSAGES] {
            self.blocks(&dir.join(folder), &name, &mut done)?;
        }
        for path in self.list(&dir.join(layout::CONSUMERS))? {
            let is_dir = self.fs.metadata(&path).is_ok_and(|metadata| metadata.is_dir);
            if let Some(consumer) = path.file_name().and_then(|name| name.to_str())
                && is_dir
            {
                match self.consumer(&path, &name, consumer) {
                    Ok(converted) => done.add(converted),
                    Err(e) => done.refused.push(e),
                }
            }
        }
        let index = dir.join(layout::MESSAGES).join(layout::INDEX);
        let sealed = Sealed { dir, asset: &name, hashed: &name, state: &index };
        let hash = KeyedHash::named(&name);
        let converted = self.sealed(&sealed, |old, new, file, entropy| {
            // Keep a damaged index; recovery rebuilds it from the blocks.
            let Some((content, sum)) = file.split_last_chunk::<HASH_LEN>() else { return Ok(None) };
            let opened = old.map(|key| key.unseal(content)).transpose();
            let opened = opened.ok().filter(|_| hash.sum(&[content]) == *sum);
            let Some(opened) = opened else { return Ok(None) };
            let mut file = new.seal(opened.as_deref().unwrap_or(content), entropy);
            file.extend_from_slice(&hash.sum(&[&file]));
            Ok(Some(file))
        })?;
        done.add(converted);
        let marker = dir.join(layout::CONVERTING);
        if replace::is_there(self.fs, &marker).map_err(io_error(&marker))? {
            self.fs.remove_file(&marker).map_err(io_error(&marker))?;
            self.fs.sync_dir(dir).map_err(io_error(dir))?;
        }
        Ok(done)
    }

    /// Converts the consumer in `dir`.
    ///
    /// # Errors
    ///
    /// If a file cannot be read, decrypted or written. Nothing changes then.
    pub fn consumer(
        &mut self,
        dir: &Path,
        stream: &str,
        consumer: &str,
    ) -> Result<Converted, ConvertError> {
        let (asset, hashed) =
            (layout::consumer_asset(stream, consumer), format!("{stream}/{consumer}"));
        let state = dir.join(layout::CONSUMER_STATE);
        let sealed = Sealed { dir, asset: &asset, hashed: &hashed, state: &state };
        let fs = self.fs;
        let converted = self.sealed(&sealed, |old, new, file, entropy| {
            let mut opened = match old {
                Some(key) => key.unseal(file).map_err(crypt_error(&state))?,
                None if codec::decode_file(file).is_ok() => file.to_vec(),
                None => return Err(ConvertError::NotPlain(state.clone())),
            };
            // The journal belongs to the old file, so its changes go into the new one.
            if let Ok(mut whole) = codec::decode_file(&opened)
                && journal::replay(fs, dir, file, old, &mut whole)?.journal.has_records()
            {
                opened = codec::encode_file(&whole);
            }
            Ok(Some(new.seal(&opened, entropy)))
        })?;
        if converted.assets > 0 {
            journal::remove(fs, dir).map_err(io_error(dir))?;
        }
        Ok(converted)
    }

    /// Converts the small files of an asset. `reseal` returns the state under the new key, or
    /// `None` to leave it unchanged.
    fn sealed(
        &mut self,
        asset: &Sealed<'_>,
        reseal: impl FnOnce(
            Option<&AssetKey>,
            &AssetKey,
            &[u8],
            &mut dyn FnMut(&mut [u8]),
        ) -> Result<Option<Vec<u8>>, ConvertError>,
    ) -> Result<Converted, ConvertError> {
        let Sealed { dir, state, .. } = *asset;
        let [meta, sum, key, ids] =
            [layout::META, layout::META_SUM, layout::META_KEY, layout::IDS].map(|it| dir.join(it));
        replace::resume(self.fs, &[&meta, &sum, state, &ids], &key).map_err(io_error(dir))?;
        let mut done = Converted::default();
        let Some(keys) = self.keys else { return Ok(done) };
        let Some(content) = files::read_if_there(self.fs, &meta)? else { return Ok(done) };
        let old = files::asset_key(self.fs, &key, asset.asset, Some(keys))?;
        let hash = KeyedHash::named(asset.hashed);
        let content = match &old {
            Some(key) if key.is_current() => return Ok(done),
            Some(key) => key.unseal(&content).map_err(crypt_error(&meta))?,
            None if serde_json::from_slice::<IgnoredAny>(&content).is_ok() => {
                let found = files::read_if_there(self.fs, &sum)?.unwrap_or_default();
                if hash.hex(&content).as_bytes() != found {
                    done.wrong_sums.push(meta.clone());
                }
                content
            }
            None => return Err(ConvertError::NotPlain(meta)),
        };
        let (new, key_file) = keys.create(asset.asset, self.entropy);
        let content = new.seal(&content, self.entropy);
        let hash = hash.hex(&content).into_bytes();
        let mut changed = vec![(meta, content), (sum, hash)];
        let file = files::read_if_there(self.fs, state)?.filter(|file| !file.is_empty());
        let file = file.map(|file| reseal(old.as_ref(), &new, &file, self.entropy)).transpose()?;
        changed.extend(file.flatten().map(|file| (state.to_owned(), file)));
        if let Some(file) = files::read_if_there(self.fs, &ids)? {
            let (known, _) = id_file::read(&file, old.as_ref());
            changed.push((ids, id_file::record(&new.seal(&known, self.entropy))));
        }
        replace::together(self.fs, &changed, (&key, &key_file)).map_err(io_error(dir))?;
        done.assets = 1;
        Ok(done)
    }

    /// Converts the blocks in `folder`, after completing what a crash interrupted there.
    fn blocks(
        &mut self,
        folder: &Path,
        stream: &str,
        done: &mut Converted,
    ) -> Result<(), ConvertError> {
        let paths = self.list(folder)?;
        let places = paths.iter().filter_map(|path| replace::place_of(path));
        let mut blocks: Vec<PathBuf> = places.map(|place| place.with_extension("blk")).collect();
        blocks.retain(|block| layout::block_index(block).is_some());
        blocks.dedup();
        for block in blocks {
            let key = block.with_extension("key");
            replace::resume(self.fs, &[&block], &key).map_err(io_error(&block))?;
        }
        let Some(keys) = self.keys else { return Ok(()) };
        for index in paths.iter().filter_map(|path| layout::block_index(path)) {
            match self.block(folder, stream, index, keys) {
                Ok(converted) => done.assets += usize::from(converted),
                // The block still needs the old key, so the stream must not look converted.
                Err(e @ ConvertError::File(FileError::Io { .. })) => return Err(e),
                Err(e) => done.refused.push(e),
            }
        }
        Ok(())
    }

    fn block(
        &mut self,
        folder: &Path,
        stream: &str,
        index: u32,
        keys: &KeyRing,
    ) -> Result<bool, ConvertError> {
        let (path, key_path) = (layout::block(folder, index), layout::block_key(folder, index));
        let asset = layout::block_asset(stream, index);
        let old = files::asset_key(self.fs, &key_path, &asset, Some(keys))?;
        if old.as_ref().is_some_and(AssetKey::is_current) {
            return Ok(false);
        }
        let mut content = self.fs.read(&path).map_err(io_error(&path))?;
        match old {
            Some(key) => key.apply(0, &mut content),
            None if is_plain(&content, stream, index) => {}
            None => return Err(ConvertError::NotPlain(path)),
        }
        let marker = folder.with_file_name(layout::CONVERTING);
        if !replace::is_there(self.fs, &marker).map_err(io_error(&marker))? {
            let (_, file) = keys.create(stream, self.entropy);
            self.fs.replace(&marker, &file, 0).map_err(io_error(&marker))?;
        }
        let (new, key_file) = keys.create(&asset, self.entropy);
        new.apply(0, &mut content);
        replace::together(self.fs, &[(path, content)], (&key_path, &key_file))
            .map_err(io_error(&key_path))?;
        Ok(true)
    }

    fn list(&self, folder: &Path) -> Result<Vec<PathBuf>, ConvertError> {
        match self.fs.read_dir(folder) {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed.map_err(io_error(folder)),
        }
    }
}

impl Converted {
    fn add(&mut self, mut other: Self) {
        self.assets += other.assets;
        self.refused.append(&mut other.refused);
        self.wrong_sums.append(&mut other.wrong_sums);
    }
}

/// Whether a block without a key file is really plaintext: it is empty or has a readable record.
fn is_plain(content: &[u8], stream: &str, index: u32) -> bool {
    let mut unpacked = Vec::new();
    let records = match compress::decompress(content, &mut unpacked) {
        Unpacked::Plain => content,
        Unpacked::Whole | Unpacked::Damaged(_) => &unpacked,
    };
    let mut readable = content.is_empty();
    block::scan(records, &KeyedHash::for_block(stream, index), |_, _| readable = true);
    readable
}

#[cfg(test)]
#[path = "convert_tests.rs"]
mod tests;
