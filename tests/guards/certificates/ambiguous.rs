//! Certificates that can be read in two ways are refused, even if an authority signed them.

use super::{Verifier, named};
use rcgen::{CustomExtension, SigningKey};

#[test]
fn an_extension_may_not_repeat() {
    let verifier = Verifier::start();
    let client = |times: usize| {
        let mut params = named("client");
        params.custom_extensions =
            vec![CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]); times];
        verifier.root.issue(params)
    };
    assert!(verifier.admits(&client(1), &[]));
    assert!(!verifier.admits(&client(2), &[]));
}

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let head = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, len @ 0..128] => vec![tag, len],
        [0, len] => vec![tag, 0x81, len],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&head[..], content].concat()
}

#[test]
fn both_signature_algorithms_must_be_the_same() {
    const ECDSA_SHA256: [u8; 12] = [0x30, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
    let verifier = Verifier::start();
    // The signed part names the hash by the last byte of its algorithm.
    let client = |hash: u8| {
        let mut made = verifier.root.issue(named("client"));
        let is_algorithm = |bytes: &[u8]| bytes == ECDSA_SHA256;
        let outer = made.der.windows(12).rposition(is_algorithm).unwrap();
        let mut signed = made.der[2 + usize::from(made.der[1] & 0x7f)..outer].to_vec();
        let inner = signed.windows(12).position(is_algorithm).unwrap();
        signed[inner + 11] = hash;
        let signature = [vec![0], verifier.root.issuer.key().sign(&signed).unwrap()].concat();
        let parts = [signed, ECDSA_SHA256.to_vec(), element(3, &signature)];
        made.der = element(0x30, &parts.concat()).into();
        made
    };
    assert!(verifier.admits(&client(2), &[]));
    assert!(!verifier.admits(&client(3), &[]));
}
