//! The task that manages this board's services. It runs their health checks, publishes changes to
//! the cluster, and provides their names for multicast DNS.
//!
//! ```text
//!   settings, services.toml, requests --> services --checks--> health --> publisher    keys on a lease
//!                                                                    '--> HealthyNames web.local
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
use std::mem;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use smol::channel::{Receiver, Sender, unbounded};
use smol::{LocalExecutor, Task};
use solder_base::logging;
use solder_base::signal::{returning, sleep_until};
use solder_client::rpc::conditions::SERVICES_MISSING;
use solder_node::board::{networks, primary_address};
use solder_node::clock;
use solder_node::mdns::Network;
use solder_node::member::Cluster;

use super::announce::HealthyNames;
use super::checks::{CheckError, check};
use super::handle::{QueuedRequest, ServiceError, ServiceRequest, ServiceRequests};
use super::health::{HealthState, HealthTracker};
use super::instance::Instance;
use super::names::validate_name;
use super::publisher::{ServiceKey, ServicePublisher, ServiceValues};
use super::saved::{self, ServiceDefinitions, ServicesFileError};
use super::settings::{HealthCheck, Service, ServiceSettings};
use crate::programs::ProgramRunner;

/// More services would use up a small board's memory and its clients' timeouts.
const SERVICES_MAX: usize = 100;

/// How often to reread this board's addresses, which may change.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The least time between two searches for due checks. Each search visits all services.
const SCAN_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// A service on this board, with the state of its health check.
struct LocalService {
    service: Service,
    health: HealthTracker,
    /// When the next check is due. All times count from the start of the agent.
    next_check: Duration,
    /// Dropping the task cancels the check.
    running_check: Option<Task<Result<(), CheckError>>>,
    /// A heartbeat has arrived since the last check.
    has_heartbeat: bool,
    /// The uptime at which the service became unhealthy. It stays fixed while the service is
    /// failing, because every change would be written to all boards' disks.
    failing_since: Option<Duration>,
}

/// This board's addresses, as they were last read.
#[derive(Default)]
struct BoardAddresses {
    /// The address at which most machines reach this board. `None` before the first read.
    primary: Option<IpAddr>,
    networks: Vec<Network>,
    next_read: Duration,
}

impl BoardAddresses {
    /// Rereads the addresses if that is due. Returns whether they have changed.
    fn refresh(&mut self, now: Duration) -> bool {
        if now < self.next_read {
            return false;
        }

        // Fall back to localhost, so that programs on this board find each other without a network.
        let primary = primary_address().or(Some(Ipv4Addr::LOCALHOST.into()));
        let networks = networks();
        let is_changed = primary != self.primary || networks != self.networks;

        *self = BoardAddresses { primary, networks, next_read: now + ADDRESS_POLL_INTERVAL };
        is_changed
    }

    /// Returns all addresses, starting with the primary address.
    fn all(&self) -> Vec<IpAddr> {
        let others = self
            .networks
            .iter()
            .map(|network| network.address)
            .filter(|address| Some(*address) != self.primary);
        self.primary.into_iter().chain(others).collect()
    }
}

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
    checked: (Sender<String>, Receiver<String>),
    /// When `start_checks` last searched for due checks, and when it must search again.
    scanned_at: Duration,
    next_scan: Duration,
    /// A service, its health or this board's addresses have changed since `desired` was built.
    is_changed: bool,
    /// The services that were added by requests, in the form stored in `services.toml`.
    saved: ServiceDefinitions,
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
    let (publisher, desired) = ServicePublisher::new(cluster.clone()).await;
    let mut agent = ServiceAgent {
        data_dir,
        runner: ProgramRunner(settings.command_socket),
        started_at: Instant::now(),
        services: BTreeMap::new(),
        executor: Rc::default(),
        checked: unbounded(),
        scanned_at: Duration::ZERO,
        next_scan: Duration::ZERO,
        is_changed: true,
        saved: ServiceDefinitions::new(),
        addresses: BoardAddresses::default(),
        booted_at_s: clock::booted_at_s(),
        desired,
        publisher,
        has_leader: false,
        names,
        cluster,
    };
    settings.services.into_iter().for_each(|(name, service)| agent.add(name, service));
    agent.load_saved();
    agent.executor.clone().run(agent.serve(requests)).await;
}

