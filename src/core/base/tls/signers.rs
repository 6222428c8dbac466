//! Decides which certificates in an operator's CA file may sign other certificates.
//!
//! The file may also list the certificates of clients or members. rustls lets every root sign, so
//! the owner of such a certificate could give itself any name.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{Error, RootCertStore};

use super::x509::may_sign_certificates;
use super::{Subject, roots};

/// Builds a root store from the CAs in `listed`. The store may be empty.
pub fn signing_roots(listed: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, Error> {
    roots(listed.iter().filter(|der| may_sign_certificates(der)).cloned())
}

/// Logs each certificate from the file at `path` that `signing_roots` leaves out.
pub fn warn_about_non_signers(path: &Path, listed: &[CertificateDer<'_>]) {
    for (index, der) in listed.iter().enumerate() {
        if may_sign_certificates(der) {
            continue;
        }

        let name = Subject::parse(der).map(|subject| subject.common_name).unwrap_or_default();
        log::warn!(
            "{}: certificate {} (CN={name:?}) is not a CA, so certificates that it has signed are \
             rejected. If it should be a CA, issue it again with basicConstraints=CA:TRUE",
            path.display(),
            index + 1
        );
    }
}
