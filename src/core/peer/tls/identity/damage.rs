//! Detects damage to the files of a key directory, and repairs them.
//!
//! The files need no checksums. A certificate has a signature, and a key file has both the private
//! and the public key. A `TlsIdentity` holds only what passes these checks, so damage cannot
//! reach another board or a backup. A file is *damaged* if it differs from what the identity holds,
//! or if the identity lacks it because it has failed a check.
//!
//! A repair first completes the identity in memory. `rewrite_damaged` then replaces the files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use solder_base::types::NodeId;

use super::files::{decode_chain, decode_key, encode_chain, encode_key};
use super::{
    CA_CERTIFICATE, CA_KEY, HttpsAuthority, IdentityError, KeyDir, MEMBER_CERTIFICATE, MEMBER_KEY,
    TlsIdentity, certificates, handover, https_ca,
};

/// A file that holds a part of a [`TlsIdentity`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyFile {
    MemberKey,
    CaKey,
    CaCertificate,
    MemberCertificate,
    HttpsCaKey,
    HttpsCaCertificate,
}

impl KeyFile {
    pub const ALL: [KeyFile; 6] = [
        KeyFile::MemberKey,
        KeyFile::CaKey,
        KeyFile::CaCertificate,
        KeyFile::MemberCertificate,
        KeyFile::HttpsCaKey,
        KeyFile::HttpsCaCertificate,
    ];

    pub fn name(self) -> &'static str {
        match self {
            KeyFile::MemberKey => MEMBER_KEY,
            KeyFile::CaKey => CA_KEY,
            KeyFile::CaCertificate => CA_CERTIFICATE,
            KeyFile::MemberCertificate => MEMBER_CERTIFICATE,
            KeyFile::HttpsCaKey => https_ca::KEY_FILE,
            KeyFile::HttpsCaCertificate => https_ca::CERTIFICATE_FILE,
        }
    }

    /// Whether only voters need this file.
    pub fn is_ca_key(self) -> bool {
        matches!(self, KeyFile::CaKey | KeyFile::HttpsCaKey)
    }
}

/// The unchecked bytes of each file that exists.
pub(super) type Contents = BTreeMap<KeyFile, Vec<u8>>;

pub(super) fn read_contents(dir: &KeyDir) -> Result<Contents, IdentityError> {
    let mut contents = Contents::new();
    for file in KeyFile::ALL {
        if let Some(bytes) = dir.read_uncached(file.name())? {
            contents.insert(file, bytes);
        }
    }
    Ok(contents)
}

/// What another member has sent to replace this board's certificates.
#[derive(Clone, Debug)]
pub struct ReplacementCertificates {
    pub(crate) ca: CertificateDer<'static>,
    /// A new certificate for this board's key, from an authenticated voter of its cluster.
    pub(crate) member: Option<CertificateDer<'static>>,
}

// Detection.
impl TlsIdentity {
    /// Builds an identity from the valid parts of `contents`.
    pub(super) fn decode(dir: &KeyDir, contents: &Contents) -> Result<TlsIdentity, IdentityError> {
        let key_in = |file| decode_key(contents.get(&file)?).map(Arc::new);
        let chain_in = |file| decode_chain(contents.get(&file).map_or(&[], Vec::as_slice));
        let key = key_in(KeyFile::MemberKey).ok_or_else(|| dir.lost_key())?;

        let ca = chain_in(KeyFile::CaCertificate).next();
        let mut chain = chain_in(KeyFile::MemberCertificate);
        let public_key = certificates::public_key(&key);
        let certificate = chain.next().filter(|certificate| {
            ca.as_ref().is_some_and(|ca| certificates::verify(ca, certificate, &public_key).is_ok())
        });
        let trust_anchor = ca.clone().filter(|_| certificate.is_some());
        let handovers = handover::valid_prefix(&public_key, chain);

        // If the CA's certificate and key are each valid but do not match, then this board's
        // certificate shows which of them is wrong.
        let mut ca = ca.filter(certificates::is_self_signed);
        let mut ca_key = key_in(KeyFile::CaKey);
        if let (Some(certified), Some(key)) = (&ca, &ca_key)
            && !certificates::matches_key(certified, key)
        {
            if certificate.is_some() { ca_key = None } else { ca = None }
        }

        let https_ca = chain_in(KeyFile::HttpsCaCertificate).next();
        let https = https_ca.and_then(|ca| HttpsAuthority::new(ca, key_in(KeyFile::HttpsCaKey)));

        let empty = TlsIdentity::with_key(dir.clone(), key);
        Ok(TlsIdentity { ca, trust_anchor, certificate, handovers, ca_key, https, ..empty })
    }

    /// The text of a file, or `None` if the identity lacks that part.
    fn encode(&self, file: KeyFile) -> Option<String> {
        Some(match file {
            KeyFile::MemberKey => encode_key(&self.key),
            KeyFile::CaKey => encode_key(self.ca_key.as_ref()?),
            KeyFile::CaCertificate => encode_chain([self.ca.as_ref()?]),
            KeyFile::MemberCertificate => {
                encode_chain([self.certificate.as_ref()?].into_iter().chain(&self.handovers))
            }
            KeyFile::HttpsCaKey => encode_key(self.https.as_ref()?.key.as_ref()?),
            KeyFile::HttpsCaCertificate => encode_chain([&self.https.as_ref()?.ca]),
        })
    }

