//! The services' part of the cluster's status: instances, drains and singletons.

mod causes;
mod instance;
mod metrics;
mod read;

use serde::{Deserialize, Serialize};
use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::codec::prometheus::MetricsWriter;
use solder_api::codec::text::json_text;
use solder_api::status::{
    BoardStatus, ClusterStatus, Consequence, Explainer, Impact, ReadMode, StatusPart, board_named,
};
use solder_base::signal::Boxed;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{SERVICE_DOWN, SERVICES_NOT_RUNNING, SINGLETON_DOWN};
use solder_service_runtime::{Drain, SERVICES_PREFIX, SingletonState};

use self::causes::ServiceCauses;
pub use self::instance::{InstanceDetails, InstanceState, InstanceStatus, down_singletons};
use self::instance::{drained_singletons, service_conditions};
use super::singletons::SINGLETONS_PREFIX;

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ServicesStatus {
    pub services: Option<Vec<InstanceStatus>>,
    pub drains: Option<Vec<Drain>>,
    pub singletons: Option<Vec<SingletonState>>,
}

impl ServicesStatus {
    pub(crate) fn instances(&self) -> &[InstanceStatus] {
        self.services.as_deref().unwrap_or_default()
    }

    pub(crate) fn singletons(&self) -> &[SingletonState] {
        self.singletons.as_deref().unwrap_or_default()
    }

    fn are_unknown_on(&self, board: &str, boards: &[BoardStatus]) -> bool {
        let cannot_report = |board: &BoardStatus| board.cannot_report(SERVICES_NOT_RUNNING);
        self.services.is_none() || board_named(boards, board).is_some_and(cannot_report)
    }
}

impl StatusPart for ServicesStatus {
    fn prefixes(&self) -> &'static [&'static str] {
        &[SERVICES_PREFIX, SINGLETONS_PREFIX]
    }

    fn read<'a>(
        &'a mut self,
        api: &'a Api,
        caller: &'a Caller,
        mode: ReadMode<'a>,
    ) -> Boxed<'a, Vec<Condition>> {
        Box::pin(read::fill(api, caller, mode, self))
    }

    fn to_json(&self) -> String {
        json_text(self)
    }

    fn conditions(&self, boards: &[BoardStatus], _: bool) -> Vec<Condition> {
        let drains = self.drains.as_deref().unwrap_or_default();

        let mut found = down_singletons(self.singletons());
        found.extend(drained_singletons(self.singletons(), drains));
        found.extend(service_conditions(self.instances(), drains, boards));
        found
    }

    fn write_metrics(&self, status: &ClusterStatus, page: &mut MetricsWriter) {
        if let Some(instances) = &self.services {
            metrics::write_services(page, instances, &status.boards);
        }
        if let Some(singletons) = &self.singletons {
            metrics::write_singletons(page, singletons);
        }
    }

    fn explainer<'a>(&'a self) -> Option<Box<dyn Explainer<'a> + 'a>> {
        Some(Box::new(ServiceCauses::of(self)))
    }

    fn is_unknown(&self, alert: &Condition, boards: &[BoardStatus]) -> Option<bool> {
        let subject = &alert.subject;

        if alert.is(SERVICE_DOWN) {
            // Both an instance's ID and a board's name may contain the separator.
            Some(subject.match_indices(" on ").any(|(start, separator)| {
                self.are_unknown_on(&subject[start + separator.len()..], boards)
            }))
        } else if alert.is(SINGLETON_DOWN) {
            Some(self.singletons.is_none())
        } else {
            None
        }
    }

    fn has_ended(
        &self,
        Consequence(impact, subject): &Consequence,
        boards: &[BoardStatus],
    ) -> bool {
        match impact {
            Impact::NoInstance => self.instances().iter().any(|instance| {
                instance.service == *subject
                    && matches!(instance.state(boards), InstanceState::Healthy)
            }),
            Impact::SingletonStopped => {
                self.singletons().iter().any(|it| it.unit == *subject && it.is_running)
            }
            _ => false,
        }
    }
}
