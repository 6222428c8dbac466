//! The backup of a cluster's certificate authority (CA), which `snapshot save --with-authority`
//! writes next to a snapshot. With it, a restored cluster keeps the CA that its clients and
//! invitations trust.
//!
//! ```text
//!   FILE.authority  0600
//!
//!   # Keep this file secret: anyone who has it can admit boards to the cluster.
//!   cluster: 8e9e05c52164694d
//!   identity: 5be0cd19137e2179 ..  the cluster's random numbers; optional
//!   -----BEGIN CERTIFICATE-----    ca.crt
//!   -----BEGIN PRIVATE KEY-----    ca.key
//!   -----BEGIN CERTIFICATE-----    https-ca.crt, if there is one
//!   -----BEGIN PRIVATE KEY-----    https-ca.key
//!   board: -----BEGIN PRIVATE ..   client.key and client-handovers.crt, if the board has them.
//!                                  The prefix of each line hides them from PEM parsers
//! ```
//!
//! PEM ignores text before the first BEGIN (RFC 7468, 5.2). Here that text names the cluster whose
//! snapshots the file belongs to. The CA is not in the snapshot itself, because a snapshot holds
//! only the store, which every member has, including learners.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use rcgen::KeyPair;
use ring::hmac;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use solder_base::secret::Secret;
use solder_base::system::write_atomic;
use solder_base::tls::pem;
use solder_base::types::{Bytes, ClusterId};

use super::error::{BackupError, IdentityError};
use super::files::{FILE_BYTES_MAX, KeyDir, parse_key};
use super::https_handover::SavedHttpsKey;
use super::{
    CA_CERTIFICATE, CA_KEY, HttpsAuthority, TlsIdentity, certificates, check_ca_key, fingerprint,
};

const HEADER: &str = "# Keep this file secret: anyone who has it can admit boards to the cluster.";

const CLUSTER_PREFIX: &str = "cluster: ";
const IDENTITY_PREFIX: &str = "identity: ";
const BOARD_PREFIX: &str = "board: ";

/// A backup of a cluster's CA certificates and keys.
pub struct CaBackup {
    cluster: ClusterId,
    /// The random numbers that tell this cluster from others with the same ID. Empty if unknown.
    cluster_identity: BTreeSet<u64>,
    ca: CertificateDer<'static>,
    key: Arc<KeyPair>,
    /// The separate CA for HTTPS, if one was created after a voter's SD card was stolen.
    https: Option<HttpsAuthority>,
    /// The key by which clients know the board that made the backup.
    board_key: Option<SavedHttpsKey>,
}

impl CaBackup {
    /// Copies the CA of `cluster` from a member's key directory. Also returns the hash of the
    /// member's own key.
    pub fn from_key_dir(
        dir: &Path,
        cluster: ClusterId,
    ) -> Result<(CaBackup, Bytes), IdentityError> {
        let no_ca_key = || IdentityError::NoCaKeyToBackUp { dir: dir.to_owned() };
        let identity = TlsIdentity::open(dir)?.ok_or_else(no_ca_key)?;
        if !identity.has_ca_key() {
            let damaged = identity.damaged.first().map(|file| identity.dir.damaged(file.name()));
            return Err(damaged.unwrap_or_else(no_ca_key));
        }

        let member_key_hash = identity.key_hash();
        let backup = CaBackup {
            cluster,
            cluster_identity: BTreeSet::new(),
            ca: identity.ca.ok_or_else(no_ca_key)?,
            key: identity.ca_key.ok_or_else(no_ca_key)?,
            https: identity.https,
            board_key: SavedHttpsKey::read(&identity.dir)?,
        };
        Ok((backup, member_key_hash))
    }

    /// Reads a file that `write` has written.
    pub fn read(path: &Path) -> Result<CaBackup, IdentityError> {
        let bytes = read_small_file(path)
            .map_err(|error| IdentityError::Read { path: path.to_owned(), error })?;

        CaBackup::decode(&bytes, path)
    }

