//! Manages HTTPS for clients: keeps the certificate current, and opens listeners for other
//! machines.
//!
//! The listeners of `--listen-client-urls` accept both HTTP and HTTPS. While any access token
//! exists, a board that listens only on loopback also opens its other addresses, for HTTPS only.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, SystemTime};

use async_io::Timer;
use futures_lite::future::or;
use rustls::ServerConfig;
use solder_base::signal::within;
use solder_base::tls::{self, ClientPolicy, Clock, Expiry, Reloadable, ServerTlsSettings};
use solder_client::rpc::conditions::HTTPS_NOT_LISTENING;
use solder_node::board::addresses;
use solder_node::member::Member;

use super::error::ServeError;
use super::until_ready;
use crate::api::Api;
use crate::config::{ClientTls, Settings};
use crate::http::{CertificateSlot, HttpServer, Listener};

/// How often to check this board's addresses, because a router may assign a new one.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How long HTTPS stays open after the last access token has ended, so that its client learns why
/// it is rejected.
const IDLE_GRACE_PERIOD: Duration = Duration::from_secs(600);

/// How often to check the files of `--cert-file` for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

/// The certificate that an administrator provides.
pub(super) struct ProvidedCert(Reloadable<Arc<ServerConfig>>);

impl ProvidedCert {
    /// Loads the certificate files.
    pub(super) fn load(
        files: &ClientTls,
        policy: ClientPolicy,
    ) -> Result<ProvidedCert, ServeError> {
        let files = files.clone();
        let paths = [Some(&files.cert), Some(&files.key), files.trusted_ca.as_ref()];
        let paths = paths.into_iter().flatten().cloned().collect();
        let clock = Clock(SystemTime::now);
        Reloadable::load("certificates for clients", paths, clock, move || {
            load_config(&files, policy, clock)
        })
        .map(ProvidedCert)
    }

    /// Installs the certificate, and reloads it whenever its files change.
    async fn keep_installed<T>(mut self, slot: CertificateSlot) -> T {
        loop {
            install(&slot, Some(self.0.current()));
            self = smol::unblock(move || {
                // This rereads the files if they have changed, so it runs off the main thread.
                self.0.current();
                self.0.warn_about_expiry();
                self
            })
            .await;
            Timer::after(RELOAD_INTERVAL).await;
        }
    }
}

fn load_config(
    files: &ClientTls,
    policy: ClientPolicy,
    clock: Clock,
) -> Result<(Arc<ServerConfig>, Expiry), ServeError> {
    let chain = tls::read_certificates(&files.cert)?;
    let expiry = tls::expiries(&files.cert, &chain).min();
    let client_authorities =
        files.trusted_ca.as_deref().map(tls::read_certificates).transpose()?.unwrap_or_default();
    let key = tls::read_private_key(&files.key)?;
    let settings = ServerTlsSettings { chain, key, client_authorities, policy };
    let config = settings.config(clock).map_err(|error| ServeError::HttpsKeyMismatch {
        cert: files.cert.clone(),
        key: files.key.clone(),
        source: Box::new(error),
    })?;
    Ok((config, expiry))
}

/// Returns the SHA-256 of the certificate that clients pin: the last in the chain, which is the
/// CA's if it is included.
pub(super) fn certificate_pin(files: &ClientTls) -> Result<[u8; 32], ServeError> {
    let chain = tls::read_certificates(&files.cert)?;
    Ok(tls::sha256(chain.last().expect("a certificate file has at least one certificate")))
}

fn install(slot: &CertificateSlot, config: Option<Arc<ServerConfig>>) {
    *slot.write().unwrap_or_else(PoisonError::into_inner) = config;
}

/// Maintains the certificate and the HTTPS listeners for as long as the member runs.
pub(super) async fn serve<T>(
    member: Member,
    server: Rc<HttpServer<Api>>,
    slot: CertificateSlot,
    provided: Option<ProvidedCert>,
    settings: Settings,
) -> T {
    until_ready(&member).await;
    let listening = manage_listeners(&member, &server, &settings);
    match provided {
        Some(provided) => or(provided.keep_installed(slot), listening).await,
        None => {
            or(
                keep_cluster_cert(&member, &slot, !settings.clients.https_only.is_empty()),
                listening,
            )
            .await
        }
    }
}

/// Keeps a certificate from the cluster's CA installed while access tokens exist, or permanently if
/// `always` is set. `wait_client_tokens(true)` waits until an access token exists, and
/// `wait_client_tokens(false)` until none does.
async fn keep_cluster_cert<T>(member: &Member, slot: &CertificateSlot, always: bool) -> T {
    loop {
        if !always {
            member.auth().wait_client_tokens(true).await;
        }
        let unused = async {
            if always { std::future::pending().await } else { until_unused(member).await }
        };
        let on_renewal = |config| install(slot, Some(config));
        or(member.certificates().maintain_https_certificate(on_renewal), unused).await;
        install(slot, None);
    }
}

/// Keeps HTTPS listeners open on all of this board's addresses while access tokens exist.
async fn manage_listeners<T>(member: &Member, server: &HttpServer<Api>, settings: &Settings) -> T {
    let mut opened: BTreeMap<IpAddr, SocketAddr> = BTreeMap::new();
    loop {
        member.auth().wait_client_tokens(true).await;
        let poll = async {
            loop {
                sync_listeners(member, server, settings, &mut opened);
                Timer::after(ADDRESS_POLL_INTERVAL).await;
            }
        };
        or(until_unused(member), poll).await;
        std::mem::take(&mut opened).into_values().for_each(|address| server.close(address));
        log::info!("stopped serving HTTPS, because no client has an access token any more");
    }
}

/// Returns once no access token has existed for `IDLE_GRACE_PERIOD`.
async fn until_unused(member: &Member) {
    loop {
        member.auth().wait_client_tokens(false).await;
        if within(IDLE_GRACE_PERIOD, member.auth().wait_client_tokens(true)).await.is_none() {
            return;
        }
    }
}

/// Opens listeners on this board's new addresses, and closes those on addresses that it has lost.
fn sync_listeners(
    member: &Member,
    server: &HttpServer<Api>,
    settings: &Settings,
    opened: &mut BTreeMap<IpAddr, SocketAddr>,
) {
    let port = settings.clients.https_port();
    let current = addresses();
    for lost in
        opened.keys().copied().filter(|address| !current.contains(address)).collect::<Vec<_>>()
    {
        opened.remove(&lost).into_iter().for_each(|address| server.close(address));
    }
    let is_open = |address: &IpAddr| {
        let covers = |at: &SocketAddr| at.ip().is_unspecified() || at.ip() == *address;
        opened.contains_key(address) || settings.clients.listen_client.iter().any(covers)
    };
    member.health().clear(HTTPS_NOT_LISTENING);
    let fix = "free the port. Solder retries every few seconds";
    for address in current.iter().copied().filter(|address| !is_open(address)).collect::<Vec<_>>() {
        let needs_tls = true;
        match Listener::bind(SocketAddr::new(address, port), needs_tls) {
            Ok(listener) => {
                log::info!(
                    "serving clients that have an access token at https://{}",
                    listener.address()
                );
                opened.insert(address, listener.address());
                server.open(listener);
            }
            Err(error) => member.health().report(HTTPS_NOT_LISTENING.with(error.to_string(), fix)),
        }
    }
}
