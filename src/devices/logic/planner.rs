//! Checks an edit of an output's rules or limit, and turns it into a transaction. The CLI and the
//! web UI make all such edits through [`Overview::plan`].
//!
//! - The transaction fails if the key has changed since it was read, or if the output's mode is no
//!   longer what the checks saw.
//! - An edit that changes nothing writes nothing.
//! - No edit of a rule changes how the output's other rules combine.
//! - A new rule or follow wire combines with the others by `any`, or is rejected.
//! - A rule keeps its lease, so a temporary rule stays temporary. But it loses the lease of an
//!   access token, because it belongs to the client that wrote it last. A limit must not expire,
//!   so it loses any lease.
//! - Whatever is wrong with a stored rule, it can be paused and removed. A limit can always lose
//!   conditions.

use solder_base::types::{
    Bytes, Compare, CompareResult, CompareValue, KeyRange, LeaseId, PutRequest, RangeRequest,
    Revision, TxnOp, TxnRequest, txn,
};

use super::suspicion::as_rule;
use super::{
    Automation, AutomationError, Combine, DEVICES, DeviceName, DeviceState, KeyPart, Limit,
    Overview, Rule, Suspicion, WiringError, is_token_lease,
};

/// One key of an output, as it was read: an automation, the limit or the mode.
#[derive(Clone, Debug)]
pub struct OutputKey {
    pub output: DeviceName,
    pub part: KeyPart,
    /// `None` if the key did not exist.
    pub value: Option<String>,
    /// 0 if the key did not exist.
    pub mod_revision: Revision,
    pub lease: LeaseId,
}

