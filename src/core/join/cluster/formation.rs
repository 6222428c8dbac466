//! Founds a cluster of several boards that were given the same discovery URL. The *founder* is the
//! board that registered first. It starts alone, and stores the URL's *token*: the record against
//! which it checks that a joining board knows the URL's secret.
//!
//! The cluster setting `forming` tracks the progress. Clients cannot write until it is `Done`.
//!
//! ```text
//!   NotReady --`start_formation` stores the token--> Boards(3) --3 boards have joined--> Done
//! ```
//!
//! The engine takes the last step (`engine/policy/formation`). The token expires with a lease, but
//! boards may be powered on weeks apart. So `wait_for_boards` renews that lease until all boards
//! have joined, and logs how many are missing.

use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future;
use solder_base::logging::RateLimit;
use solder_base::types::{AutopilotChange, Command, Error, Forming};
use solder_datadir::board::Formation;
use solder_engine::Engine;

use super::Joining;
use super::tokens::JoinToken;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How often to check whether all boards have joined, and to renew the token's lease. Even the
/// shortest lease is renewed twice before it would expire.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The delay before the first warning. Boards that are powered on together have joined by then.
const WARN_AFTER: Duration = Duration::from_secs(1);

/// The ids of discovery tokens are longer than those of invitations.
const DISCOVERY_ID_BYTES: usize = 32;

impl Joining {
    /// Stores the token and the cluster size, retrying until other boards can join. Does nothing if
    /// they already can.
    pub async fn start_formation(&self, formation: &Formation, secret: [u8; 16]) {
        loop {
            match self.try_start_formation(formation, secret).await {
                Ok(()) => return,
                Err(error) => log::debug!("cannot create the cluster yet: {error}"),
            }
            Timer::after(RETRY_DELAY).await;
        }
    }

    /// Whether founding has begun but the token is not stored yet, so that no board can join.
    pub(super) fn is_token_pending(&self) -> bool {
        self.engine.cluster_settings().forming == Forming::NotReady
    }

    async fn try_start_formation(
        &self,
        formation: &Formation,
        secret: [u8; 16],
    ) -> Result<(), Error> {
        self.engine.read_barrier().await?;
        if !self.is_token_pending() {
            return Ok(());
        }

        if self.token(&formation.token).await?.is_none() {
            let (lease, _) = self.engine.leases().grant_internal(formation.ttl_s).await?;
            self.store_token(&formation.token, &JoinToken::from_secret(secret), lease).await?;
        }

        let forming = Some(Forming::Boards(formation.size));
        let change = AutopilotChange { forming, ..AutopilotChange::default() };
        self.engine.propose(&Command::Autopilot(change)).await?;
        Ok(())
    }

    /// Returns the number of missing boards and the expected total. Returns `None` if this member
    /// is not the leader or no board is missing.
    fn missing_boards(&self) -> Option<(u32, u32)> {
        if !self.engine.status().is_leader || self.is_token_pending() {
            return None;
        }
        self.engine.read(Engine::missing_boards)
    }

    /// Renews the leases of discovery tokens. This writes no Raft entry unless the leader has
    /// changed.
    async fn renew_discovery_tokens(&self) -> Result<(), Error> {
        for stored in self.tokens().await? {
            let is_discovery_token = stored.id.len() == DISCOVERY_ID_BYTES;
            if is_discovery_token && !stored.lease.is_none() {
                self.engine.leases().renew(stored.lease).await?;
            }
        }
        Ok(())
    }

    /// While boards are missing, the leader renews the token and logs a warning now and then. Does
    /// nothing once the cluster is founded, and never returns.
    pub(super) async fn wait_for_boards(&self) {
        let mut warnings = RateLimit::backing_off().not_before(Instant::now() + WARN_AFTER);

        while !self.engine.status().knows_formation
            || self.engine.read(Engine::missing_boards).is_some()
        {
            Timer::after(CHECK_INTERVAL).await;
            let Some((missing, size)) = self.missing_boards() else { continue };

            if warnings.try_acquire_for(missing, Instant::now()).is_some() {
                log::warn!(
                    "waiting for {missing} more of {size} boards. Writes are blocked until they \
                     join. Start the missing boards, or replacements, with this board's discovery \
                     URL or a URL from `solder invite` on this board. To continue without them, \
                     run `solder cluster set --size {}`",
                    size - missing
                );
            }

            if let Err(error) = self.renew_discovery_tokens().await {
                log::debug!("cannot renew the cluster's discovery token: {error}");
            }
        }

        future::pending().await
    }
}
