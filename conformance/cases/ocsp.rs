//! Certificate authorities that answer questions about their certificates (OCSP).
//!
//! ```text
//! let authority = Authority::new(cx.dir(), "ca").await;
//! let cert = authority.issue("localhost", Extras::default());
//! authority.say(&cert, Word::Good);
//! ```

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use data_encoding::BASE64;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, SerialNumber, SigningKey,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use x509_cert::der::asn1::{BitString, ObjectIdentifier};
use x509_cert::der::{Decode, Encode};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_ocsp::{
    BasicOcspResponse, CertStatus, OcspGeneralizedTime, OcspRequest, OcspResponse, ResponderId,
    ResponseData, RevokedInfo, SingleResponse, Version,
};

use crate::kit::Server;
use crate::kit::tls::Identity;

/// What an authority says of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Word {
    Good,
    Revoked,
    Unknown,
}

/// How an authority answers.
#[derive(Clone)]
pub(crate) struct Manner {
    /// How long an answer holds; `None` says nothing about that.
    pub(crate) holds: Option<Duration>,
    /// The only method it takes.
    pub(crate) method: Option<&'static str>,
    /// Who signs in its name.
    pub(crate) delegate: Option<Arc<Delegate>>,
    /// Whether it answers at all.
    pub(crate) answers: bool,
}

/// Signs answers in the name of an authority.
pub(crate) struct Delegate {
    key: KeyPair,
    cert: Vec<u8>,
}

/// What a certificate has beside its name.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extras {
    /// It demands a stapled answer.
    pub(crate) must_staple: bool,
    /// It does not say where to ask.
    pub(crate) without_responder: bool,
}

/// A certificate of an [`Authority`].
pub(crate) struct Cert {
    /// Its file holds the authorities up to the root, too, except the root.
    pub(crate) identity: Identity,
    /// A file with only the certificate.
    pub(crate) alone: PathBuf,
    serial: Vec<u8>,
}

struct Shared {
    words: HashMap<Vec<u8>, Word>,
    manner: Manner,
    /// The paths of all questions.
    asked: Vec<String>,
}

/// An authority with its responder.
pub(crate) struct Authority {
    issuer: Arc<CertifiedIssuer<'static, KeyPair>>,
    serial: Vec<u8>,
    url: String,
    /// The certificates between its own and the root, with its own unless it is the root.
    bundle: String,
    dir: PathBuf,
    shared: Arc<Mutex<Shared>>,
}

fn serial() -> (SerialNumber, Vec<u8>) {
    static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0x1234_5678);
    let number = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed).to_be_bytes();
    let number = number.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>();
    (SerialNumber::from_slice(&number), number)
}

/// Where to ask about a certificate (authority information access).
fn asked_at(url: &str) -> CustomExtension {
    let uri = [&[0x86, url.len() as u8], url.as_bytes()].concat();
    let method = [6, 8, 0x2b, 6, 1, 5, 5, 7, 0x30, 1];
    let place = [&[0x30, (method.len() + uri.len()) as u8], &method[..], &uri].concat();
    let list = [&[0x30, place.len() as u8], &place[..]].concat();
    CustomExtension::from_oid_content(&[1, 3, 6, 1, 5, 5, 7, 1, 1], list)
}

impl Authority {
    /// A root whose files are in `<dir>/<name>`.
    pub(crate) async fn new(dir: &Path, name: &str) -> Self {
        Self::make(dir, name, None).await
    }

    /// An authority whose certificate this one issues.
    pub(crate) async fn below(&self, name: &str) -> Self {
        Self::make(self.dir.parent().expect("a folder"), name, Some(self)).await
    }

