//! Finds the machine's trusted certificate authorities in the same places as Go.

use super::pem::parse_roots;
use crate::base::sorted::SortedSet;
use crate::base::{Env, host};
use rustls::pki_types::CertificateDer;
use std::path::Path;

/// CA bundles; the first existing one is used. `SSL_CERT_FILE` overrides the list.
const BUNDLES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// CA directories, all of which are read. `SSL_CERT_DIR` (colon-separated) overrides them.
const FOLDERS: &str = "/etc/ssl/certs:/etc/pki/tls/certs";

/// The machine's trusted certificate authorities; may be empty.
pub(super) fn system_roots(env: &Env) -> Vec<CertificateDer<'static>> {
    if let Some(roots) = host::stored_roots(env) {
        return roots.into_iter().map(CertificateDer::from).collect();
    }
    let named = |variable: &str| env.var(variable).filter(|value| !value.is_empty());
    let read = |path: &Path| env.fs().read(path).ok();
    let bundle = match named("SSL_CERT_FILE") {
        Some(path) => read(Path::new(&path)),
        None => BUNDLES.iter().find_map(|path| read(Path::new(path))),
    };
    let folders = named("SSL_CERT_DIR").unwrap_or_else(|| FOLDERS.to_owned());
    let files = folders.split(':').filter_map(|folder| env.fs().read_dir(Path::new(folder)).ok());
    let singles = files.flatten().filter_map(|path| read(&path));
    let mut known = SortedSet::new();
    let roots = bundle.into_iter().chain(singles).flat_map(|file| parse_roots(&file));
    roots.filter(|root| known.insert(root.to_vec())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair};
    use std::collections::BTreeMap;

    #[tokio::test]
    async fn files_and_folders() {
        let make = || {
            let key = KeyPair::generate().unwrap();
            CertificateParams::default().self_signed(&key).unwrap()
        };
        let (one, two, three) = (make(), make(), make());
        let found = |vars: &[(&str, &str)]| {
            let vars = vars.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let env = Env::simulated_with_vars(1, vars.collect::<BTreeMap<_, _>>());
            let write = |path: &str, text: &str| {
                env.fs().write(Path::new(path), text.as_bytes(), 0).unwrap();
            };
            write("/etc/ssl/certs/ca-certificates.crt", &one.pem());
            write("/etc/ssl/certs/own.pem", &two.pem());
            write("/a/three.crt", &three.pem());
            write("/a/README", "no certificate");
            write("/b/one.pem", &one.pem());
            let roots = system_roots(&env);
            let place = |root| [&one, &two, &three].iter().position(|cert| cert.der() == root);
            roots.iter().filter_map(place).collect::<Vec<_>>()
        };
        assert_eq!(found(&[]), [0, 1]);
        assert_eq!(found(&[("SSL_CERT_DIR", "/a:/none:/b")]), [0, 2]);
        assert_eq!(found(&[("SSL_CERT_FILE", "/a/three.crt")]), [2, 0, 1]);
        assert_eq!(found(&[("SSL_CERT_FILE", "/none"), ("SSL_CERT_DIR", "/b")]), [0]);
    }
}
