//! The task that manages this board's services. It runs their health checks, publishes changes to the cluster, and
//! provides their names for multicast DNS.
//!
//! ```text
//!   settings, services.toml, requests --> services --checks--> health --> publisher    keys on a lease
//!                                                                    '--> SharedNames  web.local
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    rc::Rc,
    task::Poll,
    time::{Duration, Instant},
};

use futures_lite::future::or;
use solder_base::{
    logging,
    signal::{Job, moment, returning},
};
use solder_client::rpc::conditions::SERVICES_MISSING;
use solder_node::{
    mdns::Network,
    member::{Cluster, address_outward, networks},
};

use super::{
    announce::OwnNames,
    checking::check,
    handle::{Denied, Request, Requests, Wish},
    health::{Health, State},
    instance::Instance,
    kept::{self, Described},
    names::plain_name,
    publisher::{Publisher, REGISTRATION, Values},
    settings::{Check, Service, Settings},
};
use crate::programs::Place;

/// More services would use up a small board's memory and its clients' timeouts.
const SERVICES_MAX: usize = 100;

/// How often to reread this board's addresses, which may change.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A service on this board, with the state of its health check.
struct Served {
    service: Service,
    health: Health,
    /// When the next check is due. All times count from the start of the agent.
    next: Duration,
    checking: Option<Job<Result<(), String>>>,
    /// A heartbeat has arrived since the last check.
    has_passed: bool,
    /// When the service became unhealthy. It stays fixed while the service is failing, because every change would be
    /// written to all boards' disks.
    since: String,
}

enum Event {
    Asked(Request),
    Checked(String, Result<(), String>),
    /// The cluster has gained or lost its leader.
    Majority,
    /// A timer has expired, or the publisher has finished an operation.
    Due,
    Gone,
}

struct Agent {
    cluster: Cluster,
    folder: PathBuf,
    place: Place,
    begun: Instant,
    all: BTreeMap<String, Served>,
    /// The services that were added by requests, in the form stored in `services.toml`.
    described: Described,
    /// The address at which most machines reach this board.
    own: Option<IpAddr>,
    networks: Vec<Network>,
    looked: Duration,
    /// The keys that should be in the store. `publisher` writes the differences.
    values: Values,
    publisher: Publisher,
    has_leader: bool,
    names: Rc<OwnNames>,
}

/// Runs the agent until the member stops. Without services, it only waits for requests.
pub async fn run(
    cluster: Cluster,
    settings: Settings,
    folder: PathBuf,
    requests: Requests,
    names: Rc<OwnNames>,
) {
    cluster.replayed().await;
    let (publisher, values) = Publisher::new(cluster.clone()).await;
    let mut agent = Agent {
        folder,
        place: Place(settings.command_socket),
        begun: Instant::now(),
        all: BTreeMap::new(),
        described: Described::new(),
        own: None,
        networks: Vec::new(),
        looked: Duration::ZERO,
        values,
        publisher,
        has_leader: false,
        names,
        cluster,
    };
    settings.services.into_iter().for_each(|(name, service)| agent.add(name, service));
    agent.add_kept();
    agent.serve(requests).await;
}

impl Agent {
    fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    fn add(&mut self, name: String, service: Service) {
        let next =
            self.now() + if service.check == Check::Heartbeat { service.interval } else { Duration::ZERO };
        let mut health = Health::new(service.failures);
        // A service with a heartbeat check or no check starts out healthy, since it has just been registered.
        if matches!(service.check, Check::Off | Check::Heartbeat) {
            health.seen(next, Ok(()));
        }
        let served =
            Served { service, health, next, checking: None, has_passed: false, since: String::new() };
        self.all.insert(name, served);
    }

    /// Adds the services that are saved in `services.toml`.
    fn add_kept(&mut self) {
        let described = kept::read(&self.folder).unwrap_or_else(|error| {
            let details = format!("{error}: services that were added by requests are missing");
            self.cluster.warn(SERVICES_MISSING.with(details, "add them again with `solder service add`"));
            Described::new()
        });
        for (name, pairs) in described {
            match Service::read(&pairs, false) {
                // The config file takes precedence.
                Ok(_) if self.all.contains_key(&name) => {}
                Ok(service) => {
                    self.add(name.clone(), service);
                    self.described.insert(name, pairs);
                }
                Err(wrong) => log::warn!("the service {name} is left out: {wrong}"),
            }
        }
    }

