//! Manages HTTPS for clients: keeps the certificate current, and opens listeners for other
//! machines.
//!
//! The listeners of `--listen-client-urls` accept both HTTP and HTTPS. While any access token
//! exists, a board that listens only on loopback also opens its other addresses, for HTTPS only.
//!
//! The certificate comes from `--cert-file` or `--auto-tls`, or else from the cluster's CA. To
//! *install* it is to put it in the [`CertificateSlot`], where the HTTP server finds it for new
//! connections.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, SystemTime};

use async_io::Timer;
use futures_lite::future;
use rustls::ServerConfig;
use solder_base::blocking::unblock;
use solder_base::signal::within;
use solder_base::system::ListenAddress;
use solder_base::tls::{
    self, CertificateFilter, ClientPolicy, Clock, Expiry, Reloadable, ServerTlsSettings,
};
use solder_client::rpc::conditions::HTTPS_NOT_LISTENING;
use solder_config::{CertificateSource, ClientTls, Settings, member_options};
use solder_datadir::board::{HttpsOptions, addresses};
use solder_http::{CertificateSlot, HttpServer, Listener};
use solder_member::Member;

use super::auto_tls::EarlyCertificate;
use super::error::ServeError;
use super::readiness::until_ready;

/// How often to check this board's addresses, because a router may assign a new one.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How long HTTPS stays open after the last access token has ended, so that its client learns why
/// it is rejected.
const IDLE_GRACE_PERIOD: Duration = Duration::from_secs(600);

/// How often to check the files of `--cert-file` for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

/// The certificate in the files of `--cert-file` or `--auto-tls`.
pub(super) struct ProvidedCert {
    files: Reloadable<LoadedCert>,
    early: Option<EarlyCertificate>,
    pub(super) client_filter: CertificateFilter,
}

/// One version of those files.
#[derive(Clone)]
pub(super) struct LoadedCert {
    config: Arc<ServerConfig>,
    /// The SHA-256 of the certificate that clients pin: the last in the chain, which is the CA's if
    /// it is included.
    pin: [u8; 32],
}

impl LoadedCert {
    pub(super) fn install(self, member: &Member, slot: &CertificateSlot) {
        install(slot, Some(self.config));
        member.auth().set_provided_pin(self.pin);
    }
}

impl ProvidedCert {
    /// Loads the certificate files, if the settings name any.
    pub(super) fn load(
        settings: &Settings,
        early: Option<EarlyCertificate>,
    ) -> Result<Option<ProvidedCert>, ServeError> {
        let Some(files) = settings.clients.client_tls.clone() else { return Ok(None) };

        let mut paths = vec![files.cert.clone(), files.key.clone()];
        if let Some(trusted_ca) = &files.trusted_ca {
            paths.push(trusted_ca.clone());
        }

        let policy = settings.clients.tls_policy;
        let clock = Clock(SystemTime::now);
        let client_filter = CertificateFilter::load(&files.rules)?;
        let filter = client_filter.clone();
        let load = move || {
            if let Some(path) = &files.trusted_ca {
                tls::warn_about_non_signers(path, &tls::read_certificates(path)?);
            }
            load_files(&files, filter.clone(), policy, clock)
        };
        let files = Reloadable::load("certificates for clients", paths, clock, load)?;
        Ok(Some(ProvidedCert { files, early, client_filter }))
    }

    /// Returns the certificate, after rereading its files if they have changed.
    pub(super) fn current(&mut self) -> LoadedCert {
        let cert = self.files.current();
        self.files.warn_about_expiry();
        cert
    }

    /// Installs each new version of the files.
    async fn keep_installed(mut self, member: &Member, slot: &CertificateSlot) {
        if let Some(mut early) = self.early.take() {
            while early.wait_for_address(member).await {
                if let Err(error) = early.replace(member).await {
                    log::warn!("{error}. The certificate lacks this board's new address");
                }
                self = self.reinstall(member, slot).await;
            }
        }

        loop {
            Timer::after(RELOAD_INTERVAL).await;
            self = self.reinstall(member, slot).await;
        }
    }

    /// Reads the files off the main thread.
    async fn reinstall(mut self, member: &Member, slot: &CertificateSlot) -> ProvidedCert {
        let (cert, provided) = unblock(move || (self.current(), self)).await;
        cert.install(member, slot);
        provided
    }
}

/// Checks the files of `--cert-file`, so that a mistake fails before any data is touched.
pub fn check_provided_files(settings: &Settings) -> Result<(), ServeError> {
    if let Some(files) = &settings.clients.client_tls
        && files.source == CertificateSource::Provided
    {
        load_once(files, settings.clients.tls_policy)?;
    }
    Ok(())
}

/// Returns the certificate for a board that cannot serve yet. The slot stays empty if there is no
/// certificate, as before the first start with `--auto-tls`.
pub(super) fn slot_while_waiting(settings: &Settings) -> CertificateSlot {
    let slot = CertificateSlot::default();
    if let Some(files) = &settings.clients.client_tls {
        match load_once(files, settings.clients.tls_policy) {
            Ok(config) => install(&slot, Some(config)),
            Err(error) => log::debug!("cannot serve HTTPS while this board waits: {error}"),
        }
    }
    slot
}

fn load_once(files: &ClientTls, policy: ClientPolicy) -> Result<Arc<ServerConfig>, ServeError> {
    let filter = CertificateFilter::load(&files.rules)?;
    let (cert, _expiry) = load_files(files, filter, policy, Clock(SystemTime::now))?;
    Ok(cert.config)
}

