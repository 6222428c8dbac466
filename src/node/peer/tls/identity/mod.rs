//! A board's identity when no certificate files are configured: its own key, and a certificate of
//! its cluster's CA.
//!
//! ```text
//! data-dir/tls  0700
//!   member.key      created here, never leaves the board
//!   member.crt      the CA's certificate for this key, followed by handovers after a renewal (see `handover`)
//!   ca.crt          the cluster's CA certificate
//!   ca.key          the CA key; all voters hold it, so that any of them can admit boards
//!   former-ca.crt   the CA certificate from before a recovery that created a new CA
//!
//!   client.key, client.crt      for serving HTTPS: see `https`, and `https_ca` for a separate HTTPS CA
//!   next.key, next.crt          exist during a key renewal: see `renewal`
//!
//!   open_or_create --> a key --.-- found_cluster ---------> a new CA, and a certificate from it    (the founder)
//!                              '-- install_certificates --> ca.crt and member.crt from a join      (all others)
//! ```
//!
//! - All files are PEM with mode 0600. They are written atomically: write a temporary file, sync
//!   it, rename it, and sync the directory. An interrupted step is simply repeated.
//! - Certificates never expire. Each has two names: `member.solder.internal`, and that name
//!   prefixed with the member's ID. A member is identified by the hash of its public key in the
//!   member table, not by a host or a date. So removing a member from that table revokes it.
//! - The certificate proves that a key was admitted, and under which ID. Members with a stale table
//!   rely on it to authenticate members that they do not know yet. Otherwise a removed board could
//!   return under an unused ID. A removed voter still can, because the CA key lets it impersonate
//!   any member that is missing from a table.
//!
//! This module does not use clocks, and does not decide which member may hold which file.

mod ca_backup;
mod certificates;
mod error;
mod files;
mod handover;
mod https;
mod https_ca;
mod renewal;

use std::path::Path;

use rcgen::KeyPair;
use ring::hmac;
use rustls::pki_types::CertificateDer;
pub(crate) use solder_base::tls::sha256 as key_hash;
use solder_base::types::{Bytes, NodeId};

pub use self::ca_backup::CaBackup;
use self::certificates::CaSigner;
pub(crate) use self::certificates::{MEMBER_NAME, is_for_member};
pub use self::error::IdentityError;
use self::error::{CaKeyError, KeyDirError};
use self::files::KeyDir;
pub(crate) use self::handover::PresentedKeys;
pub use self::https::HttpsIdentity;
use self::https_ca::HttpsAuthority;
pub use self::renewal::StagedKey;

/// SHA-256 of a public key (SubjectPublicKeyInfo, DER).
pub(super) type KeyHash = [u8; 32];

/// A board's key directory, loaded into memory: its key, its certificate, and the CA certificates
/// and keys that it has.
pub struct TlsIdentity {
    dir: KeyDir,
    key: KeyPair,
    ca: Option<CertificateDer<'static>>,
    certificate: Option<CertificateDer<'static>>,
    /// Certificates by which each earlier key names its successor, the newest first.
    handovers: Vec<CertificateDer<'static>>,
    ca_key: Option<KeyPair>,
    https: Option<HttpsAuthority>,
}

pub(super) const MEMBER_KEY: &str = "member.key";
pub(super) const MEMBER_CERTIFICATE: &str = "member.crt";
pub(super) const CA_CERTIFICATE: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const FORMER_CA_CERTIFICATE: &str = "former-ca.crt";

impl TlsIdentity {
    /// Loads the keys in `dir`. Returns `None` if it has no key yet.
    pub fn open(dir: &Path) -> Result<Option<TlsIdentity>, IdentityError> {
        // Another thread may be renewing the key, between two steps. So a failed read is tried
        // again.
        TlsIdentity::read(dir).or_else(|_| TlsIdentity::read(dir))
    }

