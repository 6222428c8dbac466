//! A separate CA for HTTPS. It is created after a voter's SD card was stolen, because the card
//! holds the original CA key.
//!
//! ```text
//! data-dir/tls    https-ca.crt, https-ca.key      like ca.crt and ca.key, but only for HTTPS
//! ```
//!
//! Peer connections keep the original CA, because they identify a member by its key, and a guest by
//! its proof (`link::guest_proof`). Joining boards need no new CA either, because members prove to
//! them that they know an invitation created after the theft.

use std::sync::Arc;

use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;
use solder_base::types::Bytes;

use super::{
    CaSigner, IdentityError, KeyDir, KeyFile, TlsIdentity, certificates, fingerprint, store_ca_key,
};

pub(super) const CERTIFICATE_FILE: &str = "https-ca.crt";
pub(super) const KEY_FILE: &str = "https-ca.key";

/// The CA that signs HTTPS certificates instead of the members' CA.
#[derive(Clone)]
pub(super) struct HttpsAuthority {
    pub(super) ca: CertificateDer<'static>,
    /// The CA's private key, which only voters have.
    pub(super) key: Option<Arc<KeyPair>>,
}

impl HttpsAuthority {
    /// Returns `None` if the certificate is damaged.
    pub(super) fn new(ca: CertificateDer<'static>, key: Option<Arc<KeyPair>>) -> Option<Self> {
        // The key may be left over from an earlier CA.
        let key = key.filter(|key| certificates::matches_key(&ca, key));
        certificates::is_self_signed(&ca).then_some(HttpsAuthority { ca, key })
    }

    pub(super) fn remove(dir: &KeyDir) -> Result<(), IdentityError> {
        dir.remove(CERTIFICATE_FILE)?;
        dir.remove(KEY_FILE)
    }

    pub(super) fn save(&self, dir: &KeyDir) -> Result<(), IdentityError> {
        if let Some(key) = &self.key {
            dir.write_key(KEY_FILE, key)?;
        }
        dir.write_certificate(CERTIFICATE_FILE, &self.ca)
    }
}

impl TlsIdentity {
    /// Returns the HTTPS CA certificate in DER, or `None` if HTTPS uses the members' CA.
    pub fn https_ca(&self) -> Option<Bytes> {
        self.https.as_ref().map(|https| Bytes::from(https.ca.as_ref()))
    }

    /// SHA-256 of the CA certificate that clients trust.
    pub fn https_ca_fingerprint(&self) -> Option<Bytes> {
        match &self.https {
            Some(https) => Some(fingerprint(&https.ca)),
            None if self.damaged.contains(&KeyFile::HttpsCaCertificate) => None,
            None => self.ca_fingerprint(),
        }
    }

