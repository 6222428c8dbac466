//! The agent's writes: registration, check results and maintenance.
//!
//! The board applies a change locally, and publishes it in the background. Clients often read the
//! catalog right after a change, so the response waits briefly for the publication.

use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_auth::Need;
use solder_base::signal::within;
use solder_base::types::KeyRange;

use super::output::Response;
use super::{Consul, ConsulError, service_keys};
use crate::instance::DEFAULT_WEIGHT;
use crate::{
    CheckDefinition, CheckState, DrainError, Entry, InstanceId, Query, ServiceRequest, Status,
    UNCHANGED_MARKER, key, singletons_on,
};

const DRAIN_RETRY_DELAY: Duration = Duration::from_millis(50);

/// `id` is the ID of an instance. A drain without a reason ends the drain.
pub(super) enum Change {
    Register { instance: InstanceId, request: ServiceRequest, reports_unchanged: bool },
    Deregister { id: String },
    AddCheck { id: String, check: Box<CheckDefinition> },
    RemoveCheck { check: String },
    Report { check: String, status: Status, output: String },
    DrainInstance { id: String, reason: Option<String> },
    DrainBoard { reason: Option<String> },
}

impl Change {
    pub(super) fn needs(&self, target: Option<&InstanceId>, board: &str) -> Vec<Need> {
        let write = |id: &InstanceId| Need::Write(KeyRange::single(key(&id.service, board)));

        let mut needs = vec![Need::Mutate];
        needs.extend(target.map(write));
        match self {
            // The new definition may have another name than the instance that it replaces.
            Change::Register { instance, .. } => needs.push(write(instance)),
            Change::DrainBoard { .. } => needs.push(Need::Write(service_keys(None))),
            _ => {}
        }

        if self.new_checks().iter().any(CheckDefinition::can_submit_data) {
            needs.push(Need::Admin);
        }
        needs
    }

    fn new_checks(&self) -> &[CheckDefinition] {
        match self {
            Change::Register {
                request:
                    ServiceRequest::Add(definition) | ServiceRequest::AddKeepingChecks(definition),
                ..
            } => &definition.checks,
            Change::AddCheck { check, .. } => std::slice::from_ref(check),
            _ => &[],
        }
    }
}

