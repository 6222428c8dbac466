//! Distributes the *CA key*: the private key of the cluster's certificate authority, which signs
//! the certificate of each new board. Every voter holds it, so that boards can join as long as one
//! voter is left. The key is sent only over mutually authenticated connections (`solder_peer`).
//!
//! 1. Before the leader promotes a learner, it sends the learner a `CaKey` request.
//! 2. The learner fetches the key from the leader, stores it, and responds.
//! 3. The leader promotes the learner.
//!
//! A voter may still lack the key, if it was promoted manually, its disk was full or the file is
//! damaged. It asks the other voters until it has the key.

use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future;
use solder_base::logging::RateLimit;
use solder_base::signal::within;
use solder_base::types::NodeId;
use solder_engine::{Control, Engine};
use solder_peer::{KeyFile, TlsIdentity};
use solder_replica::{PeerRequest, PeerResponse};

use super::{CertificateError, Certificates};

/// A voter without the key asks for it this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The delay before the next learner is asked, after a learner failed to fetch the key.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The delay after a learner has fetched the key. The next learner follows almost immediately.
const SUCCESS_DELAY: Duration = Duration::from_millis(10);

/// A new voter usually has the key by then, so nothing is logged before.
const WARN_AFTER: Duration = Duration::from_secs(10);

impl Certificates {
    /// Background task that fetches the key when this member needs it. It also finishes interrupted
    /// renewals of this board's own key (`key_renewal`).
    pub(super) async fn fetch_when_needed(&self) {
        let mut warnings = None;
        loop {
            within(CHECK_INTERVAL, self.wait_until_voter()).await;

            if self.is_voter_without_ca_key() {
                let warnings = warnings.get_or_insert_with(|| {
                    RateLimit::backing_off().not_before(Instant::now() + WARN_AFTER)
                });
                self.fetch_or_warn(warnings).await;
            } else {
                warnings = None;
            }

            self.resume_renewal().await;
        }
    }

    /// Background task on the leader that tells learners to fetch the key before they are promoted.
    pub(super) async fn distribute_to_learners(&self) {
        loop {
            let engine = &self.engine;
            let next = || engine.read(Engine::next_key_recipient);
            let id = engine.find_on_ticks(next).await;
            let reply = self.engine.peer_calls().call(id, PeerRequest::CaKey).await;
            let has_key = matches!(reply, Some(PeerResponse::CaKey(true)));
            self.engine.control(Control::SentCaKey { to: id, has_key });

            let delay = if has_key { SUCCESS_DELAY } else { RETRY_DELAY };
            Timer::after(delay).await;
        }
    }

    /// Waits until this member becomes a voter, so that it can fetch the key immediately. If all
    /// holders of the key were lost first, no board could ever join again.
    ///
    /// Never completes if this member is a voter already, so that the caller waits for its full
    /// `CHECK_INTERVAL`.
    async fn wait_until_voter(&self) {
        let is_voter = || self.engine.status().is_voter(self.engine.id());
        if is_voter() {
            future::pending::<()>().await;
        }
        self.engine.wait_until(is_voter).await;
    }

    fn can_receive_ca_key(&self) -> bool {
        let can_verify = self.has_certificate() && !self.has_lost_certificates();
        let files = [KeyFile::CaKey, KeyFile::HttpsCaKey, KeyFile::HttpsCaCertificate];
        can_verify && !self.has_ca_key() && files.into_iter().all(|file| self.may_replace(file))
    }

    /// Returns whether this member is a voter that has not received the key yet.
    pub(super) fn is_voter_without_ca_key(&self) -> bool {
        self.can_receive_ca_key() && self.engine.status().is_voter(self.engine.id())
    }

    /// Tries to fetch the key, and logs a failure as often as `warnings` allows.
    async fn fetch_or_warn(&self, warnings: &mut RateLimit<String>) {
        let Err(error) = self.fetch_ca_key(None).await else { return };
        log::debug!("no member has sent the CA key: {error}");

        let may_warn = warnings.try_acquire_for(error.to_string(), Instant::now()).is_some();
        if may_warn {
            log::warn!("this voter cannot admit boards: it has no CA key yet; retrying: {error}");
        }
    }

    /// Handles the leader's notice that this board is about to be promoted. Returns whether the
    /// board now has the key.
    pub async fn prepare_for_promotion(&self, leader: NodeId) -> bool {
        if self.can_receive_ca_key()
            && let Err(error) = self.fetch_ca_key(Some(leader)).await
        {
            log::warn!("this board is about to become a voter, but cannot get the CA key: {error}");
        }
        self.has_ca_key()
    }

    /// Fetches the key from the member `from`, or from any voter if it is `None`.
    pub(super) async fn fetch_ca_key(&self, from: Option<NodeId>) -> Result<(), CertificateError> {
        let request = self.engine.connections.with_peers(|peers| peers.request_ca_key(from))?;
        let (ca_key, https_ca_key) = request.await?;

        let save = move |tls: &mut TlsIdentity| {
            tls.install_ca_key(&ca_key)?;
            if let Some(https_ca_key) = https_ca_key {
                tls.install_https_ca_key(&https_ca_key)?;
            }
            Ok(())
        };
        self.with_board_tls(save).await?;

        log::info!("this board has received the CA key: it can admit boards from now on");
        Ok(())
    }
}
