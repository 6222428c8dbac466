//! Makes the CA key on a stolen SD card worthless. With that key, a thief could pose as a board to
//! HTTPS clients, and as an unlisted member (a *guest*) to other members.
//!
//! Clients get a new certificate authority (CA). Members keep theirs, but a guest must then also
//! prove that it knows the *guest secrets* (`solder_peer::PeerTable::guest_secrets`).
//!
//! ```text
//!   an operator runs `member remove --stolen`  --> row ~stolen.MEMBER, and a guest secret
//!   the member is removed
//!   the leader creates the CA                  --> row ~ca, and another guest secret
//!   each member installs the CA, and gets a new HTTPS certificate
//!   voters also fetch the CA key (`ca_key`)
//! ```
//!
//! - The theft is recorded first, so every board that has applied the removal knows of it.
//! - The CA and the second secret follow the removal. A stolen board that is still running receives
//!   every entry until then, and may even be the leader.
//! - No step waits for an offline member. That member finds the rows when it catches up.
//!
//! The *rows* are hidden keys in the store: see `https_ca_rows`.

use std::time::Duration;

use async_io::Timer;
use solder_base::signal::within;
use solder_base::types::{Bytes, Error, LeaseId, NodeId, ReservePurpose, TxnOp, TxnRequest};
use solder_event_loop::Authority;
use solder_event_loop::internal_keys::{delete_key, put};
use solder_peer::{KeyFile, TlsIdentity};

use super::https_ca_rows::{put_ca, put_new_guest_secret, stolen_key};
use super::{CertificateError, Certificates};

/// The pause after each step, whether it has succeeded or not.
const STEP_DELAY: Duration = Duration::from_secs(1);

/// What this member has to do next.
enum CaRotationStep {
    /// Create the new CA and publish its certificate.
    Create,
    /// Install this certificate of a new CA that another member created.
    Install(Bytes),
    /// Publish this CA certificate. After a restore, only this board has it.
    Publish(Bytes),
}

/// Why a step has failed. It is retried.
#[derive(Debug, thiserror::Error)]
enum RotationError {
    #[error(transparent)]
    Keys(#[from] CertificateError),
    #[error(transparent)]
    Write(#[from] Error),
}

impl Certificates {
    /// Records that a member's SD card was stolen. The leader creates a new HTTPS CA once that
    /// member is removed. Returns false if the cluster has no CA.
    pub async fn report_theft(&self, member: NodeId) -> Result<bool, Error> {
        if !self.has_ca() {
            return Ok(false);
        }

        let theft = put(stolen_key(member), Bytes::default(), LeaseId::NONE);
        self.write_rows(vec![theft, put_new_guest_secret()]).await?;
        Ok(true)
    }

    /// Waits, with a timeout, until this board has the newest HTTPS CA and serves no certificate
    /// from an older CA.
    pub async fn wait_for_https_ca(&self) {
        let serves_old_ca = || {
            !self.https_key().is_empty()
                && *self.served_https_ca.borrow() != self.installed_https_ca()
        };
        let replaced =
            self.https_waiters.wait_until(|| !self.awaits_https_ca() && !serves_old_ca());
        within(self.engine.timing().calls().quorum, replaced).await;
    }

    /// Whether a removed member's SD card may hold the key of this board's HTTPS CA.
    pub(super) fn awaits_https_ca(&self) -> bool {
        let published = &self.https_ca.borrow().certificate;
        let is_outdated =
            !published.is_empty() && self.installed_https_ca().as_ref() != Some(published);
        is_outdated || !self.removed_as_stolen().is_empty()
    }

    /// Returns `None` if this board uses the members' CA for HTTPS.
    pub(super) fn installed_https_ca(&self) -> Option<Bytes> {
        self.board_tls.borrow().as_ref().and_then(TlsIdentity::https_ca)
    }

    /// The members that need a new CA: they were stolen, and this board has applied their removal.
    fn removed_as_stolen(&self) -> Vec<NodeId> {
        let mut stolen = self.https_ca.borrow().stolen.clone();
        stolen.retain(|&id| self.engine.member_table().row(id).is_none());
        stolen
    }

    /// Returns this member's next step, or `None` if it has nothing to do.
    fn next_rotation_step(&self) -> Option<CaRotationStep> {
        if !self.has_certificate() {
            return None;
        }

        let is_leader = self.engine.status().is_leader;
        if !self.removed_as_stolen().is_empty() {
            return is_leader.then_some(CaRotationStep::Create);
        }

        let published = &self.https_ca.borrow().certificate;
        if self.awaits_https_ca() {
            let may_install = self.may_replace(KeyFile::HttpsCaCertificate);
            return may_install.then(|| CaRotationStep::Install(published.clone()));
        }

        // A restore and a recovery keep the CA on this board's disk, but not the rows.
        let has_rows = !published.is_empty() && self.engine.member_table().has_guest_secrets();
        if has_rows || !is_leader || !self.engine.member_table().uses_board_keys() {
            return None;
        }
        self.installed_https_ca().map(CaRotationStep::Publish)
    }

    /// Background task that performs this member's steps in replacing the CA.
    pub(super) async fn rotate_https_ca(&self) {
        loop {
            let step = self.engine.find_on_ticks(|| self.next_rotation_step()).await;
            if let Err(error) = self.run_rotation_step(step).await {
                log::debug!("cannot replace the HTTPS CA yet: {error}");
            }
            Timer::after(STEP_DELAY).await;
        }
    }

    async fn run_rotation_step(&self, step: CaRotationStep) -> Result<(), RotationError> {
        match step {
            CaRotationStep::Create => self.create_https_ca().await?,
            CaRotationStep::Install(ca) => {
                self.with_board_tls(move |tls| tls.install_https_ca(&ca)).await?;
                log::info!("this board now serves HTTPS with a certificate from the new CA");
            }
            CaRotationStep::Publish(ca) => self.publish_https_ca(&ca, &[]).await?,
        }
        Ok(())
    }

    async fn create_https_ca(&self) -> Result<(), RotationError> {
        // The previous leader may have published a CA that this board has not applied yet.
        self.engine.read_barrier().await?;

        // A member that is removed after this moment may get the new key, so it needs another CA.
        let stolen = self.removed_as_stolen();
        if stolen.is_empty() {
            return Ok(());
        }

        let ca = self.with_board_tls(TlsIdentity::renew_https_ca).await?;
        log::info!(
            "created a new HTTPS CA. Clients that trust only the old CA need a new access token"
        );
        Ok(self.publish_https_ca(&ca, &stolen).await?)
    }

    /// Stores the certificate of a CA whose key the `stolen` members do not have.
    async fn publish_https_ca(&self, ca: &[u8], stolen: &[NodeId]) -> Result<(), Error> {
        let mut ops = vec![put_ca(self.engine.identity().cluster, ca), put_new_guest_secret()];
        ops.extend(stolen.iter().map(|&id| delete_key(&stolen_key(id))));
        self.write_rows(ops).await
    }

    /// A full store must not keep a stolen card valid, so this falls back to a reserve.
    pub async fn write_rows(&self, ops: Vec<TxnOp>) -> Result<(), Error> {
        match self.engine.internal_keys().write(ops.clone()).await {
            Err(Error::NoSpace) => {}
            result => return result,
        }

        let txn = TxnRequest { compare: Vec::new(), success: ops, failure: Vec::new() };
        self.engine.propose_from_reserve(txn, ReservePurpose::SAFETY, Authority::Board).await?;
        Ok(())
    }
}
