//! Finds the problem that explains another problem, so that one cause can send one alert.
//!
//! ```text
//!   no quorum --> board offline --+--> its service instances and singletons
//!                 or stale        +--> its devices --+
//!   alarm --> full disk                              +--> virtual switches --> limits
//!   broker --> devices with a topic -----------------+
//!   failed sensor -----------------------------------+
//! ```
//!
//! Only codes, states and the inputs of rules decide. Whatever they do not explain has its own
//! cause. That includes a failed template on another board, because the status does not know which
//! keys it reads, and a blocked output, because it needs a person even after the cause has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    ALARM_CORRUPT, ALARM_NOSPACE, BACKUP_FAILED, BOARD_OFFLINE, BOARD_STALLED, BOARD_UNRESPONSIVE,
    CATCHING_UP, CLOCK_NOT_SET, Code, DATA_CONFLICT, DEVICE_FAILED, DEVICES_NOT_RUNNING, DISK_FULL,
    DISK_HUNG, DISK_NEARLY_FULL, DISK_SLOW, LIMIT_UNKNOWN, MAP_FULL, MQTT_NOT_RUNNING,
    QUOTA_EXCEEDED, QUOTA_NEARLY_FULL, SERVICE_DOWN, SERVICES_NOT_RUNNING, SINGLETON_DOWN,
    STARTING, STATUS_INCOMPLETE, STORAGE_DAMAGED, STORAGE_ROLLED_BACK, TASK_FAILED,
};
use solder_device_logic::{DeviceKind, DeviceName, DeviceState, Gate, Health, Limit};

use super::board::{BoardStatus, board_named, is_board_offline};
use super::cluster::ClusterStatus;
use super::service::InstanceStatus;

/// The conditions in which a board does not do its work, with the deepest cause first.
const OUTAGES: [Code; 11] = [
    BOARD_OFFLINE,
    STORAGE_DAMAGED,
    DATA_CONFLICT,
    DISK_HUNG,
    DISK_FULL,
    MAP_FULL,
    STORAGE_ROLLED_BACK,
    BOARD_STALLED,
    BOARD_UNRESPONSIVE,
    STARTING,
    CATCHING_UP,
];

/// What a board reports when it cannot use the store.
const STORE_SYMPTOMS: [Code; 6] = [
    BOARD_STALLED,
    BOARD_UNRESPONSIVE,
    DEVICES_NOT_RUNNING,
    SERVICES_NOT_RUNNING,
    MQTT_NOT_RUNNING,
    STATUS_INCOMPLETE,
];

/// The alarm `alarm-nospace` stands for these conditions of the board that has raised it.
const LACK_OF_SPACE: [Code; 3] = [DISK_FULL, DISK_NEARLY_FULL, MAP_FULL];

/// Several boards report these, but about one store or one broker.
const SHARED: [Code; 5] =
    [ALARM_NOSPACE, ALARM_CORRUPT, QUOTA_NEARLY_FULL, QUOTA_EXCEEDED, MQTT_NOT_RUNNING];

/// Tells whether all conditions with this code are one problem, whatever their subject.
pub(crate) fn is_shared(condition: &Condition) -> bool {
    is_any_of(condition, &SHARED)
}

#[derive(Clone, Copy)]
pub(crate) enum Cause<'a> {
    Condition(&'a Condition),
    /// A sensor awaits a value. That is no problem until its `max-age` has passed.
    AwaitedValue,
}

/// A device that has a state, and the devices that its rules and its limit read.
pub(super) struct LinkedDevice<'a> {
    pub(super) state: &'a DeviceState,
    pub(super) inputs: BTreeSet<DeviceName>,
}

/// The causes of the conditions in one status.
pub(crate) struct Causes<'a> {
    pub(super) status: &'a ClusterStatus,
    pub(super) devices: BTreeMap<DeviceName, LinkedDevice<'a>>,
    by_subject: BTreeMap<&'a str, Vec<&'a Condition>>,
    instances: BTreeMap<String, &'a InstanceStatus>,
    /// Why the cluster accepts no writes or no puts.
    blocker: Option<&'a Condition>,
}

