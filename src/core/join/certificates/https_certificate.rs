//! Obtains this board's HTTPS certificate from the cluster's certificate authority (CA), and keeps
//! it current. Voters hold the CA's key and sign their own certificates. Other boards ask a voter.
//!
//! A periodic check requests a new certificate if the certificate is not *current*: it is missing,
//! lacks one of the board's names or addresses, is not valid yet, expires soon, or is from a
//! replaced CA.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::ServerConfig;
use solder_base::blocking::unblock;
use solder_base::signal::within;
use solder_base::system::host_name;
use solder_base::tls::{Clock, ServerTlsSettings};
use solder_base::types::{Bytes, hex};
use solder_client::rpc::conditions::HTTPS_NO_CERTIFICATE;
use solder_datadir::board::{addresses, default_route_addresses};
use solder_event_loop::MembershipHandle;
use solder_peer::{HttpsCertRequest, HttpsIdentity, IdentityError, PeerUrl};

use super::{CertificateError, Certificates, https_names};

/// How often to check the board's names and the certificate's expiry. The check sends no packets.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The delay after a voter has signed with another CA. One of the two boards is about to install
/// the new CA.
const OTHER_CA_DELAY: Duration = Duration::from_secs(1);

/// The keys and the HTTPS certificate on this board's disk.
struct StoredKeys {
    https: HttpsIdentity,
    /// Whether the certificate is current for this board's names and the time.
    is_current: bool,
}

impl StoredKeys {
    /// Blocks on the disk.
    fn load(dir: &Path, names: &[String], now_s: u64) -> Result<StoredKeys, CertificateError> {
        let https = HttpsIdentity::open(dir)?;
        let is_current = https.is_current_for(names, now_s);
        Ok(StoredKeys { https, is_current })
    }
}

/// The certificate to serve after a check.
enum Refreshed {
    Replaced(HttpsIdentity),
    Kept(HttpsIdentity),
}

impl Certificates {
    /// Keeps the HTTPS certificate up to date, and calls `install` with each new TLS configuration.
    pub async fn maintain_https_certificate<T>(
        &self,
        mut install: impl FnMut(Arc<ServerConfig>),
    ) -> T {
        let clock = Clock(SystemTime::now);
        let mut installed_names: Option<Vec<String>> = None;
        let mut last_warning = None;

        loop {
            let ca = self.installed_https_ca();
            let names = self.certificate_names();
            let now_s = clock.now().as_secs();
            let is_installed = installed_names.as_ref() == Some(&names);

            let config = match self.refresh_certificate(&names, now_s).await {
                Ok(Refreshed::Kept(_)) if is_installed => Ok(None),
                Ok(Refreshed::Kept(https) | Refreshed::Replaced(https)) => {
                    self.activate_certificate(&https).map(Some)
                }
                Err(error) => Err(error),
            };

            let delay = match config {
                Err(CertificateError::Identity(IdentityError::ReceivedHttpsCertificate)) => {
                    OTHER_CA_DELAY
                }
                _ => CHECK_INTERVAL,
            };
            match config {
                Ok(config) => {
                    if let Some(config) = config {
                        install(config);
                        installed_names = Some(names);
                    }
                    self.served_https_ca.replace(ca.clone());
                    self.https_waiters.wake_all();
                    self.health.clear(HTTPS_NO_CERTIFICATE);
                    last_warning = None;
                }
                Err(error) => self.report_missing_certificate(&error, &mut last_warning),
            }

            within(delay, self.https_waiters.wait_until(|| self.installed_https_ca() != ca)).await;
        }
    }

