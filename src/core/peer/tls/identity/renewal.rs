//! Replaces a board's private key and member certificate on disk (key rotation).
//!
//! Two files cannot be replaced atomically, so the new ones are staged as `next.*` and then
//! renamed. After a power cut at any point, the directory still has a key with a matching
//! certificate.
//!
//! ```text
//!   step                                   if the power fails after it, `recover_renewal` ...
//!   1. write the new key to next.key       deletes the staged files; the old key stays in use
//!   2. write its chain to next.crt         deletes the staged files; the old key stays in use
//!   3. rename next.key to member.key       performs step 4; the new key is in use
//!   4. rename next.crt to member.crt       has nothing to do
//! ```
//!
//! `begin_renewal` performs step 1. The caller then gets a certificate for the new key from a
//! voter, and passes it to `finish_renewal` for the other steps. The chain is that certificate,
//! followed by the *handovers*: statements in which each earlier key vouches for its successor, for
//! peers that do not know the new key yet (see `handover`).
//!
//! Each step ends with a `crash_point`, at which tests abort the process.

use std::path::Path;
use std::sync::Arc;

use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;
use solder_base::tls::HANDOVERS_MAX;
use solder_base::types::{Bytes, crash_point};

use super::files::{Chain, encode_chain};
use super::handover::sign_handover;
use super::{
    IdentityError, KeyDir, MEMBER_CERTIFICATE, MEMBER_KEY, TlsIdentity, certificates, key_hash,
};

const STAGED_KEY_FILE: &str = "next.key";
const STAGED_CHAIN_FILE: &str = "next.crt";

/// A new key that this board does not use yet.
pub struct StagedKey(KeyPair);

impl StagedKey {
    /// SubjectPublicKeyInfo, DER.
    pub fn public_key(&self) -> Bytes {
        certificates::public_key(&self.0).into()
    }
}

impl TlsIdentity {
    /// Loads the identity in `dir`, and generates and stages a new key. The current key stays in
    /// use.
    pub fn begin_renewal(dir: &Path) -> Result<(TlsIdentity, StagedKey), IdentityError> {
        // The previous renewal may be incomplete after a disk error.
        TlsIdentity::recover_renewal(dir)?;
        let identity = TlsIdentity::open(dir)?.ok_or(IdentityError::NoKeyToRenew)?;

        let key = identity.dir.generate_key(STAGED_KEY_FILE)?;
        crash_point("renewal: made");
        Ok((identity, StagedKey(key)))
    }

    /// Makes `new_key` this board's key. `certificate` (DER) must be a member certificate for it.
    /// An error changes nothing, unless the disk failed after the key was renamed. In that case the
    /// next start completes the renewal.
    pub fn finish_renewal(
        &mut self,
        new_key: StagedKey,
        certificate: &[u8],
    ) -> Result<(), IdentityError> {
        let ca = self.ca.as_ref().ok_or(IdentityError::NoCa)?;
        let certificate = CertificateDer::from(certificate.to_vec());
        let public_key = new_key.public_key();
        certificates::verify(ca, &certificate, &public_key)
            .map_err(IdentityError::RenewedCertificate)?;

        let mut handovers = vec![sign_handover(&self.key, &key_hash(&public_key))?];
        handovers.extend(self.handovers.iter().cloned());
        handovers.truncate(HANDOVERS_MAX);

        let chain = [&certificate].into_iter().chain(&handovers);
        self.dir.write(STAGED_CHAIN_FILE, &encode_chain(chain))?;
        crash_point("renewal: certified");

        // This rename is the commit point.
        self.dir.rename(STAGED_KEY_FILE, MEMBER_KEY)?;
        crash_point("renewal: half");

        self.dir.rename(STAGED_CHAIN_FILE, MEMBER_CERTIFICATE)?;
        crash_point("renewal: kept");

        self.key = Arc::new(new_key.0);
        self.certificate = Some(certificate);
        self.handovers = handovers;
        Ok(())
    }

    /// Completes or rolls back a renewal that a power cut interrupted. Only one thread of the
    /// process that owns the directory may call this, and never while a renewal is in progress.
    pub fn recover_renewal(dir: &Path) -> Result<(), IdentityError> {
        let dir = KeyDir::new(dir);
        if !dir.exists(STAGED_KEY_FILE) && !dir.exists(STAGED_CHAIN_FILE) {
            return Ok(());
        }

        match committed_chain(&dir)? {
            Some(_) => dir.rename(STAGED_CHAIN_FILE, MEMBER_CERTIFICATE)?,
            None => dir.remove(STAGED_CHAIN_FILE)?,
        }
        dir.remove(STAGED_KEY_FILE)
    }
}

/// Returns the chain in `next.crt` if it belongs to `member.key`, which means that a renewal
/// stopped after step 3.
pub(super) fn committed_chain(dir: &KeyDir) -> Result<Option<Chain>, IdentityError> {
    // An unreadable file is from an interrupted write, and was never used.
    let chain = dir.read_certificates(STAGED_CHAIN_FILE).unwrap_or_default();
    let Some(certificate) = chain.first() else { return Ok(None) };
    let Some(key) = dir.read_key(MEMBER_KEY)? else { return Ok(None) };

    Ok(certificates::matches_key(certificate, &key).then_some(chain))
}
