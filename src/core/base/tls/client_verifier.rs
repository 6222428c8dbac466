//! Decides whether a server accepts the certificate that a client presents.
//!
//! 1. A trusted CA must have signed the certificate, or the certificate itself must be *listed* in
//!    the operator's CA file. The latter is how self-signed certificates are trusted.
//! 2. The [`CertificateFilter`] must accept it.
//!
//! A certificate is never rejected for not being valid *yet* (see `clock`).

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use super::{
    CertificateFilter, ChainFilter as _, Role, check_usable, crypto_provider, roots,
    verification_time,
};

/// Checks the certificates of clients.
#[derive(Debug)]
pub struct ClientVerifier {
    /// Verifies certificates that a CA has signed. `None` if there is no CA.
    cas: Option<Arc<dyn ClientCertVerifier>>,
    listed: Vec<CertificateDer<'static>>,
    /// Clients use these names to choose among their certificates.
    trusted_subjects: Vec<DistinguishedName>,
    filter: CertificateFilter,
    is_optional: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    /// `is_optional` also accepts clients without a certificate.
    pub fn new(roots: Arc<RootCertStore>, is_optional: bool) -> Result<ClientVerifier, Error> {
        let provider = Arc::new(crypto_provider());
        let algorithms = provider.signature_verification_algorithms;
        let trusted_subjects = roots.subjects();

        let cas = if roots.is_empty() {
            None
        } else {
            let builder = WebPkiClientVerifier::builder_with_provider(roots, provider);
            Some(builder.build().map_err(|error| Error::General(error.to_string()))?)
        };

        Ok(ClientVerifier {
            cas,
            listed: Vec::new(),
            trusted_subjects,
            filter: CertificateFilter::default(),
            is_optional,
            algorithms,
        })
    }

    /// Also accepts these exact certificates. `listed` is the whole CA file, including the roots.
    pub fn with_listed(self, listed: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let trusted_subjects = roots(listed.clone())?.subjects();
        Ok(ClientVerifier { listed, trusted_subjects, ..self })
    }

    pub fn with_filter(self, filter: CertificateFilter) -> ClientVerifier {
        ClientVerifier { filter, ..self }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trusted_subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.listed.contains(leaf) {
            check_usable(leaf, Role::Client, now)?;
        } else {
            let cas = self.cas.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            cas.verify_client_cert(leaf, chain, verification_time(now, leaf, chain))?;
        }

        self.filter.check(leaf, chain)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
