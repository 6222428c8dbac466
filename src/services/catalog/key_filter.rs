//! Decides which keys under `services/` the catalog holds in memory. There is no I/O here.
//!
//! An instance that a board has registered is always admitted, because each board limits their
//! number. The instances that clients write as plain keys have a quota for each service, and a
//! quota for all services together.

use std::collections::BTreeSet;

use solder_base::key_limits::{KeyFault, KeyProblem, KeyProblems, KeyQuotas};
use solder_raft_store::store::RevRecord;

use crate::instance::{Instance, VALUE_BYTES_MAX};

/// About 30 000 short instances, or 1000 of the largest.
const SERVICE_BYTES_MAX: usize = 4 << 20;

/// One service cannot use this up.
const TOTAL_BYTES_MAX: usize = 2 * SERVICE_BYTES_MAX;

#[derive(Default)]
pub(super) struct KeyFilter {
    quotas: KeyQuotas<String>,
    /// The services that have exceeded their own quota.
    overflowed: BTreeSet<String>,
    /// Any service may lack instances, so each lookup must read its own service from the store.
    pub(super) is_full: bool,
    /// A key or a problem that was left out may fit now, so all keys must be read again.
    pub(super) is_outdated: bool,
    pub(super) problems: KeyProblems,
}

impl KeyFilter {
    /// Returns the instance in a changed key of `service`, unless it was deleted or is left out.
    pub(super) fn admit(
        &mut self,
        record: &RevRecord,
        service: &str,
        is_registered: bool,
    ) -> Option<Instance> {
        self.quotas.release(&record.key);
        if record.tombstone {
            self.is_outdated |= self.overflowed.contains(service);
            self.set_fault(record, None, None);
            return None;
        }

        let mut result = parse(&record.value);
        if result.is_ok() && !is_registered && !self.try_charge(record, service) {
            result = Err(KeyFault::TooMany);
        }

        let fault = result.as_ref().err().copied();
        let affects_service = is_registered || fault == Some(KeyFault::TooMany);
        self.set_fault(record, fault, affects_service.then_some(service));
        result.ok()
    }

    /// Checks a key that names no instance. Other programs may keep their own keys here.
    pub(super) fn check_unrelated(&mut self, record: &RevRecord) {
        let fault = if !record.tombstone && str::from_utf8(&record.key).is_err() {
            Some(KeyFault::InvalidName)
        } else {
            KeyFault::check_size(&record.value, VALUE_BYTES_MAX).err()
        };
        self.set_fault(record, fault, None);
    }

    fn try_charge(&mut self, record: &RevRecord, service: &str) -> bool {
        let bytes = record.weight_bytes() as usize;
        if self.quotas.total_bytes() + bytes > TOTAL_BYTES_MAX {
            self.is_full = true;
            return false;
        }

        let service = service.to_owned();
        let fits = self.quotas.try_charge(&record.key, &service, bytes, SERVICE_BYTES_MAX);
        if !fits {
            self.overflowed.insert(service);
        }
        fits
    }

    fn set_fault(&mut self, record: &RevRecord, fault: Option<KeyFault>, owner: Option<&str>) {
        let may_list_another = self.problems.remove(&record.key);
        match fault {
            Some(fault) => {
                let owner = owner.map(str::to_owned);
                self.problems.add(KeyProblem { key: record.key.clone(), fault, owner });
            }
            None => self.is_outdated |= may_list_another,
        }
    }
}

fn parse(value: &[u8]) -> Result<Instance, KeyFault> {
    KeyFault::check_size(value, VALUE_BYTES_MAX)?;
    Instance::parse(value).ok_or(KeyFault::InvalidValue)
}
