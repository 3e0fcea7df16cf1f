//! OCSP (RFC 6960): builds certificate status requests and verifies the responses.

use super::verify::{Cert, algorithms_of, bits, element, signed};
use ::aws_lc_rs::signature::{
    ECDSA_P256_SHA1_ASN1, RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, UnparsedPublicKey,
    VerificationAlgorithm,
};
use rustls::crypto::aws_lc_rs;
use sha1::{Digest, Sha1};
use sha2::{Sha256, Sha384, Sha512};
use x509_parser::asn1_rs::{Any, Class, Tag};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::time::ASN1Time;

/// A certificate's revocation status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The certificate is valid.
    Good,
    /// The certificate was revoked.
    Revoked,
    /// The responder does not know the certificate.
    Unknown,
}

impl Status {
    /// The name used in logs, events and files.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Revoked => "revoked",
            Self::Unknown => "unknown",
        }
    }
}

/// The OCSP response for one certificate. Times are Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The certificate's status.
    pub status: Status,
    /// When the status was known to be correct.
    pub this_update: i64,
    /// When a newer response will be available; `None` if unspecified.
    pub next_update: Option<i64>,
}

/// Why a response cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OcspError {
    /// The data is not a valid OCSP response.
    #[error("malformed OCSP response")]
    Malformed,
    /// The responder returned this non-success `responseStatus`.
    #[error("error from OCSP server: {}", reason(*.0))]
    Refused(u8),
    /// The response does not cover the certificate.
    #[error("no response matching the supplied certificate")]
    OtherCertificate,
    /// Neither the issuer nor a delegated responder signed the response.
    #[error("bad OCSP signature")]
    Signature,
    /// The issuer did not authorize the signer to sign OCSP responses, or not at this time.
    #[error("the signer is not authorized by the certificate's issuer")]
    Delegation,
}

fn reason(status: u8) -> &'static str {
    match status {
        1 => "malformed",
        2 => "internal error",
        3 => "try later",
        5 => "signature required",
        6 => "unauthorized",
        _ => "unknown status",
    }
}

/// The OCSP responder URLs in a certificate's Authority Information Access extension.
pub fn responders(cert: &[u8]) -> Vec<String> {
    const OCSP: &str = "1.3.6.1.5.5.7.48.1";
    let Ok((_, cert)) = X509Certificate::from_der(cert) else { return Vec::new() };
    let places = cert.extensions().iter().filter_map(|extension| {
        let ParsedExtension::AuthorityInfoAccess(access) = extension.parsed_extension() else {
            return None;
        };
        let ocsp = access.accessdescs.iter().filter(|at| at.access_method.to_id_string() == OCSP);
        Some(ocsp.filter_map(|at| match at.access_location {
            GeneralName::URI(uri) => Some(uri.to_owned()),
            _ => None,
        }))
    });
    places.flatten().collect()
}

/// Whether `issuer` signed `cert`.
pub fn has_issued(issuer: &[u8], cert: &[u8]) -> bool {
    let (Ok(issuer), Ok(cert)) = (Cert::parse(issuer), Cert::parse(cert)) else { return false };
    issuer.subject == cert.issuer && has_signed(&issuer, &cert)
}

fn has_signed(issuer: &Cert<'_>, cert: &Cert<'_>) -> bool {
    is_signed(cert.algorithm, issuer.key, cert.signed, cert.signature)
}

/// Whether `key` made `signature`. Responders may sign with SHA-1 (RFC 6960, 4.3), which no
/// certificate of a peer may.
fn is_signed(algorithm: &[u8], key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let legacy: &'static dyn VerificationAlgorithm = match element(algorithm) {
        Some(([0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5], _)) => {
            &RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY
        }
        Some(([0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1], _)) => &ECDSA_P256_SHA1_ASN1,
        _ => {
            let provider = aws_lc_rs::default_provider();
            return signed(algorithms_of(&provider, algorithm), key, message, signature);
        }
    };
    let key = element(key).and_then(|(_, rest)| bits(rest));
    key.is_some_and(|key| UnparsedPublicKey::new(legacy, key).verify(message, signature).is_ok())
}

