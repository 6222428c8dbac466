//! Renewal of this member's TLS key.
//!
//! ```text
//!   a quorum responds  --> create a new key --> get it signed with the CA key, locally or by another voter
//!                      --> it replaces the old key on disk; new connections use it from now on
//!                      --> Identify: the member table has the new key, and the old one is revoked
//! ```
//!
//! A renewal that is interrupted before the new key is installed changes nothing. After that point
//! it always completes. A peer that does not know the new key yet accepts it because the old key
//! signed it (`peer`), and `resume_renewal` retries until the member table is updated.
//!
//! To renew another member's key, a member writes an empty row under `renewal_key`. That member
//! renews its key and deletes the row, or writes the reason for a failure into it. `Identify` is
//! the command that stores a member's key hash and hardware id in the member table.

use std::sync::PoisonError;
use std::time::Duration;

use async_io::Timer;
use solder_base::types::{Bytes, Command, Error, LeaseId, MemberRow, NodeId, crash_point, hex};

use super::InviteError;
use crate::member::engine::core::Core;
use crate::member::engine::event_loop::Engine;
use crate::member::engine::handle::{CertificateHandle, Member};
use crate::member::engine::token_cache::RENEWAL_PREFIX;
use crate::member::requests::internal_keys::{delete_key, put};
use crate::member::threads::token_feed::ACCESS_PREFIX;
use crate::peer::{StagedKey, TlsIdentity};

/// How long to wait for another member to renew its key. It is below the CLI's timeout of 5 s.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(4);

const RETRY_DELAY: Duration = Duration::from_secs(1);

