//! Verifies the certificate that a server presents to a client.
//!
//! The *leaf* is the server's own certificate, and the *chain* is the other certificates that it
//! sends. A *pin* is the SHA-256 hash of a certificate, from an invite or login URL.
//!
//! webpki checks signatures, names and key usage. A board's clock may be far behind after a power
//! cut, so a certificate is never rejected for not being valid *yet* (`verification_time`).

use std::sync::Arc;
use std::time::Duration;

use ::ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use super::{ClientCertificate, Clock, Validity, Versions};

/// A name that every board's HTTPS certificate has in addition to the board's own names. It lets a
/// client that trusts the cluster's CA verify any board, whatever its current address.
pub const BOARD_NAME: &str = "board.solder.internal";

/// Checks the certificates of servers.
#[derive(Debug)]
pub struct ServerVerifier {
    provider: Arc<CryptoProvider>,
    rule: TrustRule,
}

#[derive(Debug)]
pub(super) enum TrustRule {
    /// Any server.
    Any,
    /// A server with a CA-signed certificate for its host, even if it is not yet valid. Also a
    /// server whose own certificate has a `listed` SHA-256 hash, regardless of names and dates.
    Signed { webpki: Arc<WebPkiServerVerifier>, listed: Vec<[u8; 32]> },
    /// A server whose own certificate or CA certificate has this SHA-256. `Trust` pairs this rule
    /// with a fixed clock, so the wall clock is not used.
    Pinned([u8; 32]),
    /// A server whose public key has one of these SHA-256 hashes, regardless of issuer, names and
    /// dates.
    Keys(Vec<[u8; 32]>),
}

impl ServerVerifier {
    /// Servers whose certificate was signed by one of these roots.
    pub fn new(roots: Arc<RootCertStore>) -> Result<ServerVerifier, Error> {
        ServerVerifier::with_roots(roots, Vec::new())
    }

    fn with_roots(
        roots: Arc<RootCertStore>,
        listed: Vec<[u8; 32]>,
    ) -> Result<ServerVerifier, Error> {
        let provider = Arc::new(ring::default_provider());
        let webpki = WebPkiServerVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(|error| Error::General(error.to_string()))?;

        Ok(ServerVerifier { provider, rule: TrustRule::Signed { webpki, listed } })
    }

    pub(super) fn with_rule(rule: TrustRule) -> ServerVerifier {
        ServerVerifier { provider: Arc::new(ring::default_provider()), rule }
    }

    /// Servers whose certificate is in `listed`, or was signed by a certificate in `listed`.
    pub(super) fn from_listed(listed: &[CertificateDer<'static>]) -> Result<ServerVerifier, Error> {
        let mut roots = RootCertStore::empty();
        // Skip unparsable CAs, so that one unusual CA among a system's 150 does not disable the
        // others.
        roots.add_parsable_certificates(listed.iter().cloned());

        let hashes = listed.iter().map(|der| sha256(der)).collect();
        ServerVerifier::with_roots(Arc::new(roots), hashes)
    }

    /// Builds the client configuration. Resumption is disabled, because a resumed session skips
    /// verification. Fails if the client's certificate and key do not match.
    pub fn config(
        self,
        client_cert: Option<ClientCertificate>,
        versions: Versions,
        clock: Clock,
    ) -> Result<ClientConfig, Error> {
        let builder = ClientConfig::builder_with_details(self.provider.clone(), Arc::new(clock))
            .with_protocol_versions(versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self));

        let mut config = match client_cert {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    /// Returns the time at which to verify a chain: `now`, or the latest notBefore in the chain if
    /// that is later.
    pub fn verification_time(
        now: UnixTime,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
    ) -> UnixTime {
        let mut latest_s = now.as_secs();
        for der in chain.iter().chain([leaf]) {
            if let Some(validity) = Validity::parse(der) {
                latest_s = latest_s.max(validity.not_before_s);
            }
        }

        UnixTime::since_unix_epoch(Duration::from_secs(latest_s))
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.rule {
            TrustRule::Any => Ok(ServerCertVerified::assertion()),
            TrustRule::Signed { listed, .. } if listed.contains(&sha256(leaf)) => {
                Ok(ServerCertVerified::assertion())
            }
            TrustRule::Signed { webpki, .. } => {
                let now = ServerVerifier::verification_time(now, leaf, chain);
                webpki.verify_server_cert(leaf, chain, name, ocsp, now)
            }
            TrustRule::Pinned(pin) if sha256(leaf) == *pin => Ok(ServerCertVerified::assertion()),
            TrustRule::Pinned(pin) => verify_with_pinned_ca(pin, leaf, chain, name, ocsp, now),
            TrustRule::Keys(keys) => verify_known_key(keys, leaf),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies that the pinned CA is in the chain, and has signed the leaf for `BOARD_NAME` or for
/// `host`.
fn verify_with_pinned_ca(
    pin: &[u8; 32],
    leaf: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
    host: &ServerName<'_>,
    ocsp: &[u8],
    now: UnixTime,
) -> Result<ServerCertVerified, Error> {
    let Some(ca) = chain.iter().find(|der| sha256(der) == *pin) else {
        return Err(CertificateError::UnknownIssuer.into());
    };
    let roots = roots([ca.clone().into_owned()])?;
    let verifier = ServerVerifier::new(roots)?;

    let board_name = ServerName::try_from(BOARD_NAME).expect("a valid DNS name");
    if let Ok(verified) = verifier.verify_server_cert(leaf, chain, &board_name, ocsp, now) {
        return Ok(verified);
    }

    // Without the shared board name, the CA may sign for other servers too, so the certificate
    // must match this host.
    verifier.verify_server_cert(leaf, chain, host, ocsp, now)
}

/// Verifies that the leaf's public key has one of these hashes.
fn verify_known_key(
    key_hashes: &[[u8; 32]],
    leaf: &CertificateDer<'_>,
) -> Result<ServerCertVerified, Error> {
    let public_key = ParsedCertificate::try_from(leaf)?.subject_public_key_info();
    if !key_hashes.contains(&sha256(&public_key)) {
        return Err(OtherError(Arc::new(UnknownBoard)).into());
    }
    Ok(ServerCertVerified::assertion())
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

/// The error for a server whose public key has none of the trusted hashes.
#[derive(Debug, thiserror::Error)]
#[error("the server's key matches no board that this login knows")]
pub struct UnknownBoard;
