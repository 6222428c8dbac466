//! Loads the operating system's trusted CAs from the distribution's bundle.

use std::path::Path;

use rustls::pki_types::CertificateDer;

use super::{TlsFileError, read_certificates};

/// The bundles of Debian, Alpine and Arch; Fedora; openSUSE; and other systems.
const FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Reads the first bundle that exists.
pub fn system_authorities() -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    match FILES.iter().map(Path::new).find(|file| file.exists()) {
        Some(bundle) => read_certificates(bundle),
        None => Err(TlsFileError::NoSystemBundle),
    }
}
