//! Makes a rustls client enforce a `TrustRule`.
//!
//! rustls asks its verifier two things in a handshake:
//!
//! 1. Whether the server's certificate is trusted. The rule and the filter decide that.
//! 2. Whether the server has signed the handshake with that certificate's key. This is the standard
//!    check, whatever the rule is.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::rule::{CaSet, Presented, TrustRule};
use super::x509::{Role, check_usable};
use super::{ClientCertificate, Clock, Versions, crypto_provider};

/// Rejects some of the certificates that are otherwise trusted, such as revoked ones.
pub trait ChainFilter: fmt::Debug + Send + Sync {
    fn check(&self, leaf: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> Result<(), Error>;
}

/// Checks the certificates of servers.
#[derive(Debug)]
pub struct ServerVerifier {
    provider: Arc<CryptoProvider>,
    /// `None`: only the certificates in `listed` are trusted.
    rule: Option<TrustRule>,
    listed: Vec<CertificateDer<'static>>,
    filter: Option<Box<dyn ChainFilter>>,
}

impl ServerVerifier {
    /// Servers whose certificate was signed by one of these roots.
    pub fn new(roots: Arc<RootCertStore>) -> Result<ServerVerifier, Error> {
        if roots.is_empty() {
            return Ok(ServerVerifier::without_rule());
        }
        Ok(ServerVerifier::with_rule(TrustRule::Authorities(CaSet::new(roots)?)))
    }

    pub(super) fn with_rule(rule: TrustRule) -> ServerVerifier {
        ServerVerifier { rule: Some(rule), ..ServerVerifier::without_rule() }
    }

    fn without_rule() -> ServerVerifier {
        ServerVerifier {
            provider: Arc::new(crypto_provider()),
            rule: None,
            listed: Vec::new(),
            filter: None,
        }
    }

    /// Also accepts these exact certificates, if they match the host and have not expired.
    pub fn with_listed(self, listed: Vec<CertificateDer<'static>>) -> ServerVerifier {
        ServerVerifier { listed, ..self }
    }

    pub fn with_filter(self, filter: impl ChainFilter + 'static) -> ServerVerifier {
        ServerVerifier { filter: Some(Box::new(filter)), ..self }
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
        if self.listed.contains(leaf) {
            check_usable(leaf, Role::Server, now)?;
            verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
        } else {
            let rule = self.rule.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            rule.verify(&Presented { leaf, chain, ocsp, now }, name)?;
        }

        if let Some(filter) = &self.filter {
            filter.check(leaf, chain)?;
        }
        Ok(ServerCertVerified::assertion())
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
