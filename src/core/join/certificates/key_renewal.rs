//! Replaces the TLS key with which this member authenticates to its peers, for example after the
//! key may have leaked. Peers know the key by its hash in the replicated *member table*, so the
//! disk and that table must both change:
//!
//! 1. The member checks that a quorum responds, and creates a new key.
//! 2. The key is signed with the CA key, locally or by another voter.
//! 3. The key replaces the old key on disk. New connections use it from now on.
//! 4. An `Identify` command stores the key in the member table, which revokes the old key.
//!
//! A renewal that is interrupted before step 3 changes nothing. After that step it always
//! completes. A peer that does not know the new key yet accepts it because the old key signed it,
//! and `resume_renewal` retries until the member table is updated.
//!
//! To renew another member's key, a member writes an empty *renewal row* to the store (see
//! `RENEWAL_PREFIX`). The other member renews its key and deletes the row, or writes the reason for
//! a failure into it.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::Duration;

use async_io::Timer;
use solder_base::blocking::unblock;
use solder_base::types::reserved::{ACCESS_PREFIX, RENEWAL_PREFIX};
use solder_base::types::{Bytes, Command, Error, Forming, LeaseId, NodeId, crash_point, hex};
use solder_engine::storage::token_feed::TokenRow;
use solder_event_loop::internal_keys::{delete_key, put};
use solder_peer::{StagedKey, TlsIdentity};

use super::{CertificateError, Certificates};

/// How long to wait for another member to renew its key. It is below the CLI's timeout of 5 s.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(4);

/// The pause after the result of a requested renewal could not be written.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Why a member's key was not renewed.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    #[error(
        "this member has no key to renew. Either its peers do not use TLS, or it uses \
         --peer-cert-file and --peer-key-file. You can replace those files while the member runs"
    )]
    NoKey,
    #[error("the cluster is still forming. Renew keys after all its boards have joined")]
    StillForming,
    /// The other member has failed, and has sent this reason.
    #[error("{0}")]
    Remote(String),
    #[error(
        "{name} did not renew its key within {} s. The board is offline or unreachable. Run \
         `solder member renew-key` on that board",
        RENEWAL_TIMEOUT.as_secs()
    )]
    NoResponse { name: String },
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// A request to the cluster has failed.
    #[error(transparent)]
    Failed(#[from] Error),
}

/// A new key that is signed but not installed yet.
struct CertifiedKey {
    current: TlsIdentity,
    next: StagedKey,
    certificate: Bytes,
}

impl Certificates {
    /// Makes a new key for this member. Returns its SHA-256 once the member table has it.
    pub async fn renew_key(&self) -> Result<Bytes, RenewalError> {
        // A renewal starts from the files.
        self.check_files().await?;
        let key_guard = self.lock_keys().await;
        self.check_renewal()?;

        // A member that was removed, or cannot reach the others, fails here, before anything has
        // changed.
        self.engine.read_barrier().await?;

        // The guard moves to each thread, so the keys stay locked if this future is dropped.
        let dir = self.engine.dir.tls_dir();
        let started = unblock(move || {
            let (current, next) = TlsIdentity::begin_renewal(&dir)?;
            Ok::<_, CertificateError>((current, next, key_guard))
        });
        let (current, next, key_guard) = started.await?;

        let CertifiedKey { mut current, next, certificate } =
            self.certify_key(current, next).await?;

        // If the client disconnects, this future is dropped but the thread finishes. So the thread
        // leaves the new key in `renewed_tls`, where `resume_renewal` also finds it.
        let renewed = self.renewed_tls.clone();
        let saved = unblock(move || {
            current.finish_renewal(next, &certificate)?;
            *renewed.lock().unwrap_or_else(PoisonError::into_inner) = Some(current);
            Ok::<_, CertificateError>(key_guard)
        });
        let _key_guard = saved.await?;

        self.install_renewed_key();
        self.publish_key().await?;
        // Tests can abort the process here.
        crash_point("renewal: told");
        Ok(self.own_key().unwrap_or_default())
    }

    /// Asks the member `id` to renew its key, and returns the SHA-256 of the new key.
    pub async fn renew_member_key(&self, id: NodeId) -> Result<Bytes, RenewalError> {
        if id == self.engine.id() {
            return self.renew_key().await;
        }

        let old_key = self.listed_key(id).ok_or(Error::MemberNotFound)?;
        self.write_renewal_row(id, Bytes::new()).await?;

        let has_key_changed = || self.listed_key(id).as_ref() != Some(&old_key);
        let is_finished = || has_key_changed() || self.renewal_failure(id).is_some();
        self.engine.wait_with_timeout(RENEWAL_TIMEOUT, is_finished).await;
        let new_key = self.listed_key(id).filter(|key| *key != old_key);
        let failure = self.renewal_failure(id);

        // Delete the request, so that an offline member does not act on it when it returns much
        // later.
        self.delete_renewal_row(id).await?;

        if let Some(new_key) = new_key {
            return Ok(new_key);
        }
        if let Some(reason) = failure {
            return Err(RenewalError::Remote(String::from_utf8_lossy(&reason).into_owned()));
        }
        let name = self.engine.member_table().name(id).to_owned();
        Err(RenewalError::NoResponse { name })
    }

    /// Background task that renews the key when another member requests it.
    pub(super) async fn renew_on_request(&self) {
        let own_id = self.engine.id();
        let is_requested = || self.renewal_request(own_id).is_some_and(|value| value.is_empty());

        loop {
            self.renewal_waiters.wait_until(is_requested).await;

            let result = match self.renew_key().await {
                Ok(_) => self.delete_renewal_row(own_id).await,
                Err(error) => {
                    log::warn!("cannot renew this board's key as another board requested: {error}");
                    let reason = error.to_string().into_bytes();
                    self.write_renewal_row(own_id, reason.into()).await
                }
            };
            if let Err(error) = result {
                log::debug!("cannot report the result of the key renewal yet: {error}");
                Timer::after(RETRY_DELAY).await;
            }
        }
    }

