//! Builds the TLS configuration for peer connections from certificate files, and reloads it when they change.
//!
//! These functions block on file I/O, so reloads run only on the `handshake` thread. Changing the files does not close
//! existing connections. To disconnect a member immediately, remove it from the cluster.

use std::{path::PathBuf, sync::Arc, time::Duration};

use rustls::{ClientConfig, ServerConfig};
use solder_base::tls::{self, Clock, Ends, NO_CLOCK, Watched};

use super::{
    identity::{CA_CERTIFICATE, MEMBER_CERTIFICATE, MEMBER_KEY},
    verifier,
};

/// Where keys and certificates come from.
#[derive(Clone, Debug)]
pub enum Tls {
    /// Files that an administrator provides. The certificates are for host names, and they expire.
    Files(TlsFiles),
    /// The directory of a [`crate::peer::BoardTls`] that has a certificate. The certificates identify keys, and never
    /// expire.
    Board(PathBuf),
}

impl Tls {
    fn files(&self) -> TlsFiles {
        match self {
            Tls::Files(files) => files.clone(),
            Tls::Board(folder) => TlsFiles {
                cert: folder.join(MEMBER_CERTIFICATE),
                key: folder.join(MEMBER_KEY),
                trusted_ca: folder.join(CA_CERTIFICATE),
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

pub(super) type Credentials = Watched<Configs>;

#[derive(Clone)]
pub(super) struct Configs {
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
}

/// Loads the files. The error is one line that names the file and the problem.
pub(super) fn read(tls: Tls, clock: Clock) -> Result<Credentials, String> {
    let (files, is_board) = (tls.files(), matches!(tls, Tls::Board(_)));
    let paths = vec![files.cert.clone(), files.key.clone(), files.trusted_ca.clone()];
    Watched::load("certificates of peers", paths, clock, move || load(&files, is_board, clock))
}

fn load(files: &TlsFiles, is_board: bool, clock: Clock) -> Result<(Configs, Ends), String> {
    let chain = tls::certificates(&files.cert)?;
    let authorities = tls::certificates(&files.trusted_ca)?;
    let key = tls::key(&files.key)?;
    // The certificates of `Tls::Board` never expire.
    let ends = tls::ends(&files.cert, &chain).chain(tls::ends(&files.trusted_ca, &authorities)).min();
    let ends = ends.filter(|_| !is_board);
    // The CA certificate is sent along, so that a joining board can compare it with the fingerprint in its URL.
    let chain = if is_board { [chain, authorities.clone()].concat() } else { chain };
    let roots = tls::roots(authorities)
        .map_err(|error| format!("no CA certificate in {}: {error}", files.trusted_ca.display()))?;
    let clock = if is_board { NO_CLOCK } else { clock };
    let (server, client) = verifier::configs(chain, key, roots, is_board, clock).map_err(|error| {
        format!("{} and {} cannot be used together: {error}", files.cert.display(), files.key.display())
    })?;
    Ok((Configs { server: Arc::new(server), client: Arc::new(client) }, ends))
}

/// How often to check the files for changes and expiry, even if no peer connects.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(60);
