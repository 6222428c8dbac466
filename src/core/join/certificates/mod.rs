//! Manages a member's keys and certificates: distribution of the CA key, key renewal, and the HTTPS
//! certificate and CA. Also repairs their files.
//!
//! The cluster's certificate authority (*CA*) signs two certificates for each board: one with which
//! members authenticate each other, and one for serving clients over HTTPS. After a voter's SD card
//! was stolen, a separate *HTTPS CA* signs the second kind.

mod authority;
mod ca_key;
mod damage;
mod https_ca;
mod https_ca_rows;
mod https_certificate;
mod https_names;
mod key_renewal;
mod repair;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use futures_lite::FutureExt as _;
use smol::lock::MutexGuardArc;
use solder_base::blocking::unblock;
use solder_base::types::{Bytes, hex};
use solder_datadir::board::record::FileError;
use solder_engine::{Control, EngineEvent};
use solder_event_loop::{EngineHandle, NoPeers, Waiters};
use solder_health::Health;
use solder_peer::{ExchangeError, IdentityError, KeyFile, PeerTlsError, TlsIdentity};

use self::damage::DamageRecord;
pub use self::damage::{FileDamage, SmallFile};
use self::https_ca_rows::HttpsCa;
pub use self::key_renewal::RenewalError;

/// Why a key or a certificate is not available.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("this board has no TLS keys")]
    NoKeys,
    #[error("this board's certificates are damaged, and not repaired yet")]
    LostCertificates,
    #[error("this board has no CA certificate")]
    NoCaCertificate,
    #[error(
        "an SD card was stolen, and this board does not have the new CA for HTTPS yet. Check \
         `solder status`, finish any upgrade of the boards, and try again"
    )]
    StolenCa,
    #[error(
        "its cluster has no CA. If this board does not use a static member list, `solder access \
         new NAME` creates a CA. Otherwise, set --cert-file and --key-file"
    )]
    ClusterWithoutCa,
    #[error("the certificate or its key is missing")]
    MissingHttpsCertificate,
    #[error("this member cannot issue certificates yet")]
    CannotIssue,
    /// Signing another board's key has failed.
    #[error(transparent)]
    Signing(IdentityError),
    #[error("timed out")]
    Timeout,
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
    #[error(transparent)]
    NoPeers(#[from] NoPeers),
    #[error(transparent)]
    PeerTls(#[from] PeerTlsError),
    #[error(transparent)]
    Https(#[from] rustls::Error),
}

/// This member's keys and certificates, and the cluster's CA.
pub struct Certificates {
    engine: Rc<EngineHandle>,
    health: Rc<Health>,
    /// This board's keys and certificates, with which boards authenticate each other. They are
    /// created when the first board is invited.
    board_tls: RefCell<Option<TlsIdentity>>,
    /// The hex-encoded SHA-256 of this board's HTTPS key. Empty if the board has no such key.
    https_key: RefCell<String>,
    /// Held by the task that creates or renews the keys.
    key_lock: Arc<smol::lock::Mutex<()>>,
    /// The thread that wrote renewed keys leaves them here, in case the task that requested them
    /// was dropped.
    renewed_tls: Arc<std::sync::Mutex<Option<TlsIdentity>>>,
    /// The open requests to renew a key, by member id. See `key_renewal`.
    renewals: RefCell<BTreeMap<String, Bytes>>,
    /// The progress of replacing the HTTPS CA.
    https_ca: RefCell<HttpsCa>,
    /// The value of `installed_https_ca` for which this board last had an HTTPS certificate.
    served_https_ca: RefCell<Option<Bytes>>,
    /// Woken when `renewals` may have changed.
    renewal_waiters: Waiters,
    /// Woken when `https_key` or the HTTPS CA may have changed.
    https_waiters: Waiters,
    damage: RefCell<DamageRecord>,
    /// Woken when `damage` has changed.
    damage_waiters: Waiters,
}

impl Certificates {
    pub fn new(
        engine: Rc<EngineHandle>,
        health: Rc<Health>,
        board_tls: Option<TlsIdentity>,
    ) -> Certificates {
        let mut damage = DamageRecord::default();
        if engine.options().recovery.was_identity_repaired {
            damage.update(SmallFile::Identity, true);
            damage.update(SmallFile::Identity, false);
            let path = SmallFile::Identity.path(&engine.options().data_dir);
            engine.repairs().on_repaired(&path.display().to_string());
        }

        let certificates = Certificates {
            engine,
            health,
            board_tls: RefCell::default(),
            https_key: RefCell::default(),
            key_lock: Arc::default(),
            renewed_tls: Arc::default(),
            renewals: RefCell::default(),
            https_ca: RefCell::default(),
            served_https_ca: RefCell::default(),
            renewal_waiters: Waiters::default(),
            https_waiters: Waiters::default(),
            damage: RefCell::new(damage),
            damage_waiters: Waiters::default(),
        };
        if let Some(tls) = board_tls {
            certificates.set_board_tls(tls);
        }
        certificates
    }

    /// Runs the background tasks. Never returns.
    pub async fn run(&self) {
        self.fetch_when_needed()
            .or(self.distribute_to_learners())
            .or(self.renew_on_request())
            .or(self.rotate_https_ca())
            .or(self.repair_files())
            .await;
    }

    /// Reloads the state of CA replacement and key renewal. Members coordinate both through hidden
    /// keys that are stored with the access tokens, and that arrive as `AccessRows`.
    pub fn handle_event(&self, event: &EngineEvent) {
        let EngineEvent::AccessRows { rows, cluster_ids } = event else { return };

        let cluster_ids = cluster_ids.map(|id| id.to_string());
        self.https_ca.replace(HttpsCa::read(rows, &cluster_ids));
        self.https_waiters.wake_all();

        self.renewals.replace(key_renewal::read_requests(rows));
        self.renewal_waiters.wake_all();
    }

    /// The SHA-256 of this board's key, or `None` if it has no key.
    pub(crate) fn key_hash(&self) -> Option<Bytes> {
        self.board_tls.borrow().as_ref().map(TlsIdentity::key_hash)
    }

    /// Returns whether this board's key is certified, so that its peers know it by that key.
    pub(crate) fn has_certificate(&self) -> bool {
        self.board_tls.borrow().as_ref().is_some_and(TlsIdentity::has_certificate)
    }

    fn has_lost_certificates(&self) -> bool {
        self.board_tls.borrow().as_ref().is_some_and(TlsIdentity::has_lost_certificates)
    }

    /// Whether this board's cluster has a CA. The board may still lack the CA key, and its copy of
    /// the CA certificate may be damaged.
    pub fn has_ca(&self) -> bool {
        self.ca_fingerprint().is_ok() || self.has_lost_certificates()
    }

    /// Returns whether this board has the CA key, which it needs to admit other boards.
    pub(crate) fn has_ca_key(&self) -> bool {
        self.board_tls.borrow().as_ref().is_some_and(TlsIdentity::has_ca_key)
    }

    /// The hex-encoded fingerprint of the CA that members trust.
    pub(crate) fn ca_fingerprint(&self) -> Result<String, CertificateError> {
        let fingerprint = self.board_tls.borrow().as_ref().and_then(TlsIdentity::ca_fingerprint);
        fingerprint.map(hex).ok_or(CertificateError::NoCaCertificate)
    }

    /// The hex-encoded fingerprint of the CA that clients trust. Fails while a thief may have that
    /// CA's key.
    pub fn https_ca_fingerprint(&self) -> Result<String, CertificateError> {
        if self.awaits_https_ca() {
            return Err(CertificateError::StolenCa);
        }

        let fingerprint =
            self.board_tls.borrow().as_ref().and_then(TlsIdentity::https_ca_fingerprint);
        fingerprint.map(hex).ok_or(CertificateError::NoCaCertificate)
    }

    /// The hex-encoded SHA-256 of this board's HTTPS key. Empty if the board has no such key.
    pub fn https_key(&self) -> String {
        self.https_key.borrow().clone()
    }

    /// Waits until `condition` holds. It is checked again whenever `https_key` may have changed.
    pub async fn wait_on_https_key(&self, condition: impl FnMut() -> bool) {
        self.https_waiters.wait_until(condition).await;
    }

    /// Derives a secret from this board's key. Returns `None` if the board has no key.
    pub fn derive_secret(&self, purpose: &[u8]) -> Option<[u8; 16]> {
        let board_tls = self.board_tls.borrow();
        let tls = board_tls.as_ref()?;
        Some(tls.derive_secret(purpose))
    }

    /// Keeps other tasks from creating or changing the keys until the guard is dropped.
    pub(crate) async fn lock_keys(&self) -> MutexGuardArc<()> {
        self.key_lock.lock_arc().await
    }

    /// A copy of this board's keys, for another thread. Unlike the files, it cannot be damaged.
    fn board_tls(&self) -> Result<TlsIdentity, CertificateError> {
        self.board_tls.borrow().clone().ok_or(CertificateError::NoKeys)
    }

    /// Changes this board's keys, in memory and on the disk.
    async fn with_board_tls<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut TlsIdentity) -> Result<T, IdentityError> + Send + 'static,
    ) -> Result<T, CertificateError> {
        let key_guard = self.lock_keys().await;
        self.install_renewed_key();

        // The guard moves to the thread, so the keys stay locked if this future is dropped.
        let mut tls = self.board_tls()?;
        let changed = unblock(move || change(&mut tls).map(|output| (tls, output, key_guard)));

        let (tls, output, _key_guard) = changed.await?;
        self.set_board_tls(tls);
        Ok(output)
    }

    fn set_board_tls(&self, tls: TlsIdentity) {
        for file in KeyFile::ALL {
            self.record_damage(SmallFile::Tls(file), tls.damaged().contains(&file));
        }

        // The leader delays a learner's automatic promotion for the CA key only if it can send it.
        self.engine.control(Control::CanSendCaKey(tls.has_ca_key()));
        self.board_tls.replace(Some(tls));
        self.https_waiters.wake_all();
    }
}