/// What to do with an [`OutputKey`].
#[derive(Clone, Copy, Debug)]
pub enum Edit<'a> {
    /// Stores this value, which must be in the form that boards parse.
    Put(&'a str),
    /// Like `Put`, and moves a named rule to a name that is not in use.
    Rename {
        name: &'a str,
        value: &'a str,
    },
    Remove,
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum EditError {
    #[error(transparent)]
    Syntax(#[from] AutomationError),
    #[error(transparent)]
    Wiring(#[from] WiringError),
    #[error("{}", .suspicion.explain(.part))]
    Suspect { part: KeyPart, suspicion: Box<Suspicion> },
    #[error("a combine mode cannot be changed. Use rules instead")]
    Mode,
    #[error("{0} needs this mode to be on while any of its wires is. Remove the wires first")]
    ModeInUse(DeviceName),
}

/// An edit that has passed its checks.
#[derive(Clone, Debug)]
pub struct Plan {
    output: DeviceName,
    guards: Vec<Compare>,
    writes: Vec<TxnOp>,
    /// It also stores the mode `any`, so that the rule never runs under another mode.
    pub stores_any: bool,
    /// The stored text. `None` after a removal.
    pub value: Option<String>,
    /// A problem that does not prevent the edit, because it is not new or may be intended.
    pub suspicion: Option<Suspicion>,
}

impl Plan {
    fn new(key: &OutputKey) -> Plan {
        Plan {
            output: key.output.clone(),
            guards: vec![equal(key.range(), CompareValue::Mod(key.mod_revision))],
            writes: Vec::new(),
            stores_any: false,
            value: None,
            suspicion: None,
        }
    }

    pub fn is_change(&self) -> bool {
        self.stores_any || !self.writes.is_empty()
    }

    /// All of its comparisons test for equality.
    pub fn txn(&self) -> TxnRequest {
        let mode_key = self.output.key(&KeyPart::Combine);
        let any = Combine::Any.to_string();
        let mode = self.stores_any.then(|| txn::put(mode_key, &*any, LeaseId::NONE));
        let mut success: Vec<TxnOp> = mode.into_iter().chain(self.writes.clone()).collect();

        // Without a leader, the key may have been read from a stale copy. This read needs a quorum.
        if success.is_empty() {
            let range = self.guards[0].range.clone();
            success.push(TxnOp::Range(RangeRequest {
                range,
                keys_only: true,
                ..Default::default()
            }));
        }
        TxnRequest { compare: self.guards.clone(), success, failure: Vec::new() }
    }

    fn put(&mut self, key: &OutputKey, value: String) {
        let is_leased = key.lease != LeaseId::NONE;
        let must_drop_lease = is_token_lease(key.lease) || (is_leased && !key.part.is_automation());
        if key.value.as_ref() != Some(&value) || must_drop_lease {
            self.writes.push(TxnOp::Put(PutRequest {
                key: key.key(),
                value: value.as_str().into(),
                ignore_lease: is_leased && !must_drop_lease,
                ..PutRequest::default()
            }));
        }
        self.value = Some(value);
    }

    /// Makes the transaction fail if the output has a wire by now. If two clients each added a
    /// first wire, neither would store `any`.
    fn guard_first_wire(&mut self) {
        let wires = KeyRange::prefix(format!("{DEVICES}{}/wire/", self.output).as_bytes());
        self.guards.push(equal(wires, CompareValue::Mod(Revision(0))));
    }

    /// Makes the transaction fail unless the key `combine` is as in `state`.
    fn guard_mode(&mut self, state: &DeviceState) {
        let expected = match &state.combine {
            // An invalid value need not be text, so `state` may not have its bytes.
            Some(mode) if Combine::parse(mode).is_err() => return,
            Some(mode) => CompareValue::Value(mode.as_str().into()),
            None => CompareValue::Mod(Revision(0)),
        };
        self.guards.push(equal(KeyRange::single(self.output.key(&KeyPart::Combine)), expected));
    }
}

impl OutputKey {
    pub fn key(&self) -> Bytes {
        self.output.key(&self.part)
    }

    fn range(&self) -> KeyRange {
        KeyRange::single(self.key())
    }

    /// Returns the state of the output once this key has another value.
    pub fn state_after(&self, value: Option<&str>, overview: &Overview) -> Option<DeviceState> {
        let mut state = overview.devices.get(&self.output.to_string())?.clone();
        state.set_key(&self.part, value.map(str::to_owned));
        Some(state)
    }
}

impl Overview {
    pub fn plan(&self, key: &OutputKey, edit: Edit) -> Result<Plan, EditError> {
        match (edit, &key.part) {
            (Edit::Remove, KeyPart::Combine) if self.needs_stored_any(key) => {
                Err(EditError::ModeInUse(key.output.clone()))
            }
            (Edit::Remove, _) => Ok(self.plan_removal(key)),
            (Edit::Rename { name, value }, _) => self.plan_rename(key, name, value),
            (Edit::Put(value), KeyPart::Limit) => self.plan_limit(key, &Limit::parse(value)?),
            (Edit::Put(_), KeyPart::Combine) => Err(EditError::Mode),
            (Edit::Put(value), part) => self.plan_automation(key, &Automation::parse(part, value)?),
        }
    }

    /// Whether the output's wires would fall back from `any` to `latest` without this key.
    fn needs_stored_any(&self, key: &OutputKey) -> bool {
        let is_any = key.value.as_deref().is_some_and(|it| Combine::parse(it) == Ok(Combine::Any));
        is_any && key.state_after(None, self).is_some_and(|it| it.conflicting_mode().is_some())
    }

    fn plan_removal(&self, key: &OutputKey) -> Plan {
        let mut plan = Plan::new(key);
        if key.value.is_none() {
            return plan;
        }
        plan.writes.push(txn::delete(key.range()));

        // Without the last named rule, the other rules would fall back from `any` to `latest`.
        if let Some(after) = key.state_after(None, self)
            && key.part.rule_name().is_some()
            && after.combine.is_none()
            && after.conflicting_mode().is_some()
        {
            plan.guard_mode(&after);
            plan.stores_any = true;
        }
        plan
    }

    /// Checks the edit as if the rule had always had the new name.
    fn plan_rename(&self, old: &OutputKey, name: &str, value: &str) -> Result<Plan, EditError> {
        Rule::check_name(name)?;
        let new = OutputKey { part: KeyPart::Rule(name.to_owned()), ..old.clone() };

        let mut overview = self.clone();
        if let Some(mut state) = old.state_after(None, self) {
            state.set_key(&new.part, old.value.clone());
            overview.devices.insert(old.output.to_string(), state);
        }
        let automation = Automation::parse(&new.part, value)?;
        let mut plan = overview.plan_automation(&new, &automation)?;

        plan.guards[0] = equal(old.range(), CompareValue::Mod(old.mod_revision));
        plan.guards.push(equal(new.range(), CompareValue::Mod(Revision(0))));
        plan.writes = vec![
            txn::delete(old.range()),
            txn::put(new.key(), &*automation.to_string(), old.lease),
        ];
        Ok(plan)
    }

    fn plan_automation(&self, key: &OutputKey, automation: &Automation) -> Result<Plan, EditError> {
        let OutputKey { output, part, .. } = key;
        let is_stored = key.value.as_ref().is_some_and(|it| Automation::parse(part, it).is_ok());
        if let Some(name) = part.rule_name().filter(|_| !is_stored) {
            Rule::check_name(name)?;
        }

        self.check_automation(output, part, automation)?;

        let value = automation.to_string();
        let mut plan = Plan::new(key);
        plan.suspicion = self.check_meaning(key, &value)?;
        if let Some(after) = key.state_after(Some(&value), self) {
            plan.guard_mode(&after);
            if after.wires.len() == 1
                && key.value.is_none()
                && self.adds_wire(output, part, automation)
            {
                plan.guard_first_wire();
            }
        }
        plan.stores_any = self.must_store_any(output, part, automation);
        plan.put(key, value);
        Ok(plan)
    }

    fn plan_limit(&self, key: &OutputKey, limit: &Limit) -> Result<Plan, EditError> {
        // Broken conditions can be removed one at a time.
        let stored = key.value.as_deref().and_then(|value| Limit::parse(value).ok());
        let only_removes = stored.is_some_and(|stored| {
            let is_shorter = limit.conditions.len() < stored.conditions.len();
            is_shorter
                && limit.conditions.iter().all(|condition| stored.conditions.contains(condition))
        });
        if !only_removes {
            self.check_limit(&key.output, limit)?;
        }

        let value = limit.to_string();
        let mut plan = Plan::new(key);
        plan.suspicion = self.check_meaning(key, &value)?;
        plan.put(key, value);
        Ok(plan)
    }

    /// Rejects a value that makes the key suspect. Returns any other suspicion.
    fn check_meaning(&self, key: &OutputKey, value: &str) -> Result<Option<Suspicion>, EditError> {
        let Some(rule) = as_rule(&key.part, value) else { return Ok(None) };
        let stored = key.value.as_deref().and_then(|value| as_rule(&key.part, value));

        match Suspicion::of_edit(&stored.unwrap_or_default().conditions, &rule.conditions, self) {
            Some(suspicion) if !suspicion.may_be_intended(&rule) => {
                Err(EditError::Suspect { part: key.part.clone(), suspicion: Box::new(suspicion) })
            }
            _ => Ok(Suspicion::of_conditions(&rule.conditions, self)),
        }
    }
}

fn equal(range: KeyRange, value: CompareValue) -> Compare {
    Compare { range, result: CompareResult::Equal, value }
}
