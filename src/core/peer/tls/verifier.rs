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
use rustls::{
    AlertDescription, CertificateError, ClientConfig, Error, RootCertStore, ServerConfig,
};
use solder_base::tls::{
    CertificateFilter, CipherSuites, ClientVerifier, Clock, FIXED_CLOCK, ONLY_TLS13,
    ServerVerifier, Trust, roots, server_config,
};
use solder_base::types::Bytes;

/// The name in every certificate. Boards differ by their keys.
pub(crate) const MEMBER_NAME: &str = "member.solder.internal";

/// Returns the verifiers of callers and of dialled members, for a board that has its own keys.
pub(super) fn for_board(
    authorities: Vec<CertificateDer<'static>>,
) -> Result<(ClientVerifier, ServerVerifier), Error> {
    let roots = roots(authorities)?;

    // A joining board has no certificate yet.
    let allow_anonymous = true;
    Ok((ClientVerifier::new(roots.clone(), allow_anonymous)?, ServerVerifier::new(roots)?))
}

/// Like `for_board`, for an administrator's CA file. The file may also list members' self-signed
/// certificates. Only `roots` may sign other certificates.
pub(super) fn for_files(
    authorities: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    filter: CertificateFilter,
) -> Result<(ClientVerifier, ServerVerifier), Error> {
    let allow_anonymous = false;
    let callers = ClientVerifier::new(roots.clone(), allow_anonymous)?
        .with_listed(authorities.clone())?
        .with_filter(filter.clone());
    let servers = ServerVerifier::new(roots)?.with_listed(authorities).with_filter(filter);
    Ok((callers, servers))
}

/// Builds the configuration for accepting connections. Without `callers`, anyone may connect.
pub(super) fn accepting_config(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    callers: Option<ClientVerifier>,
    clock: Clock,
) -> Result<ServerConfig, Error> {
    let protocols = [];
    server_config(chain, key, callers, &protocols, CipherSuites::tls13(), clock)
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

    trust.config_with(None, ONLY_TLS13).expect("a configuration without files is always valid")
}

/// Tells whether the handshake failed because of a certificate.
pub(crate) fn is_certificate_error(error: &io::Error) -> bool {
    let error = error.get_ref().and_then(|error| error.downcast_ref());
    matches!(error, Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented))
}

/// Explains a handshake that a `CertificateFilter` on either side has rejected. Where etcd has a
/// message, the text starts with it.
pub(crate) fn describe_filter_error(error: &io::Error) -> Option<&'static str> {
    let description = match error.get_ref()?.downcast_ref()? {
        Error::InvalidCertificate(CertificateError::Revoked) => {
            "the peer's certificate is revoked by --peer-crl-file"
        }
        Error::AlertReceived(AlertDescription::CertificateRevoked) => {
            "this board's certificate is revoked by the peer's --peer-crl-file"
        }
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "client certificate authentication failed: the peer's certificate does not match \
             --peer-cert-allowed-cn or --peer-cert-allowed-hostname"
        }
        Error::AlertReceived(AlertDescription::AccessDenied) => {
            "remote error: tls: bad certificate: this board's certificate does not match the \
             peer's --peer-cert-allowed-cn or --peer-cert-allowed-hostname"
        }
        _ => return None,
    };
    Some(description)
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
