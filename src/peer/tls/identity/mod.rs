//! A board's identity when no certificate files are configured: its own key, and a certificate of its cluster's CA.
//!
//! ```text
//! data-dir/tls  0700
//!   member.key  made here, never leaves the board       member.crt  the CA's certificate for this member's key
//!   ca.crt      the cluster's CA certificate            ca.key      the CA key; all voters hold it, so that any can admit boards
//!
//!   former-ca.crt               the CA certificate from before a recovery that made a new CA
//!
//!   client.key, client.crt      for clients by https: see `listener`; and `https_signer` for a CA that signs only those
//!
//!   next.key, next.crt          while the key is renewed: see `renewal`; and see `handover` for what follows the first certificate
//!                               in member.crt from then on
//!
//!   make --> a key --.-- found --> a new CA, and a certificate from it              (the founder)
//!                    '-- keep ---> the answer of a member: ca.crt, member.crt       (all others)
//! ```
//!
//! - All files are PEM, 0600, and written atomically: a temporary file, synced, renamed, then the folder synced. An interrupted
//!   step is simply done again.
//! - Certificates do not expire. They have one name, `member.solder.internal`, and the same with the member's id before it. A
//!   member is known by the hash of its public key, which is in the member table, and not by a host or a date. So removing a
//!   member means removing it from that table.
//! - The certificate proves that a key was admitted, and as which member. Members with an older table rely on it for members that
//!   they do not know yet. Otherwise a removed board could come back under an unused id. (A removed voter still can: with the CA
//!   key it can pose as any member that a table does not have.)
//!
//! Not here: clocks, and which member may hold which file.

mod certificates;
mod copy;
mod files;
mod handover;
mod https_signer;
mod listener;
mod renewal;

use std::path::Path;

use rcgen::KeyPair;
use ring::hmac;
use rustls::pki_types::CertificateDer;

pub(in crate::peer) use crate::tls::sha256 as key_hash;
use crate::types::{Bytes, NodeId};

use self::{certificates::Signer, files::Folder, https_signer::HttpsSigner};

pub(in crate::peer) use self::{
    certificates::{NAME, is_of},
    handover::Shown,
};

pub use self::{copy::CaCopy, listener::ListenerTls, renewal::NextKey};

/// SHA-256 of a public key (SubjectPublicKeyInfo, DER).
pub(super) type KeyHash = [u8; 32];

/// See the module.
pub struct BoardTls {
    folder: Folder,
    key: KeyPair,
    ca: Option<CertificateDer<'static>>,
    certificate: Option<CertificateDer<'static>>,
    /// Certificates by which each earlier key names its successor, the newest first.
    handovers: Vec<CertificateDer<'static>>,
    ca_key: Option<KeyPair>,
    https: Option<HttpsSigner>,
}

pub(super) const MEMBER_KEY: &str = "member.key";
pub(super) const MEMBER_CERTIFICATE: &str = "member.crt";
pub(super) const CA_CERTIFICATE: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const FORMER_CA_CERTIFICATE: &str = "former-ca.crt";

impl BoardTls {
    /// Opens the keys in `folder`. `None`: no key was made there yet. Errors, here and below: one line that names the file and
    /// says what to do.
    pub fn open(folder: &Path) -> Result<Option<BoardTls>, String> {
        // Another thread may be renewing the key, between two steps. So a failed read is tried again.
        BoardTls::read(folder).or_else(|_| BoardTls::read(folder))
    }

    fn read(folder: &Path) -> Result<Option<BoardTls>, String> {
        let folder = Folder::new(folder);
        let Some(key) = folder.key(MEMBER_KEY)? else {
            let rest = [MEMBER_CERTIFICATE, CA_CERTIFICATE, CA_KEY];
            return match rest.iter().find(|name| folder.has(name)) {
                None => Ok(None),
                Some(name) => Err(folder.advise(format!("it has {name}, and no {MEMBER_KEY}"))),
            };
        };
        let next = renewal::of_key(&folder)?;
        let mut chain = match next {
            Some(chain) => chain.into_iter(),
            None => folder.certificates(MEMBER_CERTIFICATE)?.unwrap_or_default().into_iter(),
        };
        let board = BoardTls {
            key,
            ca: folder.certificate(CA_CERTIFICATE)?,
            certificate: chain.next(),
            handovers: chain.collect(),
            ca_key: folder.key(CA_KEY)?,
            https: HttpsSigner::read(&folder)?,
            folder,
        };
        board.check().map_err(|wrong| board.folder.advise(wrong))?;
        Ok(Some(board))
    }

    /// Opens the keys in `folder`, or makes a key if there is none.
    pub fn make(folder: &Path) -> Result<BoardTls, String> {
        if let Some(board) = BoardTls::open(folder)? {
            return Ok(board);
        }
        let folder = Folder::new(folder);
        let key = certificates::new_key()?;
        folder.create()?;
        folder.keep_key(MEMBER_KEY, key.serialized_der())?;
        Ok(BoardTls {
            folder,
            key,
            ca: None,
            certificate: None,
            handovers: Vec::new(),
            ca_key: None,
            https: None,
        })
    }

