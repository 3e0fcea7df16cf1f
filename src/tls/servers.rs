//! Verifies the certificates of servers that this one connects to, by the rules of [`super::verify`].

use super::hosts;
use super::verify::{Cert, Trust, tls12_signature, tls13_signature};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};
use std::sync::Arc;

/// Verifies server certificates.
#[derive(Debug)]
pub(super) struct ServerCerts {
    pub(super) provider: Arc<CryptoProvider>,
    /// `None` accepts any certificate (`insecure: true`). The handshake's signatures still count.
    pub(super) trust: Option<Trust>,
}

impl ServerCertVerifier for ServerCerts {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _staple: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(trust) = &self.trust {
            trust.judge(own, issuers, now)?;
            let cert = Cert::parse(own)?.parsed;
            if !hosts::covers(&cert, host) {
                let (expected, presented) = (host.to_owned(), hosts::listed(&cert));
                return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        by_server: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        tls12_signature(&self.provider, message, cert, by_server)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        by_server: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        tls13_signature(&self.provider, message, cert, by_server)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
