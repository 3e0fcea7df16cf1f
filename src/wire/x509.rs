//! Reads the names in a peer's certificate and formats them like Go's `crypto/x509/pkix`. Operators
//! use these strings as user names, and tools read them in /connz.

use sha2::{Digest, Sha256};
use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// One `type=value` of a distinguished name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    /// Object identifier in dotted form.
    pub oid: String,
    /// Its value.
    pub value: Value,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A string, decoded.
    Text(String),
    /// Anything else: its DER.
    Other(Vec<u8>),
}

impl Value {
    /// The attribute's text, if it is a string.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Other(_) => None,
        }
    }
}

/// The names and fingerprints of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerCert {
    /// The subject in full (`CN=localhost,OU=nats.io,...`).
    pub subject: String,
    /// The issuer, in the same form.
    pub issuer: String,
    /// The subject without the attributes that Go's parser has no field for (domain components).
    pub subject_known: String,
    /// The subject with the certificate's structure: a sequence of sets.
    pub rdns: Vec<Vec<Attribute>>,
    /// Alternative names: e-mail addresses.
    pub emails: Vec<String>,
    /// Alternative names: host names.
    pub dns_names: Vec<String>,
    /// Alternative names: URIs.
    pub uris: Vec<String>,
    /// SHA-256 of the public key's DER (SubjectPublicKeyInfo), lower-case hex.
    pub spki_sha256: String,
    /// SHA-256 of the certificate's DER, lower-case hex.
    pub cert_sha256: String,
    /// When it expires, seconds since the Unix epoch.
    pub not_after: i64,
}

/// The bytes are not an X.509 certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed certificate")]
pub struct NotACertificate;

impl PeerCert {
    /// Reads a DER certificate.
    pub fn parse(der: &[u8]) -> Result<Self, NotACertificate> {
        let (_, cert) = X509Certificate::from_der(der).map_err(|_| NotACertificate)?;
        let rdns = rdns_of(cert.subject());
        let mut peer = Self {
            subject: in_full(&rdns),
            issuer: in_full(&rdns_of(cert.issuer())),
            subject_known: rdn_sequence(&known_rdns(&rdns)),
            rdns,
            spki_sha256: sha256_hex(cert.public_key().raw),
            cert_sha256: sha256_hex(der),
            not_after: cert.validity().not_after.timestamp(),
            ..Self::default()
        };
        if let Ok(Some(names)) = cert.subject_alternative_name() {
            for name in &names.value.general_names {
                match name {
                    GeneralName::RFC822Name(name) => peer.emails.push((*name).to_owned()),
                    GeneralName::DNSName(name) => peer.dns_names.push((*name).to_owned()),
                    GeneralName::URI(name) => peer.uris.push((*name).to_owned()),
                    _ => {}
                }
            }
        }
        Ok(peer)
    }

    /// The domain components in the certificate's order, `DC=example,DC=com`; may be empty.
    pub fn domain_components(&self) -> String {
        let values = self.rdns.iter().flatten().filter(|a| a.oid == OID_DC);
        let parts: Vec<_> =
            values.filter_map(|a| Some(format!("DC={}", a.value.text()?))).collect();
        parts.join(",")
    }
}

fn rdns_of(name: &X509Name<'_>) -> Vec<Vec<Attribute>> {
    let attribute = |a: &AttributeTypeAndValue<'_>| Attribute {
        oid: a.attr_type().to_id_string(),
        value: value_of(a.attr_value()),
    };
    name.iter_rdn().map(|rdn| rdn.iter().map(attribute).collect()).collect()
}

fn in_full(rdns: &[Vec<Attribute>]) -> String {
    let mut all = unknown_rdns(rdns);
    all.extend(known_rdns(rdns));
    rdn_sequence(&all)
}

/// Lower-case hex of the SHA-256 of `bytes`.
pub fn sha256_hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&Sha256::digest(bytes))
}

const OID_DC: &str = "0.9.2342.19200300.100.1.25";

/// The attributes for which Go's `pkix.Name` has a field, in the order in which it writes them,
/// with their short names. The flag says that all values are kept, as one set, and not only the
/// last.
const KNOWN: [(&str, &str, bool); 9] = [
    ("2.5.4.6", "C", true),
    ("2.5.4.8", "ST", true),
    ("2.5.4.7", "L", true),
    ("2.5.4.9", "STREET", true),
    ("2.5.4.17", "POSTALCODE", true),
    ("2.5.4.10", "O", true),
    ("2.5.4.11", "OU", true),
    ("2.5.4.3", "CN", false),
    ("2.5.4.5", "SERIALNUMBER", false),
];

