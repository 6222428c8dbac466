//! Announces this board's usable services by multicast DNS: `web.local` resolves to every instance
//! of `web`, and service browsers list each instance (DNS-SD).
//!
//! ```text
//!   agent --> HealthyNames --+--> plan --> conflicts, standbys, families --> mdns::Announcer
//!   held ---> HealthyNames --'
//! ```
//!
//! `plan` derives the records. `conflicts` holds back a `.local` name that another machine uses.
//! `standbys` holds back the address of a standby while its service has a healthy primary.
//! `families` finds the kinds of address that other boards add to a name. Each board announces its
//! own instances, so this works without a leader, except for the singletons from `held`.

mod conflicts;
mod families;
mod held;
mod plan;
mod standbys;

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;

use futures_lite::future::or;
use solder_base::signal::{Signal, sleep_until};
use solder_client::rpc::conditions::LOCAL_NAMES_LIMITED;
use solder_datadir::board::{self, source_address_for};
use solder_mdns::{Announcer, Network, ServiceHost};
use solder_member::Cluster;

use self::conflicts::NameConflicts;
use self::families::FamiliesElsewhere;
use self::plan::{AnnouncementPlan, LISTED_MAX, NAMES_MAX};
use self::standbys::Standbys;
use super::{Catalog, Instance, InstanceId};

/// Passes this board's usable instances to [announce].
#[derive(Default)]
pub struct HealthyNames {
    /// The latest update, until [announce] takes it.
    update: RefCell<Option<UsableInstances>>,
    changed: Signal,
}

#[derive(Default)]
struct UsableInstances {
    instances: Vec<(InstanceId, Instance)>,
    networks: Vec<Network>,
}

impl HealthyNames {
    /// Replaces the instances. An instance without an address or host name runs on this board.
    pub fn set(&self, instances: Vec<(InstanceId, Instance)>, networks: Vec<Network>) {
        self.update.replace(Some(UsableInstances { instances, networks }));
        self.changed.notify();
    }
}

/// Keeps the announcer's records up to date for as long as the future is polled.
pub async fn announce(
    cluster: &Cluster,
    catalog: &Catalog,
    healthy: &HealthyNames,
    announcer: &Announcer,
) {
    let held = HealthyNames::default();
    let families = FamiliesElsewhere::new(cluster);

    let following = or(held::follow(cluster, &held), families.follow());
    or(following, update_records(cluster, catalog, healthy, &held, &families, announcer)).await;
}

async fn update_records(
    cluster: &Cluster,
    catalog: &Catalog,
    healthy: &HealthyNames,
    held: &HealthyNames,
    families: &FamiliesElsewhere<'_>,
    announcer: &Announcer,
) {
    let mut services = AnnouncementPlan::default();
    let mut singletons = UsableInstances::default();
    let mut conflicts = NameConflicts::new(cluster, catalog);
    let standbys = Standbys::new(cluster, catalog);

    loop {
        if let Some(mut usable) = healthy.update.take() {
            services.put_named_first(&mut usable.instances);
            let was_limited = services.is_limited;
            services = make_plan(cluster, usable);

            if services.is_limited != was_limited {
                report_limit(cluster, services.is_limited);
            }
        }
        if let Some(usable) = held.update.take() {
            singletons = usable;
        }

        let plan = with_singletons(cluster, &services, &singletons);
        conflicts.track(&plan.names);
        conflicts.report();
        families.track(&plan.names);
        let idle = standbys.idle(&plan.names).await;
        let records =
            plan.records(|label| conflicts.is_free(label), &idle, |label| families.of(label));
        announcer.set_records(records);

        let has_checked = Box::pin(conflicts.check_due(&plan.names)).await;
        if !has_checked {
            let instances_changed = or(healthy.changed.notified(), held.changed.notified());
            let others_changed =
                or(families.changed.notified(), standbys.changed(&plan.names, &idle));
            let changed = or(instances_changed, others_changed);
            or(changed, sleep_until(conflicts.next_check())).await;
        }
    }
}

fn report_limit(cluster: &Cluster, is_limited: bool) {
    if !is_limited {
        return cluster.clear(LOCAL_NAMES_LIMITED);
    }

    let details = format!(
        "multicast DNS omits some services, because a board announces at most {LISTED_MAX} \
         instances to browsers, and {NAMES_MAX} .local names"
    );
    cluster.warn(LOCAL_NAMES_LIMITED.report(details));
}

fn with_singletons<'a>(
    cluster: &Cluster,
    services: &'a AnnouncementPlan,
    singletons: &UsableInstances,
) -> Cow<'a, AnnouncementPlan> {
    if singletons.networks.is_empty() {
        return Cow::Borrowed(services);
    }

    let own_host = ServiceHost::this_board(&cluster.id().to_string());
    let mut plan = services.clone();
    plan.set_networks(singletons.networks.clone());
    for (id, instance) in &singletons.instances {
        plan.add(id, instance, &cluster.name(), &own_host);
    }
    Cow::Owned(plan)
}

fn make_plan(cluster: &Cluster, usable: UsableInstances) -> AnnouncementPlan {
    if usable.instances.is_empty() || usable.networks.is_empty() {
        return AnnouncementPlan::default();
    }

    let board = cluster.name();
    let own_host = ServiceHost::this_board(&cluster.id().to_string());
    let own_addresses = board::addresses();
    let mut internal = BTreeMap::new();

    let mut plan = AnnouncementPlan::default();
    plan.set_networks(usable.networks);
    for (id, instance) in &usable.instances {
        let is_hidden = instance.addresses.first().is_some_and(|&address| {
            *internal.entry(address).or_insert_with(|| is_internal(address, &own_addresses))
        });
        if !is_hidden {
            plan.add(id, instance, &board, &own_host);
        }
    }
    plan
}

/// Returns whether an address is useless on the local network: it is loopback, or behind a virtual
/// interface such as a container bridge.
fn is_internal(address: IpAddr, own_addresses: &[IpAddr]) -> bool {
    // An IPv6 source may be a temporary address, which says nothing about its interface.
    let source = source_address_for(address).filter(IpAddr::is_ipv4);
    address.is_loopback() || source.is_some_and(|source| !own_addresses.contains(&source))
}