    async fn make(dir: &Path, name: &str, above: Option<&Self>) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let (number, serial) = serial();
        params.serial_number = Some(number);
        let key = KeyPair::generate().expect("a key");
        let issuer = match above {
            None => CertifiedIssuer::self_signed(params, key),
            Some(above) => {
                params.custom_extensions.push(asked_at(&above.url));
                CertifiedIssuer::signed_by(params, key, &above.issuer)
            }
        };
        let issuer = Arc::new(issuer.expect("a certificate"));
        let dir = dir.join(name);
        std::fs::create_dir_all(&dir).expect("the case's folder is writable");
        std::fs::write(dir.join("ca.pem"), issuer.pem()).expect("the case's folder is writable");
        let manner = Manner {
            holds: Some(Duration::from_secs(3600)),
            method: None,
            delegate: None,
            answers: true,
        };
        let shared = Shared { words: HashMap::new(), manner, asked: Vec::new() };
        let shared = Arc::new(Mutex::new(shared));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("a port"));
        tokio::spawn(serve(listener, issuer.clone(), shared.clone()));
        let bundle = above.map(|above| issuer.pem() + &above.bundle).unwrap_or_default();
        Self { issuer, serial, url, bundle, dir, shared }
    }

    /// Its own certificate.
    pub(crate) fn ca(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// Where it answers.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// A certificate for servers and clients with this name.
    pub(crate) fn issue(&self, name: &str, extras: Extras) -> Cert {
        let mut params = CertificateParams::new(vec![name.to_owned()]).expect("a name");
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let (number, serial) = serial();
        params.serial_number = Some(number);
        if !extras.without_responder {
            params.custom_extensions.push(asked_at(&self.url));
        }
        if extras.must_staple {
            let feature = [1, 3, 6, 1, 5, 5, 7, 1, 24];
            let content = vec![0x30, 3, 2, 1, 5];
            params.custom_extensions.push(CustomExtension::from_oid_content(&feature, content));
        }
        let key = KeyPair::generate().expect("a key");
        let cert = params.signed_by(&key, &self.issuer).expect("a certificate");
        let number = u64::from_str_radix(&hex(&serial), 16).expect("a number");
        let file = |kind: &str, contents: String| {
            let path = self.dir.join(format!("{number}-{kind}.pem"));
            std::fs::write(&path, contents).expect("the case's folder is writable");
            path
        };
        let identity = Identity {
            cert: file("bundle", cert.pem() + &self.bundle),
            key: file("key", key.serialize_pem()),
        };
        Cert { identity, alone: file("cert", cert.pem()), serial }
    }

    /// From now on it says this of the certificate.
    pub(crate) fn say(&self, cert: &Cert, word: Word) {
        self.shared.lock().expect("no panic").words.insert(cert.serial.clone(), word);
    }

    /// From now on it says this of the authority `below`.
    pub(crate) fn say_of(&self, below: &Self, word: Word) {
        self.shared.lock().expect("no panic").words.insert(below.serial.clone(), word);
    }

    /// Changes how it answers.
    pub(crate) fn answer_so(&self, change: impl FnOnce(&mut Manner)) {
        change(&mut self.shared.lock().expect("no panic").manner);
    }

    /// The paths of the questions so far.
    pub(crate) fn asked(&self) -> Vec<String> {
        self.shared.lock().expect("no panic").asked.clone()
    }

    /// Someone else signs answers from now on; only `allowed` by the authority with good reason.
    pub(crate) fn delegate(&self, allowed: bool) {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "responder");
        if allowed {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::OcspSigning];
        }
        let key = KeyPair::generate().expect("a key");
        let cert = params.signed_by(&key, &self.issuer).expect("a certificate").der().to_vec();
        self.answer_so(|manner| manner.delegate = Some(Arc::new(Delegate { key, cert })));
    }
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

async fn serve(
    listener: TcpListener,
    issuer: Arc<CertifiedIssuer<'static, KeyPair>>,
    shared: Arc<Mutex<Shared>>,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let (issuer, shared) = (issuer.clone(), shared.clone());
        tokio::spawn(async move { answer(stream, &issuer, &shared).await });
    }
}

/// Answers one request. Whoever asked may have gone meanwhile.
async fn answer(
    stream: TcpStream,
    issuer: &CertifiedIssuer<'static, KeyPair>,
    shared: &Mutex<Shared>,
) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let (mut first, mut length) = (String::new(), 0);
    stream.read_line(&mut first).await.ok()?;
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.ok()?;
        match line.trim().split_once(':') {
            Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                length = value.trim().parse().ok()?;
            }
            Some(_) => {}
            None => break,
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.ok()?;
    let mut words = first.split(' ');
    let (method, path) = (words.next()?, words.next()?);
    let question = match method {
        "POST" => body,
        _ => {
            let text = path.trim_start_matches('/');
            let text = text.replace("%2B", "+").replace("%2F", "/").replace("%3D", "=");
            BASE64.decode(text.as_bytes()).ok()?
        }
    };
    let answer = {
        let mut shared = shared.lock().expect("no panic");
        shared.asked.push(format!("{method} {path}"));
        let takes = shared.manner.method.is_none_or(|only| only == method);
        (takes && shared.manner.answers).then(|| respond(&question, issuer, &shared))
    };
    let (status, body) = match answer {
        Some(body) => ("200 OK", body),
        None => ("400 Bad Request", Vec::new()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/ocsp-response\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), &body].concat()).await.ok()
}

