//! Obtains this board's HTTPS certificate from the cluster's CA, and renews it before it expires.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use async_io::Timer;
use rustls::ServerConfig;
use solder_base::system::host_name;
use solder_base::tls::{Clock, ServerTlsSettings};
use solder_base::types::{Bytes, hex};
use solder_client::rpc::conditions::HTTPS_NO_CERTIFICATE;

use super::{CertificateError, Certificates, https_names};
use crate::board::addresses::{addresses, default_route_addresses};
use crate::membership::MembershipHandle;
use crate::peer::{HttpsCertRequest, HttpsIdentity, PeerUrl, TlsIdentity};

/// How often to check the board's names and the certificate's expiry. The check sends no packets.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The minimum interval between attempts to replace a certificate that only strict clients reject.
/// The signing voter may run version 0.1, which would issue the same kind again.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(600);

impl Certificates {
    /// Keeps the HTTPS certificate up to date, and calls `install` with each new TLS configuration.
    pub async fn maintain_https_certificate<T>(
        &self,
        mut install: impl FnMut(Arc<ServerConfig>),
    ) -> T {
        let clock = Clock(SystemTime::now);
        let mut installed_names: Option<Vec<String>> = None;
        let mut requested_at = None;
        let mut last_warning = None;
        loop {
            let (names, now_s) = (self.certificate_names(), clock.now().as_secs());
            let found = if self.has_certificate() {
                let is_installed = installed_names.as_ref() == Some(&names);
                self.refresh_certificate(names.clone(), now_s, is_installed, &mut requested_at)
                    .await
            } else {
                Err(CertificateError::ClusterWithoutCa)
            };
            match found {
                Ok(Some(config)) => {
                    install(config);
                    installed_names = Some(names);
                    self.health.clear(HTTPS_NO_CERTIFICATE);
                }
                Ok(None) => {}
                Err(why) => {
                    let text = format!("this board has no HTTPS certificate: {why}");
                    if last_warning.as_ref() != Some(&text) {
                        log::warn!("{text}");
                        last_warning = Some(text.clone());
                    }
                    let fix =
                        "check that a voter is online, and that this board's disk is not full";
                    self.health.report(HTTPS_NO_CERTIFICATE.with(text, fix));
                }
            }
            Timer::after(CHECK_INTERVAL).await;
        }
    }

    /// Returns the names and addresses that clients may use to reach this board.
    fn certificate_names(&self) -> Vec<String> {
        let preferred = self.preferred_addresses();
        let mut addresses = addresses();
        addresses.sort_by_key(|address| !preferred.contains(address));

        let names = https_names::by_usefulness(&host_name(), &self.engine.name(), &addresses);
        if self.has_ca_key() { names } else { https_names::fit_into_frame(names) }
    }

    /// Returns the addresses that clients most likely use: those that this board advertises, that
    /// lead to the other members, or that are on a default route.
    fn preferred_addresses(&self) -> Vec<IpAddr> {
        let row = self.engine.member_row(self.engine.id()).unwrap_or_default();
        let urls = row.client_urls.iter().chain(&row.peer_urls);
        let advertised = urls.filter_map(|url| PeerUrl::parse(url).ok()?.host.parse().ok());
        advertised
            .chain(MembershipHandle::internal(&self.engine).own_address())
            .chain(default_route_addresses())
            .collect()
    }

    /// Returns a new TLS configuration, or `None` if the one in use is still good. `requested_at`
    /// is the time of the last signing request.
    ///
    /// `is_installed` says that the server already uses a certificate for these `names`. A new
    /// certificate is requested if the one on disk is not current for the names and the time. One
    /// is also requested, at most every `UPGRADE_INTERVAL`, if it lacks the authority key id that
    /// strict clients require. If only that upgrade fails, the old certificate stays in use.
    async fn refresh_certificate(
        &self,
        names: Vec<String>,
        now_s: u64,
        is_installed: bool,
        requested_at: &mut Option<Instant>,
    ) -> Result<Option<Arc<ServerConfig>>, CertificateError> {
        let dir = self.engine.tls_dir();
        let opened = smol::unblock(move || {
            let https = HttpsIdentity::open(&dir)?;
            let is_valid = https.is_current_for(&names, now_s);
            let board = TlsIdentity::open(&dir)?.filter(TlsIdentity::has_ca_key);
            Ok::<_, CertificateError>((https, is_valid, board, names))
        });
        let (mut https, is_valid, board, names) = opened.await?;
        let may_upgrade = requested_at.is_none_or(|at| at.elapsed() >= UPGRADE_INTERVAL);
        let is_up_to_date = is_valid && (https.has_authority_key_id() || !may_upgrade);
        if is_up_to_date && is_installed {
            return Ok(None);
        }
        if !is_up_to_date {
            // A board whose clock is behind must not lose HTTPS while no voter can sign.
            let is_usable = is_valid || https.is_ahead_of_clock(&names, now_s);
            *requested_at = Some(Instant::now());
            match self.sign_certificate(board, https.request(names, now_s)).await {
                Ok(certificate) => {
                    let install = move || https.install_certificate(&certificate).map(|()| https);
                    https = smol::unblock(install).await?;
                }
                Err(why) if is_usable => {
                    log::debug!("cannot replace the HTTPS certificate yet: {why}");
                    if is_installed {
                        return Ok(None);
                    }
                }
                Err(why) => return Err(why),
            }
        }

        let (chain, key) =
            https.chain_and_key().ok_or(CertificateError::MissingHttpsCertificate)?;
        self.https_key.replace(hex(https.key_hash()));
        self.https_key_waiters.wake_all();

        let policy = self.engine.options().https.policy;
        let settings = ServerTlsSettings { chain, key, client_authorities: Vec::new(), policy };
        Ok(Some(settings.config(Clock(SystemTime::now))?))
    }

    /// Signs locally with `board`, which is set if this board holds the CA key. Otherwise asks a
    /// voter.
    async fn sign_certificate(
        &self,
        board: Option<TlsIdentity>,
        request: HttpsCertRequest,
    ) -> Result<Bytes, CertificateError> {
        let certificate = match board {
            Some(board) => smol::unblock(move || board.issue_https_certificate(&request)).await?,
            None => {
                self.engine.with_peers(|peers| peers.request_https_certificate(request))?.await?
            }
        };
        Ok(certificate)
    }
}
