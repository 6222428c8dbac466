//! Follows this board's drains, and deletes the drains of removed instances.
//!
//! Removing an instance needs no quorum, but deleting its drain does. So the deletions are queued,
//! and retried in the background.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use solder_base::signal::{Job, finished, returning};
use solder_member::Cluster;

use super::INSTANCES_MAX;
use crate::{OwnDrains, drain_handover};

const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Drains {
    cluster: Cluster,
    pub(super) own: OwnDrains,
    /// `own` has at least the drains from the local store.
    pub(super) is_read: bool,
    to_forget: BTreeSet<String>,
    forgetting: Option<Job<()>>,
    /// Takes over the drains of the board's former member, before `own` is read.
    handover: Option<Job<()>>,
}

impl Drains {
    pub(super) fn new(cluster: Cluster, data_dir: &Path) -> Drains {
        let handover: Job<()> = Box::pin(drain_handover::run(cluster.clone(), data_dir.to_owned()));
        Drains {
            own: OwnDrains::new(cluster.clone()),
            cluster,
            is_read: false,
            to_forget: BTreeSet::new(),
            forgetting: None,
            handover: Some(handover),
        }
    }

    /// Whether there is nothing to follow or to store yet.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_read && self.handover.is_none()
    }

    pub(super) fn forget(&mut self, id: &str) {
        // Beyond this limit, a drain stays until someone ends it.
        if self.to_forget.len() < INSTANCES_MAX {
            self.to_forget.insert(id.to_owned());
        }
    }

    /// Waits until the drains may have changed, and meanwhile works on the deletions. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        if self.handover.is_some() {
            // A board without services is idle again afterwards.
            return finished(&mut self.handover).await;
        }

        loop {
            if self.own.is_loaded()
                && self.forgetting.is_none()
                && let Some(id) = self.to_forget.pop_first()
            {
                self.forgetting = Some(Box::pin(delete_drain(self.cluster.clone(), id)));
            }

            let change = returning(self.own.changed(), true);
            let has_changed = or(returning(finished(&mut self.forgetting), false), change).await;
            if has_changed {
                self.is_read = true;
                return;
            }
        }
    }
}

async fn delete_drain(cluster: Cluster, id: String) {
    let drains = OwnDrains::new(cluster);
    while let Err(error) = drains.forget(&id).await {
        log::debug!("cannot delete the drain of {id}: {error}");
        Timer::after(RETRY_DELAY).await;
    }
}
