//! Reads public keys and revocation lists.
//!
//! These functions block on file I/O, so call them only on threads that can wait for a slow SD
//! card.

use std::path::Path;

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::{PemObject as _, SectionKind, from_buf};

use super::x509::{SerialNumber, public_key, revoked_serials};
use super::{TlsFileError, is_der, read_der_or_pem};

/// Reads the first public key or certificate in a PEM file, and returns the key in `ring`'s form.
pub fn read_public_key(path: &Path) -> Result<Vec<u8>, TlsFileError> {
    // The PEM parser would skip a section with PKCS #1's label.
    let text =
        String::from_utf8_lossy(&read_der_or_pem(path)?).replace("RSA PUBLIC KEY", "PUBLIC KEY");

    let mut rest = text.as_bytes();
    while let Ok(Some((kind, der))) = from_buf(&mut rest) {
        if matches!(kind, SectionKind::PublicKey | SectionKind::Certificate)
            && let Some(key) = public_key(&der)
        {
            return Ok(key);
        }
    }

    Err(TlsFileError::NoPublicKey { path: path.into() })
}

/// Reads the entries of all revocation lists in a PEM file, or of a single list in DER.
pub(super) fn read_revoked_serials(path: &Path) -> Result<Vec<SerialNumber>, TlsFileError> {
    let invalid = || TlsFileError::BadRevocationList { path: path.into() };

    let bytes = read_der_or_pem(path)?;
    if is_der(&bytes) {
        return revoked_serials(&bytes).ok_or_else(invalid);
    }

    let mut lists = Vec::new();
    for der in CertificateRevocationListDer::pem_slice_iter(&bytes) {
        let der = der.map_err(|_| invalid())?;
        lists.push(revoked_serials(&der).ok_or_else(invalid)?);
    }

    if lists.is_empty() {
        return Err(invalid());
    }
    Ok(lists.into_iter().flatten().collect())
}