impl<'a> Causes<'a> {
    pub(crate) fn of(status: &'a ClusterStatus) -> Causes<'a> {
        let mut causes = Causes {
            status,
            devices: BTreeMap::new(),
            by_subject: BTreeMap::new(),
            instances: BTreeMap::new(),
            blocker: None,
        };
        // Parsing all rules is too much work for each check of a healthy cluster.
        if !status.conditions.iter().any(Condition::needs_attention) {
            return causes;
        }

        for condition in &status.conditions {
            causes.by_subject.entry(&condition.subject).or_default().push(condition);
        }
        for device in status.devices.iter().flatten() {
            let Some(state) = &device.state else { continue };
            let name = DeviceName::new(&device.board, &device.name);
            causes.devices.insert(name, LinkedDevice { state, inputs: inputs_of(state) });
        }
        for instance in status.services.iter().flatten() {
            causes.instances.insert(instance.subject(), instance);
        }

        let no_quorum = status.conditions.iter().find(|condition| condition.blocks_writes());
        causes.blocker = no_quorum.or(causes.first(ALARM_CORRUPT)).or(causes.first(ALARM_NOSPACE));
        causes
    }

    /// Returns the deepest cause of one of the status's conditions, unless it is its own cause.
    pub(crate) fn root_of(&self, condition: &'a Condition) -> Option<Cause<'a>> {
        match self.direct_cause(condition)? {
            Cause::Condition(cause) => Some(self.root_or_self(cause)),
            Cause::AwaitedValue => Some(Cause::AwaitedValue),
        }
    }

    /// Each step leads towards the left of the module's diagram, so the recursion ends.
    pub(super) fn root_or_self(&self, condition: &'a Condition) -> Cause<'a> {
        self.root_of(condition).unwrap_or(Cause::Condition(condition))
    }

    fn direct_cause(&self, condition: &'a Condition) -> Option<Cause<'a>> {
        if condition.is(DEVICE_FAILED) {
            let cause = self.why_unknown(&DeviceName::parse(&condition.subject)?)?;
            let is_own = matches!(cause, Cause::Condition(cause) if ptr::eq(cause, condition));
            return (!is_own).then_some(cause);
        }
        if condition.is(LIMIT_UNKNOWN) {
            return self.why_limit_unknown(&DeviceName::parse(&condition.subject)?);
        }

        let cause = if condition.is(SERVICE_DOWN) {
            let board = &self.instance(condition)?.board;
            self.outage(board).or(self.find(board, SERVICES_NOT_RUNNING))
        } else if condition.is(SINGLETON_DOWN) {
            self.why_singleton_down(&condition.subject)
        } else if condition.is(TASK_FAILED) {
            self.outage(condition.subject.strip_prefix("on ")?)
        } else {
            self.cause_on_board(condition).or_else(|| self.earlier_report(condition))
        };
        cause.map(Cause::Condition)
    }

    fn cause_on_board(&self, condition: &Condition) -> Option<&'a Condition> {
        let board = &condition.subject;

        if is_any_of(condition, &STORE_SYMPTOMS) {
            let outage = self.outage(board).filter(|outage| outage.code != condition.code);
            outage.or(self.blocker)
        } else if is_any_of(condition, &LACK_OF_SPACE) {
            self.find(board, ALARM_NOSPACE)
        } else if condition.is(BOARD_OFFLINE) {
            self.blocker.filter(|blocker| blocker.blocks_writes())
        } else if condition.is(BACKUP_FAILED) {
            self.find(board, DISK_FULL)
        } else if condition.is(DISK_SLOW) {
            self.find(board, DISK_HUNG)
        } else {
            None
        }
    }

    /// The first report of a shared problem stands for the others, unless something else explains
    /// it.
    fn earlier_report(&self, condition: &Condition) -> Option<&'a Condition> {
        if !is_shared(condition) {
            return None;
        }

        let mut reports = self.status.conditions.iter().filter(|it| it.code == condition.code);
        let first = reports.find(|report| self.cause_on_board(report).is_none())?;
        (first.subject != condition.subject).then_some(first)
    }

    /// An outage explains a singleton only if no other board could run it.
    fn why_singleton_down(&self, unit: &str) -> Option<&'a Condition> {
        let singleton = self.status.singletons.iter().flatten().find(|it| it.unit == unit)?;
        if singleton.is_unknown {
            return self.blocker.or_else(|| self.outage(&self.status.cluster.responding_board));
        }

        let boards = singleton.boards.keys().filter(|board| !singleton.drained.contains(*board));
        let outages: Option<Vec<_>> = boards.map(|board| self.outage(board)).collect();
        outages.and_then(|outages| outages.first().copied()).or(self.blocker)
    }

    fn why_limit_unknown(&self, output: &DeviceName) -> Option<Cause<'a>> {
        let limits = &self.devices.get(output)?.state.control.as_ref()?.limits;
        let unknown = limits.iter().filter(|gate| gate.holds.is_none());
        let gates: Vec<Gate> = unknown.filter_map(|it| Gate::parse(&it.condition).ok()).collect();

        let needs_clock = gates.iter().any(|gate| gate.windows().is_some());
        let clock = self.find(&output.board, CLOCK_NOT_SET).filter(|_| needs_clock);
        let inputs: Vec<&DeviceName> = gates.iter().flat_map(Gate::devices).collect();

        // The responding board knows its own devices, even while it cannot publish them.
        let is_remote = inputs.iter().any(|input| input.board != output.board);
        let blocker = self.blocker.filter(|_| is_remote);

        clock.or(blocker).map(Cause::Condition).or_else(|| self.search_inputs(inputs))
    }

