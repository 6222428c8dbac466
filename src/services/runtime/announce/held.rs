//! Follows the singletons that run on this board, so that their names move with them.
//!
//! A singleton is a separate process, and the server knows only its keys. Those keys are out of
//! date on a board that is cut off or has just started, so such a board announces no singleton.
//!
//! The keys are read again after any write. A watch would appear in the metrics of every server,
//! even in a cluster without singletons.

use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use solder_base::signal::{sleep_until, within};
use solder_datadir::board;
use solder_member::Cluster;

use super::HealthyNames;
use crate::singletons::running_here;
use crate::{Instance, InstanceId};

/// The shortest time between reads. The next holder takes longer to publish its instance.
const READ_INTERVAL: Duration = Duration::from_millis(500);

/// Long enough for an election, and short enough to withdraw a name before the lock can expire.
const CUT_OFF_GRACE: Duration = Duration::from_secs(3);

/// How often a holder looks for new networks.
const NETWORK_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps `names` equal to the running singletons for as long as the future is polled.
pub(super) async fn follow(cluster: &Cluster, names: &HealthyNames) {
    loop {
        cluster.wait_current(true).await;
        or(wait_until_cut_off(cluster), Box::pin(follow_keys(cluster, names))).await;
        publish(cluster, &[], names);
    }
}

async fn wait_until_cut_off(cluster: &Cluster) {
    while within(CUT_OFF_GRACE, cluster.wait_current(true)).await.is_some() {
        cluster.wait_current(false).await;
    }
}

async fn follow_keys(cluster: &Cluster, names: &HealthyNames) {
    let mut has_caught_up = false;
    let mut published = Vec::new();
    let mut refresh_at: Option<Instant> = None;

    loop {
        Timer::after(READ_INTERVAL).await;
        let revision = cluster.revision();
        let Ok(running) = running_here(cluster).await else { continue };
        if !running.is_empty() && !has_caught_up {
            has_caught_up = cluster.read_barrier().await.is_ok();
            continue;
        }

        let now = Instant::now();
        if running != published || refresh_at.is_some_and(|at| at <= now) {
            publish(cluster, &running, names);
            refresh_at = (!running.is_empty()).then_some(now + NETWORK_POLL_INTERVAL);
            published = running;
        }
        or(cluster.wait_on_ticks(|| cluster.revision() != revision), sleep_until(refresh_at)).await;
    }
}

/// Only a floating IP is published as it is. Otherwise each network gets the board's address there.
fn publish(cluster: &Cluster, running: &[(InstanceId, Instance)], names: &HealthyNames) {
    if running.is_empty() {
        return names.set(Vec::new(), Vec::new());
    }

    let mut own_addresses = board::addresses();
    own_addresses.extend(cluster.service_address());
    let mut instances = running.to_vec();
    for (_, Instance { addresses, .. }) in &mut instances {
        addresses.retain(|address| !address.is_loopback() && !own_addresses.contains(address));
    }
    names.set(instances, board::networks());
}
