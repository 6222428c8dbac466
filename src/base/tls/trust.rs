//! Decides which servers a client trusts. The CLI and joining boards trust only the roots that they
//! are given, not the system's. The system's CAs are used only for an MQTT broker, which may be
//! anywhere.
//!
//! webpki checks signatures, names and key usage. `clock` chooses the time, so a certificate is
//! never rejected for not being valid *yet*.

use std::sync::Arc;
use std::time::SystemTime;

use ::ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, RootCertStore,
    SignatureScheme, SupportedProtocolVersion,
};

use super::{ANY_VERSION, Clock, FIXED_CLOCK, Validity};

type Versions = &'static [&'static SupportedProtocolVersion];

/// Checks the certificates of servers.
#[derive(Debug)]
pub struct ServerVerifier {
    provider: Arc<CryptoProvider>,
    rule: TrustRule,
}

#[derive(Debug)]
enum TrustRule {
    /// Any server.
    Any,
    /// A server with a CA-signed certificate for its host, even if it is not yet valid. Also a
    /// server whose own certificate has one of these SHA-256 hashes, regardless of names and dates.
    Signed(Arc<WebPkiServerVerifier>, Vec<[u8; 32]>),
    /// A server whose own certificate or CA certificate has this SHA-256. The wall clock is not
    /// used.
    Pinned([u8; 32]),
    /// See `Trust::Known`.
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
        let built = WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build();
        let webpki = built.map_err(|error| Error::General(error.to_string()))?;
        Ok(ServerVerifier { provider, rule: TrustRule::Signed(webpki, listed) })
    }

    fn with_rule(rule: TrustRule) -> ServerVerifier {
        ServerVerifier { provider: Arc::new(ring::default_provider()), rule }
    }

    fn from_listed(listed: &[CertificateDer<'static>]) -> Result<ServerVerifier, Error> {
        let mut roots = RootCertStore::empty();
        // Skip unparsable CAs, so that one unusual CA among a system's 150 does not disable the
        // others.
        roots.add_parsable_certificates(listed.iter().cloned());
        ServerVerifier::with_roots(Arc::new(roots), listed.iter().map(|der| sha256(der)).collect())
    }

    /// Builds the client configuration. Resumption is disabled, because a resumed session skips
    /// verification. Fails if the client's certificate and key do not match.
    pub fn config(
        self,
        client_cert: Option<ClientCertificate>,
        versions: Versions,
        clock: Clock,
    ) -> Result<ClientConfig, Error> {
        let config = ClientConfig::builder_with_details(self.provider.clone(), Arc::new(clock))
            .with_protocol_versions(versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self));
        let mut config = match client_cert {
            Some((chain, key)) => config.with_client_auth_cert(chain, key)?,
            None => config.with_no_client_auth(),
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
        let not_before = |der: &CertificateDer<'_>| {
            Validity::parse(der).map_or(0, |validity| validity.not_before_s)
        };
        let latest =
            chain.iter().map(not_before).chain([not_before(leaf)]).max().unwrap_or_default();
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(latest.max(now.as_secs())))
    }
}