    /// Returns the signer for HTTPS certificates, or `None` if this board does not have its key.
    pub(super) fn https_signer(&self) -> Option<CaSigner<'_>> {
        match &self.https {
            Some(https) => Some(CaSigner { ca: &https.ca, key: https.key.as_ref()? }),
            // The members' CA must not take over, because its key was stolen.
            None if self.damaged.contains(&KeyFile::HttpsCaCertificate) => None,
            None => Some(CaSigner { ca: self.ca.as_ref()?, key: self.ca_key.as_ref()? }),
        }
    }

    /// Creates a new CA for HTTPS. Returns its certificate, which the other members must install.
    pub fn renew_https_ca(&mut self) -> Result<Bytes, IdentityError> {
        let key = Arc::new(certificates::generate_key()?);
        let https = HttpsAuthority { ca: certificates::self_signed_ca(&key)?, key: Some(key) };
        https.save(&self.dir)?;

        let ca = Bytes::from(https.ca.as_ref());
        self.https = Some(https);
        Ok(ca)
    }

    /// Installs an HTTPS CA certificate that another member created. The key is fetched separately
    /// from a voter.
    pub fn install_https_ca(&mut self, ca: &[u8]) -> Result<(), IdentityError> {
        let https = HttpsAuthority::new(CertificateDer::from(ca.to_vec()), None)
            .ok_or(IdentityError::ReceivedHttpsCa)?;
        https.save(&self.dir)?;
        self.https = Some(https);

        // Reading the files back picks up the key, if this board already has it.
        self.check_files()
    }

    /// Returns the HTTPS CA key to send to another voter (PKCS #8, DER).
    pub fn https_ca_key(&self) -> Option<Bytes> {
        let https = self.https.as_ref()?;
        let key = https.key.as_ref()?;
        Some(Bytes::from(key.serialized_der()))
    }

    /// Verifies and stores the HTTPS CA key from another voter. Does nothing if this board has no
    /// HTTPS CA certificate yet, and fails if the key does not match that certificate.
    pub fn install_https_ca_key(&mut self, key: &[u8]) -> Result<(), IdentityError> {
        let Some(https) = &mut self.https else { return Ok(()) };
        https.key = Some(store_ca_key(&self.dir, KEY_FILE, &https.ca, key)?);
        self.damaged.remove(&KeyFile::HttpsCaKey);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::ClusterId;
    use tempfile::TempDir;

    use crate::tls::identity::tests::{create_founder, create_member, reopen};
    use crate::tls::identity::{CaBackup, HttpsIdentity};

    #[test]
    fn a_new_ca_signs_https_certificates_but_not_members() {
        let dir = TempDir::new().expect("create a directory");
        let voter_dir = dir.path().join("voter");
        let mut founder = create_founder(&dir.path().join("founder"));
        let mut voter = create_member(&voter_dir, &founder);
        voter.install_ca_key(&founder.ca_key().expect("a CA key")).expect("install the key");
        let original = voter.ca_fingerprint();
        assert_eq!(voter.https_ca_fingerprint(), original);

        // Only the HTTPS CA changes.
        let ca = founder.renew_https_ca().expect("renew the CA");
        voter.install_https_ca(&ca).expect("install the CA");
        assert_eq!(voter.https_ca_fingerprint(), founder.https_ca_fingerprint());
        assert_ne!(voter.https_ca_fingerprint(), original);
        assert_eq!(founder.ca_fingerprint(), original);

        // At first, only the founder can issue certificates.
        assert!(founder.has_ca_key());
        assert!(!voter.has_ca_key());
        let mut listener = HttpsIdentity::open(&voter_dir).expect("open");
        let request = listener.request(vec!["hall".into()], 1_800_000_000);
        assert!(voter.issue_https_certificate(&request).is_err());
        let certificate = founder.issue_https_certificate(&request).expect("issue");
        listener.install_certificate(&certificate).expect("install the certificate");

        // The voter can too, once it has the new key.
        let key = founder.https_ca_key().expect("an HTTPS CA key");
        voter.install_https_ca_key(&key).expect("install the key");
        let mut voter = reopen(&voter_dir);
        assert!(voter.has_ca_key());
        assert!(voter.issue_https_certificate(&request).is_ok());

        // A backup includes both CAs.
        let backup_file = dir.path().join("backup");
        let restored_dir = dir.path().join("restored");
        let (backup, _) = CaBackup::from_key_dir(&voter_dir, ClusterId(7)).expect("back up");
        backup.write(&backup_file).expect("write the backup");
        let backup = CaBackup::read(&backup_file).expect("read the backup");
        backup.found_cluster(&restored_dir).expect("restore");

        let restored = reopen(&restored_dir);
        assert_eq!(restored.https_ca_fingerprint(), voter.https_ca_fingerprint());
        assert_eq!(restored.ca_fingerprint(), original);
        assert!(restored.has_ca_key());

        // After a second theft, the previous HTTPS CA key no longer counts.
        let ca = founder.renew_https_ca().expect("renew the CA");
        voter.install_https_ca(&ca).expect("install the CA");
        assert!(!voter.has_ca_key());
    }
}