    fn check(&self) -> Result<(), String> {
        match (&self.ca, &self.ca_key) {
            (Some(ca), Some(ca_key)) => fits(ca, ca_key)?,
            (None, _) if self.certificate.is_some() => {
                return Err(format!("it has {MEMBER_CERTIFICATE}, and no {CA_CERTIFICATE}"));
            }
            _ => {}
        }
        match (&self.ca, &self.certificate) {
            (Some(ca), Some(certificate)) => certificates::check(ca, certificate, &self.public_key())
                .map_err(|wrong| format!("{MEMBER_CERTIFICATE} {wrong}")),
            _ => Ok(()),
        }
    }

    /// SubjectPublicKeyInfo, DER.
    pub fn public_key(&self) -> Bytes {
        certificates::public_key(&self.key).into()
    }

    /// SHA-256 of the public key: identifies this board in the member table.
    pub fn key_hash(&self) -> Bytes {
        hash(&self.public_key())
    }

    /// True once the board was admitted to a cluster, or has founded one.
    pub fn has_certificate(&self) -> bool {
        self.certificate.is_some()
    }

    /// Has it the CA key, and that for https if there is one?
    pub fn has_ca_key(&self) -> bool {
        self.ca.is_some() && self.ca_key.is_some() && self.https_signer().is_some()
    }

    /// A secret that only this board can make, and always the same, as long as it keeps its key.
    pub fn secret(&self, purpose: &[u8]) -> [u8; 16] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.key.serialized_der());
        let mut secret = [0; 16];
        secret.copy_from_slice(&hmac::sign(&key, purpose).as_ref()[..16]);
        secret
    }

    /// SHA-256 of the CA certificate.
    pub fn pin(&self) -> Option<Bytes> {
        self.ca.as_ref().map(|ca| hash(ca))
    }

    /// SHA-256 of the CA certificate that `found_anew` has replaced. Reads a file.
    pub fn former_pin(&self) -> Option<Bytes> {
        Some(hash(&self.folder.certificate(FORMER_CA_CERTIFICATE).ok()??))
    }

    /// The CA certificate, DER.
    pub fn ca(&self) -> Option<Bytes> {
        self.ca.as_ref().map(|ca| Bytes::from(ca.as_ref()))
    }

    /// Makes the CA, and this board its first member. Continues an interrupted attempt.
    pub fn found(&mut self) -> Result<(), String> {
        if self.ca.is_some() && self.ca_key.is_none() {
            return Err(format!(
                "{} is of a cluster that another board founded: to found one here, remove the folder",
                self.folder.path(CA_CERTIFICATE).display()
            ));
        }
        if self.ca_key.is_none() {
            let key = certificates::new_key()?;
            self.folder.keep_key(CA_KEY, key.serialized_der())?;
            self.ca_key = Some(key);
        }
        if let (None, Some(key)) = (&self.ca, &self.ca_key) {
            let ca = certificates::ca_of(key)?;
            self.folder.keep_certificate(CA_CERTIFICATE, &ca)?;
            self.ca = Some(ca);
        }
        if self.certificate.is_none() {
            let certificate = CertificateDer::from(self.sign(&self.public_key(), None)?);
            self.folder.keep_certificate(MEMBER_CERTIFICATE, &certificate)?;
            self.certificate = Some(certificate);
        }
        Ok(())
    }

    /// The same for a board of a cluster that another board founded, when no member is left that could admit boards: the old CA's
    /// certificates no longer count. An interrupted attempt is continued by calling this again.
    pub fn found_anew(&mut self) -> Result<(), String> {
        if self.ca.is_none() || self.ca_key.is_none() {
            self.ca.iter().try_for_each(|ca| self.folder.keep_certificate(FORMER_CA_CERTIFICATE, ca))?;
            self.forget()?;
        } else if !self.has_ca_key() {
            // No member is left that has the key for https.
            HttpsSigner::remove(&self.folder)?;
            self.https = None;
        }
        self.found()
    }

    /// Makes a certificate (DER) for the holder of this key, as this member. Needs the CA key.
    pub fn certify(&self, public_key: &[u8], member: NodeId) -> Result<Bytes, String> {
        self.sign(public_key, Some(member)).map(Bytes::from)
    }

    fn sign(&self, public_key: &[u8], member: Option<NodeId>) -> Result<Vec<u8>, String> {
        let (Some(ca), Some(key)) = (&self.ca, &self.ca_key) else {
            return Err(format!(
                "this board does not have the CA key ({}): only voters have it",
                self.folder.path(CA_KEY).display()
            ));
        };
        Signer { ca, key }.sign(public_key, member)
    }

    /// Checks and keeps the certificates (DER) that a joining board was given. Removes those of another CA: their data is gone
    /// already.
    pub fn keep(&mut self, ca: &[u8], certificate: &[u8]) -> Result<(), String> {
        let (ca, certificate) =
            (CertificateDer::from(ca.to_vec()), CertificateDer::from(certificate.to_vec()));
        certificates::check(&ca, &certificate, &self.public_key())
            .map_err(|wrong| format!("the certificate that this board was given {wrong}"))?;
        if self.ca.as_ref() != Some(&ca) {
            self.forget()?;
            self.folder.keep_certificate(CA_CERTIFICATE, &ca)?;
            self.ca = Some(ca);
        }
        self.folder.keep_certificate(MEMBER_CERTIFICATE, &certificate)?;
        (self.certificate, self.handovers) = (Some(certificate), Vec::new());
        Ok(())
    }

    /// Removes what came from a CA, in an order in which the remaining files always fit each other.
    fn forget(&mut self) -> Result<(), String> {
        for name in [MEMBER_CERTIFICATE, CA_KEY, CA_CERTIFICATE] {
            self.folder.remove(name)?;
        }
        HttpsSigner::remove(&self.folder)?;
        (self.certificate, self.ca_key, self.ca, self.https) = (None, None, None, None);
        self.handovers.clear();
        Ok(())
    }

    /// The CA key for another voter (PKCS #8, DER). `None`: this board does not have all keys.
    pub fn ca_key(&self) -> Option<Bytes> {
        self.ca_key.as_ref().filter(|_| self.has_ca_key()).map(|key| Bytes::from(key.serialized_der()))
    }

    /// Keeps the CA key that another voter sent, once it was checked against `ca.crt`.
    pub fn keep_ca_key(&mut self, key: &[u8]) -> Result<(), String> {
        let ca = self.ca.as_ref().ok_or("this board has no CA certificate to check the key against")?;
        let key = certificates::read_key(key)
            .map_err(|error| format!("the CA key that another voter has sent cannot be read: {error}"))?;
        fits(ca, &key)?;
        self.folder.keep_key(CA_KEY, key.serialized_der())?;
        self.ca_key = Some(key);
        Ok(())
    }
}

