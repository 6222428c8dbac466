//! Carries a [`ReportCheck`] to another board's controller, and serves the checks of other boards.

use std::time::Duration;

use solder_base::signal::{join_all, within};
use solder_base::types::{Error, NodeId};
use solder_device_logic::controller::{CheckResult, GracePeriods, ReportCheck};
use solder_member::Cluster;
use solder_replica::BoardCallError;

use super::AgentHandle;

/// The request is a list of device names, and the response is a `ConfirmedReports`.
const TOPIC: &str = "reports";

/// A value switches nothing on once its board counts as offline. A limit waits for another grace
/// period, so that a Wi-Fi gap and the reconnect after it do not stop a pump.
pub(super) fn grace_periods(cluster: &Cluster) -> GracePeriods {
    let times = cluster.liveness_times();
    GracePeriods {
        check_interval: times.check_interval,
        overdue_after: times.overdue_after(),
        stale_after: times.overdue_after() + times.grace,
    }
}

pub(super) fn serve(cluster: &Cluster, agent: AgentHandle) {
    cluster.board_calls().serve_topic(TOPIC, move |names: Vec<String>| {
        let agent = agent.clone();
        async move {
            if !agent.has_started() {
                return None;
            }
            agent.call(move |agent, now| agent.controller.confirm_reports(now, &names)).await
        }
    });
}

/// Runs a check. Its timeout bounds the number of concurrent checks.
pub(super) async fn run(cluster: &Cluster, check: &ReportCheck) -> CheckResult {
    let timeout = cluster.liveness_times().grace;
    within(timeout, ask_board(cluster, check, timeout)).await.unwrap_or(CheckResult::NoResponse)
}

async fn ask_board(cluster: &Cluster, check: &ReportCheck, timeout: Duration) -> CheckResult {
    // A board that has joined again shares its name with the member that it was before.
    let mut members = cluster.named_members();
    members.retain(|_, name| *name == check.board);
    let members: Vec<NodeId> = members.into_keys().collect();

    let calls = cluster.board_calls();
    let requests = members.iter().map(|&id| calls.call_topic(id, TOPIC, &check.devices, timeout));
    let mut cannot_confirm = members.is_empty();
    for response in join_all(requests).await {
        match response {
            Ok(reports) => return CheckResult::Confirmed(reports),
            Err(error) => cannot_confirm |= error == BoardCallError::Unsupported,
        }
    }

    if !cannot_confirm {
        return CheckResult::NoResponse;
    }
    Box::pin(ask_leader(cluster, check, &members)).await.unwrap_or(CheckResult::NoResponse)
}

/// Finds out what the leader knows about a board that cannot confirm its reports.
async fn ask_leader(
    cluster: &Cluster,
    check: &ReportCheck,
    members: &[NodeId],
) -> Result<CheckResult, Error> {
    cluster.read_barrier().await?;
    for &lease in &check.leases {
        if !cluster.is_lease_alive(lease).await? {
            return Ok(CheckResult::LeaseExpired);
        }
    }

    if !cluster.refresh_absences().await {
        return Ok(CheckResult::NoResponse);
    }
    if members.is_empty() {
        return Ok(CheckResult::NotAMember);
    }

    let absent = cluster.absent_for(Duration::ZERO);
    let is_offline = members.iter().all(|id| absent.contains(id));
    Ok(if is_offline { CheckResult::NoResponse } else { CheckResult::Alive })
}
