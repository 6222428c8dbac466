//! A board's identity when no certificate files are configured: its own key, and a certificate of
//! its cluster's CA.
//!
//! ```text
//! data-dir/tls  0700
//!   member.key      created here, never leaves the board
//!   member.crt      the CA's certificate for this key, followed by any handovers (see `handover`)
//!   ca.crt          the cluster's CA certificate
//!   ca.key          the CA key; all voters hold it, so that any of them can admit boards
//!   former-ca.crt   the CA certificate from before a recovery that created a new CA
//!
//!   client.key, client.crt          for serving HTTPS: see `https`
//!   client-handovers.crt            exists after a restore: see `https_handover`
//!   https-ca.key, https-ca.crt      a separate CA for HTTPS, if any: see `https_ca`
//!   next.key, next.crt              exist during a key renewal: see `renewal`
//! ```
//!
//! `open_or_create` creates the key. A cluster's first board then calls `found_cluster` to create
//! the CA and its own certificate. Every other board receives `ca.crt` and `member.crt` when it
//! joins, and stores them with `install_certificates`.
//!
//! - All files are PEM with mode 0600. They are written atomically: write a temporary file, sync
//!   it, rename it, and sync the directory. An interrupted step is simply repeated.
//! - Certificates never expire. Each has two names: `member.solder.internal`, and that name
//!   prefixed with the member's ID (`*` for the founder, which has no ID yet). A member is
//!   identified by the hash of its public key in the member table, not by a host or a date. So
//!   removing a member from that table revokes it.
//! - The certificate proves that a key was admitted, and under which ID. Members with a stale table
//!   rely on it to authenticate members that they do not know yet. Otherwise a removed board could
//!   return under an unused ID. A removed voter has the CA key and can certify any ID, so after a
//!   theft such members need more (see `link::guest_proof`).
//!
//! A damaged file is left out when the directory is opened: see `damage`.
//!
//! This module does not use clocks, and does not decide which member may hold which file.

mod ca_backup;
mod ca_signature;
mod certificates;
mod damage;
mod error;
mod files;
mod handover;
mod https;
mod https_ca;
mod https_handover;
mod renewal;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::KeyPair;
use ring::hmac;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
pub(crate) use solder_base::tls::sha256 as key_hash;
use solder_base::types::{Bytes, NodeId};

pub use self::ca_backup::CaBackup;
use self::certificates::CaSigner;
pub(crate) use self::certificates::is_for_member;
pub use self::damage::{KeyFile, ReplacementCertificates};
use self::error::CaKeyError;
pub use self::error::IdentityError;
pub use self::files::read_uncached;
use self::files::{Chain, KeyDir};
pub(crate) use self::handover::PresentedKeys;
pub use self::https::HttpsIdentity;
use self::https_ca::HttpsAuthority;
pub use self::renewal::StagedKey;

/// SHA-256 of a public key (SubjectPublicKeyInfo, DER).
pub(super) type KeyHash = [u8; 32];

/// A board's key directory, loaded into memory: its key, its certificate, and the CA certificates
/// and keys that it has.
#[derive(Clone)]
pub struct TlsIdentity {
    dir: KeyDir,
    key: Arc<KeyPair>,
    ca: Option<CertificateDer<'static>>,
    /// The contents of `ca.crt`, if its key has signed `certificate`. Verifying peers takes only
    /// the CA's name and key, so it works even if the rest of that file is damaged.
    trust_anchor: Option<CertificateDer<'static>>,
    certificate: Option<CertificateDer<'static>>,
    /// Certificates by which each earlier key names its successor, the newest first.
    handovers: Vec<CertificateDer<'static>>,
    ca_key: Option<Arc<KeyPair>>,
    /// The separate CA for HTTPS. If there is none, `ca` also signs HTTPS certificates.
    https: Option<HttpsAuthority>,
    damaged: BTreeSet<KeyFile>,
}

/// What a board needs to connect to its peers.
pub(super) struct PeerCredentials {
    pub(super) chain: Chain,
    pub(super) key: PrivateKeyDer<'static>,
    pub(super) trust_anchor: CertificateDer<'static>,
}

