//! The task that manages this board's services. It runs their health checks, publishes changes to the cluster, and
//! provides their names for multicast DNS.
//!
//! ```text
//!   settings, services.toml, requests --> services --checks--> health --> publisher    keys on a lease
//!                                                                    '--> HealthyNames web.local
//! ```
//!
//! A service comes from the config file or from a client's request. A service from the config file is *trusted*:
//! requests cannot replace or remove it, and only its check may run a program or connect to another machine. A
//! requested service is saved in `services.toml`, unless it is temporary.
//!
//! A service with a *heartbeat* check is not probed. It must send a request in every interval instead.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};
use std::{future::poll_fn, mem, path::PathBuf, rc::Rc, task::Poll};

use futures_lite::future::or;
use solder_base::logging;
use solder_base::signal::{Job, returning, sleep_until};
use solder_client::rpc::conditions::SERVICES_MISSING;
use solder_node::mdns::Network;
use solder_node::member::{Cluster, networks, primary_address};

use super::handle::{QueuedRequest, ServiceError, ServiceRequest, ServiceRequests};
use super::health::{HealthState, HealthTracker};
use super::publisher::{REGISTRATION_MARK, ServicePublisher, ServiceValues};
use super::saved::{self, ServiceDefinitions};
use super::settings::{HealthCheck, Service, ServiceSettings};
use super::{announce::HealthyNames, checks::check, instance::Instance, names::validate_name};
use crate::programs::ProgramRunner;

/// More services would use up a small board's memory and its clients' timeouts.
const SERVICES_MAX: usize = 100;

/// How often to reread this board's addresses, which may change.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A service on this board, with the state of its health check.
struct LocalService {
    service: Service,
    health: HealthTracker,
    /// When the next check is due. All times count from the start of the agent.
    next_check: Duration,
    running_check: Option<Job<Result<(), String>>>,
    /// A heartbeat has arrived since the last check.
    has_heartbeat: bool,
    /// When the service became unhealthy. It stays fixed while the service is failing, because every change would be
    /// written to all boards' disks.
    failing_since: String,
}

enum AgentEvent {
    Request(QueuedRequest),
    Checked(String, Result<(), String>),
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
    /// The services that were added by requests, in the form stored in `services.toml`.
    saved: ServiceDefinitions,
    /// The address at which most machines reach this board.
    primary_ip: Option<IpAddr>,
    networks: Vec<Network>,
    addresses_read_at: Duration,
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
        saved: ServiceDefinitions::new(),
        primary_ip: None,
        networks: Vec::new(),
        addresses_read_at: Duration::ZERO,
        desired,
        publisher,
        has_leader: false,
        names,
        cluster,
    };
    settings.services.into_iter().for_each(|(name, service)| agent.add(name, service));
    agent.load_saved();
    agent.serve(requests).await;
}

impl ServiceAgent {
    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn add(&mut self, name: String, service: Service) {
        let next_check = self.now()
            + if service.check == HealthCheck::Heartbeat { service.interval } else { Duration::ZERO };
        let mut health = HealthTracker::new(service.failures);
        // A service with a heartbeat check or no check starts out healthy, since it has just been registered.
        if matches!(service.check, HealthCheck::Off | HealthCheck::Heartbeat) {
            health.record(next_check, Ok(()));
        }
        let local = LocalService {
            service,
            health,
            next_check,
            running_check: None,
            has_heartbeat: false,
            failing_since: String::new(),
        };
        self.services.insert(name, local);
    }