fn load_files(
    files: &ClientTls,
    filter: CertificateFilter,
    policy: ClientPolicy,
    clock: Clock,
) -> Result<(LoadedCert, Expiry), ServeError> {
    let chain = tls::read_certificates(&files.cert)?;
    let pin = tls::sha256(chain.last().expect("a certificate file has at least one certificate"));
    let expiry = tls::expiries(&files.cert, &chain).min();
    let client_authorities = match &files.trusted_ca {
        Some(path) => tls::read_certificates(path)?,
        None => Vec::new(),
    };
    let key = tls::read_private_key(&files.key)?;

    let settings = ServerTlsSettings { chain, key, client_authorities, policy };
    let config = settings.config_with_filter(filter, clock).map_err(|error| {
        ServeError::HttpsKeyMismatch {
            cert: files.cert.clone(),
            key: files.key.clone(),
            source: Box::new(error),
        }
    })?;
    Ok((LoadedCert { config, pin }, expiry))
}

fn install(slot: &CertificateSlot, config: Option<Arc<ServerConfig>>) {
    *slot.write().unwrap_or_else(PoisonError::into_inner) = config;
}

/// Maintains the certificate and the HTTPS listeners for as long as the member runs.
pub(super) async fn serve(
    member: Member,
    server: Rc<HttpServer>,
    slot: CertificateSlot,
    provided: Option<ProvidedCert>,
    settings: Settings,
) {
    until_ready(&member).await;

    let options = member_options(&settings).https;
    let listening = manage_listeners(&member, &server, &options);
    match provided {
        Some(provided) => future::or(provided.keep_installed(&member, &slot), listening).await,
        None => {
            let is_always_needed = settings.clients.listen_urls.iter().any(|url| url.is_tls);
            future::or(keep_cluster_cert(&member, &slot, is_always_needed), listening).await;
        }
    }
}

/// Keeps a certificate from the cluster's CA installed while access tokens exist, or permanently if
/// `is_always_needed` is set.
async fn keep_cluster_cert(member: &Member, slot: &CertificateSlot, is_always_needed: bool) {
    loop {
        if !is_always_needed {
            until_token_exists(member).await;
        }

        let no_longer_needed = async {
            if is_always_needed { future::pending().await } else { until_unused(member).await }
        };
        let on_renewal = |config| install(slot, Some(config));
        future::or(member.certificates().maintain_https_certificate(on_renewal), no_longer_needed)
            .await;

        install(slot, None);
    }
}

/// Keeps HTTPS listeners open on all of this board's addresses while access tokens exist.
async fn manage_listeners(member: &Member, server: &HttpServer, options: &HttpsOptions) {
    loop {
        until_token_exists(member).await;

        let mut listeners = HttpsListeners { member, server, options, open: BTreeMap::new() };
        future::or(until_unused(member), listeners.follow_addresses()).await;

        listeners.close_all_except(&[]);
        log::info!("stopped serving HTTPS, because no client has an access token any more");
    }
}

async fn until_token_exists(member: &Member) {
    member.auth().wait_client_tokens(true).await;
}

async fn until_no_token_exists(member: &Member) {
    member.auth().wait_client_tokens(false).await;
}

/// Returns once no access token has existed for `IDLE_GRACE_PERIOD`.
async fn until_unused(member: &Member) {
    loop {
        until_no_token_exists(member).await;

        let timed_out = within(IDLE_GRACE_PERIOD, until_token_exists(member)).await.is_none();
        if timed_out {
            return;
        }
    }
}

/// The listeners on the addresses that `--listen-client-urls` does not cover.
struct HttpsListeners<'a> {
    member: &'a Member,
    server: &'a HttpServer,
    options: &'a HttpsOptions,
    /// The address of the listener for each IP address.
    open: BTreeMap<IpAddr, ListenAddress>,
}

impl HttpsListeners<'_> {
    async fn follow_addresses(&mut self) {
        loop {
            self.sync();
            Timer::after(ADDRESS_POLL_INTERVAL).await;
        }
    }

    /// Closes the listeners on addresses that this board has lost, and listens on its new ones.
    fn sync(&mut self) {
        let current = addresses();
        self.close_all_except(&current);

        // A bind that still fails reports the condition again.
        self.member.health().clear(HTTPS_NOT_LISTENING);
        let unserved: Vec<IpAddr> = current.into_iter().filter(|&ip| !self.is_served(ip)).collect();
        for ip in unserved {
            self.listen_on(ip);
        }
    }

    fn close_all_except(&mut self, kept: &[IpAddr]) {
        for (ip, address) in &self.open {
            if !kept.contains(ip) {
                self.server.close(address);
            }
        }
        self.open.retain(|ip, _| kept.contains(ip));
    }

    fn is_served(&self, ip: IpAddr) -> bool {
        self.open.contains_key(&ip) || self.options.listener_for(ip).is_some()
    }

    fn listen_on(&mut self, ip: IpAddr) {
        let needs_tls = true;

        match Listener::bind(self.options.address_on(ip), needs_tls) {
            Ok(listener) => {
                let address = listener.address().clone();
                log::info!("serving clients that have an access token at https://{address}");
                self.open.insert(ip, address);
                self.server.open(listener);
            }
            Err(error) => {
                self.member.health().report(HTTPS_NOT_LISTENING.report(error.to_string()));
            }
        }
    }
}