pub(super) const MEMBER_KEY: &str = "member.key";
pub(super) const MEMBER_CERTIFICATE: &str = "member.crt";
pub(super) const CA_CERTIFICATE: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const FORMER_CA_CERTIFICATE: &str = "former-ca.crt";

impl TlsIdentity {
    /// Loads the intact files in `dir`, and lists the others in `damaged`. Returns `None` if it has
    /// no key yet. Fails if the key is lost.
    pub fn open(dir: &Path) -> Result<Option<TlsIdentity>, IdentityError> {
        match TlsIdentity::read(dir)? {
            // Another thread may be renewing the key, between two steps.
            Some(identity) if identity.has_lost_certificates() => TlsIdentity::read(dir),
            identity => Ok(identity),
        }
    }

    fn read(dir: &Path) -> Result<Option<TlsIdentity>, IdentityError> {
        let dir = KeyDir::new(dir);
        let mut stored = damage::read_contents(&dir)?;
        if stored.is_empty() {
            return Ok(None);
        }

        // After an interrupted renewal, the chain for this key may still be in `next.crt`.
        if let Some(chain) = renewal::committed_chain(&dir)? {
            stored.insert(KeyFile::MemberCertificate, files::encode_chain(&chain).into_bytes());
        }

        Ok(Some(TlsIdentity::decode(&dir, &stored)?.compared_with(&stored)))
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

        Ok(TlsIdentity::with_key(dir, Arc::new(key)))
    }

    fn with_key(dir: KeyDir, key: Arc<KeyPair>) -> TlsIdentity {
        TlsIdentity {
            dir,
            key,
            ca: None,
            trust_anchor: None,
            certificate: None,
            handovers: Vec::new(),
            ca_key: None,
            https: None,
            damaged: BTreeSet::new(),
        }
    }