    /// Records which of the `stored` files are damaged.
    pub(super) fn compared_with(self, stored: &Contents) -> TlsIdentity {
        let damaged = KeyFile::ALL.into_iter().filter(|&file| self.is_damaged_in(stored, file));
        TlsIdentity { damaged: damaged.collect(), ..self }
    }

    fn is_damaged_in(&self, stored: &Contents, file: KeyFile) -> bool {
        let bytes = stored.get(&file).map(Vec::as_slice);
        if let Some(expected) = self.encode(file) {
            return bytes != Some(expected.as_bytes());
        }

        match file {
            KeyFile::CaCertificate => {
                bytes.is_some() || stored.contains_key(&KeyFile::MemberCertificate)
            }
            // Without the CA certificate, there is nothing to check the file against.
            KeyFile::MemberCertificate => self.ca.is_some(),
            // A valid key may be left over from an earlier HTTPS CA.
            KeyFile::HttpsCaKey => bytes.is_some_and(|bytes| decode_key(bytes).is_none()),
            KeyFile::MemberKey | KeyFile::CaKey | KeyFile::HttpsCaCertificate => bytes.is_some(),
        }
    }

    /// The files that were damaged or lost when they were last read.
    pub fn damaged(&self) -> &BTreeSet<KeyFile> {
        &self.damaged
    }

    /// Whether damage has left this board without the CA certificate or its own certificate.
    pub fn has_lost_certificates(&self) -> bool {
        let is_incomplete = self.ca.is_none() || self.certificate.is_none();
        let files = [KeyFile::CaCertificate, KeyFile::MemberCertificate];
        is_incomplete && files.iter().any(|file| self.damaged.contains(file))
    }

    /// Reads the files from the disk again, and updates `damaged`. The identity keeps everything
    /// that it holds, and gains any valid part that it lacks. Writes nothing.
    pub fn check_files(&mut self) -> Result<(), IdentityError> {
        *self = self.merged_with(Contents::new())?;
        Ok(())
    }

    /// Takes each part from `replacements`, or else from this identity, or else from the disk.
    fn merged_with(&self, replacements: Contents) -> Result<TlsIdentity, IdentityError> {
        let stored = read_contents(&self.dir)?;

        let mut contents = stored.clone();
        for file in KeyFile::ALL {
            if let Some(text) = self.encode(file) {
                contents.insert(file, text.into_bytes());
            }
        }
        contents.extend(replacements);

        Ok(TlsIdentity::decode(&self.dir, &contents)?.compared_with(&stored))
    }
}

// Repair.
impl TlsIdentity {
    /// Takes the certificates into memory. The CA certificate must be intact. It must also have
    /// signed this board's certificate, or match this board's CA key.
    pub fn restore_certificates(
        &mut self,
        replacement: &ReplacementCertificates,
    ) -> Result<(), IdentityError> {
        let mut contents = Contents::new();
        contents.insert(KeyFile::CaCertificate, encode_chain([&replacement.ca]).into_bytes());
        if let Some(certificate) = &replacement.member {
            let chain = [certificate].into_iter().chain(&self.handovers);
            contents.insert(KeyFile::MemberCertificate, encode_chain(chain).into_bytes());
        }

        let restored = self.merged_with(contents)?;
        let is_proven = restored.certificate.is_some() || restored.ca_key.is_some();
        if restored.ca.is_none() || !is_proven {
            return Err(IdentityError::UnprovenCa);
        }

        *self = restored;
        Ok(())
    }

    /// Signs a new certificate for this board, in memory, if it lacks one and has the CA key.
    pub fn reissue_own_certificate(&mut self, member: NodeId) -> Result<(), IdentityError> {
        if self.certificate.is_none() && self.ca.is_some() && self.ca_key.is_some() {
            let certificate = self.sign(&self.public_key(), Some(member))?;
            self.certificate = Some(certificate.into());
            self.trust_anchor = self.ca.clone();
        }
        Ok(())
    }

    /// Replaces each damaged file whose contents are in memory, and reads it back.
    pub fn rewrite_damaged(&mut self) -> Result<(), IdentityError> {
        let mut has_written = false;
        for &file in &self.damaged {
            if let Some(text) = self.encode(file) {
                self.dir.create()?;
                self.dir.write(file.name(), &text)?;
                has_written = true;
            }
        }

        if has_written { self.check_files() } else { Ok(()) }
    }

    /// Renames damaged CA keys to `NAME.damaged`, on a former voter that may not fetch them again.
    pub fn set_aside_damaged_ca_keys(&mut self) -> Result<(), IdentityError> {
        for file in self.damaged.clone().into_iter().filter(|file| file.is_ca_key()) {
            self.dir.rename(file.name(), &format!("{}.damaged", file.name()))?;
            self.damaged.remove(&file);
        }
        Ok(())
    }

    /// Like `open`, but generates a new member key if the old key is lost. No other member accepts
    /// the new key, so `refound_cluster` must follow.
    pub fn open_to_refound(dir: &Path) -> Result<Option<TlsIdentity>, IdentityError> {
        if let Err(IdentityError::LostKey { path }) = TlsIdentity::open(dir) {
            log::warn!("{} is damaged or missing. Generating a new key", path.display());
            KeyDir::new(dir).generate_key(MEMBER_KEY)?;
        }
        TlsIdentity::open(dir)
    }
}
