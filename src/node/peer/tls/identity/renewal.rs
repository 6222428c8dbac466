//! Renews a board's key on disk. After each step, and after a power cut at any point, the directory has a key with a
//! matching certificate.
//!
//! ```text
//!   next.key                        the new key                            if left behind, overwritten or removed
//!   next.crt                        its certificate, and the handovers     if left behind, overwritten or removed
//!   next.key  becomes  member.key   from here on the new key is used       the next start continues (`settle`)
//!   next.crt  becomes  member.crt
//! ```

use std::path::Path;

use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;
use solder_base::types::{Bytes, step};

use super::{
    BoardTls, Folder, MEMBER_CERTIFICATE, MEMBER_KEY, certificates,
    handover::{HANDOVERS_MAX, handover},
    key_hash,
};

const NEXT_KEY: &str = "next.key";
const NEXT_CERTIFICATE: &str = "next.crt";

/// A new key that this board does not use yet.
pub struct NextKey(KeyPair);

impl NextKey {
    /// SubjectPublicKeyInfo, DER.
    pub fn public_key(&self) -> Bytes {
        certificates::public_key(&self.0).into()
    }
}

impl BoardTls {
    /// Opens `folder` and makes a key that is to replace the current one.
    pub fn begin_renewal(folder: &Path) -> Result<(BoardTls, NextKey), String> {
        // The previous renewal may be incomplete after a disk error.
        BoardTls::settle(folder)?;
        let board = BoardTls::open(folder)?.ok_or("this board has no key that could be renewed")?;
        let key = certificates::new_key()?;
        board.folder.keep_key(NEXT_KEY, key.serialized_der())?;
        step("renewal: made");
        Ok((board, NextKey(key)))
    }

    /// Makes `next` this board's key. `certificate` (DER) must be a member certificate for it. An error changes
    /// nothing, unless the disk failed after the key was renamed. In that case the next start completes the renewal.
    pub fn renew(&mut self, next: NextKey, certificate: &[u8]) -> Result<(), String> {
        let ca = self.ca.as_ref().ok_or("this board has no CA certificate")?;
        let (certificate, public_key) = (CertificateDer::from(certificate.to_vec()), next.public_key());
        certificates::check(ca, &certificate, &public_key)
            .map_err(|wrong| format!("the certificate for this board's new key {wrong}"))?;
        let mut handovers = vec![handover(&self.key, &key_hash(&public_key))?];
        handovers.extend(self.handovers.iter().cloned());
        handovers.truncate(HANDOVERS_MAX);
        let chain: Vec<&[u8]> = std::iter::once(&certificate).chain(&handovers).map(|der| &**der).collect();
        self.folder.keep_certificates(NEXT_CERTIFICATE, &chain)?;
        step("renewal: certified");
        self.folder.rename(NEXT_KEY, MEMBER_KEY)?;
        step("renewal: half");
        self.folder.rename(NEXT_CERTIFICATE, MEMBER_CERTIFICATE)?;
        step("renewal: kept");
        (self.key, self.certificate, self.handovers) = (next.0, Some(certificate), handovers);
        Ok(())
    }

    /// Completes a renewal that a power cut interrupted. Only one thread of the process that owns the directory may
    /// call this, and never while a renewal is in progress.
    pub fn settle(folder: &Path) -> Result<(), String> {
        let folder = Folder::new(folder);
        if !folder.has(NEXT_KEY) && !folder.has(NEXT_CERTIFICATE) {
            return Ok(());
        }
        match of_key(&folder)? {
            Some(_) => folder.rename(NEXT_CERTIFICATE, MEMBER_CERTIFICATE)?,
            None => folder.remove(NEXT_CERTIFICATE)?,
        }
        folder.remove(NEXT_KEY)
    }
}

/// Returns the chain in `next.crt` if it belongs to the current key, which means that only its rename is missing.
pub(super) fn of_key(folder: &Folder) -> Result<Option<Vec<CertificateDer<'static>>>, String> {
    let Some(key) = folder.key(MEMBER_KEY)? else { return Ok(None) };
    // An unreadable file is from an interrupted write, and was never used.
    let Ok(Some(chain)) = folder.certificates(NEXT_CERTIFICATE) else { return Ok(None) };
    let is_of = chain.first().is_some_and(|certificate| certificates::is_for(certificate, &key));
    Ok(is_of.then_some(chain))
}