/// Builds the OCSP request for `cert`, issued by `issuer`; `None` if either fails to parse.
pub fn request(cert: &[u8], issuer: &[u8]) -> Option<Vec<u8>> {
    /// The AlgorithmIdentifier of SHA-1, the only hash that all responders support.
    const SHA1: &[u8] = &[0x30, 9, 6, 5, 0x2b, 0x0e, 3, 2, 0x1a, 5, 0];
    let (_, cert) = X509Certificate::from_der(cert).ok()?;
    let (_, issuer) = X509Certificate::from_der(issuer).ok()?;
    let (sequence, octets, integer) = (0x30, 4, 2);
    let id = [
        SHA1,
        &encode(octets, &Sha1::digest(issuer.subject().as_raw())),
        &encode(octets, &Sha1::digest(&issuer.public_key().subject_public_key.data)),
        &encode(integer, cert.raw_serial()),
    ];
    // Five nested sequences: CertID, Request, requestList, TBSRequest, OCSPRequest.
    Some((0..5).fold(id.concat(), |content, _| encode(sequence, &content)))
}

/// Encodes a DER element.
fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let length = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    let mut element = vec![tag];
    match content.len() {
        short @ 0..128 => element.push(short as u8),
        _ => {
            element.push(0x80 | length.len() as u8);
            element.extend_from_slice(length);
        }
    }
    element.extend_from_slice(content);
    element
}

/// Verifies that `issuer` or its delegated responder signed `response`, and returns the status of
/// `cert`. A delegated responder must be valid at the Unix second `now_s`.
///
/// # Errors
/// If the response cannot be used.
pub fn read(response: &[u8], cert: &[u8], issuer: &[u8], now_s: i64) -> Result<Answer, OcspError> {
    let (_, cert) = X509Certificate::from_der(cert).map_err(|_| OcspError::OtherCertificate)?;
    let issuer = Cert::parse(issuer).map_err(|_| OcspError::Signature)?;
    let basic = basic(response)?;
    let parts = Basic::parse(basic).ok_or(OcspError::Malformed)?;
    let signed_by = |key: &[u8]| is_signed(parts.algorithm, key, parts.data, parts.signature);
    let mut is_valid = true;
    match parts.signer.filter(|signer| *signer != issuer.der) {
        None if signed_by(issuer.key) => {}
        None => return Err(OcspError::Signature),
        Some(signer) => {
            let signer = Cert::parse(signer).map_err(|_| OcspError::Malformed)?;
            if !signed_by(signer.key) || !has_signed(&issuer, &signer) {
                return Err(OcspError::Signature);
            }
            let usage = signer.parsed.extended_key_usage().ok().flatten();
            if !usage.is_some_and(|usage| usage.value.ocsp_signing) {
                return Err(OcspError::Delegation);
            }
            let valid = signer.parsed.validity();
            is_valid =
                (valid.not_before.timestamp()..=valid.not_after.timestamp()).contains(&now_s);
        }
    }
    let answer = answer(parts.data, cert.raw_serial(), &issuer.parsed)?;
    // A revocation outlasts the responder that told of it.
    match is_valid || answer.status == Status::Revoked {
        true => Ok(answer),
        false => Err(OcspError::Delegation),
    }
}

/// Extracts the BasicOCSPResponse from a successful response.
fn basic(response: &[u8]) -> Result<&[u8], OcspError> {
    let parts = || {
        let (mut parts, _) = element(response)?;
        let status = next(&mut parts).filter(|any| any.tag() == Tag::Enumerated)?;
        let [status] = status.data else { return None };
        Some((*status, parts))
    };
    let (status, rest) = parts().ok_or(OcspError::Malformed)?;
    if status != 0 {
        return Err(OcspError::Refused(status));
    }
    let basic = || {
        // `[0]` holds ResponseBytes: the response type, then the response as an OCTET STRING.
        let (mut typed, _) = element(element(rest)?.0)?;
        next(&mut typed)?;
        Some(next(&mut typed).filter(|any| any.tag() == Tag::OctetString)?.data)
    };
    basic().ok_or(OcspError::Malformed)
}

/// A BasicOCSPResponse.
struct Basic<'a> {
    /// The signed `tbsResponseData`, with its tag and length.
    data: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
    /// The signer's certificate, if included.
    signer: Option<&'a [u8]>,
}

impl<'a> Basic<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        let (parts, _) = element(der)?;
        let (_, rest) = element(parts)?;
        let data = &parts[..parts.len() - rest.len()];
        let (algorithm, mut rest) = element(rest)?;
        let signature = next(&mut rest).filter(|any| any.tag() == Tag::BitString)?;
        let signature = signature.data.strip_prefix(&[0])?;
        let signer = match rest {
            [] => None,
            certs => {
                let (certs, _) = element(element(certs)?.0)?;
                let (_, others) = element(certs)?;
                Some(&certs[..certs.len() - others.len()])
            }
        };
        Some(Self { data, algorithm, signature, signer })
    }
}

