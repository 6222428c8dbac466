//! Configures which certificates a peer connection accepts. The system's roots are never trusted.
//!
//! | This board        | Accepts from the other side                                   |
//! |-------------------|---------------------------------------------------------------|
//! | dials a member    | a certificate from the cluster's CA, for the dialled name     |
//! | accepts a caller  | a certificate from that CA, or none with `allow_anonymous`    |
//! | dials to join     | the CA with the given fingerprint, or else any server         |
//!
//! TLS does not decide which member is calling. `greeting_check` does that afterwards, from the
//! caller's first message and the member table. It also restricts callers without a certificate.
//!
//! `check_member` and `check_server` run the same checks without a connection, on certificates that
//! boards have issued themselves. They do not read the board's clock.

use std::io;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, Error, RootCertStore, ServerConfig};
use solder_base::tls::{
    ClientVerifier, Clock, FIXED_CLOCK, ONLY_TLS13, ServerVerifier, Trust, roots, server_config,
};
use solder_base::types::Bytes;

use super::identity::MEMBER_NAME;

/// The ALPN protocol that a joining board offers. If the server selects it, the board proves with a
/// signature that it knows the invitation's secret (see `join_proof`).
pub(super) const JOIN_BY_SIGNATURE: &[u8] = b"solder-join-2";

/// Builds a member's configurations for accepting and for dialling. Resumption is disabled, because
/// a resumed session would skip verification even if the certificate files have changed.
pub(super) fn build_configs(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    authorities: Arc<RootCertStore>,
    allow_anonymous: bool,
    clock: Clock,
) -> Result<(ServerConfig, ClientConfig), Error> {
    let caller_verifier = ClientVerifier::new(authorities.clone(), allow_anonymous)?;
    // Members offer no protocol, so none is selected for them.
    let protocols = [JOIN_BY_SIGNATURE];
    let accepting = server_config(
        chain.clone(),
        key.clone_key(),
        Some(caller_verifier),
        &protocols,
        ONLY_TLS13,
        clock,
    )?;

    let server_verifier = ServerVerifier::new(authorities)?;
    let dialling = server_verifier.config(Some((chain, key)), ONLY_TLS13, clock)?;
    Ok((accepting, dialling))
}

/// Builds the configuration for a joining board, which has no certificate. The server's CA must
/// match `fingerprint`. Without a fingerprint any server is accepted, and the join protocol
/// authenticates it.
pub(crate) fn anonymous_client_config(fingerprint: Option<Bytes>) -> ClientConfig {
    let trust = match fingerprint {
        // A fingerprint of the wrong length becomes all zeros, which matches no CA.
        Some(hash) => Trust::Pinned(hash[..].try_into().unwrap_or_default()),
        None => Trust::Any,
    };

    let mut config =
        trust.config_with(None, ONLY_TLS13).expect("a configuration without files is always valid");
    config.alpn_protocols = vec![JOIN_BY_SIGNATURE.to_vec()];
    config
}

/// Tells whether the handshake failed because of a certificate.
pub(crate) fn is_certificate_error(error: &io::Error) -> bool {
    let error = error.get_ref().and_then(|error| error.downcast_ref());
    matches!(error, Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented))
}

/// Checks that this is a member's certificate, as every board that trusts `ca` will.
pub(super) fn check_member(
    ca: &CertificateDer<'static>,
    certificate: &CertificateDer<'_>,
) -> Result<(), Error> {
    // A member both accepts and dials connections, so it must pass in both roles.
    check_server(ca, certificate, MEMBER_NAME)?;
    check_client(ca, certificate)
}

/// Checks that this certificate is signed by this CA, and is for this name.
pub(super) fn check_server(
    ca: &CertificateDer<'_>,
    certificate: &CertificateDer<'_>,
    name: &str,
) -> Result<(), Error> {
    let name = ServerName::try_from(name).expect("a valid server name");
    let authorities = roots([ca.clone().into_owned()])?;

    let verifier = ServerVerifier::new(authorities)?;
    verifier.verify_server_cert(certificate, &[], &name, &[], FIXED_CLOCK.now())?;
    Ok(())
}

/// Checks that a server that trusts `ca` accepts a caller with this certificate.
fn check_client(
    ca: &CertificateDer<'static>,
    certificate: &CertificateDer<'_>,
) -> Result<(), Error> {
    let allow_anonymous = false;
    let verifier = ClientVerifier::new(roots([ca.clone()])?, allow_anonymous)?;
    verifier.verify_client_cert(certificate, &[], FIXED_CLOCK.now())?;
    Ok(())
}
