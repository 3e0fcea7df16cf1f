//! An OCSP staple on the client's certificate (RFC 8446, 4.4.2.1), which upstream's servers demand
//! of routes and gateways.
//!
//! rustls has no setting for it, but it takes its cipher suites from the caller. Those here amend
//! the outgoing `Certificate` message in the two places that it reaches: the transcript's hash and
//! the record's encryption. They change nothing else, and nothing that was received. If the two ever
//! disagreed, the peer would reject the handshake's signature.

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::cipher_suite;
use rustls::crypto::cipher::{AeadKey, Iv, MessageDecrypter, MessageEncrypter, Tls13AeadAlgorithm};
use rustls::crypto::cipher::{OutboundChunks, UnsupportedOperationError};
use rustls::crypto::cipher::{OutboundOpaqueMessage, OutboundPlainMessage};
use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::{CipherSuiteCommon, ConnectionTrafficSecrets, ContentType};
use rustls::{SupportedCipherSuite, Tls13CipherSuite};
use std::cell::Cell;
use std::sync::LazyLock;

/// Types of handshake messages.
const CERTIFICATE: u8 = 11;
const CERTIFICATE_REQUEST: u8 = 13;
const FINISHED: u8 = 20;
/// The extension `status_request`, and its status type `ocsp`.
const STATUS_REQUEST: [u8; 2] = [0, 5];
const OCSP: u8 = 1;
/// Longest amended message. It shares a record of 16 KiB with the signature and `Finished`.
const MESSAGE_MAX: usize = 14 << 10;

/// The staple of one handshake.
#[derive(Debug)]
pub(super) struct ClientStaple {
    response: Vec<u8>,
    step: Step,
}

#[derive(Debug)]
enum Step {
    /// A client may only send a staple that the server asks for.
    NotAsked,
    /// The server has asked, and its own certificate is still to come.
    Asked,
    /// The server has finished, so the next certificate is the client's.
    Due,
    /// The transcript has the amended message, and the record must get the same.
    Hashed {
        plain: Vec<u8>,
        amended: Vec<u8>,
    },
    Done,
}

thread_local! {
    /// The staple of the handshake that this thread is working on. Cipher suites are static, so
    /// they cannot hold it.
    static LENT: Cell<Option<Box<ClientStaple>>> = const { Cell::new(None) };
}

/// Runs `work`, a call into rustls, with `staple` within reach of the cipher suites.
pub(super) fn lend<T>(staple: &mut Option<Box<ClientStaple>>, work: impl FnOnce() -> T) -> T {
    /// Takes the staple back after a panic, too, so that no other connection finds it.
    struct Loan<'a>(&'a mut Option<Box<ClientStaple>>);
    impl Drop for Loan<'_> {
        fn drop(&mut self) {
            *self.0 = LENT.take();
        }
    }
    LENT.set(staple.take());
    let _loan = Loan(staple);
    work()
}

/// Asks the lent staple for the bytes that replace a message.
fn replacement(ask: impl FnOnce(&mut ClientStaple) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let mut staple = LENT.take()?;
    let bytes = ask(&mut staple);
    LENT.set(Some(staple));
    bytes
}

impl ClientStaple {
    pub(super) fn new(response: Vec<u8>) -> Self {
        Self { response, step: Step::NotAsked }
    }

    /// Follows the transcript, one message at a time. Returns the amended client certificate.
    fn in_transcript(&mut self, message: &[u8]) -> Option<Vec<u8>> {
        match (&self.step, *message.first()?) {
            (Step::NotAsked, CERTIFICATE_REQUEST) if asks_for_staple(message)? => {
                self.step = Step::Asked;
            }
            (Step::Asked, FINISHED) => self.step = Step::Due,
            (Step::Due, CERTIFICATE) => {
                let amended = with_staple(message, &self.response)?;
                self.step = Step::Hashed { plain: message.to_vec(), amended: amended.clone() };
                return Some(amended);
            }
            _ => {}
        }
        None
    }

