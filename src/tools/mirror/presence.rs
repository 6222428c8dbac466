//! Tells the target that the mirror is running, so that the target's status can report a mirror
//! that has gone silent. The mirror cannot report that itself.
//!
//! The checkpoint names a lease at the target, which every mirror of the prefix renews while it
//! reaches both clusters. The lease has no keys, and its renewals write nothing to disk.

use std::time::Duration;

use async_io::Timer;
use solder_base::types::reserved::MIRROR_LEASE_TTL_S;
use solder_cli_base::store;
use solder_client::internal::KeepAlive;
use solder_client::rpc::LeaseGrantRequest;

use super::{MirrorResult, OnSide as _, Side};

/// An expired lease cannot be renewed, and exists until its revocation is committed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) async fn grant(target: &Side) -> MirrorResult<i64> {
    store::grant(&target.client, MIRROR_LEASE_TTL_S).await.on(target)
}

/// Renews the lease, and grants it again if it has expired. Returns only with an error.
pub(super) async fn keep_alive(target: &Side, lease: i64) -> MirrorResult {
    loop {
        let mut keep_alive = KeepAlive::new(&target.client, lease);
        while keep_alive.next().await.on(target)?.is_some() {}

        let request = LeaseGrantRequest { id: lease, ttl: MIRROR_LEASE_TTL_S };
        match target.client.lease_grant(&request).await {
            // The lease exists: a second mirror has granted it, or only the renewals were lost.
            Err(error) if store::has_code(&error, store::FAILED_PRECONDITION) => {
                Timer::after(RETRY_DELAY).await;
            }
            granted => {
                granted.on(target)?;
            }
        }
    }
}
