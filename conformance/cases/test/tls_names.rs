//! Users that are known by the subject of their certificate, written in full (`verify_and_map`).

use std::path::PathBuf;
use std::str::FromStr;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SigningKey,
};
use serde_json::json;
use x509_cert::der::asn1::BitString;
use x509_cert::der::{Decode, Encode};
use x509_cert::name::Name;

use crate::Cx;
use crate::kit::tls::{Identity, TlsClient};

crate::cases! {
    "test/tls_test.go",
    wire subjects_in_full => ["TestTLSClientAuthWithRDNSequence"],
    wire subjects_in_another_order => ["TestTLSClientAuthWithRDNSequenceReordered"],
}

/// An authority that issues certificates with any subject.
struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    cx: Cx,
}

impl Authority {
    fn new(cx: &Cx) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "ca");
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("a certificate");
        Self { issuer, cx: cx.clone() }
    }

    fn ca(&self) -> PathBuf {
        self.cx.file("ca.pem", &self.issuer.pem())
    }

    /// A certificate with this subject, the most specific part first.
    fn issue(&self, subject: &str) -> Identity {
        let params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
        let key = KeyPair::generate().expect("a key");
        let cert = params.signed_by(&key, &self.issuer).expect("a certificate");
        let mut cert = x509_cert::Certificate::from_der(cert.der()).expect("a certificate");
        cert.tbs_certificate.subject = Name::from_str(subject).expect("a subject");
        let signed = cert.tbs_certificate.to_der().expect("a certificate");
        let signature = self.issuer.key().sign(&signed).expect("a signature");
        cert.signature = BitString::from_bytes(&signature).expect("a signature");
        let text = data_encoding::BASE64.encode(&cert.to_der().expect("a certificate"));
        let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
        // Go wants short lines.
        let mut lines = String::new();
        for line in pem.lines() {
            for part in line.as_bytes().chunks(64) {
                lines.push_str(std::str::from_utf8(part).expect("ASCII"));
                lines.push('\n');
            }
        }
        Identity {
            cert: self.cx.file("client.pem", &lines),
            key: self.cx.file("client-key.pem", &key.serialize_pem()),
        }
    }
}

/// What the server does with a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Refused,
    Confined,
    Free,
}

async fn judge(cx: &Cx, authority: &Authority, subject: &str, users: &[(&str, bool)]) -> Fate {
    let own = authority.issue("CN=localhost");
    let own = [
        cx.file("server.pem", &std::fs::read_to_string(&own.cert).expect("a file")),
        cx.file("server-key.pem", &std::fs::read_to_string(&own.key).expect("a file")),
    ];
    let users: String = users
        .iter()
        .map(|(user, free)| {
            let deny = if *free { "" } else { ", permissions: {subscribe: {deny: \">\"}}" };
            format!("{{user: {user:?}{deny}}}\n")
        })
        .collect();
    let server = cx
        .server(&format!(
            "tls {{ cert_file: {:?}, key_file: {:?}, ca_file: {:?}, timeout: 5, verify_and_map: true }}
             authorization {{ users: [ {users} ] }}",
            own[0],
            own[1],
            authority.ca(),
        ))
        .await;
    server.allow_errors("authentication error");
    server.allow_errors("Subscription Violation");
    let client = authority.issue(subject);
    let mut c = server.raw_tls(&TlsClient::new().identity(&client)).await;
    c.connect(json!({"verbose": false})).await;
    c.send("SUB ping 1\r\nPING\r\n").await;
    match c.read_line().await.as_str() {
        "PONG" => Fate::Free,
        "-ERR 'Authorization Violation'" => Fate::Refused,
        line if line.starts_with("-ERR 'Permissions Violation for Subscription") => Fate::Confined,
        line => panic!("{line}"),
    }
}

const PLACE: &str = "CN=localhost,OU=NATS,O=NATS,L=Los Angeles,ST=CA,C=US";

async fn subjects_in_full(cx: Cx) {
    let authority = Authority::new(&cx);
    let with = |domain: &str| format!("{domain},{PLACE}");
    let (of_two, of_others) = (with("DC=foo2,DC=foo1"), with("DC=foo4,DC=foo3"));
    let go = format!("{PLACE},DC=foo1,DC=foo2");
    let spaced = of_two.replace(',', ", ");
    let people = "DC=com,DC=acme,OU=Organic Units,OU=Users,CN=jdoe,CN=123456,CN=John Doe";
    let set = "CN=John Doe,DC=DEV+O=users,DC=OpenSSL,DC=org";
    for (subject, users, fate) in [
        (&*of_two, &[(&*go, true)][..], Fate::Free),
        (&of_two, &[(&of_two, true)], Fate::Free),
        (&of_two, &[(&spaced, true)], Fate::Free),
        // The one without domains is another user.
        (PLACE, &[(&of_two, true), (&go, true), (PLACE, false)], Fate::Confined),
        // The subject without its domains is looked for, too.
        (&of_others, &[(&of_two, true), (&go, true), (PLACE, true)], Fate::Free),
        (&of_others, &[(&of_two, true), (&go, true)], Fate::Refused),
        // Its own order comes first.
        (&of_two, &[(&go, false), (&of_two, true), (PLACE, false)], Fate::Free),
        (people, &[(people, true)], Fate::Free),
        (set, &[(set, true)], Fate::Free),
        (set, &[("CN=John Doe,DC=DEV,DC=OpenSSL,DC=org", true)], Fate::Refused),
        (set, &[("CN=John Doe,O=users+DC=DEV,DC=OpenSSL,DC=org", true)], Fate::Free),
    ] {
        assert_eq!(judge(&cx, &authority, subject, users).await, fate, "{subject}: {users:?}");
    }
}

async fn subjects_in_another_order(cx: Cx) {
    let authority = Authority::new(&cx);
    let subject = "CN=John Doe,DC=DEV+O=users,DC=OpenSSL,DC=org";
    for (user, fate) in [
        ("DC=org,DC=OpenSSL,O=users+DC=DEV,CN=John Doe", Fate::Free),
        ("DC=org,DC=OpenSSL,O=users,CN=John Doe", Fate::Refused),
        ("DC=OpenSSL, DC=org, O=users, CN=John Doe", Fate::Refused),
    ] {
        assert_eq!(judge(&cx, &authority, subject, &[(user, true)]).await, fate, "{user}");
    }
}