    async fn serve(&mut self, requests: Requests) {
        loop {
            self.start_checks();
            self.update();
            if self.has_leader {
                self.publisher.start(&self.values);
            }
            match self.next(&requests).await {
                Event::Asked(request) => {
                    let done = self.carry_out(&request).await;
                    // The client may have disconnected.
                    let _ = request.answer.try_send(done);
                }
                Event::Checked(name, result) => self.seen(&name, result),
                Event::Majority => {
                    self.has_leader = !self.has_leader;
                    self.publisher.hurry();
                }
                Event::Due => {}
                Event::Gone => return,
            }
        }
    }

    async fn next(&mut self, requests: &Requests) -> Event {
        let asked = async { requests.0.recv().await.map_or(Event::Gone, Event::Asked) };
        if self.all.is_empty() && self.publisher.is_idle(&self.values) {
            return asked.await;
        }
        let checks = self.all.values().filter(|served| served.checking.is_none()).map(|served| served.next);
        // There may be no services left, with only a key deletion still waiting for quorum.
        let look = (!self.all.is_empty()).then_some(self.looked + LOOK_EVERY);
        let due = checks.chain(look).min().map(|due| self.begun + due);
        let publish = self.publisher.due(&self.values).filter(|_| self.has_leader);
        let due = due.into_iter().chain(publish).min();
        let publisher = &mut self.publisher;
        let due = returning(or(publisher.done(), moment(due)), Event::Due);
        let (cluster, had) = (&self.cluster, self.has_leader);
        let majority = returning(cluster.leader_change(had), Event::Majority);
        let all = &mut self.all;
        let checked = poll_fn(|context| {
            for (name, served) in all.iter_mut() {
                let Some(checking) = &mut served.checking else { continue };
                if let Poll::Ready(result) = checking.as_mut().poll(context) {
                    served.checking = None;
                    return Poll::Ready(Event::Checked(name.clone(), result));
                }
            }
            Poll::Pending
        });
        or(majority, or(asked, or(checked, due))).await
    }

    fn start_checks(&mut self) {
        let now = self.now();
        if !self.all.is_empty() && (self.own.is_none() || now >= self.looked + LOOK_EVERY) {
            // Fall back to localhost, so that programs on this board find each other without a network.
            let own = address_outward().unwrap_or(Ipv4Addr::LOCALHOST.into());
            (self.own, self.networks, self.looked) = (Some(own), networks(), now);
        }
        for (name, served) in &mut self.all {
            if served.next > now || served.checking.is_some() {
                continue;
            }
            served.next = now + served.health.pause(served.service.interval);
            let interval = served.service.interval;
            served.checking = Some(match served.service.check {
                Check::Heartbeat if std::mem::take(&mut served.has_passed) => Box::pin(async { Ok(()) }),
                Check::Heartbeat => {
                    Box::pin(async move { Err(format!("it has not said that it is well for {interval:?}")) })
                }
                _ => Box::pin(check(name.clone(), served.service.clone(), self.own, self.place.clone())),
            });
        }
    }

    /// Records the result of a finished check.
    fn seen(&mut self, name: &str, result: Result<(), String>) {
        let now = self.now();
        let Some(served) = self.all.get_mut(name) else { return };
        let was = served.health.state.clone();
        served.health.seen(now, result);
        served.note(name, &was);
        // Recheck sooner after a failure.
        served.next = served.next.min(now + served.health.pause(served.service.interval));
    }

    /// Recomputes the values to publish and the multicast DNS names from the services' health.
    fn update(&mut self) {
        let (mut values, mut names) = (Values::new(), BTreeSet::new());
        for (name, Served { service, health, since, .. }) in &self.all {
            let registration = format!("{REGISTRATION}{name}");
            let error = match &health.state {
                State::Unknown => {
                    values.extend(self.values.remove_entry(&registration));
                    continue;
                }
                State::Healthy => String::new(),
                State::Failing(error) => error.clone(),
            };
            let healthy = error.is_empty();
            let mut instance = Instance { healthy, error, since: since.clone(), ..service.instance.clone() };
            if instance.addresses.is_empty() {
                instance.addresses = self.addresses();
                // Only announce services that use this board's addresses, not those on other machines.
                if instance.healthy {
                    names.insert(name.clone());
                }
            }
            let place = instance.place().map(|place| place.to_string()).unwrap_or_default();
            values.insert(registration, place.into_bytes());
            values.insert(name.clone(), instance.write());
        }
        self.values = values;
        self.names.set(names, self.networks.clone());
    }

