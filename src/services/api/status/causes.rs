//! Finds why service instances and singletons are down.

use std::collections::BTreeMap;

use solder_api::status::{Cause, Causes, Consequence, Explainer, Impact};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{SERVICE_DOWN, SERVICES_NOT_RUNNING, SINGLETON_DOWN};
use solder_service_runtime::SingletonState;

use super::{InstanceStatus, ServicesStatus};

pub(super) struct ServiceCauses<'a> {
    /// By the subject of their conditions.
    instances: BTreeMap<String, &'a InstanceStatus>,
    singletons: &'a [SingletonState],
}

impl<'a> Explainer<'a> for ServiceCauses<'a> {
    fn cause_of(&self, causes: &Causes<'a>, condition: &'a Condition) -> Option<Cause<'a>> {
        let cause = if condition.is(SERVICE_DOWN) {
            let board = &self.instances.get(&condition.subject)?.board;
            causes.outage(board).or(causes.find(board, SERVICES_NOT_RUNNING))
        } else if condition.is(SINGLETON_DOWN) {
            self.why_singleton_down(causes, &condition.subject)
        } else {
            None
        };
        cause.map(Cause::Condition)
    }

    fn as_consequence(&self, condition: &Condition) -> Option<Consequence> {
        if condition.is(SERVICE_DOWN) {
            let instance = self.instances.get(&condition.subject)?;
            let is_last = condition.severity == "error";
            let impact = if is_last { Impact::NoInstance } else { Impact::FewerInstances };
            Some(Consequence::new(impact, &instance.service))
        } else if condition.is(SINGLETON_DOWN) {
            Some(Consequence::new(Impact::SingletonStopped, &condition.subject))
        } else {
            None
        }
    }

    /// An instance that is down for its own reasons also affects its service.
    fn consequences(&self, causes: &Causes<'a>) -> Vec<(&'a Condition, Consequence)> {
        let down = causes.status.conditions.iter().filter(|condition| condition.is(SERVICE_DOWN));
        let unexplained = down.filter(|condition| causes.root_of(condition).is_none());
        unexplained.filter_map(|it| Some((it, self.as_consequence(it)?))).collect()
    }
}

impl<'a> ServiceCauses<'a> {
    pub(super) fn of(status: &'a ServicesStatus) -> ServiceCauses<'a> {
        let instances = status.instances().iter().map(|it| (it.subject(), it)).collect();
        ServiceCauses { instances, singletons: status.singletons() }
    }

    /// An outage explains a singleton only if no other board could run it.
    fn why_singleton_down(&self, causes: &Causes<'a>, unit: &str) -> Option<&'a Condition> {
        let singleton = self.singletons.iter().find(|it| it.unit == unit)?;
        if singleton.is_unknown {
            return causes
                .blocker
                .or_else(|| causes.outage(&causes.status.cluster.responding_board));
        }

        let boards = singleton.boards.keys().filter(|board| !singleton.drained.contains(*board));
        let outages: Option<Vec<_>> = boards.map(|board| causes.outage(board)).collect();
        outages.and_then(|outages| outages.first().copied()).or(causes.blocker)
    }
}
