//! The lines about services and singletons in `solder status`.

use serde::Deserialize as _;
use solder_api::status::ReceivedStatus;
use solder_cli::status_totals;
use solder_client::rpc::conditions;

use crate::api::status::{InstanceState, ServicesStatus};

pub(super) fn lines(
    ReceivedStatus { status, json }: &ReceivedStatus,
) -> serde_json::Result<Vec<String>> {
    let part = ServicesStatus::deserialize(json)?;
    let instances = part.instances();

    let down = status.conditions.iter().filter(|condition| condition.is(conditions::SERVICE_DOWN));
    let drained = instances
        .iter()
        .filter(|instance| matches!(instance.state(&status.boards), InstanceState::Drained(_)));

    let states = [(down.count(), "down"), (drained.count(), "drained")];
    let mut lines = Vec::from_iter(status_totals(instances.len(), "service instance", &states));

    for singleton in part.singletons() {
        lines.push(format!("singleton {}: {}", singleton.unit, singleton.describe()));
    }
    Ok(lines)
}