impl ServiceAgent {
    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn add(&mut self, name: String, service: Service) {
        let next_check = self.now()
            + if service.check == HealthCheck::Heartbeat {
                service.interval
            } else {
                Duration::ZERO
            };
        let mut health = HealthTracker::new(service.failures);
        // A service with a heartbeat check or no check starts out healthy, since it has just been
        // registered.
        if matches!(service.check, HealthCheck::Off | HealthCheck::Heartbeat) {
            health.record(next_check, Ok(()));
        }
        let local = LocalService {
            service,
            health,
            next_check,
            running_check: None,
            has_heartbeat: false,
            failing_since: None,
        };
        self.services.insert(name, local);
        (self.next_scan, self.is_changed) = (Duration::ZERO, true);
    }

    /// Adds the services that are saved in `services.toml`.
    fn load_saved(&mut self) {
        let saved = saved::read(&self.data_dir).unwrap_or_else(|error| {
            let details = format!("{error}. Services that were added at runtime are missing");
            self.cluster
                .warn(SERVICES_MISSING.with(details, "add them again with `solder service add`"));
            ServiceDefinitions::new()
        });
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
            if self.checked.1.is_empty() && mem::take(&mut self.is_changed) {
                self.update();
            }
            if self.has_leader {
                self.publisher.start(&self.desired);
            }
            match self.next_event(&requests).await {
                AgentEvent::Request(request) => {
                    let outcome = self.handle_request(&request).await;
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
        if self.services.is_empty()
            && self.checked.1.is_empty()
            && self.publisher.is_idle(&self.desired)
        {
            return request.await;
        }
        // There may be no services left, with only a key deletion still waiting for quorum.
        let due = (!self.services.is_empty()).then_some(self.started_at + self.next_scan);
        let publish = self.publisher.due(&self.desired).filter(|_| self.has_leader);
        let due = due.into_iter().chain(publish).min();
        let publisher = &mut self.publisher;
        let due = returning(or(publisher.finish_pending(), sleep_until(due)), AgentEvent::Due);
        let (cluster, had_leader) = (&self.cluster, self.has_leader);
        let leader_change =
            returning(cluster.wait_leader_changed(had_leader), AgentEvent::LeaderChanged);
        let checked =
            async { self.checked.1.recv().await.map_or(AgentEvent::Stopped, AgentEvent::Checked) };
        or(leader_change, or(request, or(checked, due))).await
    }

    /// Rereads this board's addresses if that is due, and starts the checks that are due.
    fn start_checks(&mut self) {
        let now = self.now();
        if now < self.next_scan || self.services.is_empty() {
            return;
        }
        if clock::is_step(self.booted_at_s, clock::booted_at_s()) {
            self.booted_at_s = clock::booted_at_s();
            self.is_changed = true;
        }
        self.is_changed |= self.addresses.refresh(now);

        let mut next_due = self.addresses.next_read;
        // `record_check` schedules the services whose checks are running.
        for (name, local) in
            self.services.iter_mut().filter(|(_, local)| local.running_check.is_none())
        {
            if local.next_check > now {
                next_due = next_due.min(local.next_check);
                continue;
            }
            let (service, interval) = (&local.service, local.service.interval);
            local.next_check = now + local.health.next_check_delay(interval);
            let is_missed =
                service.check == HealthCheck::Heartbeat && !mem::take(&mut local.has_heartbeat);
            let probe =
                check(name.clone(), service.clone(), self.addresses.primary, self.runner.clone());
            let (name, checked) = (name.clone(), self.checked.0.clone());
            local.running_check = Some(self.executor.spawn(async move {
                let result =
                    if is_missed { Err(CheckError::NoHeartbeat { interval }) } else { probe.await };
                // The agent holds the receiver.
                let _ = checked.try_send(name);
                result
            }));
        }
        (self.scanned_at, self.next_scan) = (now, next_due.max(now + SCAN_INTERVAL_MIN));
    }

    /// Records the result of a finished check, unless the service has been removed or replaced
    /// since.
    async fn record_check(&mut self, name: &str) {
        let now = self.now();
        let Some(local) = self.services.get_mut(name) else { return };
        let Some(task) = local.running_check.take_if(|task| task.is_finished()) else { return };
        let result = task.await;
        let previous = local.health.state.clone();
        local.health.record(now, result);
        self.is_changed |= local.record_transition(name, &previous);
        // Recheck sooner after a failure.
        local.next_check =
            local.next_check.min(now + local.health.next_check_delay(local.service.interval));
        self.next_scan =
            self.next_scan.min(local.next_check.max(self.scanned_at + SCAN_INTERVAL_MIN));
    }

    /// Recomputes the values to publish and the multicast DNS names from the services' health.
    ///
    /// Each service has two values: its instance, and its *registration*. The registration holds
    /// only the address and has no lease, so that the service is shown as down while this board is
    /// offline.
    fn update(&mut self) {
        log::debug!("rebuilding the keys of {} services", self.services.len());
        let (mut values, mut names) = (ServiceValues::new(), BTreeSet::new());
        for (name, LocalService { service, health, failing_since, .. }) in &self.services {
            let registration = ServiceKey::Registration(name.clone());
            let error = match &health.state {
                HealthState::Unknown => {
                    // Publish no instance before the first result, but keep an existing
                    // registration.
                    values.extend(
                        self.desired.remove(&registration).map(|value| (registration, value)),
                    );
                    continue;
                }
                HealthState::Healthy => String::new(),
                HealthState::Failing(error) => error.clone(),
            };
            let healthy = health.state == HealthState::Healthy;
            let since = match failing_since {
                Some(uptime) if logging::now_s().is_some() => {
                    logging::format_utc(self.booted_at_s + uptime.as_secs())
                }
                _ => String::new(),
            };
            let mut instance = Instance { healthy, error, since, ..service.instance.clone() };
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
        (self.desired, self.publisher.is_synced) = (values, false);
        self.names.set(names, self.addresses.networks.clone());
    }

    async fn handle_request(&mut self, request: &QueuedRequest) -> Result<(), ServiceError> {
        let name = validate_name(&request.name)?;
        if let ServiceRequest::Add(pairs) = &request.action {
            return self.register(name, pairs).await;
        }
        let now = self.now();
        let Some(local) = self.services.get_mut(&name) else {
            return Err(ServiceError::NotFound { board: self.cluster.name(), name });
        };
        let previous = local.health.state.clone();
        let is_checked_by_board = local.service.check != HealthCheck::Heartbeat;
        match &request.action {
            ServiceRequest::Add(_) => unreachable!("Add is handled above"),
            ServiceRequest::Remove | ServiceRequest::RemoveTemporary
                if local.service.is_trusted =>
            {
                return Err(ServiceError::RemoveConfigured { name });
            }
            ServiceRequest::RemoveTemporary if !local.service.is_temporary => {
                return Err(ServiceError::NotTemporary { name });
            }
            ServiceRequest::Remove | ServiceRequest::RemoveTemporary => {
                self.services.remove(&name);
                self.is_changed = true;
                if self.saved.remove(&name).is_some() {
                    self.save().await?;
                }
                return Ok(());
            }
            // The next check would override the reported state.
            ServiceRequest::Heartbeat | ServiceRequest::Fail(_) if is_checked_by_board => {
                return Err(ServiceError::CheckedByBoard { name });
            }
            ServiceRequest::Heartbeat => {
                local.has_heartbeat = true;
                local.health.record(now, Ok(()));
            }
            ServiceRequest::Fail(error) => {
                local.has_heartbeat = false;
                let error = if error.is_empty() { "the service reported a failure" } else { error };
                local.health.fail(now, error.to_owned());
            }
        }
        self.is_changed |= local.record_transition(&name, &previous);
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
            Some(existing) if existing.service == service => return Ok(()),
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
        // The file is rewritten only if the saved services change.
        if !is_temporary {
            self.saved.insert(name, pairs.clone());
        } else if self.saved.remove(&name).is_none() {
            return Ok(());
        }
        Ok(self.save().await?)
    }

    /// Writes `services.toml`.
    async fn save(&self) -> Result<(), ServicesFileError> {
        let (data_dir, saved) = (self.data_dir.clone(), self.saved.clone());
        smol::unblock(move || saved::write(&data_dir, &saved)).await?;
        self.cluster.clear(SERVICES_MISSING);
        Ok(())
    }
}

impl LocalService {
    /// Logs a change of the health state from `previous`, and updates `failing_since`. The error of
    /// a failing service never changes. Returns whether the state has changed.
    fn record_transition(&mut self, name: &str, previous: &HealthState) -> bool {
        match &self.health.state {
            state if state == previous => return false,
            HealthState::Failing(error) => {
                self.failing_since = Some(clock::uptime());
                log::warn!("the service {name} is not healthy: {error}");
            }
            HealthState::Healthy => {
                self.failing_since = None;
                log::info!("the service {name} is healthy");
            }
            HealthState::Unknown => {}
        }
        true
    }
}
