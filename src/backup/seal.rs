//! The checksum or the encryption of an object. Both cover its path, so that no object can stand in for another.
//!
//! ```text
//! without a key:  content, CRC-32C of path and content, "NATSBAK1"
//! with a key:     content in AES-256-GCM, its tag, 32 random bytes, "NATSBAK1"
//! ```
//!
//! An object's own key is the HMAC-SHA256 of its random bytes. It is used once, so the nonce is zero.

use crate::base::Env;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use data_encoding::HEXLOWER;

const MAGIC: &[u8] = b"NATSBAK1";
const SALT_LEN: usize = 32;
/// The id of having no key.
const PLAIN: &str = "plain";

/// Seals and opens the objects of one key.
pub(super) struct Seal(Option<hmac::Key>);

fn checksum(path: &str, content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(path.as_bytes()), content).to_le_bytes()
}

fn cipher(key: &hmac::Key, salt: &[u8]) -> (LessSafeKey, Nonce) {
    let own = UnboundKey::new(&AES_256_GCM, hmac::sign(key, salt).as_ref());
    (LessSafeKey::new(own.expect("the HMAC has 256 bits")), Nonce::assume_unique_for_key([0; 12]))
}

impl Seal {
    /// An empty `key` encrypts nothing.
    pub fn new(key: &str) -> Self {
        Self((!key.is_empty()).then(|| hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes())))
    }

    /// Tells keys apart. A series has it in its name, so a wrong key is never taken for damage.
    pub fn key_id(&self) -> String {
        let id = |key| HEXLOWER.encode(&hmac::sign(key, MAGIC).as_ref()[..4]);
        self.0.as_ref().map_or_else(|| PLAIN.to_owned(), id)
    }

    /// The object with this content.
    pub fn close(&self, env: &Env, path: &str, mut content: Vec<u8>) -> Vec<u8> {
        match &self.0 {
            None => content.extend(checksum(path, &content)),
            Some(key) => {
                let mut salt = [0; SALT_LEN];
                env.entropy(&mut salt);
                let (cipher, nonce) = cipher(key, &salt);
                let sealed = cipher.seal_in_place_append_tag(nonce, Aad::from(path), &mut content);
                sealed.expect("no object has 64 GiB");
                content.extend(salt);
            }
        }
        content.extend(MAGIC);
        content
    }

    /// The content of an object, unless that is damaged.
    pub fn open(&self, path: &str, mut object: Vec<u8>) -> Option<Vec<u8>> {
        object.truncate(object.strip_suffix(MAGIC)?.len());
        let len = match &self.0 {
            None => {
                let (content, sum) = object.split_last_chunk()?;
                (*sum == checksum(path, content)).then_some(content.len())?
            }
            Some(key) => {
                let (content, salt) = object.split_last_chunk_mut::<SALT_LEN>()?;
                let (cipher, nonce) = cipher(key, salt);
                cipher.open_in_place(nonce, Aad::from(path), content).ok()?.len()
            }
        };
        object.truncate(len);
        Some(object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_is_found() {
        for seal in ["", "key"].map(Seal::new) {
            let object = seal.close(&Env::simulated(1), "a/1.run", b"content".to_vec());
            assert_eq!(seal.open("a/1.run", object.clone()).unwrap(), b"content");
            assert_eq!(seal.open("a/2.run", object.clone()), None);
            assert_eq!(Seal::new("other").open("a/1.run", object.clone()), None);
            for at in 0..object.len() {
                let mut damaged = object.clone();
                damaged[at] ^= 1;
                assert_eq!(seal.open("a/1.run", damaged), None);
                assert_eq!(seal.open("a/1.run", object[at + 1..].to_vec()), None);
                assert_eq!(seal.open("a/1.run", object[..at].to_vec()), None);
            }
        }
    }
}
