//! Waits until the member is ready to serve clients, and reports that in the log and to the service
//! manager.
//!
//! After a restart, a single-member cluster must first find out how much of its WAL is committed.
//! An earlier read could see revisions go backwards. A member of a larger cluster is ready
//! immediately, because it must serve serializable reads even when it is cut off from its peers.

use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::signal::within;
use solder_base::types::Revision;
use solder_config::{Dialect, Settings};
use solder_member::Member;

use super::service_status::ServiceStatus;
use super::{notify, resources, stack};

/// The delay between checks of whether the member is ready to serve.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a member that has opened its data may delay the boot. With a full disk, it may never be
/// ready.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// Waits until a single-member cluster can serve linearizable reads. Returns immediately in a
/// larger cluster, and with a damaged store, so that the status and the devices stay available.
pub(super) async fn until_ready(member: &Member) {
    while member.membership().is_alone() && !member.health().is_repairing() {
        let Err(error) = member.read_barrier().await else { return };

        log::debug!("not ready yet: {error}");
        Timer::after(POLL_INTERVAL).await;
    }
}

/// Waits until the member is ready, then logs that and notifies the service manager.
pub(super) async fn report_ready(
    member: Member,
    settings: Rc<Settings>,
    service_status: Rc<ServiceStatus>,
    urls: Vec<String>,
    started_at: Instant,
) {
    let timed_out = within(READY_TIMEOUT, until_ready(&member)).await.is_none();
    if timed_out {
        notify::waiting("serve: the store is not ready. See `journalctl -u solder`");
        until_ready(&member).await;
    }

    let status = status_line(&settings, &urls);
    let dir = settings.data_dir.display();
    let elapsed_ms = started_at.elapsed().as_millis();
    log::info!("{status}; data in {dir}; started in {elapsed_ms} ms");
    suggest_joining_if_empty(&member, &settings);

    service_status.set_ready(status);
    stack::return_unused_pages();
    resources::return_free_pages();

    if settings.dialect == Dialect::Etcd {
        log_etcd_ready_line(&member).await;
    }
}

/// Scripts wait for this line, which etcd logs once a quorum has recorded the member's name and
/// client URLs.
async fn log_etcd_ready_line(member: &Member) {
    member.ready().await;
    member.membership().wait_until_listed().await;
    log::info!("ready to serve client requests");
}

fn status_line(settings: &Settings, urls: &[String]) -> String {
    let audience = if settings.api.discovery_only { "discovery" } else { "clients" };
    if urls.is_empty() {
        format!("waiting for a listen address to become available before serving {audience}")
    } else {
        format!("serving {audience} at {}", urls.join(", "))
    }
}

fn suggest_joining_if_empty(member: &Member, settings: &Settings) {
    // As in etcd, a store that was never written has revision 1.
    let is_empty = member.membership().is_alone()
        && member.header().revision <= Revision(1)
        && !member.health().is_repairing();
    if is_empty && settings.cluster.discovery.is_none() && !settings.api.discovery_only {
        log::info!(
            "the store is empty, and this board is a single-board cluster. To join an existing \
             cluster, run `solder invite` on a member, and start this board with --discovery and \
             the printed URL"
        );
    }
}