/// What Go's `Name.ToRDNSequence` returns for a subject: the known attributes, one set per type.
fn known_rdns(rdns: &[Vec<Attribute>]) -> Vec<Vec<Attribute>> {
    let set_of = |(oid, _, several): &(&str, &str, bool)| {
        let mut found: Vec<Attribute> = rdns
            .iter()
            .flatten()
            .filter(|a| a.oid == *oid && a.value.text().is_some_and(|v| *several || !v.is_empty()))
            .cloned()
            .collect();
        if !several {
            found.drain(..found.len().saturating_sub(1));
        }
        found
    };
    KNOWN.iter().map(set_of).filter(|set| !set.is_empty()).collect()
}

/// The other attributes, one set each. Go puts them first.
fn unknown_rdns(rdns: &[Vec<Attribute>]) -> Vec<Vec<Attribute>> {
    let unknown = |a: &&Attribute| KNOWN.iter().all(|(oid, ..)| a.oid != *oid);
    rdns.iter().flatten().filter(unknown).map(|a| vec![a.clone()]).collect()
}

/// Formats a name like Go's `RDNSequence.String` (RFC 2253): last set first.
fn rdn_sequence(rdns: &[Vec<Attribute>]) -> String {
    let mut out = String::new();
    for (i, rdn) in rdns.iter().rev().enumerate() {
        if i > 0 {
            out.push(',');
        }
        for (j, attribute) in rdn.iter().enumerate() {
            if j > 0 {
                out.push('+');
            }
            push_attribute(&mut out, attribute);
        }
    }
    out
}

fn push_attribute(out: &mut String, attribute: &Attribute) {
    let known = KNOWN.iter().find(|(oid, ..)| attribute.oid == *oid);
    out.push_str(known.map_or(&attribute.oid, |(_, name, _)| name));
    out.push('=');
    match &attribute.value {
        Value::Text(text) => push_escaped(out, text),
        Value::Other(der) => {
            out.push('#');
            out.push_str(&data_encoding::HEXLOWER.encode(der));
        }
    }
}

fn push_escaped(out: &mut String, value: &str) {
    for (at, c) in value.char_indices() {
        let escape = match c {
            ',' | '+' | '"' | '\\' | '<' | '>' | ';' => true,
            ' ' => at == 0 || at + 1 == value.len(),
            '#' => at == 0,
            _ => false,
        };
        if escape {
            out.push('\\');
        }
        out.push(c);
    }
}

fn value_of(value: &Any<'_>) -> Value {
    match go_string(value) {
        Some(text) => Value::Text(text),
        None => Value::Other(value.to_der_vec().unwrap_or_default()),
    }
}

/// The text of a directory string in any of its encodings.
fn go_string(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::NumericString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        // Read T.61 as Latin-1, like other implementations.
        Tag::T61String => Some(value.data.iter().map(|b| char::from(*b)).collect()),
        Tag::BmpString => {
            let pairs = value.data.chunks_exact(2);
            let units: Vec<u16> =
                pairs.map(|pair| u16::from_be_bytes([pair[0], pair[1]])).collect();
            String::from_utf16(&units).ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};

    fn certificate(dn: &[(DnType, &str)], names: Vec<SanType>) -> PeerCert {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in dn {
            params.distinguished_name.push(kind.clone(), *value);
        }
        params.subject_alt_names = names;
        let key = KeyPair::generate().unwrap();
        PeerCert::parse(params.self_signed(&key).unwrap().der()).unwrap()
    }

    #[test]
    fn subject_is_written_as_go_does() {
        let dc = DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 25]);
        let cert = certificate(
            &[
                (dc, "com"),
                (DnType::CountryName, "US"),
                (DnType::CommonName, "a, b#"),
                (DnType::OrganizationName, "#nats "),
            ],
            vec![],
        );
        assert_eq!(cert.subject_known, "CN=a\\, b#,O=\\#nats\\ ,C=US");
        assert_eq!(cert.subject, "CN=a\\, b#,O=\\#nats\\ ,C=US,0.9.2342.19200300.100.1.25=com");
        assert_eq!(cert.domain_components(), "DC=com");
    }

    #[test]
    fn alternative_names_by_kind() {
        let cert = certificate(
            &[],
            vec![
                SanType::Rfc822Name("d@nats.io".try_into().unwrap()),
                SanType::DnsName("h.nats.io".try_into().unwrap()),
                SanType::URI("spiffe://localhost/x".try_into().unwrap()),
            ],
        );
        assert_eq!(cert.emails, ["d@nats.io"]);
        assert_eq!(cert.dns_names, ["h.nats.io"]);
        assert_eq!(cert.uris, ["spiffe://localhost/x"]);
        assert_eq!((cert.spki_sha256.len(), cert.cert_sha256.len()), (64, 64));
    }

    #[test]
    fn junk_is_no_certificate() {
        assert_eq!(PeerCert::parse(b"\x30\x82\xff\xff"), Err(NotACertificate));
    }
}