impl CertificateHandle<'_> {
    /// Makes a new key for this member. Returns its SHA-256 once the member table has it.
    pub async fn renew_key(self) -> Result<Bytes, InviteError> {
        let refused = InviteError::Refused;
        let key_guard = self.engine.key_lock.lock_arc().await;
        self.check_renewal()?;
        // A member that was removed, or cannot reach the others, fails here, before anything has
        // changed.
        self.member.read_barrier().await?;
        let dir = self.engine.tls_dir();
        let started = smol::unblock(move || {
            TlsIdentity::begin_renewal(&dir).map(|started| (started, key_guard))
        });
        let ((tls, staged_key), key_guard) = started.await.map_err(refused)?;
        let (mut tls, staged_key, certificate) =
            self.certify_key(tls, staged_key).await.map_err(refused)?;
        let renewed = self.engine.renewed_tls.clone();
        // The thread finishes even if the client disconnects.
        let saved = smol::unblock(move || {
            tls.finish_renewal(staged_key, &certificate)?;
            *renewed.lock().unwrap_or_else(PoisonError::into_inner) = Some(tls);
            Ok(key_guard)
        });
        let _key_guard = saved.await.map_err(refused)?;
        self.engine.install_renewed_key();
        self.publish_key().await?;
        crash_point("renewal: told");
        Ok(self.engine.own_key().unwrap_or_default())
    }

    /// Asks the member `id` to renew its key, and returns the SHA-256 of the new key.
    pub async fn renew_member_key(self, id: NodeId) -> Result<Bytes, InviteError> {
        if id == self.member.id() {
            return self.renew_key().await;
        }
        let key_of = |core: &Core| core.member_table.row(id).map(|row| row.key.clone());
        let Some(before) = self.engine.with_core(|core| key_of(core)) else {
            return Err(Error::MemberNotFound.into());
        };
        let row = renewal_key(id);
        self.member.internal_write(vec![put(row.clone(), Bytes::new(), LeaseId::NONE)]).await?;
        let refusal = |core: &Core| core.tokens.renewal(id).filter(|why| !why.is_empty()).cloned();
        let is_finished =
            |core: &mut Core| key_of(core).as_ref() != Some(&before) || refusal(core).is_some();
        self.engine.wait_with_timeout(RENEWAL_TIMEOUT, is_finished).await;
        let (key, why) = self.engine.with_core(|core| (key_of(core), refusal(core)));
        // Delete the request, so that an offline member does not act on it when it returns much
        // later.
        self.member.internal_write(vec![delete_key(&row)]).await?;
        match (key, why) {
            (Some(key), _) if key != before => Ok(key),
            (_, Some(why)) => Err(InviteError::Refused(String::from_utf8_lossy(&why).into_owned())),
            _ => Err(InviteError::Refused(format!(
                "{} did not renew its key within {} s. The board is offline, is unreachable, or runs an \
                 older version. Run `solder member renew-key` on that board",
                self.engine.with_core(|core| core.member_table.name(id).to_owned()),
                RENEWAL_TIMEOUT.as_secs()
            ))),
        }
    }

    /// Background task that renews the key when another member requests it.
    pub(crate) async fn renew_on_request<T>(self) -> T {
        let me = self.member.id();
        loop {
            let is_requested =
                |core: &Core| core.tokens.renewal(me).is_some_and(|why| why.is_empty());
            self.member.auth().wait_until(is_requested).await;
            let result = match self.renew_key().await {
                Ok(_) => self.member.internal_write(vec![delete_key(&renewal_key(me))]).await,
                Err(error) => {
                    let why = error.to_string();
                    log::warn!("cannot renew this board's key as another board requested: {why}");
                    let why = put(renewal_key(me), why.into_bytes().into(), LeaseId::NONE);
                    self.member.internal_write(vec![why]).await
                }
            };
            if let Err(error) = result {
                log::debug!("cannot report the result of the key renewal yet: {error}");
                Timer::after(RETRY_DELAY).await;
            }
        }
    }

    fn check_renewal(self) -> Result<(), InviteError> {
        let refused = |why: &str| Err(InviteError::Refused(why.into()));
        if !self.engine.board_tls.borrow().as_ref().is_some_and(TlsIdentity::has_certificate) {
            return refused(
                "this member has no key to renew. Either its peers do not use TLS, or it uses \
                 --peer-cert-file and --peer-key-file. You can replace those files while the member runs",
            );
        }
        if self.engine.with_core(|core| core.member_table.cluster.forming != 0) {
            return refused(
                "the cluster is still forming. Renew keys after all its boards have joined",
            );
        }
        // Only the kind of command matters for this check, so the key is empty.
        let command = identify_command(self.member, Bytes::new());
        let is_supported = self.engine.with_core(|core| core.is_supported_by_all(&command));
        if is_supported { Ok(()) } else { Err(Error::NotCapable.into()) }
    }

    /// Signs the new key locally if this board has the CA key. Otherwise asks a voter to sign it.
    async fn certify_key(
        self,
        board: TlsIdentity,
        next: StagedKey,
    ) -> Result<(TlsIdentity, StagedKey, Bytes), String> {
        if !board.has_ca_key() {
            let request =
                self.engine.with_peers(|peers| Ok(peers.request_certificate(next.public_key())))?;
            let certificate = request.await?;
            return Ok((board, next, certificate));
        }
        let me = self.member.id();
        let signed = smol::unblock(move || {
            let certificate = board.issue_certificate(&next.public_key(), me)?;
            Ok((board, next, certificate))
        });
        signed.await
    }

    /// Finishes an interrupted renewal.
    pub(super) async fn resume_renewal(self) {
        let Some(_key_guard) = self.engine.key_lock.try_lock_arc() else { return };
        self.engine.install_renewed_key();
        if self.member.health().has_leader()
            && let Err(error) = self.publish_key().await
        {
            log::debug!("cannot register this board's key with the cluster yet: {error}");
        }
    }

    /// Puts this board's key into the member table.
    async fn publish_key(self) -> Result<(), Error> {
        let me = self.member.id();
        let Some(key) = self.engine.own_key() else { return Ok(()) };
        let listed =
            self.engine.with_core(|core| core.member_table.row(me).map(|row| row.key.clone()));
        let Some(old) = listed.filter(|listed| *listed != key) else { return Ok(()) };
        self.engine.propose(&identify_command(self.member, key.clone())).await?;
        let hash = hex(&key);
        if old.is_empty() {
            log::info!("this board's TLS key is registered with the cluster: SHA-256 {hash}")
        } else {
            log::info!("TLS key renewed, old key revoked: new SHA-256 {hash}")
        }
        Ok(())
    }
}

fn renewal_key(member: NodeId) -> String {
    format!("{ACCESS_PREFIX}{RENEWAL_PREFIX}{member}")
}

/// Builds the command that registers `key`. If the member's row already has a key, its hardware ID
/// is kept as it is. An ID that was cleared because another board has the same one must not be
/// restored.
pub(crate) fn identify_command(member: &Member, key: Bytes) -> Command {
    let (me, engine) = (member.id(), &member.engine);
    let has_key = |row: &&MemberRow| !row.key.is_empty();
    let stored =
        engine.with_core(|core| Some(core.member_table.row(me).filter(has_key)?.board.clone()));
    let options = &engine.options;
    let detect = || Some(options.hardware.fingerprint(options.peer_network.as_ref()?.port()));
    let board = stored.or_else(detect).unwrap_or_default();
    Command::Identify { member: me, key, board }
}

impl Engine {
    /// Starts using a renewed key that another thread has written to disk.
    fn install_renewed_key(&self) {
        let renewed = self.renewed_tls.lock().unwrap_or_else(PoisonError::into_inner).take();
        if renewed.is_some() {
            *self.board_tls.borrow_mut() = renewed;
        }
    }

    /// Returns the key hash that belongs in the member table, or `None` if this board has no
    /// certified key.
    fn own_key(&self) -> Option<Bytes> {
        self.board_tls
            .borrow()
            .as_ref()
            .filter(|tls| tls.has_certificate())
            .map(TlsIdentity::key_hash)
    }
}
