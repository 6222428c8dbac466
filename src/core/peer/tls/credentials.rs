//! Builds the TLS configuration for peer connections from certificate files, and reloads it when
//! they change.
//!
//! These functions block on file I/O, so reloads run only on the `handshake` thread. Changing the
//! files does not close existing connections. To disconnect a member, remove it from the cluster,
//! or revoke its certificate.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use solder_base::tls::{
    self, CertificateFilter, CertificateRules, ClientVerifier, Clock, Expiry, FIXED_CLOCK,
    ONLY_TLS13, Reloadable, ServerVerifier,
};

use super::identity::{CA_CERTIFICATE, MEMBER_CERTIFICATE, MEMBER_KEY, PeerCredentials};
use super::verifier::MEMBER_NAME;
use super::{PeerTlsError, TlsIdentity, verifier};

/// How often to check the files for changes and expiry, even if no peer connects.
pub(super) const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

/// Where keys and certificates come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tls {
    /// Files that an administrator provides. The certificates are for host names, and they expire.
    Files(TlsFiles),
    /// The directory of a [`TlsIdentity`]. The certificates identify keys, and never expire. If
    /// they are damaged at the start, connections fail until they are repaired.
    Board(PathBuf),
    /// `--peer-auto-tls`: a self-signed certificate that exists only in memory. Connections are
    /// encrypted, but neither side is authenticated.
    SelfSigned,
}

/// PEM files, as for etcd's flags of the same names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// `--peer-cert-file`: this board's certificate, followed by any intermediates.
    pub cert: PathBuf,
    /// `--peer-key-file`.
    pub key: PathBuf,
    /// `--peer-trusted-ca-file`: the CAs of the members' certificates.
    pub trusted_ca: PathBuf,
    /// `--peer-client-cert-file` and `--peer-client-key-file`, which replace `cert` and `key` when
    /// this board dials.
    pub client_cert_and_key: Option<(PathBuf, PathBuf)>,
    /// Applies to callers and to dialled members.
    pub rules: CertificateRules,
}

/// Holds `None` while a board waits for its damaged certificates to be repaired.
pub(super) type WatchedConfigs = Reloadable<Option<TlsConfigs>>;

/// The configurations for accepting and for dialling connections.
#[derive(Clone)]
pub(super) struct TlsConfigs {
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
}

pub(super) fn load_filter(tls: &Tls) -> Result<CertificateFilter, PeerTlsError> {
    match tls {
        Tls::Files(files) => Ok(CertificateFilter::load(&files.rules)?),
        Tls::Board(_) | Tls::SelfSigned => Ok(CertificateFilter::default()),
    }
}

/// Loads the files. The result loads them again when they change.
pub(super) fn watch(
    tls: Tls,
    filter: CertificateFilter,
    clock: Clock,
) -> Result<WatchedConfigs, PeerTlsError> {
    let paths = watched_paths(&tls);
    let has_loaded = Cell::new(false);
    Reloadable::load("peer certificates", paths, clock, move || {
        let is_reload = has_loaded.replace(true);
        match load(&tls, &filter, clock) {
            Ok((configs, expiry)) => Ok((Some(configs), expiry)),
            Err(PeerTlsError::LostCertificates) if !is_reload => Ok((None, None)),
            // A failed reload keeps the previous configurations.
            Err(error) => Err(error),
        }
    })
}

fn load(
    tls: &Tls,
    filter: &CertificateFilter,
    clock: Clock,
) -> Result<(TlsConfigs, Expiry), PeerTlsError> {
    match tls {
        Tls::Files(files) => load_files(files, filter.clone(), clock),
        Tls::Board(dir) => Ok((load_board(dir)?, None)),
        Tls::SelfSigned => Ok((generate()?, None)),
    }
}

fn watched_paths(tls: &Tls) -> Vec<PathBuf> {
    match tls {
        Tls::Files(files) => {
            let mut paths = vec![files.cert.clone(), files.key.clone(), files.trusted_ca.clone()];
            if let Some((cert, key)) = &files.client_cert_and_key {
                paths.extend([cert.clone(), key.clone()]);
            }
            paths
        }
        Tls::Board(dir) => {
            vec![dir.join(MEMBER_CERTIFICATE), dir.join(MEMBER_KEY), dir.join(CA_CERTIFICATE)]
        }
        Tls::SelfSigned => Vec::new(),
    }
}