    /// The path of a file in the key directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path(name)
    }

    /// Returns `None` if this board has no valid certificate.
    pub(super) fn into_peer_credentials(self) -> Option<PeerCredentials> {
        let mut chain = vec![self.certificate?];
        chain.extend(self.handovers);
        // A joining board compares the CA certificate with the fingerprint in its URL, and a member
        // can replace its damaged copy.
        chain.extend(self.ca);

        let key = PrivatePkcs8KeyDer::from(self.key.serialized_der().to_vec()).into();
        Some(PeerCredentials { chain, key, trust_anchor: self.trust_anchor? })
    }

    /// SubjectPublicKeyInfo, DER.
    pub fn public_key(&self) -> Bytes {
        certificates::public_key(&self.key).into()
    }

    /// SHA-256 of the public key: identifies this board in the member table.
    pub fn key_hash(&self) -> Bytes {
        fingerprint(&self.public_key())
    }

    /// True once the board was admitted to a cluster, or has founded one. False while damage keeps
    /// it from verifying its certificate.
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
        let mac = hmac::sign(&key, purpose);
        *mac.as_ref().first_chunk().expect("HMAC-SHA256 has 32 bytes")
    }

    /// The CA's fingerprint: the SHA-256 of its certificate.
    pub fn ca_fingerprint(&self) -> Option<Bytes> {
        self.ca.as_ref().map(|ca| fingerprint(ca))
    }

    /// SHA-256 of the CA certificate that `refound_cluster` has replaced. Reads a file.
    pub fn former_ca_fingerprint(&self) -> Option<Bytes> {
        match self.dir.read_certificate(FORMER_CA_CERTIFICATE) {
            Ok(Some(former_ca)) => Some(fingerprint(&former_ca)),
            Ok(None) | Err(_) => None,
        }
    }

    /// The CA certificate, DER.
    pub fn ca(&self) -> Option<Bytes> {
        self.ca.as_ref().map(|ca| Bytes::from(ca.as_ref()))
    }

    /// Creates the CA of a new cluster, and signs this board's certificate with it. Resumes an
    /// interrupted attempt.
    pub fn found_cluster(&mut self) -> Result<(), IdentityError> {
        self.check_ca_is_not_lost()?;
        if self.ca.is_some() && self.ca_key.is_none() {
            return Err(IdentityError::ForeignCa { path: self.dir.path(CA_CERTIFICATE) });
        }

        if self.ca_key.is_none() {
            self.ca_key = Some(Arc::new(self.dir.generate_key(CA_KEY)?));
        }

        if self.ca.is_none()
            && let Some(key) = &self.ca_key
        {
            let ca = certificates::self_signed_ca(key)?;
            self.dir.write_certificate(CA_CERTIFICATE, &ca)?;
            self.ca = Some(ca);
        }

        if self.certificate.is_none() {
            let certificate = CertificateDer::from(self.sign(&self.public_key(), None)?);
            self.dir.write_certificate(MEMBER_CERTIFICATE, &certificate)?;
            self.certificate = Some(certificate);
            self.handovers.clear();
        }
        self.check_files()
    }

    /// Fails if this board lacks the CA's certificate or key because its file is damaged.
    fn check_ca_is_not_lost(&self) -> Result<(), IdentityError> {
        let parts =
            [(KeyFile::CaCertificate, self.ca.is_some()), (KeyFile::CaKey, self.ca_key.is_some())];
        for (file, is_loaded) in parts {
            if !is_loaded && self.damaged.contains(&file) {
                return Err(self.dir.damaged(file.name()));
            }
        }
        Ok(())
    }

    /// Like `found_cluster`, but for a board whose cluster was founded by another board and has no
    /// member left that can admit boards. If this board lacks the CA key, it creates a new CA,
    /// which invalidates the old certificates. Call it again to resume after an interruption.
    pub fn refound_cluster(&mut self) -> Result<(), IdentityError> {
        let can_sign_members = self.ca.is_some() && self.ca_key.is_some();
        if !can_sign_members {
            if let Some(ca) = &self.ca {
                self.dir.write_certificate(FORMER_CA_CERTIFICATE, ca)?;
            }
            self.remove_ca_files()?;
        } else if self.https_signer().is_none() {
            // The key of the separate HTTPS CA is lost. The members' CA must not sign for HTTPS
            // again, because its key was stolen.
            self.renew_https_ca()?;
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
        let ca = CertificateDer::from(ca.to_vec());
        let certificate = CertificateDer::from(certificate.to_vec());
        certificates::verify(&ca, &certificate, &self.public_key())
            .map_err(IdentityError::ReceivedCertificate)?;

        if self.ca.as_ref() != Some(&ca) {
            self.remove_ca_files()?;
            self.dir.write_certificate(CA_CERTIFICATE, &ca)?;
            self.ca = Some(ca);
        }

        self.dir.write_certificate(MEMBER_CERTIFICATE, &certificate)?;
        self.certificate = Some(certificate);
        self.handovers = Vec::new();
        self.check_files()
    }

    /// Deletes all files that came from a CA. The order keeps the remaining files consistent after
    /// an interruption.
    fn remove_ca_files(&mut self) -> Result<(), IdentityError> {
        for name in [MEMBER_CERTIFICATE, CA_KEY, CA_CERTIFICATE] {
            self.dir.remove(name)?;
        }
        HttpsAuthority::remove(&self.dir)?;

        *self = TlsIdentity::with_key(self.dir.clone(), self.key.clone());
        Ok(())
    }

    /// The CA key for another voter (PKCS #8, DER). `None`: this board does not have all keys.
    pub fn ca_key(&self) -> Option<Bytes> {
        if !self.has_ca_key() {
            return None;
        }
        self.ca_key.as_ref().map(|key| Bytes::from(key.serialized_der()))
    }

    /// Verifies a CA key from another voter against `ca.crt`, and stores it.
    pub fn install_ca_key(&mut self, key: &[u8]) -> Result<(), IdentityError> {
        let ca = self.ca.as_ref().ok_or(IdentityError::NoCaForKey)?;
        let is_stored = self.ca_key.as_ref().is_some_and(|own| own.serialized_der() == key);
        if is_stored && !self.damaged.contains(&KeyFile::CaKey) {
            // A voter that waits for the HTTPS CA key receives this key at each attempt.
            return Ok(());
        }

        self.ca_key = Some(store_ca_key(&self.dir, CA_KEY, ca, key)?);
        self.damaged.remove(&KeyFile::CaKey);
        Ok(())
    }
}

