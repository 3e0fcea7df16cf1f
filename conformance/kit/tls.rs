//! TLS from the client's side, and certificates made for the case.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    CipherSuite, ClientConfig, DigitallySignedStruct, NamedGroup, SignatureScheme,
    SupportedProtocolVersion,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// How a client does TLS: it trusts any certificate, which is what most Go tests do too.
#[derive(Default)]
pub(crate) struct TlsClient {
    identity: Option<Identity>,
    versions: Option<&'static [&'static SupportedProtocolVersion]>,
    suites: Option<Vec<CipherSuite>>,
    groups: Option<Vec<NamedGroup>>,
}

/// A certificate and its key, as PEM files.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
}

impl TlsClient {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Presents this certificate when asked.
    pub(crate) fn identity(mut self, identity: &Identity) -> Self {
        self.identity = Some(identity.clone());
        self
    }

    /// Speaks only these versions.
    pub(crate) fn versions(
        mut self,
        versions: &'static [&'static SupportedProtocolVersion],
    ) -> Self {
        self.versions = Some(versions);
        self
    }

    /// Offers only these cipher suites.
    pub(crate) fn suites(mut self, suites: &[CipherSuite]) -> Self {
        self.suites = Some(suites.to_vec());
        self
    }

    /// Offers only these groups for the exchange of keys.
    pub(crate) fn groups(mut self, groups: &[NamedGroup]) -> Self {
        self.groups = Some(groups.to_vec());
        self
    }

    pub(crate) fn config(&self) -> ClientConfig {
        let mut provider = aws_lc_rs::default_provider();
        if let Some(suites) = &self.suites {
            provider.cipher_suites.retain(|suite| suites.contains(&suite.suite()));
        }
        if let Some(groups) = &self.groups {
            provider.kx_groups.retain(|group| groups.contains(&group.name()));
        }
        let provider = Arc::new(provider);
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(self.versions.unwrap_or(rustls::ALL_VERSIONS))
            .expect("the provider has the versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(TrustAnything(provider)));
        match &self.identity {
            None => builder.with_no_client_auth(),
            Some(Identity { cert, key }) => {
                let certs = CertificateDer::pem_file_iter(cert)
                    .and_then(Iterator::collect)
                    .expect("a readable certificate");
                let key = PrivateKeyDer::from_pem_file(key).expect("a readable key");
                builder.with_client_auth_cert(certs, key).expect("a certificate and its key")
            }
        }
    }

    pub(super) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> std::io::Result<TlsStream<S>> {
        let name = ServerName::try_from("localhost").expect("a name");
        TlsConnector::from(Arc::new(self.config())).connect(name, stream).await
    }
}

/// A certificate authority with a folder of its own.
pub(crate) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: PathBuf,
}

impl Authority {
    /// A new authority whose files are `<dir>/<name>*.pem`.
    pub(crate) fn new(dir: &Path, name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("a certificate");
        let dir = dir.join(name);
        std::fs::create_dir_all(&dir).expect("the case's folder is writable");
        std::fs::write(dir.join("ca.pem"), issuer.pem()).expect("the case's folder is writable");
        Self { issuer, dir }
    }

    /// The authority's own certificate.
    pub(crate) fn ca(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// A certificate for servers and clients alike, with these names (DNS names, addresses,
    /// e-mail addresses) and the first of them as its common name.
    pub(crate) fn issue(&self, names: &[&str]) -> Identity {
        self.issue_with(names, |_| {})
    }

    /// [`Authority::issue`] with a last word on the parameters.
    pub(crate) fn issue_with(
        &self,
        names: &[&str],
        adjust: impl FnOnce(&mut CertificateParams),
    ) -> Identity {
        let owned: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let mut params = CertificateParams::new(owned).expect("valid names");
        params.distinguished_name.push(DnType::CommonName, names[0]);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        adjust(&mut params);
        let key = KeyPair::generate().expect("a key");
        let cert = params.signed_by(&key, &self.issuer).expect("a certificate");
        let stem = names[0].replace(|c: char| !c.is_alphanumeric(), "-");
        let identity = Identity {
            cert: self.dir.join(format!("{stem}-cert.pem")),
            key: self.dir.join(format!("{stem}-key.pem")),
        };
        std::fs::write(&identity.cert, cert.pem()).expect("the case's folder is writable");
        std::fs::write(&identity.key, key.serialize_pem()).expect("the case's folder is writable");
        identity
    }
}

/// Checks signatures, as TLS needs, but trusts every certificate.
#[derive(Debug)]
struct TrustAnything(Arc<CryptoProvider>);

impl ServerCertVerifier for TrustAnything {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, signature, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signature, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// The entry of `pinned_certs` for an identity's key.
pub(crate) fn key_digest(identity: &Identity) -> String {
    let der = CertificateDer::from_pem_file(&identity.cert).expect("a certificate");
    nats_server::wire::x509::PeerCert::parse(&der).expect("a certificate").spki_sha256.to_string()
}