/// Finds the response for the certificate `serial` of `issuer` in the signed `data`.
fn answer(data: &[u8], serial: &[u8], issuer: &X509Certificate<'_>) -> Result<Answer, OcspError> {
    let all = || {
        let (mut parts, _) = element(data)?;
        let mut part = next(&mut parts)?;
        if is_context(&part, 0) {
            // Skip the optional version, which precedes the responder ID.
            part = next(&mut parts)?;
        }
        let _produced_at = next(&mut parts).filter(|_| part.class() == Class::ContextSpecific)?;
        Some(next(&mut parts)?.data)
    };
    let mut all = all().ok_or(OcspError::Malformed)?;
    while !all.is_empty() {
        let (_, rest) = element(all).ok_or(OcspError::Malformed)?;
        let one = &all[..all.len() - rest.len()];
        let (id, answer) = single(one).ok_or(OcspError::Malformed)?;
        if id.serial == serial && id.names(issuer) {
            return Ok(answer);
        }
        all = rest;
    }
    Err(OcspError::OtherCertificate)
}

/// A CertID. A serial number alone is not enough, since one responder may serve several issuers.
struct CertId<'a> {
    /// The object identifier of the hash function.
    hash: &'a [u8],
    name_hash: &'a [u8],
    key_hash: &'a [u8],
    serial: &'a [u8],
}

impl CertId<'_> {
    fn names(&self, issuer: &X509Certificate<'_>) -> bool {
        let hash: fn(&[u8]) -> Vec<u8> = match self.hash {
            [0x2b, 0x0e, 3, 2, 0x1a] => |data| Sha1::digest(data).to_vec(),
            [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 1] => |data| Sha256::digest(data).to_vec(),
            [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 2] => |data| Sha384::digest(data).to_vec(),
            [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 3] => |data| Sha512::digest(data).to_vec(),
            _ => return false,
        };
        hash(issuer.subject().as_raw()) == self.name_hash
            && hash(&issuer.public_key().subject_public_key.data) == self.key_hash
    }
}

/// Parses a SingleResponse into the certificate that it is about, and its status.
fn single(one: &[u8]) -> Option<(CertId<'_>, Answer)> {
    let (mut parts, _) = element(one)?;
    let mut id = next(&mut parts)?.data;
    let mut part = || next(&mut id).map(|any| any.data);
    let hash = next(&mut part()?)?.data;
    let id = CertId { hash, name_hash: part()?, key_hash: part()?, serial: part()? };
    let status = match next(&mut parts)?.tag().0 {
        0 => Status::Good,
        1 => Status::Revoked,
        _ => Status::Unknown,
    };
    let (rest, this_update) = ASN1Time::from_der(parts).ok()?;
    let next_update = match Any::from_der(rest) {
        Ok((_, any)) if is_context(&any, 0) => Some(ASN1Time::from_der(any.data).ok()?.1),
        _ => None,
    };
    let next_update = next_update.map(|time| time.timestamp());
    Some((id, Answer { status, this_update: this_update.timestamp(), next_update }))
}

fn is_context(any: &Any<'_>, tag: u32) -> bool {
    any.class() == Class::ContextSpecific && any.tag().0 == tag
}

