//! Finds the keys under `services/` that are not valid instances. There is no I/O here.

use solder_base::key_limits::{KeyFault, KeyProblem, KeyProblems};
use solder_mvcc::store::RevRecord;

use crate::instance::{Instance, VALUE_BYTES_MAX};

#[derive(Default)]
pub(super) struct KeyFilter {
    /// A problem that was left out can be listed now, so all keys must be read again.
    pub(super) is_outdated: bool,
    pub(super) problems: KeyProblems,
}

impl KeyFilter {
    /// Returns the instance in a changed key of `service`, unless it was deleted or is invalid.
    pub(super) fn admit(
        &mut self,
        record: &RevRecord,
        service: &str,
        is_registered: bool,
    ) -> Option<Instance> {
        if record.tombstone {
            self.set_fault(record, None, None);
            return None;
        }

        let result = parse(&record.value);
        let fault = result.as_ref().err().copied();
        self.set_fault(record, fault, is_registered.then_some(service));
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
