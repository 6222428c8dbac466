//! Server-side TLS configuration: the certificate that a listener presents, and the client
//! certificates that it accepts.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::NoServerSessionStorage;
use rustls::{Error, ServerConfig};

use super::{
    CertificateFilter, CipherSuites, ClientVerifier, Clock, crypto_provider, signing_roots,
};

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
    pub cipher_suites: CipherSuites,
}

impl ServerTlsSettings {
    /// Builds the rustls configuration. Fails if a certificate or the key is unusable, or if they
    /// do not match.
    pub fn config(self, clock: Clock) -> Result<Arc<ServerConfig>, Error> {
        self.config_with_filter(CertificateFilter::default(), clock)
    }

    /// Like `config`, but client certificates must also pass `filter`.
    pub fn config_with_filter(
        self,
        filter: CertificateFilter,
        clock: Clock,
    ) -> Result<Arc<ServerConfig>, Error> {
        let ClientPolicy { requires_certificate, cipher_suites } = self.policy;
        let verifier = if self.client_authorities.is_empty() {
            None
        } else {
            let roots = signing_roots(&self.client_authorities)?;
            let is_optional = !requires_certificate;
            let verifier = ClientVerifier::new(roots, is_optional)?;
            Some(verifier.with_listed(self.client_authorities)?.with_filter(filter))
        };

        // ALPN picks the first protocol that the client supports. Browsers and curl support both,
        // gRPC clients only h2.
        let protocols: &[&[u8]] =
            if cfg!(feature = "grpc") { &[b"http/1.1", b"h2"] } else { &[b"http/1.1"] };

        let config =
            server_config(self.chain, self.key, verifier, protocols, cipher_suites, clock)?;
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
    cipher_suites: CipherSuites,
    clock: Clock,
) -> Result<ServerConfig, Error> {
    let provider =
        Arc::new(CryptoProvider { cipher_suites: cipher_suites.to_vec(), ..crypto_provider() });
    let builder = ServerConfig::builder_with_details(provider, Arc::new(clock))
        .with_protocol_versions(&cipher_suites.versions())?;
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
