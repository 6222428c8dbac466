//! Prints the operator's next steps after a restore. They go to standard error, after the result.

use std::path::Path;

use solder_base::collections::CompactSort as _;
use solder_base::types::{MemberRow, NodeId, USERS_ROW};
use solder_core::snapshot::SnapshotExtract;
use solder_edge::services::{Instance, parse_key};
use solder_node::member;
use solder_server::config::Settings;

use super::RestoreOutcome;

pub(super) fn print(
    outcome: &RestoreOutcome,
    contents: &SnapshotExtract,
    settings: &Settings,
    backup: Option<&Path>,
) {
    if let Some(backup) = backup {
        errln!("The old data is in {}. Delete it when you no longer need it", backup.display());
    }
    if outcome.awaits_quorum {
        errln!(
            "To start the cluster, restore the same snapshot on a majority of the boards in \
             --initial-cluster"
        );
    }
    if !outcome.kept_tokens.is_empty() {
        errln!("These access tokens are still valid: {}", outcome.kept_tokens.join(", "));
    }
    if !outcome.lost_tokens.is_empty() {
        errln!(
            "These access tokens are no longer valid: {}. Create new tokens with `solder access new NAME`",
            outcome.lost_tokens.join(", ")
        );
    }
    print_users(outcome, contents);
    let boards = other_boards(outcome, contents);
    // Boards listed in `--initial-cluster` do not rejoin. Each is restored separately.
    if !boards.is_empty() && settings.initial_cluster.len() <= 1 {
        let urls = if outcome.has_ca { "" } else { ". Earlier invite URLs are no longer valid" };
        errln!(
            "These boards must join again: {}. Run `solder invite` here, then `sudo solder join --fresh` \
             with that URL on each board{urls}",
            boards.join(", ")
        );
    }
    let commands = service_commands(outcome, contents, settings).join("\n");
    if !commands.is_empty() {
        errln!(
            "This board had services that are not in its config file. To add them again, run these commands \
             and include each service's health check:\n{commands}"
        );
    }
}

fn print_users(outcome: &RestoreOutcome, contents: &SnapshotExtract) {
    let saved = member::snapshot_users(&contents.members);
    match &outcome.users {
        None if !saved.is_empty() => errln!(
            "These users and their passwords were restored from the backup: {}. If you deleted a user after \
             the backup, run `solder user delete NAME` again",
            saved.join(", ")
        ),
        Some(current) => {
            let deleted: Vec<String> = saved.into_iter().filter(|name| !current.contains(name)).collect();
            if !deleted.is_empty() {
                errln!("These users were deleted since the backup, and stay deleted: {}", deleted.join(", "));
            }
        }
        None => {}
    }
}

/// The names of the other boards in the snapshot's cluster.
fn other_boards(outcome: &RestoreOutcome, contents: &SnapshotExtract) -> Vec<String> {
    let members = contents.members.iter().filter(|(id, _)| ![NodeId(0), USERS_ROW].contains(id));
    let names = members.filter_map(|(_, row)| MemberRow::decode(row).ok()).map(|row| row.name);
    let mut names: Vec<String> = names.filter(|name| !name.is_empty() && *name != outcome.name).collect();
    names.compact_sort();
    names
}

/// Returns the commands that add this board's services again. Service checks are stored in a file in the data
/// directory, not in the snapshot, so a board without that file has lost them.
fn service_commands(outcome: &RestoreOutcome, saved: &SnapshotExtract, settings: &Settings) -> Vec<String> {
    if outcome.has_services {
        return Vec::new();
    }
    let own = saved.keys.values().filter_map(|record| {
        let (service, board) = parse_key(&record.key)?;
        let is_missing = board == outcome.name && !settings.services.services.contains_key(service);
        let port = Instance::parse(&record.value)?.port;
        is_missing.then(|| format!("  solder service add {service} --port {port}"))
    });
    own.collect()
}
