//! Holds this board's instances, runs their probes, and notices missing heartbeats.
//!
//! Each result takes logarithmic work. The instances whose published state has changed are
//! collected in `changed`. All points in time count from the monitor's start.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_lite::FutureExt as _;
use futures_lite::future::or;
use smol::channel::{Receiver, Sender, unbounded};
use smol::{LocalExecutor, Task};
use solder_base::signal::{returning, sleep_until};
use solder_program_runner::ProgramRunner;

use super::health::resume::{Restart, SavedCheck};
use super::local::LocalInstance;
use super::schedule::{CheckKey, Deadlines, Lane, Schedule};
use crate::definition::Origin;
use crate::probe::{ProbeContext, Reach};
use crate::{CheckError, InstanceId, Service, ServiceSettings, Status};

pub(super) struct Monitor {
    /// Runs the probes, so that only those that can make progress are polled.
    pub(super) executor: Rc<LocalExecutor<'static>>,
    /// Where a check from a request may connect.
    pub(super) request_reach: Reach,
    /// The instances that were added, changed or removed since the caller last took this set.
    pub(super) changed: BTreeSet<InstanceId>,
    /// Like `changed`, but for any update of their health, even if it is not published.
    pub(super) updated: BTreeSet<Rc<str>>,
    started_at: Instant,
    runner: ProgramRunner,
    instances: BTreeMap<Rc<str>, LocalInstance>,
    /// `LocalInstance::next_deadline` of each instance.
    deadlines: Deadlines<Rc<str>>,
    schedule: Schedule,
    running: BTreeMap<CheckKey, RunningProbe>,
    /// Holds at most one result for each probe that was started.
    results: Receiver<ProbeResult>,
    result_sender: Sender<ProbeResult>,
}

struct RunningProbe {
    started: Duration,
    /// Dropping the task cancels the probe.
    _task: Task<()>,
}

struct ProbeResult {
    key: CheckKey,
    started: Duration,
    result: Result<(), CheckError>,
}

