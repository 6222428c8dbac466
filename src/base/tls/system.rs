//! Loads the operating system's trusted CAs from the distribution's bundle.

use std::path::Path;

use rustls::pki_types::CertificateDer;

use super::read_certificates;

/// The bundles of Debian, Alpine and Arch; Fedora; openSUSE; and other systems.
const FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Reads the first bundle that exists. The error says why there are no CAs and what to do.
pub fn system_authorities() -> Result<Vec<CertificateDer<'static>>, String> {
    let file = FILES.iter().map(Path::new).find(|file| file.exists());
    read_certificates(
        file.ok_or("this system has no CA certificates: install the package ca-certificates")?,
    )
}
