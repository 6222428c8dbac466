//! Server-side TLS configuration: the certificate that a listener presents, and the client
//! certificates that it accepts.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig, SignatureScheme,
    SupportedProtocolVersion,
};

use super::clock::verification_time;
use super::{ANY_VERSION, Clock, ONLY_TLS13, roots};

/// The TLS settings of a listener for clients.
pub struct ServerTlsSettings {
    /// The server's certificate, followed by any intermediates.
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
    /// The CAs whose client certificates are accepted. If empty, clients are not asked for a
    /// certificate, whatever `policy` says.
    pub client_authorities: Vec<CertificateDer<'static>>,
    pub policy: ClientPolicy,
}

/// What a listener requires of its clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientPolicy {
    pub requires_certificate: bool,
    pub requires_tls13: bool,
}

impl ServerTlsSettings {
    /// Builds the rustls configuration. Fails if a certificate or the key is unusable, or if they
    /// do not match.
    pub fn config(self, clock: Clock) -> Result<Arc<ServerConfig>, Error> {
        let ClientPolicy { requires_certificate, requires_tls13 } = self.policy;
        let verifier = if self.client_authorities.is_empty() {
            None
        } else {
            let roots = roots(self.client_authorities)?;
            let is_optional = !requires_certificate;
            Some(ClientVerifier::new(roots, is_optional)?)
        };

        let versions = if requires_tls13 { ONLY_TLS13 } else { ANY_VERSION };
        // ALPN picks the first protocol that the client supports. Browsers and curl support both,
        // gRPC clients only h2.
        let protocols: &[&[u8]] =
            if cfg!(feature = "grpc") { &[b"http/1.1", b"h2"] } else { &[b"http/1.1"] };

        let config = server_config(self.chain, self.key, verifier, protocols, versions, clock)?;
        Ok(Arc::new(config))
    }
}

/// Builds a server configuration. ALPN picks the first of `protocols` that the client supports.
/// `verifier` verifies client certificates. If it is `None`, clients need no certificate.
pub fn server_config(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    verifier: Option<ClientVerifier>,
    protocols: &[&[u8]],
    versions: &[&'static SupportedProtocolVersion],
    clock: Clock,
) -> Result<ServerConfig, Error> {
    let provider = Arc::new(ring::default_provider());
    let builder = ServerConfig::builder_with_details(provider, Arc::new(clock))
        .with_protocol_versions(versions)?;
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(Arc::new(verifier)),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_single_cert(chain, key)?;

    // Disable resumption, which would hold memory for clients that may never return.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;

    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

/// Verifies client certificates against a set of roots. Accepts certificates that are not yet
/// valid, because a board's clock may be far behind after a power cut.
#[derive(Debug)]
pub struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
}

impl ClientVerifier {
    /// `is_optional` also accepts clients without a certificate.
    pub fn new(roots: Arc<RootCertStore>, is_optional: bool) -> Result<ClientVerifier, Error> {
        let provider = Arc::new(ring::default_provider());
        let mut builder = WebPkiClientVerifier::builder_with_provider(roots, provider);
        if is_optional {
            builder = builder.allow_unauthenticated();
        }

        let webpki = builder.build().map_err(|error| Error::General(error.to_string()))?;
        Ok(ClientVerifier { webpki })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.webpki.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let now = verification_time(now, end_entity, intermediates);
        self.webpki.verify_client_cert(end_entity, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