    fn read(dir: &Path) -> Result<Option<TlsIdentity>, IdentityError> {
        let dir = KeyDir::new(dir);
        let Some(key) = dir.read_key(MEMBER_KEY)? else {
            let others = [MEMBER_CERTIFICATE, CA_CERTIFICATE, CA_KEY];
            return match others.iter().find(|name| dir.exists(name)) {
                None => Ok(None),
                Some(present) => {
                    Err(dir.damaged(KeyDirError::Incomplete { present, missing: MEMBER_KEY }))
                }
            };
        };
        let mut chain = match renewal::committed_chain(&dir)? {
            Some(chain) => chain.into_iter(),
            None => dir.read_certificates(MEMBER_CERTIFICATE)?.unwrap_or_default().into_iter(),
        };
        let identity = TlsIdentity {
            key,
            ca: dir.read_certificate(CA_CERTIFICATE)?,
            certificate: chain.next(),
            handovers: chain.collect(),
            ca_key: dir.read_key(CA_KEY)?,
            https: HttpsAuthority::read(&dir)?,
            dir,
        };
        identity.validate().map_err(|error| identity.dir.damaged(error))?;
        Ok(Some(identity))
    }

    /// Loads the keys in `dir`, or generates a key if there is none.
    pub fn open_or_create(dir: &Path) -> Result<TlsIdentity, IdentityError> {
        if let Some(identity) = TlsIdentity::open(dir)? {
            return Ok(identity);
        }
        let dir = KeyDir::new(dir);
        let key = certificates::generate_key()?;
        dir.create()?;
        dir.write_key(MEMBER_KEY, &key)?;
        Ok(TlsIdentity {
            dir,
            key,
            ca: None,
            certificate: None,
            handovers: Vec::new(),
            ca_key: None,
            https: None,
        })
    }

    fn validate(&self) -> Result<(), KeyDirError> {
        match (&self.ca, &self.ca_key) {
            (Some(ca), Some(ca_key)) => check_ca_key(ca, ca_key)?,
            (None, _) if self.certificate.is_some() => {
                return Err(KeyDirError::Incomplete {
                    present: MEMBER_CERTIFICATE,
                    missing: CA_CERTIFICATE,
                });
            }
            _ => {}
        }
        match (&self.ca, &self.certificate) {
            (Some(ca), Some(certificate)) => {
                certificates::verify(ca, certificate, &self.public_key())
                    .map_err(KeyDirError::MemberCertificate)
            }
            _ => Ok(()),
        }
    }

    /// SubjectPublicKeyInfo, DER.
    pub fn public_key(&self) -> Bytes {
        certificates::public_key(&self.key).into()
    }

    /// SHA-256 of the public key: identifies this board in the member table.
    pub fn key_hash(&self) -> Bytes {
        fingerprint(&self.public_key())
    }

    /// True once the board was admitted to a cluster, or has founded one.
    pub fn has_certificate(&self) -> bool {
        self.certificate.is_some()
    }

    /// Whether this board has the CA key, and also the HTTPS CA key if there is a separate CA.
    pub fn has_ca_key(&self) -> bool {
        self.ca.is_some() && self.ca_key.is_some() && self.https_signer().is_some()
    }