    /// Returns `Some` if `member` has been asked to renew its key. The value is empty, or says why
    /// it has not renewed.
    fn renewal_request(&self, member: NodeId) -> Option<Bytes> {
        self.renewals.borrow().get(&member.to_string()).cloned()
    }

    /// The reason that `member` has given for not renewing its key.
    fn renewal_failure(&self, member: NodeId) -> Option<Bytes> {
        self.renewal_request(member).filter(|reason| !reason.is_empty())
    }

    async fn write_renewal_row(&self, member: NodeId, value: Bytes) -> Result<(), Error> {
        let renewal = put(renewal_key(member), value, LeaseId::NONE);
        self.engine.internal_keys().write(vec![renewal]).await
    }

    async fn delete_renewal_row(&self, member: NodeId) -> Result<(), Error> {
        self.engine.internal_keys().write(vec![delete_key(&renewal_key(member))]).await
    }

    /// The hash of a member's key according to the member table.
    pub(super) fn listed_key(&self, member: NodeId) -> Option<Bytes> {
        self.engine.member_table().row(member).map(|row| row.key.clone())
    }

    /// Checks that this member has a key, and that the cluster can register a new key.
    fn check_renewal(&self) -> Result<(), RenewalError> {
        if self.has_lost_certificates() {
            return Err(CertificateError::LostCertificates.into());
        }
        if !self.has_certificate() {
            return Err(RenewalError::NoKey);
        }
        if self.engine.cluster_settings().forming != Forming::Done {
            return Err(RenewalError::StillForming);
        }

        // The cluster's feature level must allow this command. Only its kind matters for the check,
        // so the key is empty.
        let command = self.identify_command(Bytes::new());
        if !self.engine.status().is_supported_by_all(&command) {
            return Err(Error::NotCapable.into());
        }
        Ok(())
    }

    /// Signs the new key locally if this board has the CA key. Otherwise asks a voter to sign it.
    async fn certify_key(
        &self,
        current: TlsIdentity,
        next: StagedKey,
    ) -> Result<CertifiedKey, CertificateError> {
        if !current.has_ca_key() {
            let connections = &self.engine.connections;
            let request =
                connections.with_peers(|peers| peers.request_certificate(next.public_key()))?;
            let certificate = request.await?;
            return Ok(CertifiedKey { current, next, certificate });
        }

        let own_id = self.engine.id();
        let signed = unblock(move || {
            let certificate = current.issue_certificate(&next.public_key(), own_id)?;
            Ok(CertifiedKey { current, next, certificate })
        });
        signed.await
    }

    /// Finishes an interrupted renewal.
    pub(super) async fn resume_renewal(&self) {
        // If the keys are locked, a renewal may still be running.
        let Some(_key_guard) = self.key_lock.try_lock_arc() else { return };

        self.install_renewed_key();
        if self.engine.status().has_leader()
            && let Err(error) = self.publish_key().await
        {
            log::debug!("cannot register this board's key with the cluster yet: {error}");
        }
    }

    /// Puts this board's key into the member table.
    async fn publish_key(&self) -> Result<(), Error> {
        let Some(key) = self.own_key() else { return Ok(()) };
        let Some(old_key) = self.listed_key(self.engine.id()) else { return Ok(()) };
        if old_key == key {
            return Ok(());
        }

        self.engine.propose(&self.identify_command(key.clone())).await?;

        let hash = hex(&key);
        if old_key.is_empty() {
            log::info!("this board's TLS key is registered with the cluster: SHA-256 {hash}");
        } else {
            log::info!("TLS key renewed, old key revoked: new SHA-256 {hash}");
        }
        Ok(())
    }

    /// Builds the command that registers `key`. The command also sets `board`, the hardware ID by
    /// which the cluster recognizes a board that returns without its data.
    ///
    /// Only the first registration computes that ID. A renewal repeats the stored value, because
    /// the cluster may have cleared the ID after it found two boards that share it.
    pub(crate) fn identify_command(&self, key: Bytes) -> Command {
        let member = self.engine.id();
        if let Some(row) = self.engine.member_row(member)
            && !row.key.is_empty()
        {
            return Command::Identify { member, key, board: row.board };
        }

        let options = self.engine.options();
        let board = match &options.membership.peer_network {
            Some(network) => options.hardware.fingerprint(network.port()),
            None => Bytes::new(),
        };
        Command::Identify { member, key, board }
    }

    /// Starts using a renewed key that another thread has written to disk.
    pub(super) fn install_renewed_key(&self) {
        let renewed = self.renewed_tls.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(tls) = renewed {
            self.set_board_tls(tls);
        }
    }

    /// Returns the key hash that belongs in the member table, or `None` if this board has no
    /// certified key.
    fn own_key(&self) -> Option<Bytes> {
        if self.has_certificate() { self.key_hash() } else { None }
    }
}

fn renewal_key(member: NodeId) -> String {
    format!("{ACCESS_PREFIX}{RENEWAL_PREFIX}{member}")
}

/// Picks the renewal requests from the rows under `ACCESS_PREFIX`, and returns them by member id.
pub(super) fn read_requests(rows: &[TokenRow]) -> BTreeMap<String, Bytes> {
    let mut requests = BTreeMap::new();
    for row in rows {
        if let Some(member) = row.name.strip_prefix(RENEWAL_PREFIX) {
            requests.insert(member.to_owned(), row.value.clone());
        }
    }
    requests
}
