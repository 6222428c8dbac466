//! Handles the operations that arrive through a `ServicesHandle`.

use std::sync::Arc;

use super::local::Detail;
use super::{INSTANCES_MAX, ServiceAgent};
use crate::budget::service_bytes;
use crate::definition::Origin;
use crate::handle::{Operation, ResolvedHost, Response};
use crate::probe::ForbiddenHost;
use crate::{
    CheckDefinition, Definition, Instance, InstanceId, Service, ServiceError, ServiceRequest,
    Status,
};

impl ServiceAgent {
    /// Executes an operation and responds. Sending fails only if the client has disconnected.
    pub(super) async fn execute(&mut self, operation: Operation) {
        match operation {
            Operation::Request { id, owner, request, hosts, reply } => {
                let is_saved = self.affects_file(&id, &request);
                let result = match self.prepare_file(is_saved).await {
                    Ok(()) if self.has_new_owner(&id, owner, &request) => {
                        Err(ServiceError::Conflict { id })
                    }
                    Ok(()) => self.handle(&id, request, &hosts),
                    Err(error) => Err(error),
                };

                // After a failed save, the file may still have an instance that is not found.
                let needs_save = matches!(
                    result,
                    Ok(()) | Err(ServiceError::NotFound { .. } | ServiceError::Skipped { .. })
                );
                if is_saved && needs_save {
                    self.persistence.respond_when_saved(Response { reply, result });
                } else {
                    let response = Response { reply, result };
                    self.health_files.respond_when_saved(&mut self.monitor, response);
                }
            }
            Operation::SaveDeadlines(reply) => {
                let response = Response { reply, result: Ok(()) };
                self.health_files.save_deadlines(&mut self.monitor, response);
            }
            Operation::Reconfigure(settings, reply) => {
                self.configure(*settings).await;
                let _ = reply.try_send(self.ledger.skipped().len());
            }
            Operation::RereadFile => {
                // A failure is reported as a condition.
                let _ = self.reread_file().await;
            }
            Operation::List(is_wanted, reply) => {
                let _ = reply.try_send(self.list(&is_wanted));
            }
            Operation::Find(id, reply) => {
                let _ = reply.try_send(self.owner(&id));
            }
            Operation::FindService(id, reply) => {
                let _ = reply.try_send(self.find(&id).ok());
            }
            Operation::FindCheck(check, reply) => {
                let _ = reply.try_send(self.find_check(&check).cloned());
            }
        }
    }

    /// Returns the instance that has this ID. The service of an invalid saved entry is unknown, so
    /// it counts as a default instance.
    fn owner(&self, id: &str) -> Option<InstanceId> {
        let running = self.find(id).ok().map(|service| service.id.clone());
        let valid = running.or_else(|| self.ledger.find_skipped(id).map(|it| it.id.clone()));
        valid.or_else(|| self.persistence.is_invalid(id).then(|| InstanceId::new(id, id)))
    }

    /// Returns whether the ID now belongs to a service that the request was not authorized for.
    fn has_new_owner(
        &self,
        id: &str,
        previous: Option<InstanceId>,
        request: &ServiceRequest,
    ) -> bool {
        let Some(owner) = self.owner(id) else { return false };
        match request {
            ServiceRequest::Add(added) | ServiceRequest::AddKeepingChecks(added)
                if added.name.eq_ignore_ascii_case(&owner.service) =>
            {
                false
            }
            _ => previous != Some(owner),
        }
    }

    fn affects_file(&self, id: &str, request: &ServiceRequest) -> bool {
        match request {
            ServiceRequest::Add(definition) | ServiceRequest::AddKeepingChecks(definition) => {
                !definition.temporary
            }
            ServiceRequest::Remove
            | ServiceRequest::AddCheck(_)
            | ServiceRequest::RemoveCheck(_) => {
                !self.find(id).is_ok_and(|service| service.is_temporary)
            }
            _ => false,
        }
    }

    /// Fails if a change could not be saved without overwriting instances that are unknown.
    async fn prepare_file(&mut self, is_needed: bool) -> Result<(), ServiceError> {
        if is_needed { self.reread_file().await } else { Ok(()) }
    }

    /// Applies the changes that others have made to `services.toml`.
    pub(super) async fn reread_file(&mut self) -> Result<(), ServiceError> {
        if !self.persistence.needs_reading() {
            return Ok(());
        }

        let changed = self.persistence.reopen().await?;
        self.reload_saved(changed).await;
        Ok(())
    }

    /// Replaces these instances with their saved entries, or removes those that have no entry.
    pub(super) async fn reload_saved(&mut self, ids: Vec<String>) {
        for id in ids {
            if self.find_removable(&id).is_ok_and(|service| service.id.id == id) {
                self.stop(&id);
            }
            if self.ledger.skipped().get(&*id).is_some_and(|it| it.configured.is_none()) {
                self.ledger.unskip(&id);
            }
        }
        self.add_saved().await;
    }

