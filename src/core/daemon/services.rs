//! Starts the service tasks: the agent that checks and publishes this board's services, the
//! catalog, mDNS announcements, and DNS.

use std::rc::Rc;

use futures_lite::FutureExt as _;
use smol::Task;
use solder_api::Api;
use solder_cluster::member::{Cluster, Member};
use solder_config::Settings;
use solder_mdns::Announcer;
use solder_service_runtime::dns::{self, DnsSockets};
use solder_service_runtime::{Catalog, HealthyNames, ServicesHandle};

use super::Executor;
use super::error::ServeError;
use super::resources::return_free_pages_after;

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

/// The tasks that serve services. Dropping this cancels them.
pub(super) struct ServiceTasks {
    cluster: Cluster,
    catalog: Rc<Catalog>,
    executor: Executor,
    handle: ServicesHandle,
    tasks: Vec<Task<()>>,
    serves_dns: bool,
}

impl ServiceTasks {
    pub(super) fn start(
        listeners: Vec<DnsSockets>,
        announcer: Rc<Announcer>,
        api: &Api,
        member: &Member,
        settings: &Settings,
        executor: &Executor,
    ) -> ServiceTasks {
        let cluster = Cluster::new(member);
        let (handle, requests) = ServicesHandle::new();
        // The agent updates the names of the healthy services, and the mDNS task announces them.
        let names = Rc::new(HealthyNames::default());

        let data_dir = settings.data_dir.clone();
        let config = settings.services.clone();
        let serving =
            solder_service_runtime::run(cluster.clone(), config, data_dir, requests, names.clone());
        let mut tasks = vec![executor.spawn(serving.boxed_local())];

        let catalog = api.catalog().clone();
        catalog.set_budget(settings.services.budget);
        let followed = catalog.clone();
        tasks.push(executor.spawn(async move { followed.follow().await }.boxed_local()));
        tasks
            .push(executor.spawn(return_free_pages_after(api.consul_served.clone()).boxed_local()));

        if settings.services.mdns_enabled {
            let cluster = cluster.clone();
            let catalog = catalog.clone();
            let announcing = async move {
                solder_service_runtime::announce(&cluster, &catalog, &names, &announcer).await
            };
            tasks.push(executor.spawn(announcing.boxed_local()));
        }

        let executor = executor.clone();
        let mut started =
            ServiceTasks { cluster, catalog, executor, handle, tasks, serves_dns: false };
        started.start_dns(listeners);
        started
    }

    pub(super) fn add_routes(&self, api: Api) -> Api {
        api.with_services(self.handle.clone())
    }

    /// Applies reloaded settings. The first service also enables DNS on its default address.
    /// Returns the number of instances that are skipped.
    pub(super) async fn reconfigure(&mut self, settings: &Settings) -> usize {
        let skipped = self.handle.reconfigure(settings.services.clone()).await;
        if let Err(error) = &skipped {
            log::warn!("cannot reload the services: {error}");
        }

        if !self.serves_dns {
            match bind_dns(settings) {
                Ok(listeners) => self.start_dns(listeners),
                Err(error) => log::warn!("{error}"),
            }
        }
        skipped.unwrap_or(0)
    }

    pub(super) fn reread_file(&self) {
        self.handle.reread_file();
    }

    pub(super) async fn prepare_stop(&self) {
        self.handle.prepare_stop().await;
    }

    /// Starts a DNS server for each listener.
    fn start_dns(&mut self, listeners: Vec<DnsSockets>) {
        self.serves_dns = !listeners.is_empty();

        for listener in listeners {
            let cluster = self.cluster.clone();
            let serving =
                dns::serve(listener, cluster, self.catalog.clone(), self.executor.clone());
            self.tasks.push(self.executor.spawn(serving.boxed_local()));
        }
    }
}
