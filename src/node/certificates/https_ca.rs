//! Replaces the HTTPS CA after a voter's SD card was stolen, because the card holds the old CA key.
//!
//! ```text
//!   an operator runs `member remove --stolen`  --> row ~ca: wanted
//!   each member that supports this agrees      --> row ~ca.MEMBER: agreed
//!   all have agreed: the leader creates the CA --> row ~ca: the certificate
//!   each member installs the CA and gets a new HTTPS certificate; voters also fetch the key (`ca_key`)
//! ```
//!
//! The rows are stored with the access tokens, so all members see changes immediately. Version 0.1
//! skips these rows and never agrees.

use std::time::Duration;

use async_io::Timer;
use solder_base::types::{Bytes, Error, KeyRange, LeaseId, TxnOp, hex};

use super::https_ca_rows::{CA_ROW, HttpsCa, HttpsCaRow};
use super::{CertificateError, Certificates};
use crate::board::secret::random_secret;
use crate::engine::internal_keys::{delete, put};
use crate::peer::TlsIdentity;
use crate::threads::token_feed::ACCESS_PREFIX;

/// The pause after each step, whether it has succeeded or not.
const STEP_DELAY: Duration = Duration::from_secs(1);

/// What this member has to do next.
enum CaRotationStep {
    Agree(String),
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
        self.write_row(&row, Vec::new()).await.map(|()| true)
    }

    fn https_ca_row(&self) -> HttpsCaRow {
        let row = self.https_ca.borrow().row.clone();
        HttpsCaRow { cluster: self.engine.identity().cluster.to_string(), ..row }
    }

    async fn write_row(&self, row: &HttpsCaRow, others: Vec<TxnOp>) -> Result<(), Error> {
        let value: Bytes = serde_json::to_vec(row).expect("text").into();
        let put = put(format!("{ACCESS_PREFIX}{CA_ROW}"), value, LeaseId::NONE);
        self.engine.internal_write([others, vec![put]].concat()).await
    }

    /// Returns this member's next step. `row.wanted` is the id of an open request for a new CA, or
    /// empty. `certificate` is the published CA, or empty. `tls.https_ca()` is the CA installed on
    /// this board. The first rule that applies decides:
    ///
    /// 1. A request is open, and this member has not agreed: agree.
    /// 2. A request is open: the leader creates the CA once all members have agreed. The others
    ///    wait.
    /// 3. A CA is published: install it, unless this board already has it.
    /// 4. None is published, but the leader has one: publish it.
    fn next_rotation_step(&self) -> Option<CaRotationStep> {
        let state = self.https_ca.borrow();
        let HttpsCa { row, certificate, .. } = &*state;
        if row.wanted.is_empty() && certificate.is_empty() && !self.engine.is_leader() {
            return None;
        }
        let board_tls = self.board_tls.borrow();
        let tls = board_tls.as_ref().filter(|tls| tls.has_certificate())?;
        let membership = self.engine.membership();
        let mut members = membership.members();
        match tls.https_ca() {
            _ if !row.wanted.is_empty() && !state.has_agreed(self.engine.id()) => {
                Some(CaRotationStep::Agree(row.wanted.clone()))
            }
            _ if !row.wanted.is_empty() => {
                let can_create = self.engine.is_leader() && tls.ca_fingerprint().is_some();
                (can_create && members.all(|id| state.has_agreed(id)))
                    .then_some(CaRotationStep::Create)
            }
            own if !certificate.is_empty() => (own.as_ref() != Some(certificate))
                .then(|| CaRotationStep::Install(certificate.clone())),
            Some(own) if self.engine.is_leader() => Some(CaRotationStep::Publish(own)),
            _ => None,
        }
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
        let result = match step {
            CaRotationStep::Agree(request_id) => {
                let key = format!("{ACCESS_PREFIX}{CA_ROW}.{}", self.engine.id());
                let row = put(key, request_id.into_bytes().into(), LeaseId::NONE);
                self.engine.internal_write(vec![row]).await
            }
            CaRotationStep::Create => {
                let ca = self.with_board_tls(TlsIdentity::renew_https_ca).await?;
                log::info!(
                    "created a new HTTPS CA. Clients that trust only the old CA need a new access token"
                );
                self.publish_https_ca(&ca).await
            }
            CaRotationStep::Install(ca) => {
                self.with_board_tls(move |tls| tls.install_https_ca(&ca)).await?;
                log::info!("this board now serves HTTPS with a certificate from the new CA");
                Ok(())
            }
            CaRotationStep::Publish(ca) => self.publish_https_ca(&ca).await,
        };
        result.map_err(RotationError::Write)
    }

    async fn publish_https_ca(&self, ca: &[u8]) -> Result<(), Error> {
        let agreed = delete(KeyRange::prefix(format!("{ACCESS_PREFIX}{CA_ROW}.").as_bytes()));
        let row = HttpsCaRow { wanted: String::new(), certificate: hex(ca), ..self.https_ca_row() };
        self.write_row(&row, vec![agreed]).await
    }
}
