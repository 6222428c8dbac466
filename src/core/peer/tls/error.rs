//! Errors from setting up TLS for peer connections.

use std::io;
use std::path::PathBuf;

use solder_base::tls::{SelfSignError, TlsFileError};

use super::IdentityError;

/// Why TLS cannot be set up for peer connections.
#[derive(Debug, thiserror::Error)]
pub enum PeerTlsError {
    #[error(
        "--listen-peer-urls with https:// needs --peer-cert-file, --peer-key-file and \
         --peer-trusted-ca-file"
    )]
    NotConfigured,
    #[error(transparent)]
    File(#[from] TlsFileError),
    #[error(transparent)]
    SelfSign(#[from] SelfSignError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("this board's certificates are damaged or missing")]
    LostCertificates,
    #[error("{path} does not exist, because this board has not joined a cluster")]
    NotCertified { path: PathBuf },
    #[error("no CA certificate in {path}: {error}")]
    NoCa { path: PathBuf, error: Box<rustls::Error> },
    #[error("{cert} and {key} cannot be used together: {error}")]
    KeyMismatch { cert: PathBuf, key: PathBuf, error: Box<rustls::Error> },
    #[error("cannot start the thread for TLS handshakes: {0}")]
    Thread(io::Error),
}
