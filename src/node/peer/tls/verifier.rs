//! Decides which peer certificates TLS accepts. Only the cluster's own CA is trusted, not the
//! system's roots. The peer must also prove that it holds the certificate's private key.
//!
//! webpki checks the chain, the name and the key usage, at a time that `solder_base::tls` chooses.
//! The dialling side also checks that the certificate matches the URL's host. The accepting side
//! cannot know the caller's host, so it identifies the member from the greeting (its first message)
//! and the member table.
//!
//! Boards without configured certificate files (`identity`) use certificates that share one name
//! and never expire. The checks are the same but need no clock, and the member table holds the hash
//! of each member's key. These boards also accept callers without a certificate, which may want to
//! join. `greeting_check` ensures that such callers can do nothing else.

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

/// The ALPN name by which both sides agree that a joining board proves the secret by a signature
/// (`join_proof`).
pub(super) const JOIN_BY_SIGNATURE: &[u8] = b"solder-join-2";

/// Builds the server and client configurations. With `allow_anonymous`, the server also accepts
/// callers without a certificate. Resumption is disabled, because a resumed session would skip
/// verification even if the files have changed.
pub(super) fn build_configs(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    authorities: Arc<RootCertStore>,
    allow_anonymous: bool,
    clock: Clock,
) -> Result<(ServerConfig, ClientConfig), Error> {
    let verifier = ClientVerifier::new(authorities.clone(), allow_anonymous)?;
    // Members offer no protocol, so none is selected for them.
    let protocols = [JOIN_BY_SIGNATURE];
    let server = server_config(
        chain.clone(),
        key.clone_key(),
        Some(verifier),
        &protocols,
        ONLY_TLS13,
        clock,
    )?;

    let client = ServerVerifier::new(authorities)?.config(Some((chain, key)), ONLY_TLS13, clock)?;
    Ok((server, client))
}

/// Checks that this is a member's certificate, as every board that trusts `ca` will.
pub(super) fn check_member(
    ca: &CertificateDer<'static>,
    certificate: &CertificateDer<'_>,
) -> Result<(), Error> {
    // A member both accepts and dials connections, so it must pass in both roles.
    check_server(ca, certificate, MEMBER_NAME)?;

    let allow_anonymous = false;
    let verifier = ClientVerifier::new(roots([ca.clone()])?, allow_anonymous)?;
    verifier.verify_client_cert(certificate, &[], FIXED_CLOCK.now())?;
    Ok(())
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
