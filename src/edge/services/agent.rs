//! The task that manages this board's services. It runs their health checks, publishes changes to
//! the cluster, and provides their names for multicast DNS.
//!
//! ```text
//!   settings, services.toml, requests
//!       '--> services --checks--> health --+--> publisher      keys on a lease
//!                                          '--> HealthyNames   web.local
//! ```
//!
//! A service comes from the config file or from a client's request. A service from the config file
//! is *trusted*: requests cannot replace or remove it, and only its check may run a program or
//! connect to another machine. A requested service is saved in `services.toml`, unless it is
//! temporary.
//!
//! A service with a *heartbeat* check is not probed. It must send a request in every interval
//! instead.
//!
//! A check that leaves a service's health unchanged takes constant work. The keys and names are
//! rebuilt only after a change, so idle work grows linearly with the number of services.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use smol::LocalExecutor;
use smol::channel::{Receiver, Sender, unbounded};
use solder_base::signal::{returning, sleep_until};
use solder_client::rpc::conditions::SERVICES_MISSING;
use solder_node::clock;
use solder_node::member::Cluster;

use super::addresses::BoardAddresses;
use super::announce::HealthyNames;
use super::handle::{Operation, QueuedRequest, ServiceError, ServiceRequest, ServiceRequests};
use super::local::LocalService;
use super::names::validate_name;
use super::publisher::{ServiceKey, ServicePublisher, ServiceValues};
use super::saved::{self, ServiceDefinitions, ServicesFileError};
use super::settings::{HealthCheck, Service, ServiceSettings};
use crate::programs::ProgramRunner;

/// More services would use up a small board's memory and its clients' timeouts.
const SERVICES_MAX: usize = 100;

/// The least time between two searches for due checks. Each search visits all services.
const SCAN_INTERVAL_MIN: Duration = Duration::from_millis(100);

enum AgentEvent {
    Request(QueuedRequest),
    /// A check of this service has finished.
    Checked(String),
    /// The cluster has gained or lost its leader.
    LeaderChanged,
    /// A timer has expired, or the publisher has finished an operation.
    Due,
    Stopped,
}

/// Which services a request may remove, among those that were added by requests.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    Any,
    OnlyTemporary,
}

struct ServiceAgent {
    cluster: Cluster,
    data_dir: PathBuf,
    runner: ProgramRunner,
    started_at: Instant,
    services: BTreeMap<String, LocalService>,
    /// Runs the checks, so that only those that can make progress are polled.
    executor: Rc<LocalExecutor<'static>>,
    /// The names of services whose checks have finished. It holds one name for each check that was
    /// started.
    checked: Receiver<String>,
    checked_sender: Sender<String>,
    /// When `start_checks` last searched for due checks, and when it must search again.
    scanned_at: Duration,
    next_scan: Duration,
    /// A service, its health or this board's addresses have changed since `desired` was built.
    is_changed: bool,
    /// The services that were added by requests, in the form stored in `services.toml`.
    saved: ServiceDefinitions,
    /// The last attempt to write `saved` has failed, so a repeated request must write it again.
    needs_save: bool,
    addresses: BoardAddresses,
    /// The Unix time of the boot, from which the published times count.
    booted_at_s: u64,
    /// The keys that should be in the store. `publisher` writes the differences.
    desired: ServiceValues,
    publisher: ServicePublisher,
    has_leader: bool,
    names: Rc<HealthyNames>,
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

    // `desired` starts with the registrations that an earlier process has left (see `update`).
    let (publisher, desired) = ServicePublisher::new(cluster.clone()).await;
    let (checked_sender, checked) = unbounded();
    let mut agent = ServiceAgent {
        data_dir,
        runner: ProgramRunner(settings.command_socket),
        started_at: Instant::now(),
        services: BTreeMap::new(),
        executor: Rc::default(),
        checked,
        checked_sender,
        scanned_at: Duration::ZERO,
        next_scan: Duration::ZERO,
        is_changed: true,
        saved: ServiceDefinitions::new(),
        needs_save: false,
        addresses: BoardAddresses::default(),
        booted_at_s: clock::booted_at_s(),
        desired,
        publisher,
        has_leader: false,
        names,
        cluster,
    };

