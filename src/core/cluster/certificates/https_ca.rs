//! Replaces the certificate authority (CA) that HTTPS clients trust, after a voter's SD card was
//! stolen. The card holds the old CA's key, with which the thief could impersonate a board.
//!
//! Members coordinate through *rows*, which are hidden keys in the store. The leader waits until
//! all members have agreed, because a version that cannot install the new CA would keep serving a
//! certificate from the old CA.
//!
//! ```text
//!   an operator runs `member remove --stolen`  --> row ~ca: wanted
//!   each member that supports this agrees      --> row ~ca.MEMBER: agreed
//!   all have agreed: the leader creates the CA --> row ~ca: the certificate
//!   each member installs the CA and gets a new HTTPS certificate
//!   voters also fetch the CA key (`ca_key`)
//! ```
//!
//! The rows are stored with the access tokens, so all members see changes immediately.

use std::time::Duration;

use async_io::Timer;
use solder_base::secret::random_secret;
use solder_base::types::reserved::{ACCESS_PREFIX, CA_ROW};
use solder_base::types::{Bytes, Error, KeyRange, LeaseId, TxnOp, hex};
use solder_peer::{KeyFile, TlsIdentity};

use super::https_ca_rows::{HttpsCa, HttpsCaRow};
use super::{CertificateError, Certificates};
use crate::engine::internal_keys::{delete, put};

/// The pause after each step, whether it has succeeded or not.
const STEP_DELAY: Duration = Duration::from_secs(1);

/// What this member has to do next.
enum CaRotationStep {
    /// Agree to the request with this id.
    Agree(String),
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
    /// Requests a new HTTPS CA, which the leader creates once all members have agreed. Returns
    /// false if the cluster has no CA.
    pub async fn request_new_https_ca(&self) -> Result<bool, Error> {
        if !self.has_ca() {
            return Ok(false);
        }

        let row = HttpsCaRow { wanted: hex(random_secret()), ..self.https_ca_row() };
        self.write_row(&row, Vec::new()).await?;
        Ok(true)
    }

    /// Whether a new HTTPS CA was requested that this board has not installed yet.
    pub(crate) fn awaits_https_ca(&self) -> bool {
        let state = self.https_ca.borrow();
        let installed = self.board_tls.borrow().as_ref().and_then(TlsIdentity::https_ca);
        let is_outdated =
            !state.certificate.is_empty() && installed.as_ref() != Some(&state.certificate);
        !state.row.wanted.is_empty() || is_outdated
    }

    /// The current `~ca` row, labelled with this cluster's id.
    fn https_ca_row(&self) -> HttpsCaRow {
        let row = self.https_ca.borrow().row.clone();
        HttpsCaRow { cluster: self.engine.identity().cluster.to_string(), ..row }
    }

    /// Runs `ops` and stores the `~ca` row in one transaction.
    async fn write_row(&self, row: &HttpsCaRow, mut ops: Vec<TxnOp>) -> Result<(), Error> {
        let value = serde_json::to_vec(row).expect("a row of strings serializes");
        ops.push(put(format!("{ACCESS_PREFIX}{CA_ROW}"), value.into(), LeaseId::NONE));
        self.engine.internal_keys().write(ops).await
    }

    /// Returns this member's next step, or `None` if it has nothing to do.
    fn next_rotation_step(&self) -> Option<CaRotationStep> {
        let state = self.https_ca.borrow();
        let board_tls = self.board_tls.borrow();
        let tls = board_tls.as_ref().filter(|tls| tls.has_certificate())?;

        // `wanted` holds the random ID of the open request. An agreement repeats that ID, so that
        // it does not count for a later request.
        let is_requested = !state.row.wanted.is_empty();
        if is_requested {
            return self.step_for_request(&state, tls);
        }

        let is_published = !state.certificate.is_empty();
        if is_published {
            let is_installed = tls.https_ca().as_ref() == Some(&state.certificate);
            if is_installed || !self.may_replace(KeyFile::HttpsCaCertificate) {
                return None;
            }
            return Some(CaRotationStep::Install(state.certificate.clone()));
        }

        // The store names no HTTPS CA. If the leader has one on its disk, it came from a backup,
        // and the other members need it too.
        if !self.engine.view().is_leader() {
            return None;
        }
        tls.https_ca().map(CaRotationStep::Publish)
    }

    /// While a request is open, each member agrees to it. Then the leader creates the CA.
    fn step_for_request(&self, state: &HttpsCa, tls: &TlsIdentity) -> Option<CaRotationStep> {
        if !state.has_agreed(self.engine.id()) {
            return Some(CaRotationStep::Agree(state.row.wanted.clone()));
        }

        let can_create = self.engine.view().is_leader() && tls.ca_fingerprint().is_some();
        if !can_create {
            return None;
        }

        let all_agreed = self.engine.membership().members().all(|id| state.has_agreed(id));
        if all_agreed { Some(CaRotationStep::Create) } else { None }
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
            CaRotationStep::Agree(request_id) => {
                let key = format!("{ACCESS_PREFIX}{CA_ROW}.{}", self.engine.id());
                let row = put(key, request_id.into_bytes().into(), LeaseId::NONE);
                self.engine.internal_keys().write(vec![row]).await?;
            }
            CaRotationStep::Create => {
                let ca = self.with_board_tls(TlsIdentity::renew_https_ca).await?;
                log::info!(
                    "created a new HTTPS CA. Clients that trust only the old CA need a new access \
                     token"
                );
                self.publish_https_ca(&ca).await?;
            }
            CaRotationStep::Install(ca) => {
                self.with_board_tls(move |tls| tls.install_https_ca(&ca)).await?;
                log::info!("this board now serves HTTPS with a certificate from the new CA");
            }
            CaRotationStep::Publish(ca) => self.publish_https_ca(&ca).await?,
        }
        Ok(())
    }

    /// Stores the CA certificate, closes the request and deletes the members' agreements.
    async fn publish_https_ca(&self, ca: &[u8]) -> Result<(), Error> {
        let agreements = KeyRange::prefix(format!("{ACCESS_PREFIX}{CA_ROW}.").as_bytes());
        let row = HttpsCaRow { wanted: String::new(), certificate: hex(ca), ..self.https_ca_row() };
        self.write_row(&row, vec![delete(agreements)]).await
    }
}
