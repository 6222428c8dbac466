//! Finds out whether a service may use its `.local` name.
//!
//! The instances of a service share the name, so mDNS itself detects no conflict. Before a board
//! publishes `nas.local`, it therefore looks the name up, and leaves it to a machine that has it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use solder_base::signal::join_all;
use solder_base::system::is_own_address;
use solder_client::rpc::conditions::LOCAL_NAME_TAKEN;
use solder_datadir::board::mdns_source_addresses;
use solder_member::Cluster;

use super::plan::{LocalName, LocalNames};
use crate::{Catalog, Query, dns_label};

/// How often to recheck a conflicting name. The name may become free, or its owner may be a board
/// that has just started the same service and is not in this board's store yet.
const RECHECK_INTERVAL: Duration = Duration::from_secs(20);

/// The maximum number of concurrent lookups. Each needs its own socket.
const LOOKUPS_MAX: usize = 16;

/// The most names in a condition, which must stay readable.
const REPORTED_MAX: usize = 5;

pub(super) struct NameConflicts<'a> {
    cluster: &'a Cluster,
    catalog: &'a Catalog,
    /// The result for each label that has been checked.
    states: BTreeMap<String, NameState>,
}

enum NameState {
    /// The name is not checked again while the service stays usable.
    Free,
    Taken {
        owner: NameOwner,
        recheck_at: Instant,
    },
}

/// The machine that has a name, as messages describe it.
#[derive(PartialEq, Eq)]
enum NameOwner {
    /// The machine that runs the service, such as a NAS. Clients still reach the service.
    ServiceMachine(String),
    OtherMachine(String),
}

impl<'a> NameConflicts<'a> {
    pub(super) fn new(cluster: &'a Cluster, catalog: &'a Catalog) -> NameConflicts<'a> {
        NameConflicts { cluster, catalog, states: BTreeMap::new() }
    }

    /// Forgets the results for all other names.
    pub(super) fn track(&mut self, names: &LocalNames) {
        self.states.retain(|label, _| names.contains_key(label));
    }

    /// Updates the condition for the names that lead clients to the wrong machine.
    pub(super) fn report(&self) {
        let mut taken = Vec::new();
        for (label, state) in &self.states {
            if let NameState::Taken { owner: NameOwner::OtherMachine(machine), .. } = state {
                taken.push(format!("{label}.local belongs to {machine}"));
            }
        }
        if taken.is_empty() {
            return self.cluster.clear(LOCAL_NAME_TAKEN);
        }

        if taken.len() > REPORTED_MAX {
            let omitted = taken.split_off(REPORTED_MAX).len();
            taken.push(format!("and {omitted} more"));
        }
        let details = format!("a service's name leads to another machine: {}", taken.join(", "));
        self.cluster.report(LOCAL_NAME_TAKEN.report(details));
    }

    pub(super) fn is_free(&self, label: &str) -> bool {
        matches!(self.states.get(label), Some(NameState::Free))
    }

    pub(super) fn next_check(&self) -> Option<Instant> {
        self.states.values().filter_map(NameState::recheck_at).min()
    }

    /// Checks some of the names that are due, and returns whether there were any. It runs only one
    /// round of lookups, so that the caller can withdraw a failed service in between.
    pub(super) async fn check_due(&mut self, names: &LocalNames) -> bool {
        let now = Instant::now();
        let is_due = |label: &str| match self.states.get(label) {
            Some(state) => state.recheck_at().is_some_and(|at| at <= now),
            None => true,
        };
        let due: Vec<_> =
            names.iter().filter(|(label, _)| is_due(label)).take(LOOKUPS_MAX).collect();
        if due.is_empty() {
            return false;
        }

        let owners = join_all(due.iter().map(|(label, name)| self.find_owner(label, name))).await;
        for ((label, name), owner) in due.into_iter().zip(owners) {
            let state = match owner {
                Some(owner) => {
                    self.log_new_conflict(label, &name.service, &owner);
                    NameState::Taken { owner, recheck_at: now + RECHECK_INTERVAL }
                }
                None => {
                    log::info!("announcing a service on this network as {label}.local");
                    NameState::Free
                }
            };
            self.states.insert(label.clone(), state);
        }
        true
    }

    /// Returns the machine that has this name. Boards that announce the same service do not count.
    async fn find_owner(&self, label: &str, name: &LocalName) -> Option<NameOwner> {
        let mut boards = self.cluster.named_members().into_values();
        if let Some(board) = boards.find(|board| dns_label(board) == label) {
            return Some(self.board_as_owner(&board, name).await);
        }

        let host = format!("{label}.local");
        let mut answers = solder_mdns::resolve_with_senders(&host, &mdns_source_addresses()).await;
        answers.retain(|answer| !is_own_address(answer.address));
        if answers.is_empty() {
            return None;
        }

        let (boards, _) = self.catalog.boards().await.unwrap_or_default();
        let is_board = |sender| boards.iter().any(|board| board.addresses.contains(&sender));
        if name.is_singleton {
            // The previous holder has no instance any more, but may still be withdrawing the name.
            answers.retain(|answer| !is_board(answer.sender));
        }

        for sender in answers.iter().map(|answer| answer.sender) {
            if !is_board(sender) && name.addresses.contains(&Some(sender)) {
                return Some(NameOwner::ServiceMachine(sender.to_string()));
            }
        }

        let known = self.instance_addresses(&name.service).await;
        let foreign = answers.iter().find(|answer| !known.contains(&answer.address))?;
        Some(NameOwner::OtherMachine(foreign.address.to_string()))
    }

    /// Finds out whether the board that has a service's name is also the service's machine.
    async fn board_as_owner(&self, board: &str, name: &LocalName) -> NameOwner {
        let runs_service = if board == self.cluster.name() {
            name.addresses.iter().any(|address| address.is_none_or(is_own_address))
        } else {
            let (boards, _) = self.catalog.boards().await.unwrap_or_default();
            let mut addresses = boards
                .iter()
                .filter(|known| known.name == board)
                .flat_map(|known| &known.addresses);
            addresses.any(|&address| name.addresses.contains(&Some(address)))
        };

        let machine = format!("the board {board}");
        if runs_service {
            NameOwner::ServiceMachine(machine)
        } else {
            NameOwner::OtherMachine(machine)
        }
    }

    /// Returns the addresses of all instances of a service, or none if the store cannot be read.
    async fn instance_addresses(&self, service: &str) -> Vec<IpAddr> {
        let query = Query { service: Some(service.to_owned()), ..Query::default() };
        let Ok(listing) = self.catalog.list(&query).await else { return Vec::new() };

        listing.entries.iter().flat_map(|entry| &entry.instance.addresses).copied().collect()
    }

    fn log_new_conflict(&self, label: &str, service: &str, owner: &NameOwner) {
        if let Some(NameState::Taken { owner: previous, .. }) = self.states.get(label)
            && previous == owner
        {
            return;
        }

        match owner {
            NameOwner::ServiceMachine(machine) => {
                log::info!("{label}.local already resolves to {machine}");
            }
            NameOwner::OtherMachine(machine) => log::warn!(
                "cannot publish {label}.local for the service {service}: {machine} already has \
                 this name. Boards can still find the service as {label}.solder.internal"
            ),
        }
    }
}

impl NameState {
    fn recheck_at(&self) -> Option<Instant> {
        match self {
            NameState::Free => None,
            NameState::Taken { recheck_at, .. } => Some(*recheck_at),
        }
    }
}