    for (name, service) in settings.services {
        agent.add(name, service);
    }
    agent.add_saved(saved::read(&agent.data_dir));

    let executor = agent.executor.clone();
    executor.run(agent.serve(requests)).await;
}

impl ServiceAgent {
    /// Returns the time since the start of the agent, from which all deadlines count.
    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn add(&mut self, name: String, service: Service) {
        let local = LocalService::new(service, self.now());
        self.services.insert(name, local);

        self.next_scan = Duration::ZERO;
        self.is_changed = true;
    }

    /// Replaces the services from the config files. As at a start, they take precedence over
    /// requested services with the same name.
    async fn reconfigure(&mut self, configured: BTreeMap<String, Service>) {
        let count_before = self.services.len();
        self.services
            .retain(|name, local| !local.service.is_trusted || configured.contains_key(name));
        let has_removed = self.services.len() < count_before;

        for (name, service) in configured {
            if self.services.get(&name).is_none_or(|local| local.service != service) {
                self.saved.remove(&name);
                self.add(name, service);
            }
        }
        self.is_changed = true;

        // A removed service may have hidden a saved service. After a failed save, the file is
        // out of date.
        if has_removed && !self.needs_save {
            let data_dir = self.data_dir.clone();
            self.add_saved(smol::unblock(move || saved::read(&data_dir)).await);
        }
    }

    /// Adds the services that are saved in `services.toml`, unless their names are in use.
    fn add_saved(&mut self, file: Result<ServiceDefinitions, ServicesFileError>) {
        let saved = match file {
            Ok(saved) => saved,
            Err(error) => {
                let details = format!("{error}. Services that were added at runtime are missing");
                let fix = "add them again with `solder service add`";
                self.cluster.warn(SERVICES_MISSING.with(details, fix));
                return;
            }
        };

        let is_trusted = false;
        for (name, pairs) in saved {
            match Service::parse(&pairs, is_trusted) {
                // The config file takes precedence.
                Ok(_) if self.services.contains_key(&name) => {}
                Ok(service) => {
                    self.add(name.clone(), service);
                    self.saved.insert(name, pairs);
                }
                Err(invalid) => log::warn!("skipping the service {name}: {invalid}"),
            }
        }
    }

    async fn serve(&mut self, requests: ServiceRequests) {
        loop {
            self.start_checks();

            // Checks that finish together share one update.
            if self.checked.is_empty() && self.is_changed {
                self.is_changed = false;
                self.update();
            }
            if self.has_leader {
                self.publisher.start(&self.desired);
            }

            match self.next_event(&requests).await {
                AgentEvent::Request(request) => {
                    let outcome = self.execute(request.operation).await;
                    // The client may have disconnected.
                    let _ = request.reply.try_send(outcome);
                }
                AgentEvent::Checked(name) => self.record_check(&name).await,
                AgentEvent::LeaderChanged => {
                    self.has_leader = !self.has_leader;
                    self.publisher.retry_now();
                }
                AgentEvent::Due => {}
                AgentEvent::Stopped => return,
            }
        }
    }

    /// Waits for a change of leader, a request, a finished check or a timer, in that order of
    /// priority.
    async fn next_event(&mut self, requests: &ServiceRequests) -> AgentEvent {
        let request =
            async { requests.0.recv().await.map_or(AgentEvent::Stopped, AgentEvent::Request) };
        let is_idle = self.services.is_empty()
            && self.checked.is_empty()
            && self.publisher.is_idle(&self.desired);
        if is_idle {
            return request.await;
        }

        let deadline = self.next_deadline();
        let due = or(self.publisher.finish_pending(), sleep_until(deadline));
        let due = returning(due, AgentEvent::Due);
        let leader_change =
            returning(self.cluster.wait_leader_changed(self.has_leader), AgentEvent::LeaderChanged);
        let checked =
            async { self.checked.recv().await.map_or(AgentEvent::Stopped, AgentEvent::Checked) };

        or(leader_change, or(request, or(checked, due))).await
    }