/// Returns the configurations, and the earliest expiry of any certificate.
fn load_files(
    files: &TlsFiles,
    filter: CertificateFilter,
    clock: Clock,
) -> Result<(TlsConfigs, Expiry), PeerTlsError> {
    let accepting = OwnCertificate::read(&files.cert, &files.key)?;
    let dialling = match &files.client_cert_and_key {
        Some((cert, key)) => &OwnCertificate::read(cert, key)?,
        None => &accepting,
    };
    let authorities = tls::read_certificates(&files.trusted_ca)?;

    let expiry = tls::expiries(&files.trusted_ca, &authorities)
        .chain(tls::expiries(&accepting.cert_path, &accepting.chain))
        .chain(tls::expiries(&dialling.cert_path, &dialling.chain))
        .min();

    let roots = signers(files, &authorities)?;
    let (callers, servers) = verifier::for_files(authorities, roots, filter)
        .map_err(|error| no_ca(&files.trusted_ca, error))?;
    let configs = TlsConfigs {
        server: accepting.server_config(callers, clock)?,
        client: dialling.client_config(servers, clock)?,
    };
    Ok((configs, expiry))
}

/// Returns the entries of the CA file that may sign members' certificates.
///
/// A listed member could evade `files.rules` by signing another certificate. Without rules it gains
/// nothing, so every entry may sign. Existing clusters may depend on that.
fn signers(
    files: &TlsFiles,
    listed: &[CertificateDer<'static>],
) -> Result<Arc<RootCertStore>, PeerTlsError> {
    let roots = if files.rules == CertificateRules::default() {
        tls::roots(listed.to_vec())
    } else {
        tls::warn_about_non_signers(&files.trusted_ca, listed);
        tls::signing_roots(listed)
    };
    roots.map_err(|error| no_ca(&files.trusted_ca, error))
}

fn load_board(dir: &Path) -> Result<TlsConfigs, PeerTlsError> {
    let cert_path = dir.join(MEMBER_CERTIFICATE);
    let identity = TlsIdentity::open(dir)?
        .filter(|identity| identity.has_certificate() || identity.has_lost_certificates())
        .ok_or(PeerTlsError::NotCertified { path: cert_path })?;
    board_configs(identity)
}

pub(super) fn board_configs(identity: TlsIdentity) -> Result<TlsConfigs, PeerTlsError> {
    let [cert_path, key_path, ca_path] =
        [MEMBER_CERTIFICATE, MEMBER_KEY, CA_CERTIFICATE].map(|name| identity.path(name));
    let PeerCredentials { chain, key, trust_anchor } =
        identity.into_peer_credentials().ok_or(PeerTlsError::LostCertificates)?;
    let own = OwnCertificate { chain, key, cert_path, key_path };

    let (callers, servers) =
        verifier::for_board(vec![trust_anchor]).map_err(|error| no_ca(&ca_path, error))?;
    Ok(TlsConfigs {
        server: own.server_config(callers, FIXED_CLOCK)?,
        client: own.client_config(servers, FIXED_CLOCK)?,
    })
}

fn generate() -> Result<TlsConfigs, PeerTlsError> {
    let (certificate, key) = tls::self_signed(vec![MEMBER_NAME.to_owned()], None)?;
    let server = verifier::accepting_config(vec![certificate], key, None, FIXED_CLOCK)
        .expect("a new certificate matches its key");

    let client = verifier::anonymous_client_config(None);
    Ok(TlsConfigs { server: Arc::new(server), client: Arc::new(client) })
}

fn no_ca(path: &Path, error: rustls::Error) -> PeerTlsError {
    PeerTlsError::NoCa { path: path.to_owned(), error: Box::new(error) }
}

/// A certificate that this board presents, with its key.
struct OwnCertificate {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    cert_path: PathBuf,
    key_path: PathBuf,
}

impl OwnCertificate {
    fn read(cert_path: &Path, key_path: &Path) -> Result<OwnCertificate, PeerTlsError> {
        Ok(OwnCertificate {
            chain: tls::read_certificates(cert_path)?,
            key: tls::read_private_key(key_path)?,
            cert_path: cert_path.to_owned(),
            key_path: key_path.to_owned(),
        })
    }

    fn server_config(
        &self,
        callers: ClientVerifier,
        clock: Clock,
    ) -> Result<Arc<ServerConfig>, PeerTlsError> {
        verifier::accepting_config(self.chain.clone(), self.key.clone_key(), Some(callers), clock)
            .map(Arc::new)
            .map_err(|error| self.key_mismatch(error))
    }

    fn client_config(
        &self,
        servers: ServerVerifier,
        clock: Clock,
    ) -> Result<Arc<ClientConfig>, PeerTlsError> {
        let certificate = (self.chain.clone(), self.key.clone_key());
        let config = servers.config(Some(certificate), ONLY_TLS13, clock);
        config.map(Arc::new).map_err(|error| self.key_mismatch(error))
    }

    fn key_mismatch(&self, error: rustls::Error) -> PeerTlsError {
        PeerTlsError::KeyMismatch {
            cert: self.cert_path.clone(),
            key: self.key_path.clone(),
            error: Box::new(error),
        }
    }
}