fn respond(
    question: &[u8],
    issuer: &CertifiedIssuer<'static, KeyPair>,
    shared: &Shared,
) -> Vec<u8> {
    let question = OcspRequest::from_der(question).expect("an OCSP request");
    let id = question.tbs_request.request_list[0].req_cert.clone();
    let time = |at: SystemTime| OcspGeneralizedTime::try_from(at).expect("a time");
    let now = SystemTime::now() - Duration::from_secs(1);
    let cert_status = match shared.words.get(id.serial_number.as_bytes()) {
        Some(Word::Good) => CertStatus::good(),
        Some(Word::Revoked) => {
            CertStatus::Revoked(RevokedInfo { revocation_time: time(now), revocation_reason: None })
        }
        _ => CertStatus::unknown(),
    };
    let data = ResponseData {
        version: Version::V1,
        responder_id: ResponderId::ByKey(id.issuer_key_hash.clone()),
        produced_at: time(now),
        responses: vec![SingleResponse {
            cert_id: id,
            cert_status,
            this_update: time(now),
            next_update: shared.manner.holds.map(|holds| time(now + holds)),
            single_extensions: None,
        }],
        response_extensions: None,
    };
    let signed = data.to_der().expect("a response");
    let delegate = shared.manner.delegate.as_deref();
    let key = delegate.map_or(issuer.key(), |delegate| &delegate.key);
    let certs = delegate.map(|delegate| {
        vec![x509_cert::Certificate::from_der(&delegate.cert).expect("a certificate")]
    });
    let signature = key.sign(&signed).expect("a signature");
    let response = OcspResponse::successful(BasicOcspResponse {
        tbs_response_data: data,
        signature_algorithm: AlgorithmIdentifierOwned {
            // ECDSA with SHA-256
            oid: ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.2"),
            parameters: None,
        },
        signature: BitString::from_bytes(&signature).expect("a signature"),
        certs,
    });
    response.and_then(|response| response.to_der()).expect("a response")
}

/// What a server shows with its certificate; `None` if nothing.
pub(crate) async fn stapled(server: &Server) -> Option<Word> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let seen = Arc::new(Seen { response: Mutex::default() });
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(rustls::ALL_VERSIONS)
        .expect("the provider has the versions")
        .dangerous()
        .with_custom_certificate_verifier(seen.clone())
        .with_no_client_auth();
    let mut plain = BufReader::new(TcpStream::connect(server.addr()).await.expect("a server"));
    plain.read_line(&mut String::new()).await.expect("INFO");
    let name = ServerName::try_from("localhost").expect("a name");
    let connector = TlsConnector::from(Arc::new(config));
    // A server that wants a certificate of ours closes only afterwards.
    connector.connect(name, plain.into_inner()).await.expect("TLS");
    let response = seen.response.lock().expect("no panic").clone();
    if response.is_empty() {
        return None;
    }
    let response = OcspResponse::from_der(&response).expect("an OCSP response");
    let basic = response.response_bytes.expect("an answer").response;
    let basic = BasicOcspResponse::from_der(basic.as_bytes()).expect("an answer");
    Some(match basic.tbs_response_data.responses[0].cert_status {
        CertStatus::Good(_) => Word::Good,
        CertStatus::Revoked(_) => Word::Revoked,
        CertStatus::Unknown(_) => Word::Unknown,
    })
}

/// Keeps the OCSP response of a handshake.
#[derive(Debug)]
struct Seen {
    response: Mutex<Vec<u8>>,
}

impl ServerCertVerifier for Seen {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        response: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        *self.response.lock().expect("no panic") = response.to_vec();
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes()
    }
}