    /// Returns when a check or the publisher is due next.
    fn next_deadline(&self) -> Option<Instant> {
        let publish_at = if self.has_leader { self.publisher.due(&self.desired) } else { None };

        // There may be no services left, with only a key deletion still waiting for quorum.
        if self.services.is_empty() {
            return publish_at;
        }

        let scan_at = self.started_at + self.next_scan;
        match publish_at {
            Some(publish_at) => Some(publish_at.min(scan_at)),
            None => Some(scan_at),
        }
    }

    /// Starts the checks that are due, and schedules the next search for due checks.
    fn start_checks(&mut self) {
        let now = self.now();
        if now < self.next_scan || self.services.is_empty() {
            return;
        }

        self.refresh_clock_and_addresses(now);

        let mut next_due = self.addresses.next_read;
        for (name, local) in &mut self.services {
            // `record_check` schedules the services whose checks are running.
            if local.running_check.is_some() {
                continue;
            }
            if local.next_check > now {
                next_due = next_due.min(local.next_check);
                continue;
            }

            let check = local.begin_check(name, now, self.addresses.primary, self.runner.clone());
            let name = name.clone();
            let checked = self.checked_sender.clone();
            local.running_check = Some(self.executor.spawn(async move {
                let result = check.await;
                // The agent holds the receiver.
                let _ = checked.try_send(name);
                result
            }));
        }

        self.scanned_at = now;
        self.next_scan = next_due.max(now + SCAN_INTERVAL_MIN);
    }

    /// Notices when the clock has been set or this board's addresses have changed, because the
    /// published values depend on both.
    fn refresh_clock_and_addresses(&mut self, now: Duration) {
        if clock::is_step(self.booted_at_s, clock::booted_at_s()) {
            self.booted_at_s = clock::booted_at_s();
            self.is_changed = true;
        }

        let addresses_changed = self.addresses.refresh(now);
        if addresses_changed {
            self.is_changed = true;
        }
    }

    /// Records the result of a finished check, unless the service has been removed or replaced
    /// since.
    async fn record_check(&mut self, name: &str) {
        let now = self.now();
        let Some(local) = self.services.get_mut(name) else { return };
        let Some(task) = local.running_check.take_if(|task| task.is_finished()) else { return };
        let result = task.await;

        let health_changed = local.record_result(name, now, result);
        if health_changed {
            self.is_changed = true;
        }

        // After a failure, the service's next check may be due sooner.
        let scan_at = local.next_check.max(self.scanned_at + SCAN_INTERVAL_MIN);
        self.next_scan = self.next_scan.min(scan_at);
    }

    /// Recomputes the values to publish and the multicast DNS names from the services' health.
    ///
    /// Each service has two values: its instance, and its *registration*. The registration holds
    /// only the address and has no lease, so that the service is shown as down while this board is
    /// offline.
    fn update(&mut self) {
        log::debug!("rebuilding the keys of {} services", self.services.len());

        let mut values = ServiceValues::new();
        let mut names = BTreeSet::new();
        for (name, local) in &self.services {
            let registration = ServiceKey::Registration(name.clone());
            let Some(mut instance) = local.instance(self.booted_at_s) else {
                // Publish no instance before the first result, but keep an existing registration.
                if let Some(value) = self.desired.remove(&registration) {
                    values.insert(registration, value);
                }
                continue;
            };

            if instance.addresses.is_empty() {
                instance.addresses = self.addresses.all();
                // Only announce services that use this board's addresses, not those on other
                // machines.
                if instance.healthy {
                    names.insert(name.clone());
                }
            }

            let address =
                instance.socket_addr().map(|address| address.to_string()).unwrap_or_default();
            values.insert(registration, address.into_bytes());
            values.insert(ServiceKey::Instance(name.clone()), instance.to_json());
        }

        self.desired = values;
        self.publisher.is_synced = false;
        self.names.set(names, self.addresses.networks.clone());
    }

    async fn execute(&mut self, operation: Operation) -> Result<(), ServiceError> {
        match operation {
            Operation::Request { name, action } => self.handle_request(&name, &action).await,
            Operation::Reconfigure(services) => {
                self.reconfigure(services).await;
                Ok(())
            }
        }
    }