    /// Returns why a device is unknown. That may be its own condition `device-failed`.
    pub(super) fn why_unknown(&self, device: &DeviceName) -> Option<Cause<'a>> {
        self.search_inputs(vec![device])
    }

    /// Looks for the cause among these devices, and among the inputs of those that are unknown
    /// virtual switches. Switches can form a cycle. A problem takes precedence over an awaited
    /// value.
    fn search_inputs<'b>(&'b self, mut pending: Vec<&'b DeviceName>) -> Option<Cause<'a>> {
        let mut seen = BTreeSet::new();
        let mut awaited = None;

        while let Some(name) = pending.pop() {
            let Some(device) = self.devices.get(name).filter(|_| seen.insert(name)) else {
                continue;
            };

            if let Some(cause) = self.why_unreported(name, device.state) {
                return Some(Cause::Condition(cause));
            } else if device.state.health != Health::Failed {
                continue;
            } else if device.state.awaits_value {
                awaited = Some(Cause::AwaitedValue);
            } else if is_virtual_switch(device.state) {
                pending.extend(&device.inputs);
            } else if let Some(failure) = self.find(&name.to_string(), DEVICE_FAILED) {
                return Some(Cause::Condition(failure));
            }
        }
        awaited
    }

    /// Returns the problem outside a device that hides its state.
    pub(super) fn why_unreported(
        &self,
        name: &DeviceName,
        state: &DeviceState,
    ) -> Option<&'a Condition> {
        let outage = self.outage(&name.board);
        let here = &self.status.cluster.responding_board;

        match state.health {
            _ if is_board_offline(&self.status.boards, &name.board) => outage,
            Health::Away => {
                let not_running = || self.find(&name.board, DEVICES_NOT_RUNNING);
                outage.or(self.blocker).or_else(not_running).or_else(|| self.outage(here))
            }
            // The reports of a board stay valid for a minute after it has failed.
            Health::Healthy => outage.filter(|_| name.board != *here),
            Health::Failed if state.unsubscribed => self.find(&name.board, MQTT_NOT_RUNNING),
            // During an alarm, boards report their inputs as unknown.
            Health::Failed => self.blocker.filter(|blocker| !blocker.blocks_writes()),
        }
    }

    /// Returns why a board does not do its work.
    fn outage(&self, board: &str) -> Option<&'a Condition> {
        let BoardStatus { id, name, .. } = board_named(&self.status.boards, board)?;
        let conditions = self.by_subject.get(name.as_str())?;

        // A full disk is no outage while the board has reserved space left.
        let is_outage =
            |it: &Condition| it.member == *id && (!it.is(DISK_FULL) || it.makes_stale());
        let find = |code| conditions.iter().copied().find(|it| it.is(code) && is_outage(it));
        OUTAGES.into_iter().find_map(find)
    }

    /// Returns the instance that a condition `service-down` is about.
    pub(super) fn instance(&self, condition: &Condition) -> Option<&'a InstanceStatus> {
        self.instances.get(&condition.subject).copied()
    }

    pub(super) fn find(&self, subject: &str, code: Code) -> Option<&'a Condition> {
        self.by_subject.get(subject)?.iter().copied().find(|condition| condition.is(code))
    }

    fn first(&self, code: Code) -> Option<&'a Condition> {
        self.status.conditions.iter().find(|condition| condition.is(code))
    }
}

fn is_any_of(condition: &Condition, codes: &[Code]) -> bool {
    codes.iter().any(|code| condition.is(*code))
}

/// Such a switch stands for the inputs of its rules, and is unknown while they are.
pub(super) fn is_virtual_switch(state: &DeviceState) -> bool {
    state.is_virtual && state.kind == DeviceKind::Output
}

fn inputs_of(state: &DeviceState) -> BTreeSet<DeviceName> {
    let mut gates: Vec<Gate> = state.active_rules().flat_map(|(_, rule)| rule.gates).collect();
    if let Some(Ok(limit)) = state.limit.as_deref().map(Limit::parse) {
        gates.extend(limit.gates);
    }
    gates.iter().flat_map(Gate::devices).cloned().collect()
}