    /// Parses the result of `encode`. `path` names its origin in errors.
    pub fn decode(bytes: &[u8], path: &Path) -> Result<CaBackup, IdentityError> {
        CaBackup::parse(bytes).map_err(|error| IdentityError::InvalidBackup {
            path: path.to_owned(),
            error: Box::new(error),
        })
    }

    fn parse(bytes: &[u8]) -> Result<CaBackup, BackupError> {
        let text = String::from_utf8_lossy(bytes);
        let cluster = parse_cluster_id(&text).ok_or(BackupError::NoClusterId)?;
        let cluster_identity = parse_cluster_identity(&text)?;

        let ca = CertificateDer::from_pem_slice(bytes).map_err(BackupError::Certificate)?;
        let key = parse_key(PrivatePkcs8KeyDer::from_pem_slice(bytes)).map_err(BackupError::Key)?;
        check_ca(&ca, &key)?;

        let https = CaBackup::parse_https_ca(bytes)?;
        let board_key = parse_board_key(&text);
        Ok(CaBackup { cluster, cluster_identity, ca, key: Arc::new(key), https, board_key })
    }

    /// Parses the second certificate and key, if the file has them.
    fn parse_https_ca(bytes: &[u8]) -> Result<Option<HttpsAuthority>, BackupError> {
        let Some(ca) = CertificateDer::pem_slice_iter(bytes).nth(1) else { return Ok(None) };
        let Some(key) = PrivatePkcs8KeyDer::pem_slice_iter(bytes).nth(1) else { return Ok(None) };

        let ca = ca.map_err(BackupError::HttpsCertificate)?;
        let key = parse_key(key).map_err(BackupError::HttpsKey)?;
        check_ca(&ca, &key)?;
        Ok(Some(HttpsAuthority { ca, key: Some(Arc::new(key)) }))
    }

    /// Writes the file atomically and durably, readable for this user alone.
    pub fn write(&self, path: &Path) -> Result<(), IdentityError> {
        write_atomic(path, self.encode().expose())
            .map_err(|error| IdentityError::Write { path: path.to_owned(), error })
    }

    /// Returns the text of the file.
    pub fn encode(&self) -> Secret {
        let numbers: Vec<String> =
            self.cluster_identity.iter().map(|number| format!("{number:x}")).collect();

        let mut text = format!("{HEADER}\n{CLUSTER_PREFIX}{}\n", self.cluster);
        text += &format!("{IDENTITY_PREFIX}{}\n", numbers.join(" "));
        text += &encode_ca(&self.ca, &self.key);
        if let Some(HttpsAuthority { ca, key: Some(key) }) = &self.https {
            text += &encode_ca(ca, key);
        }
        if let Some(key) = &self.board_key {
            text.extend(key.to_pem().lines().map(|line| format!("{BOARD_PREFIX}{line}\n")));
        }

        Secret::new(text)
    }

    /// Returns a proof that the caller holds the key of the newest CA. Such a caller could admit
    /// boards anyway, so a member may include invitations in its snapshot. The proof reveals
    /// nothing about the key and has no other use.
    pub fn proof(&self) -> Bytes {
        let https_key = self.https.as_ref().and_then(|https| https.key.as_ref());
        let key = https_key.unwrap_or(&self.key);
        let mac = hmac::sign(&proof_key(key), &proof_message(self.cluster));
        Bytes::from(mac.as_ref())
    }

    /// The cluster of this CA.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Records the random numbers that tell this CA's cluster from other clusters with the same ID.
    pub fn set_cluster_identity(&mut self, identity: BTreeSet<u64>) {
        self.cluster_identity = identity;
    }

    /// Whether this is the CA of the cluster with this ID and identity.
    ///
    /// The ID is derived from settings, so unrelated clusters can share it. An *identity* is a set
    /// of random numbers from the cluster's founder and members. It changes as members come and go,
    /// so one common number is enough: {a, b} and {b, c} are the same cluster. If either identity
    /// is missing, the ID alone decides.
    pub fn belongs_to(&self, cluster: ClusterId, identity: &BTreeSet<u64>) -> bool {
        let is_unknown = self.cluster_identity.is_empty() || identity.is_empty();
        let shares_a_number = !self.cluster_identity.is_disjoint(identity);
        self.cluster == cluster && (is_unknown || shares_a_number)
    }

