//! Formats TLS errors in the words of Go's library, which operators know from the log.

use super::verify::take_refused;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, PeerIncompatible};

const NOT_VERIFIED: &str = "tls: failed to verify certificate: x509: ";
const NO_NAMES: &str = "certificate has no alternative names";
const OTHER_NAMES: &str = "certificate is valid for";

/// Whether the text of a failed handshake says that a trusted certificate lacks the expected name.
pub fn is_wrong_name(problem: &str) -> bool {
    let why = problem.strip_prefix(NOT_VERIFIED);
    why.is_some_and(|why| why.starts_with(NO_NAMES) || why.starts_with(OTHER_NAMES))
}

/// Formats an error with Go's text, or rustls's where Go has no equivalent. As upstream, names the
/// rejected certificate; that is thread-local, so call this right after the error, on its thread.
pub(super) fn text(error: &Error) -> String {
    match error {
        Error::NoCertificatesPresented => "tls: client didn't provide a certificate".to_owned(),
        Error::AlertReceived(alert) => match alert_name(*alert) {
            Some(name) => format!("remote error: tls: {name}"),
            None => format!("remote error: tls: alert({})", u8::from(*alert)),
        },
        Error::InvalidCertificate(e) => {
            let whose = match take_refused() {
                names if names.is_empty() => names,
                names => format!(" ({names})"),
            };
            format!("{NOT_VERIFIED}{}{whose}", certificate(e))
        }
        Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
            "tls: no cipher suite supported by both client and server".to_owned()
        }
        other => other.to_string(),
    }
}

fn certificate(error: &CertificateError) -> String {
    let out_of_time = |now: &UnixTime, side: &str, limit: &UnixTime| {
        let (now, limit) = (rfc3339(now), rfc3339(limit));
        format!("certificate has expired or is not yet valid: current time {now} is {side} {limit}")
    };
    match error {
        CertificateError::UnknownIssuer => "certificate signed by unknown authority".to_owned(),
        CertificateError::InvalidPurpose => {
            "certificate specifies an incompatible key usage".to_owned()
        }
        CertificateError::UnhandledCriticalExtension => "unhandled critical extension".to_owned(),
        CertificateError::ExpiredContext { time, not_after } => {
            out_of_time(time, "after", not_after)
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            out_of_time(time, "before", not_before)
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let host = expected.to_str();
            match presented.is_empty() {
                true => format!("{NO_NAMES} (subjectAltName), but needs {host}"),
                false => format!("{OTHER_NAMES} {}, not {host}", presented.join(", ")),
            }
        }
        CertificateError::Other(problem) => problem.to_string(),
        other => other.to_string(),
    }
}

fn rfc3339(time: &UnixTime) -> String {
    let seconds = i64::try_from(time.as_secs()).ok();
    let time = seconds.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.map_or_else(String::new, |time| time.to_string())
}

fn alert_name(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        AlertDescription::CloseNotify => "close notify",
        AlertDescription::UnexpectedMessage => "unexpected message",
        AlertDescription::BadRecordMac => "bad record MAC",
        AlertDescription::DecryptionFailed => "decryption failed",
        AlertDescription::RecordOverflow => "record overflow",
        AlertDescription::DecompressionFailure => "decompression failure",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::IllegalParameter => "illegal parameter",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecodeError => "error decoding message",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::InsufficientSecurity => "insufficient security level",
        AlertDescription::InternalError => "internal error",
        AlertDescription::InappropriateFallback => "inappropriate fallback",
        AlertDescription::UserCanceled => "user canceled",
        AlertDescription::NoRenegotiation => "no renegotiation",
        AlertDescription::MissingExtension => "missing extension",
        AlertDescription::UnsupportedExtension => "unsupported extension",
        AlertDescription::UnrecognisedName => "unrecognized name",
        AlertDescription::UnknownPSKIdentity => "unknown PSK identity",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::NoApplicationProtocol => "no application protocol",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_errors_are_in_gos_words() {
        for (error, words) in [
            (
                Error::AlertReceived(AlertDescription::UnknownCA),
                "remote error: tls: unknown certificate authority",
            ),
            (Error::AlertReceived(AlertDescription::from(200)), "remote error: tls: alert(200)"),
            (Error::NoCertificatesPresented, "tls: client didn't provide a certificate"),
            (Error::HandshakeNotComplete, "handshake not complete"),
        ] {
            assert_eq!(text(&error), words);
        }
    }
}