fn fits(ca: &CertificateDer<'_>, ca_key: &KeyPair) -> Result<(), String> {
    match certificates::shown_key(ca) {
        Ok(key) if key == key_hash(&certificates::public_key(ca_key)) => Ok(()),
        Ok(_) => Err(format!("{CA_KEY} is not the key of {CA_CERTIFICATE}")),
        Err(error) => Err(format!("{CA_CERTIFICATE} cannot be read: {error}")),
    }
}

fn hash(bytes: &[u8]) -> Bytes {
    Bytes::from(&key_hash(bytes))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Wherever it is interrupted, calling it again leaves a CA and a certificate of it; and only then is the CA a new one.
    #[test]
    fn a_new_ca_replaces_the_old_one() {
        let dir = tempfile::TempDir::new().expect("room");
        let [one, two] = ["1", "2"].map(|name| dir.path().join(name));
        let mut founder = BoardTls::make(&one).expect("room");
        founder.found().expect("room");
        let mut board = BoardTls::make(&two).expect("room");
        let certificate = founder.certify(&board.public_key(), NodeId(2)).expect("it founded");
        board.keep(&founder.ca().expect("it founded"), &certificate).expect("it fits");
        let key = board.key_hash();
        let after = |removed: &[&str]| {
            let files = [MEMBER_CERTIFICATE, CA_CERTIFICATE, CA_KEY];
            let before = files.map(|name| fs::read(two.join(name)).ok());
            removed.iter().for_each(|name| fs::remove_file(two.join(name)).expect("it is there"));
            let mut board = BoardTls::open(&two).expect("each step fits").expect("it has a key");
            board.found_anew().expect("room");
            let board = BoardTls::open(&two).expect("it fits").expect("it has a key");
            assert!(board.has_certificate() && board.has_ca_key() && board.key_hash() == key);
            for (name, before) in files.iter().zip(before) {
                before.into_iter().for_each(|bytes| fs::write(two.join(name), bytes).expect("room"));
            }
            board.pin()
        };
        let of_old = founder.pin();
        assert_ne!(after(&[]), of_old);
        fs::remove_file(two.join(CA_KEY)).expect("of the new one");
        let mut board = BoardTls::open(&two).expect("it fits").expect("it has a key");
        board.found_anew().expect("room");
        let new = board.pin();
        assert!(new != of_old && after(&[]) == new, "what is there stays");
        // Each step on the way can be the last one before an interruption.
        assert_eq!(after(&[MEMBER_CERTIFICATE]), new);
        assert_ne!(after(&[MEMBER_CERTIFICATE, CA_KEY]), new);
        fs::remove_dir_all(&two).expect("it is there");
        let mut blank = BoardTls::make(&two).expect("room");
        blank.found_anew().expect("room");
        assert!(blank.has_ca_key() && blank.has_certificate());
    }
}