    /// Derives a secret from this board's private key. The result is stable until the key is
    /// renewed.
    pub fn derive_secret(&self, purpose: &[u8]) -> [u8; 16] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.key.serialized_der());
        *hmac::sign(&key, purpose).as_ref().first_chunk().expect("HMAC-SHA256 has 32 bytes")
    }

    /// The CA's fingerprint: the SHA-256 of its certificate.
    pub fn ca_fingerprint(&self) -> Option<Bytes> {
        self.ca.as_ref().map(|ca| fingerprint(ca))
    }

    /// SHA-256 of the CA certificate that `refound_cluster` has replaced. Reads a file.
    pub fn former_ca_fingerprint(&self) -> Option<Bytes> {
        Some(fingerprint(&self.dir.read_certificate(FORMER_CA_CERTIFICATE).ok()??))
    }

    /// The CA certificate, DER.
    pub fn ca(&self) -> Option<Bytes> {
        self.ca.as_ref().map(|ca| Bytes::from(ca.as_ref()))
    }

    /// Creates the CA of a new cluster, and signs this board's certificate with it. Resumes an
    /// interrupted attempt.
    pub fn found_cluster(&mut self) -> Result<(), IdentityError> {
        if self.ca.is_some() && self.ca_key.is_none() {
            return Err(IdentityError::ForeignCa { path: self.dir.path(CA_CERTIFICATE) });
        }
        if self.ca_key.is_none() {
            self.ca_key = Some(self.dir.generate_key(CA_KEY)?);
        }
        if let (None, Some(key)) = (&self.ca, &self.ca_key) {
            let ca = certificates::self_signed_ca(key)?;
            self.dir.write_certificate(CA_CERTIFICATE, &ca)?;
            self.ca = Some(ca);
        }
        if self.certificate.is_none() {
            let certificate = CertificateDer::from(self.sign(&self.public_key(), None)?);
            self.dir.write_certificate(MEMBER_CERTIFICATE, &certificate)?;
            self.certificate = Some(certificate);
        }
        Ok(())
    }

    /// Like `found_cluster`, but for a board whose cluster was founded by another board and has no
    /// member left that can admit boards. If this board lacks the CA key, it creates a new CA,
    /// which invalidates the old certificates. Call it again to resume after an interruption.
    pub fn refound_cluster(&mut self) -> Result<(), IdentityError> {
        if self.ca.is_none() || self.ca_key.is_none() {
            self.ca
                .iter()
                .try_for_each(|ca| self.dir.write_certificate(FORMER_CA_CERTIFICATE, ca))?;
            self.remove_ca_files()?;
        } else if !self.has_ca_key() {
            // No remaining member has the HTTPS CA key.
            HttpsAuthority::remove(&self.dir)?;
            self.https = None;
        }
        self.found_cluster()
    }

    /// Issues a certificate (DER) that binds `public_key` to `member`. Needs the CA key.
    pub fn issue_certificate(
        &self,
        public_key: &[u8],
        member: NodeId,
    ) -> Result<Bytes, IdentityError> {
        self.sign(public_key, Some(member)).map(Bytes::from)
    }

    fn sign(&self, public_key: &[u8], member: Option<NodeId>) -> Result<Vec<u8>, IdentityError> {
        let (Some(ca), Some(key)) = (&self.ca, &self.ca_key) else {
            return Err(IdentityError::NoCaKey { path: self.dir.path(CA_KEY) });
        };
        CaSigner { ca, key }.issue_for_member(public_key, member)
    }

    /// Verifies and stores the certificates (DER) that a joining board received. Deletes any files
    /// of a different CA, because the data of that cluster is already deleted.
    pub fn install_certificates(
        &mut self,
        ca: &[u8],
        certificate: &[u8],
    ) -> Result<(), IdentityError> {
        let (ca, certificate) =
            (CertificateDer::from(ca.to_vec()), CertificateDer::from(certificate.to_vec()));
        certificates::verify(&ca, &certificate, &self.public_key())
            .map_err(IdentityError::ReceivedCertificate)?;
        if self.ca.as_ref() != Some(&ca) {
            self.remove_ca_files()?;
            self.dir.write_certificate(CA_CERTIFICATE, &ca)?;
            self.ca = Some(ca);
        }
        self.dir.write_certificate(MEMBER_CERTIFICATE, &certificate)?;
        (self.certificate, self.handovers) = (Some(certificate), Vec::new());
        Ok(())
    }

    /// Deletes all files that came from a CA. The order keeps the remaining files consistent after
    /// an interruption.
    fn remove_ca_files(&mut self) -> Result<(), IdentityError> {
        for name in [MEMBER_CERTIFICATE, CA_KEY, CA_CERTIFICATE] {
            self.dir.remove(name)?;
        }
        HttpsAuthority::remove(&self.dir)?;
        (self.certificate, self.ca_key, self.ca, self.https) = (None, None, None, None);
        self.handovers.clear();
        Ok(())
    }

    /// The CA key for another voter (PKCS #8, DER). `None`: this board does not have all keys.
    pub fn ca_key(&self) -> Option<Bytes> {
        self.ca_key
            .as_ref()
            .filter(|_| self.has_ca_key())
            .map(|key| Bytes::from(key.serialized_der()))
    }

    /// Verifies a CA key from another voter against `ca.crt`, and stores it.
    pub fn install_ca_key(&mut self, key: &[u8]) -> Result<(), IdentityError> {
        let ca = self.ca.as_ref().ok_or(IdentityError::NoCaForKey)?;
        self.ca_key = Some(store_ca_key(&self.dir, CA_KEY, ca, key)?);
        Ok(())
    }
}