    fn handle(
        &mut self,
        id: &str,
        request: ServiceRequest,
        hosts: &[ResolvedHost],
    ) -> Result<(), ServiceError> {
        let registered_checks = match &request {
            ServiceRequest::Add(added) | ServiceRequest::AddKeepingChecks(added) => {
                added.checks.clone()
            }
            ServiceRequest::AddCheck(check) => vec![(**check).clone()],
            _ => Vec::new(),
        };

        let result = match request {
            ServiceRequest::Add(definition) => self.register(*definition, hosts),
            ServiceRequest::AddKeepingChecks(mut definition) => {
                if let Some(existing) = self.monitor.instances().get(id) {
                    existing.service.keep_checks_in(&mut definition);
                }
                self.register(*definition, hosts)
            }
            ServiceRequest::Remove => self.remove(id),
            ServiceRequest::RemoveTemporary { registrant } => {
                self.remove_temporary(id, &registrant)
            }
            ServiceRequest::AddCheck(check) => self.add_check(id, *check, hosts),
            ServiceRequest::RemoveCheck(check) => self.remove_check(id, &check),
            ServiceRequest::Heartbeat => self.report(id, None, Status::Passing, ""),
            ServiceRequest::Fail(reason) if reason.is_empty() => {
                self.report(id, None, Status::Critical, "the service reported a failure")
            }
            ServiceRequest::Fail(reason) => self.report(id, None, Status::Critical, &reason),
            ServiceRequest::Report { check, status, output } => {
                self.report(id, Some(&check), status, &output)
            }
        };
        result.map(|()| self.restart_ttls(id, &registered_checks))
    }

    /// Adds or replaces an instance. `hosts` are the hosts that its checks connect to.
    fn register(
        &mut self,
        definition: Definition,
        hosts: &[ResolvedHost],
    ) -> Result<(), ServiceError> {
        let service = Service::requested(definition)?;
        let name = service.id.id.clone();

        if self.monitor.instances().get(&*name).is_some_and(|local| *local.service == service) {
            self.monitor.postpone_deregistration(&name);
            self.monitor.retry_failed_checks(&name);
            return Ok(());
        }
        self.validate_id(&service)?;
        self.validate_checks(&service, hosts)?;

        let bytes = service_bytes(&service);
        if !self.ledger.allows(&name, bytes) {
            return Err(ServiceError::OverBudget { name, budget: self.ledger.budget });
        }

        if !service.is_temporary {
            self.persistence.insert(&service, self.monitor.instances().get(&*name).cloned());
            self.publication.hold(&name);
        }

        // A skipped instance can shrink, and still not fit.
        if !self.ledger.fits(&name, bytes) {
            self.ledger.skip(Arc::new(service), bytes);
            return Err(ServiceError::Skipped { name, budget: self.ledger.budget });
        }
        self.start(Arc::new(service), bytes);
        self.monitor.postpone_deregistration(&name);
        Ok(())
    }

    /// Checks that a request may add an instance with this ID, or replace the instance that has it.
    fn validate_id(&self, service: &Service) -> Result<(), ServiceError> {
        let name = service.id.id.clone();
        let running = self.monitor.instances().get(&*name).map(|local| &local.service);
        let skipped = self.ledger.skipped().get(&name);

        if running.is_some_and(|running| running.origin == Origin::ConfigFile)
            || skipped.is_some_and(|skipped| skipped.configured.is_some())
        {
            return Err(ServiceError::ChangeConfigured { name });
        }

        // A temporary instance must not replace a permanent one, which would be lost when the
        // command exits.
        let is_permanent = skipped.is_some() || running.is_some_and(|it| !it.is_temporary);
        if service.is_temporary && is_permanent {
            return Err(ServiceError::AlreadyExists { name });
        }

        let is_new = running.is_none() && skipped.is_none();
        if is_new && self.monitor.instances().len() >= INSTANCES_MAX {
            return Err(ServiceError::TooMany { max: INSTANCES_MAX });
        }
        Ok(())
    }

    fn validate_checks(
        &self,
        service: &Service,
        hosts: &[ResolvedHost],
    ) -> Result<(), ServiceError> {
        for host in hosts {
            if !host.addresses.iter().any(|address| self.monitor.request_reach.allows(address)) {
                return Err(ForbiddenHost::new(&host.name, &host.addresses).into());
            }
        }

        for check in &service.checks {
            if let Some(owner) = self.find_check(&check.id)
                && owner.id != service.id.id
            {
                return Err(ServiceError::CheckInUse { check: check.id.clone() });
            }
        }
        Ok(())
    }