    async fn handle_request(
        &mut self,
        name: &str,
        action: &ServiceRequest,
    ) -> Result<(), ServiceError> {
        let name = validate_name(name)?;

        match action {
            ServiceRequest::Add(pairs) => self.register(name, pairs).await,
            ServiceRequest::Remove => self.remove(name, Removal::Any).await,
            ServiceRequest::RemoveTemporary => self.remove(name, Removal::OnlyTemporary).await,
            ServiceRequest::Heartbeat => self.report_health(name, None),
            ServiceRequest::Fail(reason) => self.report_health(name, Some(reason)),
        }
    }

    /// Removes a service at a client's request.
    async fn remove(&mut self, name: String, removal: Removal) -> Result<(), ServiceError> {
        let Some(local) = self.services.get(&name) else {
            // An earlier removal may have left the service in the file.
            if self.needs_save && removal == Removal::Any {
                self.save().await?;
            }
            return Err(ServiceError::NotFound { board: self.cluster.name(), name });
        };
        if local.service.is_trusted {
            return Err(ServiceError::RemoveConfigured { name });
        }
        if removal == Removal::OnlyTemporary && !local.service.is_temporary {
            return Err(ServiceError::NotTemporary { name });
        }

        self.services.remove(&name);
        self.is_changed = true;

        self.remove_saved(&name).await?;
        Ok(())
    }

    /// Records a service's own report: the reason for its failure, or `None` for a heartbeat.
    fn report_health(&mut self, name: String, failure: Option<&str>) -> Result<(), ServiceError> {
        let now = self.now();
        let Some(local) = self.services.get_mut(&name) else {
            return Err(ServiceError::NotFound { board: self.cluster.name(), name });
        };
        // The next check would override the reported state.
        if local.service.check != HealthCheck::Heartbeat {
            return Err(ServiceError::CheckedByBoard { name });
        }

        let health_changed = match failure {
            Some(reason) => local.record_reported_failure(&name, now, reason),
            None => local.record_heartbeat(&name, now),
        };
        if health_changed {
            self.is_changed = true;
        }
        Ok(())
    }

    /// Adds or replaces a service at a client's request, and saves it unless it is temporary.
    async fn register(
        &mut self,
        name: String,
        pairs: &BTreeMap<String, String>,
    ) -> Result<(), ServiceError> {
        let is_trusted = false;
        let service = Service::parse(pairs, is_trusted)?;

        match self.services.get(&name) {
            Some(existing) if existing.service.is_trusted => {
                return Err(ServiceError::ChangeConfigured { name });
            }
            Some(existing) if existing.service == service => {
                if self.needs_save && !service.is_temporary {
                    self.save().await?;
                }
                return Ok(());
            }
            // A temporary service must not replace a permanent one, which would be lost when the
            // command exits.
            Some(existing) if service.is_temporary && !existing.service.is_temporary => {
                return Err(ServiceError::AlreadyExists { name });
            }
            None if self.services.len() >= SERVICES_MAX => {
                return Err(ServiceError::TooMany { max: SERVICES_MAX });
            }
            _ => {}
        }

        let is_temporary = service.is_temporary;
        self.add(name.clone(), service);

        if is_temporary {
            self.remove_saved(&name).await?;
        } else {
            self.saved.insert(name, pairs.clone());
            self.save().await?;
        }
        Ok(())
    }

    /// Removes a service from `services.toml`. The file is rewritten only if it has the service.
    async fn remove_saved(&mut self, name: &str) -> Result<(), ServicesFileError> {
        let was_saved = self.saved.remove(name).is_some();
        if was_saved {
            self.save().await?;
        }
        Ok(())
    }

    /// Writes `services.toml`.
    async fn save(&mut self) -> Result<(), ServicesFileError> {
        let data_dir = self.data_dir.clone();
        let saved = self.saved.clone();
        let result = smol::unblock(move || saved::write(&data_dir, &saved)).await;
        self.needs_save = result.is_err();
        result?;

        self.cluster.clear(SERVICES_MISSING);
        Ok(())
    }
}
