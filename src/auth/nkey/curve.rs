//! Authenticated public-key encryption with curve nkeys (xkeys).
//!
//! ```text
//! sealed   "xkv1" nonce(24) tag(16) ciphertext
//! ```
//!
//! Tag and ciphertext are those of NaCl's `crypto_box` (x25519, XSalsa20, Poly1305).

use super::{Kind, PublicKey};
use crate::base::Env;
use curve25519_dalek::MontgomeryPoint;
use poly1305::Poly1305;
use poly1305::universal_hash::KeyInit;
use salsa20::cipher::consts::U10;
use salsa20::cipher::{KeyIvInit, StreamCipher};
use salsa20::{XSalsa20, hsalsa};
use std::fmt;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

const VERSION: &[u8; 4] = b"xkv1";
const NONCE: usize = 24;
const TAG: usize = 16;

/// Why a message cannot be sealed or opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The peer's key is not a valid curve key.
    #[error("nkeys: invalid public key")]
    Key,
    /// The message lacks the `xkv1` prefix or is too short.
    #[error("nkeys: invalid encrypted payload")]
    Format,
    /// The message was changed, or sealed with other keys.
    #[error("nkeys: could not decrypt input")]
    Damaged,
}

/// A key pair for encryption. Dropping it wipes its memory; `Debug` shows only the public key.
#[derive(Clone)]
pub struct CurveKeyPair(Zeroizing<[u8; 32]>);

impl CurveKeyPair {
    /// Creates a key pair.
    pub fn create(env: &Env) -> Self {
        let mut secret = Zeroizing::new([0; 32]);
        env.entropy(&mut *secret);
        Self(secret)
    }

    /// The public key.
    pub fn public(&self) -> PublicKey {
        let bytes = MontgomeryPoint::mul_base_clamped(*self.0).to_bytes();
        PublicKey { kind: Kind::Curve, bytes }
    }

    /// Encrypts a message for the owner of the key `to`.
    ///
    /// # Errors
    /// If `to` is not a valid curve key.
    pub fn seal(&self, env: &Env, message: &[u8], to: &PublicKey) -> Result<Vec<u8>, SealError> {
        let mut nonce = [0; NONCE];
        env.entropy(&mut nonce);
        self.seal_with(nonce, message, to)
    }

    fn seal_with(
        &self,
        nonce: [u8; NONCE],
        message: &[u8],
        to: &PublicKey,
    ) -> Result<Vec<u8>, SealError> {
        let (mut cipher, mac) = self.start(&nonce, to)?;
        let mut text = message.to_vec();
        cipher.apply_keystream(&mut text);
        let tag = mac.compute_unpadded(&text);
        Ok([&VERSION[..], &nonce, &tag, &text].concat())
    }

    /// Authenticates and decrypts a message sealed by the key `from`.
    ///
    /// # Errors
    /// If the message is malformed, was altered, or was not sealed by `from` for this key.
    pub fn open(&self, sealed: &[u8], from: &PublicKey) -> Result<Vec<u8>, SealError> {
        let rest = sealed.strip_prefix(VERSION).ok_or(SealError::Format)?;
        let (nonce, rest) = rest.split_first_chunk::<NONCE>().ok_or(SealError::Format)?;
        let (tag, text) = rest.split_first_chunk::<TAG>().ok_or(SealError::Format)?;
        let (mut cipher, mac) = self.start(nonce, from)?;
        if !bool::from(mac.compute_unpadded(text)[..].ct_eq(tag)) {
            return Err(SealError::Damaged);
        }
        let mut message = text.to_vec();
        cipher.apply_keystream(&mut message);
        Ok(message)
    }

    /// Derives the cipher and MAC for one message between this key and `other`.
    fn start(
        &self,
        nonce: &[u8; NONCE],
        other: &PublicKey,
    ) -> Result<(XSalsa20, Poly1305), SealError> {
        if other.kind != Kind::Curve {
            return Err(SealError::Key);
        }
        let shared = Zeroizing::new(MontgomeryPoint(other.bytes).mul_clamped(*self.0).to_bytes());
        if bool::from(shared[..].ct_eq(&[0; 32])) {
            // A small-order point gives an all-zero shared secret, which anyone can guess.
            return Err(SealError::Key);
        }
        let key = hsalsa::<U10>((&*shared).into(), &Default::default());
        let mut cipher = XSalsa20::new(&key, nonce.into());
        // The first 32 bytes of the keystream are the Poly1305 key.
        let mut first = Zeroizing::new([0; 32]);
        cipher.apply_keystream(&mut *first);
        Ok((cipher, Poly1305::new((&*first).into())))
    }
}

impl fmt::Debug for CurveKeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CurveKeyPair({})", self.public())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_recipient_reads_it() {
        let env = Env::simulated(6);
        let [a, b, c] = [0; 3].map(|_| CurveKeyPair::create(&env));
        for message in [&b""[..], b"hello", &[7; 1000]] {
            let sealed = a.seal(&env, message, &b.public()).unwrap();
            assert_eq!(b.open(&sealed, &a.public()).as_deref(), Ok(message));
            assert_eq!(c.open(&sealed, &a.public()), Err(SealError::Damaged));
            assert_eq!(b.open(&sealed, &c.public()), Err(SealError::Damaged));
            for at in 0..sealed.len() {
                let mut bad = sealed.clone();
                bad[at] ^= 1;
                assert!(b.open(&bad, &a.public()).is_err(), "{at}");
                assert!(b.open(&sealed[..at], &a.public()).is_err(), "{at}");
            }
        }
    }

    #[tokio::test]
    async fn curve_keys_are_keys_of_their_kind() {
        let env = Env::simulated(3);
        let (a, b) = (CurveKeyPair::create(&env).public(), CurveKeyPair::create(&env).public());
        assert_ne!(a, b);
        let text = a.to_string();
        assert!(text.starts_with('X') && text.len() == 56, "{text}");
        assert_eq!(PublicKey::parse_kind(&text, Kind::Curve), Ok(a));
        assert_eq!(a.verify(b"message", &[0; 64]), Err(super::super::NkeyError::Key));
        let signer = super::super::KeyPair::create(&env, Kind::User).public();
        let key = CurveKeyPair::create(&env);
        assert_eq!(key.seal(&env, b"", &signer), Err(SealError::Key));
        let nowhere = PublicKey { kind: Kind::Curve, bytes: [0; 32] };
        assert_eq!(key.seal(&env, b"", &nowhere), Err(SealError::Key));
    }
}
