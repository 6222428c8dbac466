//! Distributes the CA key. Every voter holds it, so that boards can join as long as one voter is
//! left. The key is sent only over mutually authenticated connections (`peer`).
//!
//! ```text
//!   leader wants to promote a learner --> CaKey request   --> the learner fetches the key from the leader
//!   leader promotes the learner       <-- CaKey response  <-- and stores it
//!   a voter without the key (promoted manually, or its disk was full) asks the other voters until it has it
//! ```

use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future;
use solder_base::logging::Reminder;
use solder_base::signal::within;
use solder_base::types::NodeId;
use solder_core::replica::{PeerRequest, PeerResponse};

use crate::member::engine::core::Core;
use crate::member::engine::event_loop::Engine;
use crate::member::engine::handle::{CertificateHandle, Member};
use crate::peer::TlsIdentity;

/// A voter without the key asks for it this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The delay before the next learner is asked, after a learner failed to fetch the key.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A new voter usually has the key by then, so nothing is logged before.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Background task that fetches the key when this member needs it. It also finishes interrupted key
/// renewals.
pub(crate) async fn fetch_when_needed<T>(member: Member) -> T {
    let mut missing: Option<(Instant, Reminder<String>)> = None;
    loop {
        within(CHECK_INTERVAL, member.certificates().wait_until_voter()).await;
        if member.certificates().lacks_ca_key() {
            member.certificates().fetch_or_warn(&mut missing).await
        } else {
            missing = None
        }
        member.certificates().resume_renewal().await;
    }
}

/// Background task on the leader that tells learners to fetch the key before they are promoted.
pub(crate) async fn distribute_to_learners<T>(member: Member) -> T {
    loop {
        let id = member.engine.find_on_ticks(|core| core.awaiting_key().first().copied()).await;
        let reply = member.engine.call_peer(id, PeerRequest::CaKey).await;
        let has_key = matches!(reply, Some(PeerResponse::CaKey(true)));
        member.engine.with_core(|core| core.record_key_result(id, has_key));
        // After a success, continue almost immediately with the next learner.
        Timer::after(RETRY_DELAY / if has_key { 50 } else { 1 }).await;
    }
}

impl Engine {
    /// Whether this board has the certificate of its cluster's CA. It may still lack the CA key.
    pub(crate) fn has_ca(&self) -> bool {
        self.board_tls.borrow().as_ref().is_some_and(|tls| tls.ca_fingerprint().is_some())
    }
}

impl CertificateHandle<'_> {
    /// Waits until this member becomes a voter, so that it can fetch the key immediately. If all
    /// holders of the key were lost first, no board could ever join again.
    ///
    /// Never completes if this member is a voter already, so that the caller waits for its full
    /// `CHECK_INTERVAL`.
    async fn wait_until_voter(self) {
        let me = self.member.id();
        let is_voter = |core: &mut Core| core.is_voter(me);
        if self.engine.with_core(is_voter) {
            future::pending().await
        } else {
            self.engine.wait_until(is_voter).await
        }
    }

    fn can_receive_ca_key(self) -> bool {
        let lacks = |tls: &TlsIdentity| tls.has_certificate() && !tls.has_ca_key();
        self.engine.board_tls.borrow().as_ref().is_some_and(lacks)
    }

    pub(crate) fn lacks_ca_key(self) -> bool {
        self.can_receive_ca_key() && self.engine.with_core(|core| core.is_voter(self.member.id()))
    }

    /// Tries to fetch the key. `missing` holds since when the key has been missing, and limits the
    /// warnings.
    async fn fetch_or_warn(self, missing: &mut Option<(Instant, Reminder<String>)>) {
        let (since, reminder) =
            missing.get_or_insert_with(|| (Instant::now(), Reminder::after(WARN_AFTER)));
        if let Err(error) = self.fetch_ca_key(None).await {
            log::debug!("no member has sent the CA key: {error}");
            if reminder.is_due(error.clone(), since.elapsed()) {
                log::warn!(
                    "this voter cannot admit boards: it has no CA key yet; retrying: {error}"
                );
            }
        }
    }

    /// Handles the leader's notice that this board is about to be promoted. Returns whether the
    /// board now has the key.
    pub(crate) async fn prepare_for_promotion(self, leader: NodeId) -> bool {
        if self.can_receive_ca_key()
            && let Err(error) = self.fetch_ca_key(Some(leader)).await
        {
            log::warn!("this board is about to become a voter, but cannot get the CA key: {error}");
        }
        self.engine.has_ca_key()
    }

    /// Fetches the key from the member `from`, or from any voter if it is `None`.
    pub(crate) async fn fetch_ca_key(self, from: Option<NodeId>) -> Result<(), String> {
        let (key, for_https) =
            self.engine.with_peers(|peers| Ok(peers.request_ca_key(from)))?.await?;
        let save = move |tls: &mut TlsIdentity| {
            tls.install_ca_key(&key)?;
            for_https.map_or(Ok(()), |key| tls.install_https_ca_key(&key))
        };
        self.with_board_tls(save).await?;
        log::info!("this board has received the CA key: it can admit boards from now on");
        Ok(())
    }
}
