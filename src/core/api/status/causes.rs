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
//! An extension's [`Explainer`] finds the causes of its own conditions.
//!
//! Only codes, states and the inputs of rules decide. Whatever they do not explain has its own
//! cause. That includes a failed template on another board, because the status does not know which
//! keys it reads, and a blocked output, because it needs a person even after the cause has ended.

use std::collections::BTreeMap;

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    ALARM_CORRUPT, ALARM_NOSPACE, BACKUP_FAILED, BOARD_OFFLINE, BOARD_STALLED, BOARD_UNRESPONSIVE,
    CATCHING_UP, Code, DATA_CONFLICT, DEVICES_NOT_RUNNING, DISK_FULL, DISK_HUNG, DISK_NEARLY_FULL,
    DISK_SLOW, MAP_FULL, MQTT_NOT_RUNNING, QUOTA_EXCEEDED, QUOTA_NEARLY_FULL, SERVICES_NOT_RUNNING,
    STARTING, STATUS_INCOMPLETE, STORAGE_DAMAGED, STORAGE_ROLLED_BACK, TASK_FAILED,
};

use super::board::{BoardStatus, board_named};
use super::cluster::ClusterStatus;
use super::part::Explainer;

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
pub enum Cause<'a> {
    Condition(&'a Condition),
    /// A sensor awaits a value. That is no problem until its `max-age` has passed.
    AwaitedValue,
}

/// The causes of the conditions in one status.
pub struct Causes<'a> {
    pub status: &'a ClusterStatus,
    /// Why the cluster accepts no writes or no puts.
    pub blocker: Option<&'a Condition>,
    by_subject: BTreeMap<&'a str, Vec<&'a Condition>>,
    pub(super) explainers: Vec<Box<dyn Explainer<'a> + 'a>>,
}

impl<'a> Causes<'a> {
    pub fn of(status: &'a ClusterStatus) -> Causes<'a> {
        let mut causes =
            Causes { status, blocker: None, by_subject: BTreeMap::new(), explainers: Vec::new() };
        // Parsing all rules is too much work for each check of a healthy cluster.
        if !status.conditions.iter().any(Condition::needs_attention) {
            return causes;
        }

        for condition in &status.conditions {
            causes.by_subject.entry(&condition.subject).or_default().push(condition);
        }
        causes.explainers = status.parts.iter().filter_map(|part| part.explainer()).collect();

        let no_quorum = status.conditions.iter().find(|condition| condition.blocks_writes());
        causes.blocker = no_quorum.or(causes.first(ALARM_CORRUPT)).or(causes.first(ALARM_NOSPACE));
        causes
    }

    /// Returns the deepest cause of one of the status's conditions, unless it is its own cause.
    pub fn root_of(&self, condition: &'a Condition) -> Option<Cause<'a>> {
        match self.direct_cause(condition)? {
            Cause::Condition(cause) => Some(self.root_or_self(cause)),
            Cause::AwaitedValue => Some(Cause::AwaitedValue),
        }
    }

    /// Each step leads towards the left of the module's diagram, so the recursion ends.
    pub fn root_or_self(&self, condition: &'a Condition) -> Cause<'a> {
        self.root_of(condition).unwrap_or(Cause::Condition(condition))
    }

    fn direct_cause(&self, condition: &'a Condition) -> Option<Cause<'a>> {
        if let Some(cause) = self.explainers.iter().find_map(|it| it.cause_of(self, condition)) {
            return Some(cause);
        }

        let cause = if condition.is(TASK_FAILED) {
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

    /// Returns why a board does not do its work.
    pub fn outage(&self, board: &str) -> Option<&'a Condition> {
        let BoardStatus { id, name, .. } = board_named(&self.status.boards, board)?;
        let conditions = self.by_subject.get(name.as_str())?;

        // A full disk is no outage while the board has reserved space left.
        let is_outage =
            |it: &Condition| it.member == *id && (!it.is(DISK_FULL) || it.makes_stale());
        let find = |code| conditions.iter().copied().find(|it| it.is(code) && is_outage(it));
        OUTAGES.into_iter().find_map(find)
    }

    /// Returns the condition with this code that is about `subject`.
    pub fn find(&self, subject: &str, code: Code) -> Option<&'a Condition> {
        self.by_subject.get(subject)?.iter().copied().find(|condition| condition.is(code))
    }

    fn first(&self, code: Code) -> Option<&'a Condition> {
        self.status.conditions.iter().find(|condition| condition.is(code))
    }
}

fn is_any_of(condition: &Condition, codes: &[Code]) -> bool {
    codes.iter().any(|code| condition.is(*code))
}
