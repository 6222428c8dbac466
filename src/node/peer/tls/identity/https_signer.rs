//! A separate CA for HTTPS. It is created after a voter's SD card was stolen, because the card holds the original CA
//! key.
//!
//! ```text
//! data-dir/tls    https-ca.crt, https-ca.key      like ca.crt and ca.key, but only for HTTPS certificates
//! ```
//!
//! Peer connections keep the original CA, because they identify a board by its key and reject removed boards. Joining
//! boards need no new CA either, because members prove to them that they know an invitation created after the theft.

use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;
use solder_base::types::Bytes;

use super::{BoardTls, Folder, Signer, certificates, fits, hash, store_ca_key};

const CERTIFICATE: &str = "https-ca.crt";
const KEY: &str = "https-ca.key";

pub(super) struct HttpsSigner {
    pub(super) ca: CertificateDer<'static>,
    /// The CA's private key, which only voters have.
    pub(super) key: Option<KeyPair>,
}

impl HttpsSigner {
    /// Returns `None` if there is no separate CA, so that the members' CA signs HTTPS certificates too.
    pub(super) fn read(folder: &Folder) -> Result<Option<HttpsSigner>, String> {
        let Some(ca) = folder.certificate(CERTIFICATE)? else { return Ok(None) };
        // The key file may be left over from an earlier CA.
        let key = folder.key(KEY)?.filter(|key| fits(&ca, key).is_ok());
        Ok(Some(HttpsSigner { ca, key }))
    }

    pub(super) fn remove(folder: &Folder) -> Result<(), String> {
        folder.remove(CERTIFICATE)?;
        folder.remove(KEY)
    }

    pub(super) fn keep(&self, folder: &Folder) -> Result<(), String> {
        if let Some(key) = &self.key {
            folder.keep_key(KEY, key)?;
        }
        folder.keep_certificate(CERTIFICATE, &self.ca)
    }
}

impl BoardTls {
    /// Returns the HTTPS CA certificate in DER, or `None` if HTTPS uses the members' CA.
    pub fn https_ca(&self) -> Option<Bytes> {
        self.https.as_ref().map(|https| Bytes::from(https.ca.as_ref()))
    }

    /// SHA-256 of the CA certificate that clients trust.
    pub fn https_pin(&self) -> Option<Bytes> {
        self.https.as_ref().map(|https| hash(&https.ca)).or_else(|| self.pin())
    }

    /// Returns the signer for HTTPS certificates, or `None` if this board does not have its key.
    pub(super) fn https_signer(&self) -> Option<Signer<'_>> {
        match &self.https {
            Some(https) => Some(Signer { ca: &https.ca, key: https.key.as_ref()? }),
            None => Some(Signer { ca: self.ca.as_ref()?, key: self.ca_key.as_ref()? }),
        }
    }

    /// Makes a new CA for https, and returns its certificate, for the other members.
    pub fn renew_https_ca(&mut self) -> Result<Bytes, String> {
        let key = certificates::new_key()?;
        let https = HttpsSigner { ca: certificates::ca_of(&key)?, key: Some(key) };
        https.keep(&self.folder)?;
        let ca = Bytes::from(https.ca.as_ref());
        self.https = Some(https);
        Ok(ca)
    }

    /// Installs an HTTPS CA certificate that another member created. The key is fetched separately from a voter.
    pub fn keep_https_ca(&mut self, ca: &[u8]) -> Result<(), String> {
        let https = HttpsSigner { ca: CertificateDer::from(ca.to_vec()), key: None };
        certificates::shown_key(&https.ca).map_err(|error| format!("the new CA cannot be read: {error}"))?;
        https.keep(&self.folder)?;
        self.https = HttpsSigner::read(&self.folder)?;
        Ok(())
    }

    /// Returns the HTTPS CA key to send to another voter (PKCS #8, DER).
    pub fn https_ca_key(&self) -> Option<Bytes> {
        Some(Bytes::from(self.https.as_ref()?.key.as_ref()?.serialized_der()))
    }

    /// Verifies and stores the HTTPS CA key from another voter. If it belongs to a CA that this board does not know
    /// yet, the key is not stored, and the board learns of that CA soon.
    pub fn keep_https_ca_key(&mut self, key: &[u8]) -> Result<(), String> {
        let Some(https) = &mut self.https else { return Ok(()) };
        https.key = Some(store_ca_key(&self.folder, KEY, &https.ca, key)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::tls::identity::{CaCopy, ListenerTls};
    use solder_base::types::{ClusterId, NodeId};

    #[test]
    fn a_new_ca_signs_listeners_and_no_members() {
        let dir = tempfile::TempDir::new().expect("room");
        let folder = |name: &str| dir.path().join(name);
        let mut founder = BoardTls::make(&folder("1")).expect("room");
        founder.found().expect("room");
        let mut voter = BoardTls::make(&folder("2")).expect("room");
        let certificate = founder.certify(&voter.public_key(), NodeId(2)).expect("it founded");
        voter.keep(&founder.ca().expect("it founded"), &certificate).expect("it fits");
        voter.keep_ca_key(&founder.ca_key().expect("it founded")).expect("it fits");
        let old = voter.https_pin();
        assert_eq!(old, voter.pin());

        let ca = founder.renew_https_ca().expect("room");
        voter.keep_https_ca(&ca).expect("room");
        assert!(founder.https_pin() == voter.https_pin() && voter.https_pin() != old);
        assert_eq!(founder.pin(), old);
        assert!(founder.has_ca_key() && !voter.has_ca_key(), "the voter still lacks the new key");
        let mut listener = ListenerTls::open(&folder("2")).expect("it has a CA");
        let request = listener.request(vec!["hall".into()], 1_800_000_000);
        assert!(voter.certify_listener(&request).is_err());
        listener.keep(&founder.certify_listener(&request).expect("it has the key")).expect("it fits");
        voter.keep_https_ca_key(&founder.https_ca_key().expect("it made it")).expect("it fits");
        let voter = BoardTls::open(&folder("2")).expect("readable").expect("it has a key");
        assert!(voter.has_ca_key() && voter.certify_listener(&request).is_ok());
        // A backup includes both CAs.
        let (copy, _) = CaCopy::of(&folder("2"), ClusterId(7)).expect("it has all keys");
        copy.write(&dir.path().join("copy")).expect("room");
        CaCopy::read(&dir.path().join("copy")).expect("readable").found(&folder("3")).expect("room");
        let restored = BoardTls::open(&folder("3")).expect("readable").expect("it has a key");
        assert!(restored.https_pin() == voter.https_pin() && restored.pin() == old && restored.has_ca_key());
        // After a second theft, the previous HTTPS CA key no longer counts.
        let mut voter = voter;
        voter.keep_https_ca(&founder.renew_https_ca().expect("room")).expect("room");
        assert!(!voter.has_ca_key());
    }
}
