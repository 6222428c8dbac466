//! Errors from reading, creating and verifying a board's keys and certificates.

use std::io;
use std::num::ParseIntError;
use std::path::PathBuf;

use rustls::pki_types::pem;

use super::{CA_CERTIFICATE, CA_KEY};

/// Why an operation on a board's keys and certificates failed.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("cannot create {path}: {error}")]
    Create { path: PathBuf, error: io::Error },
    #[error("cannot read {path}: {error}")]
    Read { path: PathBuf, error: io::Error },
    #[error("cannot write {path}: {error}")]
    Write { path: PathBuf, error: io::Error },
    #[error("cannot rename {from} to {to}: {error}")]
    Rename { from: PathBuf, to: PathBuf, error: io::Error },
    #[error("cannot remove {path}: {error}")]
    Remove { path: PathBuf, error: io::Error },
    #[error("{path} is damaged. Use another voter, or restart Solder to repair the file")]
    Damaged { path: PathBuf },
    #[error(
        "{path} is damaged or missing, and no other board has this key. Run `solder invite` on \
         another board, then `sudo solder join --fresh` here. If no other board is a voter, start \
         Solder once with --force-new-cluster instead, which keeps the data"
    )]
    LostKey { path: PathBuf },
    #[error("{path} is not a CA backup: {error}")]
    InvalidBackup { path: PathBuf, error: Box<BackupError> },

    #[error(
        "{path} belongs to a cluster that another board created. To create a cluster on this \
         board, remove the directory that contains this file"
    )]
    ForeignCa { path: PathBuf },
    #[error("this board has no CA certificate")]
    NoCa,
    #[error("this board has no CA certificate to check the key against")]
    NoCaForKey,
    #[error("this board does not have the CA key ({path}). Only voters have it")]
    NoCaKey { path: PathBuf },
    #[error("this board does not have the CA key. Only voters have it")]
    NoHttpsCaKey,
    #[error(
        "{dir} has no CA key. Only the voters of a cluster that boards join by URL have the key"
    )]
    NoCaKeyToBackUp { dir: PathBuf },
    #[error("this board has no key to renew")]
    NoKeyToRenew,

    #[error("cannot generate random numbers")]
    Random,
    #[error("cannot generate a key: {0}")]
    GenerateKey(rcgen::Error),
    #[error("cannot issue a certificate for a key that is neither P-256 nor Ed25519")]
    UnsupportedKey,
    #[error("invalid names in the certificate request: {0:?}")]
    InvalidNames(Vec<String>),
    #[error("invalid Unix time in the certificate request: {0}. Set the requesting board's clock")]
    InvalidTime(u64),
    #[error(transparent)]
    Sign(#[from] rcgen::Error),

    #[error("the newly issued certificate {0}")]
    IssuedCertificate(CertificateError),
    #[error("the certificate that this board received {0}")]
    ReceivedCertificate(CertificateError),
    #[error("the certificate for this board's new key {0}")]
    RenewedCertificate(CertificateError),
    #[error("the HTTPS certificate that this board received is for another key or from another CA")]
    ReceivedHttpsCertificate,
    #[error("the certificate of the new HTTPS CA is damaged")]
    ReceivedHttpsCa,
    #[error("the member's CA certificate is damaged, or this board cannot verify it")]
    UnprovenCa,
    #[error("cannot read the CA key from another voter: {0}")]
    ReceivedCaKey(rcgen::Error),
    #[error(transparent)]
    CaKey(#[from] CaKeyError),
}

/// What is wrong with a CA backup file.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("the cluster ID is missing")]
    NoClusterId,
    #[error("invalid cluster identity: {0}")]
    ClusterIdentity(ParseIntError),
    #[error("invalid certificate: {0}")]
    Certificate(pem::Error),
    #[error("a certificate is damaged")]
    Signature,
    #[error("invalid key: {0}")]
    Key(KeyError),
    #[error("invalid HTTPS CA certificate: {0}")]
    HttpsCertificate(pem::Error),
    #[error("invalid HTTPS CA key: {0}")]
    HttpsKey(KeyError),
    #[error(transparent)]
    CaKey(#[from] CaKeyError),
}

/// Why a member certificate is rejected. The text follows the name of the certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("cannot be read: {0}")]
    Unreadable(Box<rustls::Error>),
    #[error("is for another key")]
    OtherKey,
    #[error("was not signed by the CA: {0}")]
    Untrusted(Box<rustls::Error>),
}

/// Why a key is not accepted as the key of a CA.
#[derive(Debug, thiserror::Error)]
pub enum CaKeyError {
    #[error("{CA_KEY} does not match {CA_CERTIFICATE}")]
    Mismatch,
    #[error("cannot read {CA_CERTIFICATE}: {0}")]
    UnreadableCa(Box<rustls::Error>),
}

/// Why a private key cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error(transparent)]
    Pem(#[from] pem::Error),
    #[error(transparent)]
    Pkcs8(#[from] rcgen::Error),
}
