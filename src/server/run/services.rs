//! Starts the service tasks: the agent that checks and publishes this board's services, mDNS
//! announcements, and DNS.

use std::rc::Rc;

use smol::Task;
use solder_edge::dns::{self, DnsSockets};
use solder_edge::services::{self, Catalogue, HealthyNames, ServicesHandle};
use solder_node::member::{Cluster, Member};

use super::Executor;
use super::error::ServeError;
use crate::api::Api;
use crate::config::Settings;

/// Binds the DNS addresses. Failing to bind the default is not an error: another member on this
/// machine may have it.
pub(super) fn bind_dns(settings: &Settings) -> Result<Vec<DnsSockets>, ServeError> {
    let mut bound = Vec::new();
    for address in &settings.services.dns {
        match dns::bind(*address) {
            Ok(dns) => bound.push(dns),
            Err(error) if settings.services.dns_is_optional => {
                log::info!("{error}. DNS is disabled on this board")
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(bound)
}

/// Returns `api` with the service routes added, and the tasks, which run until they are dropped.
pub(super) fn start(
    api: Api,
    listeners: Vec<DnsSockets>,
    member: &Member,
    settings: &Settings,
    executor: &Executor,
) -> (Api, Vec<Task<()>>) {
    let cluster = Cluster::new(member);
    let (handle, requests) = ServicesHandle::new();
    // The agent updates the names of the healthy services, and the mDNS task announces them.
    let names = Rc::new(HealthyNames::default());

    let data_dir = settings.data_dir.clone();
    let config = settings.services.clone();
    let serving = services::run(cluster.clone(), config, data_dir, requests, names.clone());
    let mut tasks = vec![executor.spawn(Box::pin(serving))];

    if settings.services.mdns_enabled {
        let cluster = cluster.clone();
        let announcing = async move { services::announce(cluster, &names).await };
        tasks.push(executor.spawn(Box::pin(announcing)));
    }

    if !listeners.is_empty() {
        tasks.extend(start_dns(listeners, &cluster, executor));
    }

    (api.with_services(handle), tasks)
}

/// Starts a task that keeps the catalogue of all boards' services current, and a DNS server for
/// each listener.
fn start_dns(listeners: Vec<DnsSockets>, cluster: &Cluster, executor: &Executor) -> Vec<Task<()>> {
    let catalogue = Rc::new(Catalogue::new(cluster.clone()));
    let watcher = catalogue.clone();
    let mut tasks = vec![executor.spawn(async move { watcher.follow().await })];

    for listener in listeners {
        let serving = dns::serve(listener, cluster.clone(), catalogue.clone(), executor.clone());
        tasks.push(executor.spawn(Box::pin(serving)));
    }
    tasks
}
