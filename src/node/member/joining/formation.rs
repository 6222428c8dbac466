//! Founds a cluster of several boards. The founder stores the discovery token, then admits the boards that prove they
//! know its secret. The cluster accepts no writes until all of them have joined (`engine/core/autopilot`).
//!
//! The token's lifetime starts only when all boards have joined, because they may be powered on weeks apart. Until then
//! the leader periodically logs how many are missing.

use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future;
use solder_base::{
    logging::Reminder,
    types::{AutopilotChange, ClusterRow, Command, Error, LeaseId},
};

use super::tokens::Token;
use crate::member::{
    board::options::Formation,
    engine::{
        core::Core,
        handle::{JoiningHandle, Member},
    },
};

const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// How often to check whether all boards have joined.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often the token's lease is renewed while the cluster waits.
const KEEP_EVERY: Duration = Duration::from_secs(5);

/// The delay before the first warning. Boards that are powered on together have joined by then.
const SILENT_FOR: Duration = Duration::from_secs(1);

/// The ids of discovery tokens are longer than those of invitations.
const DISCOVERY_ID_BYTES: usize = 32;

impl JoiningHandle<'_> {
    /// Stores the token and the cluster size, retrying until other boards can join. Does nothing if they already can.
    pub async fn begin_forming(self, formation: &Formation, secret: [u8; 16]) {
        loop {
            match self.try_to_form(formation, secret).await {
                Ok(()) => return,
                Err(error) => log::debug!("the cluster cannot be founded yet: {error}"),
            }
            Timer::after(AGAIN_AFTER).await;
        }
    }

    /// Whether founding has begun but the token is not stored yet, so that no board can join.
    pub(super) fn begins_to_form(self) -> bool {
        self.engine.look(|core| core.member_table.cluster.forming) == ClusterRow::FORMING_BEGINS
    }

    async fn try_to_form(self, formation: &Formation, secret: [u8; 16]) -> Result<(), Error> {
        self.member.read_barrier().await?;
        if !self.begins_to_form() {
            return Ok(());
        }
        if self.token(&formation.token).await?.is_none() {
            let ttl_s = self.engine.options.founding_ttl_s;
            // Propose this internally. Client commands wait for the other boards, which need this token to join.
            let lease = LeaseId(fastrand::i64(1..));
            self.engine.propose(&Command::LeaseGrant { id: lease, ttl_s }).await?;
            self.keep_token(&formation.token, &Token::of(secret), lease).await?;
        }
        self.engine.propose(&Command::Autopilot(forming(formation.size))).await?;
        Ok(())
    }

    /// Returns the number of missing boards and the expected total. Returns `None` if this member is not the leader or
    /// no board is missing.
    fn waits_for(self) -> Option<(u32, u32)> {
        let waits = |core: &mut Core| core.awaited_boards().filter(|_| core.is_leader());
        self.engine.look(waits).filter(|_| !self.begins_to_form())
    }

    fn is_formed(self) -> bool {
        self.engine.look(|core| core.knows_cluster() && core.awaited_boards().is_none())
    }

    /// Renews the leases of discovery tokens. This writes no Raft entry unless the leader has changed.
    async fn keep_discovery_tokens(self) -> Result<(), Error> {
        for kept in self.tokens().await? {
            if kept.id.len() == DISCOVERY_ID_BYTES && !kept.lease.is_none() {
                self.member.lease_handle().keep_alive(kept.lease).await?;
            }
        }
        Ok(())
    }

    /// Lets the operator found the cluster with fewer boards than planned. Boards that have already joined remain
    /// members.
    pub(crate) async fn form_with(self, size: u32) -> Result<(), Error> {
        let awaited = self.engine.look(|core| core.awaited_boards()).filter(|_| !self.begins_to_form());
        let Some((_, most)) = awaited else { return Err(Error::Founded) };
        if !(1..=most).contains(&size) {
            return Err(Error::OutOfRange { name: "size", given: size, least: 1, most });
        }
        self.member.propose(Command::Autopilot(forming(size))).await.map(drop)
    }
}

/// Keeps the token alive while boards are missing; does nothing once the cluster is founded.
pub(crate) async fn wait_for_boards<T>(member: Member) -> T {
    let ttl = Duration::from_secs(member.engine.options.founding_ttl_s.unsigned_abs());
    let (begun, mut reminder) = (Instant::now(), Reminder::after(SILENT_FOR));
    let mut kept_at = None::<Instant>;
    while !member.joining().is_formed() {
        Timer::after(LOOK_EVERY.min(ttl / 4)).await;
        let Some((missing, size)) = member.joining().waits_for() else { continue };
        if reminder.is_due(missing, begun.elapsed()) {
            log::warn!(
                "waiting for {missing} more of {size} boards; until then writes are not accepted: start the missing boards, or \
                 others in their place, with this board's discovery URL or one that `solder invite` prints here; `solder \
                 cluster set --size {}` continues without them",
                size - missing
            );
        }
        if kept_at.is_none_or(|at| at.elapsed() >= KEEP_EVERY.min(ttl / 4)) {
            kept_at = Some(Instant::now());
            if let Err(error) = member.joining().keep_discovery_tokens().await {
                log::debug!("the token of this cluster was not renewed: {error}");
            }
        }
    }
    future::pending().await
}

fn forming(size: u32) -> AutopilotChange {
    AutopilotChange { forming: Some(size), ..AutopilotChange::default() }
}
