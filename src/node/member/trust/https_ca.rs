//! Replaces the HTTPS CA after a voter's SD card was stolen, because the card holds the old CA key.
//!
//! ```text
//!   an operator runs `member remove --stolen`  --> row ~ca: wanted
//!   each member that supports this agrees      --> row ~ca.MEMBER: agreed
//!   all have agreed: the leader creates the CA --> row ~ca: the certificate
//!   each member installs the CA and gets a new HTTPS certificate; voters also fetch the key (`ca_key`)
//! ```
//!
//! The rows are stored with the access tokens, so all members see changes immediately. Version 0.1 skips these rows
//! and never agrees.

use std::time::Duration;

use async_io::Timer;
use solder_base::types::{Bytes, Error, KeyRange, LeaseId, TxnOp, hex};

use crate::{
    member::{
        board::secret::draw,
        engine::{
            core::Core,
            handle::CertificateHandle,
            https_ca::{HttpsCa, ROW, Row},
        },
        requests::own_keys::{delete, put},
        threads::access_feed::ACCESSES,
    },
    peer::BoardTls,
};

/// The pause after each step, whether it has succeeded or not.
const PAUSE: Duration = Duration::from_secs(1);

/// What this member has to do next.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Agree(String),
    Make,
    /// Install this certificate of a new CA that another member created.
    TakeOver(Bytes),
    /// Publish this CA certificate. After a restore, only this board has it.
    Tell(Bytes),
}

impl CertificateHandle<'_> {
    /// Requests a new HTTPS CA, which the leader creates once all members have agreed. Returns false if the cluster has
    /// no CA.
    pub async fn want_https_ca(self) -> Result<bool, Error> {
        if self.engine.trust.borrow().as_ref().is_none_or(|tls| tls.pin().is_none()) {
            return Ok(false);
        }
        let row = Row { wanted: hex(draw()), ..self.https_ca_row() };
        self.write_row(&row, Vec::new()).await.map(|()| true)
    }

    fn https_ca_row(self) -> Row {
        let row = self.engine.look(|core| core.accesses.https_ca().row.clone());
        Row { cluster: self.engine.identity.cluster.to_string(), ..row }
    }

    async fn write_row(self, row: &Row, others: Vec<TxnOp>) -> Result<(), Error> {
        let value: Bytes = serde_json::to_vec(row).expect("text").into();
        let put = put(format!("{ACCESSES}{ROW}"), value, LeaseId::NONE);
        self.member.change(Vec::new(), [others, vec![put]].concat()).await.map(drop)
    }

    fn step(self, core: &Core) -> Option<Step> {
        let HttpsCa { row, certificate, .. } = core.accesses.https_ca();
        if row.wanted.is_empty() && certificate.is_empty() && !core.is_leader() {
            return None;
        }
        let trust = self.engine.trust.borrow();
        let tls = trust.as_ref().filter(|tls| tls.has_certificate())?;
        let known = core.accesses.https_ca();
        let mut members = core.membership().members();
        match tls.https_ca() {
            _ if !row.wanted.is_empty() && !known.has_agreed(self.member.id()) => {
                Some(Step::Agree(row.wanted.clone()))
            }
            _ if !row.wanted.is_empty() => {
                let makes = core.is_leader() && tls.pin().is_some() && members.all(|id| known.has_agreed(id));
                makes.then_some(Step::Make)
            }
            own if !certificate.is_empty() => {
                (own.as_ref() != Some(certificate)).then(|| Step::TakeOver(certificate.clone()))
            }
            Some(own) if core.is_leader() => Some(Step::Tell(own)),
            _ => None,
        }
    }

    /// Background task that performs this member's steps in replacing the CA.
    pub(crate) async fn tend_https_ca<T>(self) -> T {
        loop {
            let step = self.engine.find_at_a_tick(|core| self.step(core)).await;
            if let Err(error) = self.take(step).await {
                log::debug!("the new CA for https has to wait: {error}");
            }
            Timer::after(PAUSE).await;
        }
    }

    async fn take(self, step: Step) -> Result<(), String> {
        let told = match step {
            Step::Agree(wanted) => {
                let row = put(
                    format!("{ACCESSES}{ROW}.{}", self.member.id()),
                    wanted.into_bytes().into(),
                    LeaseId::NONE,
                );
                self.member.change(Vec::new(), vec![row]).await.map(drop)
            }
            Step::Make => {
                let ca = self.with_board_tls(BoardTls::renew_https_ca).await?;
                log::info!(
                    "made a new CA for https: clients that know the boards by the old one need a new access"
                );
                self.tell_https_ca(&ca).await
            }
            Step::TakeOver(ca) => {
                self.with_board_tls(move |tls| tls.keep_https_ca(&ca)).await?;
                log::info!("this board serves https with a certificate of the new CA from now on");
                Ok(())
            }
            Step::Tell(ca) => self.tell_https_ca(&ca).await,
        };
        told.map_err(|error| error.to_string())
    }

    async fn tell_https_ca(self, ca: &[u8]) -> Result<(), Error> {
        let agreed = delete(KeyRange::prefix(format!("{ACCESSES}{ROW}.").as_bytes()));
        let row = Row { wanted: String::new(), certificate: hex(ca), ..self.https_ca_row() };
        self.write_row(&row, vec![agreed]).await
    }

    /// Changes this board's keys on the disk.
    pub(super) async fn with_board_tls<T: Send + 'static>(
        self,
        change: impl FnOnce(&mut BoardTls) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        // The lock prevents a concurrent renewal of this board's key.
        let _place = self.engine.opening.lock_arc().await;
        let dir = self.engine.tls_dir();
        let changed = smol::unblock(move || {
            let mut tls = BoardTls::open(&dir)?.ok_or("this board's keys are missing")?;
            let done = change(&mut tls)?;
            Ok::<_, String>((tls, done))
        });
        let (tls, done) = changed.await?;
        *self.engine.trust.borrow_mut() = Some(tls);
        Ok(done)
    }
}
