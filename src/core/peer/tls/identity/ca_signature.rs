//! Proves to another board that this board holds the key of the cluster's newest CA.
//!
//! A certificate cannot prove that. Peers keep their original CA after a voter's SD card was
//! stolen, so the thief can issue certificates. Only the CA for HTTPS is replaced (see `https_ca`).

use rcgen::SigningKey as _;
use solder_base::types::Bytes;

use super::{KeyFile, TlsIdentity, certificates};

/// Keeps a signed challenge from being valid as anything else, such as a certificate.
const CONTEXT: &[u8] = b"solder holds the CA key: ";

impl TlsIdentity {
    /// Returns `None` if this board does not have the key.
    pub(crate) fn sign_as_ca(&self, challenge: &[u8]) -> Option<Bytes> {
        let signature = self.https_signer()?.key.sign(&[CONTEXT, challenge].concat());
        signature.ok().map(Bytes::from)
    }

    /// Verifies the result of `sign_as_ca`. This needs only the CA's certificate.
    pub(crate) fn is_signed_by_ca(&self, challenge: &[u8], signature: &[u8]) -> bool {
        let ca = match &self.https {
            Some(https) => Some(&https.ca),
            None if self.damaged.contains(&KeyFile::HttpsCaCertificate) => None,
            None => self.ca.as_ref(),
        };
        let message = [CONTEXT, challenge].concat();
        ca.is_some_and(|ca| certificates::has_signed(ca, &message, signature))
    }
}