    /// Replaces the certificate on disk if necessary.
    async fn refresh_certificate(
        &self,
        names: &[String],
        now_s: u64,
    ) -> Result<Refreshed, CertificateError> {
        if !self.has_ca() {
            return Err(CertificateError::ClusterWithoutCa);
        }

        let load = || {
            let dir = self.engine.dir.tls_dir();
            let names = names.to_vec();
            unblock(move || StoredKeys::load(&dir, &names, now_s))
        };
        let mut stored = load().await;
        if stored.is_err() && self.damage.borrow().first_pending().is_none() {
            self.check_files().await?;
            stored = load().await;
        }
        let StoredKeys { https, is_current } = stored?;

        if is_current {
            return Ok(Refreshed::Kept(https));
        }

        // A board whose clock is behind must not lose HTTPS while no voter can sign.
        let is_usable = https.is_ahead_of_clock(names, now_s);

        let request = https.request(names.to_vec(), now_s);
        match self.sign_certificate(request).await {
            Ok(certificate) => Ok(Refreshed::Replaced(save_certificate(https, certificate).await?)),
            Err(error) if is_usable => {
                log::debug!("cannot replace the HTTPS certificate yet: {error}");
                Ok(Refreshed::Kept(https))
            }
            Err(error) => Err(error),
        }
    }

    /// Signs locally if this board holds the CA key. Otherwise asks a voter.
    async fn sign_certificate(&self, request: HttpsCertRequest) -> Result<Bytes, CertificateError> {
        let signer = self.board_tls()?;
        if signer.has_ca_key() {
            return Ok(unblock(move || signer.issue_https_certificate(&request)).await?);
        }

        let response =
            self.engine.connections.with_peers(|peers| peers.request_https_certificate(request))?;
        Ok(response.await?)
    }

    /// Records the key of `https` as this board's HTTPS key, and builds the server configuration.
    /// `solder_auth` publishes the key's hash, by which clients recognize the board.
    fn activate_certificate(
        &self,
        https: &HttpsIdentity,
    ) -> Result<Arc<ServerConfig>, CertificateError> {
        let (chain, key) =
            https.chain_and_key().ok_or(CertificateError::MissingHttpsCertificate)?;
        self.https_key.replace(hex(https.key_hash()));

        let policy = self.engine.options().https.policy;
        let settings = ServerTlsSettings { chain, key, client_authorities: Vec::new(), policy };
        Ok(settings.config(Clock(SystemTime::now))?)
    }

    /// Reports a health condition, and logs it unless it repeats `last_warning`.
    fn report_missing_certificate(
        &self,
        error: &CertificateError,
        last_warning: &mut Option<String>,
    ) {
        let text = format!("this board has no HTTPS certificate: {error}");
        if last_warning.as_ref() != Some(&text) {
            log::warn!("{text}");
            *last_warning = Some(text.clone());
        }

        self.health.report(HTTPS_NO_CERTIFICATE.report(text));
    }

    /// Returns the names and addresses that clients may use to reach this board.
    fn certificate_names(&self) -> Vec<String> {
        let preferred = self.preferred_addresses();
        let mut addresses = addresses();
        addresses.sort_by_key(|address| !preferred.contains(address));

        let names =
            https_names::by_usefulness(&host_name(), &self.engine.status().name(), &addresses);

        // Without the CA key, the request has to travel to a voter, in a message of limited size.
        if self.has_ca_key() { names } else { https_names::fit_into_frame(names) }
    }

    /// Returns the addresses that clients most likely use: those that this board advertises, that
    /// lead to the other members, or that are on a default route.
    fn preferred_addresses(&self) -> Vec<IpAddr> {
        let row = self.engine.member_row(self.engine.id()).unwrap_or_default();
        let mut preferred = Vec::new();
        for url in row.client_urls.iter().chain(&row.peer_urls) {
            if let Ok(url) = PeerUrl::parse(url)
                && let Ok(address) = url.host.parse::<IpAddr>()
            {
                preferred.push(address);
            }
        }

        if let Some(address) = MembershipHandle::internal(&self.engine).own_address() {
            preferred.push(address);
        }
        preferred.extend(default_route_addresses());
        preferred
    }
}

/// Writes a new certificate to disk on another thread, and returns the updated identity.
async fn save_certificate(
    mut https: HttpsIdentity,
    certificate: Bytes,
) -> Result<HttpsIdentity, CertificateError> {
    unblock(move || {
        https.install_certificate(&certificate)?;
        Ok(https)
    })
    .await
}
