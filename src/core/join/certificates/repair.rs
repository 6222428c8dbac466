//! Checks and repairs `member.toml` and the files in `tls/` while the member runs.
//!
//! A file that is damaged after the start is rewritten from memory. These are the sources for a
//! file that was damaged before:
//!
//! | file | source | module |
//! |---|---|---|
//! | `ca.crt` | any member | here |
//! | `member.crt` | this board's CA key, or else a voter | here |
//! | `ca.key`, `https-ca.key` | a voter | `ca_key` |
//! | `https-ca.crt` | the store | `https_ca` |
//! | `member.toml` | the WAL and the store | `solder_datadir::offline` |
//!
//! A board that lacks one of the first two runs like a board that is cut off.

use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::blocking::unblock;
use solder_base::logging::RateLimit;
use solder_peer::{KeyFile, TlsIdentity};

use super::{CertificateError, Certificates, FileDamage, SmallFile};

/// The delay between attempts doubles within these limits. The first attempt may come before the
/// member knows its peers, and later attempts may dial every member.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// A repair usually ends by then, so no advice is logged before.
const WARN_AFTER: Duration = Duration::from_secs(5);

impl Certificates {
    /// The files that were found damaged at startup or later, including the repaired files.
    pub fn file_damage(&self) -> Vec<FileDamage> {
        self.damage.borrow().list()
    }

    /// Reads the files from the disk, on another thread, and returns those that were damaged. With
    /// `RecoveryOptions::auto_repair`, also rewrites them from memory. Writes nothing else.
    pub async fn check_files(&self) -> Result<Vec<FileDamage>, CertificateError> {
        let before = self.file_damage();
        self.check_identity_file().await?;
        if self.key_hash().is_some() {
            self.with_board_tls(TlsIdentity::check_files).await?;
        }

        // `repair_files` may already have repaired a file that this check found damaged.
        let is_new = |damage: &FileDamage| {
            !before.iter().any(|known| known.file == damage.file && known.count == damage.count)
        };
        let mut found = self.file_damage();
        found.retain(|damage| !damage.is_repaired || is_new(damage));
        if found.is_empty() || !self.may_repair() {
            return Ok(found);
        }

        if let Err(error) = self.repair_locally().await {
            // `repair_files` retries, and reports the error.
            log::debug!("cannot rewrite a damaged file yet: {error}");
        }
        for damage in &mut found {
            damage.is_repaired = !self.damage.borrow().is_pending(damage.file);
        }
        Ok(found)
    }

    async fn check_identity_file(&self) -> Result<(), CertificateError> {
        let file = self.engine.dir.identity_file();
        if let Some(is_damaged) = unblock(move || file.is_damaged()).await? {
            self.record_damage(SmallFile::Identity, is_damaged);
        }
        Ok(())
    }

    /// Background task that retries until no file is damaged.
    pub(super) async fn repair_files(&self) {
        let first_pending = || self.damage.borrow().first_pending();
        loop {
            self.damage_waiters.wait_until(|| self.may_repair() && first_pending().is_some()).await;

            let mut warnings = RateLimit::backing_off().not_before(Instant::now() + WARN_AFTER);
            let mut delay = RETRY_DELAY_MIN;
            loop {
                let result = Box::pin(self.try_repair()).await;
                let Some(file) = first_pending() else { break };
                if warnings.try_acquire_for(file, Instant::now()).is_some() {
                    self.warn_about_pending(file, result.err());
                }

                Timer::after(delay).await;
                delay = (delay * 2).min(RETRY_DELAY_MAX);
            }
        }
    }

    async fn try_repair(&self) -> Result<(), CertificateError> {
        self.repair_locally().await?;
        if !self.has_lost_certificates() {
            return Ok(());
        }

        let tls = self.board_tls()?;
        let request =
            self.engine.connections.with_peers(|peers| peers.request_lost_certificates(tls))?;
        let replacement = request.await?;
        self.with_board_tls(move |tls| tls.restore_certificates(&replacement)).await?;
        self.repair_locally().await
    }

    /// Makes the repairs that need no other board.
    async fn repair_locally(&self) -> Result<(), CertificateError> {
        if self.damage.borrow().is_pending(SmallFile::Identity) {
            let file = self.engine.dir.identity_file();
            unblock(move || file.save()).await?;
            self.check_identity_file().await?;
        }
        let Some(key) = self.key_hash() else { return Ok(()) };

        // If the cluster lists another key, then the key file may be the wrong one.
        let me = self.engine.id();
        let may_certify =
            self.listed_key(me).is_none_or(|listed| listed.is_empty() || listed == key);
        let is_learner = self.engine.status().has_leader() && self.engine.status().is_learner(me);

        let repair = move |tls: &mut TlsIdentity| {
            if may_certify {
                tls.reissue_own_certificate(me)?;
            }
            tls.rewrite_damaged()?;
            if is_learner { tls.set_aside_damaged_ca_keys() } else { Ok(()) }
        };
        self.with_board_tls(repair).await
    }

    fn may_repair(&self) -> bool {
        self.engine.options().recovery.auto_repair
    }

    /// False for a damaged file while automatic repair is off.
    pub(super) fn may_replace(&self, file: KeyFile) -> bool {
        self.may_repair() || !self.damage.borrow().is_pending(SmallFile::Tls(file))
    }

    pub(super) fn record_damage(&self, file: SmallFile, is_damaged: bool) {
        let has_changed = self.damage.borrow_mut().update(file, is_damaged);
        if !has_changed {
            return;
        }
        self.damage_waiters.wake_all();

        let data_dir = &self.engine.options().data_dir;
        let describe = |file: SmallFile| (file.path(data_dir).display().to_string(), file.fix());
        self.health.set_damaged_file(self.damage.borrow().first_pending().map(describe));

        let path = file.path(data_dir);
        let path = path.display();
        if !is_damaged {
            log::info!("repaired {path}");
            self.engine.repairs().on_repaired(&path.to_string());
        } else if self.may_repair() {
            log::warn!("{path} is damaged or missing. Repairing it");
        } else {
            log::warn!(
                "{path} is damaged or missing. Solder leaves it unchanged, because `auto-repair` \
                 is false"
            );
        }
    }

    fn warn_about_pending(&self, file: SmallFile, error: Option<CertificateError>) {
        let path = file.path(&self.engine.options().data_dir);
        let reason = error.map_or("no member has sent it".to_owned(), |error| error.to_string());
        log::warn!("cannot repair {} yet: {reason}. To fix this, {}", path.display(), file.fix());
    }
}