    fn remove(&mut self, id: &str) -> Result<(), ServiceError> {
        if let Some(skipped) = self.ledger.find_skipped(id).cloned() {
            if skipped.configured.is_some() {
                return Err(ServiceError::RemoveConfigured { name: id.to_owned() });
            }
            self.delete(&skipped.id.id);
            return Ok(());
        }

        let service = match self.find_removable(id) {
            // The file's entry was invalid.
            Err(ServiceError::NotFound { .. }) if self.persistence.remove(id) => return Ok(()),
            found => found?,
        };

        self.delete(&service.id.id);
        Ok(())
    }

    fn delete(&mut self, id: &str) {
        self.stop(id);
        self.ledger.unskip(id);
        self.persistence.remove(id);
        self.publication.drains.forget(id);
    }

    /// The drain stays, because restarting the command is often part of the maintenance.
    fn remove_temporary(&mut self, id: &str, registrant: &str) -> Result<(), ServiceError> {
        let service = self.find_removable(id)?;
        if !service.is_temporary {
            return Err(ServiceError::NotTemporary { name: id.to_owned() });
        }
        if !registrant.is_empty() && service.definition().registrant != registrant {
            return Err(ServiceError::Replaced { name: id.to_owned() });
        }

        self.stop(&service.id.id);
        Ok(())
    }

    fn add_check(
        &mut self,
        id: &str,
        check: CheckDefinition,
        hosts: &[ResolvedHost],
    ) -> Result<(), ServiceError> {
        let check_id = check.id.clone();
        let definition = self.find(id)?.replace_check(&check_id, Some(check));
        self.register(definition, hosts)
    }

    /// As in Consul, a TTL check that is registered again keeps its status for another TTL.
    fn restart_ttls(&mut self, id: &str, checks: &[CheckDefinition]) {
        for check in checks.iter().filter(|check| check.initial.is_some()) {
            if let Some(local) = self.monitor.instances().get(id)
                && let Ok(index) = check_index(&local.service, &check.id)
                && local.service.checks[index].probe.is_heartbeat()
                && let Some(status @ (Status::Passing | Status::Warning)) =
                    local.health[index].status
            {
                let output = local.health[index].latest_output.clone();
                self.monitor.report(id, index, status, &output);
            }
        }
    }

    fn remove_check(&mut self, id: &str, check_id: &str) -> Result<(), ServiceError> {
        let service = self.find(id)?;
        check_index(&service, check_id)?;
        self.register(service.replace_check(check_id, None), &[])
    }

    /// Records a service's own report for one heartbeat check, or for all of them.
    fn report(
        &mut self,
        id: &str,
        check_id: Option<&str>,
        status: Status,
        output: &str,
    ) -> Result<(), ServiceError> {
        let service = self.find(id)?;
        let mut indexes = match check_id {
            Some(check_id) => vec![check_index(&service, check_id)?],
            None => (0..service.checks.len()).collect(),
        };

        // For any other check, the next probe would override the report.
        indexes.retain(|&index| service.checks[index].probe.is_heartbeat());
        if indexes.is_empty() {
            return Err(ServiceError::CheckedByBoard { name: id.to_owned() });
        }

        for index in indexes {
            self.monitor.report(&service.id.id, index, status, output);
        }
        Ok(())
    }

    fn list(&self, is_wanted: &dyn Fn(&InstanceId) -> bool) -> Vec<(InstanceId, Instance)> {
        let locals = self.monitor.instances().values();
        locals
            .filter(|local| is_wanted(&local.service.id))
            .map(|local| {
                (local.service.id.clone(), self.publication.describe(local, Detail::Latest))
            })
            .collect()
    }

    /// Finds an instance by its ID. A default ID, which is the service's name, may have any case.
    fn find(&self, id: &str) -> Result<Arc<Service>, ServiceError> {
        let exact = self.monitor.instances().get(id);
        match exact.or_else(|| self.monitor.get(&InstanceId::new(id, id))) {
            Some(local) => Ok(local.service.clone()),
            None if self.ledger.find_skipped(id).is_some() => {
                Err(ServiceError::Skipped { name: id.to_owned(), budget: self.ledger.budget })
            }
            None => Err(ServiceError::NotFound { board: self.cluster.name(), name: id.to_owned() }),
        }
    }

    fn find_removable(&self, id: &str) -> Result<Arc<Service>, ServiceError> {
        let service = self.find(id)?;
        match service.origin {
            Origin::ConfigFile => Err(ServiceError::RemoveConfigured { name: id.to_owned() }),
            Origin::Request => Ok(service),
        }
    }

    fn find_check(&self, check_id: &str) -> Option<&InstanceId> {
        let mut services = self.monitor.services();
        let owner =
            services.find(|service| service.checks.iter().any(|check| check.id == check_id));
        owner.map(|service| &service.id)
    }
}

fn check_index(service: &Service, check_id: &str) -> Result<usize, ServiceError> {
    let index = service.checks.iter().position(|check| check.id == check_id);
    index.ok_or_else(|| ServiceError::CheckNotFound { check: check_id.to_owned() })
}