    /// This board's addresses, starting with the one that most machines can reach.
    fn addresses(&self) -> Vec<IpAddr> {
        let others = self.networks.iter().map(|network| network.address);
        let others = others.filter(|address| Some(*address) != self.own);
        self.own.into_iter().chain(others).collect()
    }

    async fn carry_out(&mut self, request: &Request) -> Result<(), Denied> {
        let name = plain_name(&request.name).map_err(Denied::Wrong)?;
        if let Wish::Add(pairs) = &request.wish {
            return self.add_described(name, pairs).await;
        }
        let now = self.now();
        let missing = || Denied::Missing(format!("{} serves no {name}", self.cluster.name()));
        let served = self.all.get_mut(&name).ok_or_else(missing)?;
        let was = served.health.state.clone();
        match &request.wish {
            Wish::Add(_) => unreachable!("it was added above"),
            Wish::Remove | Wish::End if served.service.is_trusted => {
                return Err(Denied::Wrong(format!("{name} is in this board's settings: remove it there")));
            }
            Wish::End if !served.service.is_temporary => {
                return Err(Denied::Wrong(format!(
                    "{name} is not temporary: `solder service rm {name}` removes it"
                )));
            }
            Wish::Remove | Wish::End => {
                self.all.remove(&name);
                if self.described.remove(&name).is_some() {
                    self.keep().await.map_err(Denied::Wrong)?;
                }
                return Ok(());
            }
            // The next check would override the reported state.
            Wish::Pass | Wish::Fail(_) if served.service.check != Check::Heartbeat => {
                return Err(Denied::Wrong(format!(
                    "this board checks {name} itself: only a service with the check 'heartbeat' says how it is"
                )));
            }
            Wish::Pass => {
                served.has_passed = true;
                served.health.seen(now, Ok(()));
            }
            Wish::Fail(error) => {
                served.has_passed = false;
                let error = if error.is_empty() { "it says that it fails" } else { error };
                served.health.fail(now, error.to_owned());
            }
        }
        served.note(&name, &was);
        Ok(())
    }

    async fn add_described(&mut self, name: String, pairs: &BTreeMap<String, String>) -> Result<(), Denied> {
        let service = Service::read(pairs, false).map_err(|wrong| Denied::Wrong(wrong.to_string()))?;
        match self.all.get(&name) {
            Some(known) if known.service.is_trusted => {
                return Err(Denied::Wrong(format!("{name} is in this board's settings: change it there")));
            }
            Some(known) if known.service == service => return Ok(()),
            // A temporary service must not replace a permanent one, which would be lost when the command exits.
            Some(known) if service.is_temporary && !known.service.is_temporary => {
                return Err(Denied::Wrong(format!(
                    "this board serves {name} already: use another name, or remove it with `solder service rm {name}`"
                )));
            }
            None if self.all.len() >= SERVICES_MAX => {
                return Err(Denied::Wrong(format!("a board serves at most {SERVICES_MAX} services")));
            }
            _ => {}
        }
        let is_temporary = service.is_temporary;
        self.add(name.clone(), service);
        let was = if is_temporary {
            self.described.remove(&name)
        } else {
            self.described.insert(name, pairs.clone())
        };
        if is_temporary && was.is_none() { Ok(()) } else { self.keep().await.map_err(Denied::Wrong) }
    }

    /// Writes `services.toml`.
    async fn keep(&self) -> Result<(), String> {
        let (folder, described) = (self.folder.clone(), self.described.clone());
        smol::unblock(move || kept::write(&folder, &described)).await?;
        self.cluster.clear(SERVICES_MISSING);
        Ok(())
    }
}

impl Served {
    /// Logs a change of the health state from `was`, and updates `since`. The error of a failing service never changes.
    fn note(&mut self, name: &str, was: &State) {
        match &self.health.state {
            state if state == was => {}
            State::Failing(error) => {
                self.since = logging::now_utc().unwrap_or_default();
                log::warn!("the service {name} is not healthy: {error}");
            }
            State::Healthy => {
                self.since.clear();
                log::info!("the service {name} is healthy");
            }
            State::Unknown => {}
        }
    }
}
