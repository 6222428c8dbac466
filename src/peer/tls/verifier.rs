//! Decides which certificates TLS accepts: those of the cluster's own CA, shown by the holder of their key. No other root counts,
//! not even the system's.
//!
//! webpki checks the chain, the name and the use. Only the time of the check is decided by `crate::tls`. The connecting
//! side also checks that the certificate is for the host of the URL. The accepting side cannot know the caller's host, so the
//! greeting and the member table decide which member it is.
//!
//! Boards without certificate files (`identity`) have certificates that do not expire, for one name: the checks are the same, and
//! no clock is needed. The member table has the hash of each member's key. There the accepting side also takes callers without a
//! certificate, since they may want to join, and `greeting_check` makes sure that they do nothing else.

use std::{io, sync::Arc};

use rustls::{
    ClientConfig, Error, RootCertStore, ServerConfig,
    client::danger::ServerCertVerifier,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
    server::danger::ClientCertVerifier,
};

use crate::{
    tls::{Clients, Clock, NO_CLOCK, ONLY_TLS13, Servers, Trust, roots, server_config},
    types::Bytes,
};

use super::identity::NAME;

/// The ALPN name by which both sides agree that a joining board proves the secret by a signature (`join_proof`).
pub(super) const JOIN_BY_SIGNATURE: &[u8] = b"solder-join-2";

/// Configurations for both directions. `takes_nobody`: callers without a certificate are accepted, too. TLS sessions are not resumed: a
/// resumed session would accept a member because it was accepted before, even if the files have changed since.
pub(super) fn configs(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    authorities: Arc<RootCertStore>,
    takes_nobody: bool,
    clock: Clock,
) -> Result<(ServerConfig, ClientConfig), Error> {
    let callers = Clients::new(authorities.clone(), takes_nobody)?;
    // Members offer no protocol, so none is selected for them.
    let server = server_config(
        chain.clone(),
        key.clone_key(),
        Some(callers),
        &[JOIN_BY_SIGNATURE],
        ONLY_TLS13,
        clock,
    )?;
    let client = Servers::new(authorities)?.config(Some((chain, key)), ONLY_TLS13, clock)?;
    Ok((server, client))
}

/// Checks that this is a member's certificate, as every board that trusts `ca` will.
pub(super) fn check_member(
    ca: &CertificateDer<'static>,
    certificate: &CertificateDer<'_>,
) -> Result<(), Error> {
    check_server(ca, certificate, NAME)?;
    Clients::new(roots([ca.clone()])?, false)?.verify_client_cert(certificate, &[], NO_CLOCK.now()).map(drop)
}

/// Checks that this certificate is signed by this CA, and is for this name.
pub(super) fn check_server(
    ca: &CertificateDer<'_>,
    certificate: &CertificateDer<'_>,
    name: &str,
) -> Result<(), Error> {
    let name = ServerName::try_from(name).expect("it is a name");
    let servers = Servers::new(roots([ca.clone().into_owned()])?)?;
    servers.verify_server_cert(certificate, &[], &name, &[], NO_CLOCK.now()).map(drop)
}

/// For a board that is no member yet and has no certificate: the server must be of the CA with the URL's fingerprint, or without one,
/// any server. `join` proves which member it has reached.
pub(in crate::peer) fn of_newcomer(pin: Option<Bytes>) -> ClientConfig {
    let trust = pin.map_or(Trust::Any, |pin| Trust::Pinned(pin[..].try_into().unwrap_or_default()));
    let mut config = trust.config_with(None, ONLY_TLS13).expect("it has no files that could be wrong");
    config.alpn_protocols = vec![JOIN_BY_SIGNATURE.to_vec()];
    config
}

/// Tells whether the handshake failed because of a certificate.
pub(in crate::peer) fn is_distrust(error: &io::Error) -> bool {
    let error = error.get_ref().and_then(|error| error.downcast_ref());
    matches!(error, Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented))
}