impl Consul<'_> {
    /// Finds the existing instance that `change` modifies.
    pub(super) async fn find_target(&self, change: &Change) -> Option<InstanceId> {
        match change {
            Change::Register { instance: InstanceId { id, .. }, .. }
            | Change::Deregister { id }
            | Change::AddCheck { id, .. } => self.services.find(id).await,
            Change::DrainInstance { id, .. } => match self.services.find(id).await {
                None => self.find_singleton(id).await,
                found => found,
            },
            Change::RemoveCheck { check } | Change::Report { check, .. } => {
                self.services.find_check(check).await
            }
            Change::DrainBoard { .. } => None,
        }
    }

    async fn find_singleton(&self, id: &str) -> Option<InstanceId> {
        let singletons = singletons_on(&self.cluster, &self.cluster.name()).await.ok()?;
        singletons.iter().find(|singleton| singleton.is_named(id))?.keys().instance()
    }

    pub(super) async fn apply(
        &self,
        change: Change,
        target: Option<InstanceId>,
    ) -> Result<Response, ConsulError> {
        match (target, change) {
            (_, Change::Register { instance, request, reports_unchanged }) => {
                let definition = || self.services.definition(&instance.id);
                let previous = if reports_unchanged { definition().await } else { None };

                self.send(&instance, request).await?;
                if previous.is_some() && previous == definition().await {
                    return Ok(Response::text(UNCHANGED_MARKER));
                }
            }
            (Some(target), Change::Deregister { .. }) => {
                self.send(&target, ServiceRequest::Remove).await?;
            }
            (Some(target), Change::AddCheck { check, .. }) => {
                self.send(&target, ServiceRequest::AddCheck(check)).await?;
            }
            (Some(target), Change::RemoveCheck { check }) => {
                self.send(&target, ServiceRequest::RemoveCheck(check)).await?;
            }
            (Some(target), Change::Report { check, status, output }) => {
                self.send(&target, ServiceRequest::Report { check, status, output }).await?;
            }

            (Some(target), Change::DrainInstance { reason, .. }) => {
                self.set_drain(Some(&target.id), reason.as_deref()).await?;
            }
            (_, Change::DrainBoard { reason }) => {
                self.set_drain(None, reason.as_deref()).await?;
            }

            // As in Consul, a removal can be repeated.
            (None, Change::Deregister { .. } | Change::RemoveCheck { .. }) => {}
            (None, Change::AddCheck { id, .. } | Change::DrainInstance { id, .. }) => {
                return Err(ConsulError::UnknownInstance { id });
            }
            (None, Change::Report { check, .. }) => {
                return Err(ConsulError::UnknownCheck { id: check });
            }
        }
        Ok(Response::text(""))
    }

    async fn send(&self, target: &InstanceId, request: ServiceRequest) -> Result<(), ConsulError> {
        self.services.send(&target.id, request.clone()).await?;

        let is_published =
            |entries: &[Rc<Entry>]| match entries.iter().find(|entry| entry.id == *target) {
                Some(entry) => !entry.is_offline && reflects(entry, &request),
                None => matches!(request, ServiceRequest::Remove),
            };
        self.wait_for_catalog(Some(&target.service), &is_published).await;
        Ok(())
    }

    async fn set_drain(&self, id: Option<&str>, reason: Option<&str>) -> Result<(), ConsulError> {
        let start = Instant::now();
        while let Err(error) = self.catalog.set_drain(&self.cluster.name(), id, reason).await {
            // The board has the instance, so the cluster is about to learn of it.
            let is_unpublished = matches!(
                error,
                DrainError::UnknownInstance { .. } | DrainError::NotRegistered { .. }
            );
            if !is_unpublished || start.elapsed() > self.cluster.call_timeouts().quorum {
                return Err(error.into());
            }
            Timer::after(DRAIN_RETRY_DELAY).await;
        }

        // A drain applies immediately, but ends only when the instance is published again.
        let node = self.own_node().await?;
        if reason.is_none() && node.drained.is_none() {
            let is_published = |entry: &Rc<Entry>| {
                entry.instance.drained.is_none()
                    || node.drained_instances.contains_key(&entry.id.id)
            };
            self.wait_for_catalog(None, &|entries| entries.iter().all(is_published)).await;
        }
        Ok(())
    }

    /// Waits briefly until this board's entries of a service, or of all services, are as expected.
    async fn wait_for_catalog(
        &self,
        service: Option<&str>,
        is_expected: &dyn Fn(&[Rc<Entry>]) -> bool,
    ) {
        let board = Some(self.cluster.name());
        let query = Query { service: service.map(str::to_owned), board, ..Query::default() };

        let waiting = async {
            while self.cluster.is_current() {
                let index = match self.catalog.list(&query).await {
                    Ok(listing) if !is_expected(&listing.entries) => listing.index,
                    _ => return,
                };
                self.catalog.changed(service, index).await;
            }
        };
        // The change has succeeded either way.
        within(self.cluster.call_timeouts().quorum, waiting).await;
    }
}

/// Returns whether a published instance shows the effect of `request`.
fn reflects(entry: &Entry, request: &ServiceRequest) -> bool {
    let instance = &entry.instance;
    let find_check =
        |id: &str| -> Option<&CheckState> { instance.checks.iter().find(|check| check.id == id) };

    match request {
        ServiceRequest::Add(definition) | ServiceRequest::AddKeepingChecks(definition) => {
            let has_address = |address: &String| match address.parse() {
                Ok(address) => instance.addresses.contains(&address),
                Err(_) => instance.host.eq_ignore_ascii_case(address),
            };
            let has_check =
                |check: &CheckDefinition| check.id.is_empty() || find_check(&check.id).is_some();
            let is_listed =
                |state: &CheckState| definition.checks.iter().any(|check| check.id == state.id);
            let keeps_checks = matches!(request, ServiceRequest::AddKeepingChecks(_));

            instance.port == definition.port
                && instance.tags == definition.tags
                && instance.meta == definition.meta
                && instance.weight == definition.weight.unwrap_or(DEFAULT_WEIGHT)
                && instance.consul == definition.consul
                && definition.address.as_ref().is_none_or(has_address)
                && definition.checks.iter().all(has_check)
                && (keeps_checks || instance.checks.iter().all(is_listed))
        }
        ServiceRequest::AddCheck(check) => find_check(&check.id).is_some(),
        ServiceRequest::RemoveCheck(check) => find_check(check).is_none(),
        ServiceRequest::Report { check, status, .. } => match find_check(check) {
            Some(published) => published.status == *status,
            None => instance.drained.is_some() || entry.status() == *status,
        },
        _ => false,
    }
}
