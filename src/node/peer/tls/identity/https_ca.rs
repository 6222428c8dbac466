//! A separate CA for HTTPS. It is created after a voter's SD card was stolen, because the card
//! holds the original CA key.
//!
//! ```text
//! data-dir/tls    https-ca.crt, https-ca.key      like ca.crt and ca.key, but only for HTTPS certificates
//! ```
//!
//! Peer connections keep the original CA, because they identify a board by its key and reject
//! removed boards. Joining boards need no new CA either, because members prove to them that they
//! know an invitation created after the theft.

use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;
use solder_base::types::Bytes;

use super::{
    CaSigner, IdentityError, KeyDir, TlsIdentity, certificates, check_ca_key, fingerprint,
    store_ca_key,
};

const CERTIFICATE_FILE: &str = "https-ca.crt";
const KEY_FILE: &str = "https-ca.key";

pub(super) struct HttpsAuthority {
    pub(super) ca: CertificateDer<'static>,
    /// The CA's private key, which only voters have.
    pub(super) key: Option<KeyPair>,
}

impl HttpsAuthority {
    /// Returns `None` if there is no separate CA, so that the members' CA signs HTTPS certificates
    /// too.
    pub(super) fn read(dir: &KeyDir) -> Result<Option<HttpsAuthority>, IdentityError> {
        let Some(ca) = dir.read_certificate(CERTIFICATE_FILE)? else { return Ok(None) };
        // The key file may be left over from an earlier CA.
        let key = dir.read_key(KEY_FILE)?.filter(|key| check_ca_key(&ca, key).is_ok());
        Ok(Some(HttpsAuthority { ca, key }))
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
        self.https.as_ref().map(|https| fingerprint(&https.ca)).or_else(|| self.ca_fingerprint())
    }

    /// Returns the signer for HTTPS certificates, or `None` if this board does not have its key.
    pub(super) fn https_signer(&self) -> Option<CaSigner<'_>> {
        match &self.https {
            Some(https) => Some(CaSigner { ca: &https.ca, key: https.key.as_ref()? }),
            None => Some(CaSigner { ca: self.ca.as_ref()?, key: self.ca_key.as_ref()? }),
        }
    }

    /// Makes a new CA for https, and returns its certificate, for the other members.
    pub fn renew_https_ca(&mut self) -> Result<Bytes, IdentityError> {
        let key = certificates::generate_key()?;
        let https = HttpsAuthority { ca: certificates::self_signed_ca(&key)?, key: Some(key) };
        https.save(&self.dir)?;
        let ca = Bytes::from(https.ca.as_ref());
        self.https = Some(https);
        Ok(ca)
    }

    /// Installs an HTTPS CA certificate that another member created. The key is fetched separately
    /// from a voter.
    pub fn install_https_ca(&mut self, ca: &[u8]) -> Result<(), IdentityError> {
        let https = HttpsAuthority { ca: CertificateDer::from(ca.to_vec()), key: None };
        certificates::subject_key_hash(&https.ca)
            .map_err(|error| IdentityError::ReceivedHttpsCa(error.into()))?;
        https.save(&self.dir)?;
        self.https = HttpsAuthority::read(&self.dir)?;
        Ok(())
    }

    /// Returns the HTTPS CA key to send to another voter (PKCS #8, DER).
    pub fn https_ca_key(&self) -> Option<Bytes> {
        Some(Bytes::from(self.https.as_ref()?.key.as_ref()?.serialized_der()))
    }

    /// Verifies and stores the HTTPS CA key from another voter. If it belongs to a CA that this
    /// board does not know yet, the key is not stored, and the board learns of that CA soon.
    pub fn install_https_ca_key(&mut self, key: &[u8]) -> Result<(), IdentityError> {
        let Some(https) = &mut self.https else { return Ok(()) };
        https.key = Some(store_ca_key(&self.dir, KEY_FILE, &https.ca, key)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::{ClusterId, NodeId};

    use super::*;
    use crate::peer::tls::identity::{CaBackup, HttpsIdentity};

    #[test]
    fn a_new_ca_signs_listeners_and_no_members() {
        let dir = tempfile::TempDir::new().expect("room");
        let folder = |name: &str| dir.path().join(name);
        let mut founder = TlsIdentity::open_or_create(&folder("1")).expect("room");
        founder.found_cluster().expect("room");
        let mut voter = TlsIdentity::open_or_create(&folder("2")).expect("room");
        let certificate =
            founder.issue_certificate(&voter.public_key(), NodeId(2)).expect("it founded");
        voter
            .install_certificates(&founder.ca().expect("it founded"), &certificate)
            .expect("it fits");
        voter.install_ca_key(&founder.ca_key().expect("it founded")).expect("it fits");
        let old = voter.https_ca_fingerprint();
        assert_eq!(old, voter.ca_fingerprint());

        let ca = founder.renew_https_ca().expect("room");
        voter.install_https_ca(&ca).expect("room");
        assert!(
            founder.https_ca_fingerprint() == voter.https_ca_fingerprint()
                && voter.https_ca_fingerprint() != old
        );
        assert_eq!(founder.ca_fingerprint(), old);
        assert!(founder.has_ca_key() && !voter.has_ca_key(), "the voter still lacks the new key");
        let mut listener = HttpsIdentity::open(&folder("2")).expect("it has a CA");
        let request = listener.request(vec!["hall".into()], 1_800_000_000);
        assert!(voter.issue_https_certificate(&request).is_err());
        listener
            .install_certificate(
                &founder.issue_https_certificate(&request).expect("it has the key"),
            )
            .expect("it fits");
        voter.install_https_ca_key(&founder.https_ca_key().expect("it made it")).expect("it fits");
        let voter = TlsIdentity::open(&folder("2")).expect("readable").expect("it has a key");
        assert!(voter.has_ca_key() && voter.issue_https_certificate(&request).is_ok());
        // A backup includes both CAs.
        let (copy, _) =
            CaBackup::from_key_dir(&folder("2"), ClusterId(7)).expect("it has all keys");
        copy.write(&dir.path().join("copy")).expect("room");
        CaBackup::read(&dir.path().join("copy"))
            .expect("readable")
            .found_cluster(&folder("3"))
            .expect("room");
        let restored = TlsIdentity::open(&folder("3")).expect("readable").expect("it has a key");
        assert!(
            restored.https_ca_fingerprint() == voter.https_ca_fingerprint()
                && restored.ca_fingerprint() == old
                && restored.has_ca_key()
        );
        // After a second theft, the previous HTTPS CA key no longer counts.
        let mut voter = voter;
        voter.install_https_ca(&founder.renew_https_ca().expect("room")).expect("room");
        assert!(!voter.has_ca_key());
    }
}
