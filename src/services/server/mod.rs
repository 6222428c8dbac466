//! Starts the service tasks: the agent that checks and publishes this board's services, the
//! catalog, mDNS announcements, and DNS.

use std::net::SocketAddr;
use std::rc::Rc;

use futures_lite::FutureExt as _;
use smol::Task;
use solder_base::signal::{Boxed, Signal};
use solder_config::Settings;
use solder_daemon::{
    Bound, Component, Executor, Running, ServeError, Server, return_free_pages_after,
};
use solder_member::Cluster;
use solder_service_runtime::dns::{self, DnsBindError, DnsSockets};
use solder_service_runtime::{Catalog, HealthyNames, ServicesHandle};

use crate::Services;
use crate::api::ServiceApi;
use crate::settings::HasServices as _;

impl Component for Services {
    fn bind(&self, settings: &Settings) -> Result<Box<dyn Bound>, ServeError> {
        let sockets =
            bind_dns(settings).map_err(|error| ServeError::Extension(error.to_string()))?;
        Ok(Box::new(DnsListeners(sockets)))
    }
}

struct DnsListeners(Vec<DnsSockets>);

impl Bound for DnsListeners {
    fn addresses(&self) -> Vec<SocketAddr> {
        self.0.iter().map(DnsSockets::address).collect()
    }

    fn start(self: Box<Self>, server: &Server<'_>) -> Box<dyn Running> {
        Box::new(ServiceTasks::start(self.0, server))
    }
}

/// Binds the DNS addresses. Failing to bind the default is not an error: another member on this
/// machine may have it.
fn bind_dns(settings: &Settings) -> Result<Vec<DnsSockets>, DnsBindError> {
    let mut bound = Vec::new();
    for address in &settings.services().dns {
        match dns::bind(*address) {
            Ok(dns) => bound.push(dns),
            Err(error) if settings.services().dns_is_optional => {
                log::info!("{error}. DNS is disabled on this board")
            }
            Err(error) => return Err(error),
        }
    }
    Ok(bound)
}

/// The tasks that serve services. Dropping this cancels them.
struct ServiceTasks {
    cluster: Cluster,
    catalog: Rc<Catalog>,
    executor: Executor,
    handle: ServicesHandle,
    tasks: Vec<Task<()>>,
    consul_served: Rc<Signal>,
    serves_dns: bool,
}

impl Running for ServiceTasks {
    fn api(&self) -> Box<dyn solder_api::Extension> {
        let consul_served = self.consul_served.clone();
        Box::new(ServiceApi::new(self.handle.clone(), self.catalog.clone(), consul_served))
    }

    fn reconfigure<'a>(
        &'a mut self,
        old: &'a Settings,
        new: &'a Settings,
    ) -> Boxed<'a, Vec<String>> {
        Box::pin(async {
            self.handle.reread_file();
            if new.services().services == old.services().services
                && new.services().check_networks == old.services().check_networks
            {
                return Vec::new();
            }

            vec![match self.apply(new).await {
                0 => "updated the services".to_owned(),
                count => {
                    format!("updated the services, but skipped {count} over catalog-bytes-max")
                }
            }]
        })
    }

    fn finish(&self) -> Boxed<'_, ()> {
        Box::pin(self.handle.prepare_stop())
    }
}

impl ServiceTasks {
    fn start(listeners: Vec<DnsSockets>, server: &Server<'_>) -> ServiceTasks {
        let &Server { member, settings, executor, mdns } = server;
        let cluster = Cluster::new(member);
        let (handle, requests) = ServicesHandle::new();
        crate::api::checks::serve(member, handle.clone());
        // The agent updates the names of the healthy services, and the mDNS task announces them.
        let names = Rc::new(HealthyNames::default());

        let data_dir = settings.data_dir.clone();
        let config = settings.services().clone();
        let serving =
            solder_service_runtime::run(cluster.clone(), config, data_dir, requests, names.clone());
        let mut tasks = vec![executor.spawn(serving.boxed_local())];

        let catalog = Rc::new(Catalog::new(cluster.clone()));
        catalog.set_budget(settings.services().budget);
        let followed = catalog.clone();
        tasks.push(executor.spawn(async move { followed.follow().await }.boxed_local()));

        let consul_served = Rc::<Signal>::default();
        tasks.push(executor.spawn(return_free_pages_after(consul_served.clone()).boxed_local()));

        if settings.services().mdns_enabled {
            let cluster = cluster.clone();
            let catalog = catalog.clone();
            let announcer = mdns.clone();
            let announcing = async move {
                solder_service_runtime::announce(&cluster, &catalog, &names, &announcer).await
            };
            tasks.push(executor.spawn(announcing.boxed_local()));
        }

        let executor = executor.clone();
        let mut started = ServiceTasks {
            cluster,
            catalog,
            executor,
            handle,
            tasks,
            consul_served,
            serves_dns: false,
        };
        started.start_dns(listeners);
        started
    }

    /// Applies reloaded settings. The first service also enables DNS on its default address.
    /// Returns the number of instances that are skipped.
    async fn apply(&mut self, settings: &Settings) -> usize {
        let skipped = self.handle.reconfigure(settings.services().clone()).await;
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