/// Parses a CA key from another voter, verifies it against `ca`, and stores it in the file `name`.
fn store_ca_key(
    dir: &KeyDir,
    name: &str,
    ca: &CertificateDer<'_>,
    der: &[u8],
) -> Result<KeyPair, IdentityError> {
    let key = certificates::read_key(der).map_err(IdentityError::ReceivedCaKey)?;
    check_ca_key(ca, &key)?;
    dir.write_key(name, &key)?;
    Ok(key)
}

/// Checks that `ca_key` is the private key of the certificate `ca`.
fn check_ca_key(ca: &CertificateDer<'_>, ca_key: &KeyPair) -> Result<(), CaKeyError> {
    match certificates::subject_key_hash(ca) {
        Ok(key) if key == key_hash(&certificates::public_key(ca_key)) => Ok(()),
        Ok(_) => Err(CaKeyError::Mismatch),
        Err(error) => Err(CaKeyError::UnreadableCa(error.into())),
    }
}

fn fingerprint(bytes: &[u8]) -> Bytes {
    Bytes::from(&key_hash(bytes))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// After an interruption at any step, `refound_cluster` ends with a CA and a matching
    /// certificate. It creates a new CA only if the CA key is missing.
    #[test]
    fn a_new_ca_replaces_the_old_one() {
        let dir = tempfile::TempDir::new().expect("room");
        let [one, two] = ["1", "2"].map(|name| dir.path().join(name));
        let mut founder = TlsIdentity::open_or_create(&one).expect("room");
        founder.found_cluster().expect("room");
        let mut identity = TlsIdentity::open_or_create(&two).expect("room");
        let certificate =
            founder.issue_certificate(&identity.public_key(), NodeId(2)).expect("it founded");
        identity
            .install_certificates(&founder.ca().expect("it founded"), &certificate)
            .expect("it fits");
        let key = identity.key_hash();
        let after = |removed: &[&str]| {
            let files = [MEMBER_CERTIFICATE, CA_CERTIFICATE, CA_KEY];
            let before = files.map(|name| fs::read(two.join(name)).ok());
            removed.iter().for_each(|name| fs::remove_file(two.join(name)).expect("it is there"));
            let mut identity =
                TlsIdentity::open(&two).expect("each step fits").expect("it has a key");
            identity.refound_cluster().expect("room");
            let identity = TlsIdentity::open(&two).expect("it fits").expect("it has a key");
            assert!(
                identity.has_certificate() && identity.has_ca_key() && identity.key_hash() == key
            );
            for (name, before) in files.iter().zip(before) {
                before
                    .into_iter()
                    .for_each(|bytes| fs::write(two.join(name), bytes).expect("room"));
            }
            identity.ca_fingerprint()
        };
        let of_old = founder.ca_fingerprint();
        assert_ne!(after(&[]), of_old);
        fs::remove_file(two.join(CA_KEY)).expect("of the new one");
        let mut identity = TlsIdentity::open(&two).expect("it fits").expect("it has a key");
        identity.refound_cluster().expect("room");
        let new = identity.ca_fingerprint();
        assert!(new != of_old && after(&[]) == new, "what is there stays");
        // Each step on the way can be the last one before an interruption.
        assert_eq!(after(&[MEMBER_CERTIFICATE]), new);
        assert_ne!(after(&[MEMBER_CERTIFICATE, CA_KEY]), new);
        fs::remove_dir_all(&two).expect("it is there");
        let mut blank = TlsIdentity::open_or_create(&two).expect("room");
        blank.refound_cluster().expect("room");
        assert!(blank.has_ca_key() && blank.has_certificate());
    }
}
