//! Prints the operator's next steps after a restore. They go to standard error, after the result.

use std::path::Path;

use solder_base::types::{MemberRow, NodeId, USERS};
use solder_core::snapshot::Looked;
use solder_edge::services::{Instance, of_key};
use solder_node::member;
use solder_server::config::Settings;

use super::Done;

pub(super) fn tell(done: &Done, looked: &Looked, settings: &Settings, old: Option<&Path>) {
    if let Some(old) = old {
        errln!("The data from before is in {}. Delete it once nothing in it is needed", old.display());
    }
    if done.waits {
        errln!(
            "The cluster serves once a majority of the boards in --initial-cluster is restored from the same snapshot"
        );
    }
    if !done.accesses.is_empty() {
        errln!("These accesses are still valid: {}", done.accesses.join(", "));
    }
    if !done.lost_accesses.is_empty() {
        errln!(
            "These accesses are no longer valid: {}. `solder access new NAME` makes new ones",
            done.lost_accesses.join(", ")
        );
    }
    tell_users(done, looked);
    let others = others(done, looked);
    // Boards listed in `--initial-cluster` do not rejoin. Each is restored separately.
    if !others.is_empty() && settings.initial_cluster.len() <= 1 {
        let urls = if done.has_ca { "" } else { "; earlier URLs are no longer valid" };
        errln!(
            "Other boards have to join again: {}. On each, run `sudo solder join --fresh` with the URL that `solder invite` prints \
             here{urls}",
            others.join(", ")
        );
    }
    let commands = services(done, looked, settings).join("\n");
    if !commands.is_empty() {
        errln!(
            "This board served more than its settings say. To add it again, with the checks that it had, run\n{commands}"
        );
    }
}

fn tell_users(done: &Done, looked: &Looked) {
    let saved = member::users_of(&looked.members);
    match &done.users {
        None if !saved.is_empty() => errln!(
            "The users and passwords are those of the backup: {}. Delete those that were deleted since: `solder user delete NAME`",
            saved.join(", ")
        ),
        Some(present) => {
            let deleted: Vec<String> = saved.into_iter().filter(|name| !present.contains(name)).collect();
            if !deleted.is_empty() {
                errln!("These users were deleted since the backup, and stay deleted: {}", deleted.join(", "));
            }
        }
        None => {}
    }
}

/// The names of the other boards in the snapshot's cluster.
fn others(done: &Done, looked: &Looked) -> Vec<String> {
    let members = looked.members.iter().filter(|(id, _)| ![NodeId(0), USERS].contains(id));
    let names = members.filter_map(|(_, row)| MemberRow::decode(row).ok()).map(|row| row.name);
    let mut names: Vec<String> = names.filter(|name| !name.is_empty() && *name != done.name).collect();
    names.sort_unstable();
    names
}

/// Returns the commands that add this board's services again. Service checks are stored in a file in the data
/// directory, not in the snapshot, so a board without that file has lost them.
fn services(done: &Done, looked: &Looked, settings: &Settings) -> Vec<String> {
    if done.has_services {
        return Vec::new();
    }
    let own = looked.keys.values().filter_map(|record| {
        let (service, board) = of_key(&record.key)?;
        let is_missing = board == done.name && !settings.services.services.contains_key(service);
        let port = Instance::parse(&record.value)?.port;
        is_missing.then(|| format!("  solder service add {service} --port {port}"))
    });
    own.collect()
}