/// Takes the element at the front of `der`.
fn next<'a>(der: &mut &'a [u8]) -> Option<Any<'a>> {
    let (rest, any) = Any::from_der(der).ok()?;
    *der = rest;
    Some(any)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose,
        IsCa, KeyPair, SigningKey,
    };

    type Authority = CertifiedIssuer<'static, KeyPair>;

    fn authority(name: &str) -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn issue(by: &Authority, usage: &[ExtendedKeyUsagePurpose]) -> (Vec<u8>, KeyPair) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.extended_key_usages = usage.to_vec();
        (params.signed_by(&key, by).unwrap().der().to_vec(), key)
    }

    const SEQUENCE: u8 = 0x30;

    /// A time in 2026.
    const NOW: i64 = 1_767_225_600;

    /// A response about `cert` of the issuer `of` with this status, signed by `key`.
    fn respond(
        cert: &[u8],
        of: &Authority,
        status: u8,
        key: &KeyPair,
        signer: Option<&[u8]>,
    ) -> Vec<u8> {
        /// ECDSA with SHA-256.
        const ALGORITHM: [u8; 12] = [0x30, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
        let question = request(cert, of.der()).unwrap();
        let id = (0..5).fold(&question[..], |outer, _| element(outer).unwrap().0);
        let (from, to) = (encode(0x18, b"20260101000000Z"), encode(0x18, b"20260102000000Z"));
        let single =
            [encode(SEQUENCE, id), encode(0x80 | status, &[]), from.clone(), encode(0xa0, &to)];
        let all = encode(SEQUENCE, &encode(SEQUENCE, &single.concat()));
        let data = encode(SEQUENCE, &[encode(0xa2, &[4, 0]), from, all].concat());
        let signature = [&[0], &key.sign(&data).unwrap()[..]].concat();
        let certs = signer.map(|cert| encode(0xa0, &encode(SEQUENCE, cert))).unwrap_or_default();
        let basic = [data, ALGORITHM.to_vec(), encode(3, &signature), certs].concat();
        let typed = [encode(6, &[0x2b]), encode(4, &encode(SEQUENCE, &basic))].concat();
        let bytes = encode(0xa0, &encode(SEQUENCE, &typed));
        encode(SEQUENCE, &[vec![10, 1, 0], bytes].concat())
    }

    #[test]
    fn what_the_authority_says() {
        let ca = authority("ca");
        let (cert, _) = issue(&ca, &[]);
        for (tag, status) in [(0, Status::Good), (1, Status::Revoked), (2, Status::Unknown)] {
            let response = respond(&cert, &ca, tag, ca.key(), None);
            let answer = read(&response, &cert, ca.der(), NOW).unwrap();
            assert_eq!(answer.status, status);
            let day = answer.next_update.map(|next| next - answer.this_update);
            assert_eq!(day, Some(24 * 60 * 60));
        }
        let (other, _) = issue(&ca, &[]);
        let response = respond(&cert, &ca, 0, ca.key(), None);
        assert_eq!(read(&response, &other, ca.der(), NOW), Err(OcspError::OtherCertificate));
        let stranger = authority("ca");
        assert_eq!(read(&response, &cert, stranger.der(), NOW), Err(OcspError::Signature));
        assert_eq!(read(&[0x30, 3, 10, 1, 6], &cert, ca.der(), NOW), Err(OcspError::Refused(6)));
        assert!(has_issued(ca.der(), &cert) && !has_issued(stranger.der(), &cert));
    }

    #[test]
    fn who_speaks_for_it() {
        let ca = authority("ca");
        let (cert, _) = issue(&ca, &[]);
        let judged = |by: &Authority, usage: &[ExtendedKeyUsagePurpose]| {
            let (signer, key) = issue(by, usage);
            read(&respond(&cert, &ca, 0, &key, Some(&signer)), &cert, ca.der(), NOW)
                .map(|a| a.status)
        };
        assert_eq!(judged(&ca, &[ExtendedKeyUsagePurpose::OcspSigning]), Ok(Status::Good));
        assert_eq!(judged(&ca, &[]), Err(OcspError::Delegation));
        let stranger = authority("ca");
        let signs = [ExtendedKeyUsagePurpose::OcspSigning];
        assert_eq!(judged(&stranger, &signs), Err(OcspError::Signature));
    }

    #[test]
    fn a_responder_speaks_only_while_it_is_valid() {
        let ca = authority("ca");
        let (cert, _) = issue(&ca, &[]);
        let (signer, key) = issue(&ca, &[ExtendedKeyUsagePurpose::OcspSigning]);
        let judged = |status, now| {
            let response = respond(&cert, &ca, status, &key, Some(&signer));
            read(&response, &cert, ca.der(), now).map(|answer| answer.status)
        };
        assert_eq!(judged(0, NOW), Ok(Status::Good));
        assert_eq!(judged(0, 0), Err(OcspError::Delegation));
        assert_eq!(judged(0, i64::MAX), Err(OcspError::Delegation));
        assert_eq!(judged(1, i64::MAX), Ok(Status::Revoked));
    }

    #[test]
    fn the_same_serial_number_of_another_issuer() {
        let ca = authority("ca");
        let (cert, _) = issue(&ca, &[]);
        let response = respond(&cert, &authority("ca"), 0, ca.key(), None);
        assert_eq!(read(&response, &cert, ca.der(), NOW), Err(OcspError::OtherCertificate));
    }

    #[test]
    fn damage_is_noticed() {
        let ca = authority("ca");
        let (cert, _) = issue(&ca, &[]);
        let response = respond(&cert, &ca, 0, ca.key(), None);
        for at in 0..response.len() {
            assert!(read(&response[..at], &cert, ca.der(), NOW).is_err(), "{at}");
            let mut bad = response.clone();
            bad[at] ^= 0x55;
            let _ = read(&bad, &cert, ca.der(), NOW);
        }
        let question = request(&cert, ca.der()).unwrap();
        assert!(element(&question).is_some_and(|(_, rest)| rest.is_empty()));
        assert_eq!(request(b"no certificate", ca.der()), None);
    }
}