impl ServerCertVerifier for ServerVerifier {
    /// Applies the `TrustRule`. Every rule returns from the `match`, except for a pin that is not
    /// the server's own certificate. That pin must be a CA in the server's chain, and that CA must
    /// have signed the server's certificate for `BOARD_NAME` or for the host.
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let pin = match &self.rule {
            TrustRule::Any => return Ok(ServerCertVerified::assertion()),
            TrustRule::Signed(_, listed) if listed.contains(&sha256(leaf)) => {
                return Ok(ServerCertVerified::assertion());
            }
            TrustRule::Signed(webpki, _) => {
                let now = ServerVerifier::verification_time(now, leaf, chain);
                return webpki.verify_server_cert(leaf, chain, name, ocsp, now);
            }
            TrustRule::Pinned(pin) if sha256(leaf) == *pin => {
                return Ok(ServerCertVerified::assertion());
            }
            TrustRule::Pinned(pin) => *pin,
            TrustRule::Keys(keys) => {
                let key_hash =
                    sha256(&ParsedCertificate::try_from(leaf)?.subject_public_key_info());
                return if keys.contains(&key_hash) {
                    Ok(ServerCertVerified::assertion())
                } else {
                    Err(OtherError(Arc::new(UnknownBoard)).into())
                };
            }
        };
        let pinned = chain.iter().find(|other| sha256(other) == pin);
        let ca = pinned.ok_or(CertificateError::UnknownIssuer)?;
        let verifier = ServerVerifier::new(roots([ca.clone().into_owned()])?)?;
        let board = ServerName::try_from(BOARD_NAME).expect("it is a name");
        // Without the shared board name, the CA may sign for other servers too, so the certificate
        // must match this host.
        verifier
            .verify_server_cert(leaf, chain, &board, ocsp, now)
            .or_else(|_| verifier.verify_server_cert(leaf, chain, name, ocsp, now))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            cert,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            cert,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Returns the SHA-256 hash. Invite and login URLs identify a certificate by this hash.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// A name that every board's HTTPS certificate has in addition to the board's own names. It lets a
/// client that trusts the cluster's CA verify any board, whatever its current address.
pub const BOARD_NAME: &str = "board.solder.internal";

/// Which servers a client accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// Any server, without authentication.
    Any,
    /// Servers whose certificate matches their host and was signed by one of these CAs.
    Authorities(Vec<CertificateDer<'static>>),
    /// Like `Authorities`, but also accepts a server that presents one of these certificates as its
    /// own. MQTT brokers often use self-signed certificates.
    Listed(Vec<CertificateDer<'static>>),
    /// Servers whose certificate was signed by the CA with this SHA-256. The server must include
    /// the CA certificate in its chain. The wall clock is not used.
    Pinned([u8; 32]),
    /// Servers whose public key has one of these SHA-256 hashes. Neither the issuer nor the dates
    /// are checked.
    Known(Vec<[u8; 32]>),
}

/// A client's certificate followed by any intermediates, and its private key.
pub type ClientCertificate = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl Trust {
    /// The configuration for connections to such servers.
    pub fn config(&self, client_cert: Option<ClientCertificate>) -> Result<ClientConfig, String> {
        self.config_with(client_cert, ANY_VERSION)
    }

    /// Like `config`, but allows only these TLS versions.
    #[doc(hidden)]
    pub fn config_with(
        &self,
        client_cert: Option<ClientCertificate>,
        versions: Versions,
    ) -> Result<ClientConfig, String> {
        let (clock, verifier) = match self {
            Trust::Authorities(authorities) => {
                let verifier = roots(authorities.iter().cloned()).and_then(ServerVerifier::new);
                (Clock(SystemTime::now), verifier)
            }
            Trust::Listed(listed) => (Clock(SystemTime::now), ServerVerifier::from_listed(listed)),
            Trust::Any => (FIXED_CLOCK, Ok(ServerVerifier::with_rule(TrustRule::Any))),
            Trust::Pinned(pin) => {
                (FIXED_CLOCK, Ok(ServerVerifier::with_rule(TrustRule::Pinned(*pin))))
            }
            Trust::Known(keys) => {
                (FIXED_CLOCK, Ok(ServerVerifier::with_rule(TrustRule::Keys(keys.clone()))))
            }
        };
        let config =
            verifier.map_err(|error| error.to_string())?.config(client_cert, versions, clock);
        config.map_err(|error| {
            format!("the certificate and the key cannot be used together: {error}")
        })
    }
}

/// Builds a root store that contains only these certificates.
pub fn roots(
    authorities: impl IntoIterator<Item = CertificateDer<'static>>,
) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    authorities.into_iter().try_for_each(|authority| roots.add(authority))?;
    Ok(Arc::new(roots))
}

/// The error for a server whose key is not in `Trust::Known`.
#[derive(Debug, thiserror::Error)]
#[error("the server's key matches no board that this login knows")]
pub struct UnknownBoard;