    /// The amended content of the record that starts with the client certificate.
    fn in_record(&mut self, record: &[u8]) -> Option<Vec<u8>> {
        let Step::Hashed { plain, amended } = &self.step else { return None };
        let record = [amended.as_slice(), record.strip_prefix(plain.as_slice())?].concat();
        self.step = Step::Done;
        Some(record)
    }
}

/// Splits off a vector that has its length in the first `width` bytes.
fn split_vector(bytes: &[u8], width: usize) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(width)?;
    rest.split_at_checked(length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

/// `content`, after its length in `width` bytes.
fn vector(width: usize, content: &[u8]) -> Vec<u8> {
    [&content.len().to_be_bytes()[size_of::<usize>() - width..], content].concat()
}

/// Whether a `CertificateRequest` has the extension `status_request`; `None` if it is malformed.
fn asks_for_staple(message: &[u8]) -> Option<bool> {
    let (body, _) = split_vector(message.get(1..)?, 3)?;
    let (_context, rest) = split_vector(body, 1)?;
    let (mut extensions, _) = split_vector(rest, 2)?;
    while let Some((kind, rest)) = extensions.split_first_chunk() {
        if *kind == STATUS_REQUEST {
            return Some(true);
        }
        (_, extensions) = split_vector(rest, 2)?;
    }
    Some(false)
}

/// A `Certificate` message with `response` on its first certificate; `None` if it has none, or
/// would grow too long.
fn with_staple(message: &[u8], response: &[u8]) -> Option<Vec<u8>> {
    let (body, _) = split_vector(message.get(1..)?, 3)?;
    let (context, rest) = split_vector(body, 1)?;
    let (entries, _) = split_vector(rest, 3)?;
    let (leaf, rest) = split_vector(entries, 3)?;
    let (extensions, issuers) = split_vector(rest, 2)?;
    let status = [vec![OCSP], vector(3, response)].concat();
    let extensions = [extensions, &STATUS_REQUEST, &vector(2, &status)].concat();
    let entries = [&vector(3, leaf), &vector(2, &extensions), issuers].concat();
    let body = [vector(1, context), vector(3, &entries)].concat();
    let amended = [vec![CERTIFICATE], vector(3, &body)].concat();
    (amended.len() <= MESSAGE_MAX).then_some(amended)
}

/// `provider` with suites for TLS 1.3 that send a lent staple. TLS 1.2 has no place for one.
pub(super) fn stapling(mut provider: CryptoProvider) -> CryptoProvider {
    static ORIGINALS: [Original; 3] = [
        Original(&cipher_suite::TLS13_AES_128_GCM_SHA256),
        Original(&cipher_suite::TLS13_AES_256_GCM_SHA384),
        Original(&cipher_suite::TLS13_CHACHA20_POLY1305_SHA256),
    ];
    static SUITES: LazyLock<[Tls13CipherSuite; 3]> = LazyLock::new(|| {
        ORIGINALS.each_ref().map(|original| Tls13CipherSuite {
            common: CipherSuiteCommon { hash_provider: original, ..original.suite().common },
            aead_alg: original,
            ..*original.suite()
        })
    });
    for suite in &mut provider.cipher_suites {
        if let Some(stapling) = SUITES.iter().find(|own| own.common.suite == suite.suite()) {
            *suite = SupportedCipherSuite::Tls13(stapling);
        }
    }
    provider
}

/// A suite of rustls, which does all of the cryptography.
struct Original(&'static SupportedCipherSuite);

impl Original {
    fn suite(&self) -> &'static Tls13CipherSuite {
        self.0.tls13().expect("a suite of TLS 1.3")
    }
}

impl Hash for Original {
    fn start(&self) -> Box<dyn Context> {
        Box::new(Transcript(self.suite().common.hash_provider.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.suite().common.hash_provider.hash(data)
    }

    fn output_len(&self) -> usize {
        self.suite().common.hash_provider.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.suite().common.hash_provider.algorithm()
    }
}

struct Transcript(Box<dyn Context>);

impl Context for Transcript {
    fn update(&mut self, message: &[u8]) {
        let amended = replacement(|staple| staple.in_transcript(message));
        self.0.update(amended.as_deref().unwrap_or(message));
    }

    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }
}

impl Tls13AeadAlgorithm for Original {
    fn encrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageEncrypter> {
        Box::new(Encrypter(self.suite().aead_alg.encrypter(key, iv)))
    }

    fn decrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageDecrypter> {
        self.suite().aead_alg.decrypter(key, iv)
    }

    fn key_len(&self) -> usize {
        self.suite().aead_alg.key_len()
    }

    fn extract_keys(
        &self,
        key: AeadKey,
        iv: Iv,
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        self.suite().aead_alg.extract_keys(key, iv)
    }
}

struct Encrypter(Box<dyn MessageEncrypter>);

impl MessageEncrypter for Encrypter {
    fn encrypt(
        &mut self,
        record: OutboundPlainMessage<'_>,
        seq: u64,
    ) -> Result<OutboundOpaqueMessage, rustls::Error> {
        if record.typ == ContentType::Handshake
            && let Some(amended) = replacement(|staple| staple.in_record(&record.payload.to_vec()))
        {
            let payload = OutboundChunks::Single(&amended);
            return self.0.encrypt(OutboundPlainMessage { payload, ..record }, seq);
        }
        self.0.encrypt(record, seq)
    }

    fn encrypted_payload_len(&self, payload_len: usize) -> usize {
        self.0.encrypted_payload_len(payload_len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A request with `signature_algorithms`, and one that has `status_request` after it.
    const REQUEST: &[u8] = b"\x0d\0\0\x0b\0\0\x08\0\x0d\0\x04\0\x02\x04\x03";
    const STAPLE_REQUEST: &[u8] = b"\x0d\0\0\x0f\0\0\x0c\0\x0d\0\x04\0\x02\x04\x03\0\x05\0\0";
    /// The chain `leaf`, `ca`: plain, and with the staple `ok`.
    const PLAIN: &[u8] = b"\x0b\0\0\x14\0\0\0\x10\0\0\x04leaf\0\0\0\0\x02ca\0\0";
    const AMENDED: &[u8] =
        b"\x0b\0\0\x1e\0\0\0\x1a\0\0\x04leaf\0\x0a\0\x05\0\x06\x01\0\0\x02ok\0\0\x02ca\0\0";

    /// What replaces the client's certificate in the transcript and in its record.
    fn handshake(request: &[u8], own: &[u8], response: &[u8]) -> [Option<Vec<u8>>; 2] {
        let mut staple = ClientStaple::new(response.to_vec());
        // The servers of a cluster often have the same certificate.
        for received in [request, own, &[FINISHED, 0, 0, 0]] {
            assert_eq!(staple.in_transcript(received), None);
        }
        [staple.in_transcript(own), staple.in_record(&[own, b"rest"].concat())]
    }

    #[test]
    fn transcript_and_record_get_the_same_staple() {
        let expected = [AMENDED.to_vec(), [AMENDED, b"rest"].concat()].map(Some);
        assert_eq!(handshake(STAPLE_REQUEST, PLAIN, b"ok"), expected);
    }

    #[test]
    fn a_staple_needs_a_request_a_certificate_and_room() {
        assert_eq!(handshake(REQUEST, PLAIN, b"ok"), [None, None]);
        assert_eq!(handshake(STAPLE_REQUEST, b"\x0b\0\0\x04\0\0\0\0", b"ok"), [None, None]);
        assert_eq!(handshake(STAPLE_REQUEST, PLAIN, &[0; 1 << 16]), [None, None]);
    }

    proptest! {
        #[test]
        fn damaged_requests_leave_both_in_agreement(at in 0..STAPLE_REQUEST.len(), byte: u8) {
            let mut request = STAPLE_REQUEST.to_vec();
            request[at] = byte;
            let [hashed, sent] = handshake(&request, PLAIN, b"ok");
            prop_assert_eq!(hashed.is_some(), sent.is_some());
        }
    }
}
