//! Builds the TLS configuration for peer connections from certificate files, and reloads it when
//! they change.
//!
//! These functions block on file I/O, so reloads run only on the `handshake` thread. Changing the
//! files does not close existing connections. To disconnect a member immediately, remove it from
//! the cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConfig, ServerConfig};
use solder_base::tls::{self, Clock, Expiry, FIXED_CLOCK, Reloadable};

use super::identity::{CA_CERTIFICATE, MEMBER_CERTIFICATE, MEMBER_KEY};
use super::{PeerTlsError, verifier};

/// How often to check the files for changes and expiry, even if no peer connects.
pub(super) const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

/// Where keys and certificates come from.
#[derive(Clone, Debug)]
pub enum Tls {
    /// Files that an administrator provides. The certificates are for host names, and they expire.
    Files(TlsFiles),
    /// The directory of a [`crate::peer::TlsIdentity`] that has a certificate. The certificates
    /// identify keys, and never expire.
    Board(PathBuf),
}

impl Tls {
    fn files(&self) -> TlsFiles {
        match self {
            Tls::Files(files) => files.clone(),
            Tls::Board(dir) => TlsFiles {
                cert: dir.join(MEMBER_CERTIFICATE),
                key: dir.join(MEMBER_KEY),
                trusted_ca: dir.join(CA_CERTIFICATE),
            },
        }
    }
}

/// PEM files, as for etcd's flags of the same names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// `--peer-cert-file`: this board's certificate, followed by any intermediates.
    pub cert: PathBuf,
    /// `--peer-key-file`.
    pub key: PathBuf,
    /// `--peer-trusted-ca-file`: the CAs of the members' certificates.
    pub trusted_ca: PathBuf,
}

pub(super) type WatchedConfigs = Reloadable<TlsConfigs>;

/// The configurations for accepting and for dialling connections.
#[derive(Clone)]
pub(super) struct TlsConfigs {
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
}

/// Loads the files. The result loads them again when they change.
pub(super) fn watch(tls: Tls, clock: Clock) -> Result<WatchedConfigs, PeerTlsError> {
    let files = tls.files();
    let is_board = matches!(tls, Tls::Board(_));

    let paths = vec![files.cert.clone(), files.key.clone(), files.trusted_ca.clone()];
    Reloadable::load("peer certificates", paths, clock, move || load(&files, is_board, clock))
}

/// Reads the files, and returns the configurations with the earliest expiry of any certificate.
/// `is_board` says that the files are those of `Tls::Board`.
fn load(
    files: &TlsFiles,
    is_board: bool,
    clock: Clock,
) -> Result<(TlsConfigs, Expiry), PeerTlsError> {
    let mut chain = tls::read_certificates(&files.cert)?;
    let authorities = tls::read_certificates(&files.trusted_ca)?;
    let key = tls::read_private_key(&files.key)?;

    // The certificates of `Tls::Board` never expire.
    let clock = if is_board { FIXED_CLOCK } else { clock };
    let expiry = if is_board {
        None
    } else {
        let ca_expiries = tls::expiries(&files.trusted_ca, &authorities);
        tls::expiries(&files.cert, &chain).chain(ca_expiries).min()
    };

    // The CA certificate is sent along, so that a joining board can compare it with the fingerprint
    // in its URL.
    if is_board {
        chain.extend_from_slice(&authorities);
    }

    let roots = tls::roots(authorities).map_err(|error| PeerTlsError::NoCa {
        path: files.trusted_ca.clone(),
        error: Box::new(error),
    })?;

    // A joining board has no certificate yet.
    let allow_anonymous = is_board;
    let configs = verifier::build_configs(chain, key, roots, allow_anonymous, clock);
    let (server, client) = configs.map_err(|error| PeerTlsError::KeyMismatch {
        cert: files.cert.clone(),
        key: files.key.clone(),
        error: Box::new(error),
    })?;
    Ok((TlsConfigs { server: Arc::new(server), client: Arc::new(client) }, expiry))
}
