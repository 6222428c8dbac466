//! Delays serving while the member runs, but its membership is not settled. There are two cases:
//!
//! - The board replaces a lost member, and has not taken over that member's name yet.
//! - The board has devices, and its cluster removed or rejected it in an earlier run.

use std::time::{Duration, Instant};

use async_io::Timer;
use solder_config::Settings;
use solder_member::Member;

use super::component::{self, Components};
use super::error::ServeError;
use super::waiting::WaitingServer;

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long a rejected board waits for its old cluster if it has the URL of another cluster.
/// `solder join` may be waiting for the result.
const OLD_CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn is_pending(member: &Member, settings: &Settings, components: Components) -> bool {
    member.joining().pending_replacement().is_some()
        || component::was_rejected(components, member, settings)
}

/// Returns once the member may serve. `has_other_url` is true if --discovery names a cluster other
/// than the one whose data this board has.
pub(super) async fn wait(
    member: &Member,
    settings: &Settings,
    waiting: &WaitingServer<'_>,
    has_other_url: bool,
) -> Result<(), ServeError> {
    // With --replace, this board has joined under a temporary name. Everything that it publishes
    // contains its name, so it must first take over the old member's name.
    if member.joining().pending_replacement().is_some() {
        member.joining().run_replacement(|reason| waiting.set_reason(reason)).await;
    }

    // Outputs normally resume without a quorum. On a removed board, they would come on at each
    // start.
    if component::was_rejected(waiting.components, member, settings) {
        confirm_membership(member, waiting, has_other_url).await?;
        component::set_rejected(waiting.components, settings, false).await;
    }
    Ok(())
}

/// Retries a linearizable read, which succeeds only if the cluster accepts this member.
async fn confirm_membership(
    member: &Member,
    waiting: &WaitingServer<'_>,
    has_other_url: bool,
) -> Result<(), ServeError> {
    let started_at = Instant::now();
    waiting.set_reason("checking whether this board is still a member");

    while member.read_barrier().await.is_err() {
        // A damaged store serves no reads. But no leader would talk to a removed board either.
        let is_accepted = member.health().has_leader() || member.membership().is_alone();
        if member.health().is_repairing() && is_accepted {
            break;
        }

        if has_other_url && started_at.elapsed() >= OLD_CLUSTER_TIMEOUT {
            return Err(ServeError::Rejected);
        }

        waiting.set_reason(&ServeError::Rejected.to_string());
        Timer::after(RETRY_DELAY).await;
    }
    Ok(())
}