impl Monitor {
    pub(super) fn new(settings: &ServiceSettings) -> Monitor {
        let (result_sender, results) = unbounded();
        Monitor {
            executor: Rc::default(),
            request_reach: Reach::ThisBoardAnd(Rc::default()),
            changed: BTreeSet::new(),
            updated: BTreeSet::new(),
            started_at: Instant::now(),
            runner: ProgramRunner(settings.command_socket.clone()),
            instances: BTreeMap::new(),
            deadlines: Deadlines::default(),
            schedule: Schedule::default(),
            running: BTreeMap::new(),
            results,
            result_sender,
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub(super) fn instances(&self) -> &BTreeMap<Rc<str>, LocalInstance> {
        &self.instances
    }

    pub(super) fn get(&self, id: &InstanceId) -> Option<&LocalInstance> {
        self.instances.get(&*id.id).filter(|local| local.service.id == *id)
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.instances.values().map(|local| &local.service)
    }

    /// Adds an instance, or replaces the instance with the same ID.
    pub(super) fn insert(&mut self, service: Arc<Service>) {
        let now = self.now();
        let id: Rc<str> = service.id.id.as_str().into();
        let previous = self.remove(&id);

        for (index, check) in service.checks.iter().enumerate() {
            if !check.probe.is_heartbeat() {
                let lane = Lane::new(check.probe.program().is_some(), Duration::ZERO);
                self.schedule.insert((id.clone(), index), lane, now);
            }
        }

        self.changed.insert(service.id.clone());
        let mut local = LocalInstance::new(service, previous.as_ref(), now);
        if let Some(previous) = &previous {
            local.keep_configured_heartbeats(previous);
        }
        self.updated.insert(id.clone());
        self.deadlines.set(id.clone(), local.next_deadline());
        self.instances.insert(id, local);
    }

    /// Gives each instance the health that `saved` returns for its ID. Call this at the start.
    pub(super) fn resume(
        &mut self,
        mut saved: impl FnMut(&str) -> Option<(Restart, Vec<SavedCheck>)>,
    ) {
        let now = self.now();
        for (id, local) in &mut self.instances {
            local.resume(saved(id).as_ref(), now);
            self.deadlines.set(id.clone(), local.next_deadline());
        }
    }

    /// Gives an instance the health that it had before a change that has been reverted.
    pub(super) fn restore_health(&mut self, previous: LocalInstance) {
        let id = &previous.service.id.id;
        if let Some(local) = self.instances.get_mut(&**id)
            && local.service == previous.service
        {
            local.health = previous.health;
            self.after_update(id, false);
        }
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<LocalInstance> {
        let (id, local) = self.instances.remove_entry(id)?;
        for index in 0..local.health.len() {
            let key = (id.clone(), index);
            self.schedule.remove(&key);
            self.running.remove(&key);
        }

        self.updated.insert(id.clone());
        self.deadlines.set(id, None);
        self.changed.insert(local.service.id.clone());
        Some(local)
    }

    /// Changes where checks from requests may connect, and runs those checks again.
    pub(super) fn set_request_reach(&mut self, reach: Reach) {
        if self.request_reach == reach {
            return;
        }
        self.request_reach = reach;

        let now = self.now();
        for (id, local) in &self.instances {
            if local.service.origin == Origin::Request {
                for index in 0..local.health.len() {
                    self.schedule.expedite(&(id.clone(), index), now);
                }
            }
        }
    }

    /// Runs an instance's critical checks without waiting for their interval.
    pub(super) fn retry_failed_checks(&mut self, id: &str) {
        let now = self.now();
        let Some((id, local)) = self.instances.get_key_value(id) else { return };

        for (index, health) in local.health.iter().enumerate() {
            if health.is_critical() {
                self.schedule.expedite(&(id.clone(), index), now);
            }
        }
    }

    /// Restarts the time after which a critical instance is removed.
    pub(super) fn postpone_deregistration(&mut self, id: &str) {
        let now = self.now();
        let Some(local) = self.instances.get_mut(id) else { return };

        for health in &mut local.health {
            health.registered_at = now;
            health.inherited_deregistration = None;
        }
        self.after_update(id, false);
    }

    /// Records a service's own report for its check at `index`.
    pub(super) fn report(&mut self, id: &str, index: usize, status: Status, output: &str) {
        let now = self.now();
        let Some(local) = self.instances.get_mut(id) else { return };

        let check = &local.service.checks[index];
        let has_changed = local.health[index].record_report(check, now, status, output);
        self.after_update(id, has_changed);
    }

    /// Fails overdue heartbeats. Returns the instances that have been critical for too long, which
    /// the caller must remove.
    pub(super) fn expire(&mut self) -> Vec<Rc<str>> {
        let now = self.now();
        let mut dead = Vec::new();

        while let Some(id) = self.deadlines.pop_due(now) {
            let local = self.instances.get_mut(&id).expect("`remove` deletes the deadline");
            if local.deregisters_at().is_some_and(|deadline| deadline <= now) {
                dead.push(id);
                continue;
            }

            let mut has_changed = false;
            for (check, health) in local.service.checks.iter().zip(&mut local.health) {
                has_changed |= health.expire(check, now);
            }
            self.after_update(&id, has_changed);
        }
        dead
    }

    /// Starts the probes that are due. `board_address` is this board's primary address.
    pub(super) fn start_probes(&mut self, board_address: IpAddr) {
        let started = self.now();

        for key in self.schedule.start_round(started) {
            let (id, index) = key.clone();
            let service = self.instances[&id].service.clone();
            let context = self.probe_context(&service, board_address);
            let results = self.result_sender.clone();

            let probing = async move {
                let result = service.checks[index].probe.run_in(&context).await;
                // The monitor holds the receiver.
                let _ = results.try_send(ProbeResult { key: (id, index), started, result });
            };
            let task = self.executor.spawn(probing.boxed_local());
            self.running.insert(key, RunningProbe { started, _task: task });
        }
    }

    fn probe_context(&self, service: &Service, board_address: IpAddr) -> ProbeContext {
        ProbeContext {
            id: service.id.id.clone(),
            host: service.address.clone().unwrap_or_else(|| board_address.to_string()),
            reach: match service.origin {
                Origin::ConfigFile => Reach::Anywhere,
                Origin::Request => self.request_reach.clone(),
            },
            runner: self.runner.clone(),
        }
    }

    /// Waits until `expire` or `start_probes` has work, or until probes have finished, and records
    /// their results. Cancel-safe.
    pub(super) async fn wait(&mut self) {
        let due = [self.deadlines.first(), self.schedule.next_round()].into_iter().flatten().min();
        let timer = sleep_until(due.and_then(|due| self.started_at.checked_add(due)));

        let mut next = or(async { self.results.recv().await.ok() }, returning(timer, None)).await;
        while let Some(finished) = next {
            self.record_result(finished);
            next = self.results.try_recv().ok();
        }
    }

    fn record_result(&mut self, ProbeResult { key, started, result }: ProbeResult) {
        // The instance may have been removed or replaced since the probe finished.
        if self.running.get(&key).is_none_or(|running| running.started != started) {
            return;
        }
        self.running.remove(&key);

        let now = self.now();
        let (id, index) = key.clone();
        let local = self.instances.get_mut(&id).expect("`remove` cancels the probes");
        let check = &local.service.checks[index];
        let has_changed = local.health[index].record_result(check, now, result);

        let lane = Lane::new(check.probe.program().is_some(), now - started);
        self.schedule.insert(key, lane, started + local.health[index].probe_interval(check));
        self.after_update(&id, has_changed);
    }

    fn after_update(&mut self, id: &str, has_changed: bool) {
        let Some((id, local)) = self.instances.get_key_value(id) else { return };
        self.deadlines.set(id.clone(), local.next_deadline());
        self.updated.insert(id.clone());

        if has_changed && local.is_health_known() {
            self.changed.insert(local.service.id.clone());
            match local.error() {
                Some(error) => log::warn!("the service {id} is not healthy: {error}"),
                None => log::info!("the service {id} is healthy"),
            }
        }
    }
}