/// Parses a CA key from another voter, verifies it against `ca`, and stores it in the file `name`.
fn store_ca_key(
    dir: &KeyDir,
    name: &str,
    ca: &CertificateDer<'_>,
    der: &[u8],
) -> Result<Arc<KeyPair>, IdentityError> {
    let key = certificates::read_key(der).map_err(IdentityError::ReceivedCaKey)?;
    check_ca_key(ca, &key)?;
    dir.write_key(name, &key)?;
    Ok(Arc::new(key))
}

/// Checks that `ca_key` is the private key of the certificate `ca`.
fn check_ca_key(ca: &CertificateDer<'_>, ca_key: &KeyPair) -> Result<(), CaKeyError> {
    let certified = solder_base::tls::subject_key_hash(ca)
        .map_err(|error| CaKeyError::UnreadableCa(error.into()))?;
    if certified != key_hash(&certificates::public_key(ca_key)) {
        return Err(CaKeyError::Mismatch);
    }
    Ok(())
}

/// SHA-256 of a certificate or a public key.
fn fingerprint(bytes: &[u8]) -> Bytes {
    Bytes::from(&key_hash(bytes))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::*;

    pub(super) fn create_founder(dir: &Path) -> TlsIdentity {
        let mut founder = TlsIdentity::open_or_create(dir).expect("create a key");
        founder.found_cluster().expect("found a cluster");
        founder
    }

    /// Creates member 2 of the founder's cluster, without the CA key.
    pub(super) fn create_member(dir: &Path, founder: &TlsIdentity) -> TlsIdentity {
        let mut member = TlsIdentity::open_or_create(dir).expect("create a key");
        let ca = founder.ca().expect("a founder has a CA");
        let certificate =
            founder.issue_certificate(&member.public_key(), NodeId(2)).expect("issue");
        member.install_certificates(&ca, &certificate).expect("install the certificates");
        member
    }

    pub(super) fn reopen(dir: &Path) -> TlsIdentity {
        TlsIdentity::open(dir).expect("the files are consistent").expect("a key exists")
    }

    /// Deletes the files `missing`, and refounds the cluster. Checks that the board keeps its key
    /// and can admit boards. Returns the fingerprint of the resulting CA.
    fn refound_without(dir: &Path, missing: &[&str]) -> Option<Bytes> {
        let original_key = reopen(dir).key_hash();
        for name in missing {
            fs::remove_file(dir.join(name)).expect("remove the file");
        }

        let mut identity = reopen(dir);
        identity.refound_cluster().expect("refound the cluster");

        let stored = reopen(dir);
        assert!(stored.has_certificate());
        assert!(stored.has_ca_key());
        assert_eq!(stored.key_hash(), original_key);
        assert_eq!(stored.ca_fingerprint(), identity.ca_fingerprint());
        stored.ca_fingerprint()
    }

    #[test]
    fn refounding_creates_a_new_ca_only_if_the_ca_key_is_missing() {
        let dir = TempDir::new().expect("create a directory");
        let member_dir = dir.path().join("member");
        let founder = create_founder(&dir.path().join("founder"));
        create_member(&member_dir, &founder);

        let new_ca = refound_without(&member_dir, &[]);
        assert_ne!(new_ca, founder.ca_fingerprint());
        assert_eq!(refound_without(&member_dir, &[]), new_ca);

        // Each step on the way can be the last one before an interruption.
        assert_eq!(refound_without(&member_dir, &[MEMBER_CERTIFICATE]), new_ca);
        assert_ne!(refound_without(&member_dir, &[MEMBER_CERTIFICATE, CA_KEY]), new_ca);
    }

    #[test]
    fn refounding_needs_no_earlier_ca() {
        let dir = TempDir::new().expect("create a directory");
        let mut identity = TlsIdentity::open_or_create(dir.path()).expect("create a key");

        identity.refound_cluster().expect("refound the cluster");

        assert!(identity.has_ca_key());
        assert!(identity.has_certificate());
    }
}
