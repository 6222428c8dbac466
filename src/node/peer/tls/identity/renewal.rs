//! Replaces a board's private key and member certificate on disk (key rotation).
//!
//! Two files cannot be replaced atomically, so the new ones are staged as `next.*` and then renamed. After a power cut
//! at any point, the directory still has a key with a matching certificate.
//!
//! ```text
//!   step                                   if the power fails after it, `recover_renewal` ...
//!   1. write the new key to next.key       deletes the staged files; the old key stays in use
//!   2. write its chain to next.crt         deletes the staged files; the old key stays in use
//!   3. rename next.key to member.key       performs step 4; the new key is in use (the commit point)
//!   4. rename next.crt to member.crt       has nothing to do
//! ```
//!
//! `begin_renewal` performs step 1. The caller then gets a certificate for the new key from a voter, and passes it to
//! `finish_renewal` for the other steps. The chain is that certificate, followed by the *handovers*: statements in
//! which each earlier key vouches for its successor, for peers that do not know the new key yet (see `handover`).
//!
//! The calls with a "renewal: ..." label are crash points, at which tests abort the process.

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
    /// Loads the identity in `folder`, and generates and stages a new key. The current key stays in use.
    pub fn begin_renewal(folder: &Path) -> Result<(BoardTls, NextKey), String> {
        // The previous renewal may be incomplete after a disk error.
        BoardTls::settle(folder)?;
        let board = BoardTls::open(folder)?.ok_or("this board has no key that could be renewed")?;
        let key = board.folder.generate_key(NEXT_KEY)?;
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

    /// Completes or rolls back a renewal that a power cut interrupted. Only one thread of the process that owns the
    /// directory may call this, and never while a renewal is in progress.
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

/// Returns the chain in `next.crt` if it belongs to `member.key`, which means that a renewal stopped after step 3.
pub(super) fn of_key(folder: &Folder) -> Result<Option<Vec<CertificateDer<'static>>>, String> {
    let Some(key) = folder.key(MEMBER_KEY)? else { return Ok(None) };
    // An unreadable file is from an interrupted write, and was never used.
    let Ok(Some(chain)) = folder.certificates(NEXT_CERTIFICATE) else { return Ok(None) };
    let is_of = chain.first().is_some_and(|certificate| certificates::is_for(certificate, &key));
    Ok(is_of.then_some(chain))
}
