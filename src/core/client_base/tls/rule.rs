//! Decides whether a client accepts the certificates that a server presents.
//!
//! A server sends its own certificate, the *leaf*, and possibly others, the *chain*. What the
//! client checks depends on what it knows in advance: a CA, or only the hash of a certificate or
//! key.
//!
//! For example, a laptop that logs in knows only the *pin* in its login URL, which is the SHA-256
//! of the cluster's CA certificate. It finds the certificate with that hash in the chain, and
//! checks that this CA has signed the leaf.

use std::fmt;
use std::sync::Arc;

use ::ring::digest::{SHA256, digest};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, Error, OtherError, RootCertStore};

use super::clock::verification_time;
use super::crypto_provider;
use super::handover::key_history;

/// A name that every board's HTTPS certificate has in addition to the board's own names. It lets a
/// client that trusts the cluster's CA verify any board, whatever its current address.
pub const BOARD_NAME: &str = "board.solder.internal";

/// A `Trust` that is ready for use. Each variant enforces the `Trust` of the same name, and all
/// hashes are SHA-256.
#[derive(Debug)]
pub(super) enum TrustRule {
    Any,
    Authorities(CaSet),
    Listed { leaf_hashes: Vec<[u8; 32]>, cas: CaSet },
    Pinned { pin: [u8; 32] },
    Known { key_hashes: Vec<[u8; 32]> },
}

/// What a server has presented in a handshake, and when.
pub(super) struct Presented<'a> {
    pub(super) leaf: &'a CertificateDer<'a>,
    pub(super) chain: &'a [CertificateDer<'a>],
    pub(super) ocsp: &'a [u8],
    pub(super) now: UnixTime,
}

impl TrustRule {
    /// Trusts each of these certificates both as a leaf and as a CA.
    pub(super) fn listed(listed: &[CertificateDer<'static>]) -> Result<TrustRule, Error> {
        let mut roots = RootCertStore::empty();
        // Skip unparsable CAs, so that one unusual CA among a system's 150 does not disable the
        // others.
        roots.add_parsable_certificates(listed.iter().cloned());

        let leaf_hashes = listed.iter().map(|der| sha256(der)).collect();
        Ok(TrustRule::Listed { leaf_hashes, cas: CaSet::new(Arc::new(roots))? })
    }

    /// Accepts or rejects the server that the client has reached under the name `host`.
    pub(super) fn verify(
        &self,
        server: &Presented<'_>,
        host: &ServerName<'_>,
    ) -> Result<(), Error> {
        match self {
            TrustRule::Any => Ok(()),
            TrustRule::Authorities(cas) => cas.verify(server, host),
            TrustRule::Listed { leaf_hashes, cas } => {
                let is_leaf_listed = leaf_hashes.contains(&sha256(server.leaf));
                if is_leaf_listed { Ok(()) } else { cas.verify(server, host) }
            }
            TrustRule::Pinned { pin } => verify_pinned(pin, server, host),
            TrustRule::Known { key_hashes } => verify_known_key(key_hashes, server),
        }
    }
}

/// Requires that the pinned certificate is the leaf, or a CA in the chain that has signed the leaf.
fn verify_pinned(
    pin: &[u8; 32],
    server: &Presented<'_>,
    host: &ServerName<'_>,
) -> Result<(), Error> {
    if sha256(server.leaf) == *pin {
        return Ok(());
    }

    let Some(ca) = server.chain.iter().find(|der| sha256(der) == *pin) else {
        return Err(CertificateError::UnknownIssuer.into());
    };
    let pinned_ca = CaSet::new(roots([ca.clone().into_owned()])?)?;

    let board_name = ServerName::try_from(BOARD_NAME).expect("a valid DNS name");
    if pinned_ca.verify(server, &board_name).is_ok() {
        return Ok(());
    }

    // Without the shared board name, the CA may sign for other servers too, so the certificate
    // must match this host.
    pinned_ca.verify(server, host)
}

/// Verifies that the leaf's public key, or a key that has handed over to it, has one of these
/// hashes.
fn verify_known_key(key_hashes: &[[u8; 32]], server: &Presented<'_>) -> Result<(), Error> {
    let presented = key_history(server.leaf, server.chain)?;
    if !presented.iter().any(|key| key_hashes.contains(key)) {
        return Err(OtherError(Arc::new(UnknownBoard)).into());
    }
    Ok(())
}

/// The error for a server whose public key has none of the trusted hashes.
#[derive(Debug)]
pub struct UnknownBoard;

impl fmt::Display for UnknownBoard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the server's key matches no board that this login knows")
    }
}

impl std::error::Error for UnknownBoard {}

/// A set of trusted CAs.
#[derive(Debug)]
pub(super) struct CaSet {
    webpki: Arc<WebPkiServerVerifier>,
}

impl CaSet {
    pub(super) fn new(roots: Arc<RootCertStore>) -> Result<CaSet, Error> {
        let provider = Arc::new(crypto_provider());
        let webpki = WebPkiServerVerifier::builder_with_provider(roots, provider)
            .build()
            .map_err(|error| Error::General(error.to_string()))?;
        Ok(CaSet { webpki })
    }

    /// Requires that one of the CAs has signed the leaf for `name`. This is the usual TLS check,
    /// except that a certificate is never rejected for not being valid *yet* (see `clock`).
    pub(super) fn verify(
        &self,
        server: &Presented<'_>,
        name: &ServerName<'_>,
    ) -> Result<(), Error> {
        let now = verification_time(server.now, server.leaf, server.chain);
        self.webpki.verify_server_cert(server.leaf, server.chain, name, server.ocsp, now)?;
        Ok(())
    }
}

/// Returns the SHA-256 hash. Invite and login URLs identify a certificate by this hash.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Builds a root store that contains only these certificates.
pub fn roots(
    authorities: impl IntoIterator<Item = CertificateDer<'static>>,
) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority)?;
    }
    Ok(Arc::new(roots))
}
