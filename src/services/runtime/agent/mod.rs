//! The *agent* is the task that manages this board's service instances.
//!
//! ```text
//!   config files --+--> monitor --> publication --+--> publisher      keys on a lease
//!   requests ------+    (checks)    (drains)      '--> HealthyNames   web.local
//!       '--> persistence (services.toml)
//! ```
//!
//! An instance comes from a config file or from a client's request. The config file takes
//! precedence: requests cannot replace or remove its instances. A requested instance is saved,
//! unless it is temporary. No request needs a quorum.

mod admission;
mod board;
mod drains;
mod health;
mod health_files;
mod ledger;
mod local;
mod monitor;
mod persistence;
mod publication;
mod requests;
mod schedule;

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use futures_lite::future::{or, pending, yield_now};
use solder_base::signal::returning;
use solder_member::Cluster;

use self::health_files::HealthFiles;
use self::ledger::Ledger;
use self::monitor::Monitor;
use self::persistence::{Persistence, SaveOutcome};
use self::publication::Publication;
use super::budget::service_bytes;
use super::definition::Origin;
use super::handle::Operation;
use super::probe::Reach;
use super::{HealthyNames, ServiceRequests, ServiceSettings};

/// Checking and publishing more instances would overload a small board's processor.
const INSTANCES_MAX: usize = 1000;

enum AgentEvent {
    Request(Operation),
    SaveFinished(SaveOutcome),
    /// A timer has expired, or a probe or a write has finished.
    Progress,
    Stopped,
}

struct ServiceAgent {
    cluster: Cluster,
    ledger: Ledger,
    monitor: Monitor,
    persistence: Persistence,
    health_files: HealthFiles,
    publication: Publication,
}

/// Runs the agent until the member stops. Without services, it only waits for requests.
pub async fn run(
    cluster: Cluster,
    settings: ServiceSettings,
    data_dir: PathBuf,
    requests: ServiceRequests,
    names: Rc<HealthyNames>,
) {
    cluster.wait_replayed().await;

    let names = settings.mdns_enabled.then_some(names);
    let mut agent = ServiceAgent {
        publication: Publication::new(cluster.clone(), names, &data_dir).await,
        ledger: Ledger::new(settings.budget),
        monitor: Monitor::new(&settings),
        health_files: HealthFiles::new(&data_dir),
        persistence: Persistence::open(cluster.clone(), data_dir).await,
        cluster,
    };
    agent.configure(settings).await;
    agent.health_files.resume(&mut agent.monitor).await;

    let executor = agent.monitor.executor.clone();
    executor.run(agent.serve(requests)).await;
}

impl ServiceAgent {
    async fn serve(&mut self, requests: ServiceRequests) {
        loop {
            for id in self.monitor.expire() {
                log::warn!(
                    "removing the service {id}, because its check has not passed for too long"
                );
                if self.reread_file().await.is_ok() {
                    self.persistence.remove(&id);
                }
                self.stop(&id);
            }
            self.start_skipped().await;
            self.publication.update(&mut self.monitor);
            self.health_files.update(&mut self.monitor);
            self.monitor.start_probes(self.publication.board.primary);

            match self.next_event(&requests).await {
                AgentEvent::Request(operation) => Box::pin(self.execute(operation)).await,
                AgentEvent::SaveFinished(outcome) => self.finish_save(outcome).await,
                AgentEvent::Progress => {}
                AgentEvent::Stopped => return,
            }
            yield_now().await;
        }
    }

    /// Requests come last, so that no number of them can delay the renewal of the lease.
    async fn next_event(&mut self, requests: &ServiceRequests) -> AgentEvent {
        let is_backlogged = self.persistence.is_backlogged();
        let request = async {
            if is_backlogged {
                return pending().await;
            }
            requests.0.recv().await.map_or(AgentEvent::Stopped, AgentEvent::Request)
        };

        let saved = async { AgentEvent::SaveFinished(self.persistence.save().await) };
        let progress =
            or(self.publication.wait(), or(self.health_files.wait(), self.monitor.wait()));
        or(saved, or(returning(progress, AgentEvent::Progress), request)).await
    }

    /// Publishes the registrations that were saved, or undoes those that were not.
    async fn finish_save(&mut self, outcome: SaveOutcome) {
        let (SaveOutcome::Saved(ids) | SaveOutcome::Reverted(ids, _)) = &outcome;
        self.publication.release(ids, &mut self.monitor);

        if let SaveOutcome::Reverted(ids, replaced) = outcome {
            self.reload_saved(ids).await;
            for previous in replaced {
                if previous.service.is_temporary {
                    self.start(previous.service.clone(), service_bytes(&previous.service));
                }
                self.monitor.restore_health(previous);
            }
        }
    }

    /// Applies the config files, at the start or for a reload.
    async fn configure(&mut self, settings: ServiceSettings) {
        self.monitor.set_request_reach(Reach::ThisBoardAnd(settings.check_networks.into()));
        self.persistence.set_configured(settings.services.keys().cloned().collect());

        let mut removed = Vec::new();
        for service in self.monitor.services() {
            let id = &service.id.id;
            if service.origin == Origin::ConfigFile && !settings.services.contains_key(id) {
                removed.push(id.clone());
            }
        }
        for id in removed {
            self.stop(&id);
            self.publication.drains.forget(&id);
        }

        self.ledger.unskip_configured();
        for (id, service) in settings.services {
            if self.monitor.instances().get(&*id).is_none_or(|local| local.service != service) {
                self.start_or_skip(service);
                yield_now().await;
            }
        }

        self.add_saved().await;

        let skipped = self.ledger.skipped().len();
        if skipped > 0 {
            log::warn!("skipping {skipped} of the services, because of {}", self.ledger.budget);
        }
    }

    /// Adds the instances from `services.toml`, unless their IDs are in use.
    async fn add_saved(&mut self) {
        for id in self.persistence.ids() {
            if !self.monitor.instances().contains_key(&*id)
                && !self.ledger.skipped().contains_key(&*id)
                && let Some(service) = self.persistence.load(&id)
            {
                self.start_or_skip(Arc::new(service));
                yield_now().await;
            }
        }
        self.start_skipped().await;
    }
}