    /// SHA-256 of the CA certificate, as in invitation URLs.
    pub fn ca_fingerprint(&self) -> Bytes {
        fingerprint(&self.ca)
    }

    /// Creates keys that exist only in memory, with which a new SD card can call the cluster.
    pub fn temporary_identity(&self) -> Result<TlsIdentity, IdentityError> {
        let key = Arc::new(certificates::generate_key()?);
        let mut identity = TlsIdentity {
            ca: Some(self.ca.clone()),
            trust_anchor: Some(self.ca.clone()),
            ca_key: Some(self.key.clone()),
            https: self.https.clone(),
            // No file can be created under this path.
            ..TlsIdentity::with_key(KeyDir::new(Path::new("/dev/null")), key)
        };

        identity.certificate = Some(identity.sign(&identity.public_key(), None)?.into());
        Ok(identity)
    }

    /// Creates the keys of a board that founds a cluster with this CA. `dir` must not exist yet.
    pub fn found_cluster(&self, dir: &Path) -> Result<(), IdentityError> {
        let identity = TlsIdentity::open_or_create(dir)?;
        identity.dir.write_key(CA_KEY, &self.key)?;
        identity.dir.write_certificate(CA_CERTIFICATE, &self.ca)?;
        if let Some(https) = &self.https {
            https.save(&identity.dir)?;
        }
        self.hand_over_https_key(dir)?;

        // Reload the directory, so that this CA signs the board's certificate.
        let mut identity = TlsIdentity::open(dir)?.unwrap_or(identity);
        identity.found_cluster()
    }

    /// Creates an HTTPS key in the key directory `dir`, which clients accept in place of the key of
    /// the backup's board.
    pub fn hand_over_https_key(&self, dir: &Path) -> Result<(), IdentityError> {
        self.board_key.as_ref().map_or(Ok(()), |key| key.hand_over(dir))
    }
}

impl TlsIdentity {
    /// Tells whether `CaBackup::proof` made this proof. `None`: this board does not have the key
    /// of the newest CA.
    pub fn verify_ca_proof(&self, cluster: ClusterId, proof: &[u8]) -> Option<bool> {
        let key = self.https_signer()?.key;
        Some(hmac::verify(&proof_key(key), &proof_message(cluster), proof).is_ok())
    }
}

fn check_ca(ca: &CertificateDer<'static>, key: &KeyPair) -> Result<(), BackupError> {
    check_ca_key(ca, key)?;
    if certificates::is_self_signed(ca) { Ok(()) } else { Err(BackupError::Signature) }
}

fn read_small_file(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = fs::metadata(path)?.len();
    if bytes > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("the file is too large ({bytes} bytes)")));
    }
    fs::read(path)
}

fn parse_cluster_id(text: &str) -> Option<ClusterId> {
    let digits = header_value(text, CLUSTER_PREFIX)?;
    let id = u64::from_str_radix(digits.trim(), 16).ok()?;
    Some(ClusterId(id))
}

fn parse_cluster_identity(text: &str) -> Result<BTreeSet<u64>, BackupError> {
    let numbers = header_value(text, IDENTITY_PREFIX).unwrap_or_default();
    numbers
        .split_whitespace()
        .map(|number| u64::from_str_radix(number, 16).map_err(BackupError::ClusterIdentity))
        .collect()
}

fn parse_board_key(text: &str) -> Option<SavedHttpsKey> {
    let lines: Vec<&str> =
        text.lines().filter_map(|line| line.strip_prefix(BOARD_PREFIX)).collect();
    SavedHttpsKey::from_pem(lines.join("\n").as_bytes())
}

/// Returns the rest of the first line that starts with `prefix`.
fn header_value<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(prefix))
}

fn encode_ca(certificate: &[u8], key: &KeyPair) -> String {
    pem("CERTIFICATE", certificate) + &pem("PRIVATE KEY", key.serialized_der())
}

fn proof_key(ca_key: &KeyPair) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, ca_key.serialized_der())
}

fn proof_message(cluster: ClusterId) -> Vec<u8> {
    format!("solder snapshot with invitations: {cluster}").into_bytes()
}