    /// Adds the services that are saved in `services.toml`.
    fn load_saved(&mut self) {
        let saved = saved::read(&self.data_dir).unwrap_or_else(|error| {
            let details = format!("{error}. Services that were added at runtime are missing");
            self.cluster.warn(SERVICES_MISSING.with(details, "add them again with `solder service add`"));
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
            self.update();
            if self.has_leader {
                self.publisher.start(&self.desired);
            }
            match self.next_event(&requests).await {
                AgentEvent::Request(request) => {
                    let outcome = self.handle_request(&request).await;
                    // The client may have disconnected.
                    let _ = request.reply.try_send(outcome);
                }
                AgentEvent::Checked(name, result) => self.record_check(&name, result),
                AgentEvent::LeaderChanged => {
                    self.has_leader = !self.has_leader;
                    self.publisher.retry_now();
                }
                AgentEvent::Due => {}
                AgentEvent::Stopped => return,
            }
        }
    }

    /// Waits for a change of leader, a request, a finished check or a timer, in that order of priority.
    async fn next_event(&mut self, requests: &ServiceRequests) -> AgentEvent {
        let request = async { requests.0.recv().await.map_or(AgentEvent::Stopped, AgentEvent::Request) };
        if self.services.is_empty() && self.publisher.is_idle(&self.desired) {
            return request.await;
        }
        let idle = self.services.values().filter(|local| local.running_check.is_none());
        let checks = idle.map(|local| local.next_check);
        // There may be no services left, with only a key deletion still waiting for quorum.
        let address_poll =
            (!self.services.is_empty()).then_some(self.addresses_read_at + ADDRESS_POLL_INTERVAL);
        let due = checks.chain(address_poll).min().map(|due| self.started_at + due);
        let publish = self.publisher.due(&self.desired).filter(|_| self.has_leader);
        let due = due.into_iter().chain(publish).min();
        let publisher = &mut self.publisher;
        let due = returning(or(publisher.finish_pending(), sleep_until(due)), AgentEvent::Due);
        let (cluster, had_leader) = (&self.cluster, self.has_leader);
        let leader_change = returning(cluster.wait_leader_changed(had_leader), AgentEvent::LeaderChanged);
        let services = &mut self.services;
        let checked = poll_fn(|context| {
            for (name, local) in services.iter_mut() {
                let Some(checking) = &mut local.running_check else { continue };
                if let Poll::Ready(result) = checking.as_mut().poll(context) {
                    local.running_check = None;
                    return Poll::Ready(AgentEvent::Checked(name.clone(), result));
                }
            }
            Poll::Pending
        });
        or(leader_change, or(request, or(checked, due))).await
    }

    /// Rereads this board's addresses if that is due, and starts the checks that are due.
    fn start_checks(&mut self) {
        let now = self.now();
        let is_stale = self.primary_ip.is_none() || now >= self.addresses_read_at + ADDRESS_POLL_INTERVAL;
        if is_stale && !self.services.is_empty() {
            // Fall back to localhost, so that programs on this board find each other without a network.
            let primary_ip = primary_address().unwrap_or(Ipv4Addr::LOCALHOST.into());
            (self.primary_ip, self.networks, self.addresses_read_at) = (Some(primary_ip), networks(), now);
        }
        for (name, local) in &mut self.services {
            if local.next_check > now || local.running_check.is_some() {
                continue;
            }
            let (service, interval) = (&local.service, local.service.interval);
            local.next_check = now + local.health.next_check_delay(interval);
            local.running_check = Some(match service.check {
                HealthCheck::Heartbeat if mem::take(&mut local.has_heartbeat) => Box::pin(async { Ok(()) }),
                HealthCheck::Heartbeat => {
                    Box::pin(async move { Err(format!("no heartbeat for {interval:?}")) })
                }
                _ => Box::pin(check(name.clone(), service.clone(), self.primary_ip, self.runner.clone())),
            });
        }
    }

    /// Records the result of a finished check.
    fn record_check(&mut self, name: &str, result: Result<(), String>) {
        let now = self.now();
        let Some(local) = self.services.get_mut(name) else { return };
        let previous = local.health.state.clone();
        local.health.record(now, result);
        local.record_transition(name, &previous);
        // Recheck sooner after a failure.
        local.next_check = local.next_check.min(now + local.health.next_check_delay(local.service.interval));
    }

    /// Recomputes the values to publish and the multicast DNS names from the services' health.
    ///
    /// Each service has two values: its instance, and its *registration*. The registration holds only the address and
    /// has no lease, so that the service is shown as down while this board is offline.
    fn update(&mut self) {
        let (mut values, mut names) = (ServiceValues::new(), BTreeSet::new());
        for (name, LocalService { service, health, failing_since, .. }) in &self.services {
            let registration = format!("{REGISTRATION_MARK}{name}");
            let error = match &health.state {
                HealthState::Unknown => {
                    // Publish no instance before the first result, but keep an existing registration.
                    values.extend(self.desired.remove_entry(&registration));
                    continue;
                }
                HealthState::Healthy => String::new(),
                HealthState::Failing(error) => error.clone(),
            };
            let (healthy, since) = (error.is_empty(), failing_since.clone());
            let mut instance = Instance { healthy, error, since, ..service.instance.clone() };
            if instance.addresses.is_empty() {
                instance.addresses = self.addresses();
                // Only announce services that use this board's addresses, not those on other machines.
                if instance.healthy {
                    names.insert(name.clone());
                }
            }
            let address = instance.socket_addr().map(|address| address.to_string()).unwrap_or_default();
            values.insert(registration, address.into_bytes());
            values.insert(name.clone(), instance.to_json());
        }
        self.desired = values;
        self.names.set(names, self.networks.clone());
    }

    /// This board's addresses, starting with the one that most machines can reach.
    fn addresses(&self) -> Vec<IpAddr> {
        let others = self.networks.iter().map(|network| network.address);
        let others = others.filter(|address| Some(*address) != self.primary_ip);
        self.primary_ip.into_iter().chain(others).collect()
    }

    async fn handle_request(&mut self, request: &QueuedRequest) -> Result<(), ServiceError> {
        let name = validate_name(&request.name).map_err(ServiceError::Invalid)?;
        if let ServiceRequest::Add(pairs) = &request.action {
            return self.register(name, pairs).await;
        }
        let now = self.now();
        let missing = || ServiceError::NotFound(format!("{} has no service {name}", self.cluster.name()));
        let local = self.services.get_mut(&name).ok_or_else(missing)?;
        let previous = local.health.state.clone();
        let is_checked_by_board = local.service.check != HealthCheck::Heartbeat;
        match &request.action {
            ServiceRequest::Add(_) => unreachable!("Add is handled above"),
            ServiceRequest::Remove | ServiceRequest::RemoveTemporary if local.service.is_trusted => {
                return reject(format!("{name} is defined in this board's config file. Remove it there"));
            }
            ServiceRequest::RemoveTemporary if !local.service.is_temporary => {
                return reject(format!("{name} is not temporary. Remove it with `solder service rm {name}`"));
            }
            ServiceRequest::Remove | ServiceRequest::RemoveTemporary => {
                self.services.remove(&name);
                if self.saved.remove(&name).is_some() {
                    self.save().await.map_err(ServiceError::Invalid)?;
                }
                return Ok(());
            }
            // The next check would override the reported state.
            ServiceRequest::Heartbeat | ServiceRequest::Fail(_) if is_checked_by_board => {
                return reject(format!(
                    "this board checks {name} itself. Only a service with the check 'heartbeat' can report \
                     its own health"
                ));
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
        local.record_transition(&name, &previous);
        Ok(())
    }

    /// Adds or replaces a service at a client's request, and saves it unless it is temporary.
    async fn register(&mut self, name: String, pairs: &BTreeMap<String, String>) -> Result<(), ServiceError> {
        let is_trusted = false;
        let service =
            Service::parse(pairs, is_trusted).map_err(|error| ServiceError::Invalid(error.to_string()))?;
        match self.services.get(&name) {
            Some(existing) if existing.service.is_trusted => {
                return reject(format!("{name} is defined in this board's config file. Change it there"));
            }
            Some(existing) if existing.service == service => return Ok(()),
            // A temporary service must not replace a permanent one, which would be lost when the command exits.
            Some(existing) if service.is_temporary && !existing.service.is_temporary => {
                return reject(format!(
                    "this board already has a service {name}. Use another name, or remove the service with \
                     `solder service rm {name}`"
                ));
            }
            None if self.services.len() >= SERVICES_MAX => {
                return reject(format!("a board can have at most {SERVICES_MAX} services"));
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
        self.save().await.map_err(ServiceError::Invalid)
    }

    /// Writes `services.toml`.
    async fn save(&self) -> Result<(), String> {
        let (data_dir, saved) = (self.data_dir.clone(), self.saved.clone());
        smol::unblock(move || saved::write(&data_dir, &saved)).await?;
        self.cluster.clear(SERVICES_MISSING);
        Ok(())
    }
}

fn reject(message: String) -> Result<(), ServiceError> {
    Err(ServiceError::Invalid(message))
}

impl LocalService {
    /// Logs a change of the health state from `previous`, and updates `failing_since`. The error of a failing service
    /// never changes.
    fn record_transition(&mut self, name: &str, previous: &HealthState) {
        match &self.health.state {
            state if state == previous => {}
            HealthState::Failing(error) => {
                self.failing_since = logging::now_utc().unwrap_or_default();
                log::warn!("the service {name} is not healthy: {error}");
            }
            HealthState::Healthy => {
                self.failing_since.clear();
                log::info!("the service {name} is healthy");
            }
            HealthState::Unknown => {}
        }
    }
}
