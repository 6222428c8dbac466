//! Validates a definition, applies its defaults and parses its checks.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::Value;
use solder_base::input;
use solder_base::secret::Secret;
use solder_program_runner::Program;

use super::fields::{INTERVAL_MIN, ParsedFields, TIMEOUT_MIN};
use super::{CheckDefinition, Definition, DefinitionError, ServiceValueError};
use crate::instance::{DEFAULT_WEIGHT, VALUE_BYTES_MAX};
use crate::probe::is_host_name;
use crate::{CheckState, Instance, InstanceId, Probe, Status};

const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_FAILURES: u32 = 2;

/// The longest duration that can be parsed again after it has been saved.
const DURATION_MAX: Duration = Duration::from_nanos(i64::MAX as u64);
/// As in Consul. With less, a single failure or a restart could remove a working instance.
const DEREGISTER_AFTER_MIN: Duration = Duration::from_secs(60);

/// The states of all checks must fit into the published value.
const CHECKS_MAX: usize = 8;
/// The maximum length of one `meta` value, as in Consul. Longer data belongs in its own key.
const META_BYTES_MAX: usize = 512;
/// The part of the published value that stays free for the board's addresses and an error.
const RESERVED_BYTES: usize = 512;

/// Where a definition comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Its check may run a program or connect anywhere, and requests cannot change it.
    ConfigFile,
    Request,
}

/// A valid definition of one instance on this board.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    pub id: InstanceId,
    /// The definition as JSON, which takes a quarter of the memory. The fields below are those
    /// that are needed while nothing changes.
    json: Secret<Box<str>>,
    pub(crate) address: Option<String>,
    pub(crate) port: u16,
    pub(crate) is_temporary: bool,
    pub(crate) has_named_checks: bool,
    /// The checks, without those that are `off`.
    pub(crate) checks: Vec<Check>,
    pub(crate) origin: Origin,
}

/// A valid `CheckDefinition`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Check {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) notes: Box<str>,
    pub(crate) probe: Probe,
    pub(crate) interval: Duration,
    /// The number of consecutive failures after which the check is critical.
    pub(crate) failures: u32,
    pub(crate) failures_before_warning: Option<u16>,
    /// The number of consecutive successes after which the check passes.
    pub(crate) successes: u16,
    pub(crate) initial: Option<Status>,
    pub(crate) deregister_after: Option<Duration>,
}

impl Service {
    /// Parses a table of the board's config file, which is the only place that may name a program.
    pub fn configured(name: &str, fields: &[(String, Value)]) -> Result<Service, DefinitionError> {
        let ParsedFields { definition, command } = ParsedFields::parse(name, fields)?;
        Service::new(definition, command.as_deref(), Origin::ConfigFile)
    }

    pub(crate) fn requested(definition: Definition) -> Result<Self, DefinitionError> {
        Service::new(definition, None, Origin::Request)
    }

    fn new(
        mut definition: Definition,
        command: Option<&str>,
        origin: Origin,
    ) -> Result<Service, DefinitionError> {
        definition.name = input::unquote(&definition.name).to_owned();

        let id = definition.instance_id()?;
        validate_address(&definition).map_err(|error| error.at("address"))?;
        let checks = parse_checks(&definition, &id, command)?;

        let json = serde_json::to_string(&definition).expect("a definition always serializes");
        let is_named = |check: &CheckDefinition| !check.id.is_empty() || !check.name.is_empty();
        let service = Service {
            id,
            json: Secret::new(json.as_str().into()),
            address: definition.address,
            port: definition.port,
            is_temporary: definition.temporary,
            has_named_checks: definition.checks.iter().any(is_named),
            checks,
            origin,
        };

        service.validate_size()?;
        Ok(service)
    }

    pub fn definition(&self) -> Definition {
        serde_json::from_str(self.json.expose()).expect("a valid definition can be parsed again")
    }

    /// Other boards ignore an oversized value, so such an instance would silently be missing.
    fn validate_size(&self) -> Result<(), DefinitionError> {
        let instance = self.instance();
        for (key, value) in &instance.meta {
            if value.len() > META_BYTES_MAX {
                let key = key.clone();
                return Err(ServiceValueError::MetaTooLong { key, max: META_BYTES_MAX }.at("meta"));
            }
        }

        let checks = self.checks.iter().map(|check| check.state(Status::Critical, "")).collect();
        let bytes = Instance { checks, ..instance }.to_json().len();
        let max = match self.origin {
            // An error would stop the server, so a service in the config file need only fit now.
            Origin::ConfigFile => VALUE_BYTES_MAX,
            Origin::Request => VALUE_BYTES_MAX - RESERVED_BYTES,
        };
        if bytes > max {
            return Err(DefinitionError::TooLarge { bytes, max });
        }
        Ok(())
    }

    /// Returns the healthy instance. Its addresses are empty unless the definition has one.
    pub fn instance(&self) -> Instance {
        let definition = self.definition();
        let mut instance = Instance {
            port: definition.port,
            udp: definition.udp,
            tags: definition.tags,
            weight: definition.weight.unwrap_or(DEFAULT_WEIGHT),
            meta: definition.meta,
            consul: definition.consul,
            omits_address: definition.allows_loopback && definition.address.is_none(),
            web: !definition.udp && self.checks.iter().any(|check| check.probe.is_http()),
            ..Instance::default()
        };

        if definition.name != self.id.service {
            instance.name.clone_from(&definition.name);
        }
        if let Some(address) = &definition.address {
            match address.parse() {
                Ok(address) => instance.addresses = vec![address],
                Err(_) => instance.host.clone_from(address),
            }
        }
        instance
    }

    /// Returns the program from `check-command`.
    pub fn program(&self) -> Option<&Program> {
        self.checks.iter().find_map(|check| check.probe.program())
    }

    /// Returns the definition without the check `check_id`, and with `replacement` if there is one.
    /// The other checks keep their IDs.
    pub(crate) fn replace_check(
        &self,
        check_id: &str,
        replacement: Option<CheckDefinition>,
    ) -> Definition {
        let definition = self.definition();
        let mut checks = with_default_ids(&definition, &self.id);
        checks.retain(|check| self.checks.iter().any(|active| active.id == check.id));

        match (checks.iter_mut().find(|check| check.id == check_id), replacement) {
            (Some(check), Some(replacement)) => *check = replacement,
            (None, Some(replacement)) => checks.push(replacement),
            (_, None) => checks.retain(|check| check.id != check_id),
        }

        // An empty list would select the default check.
        if checks.is_empty() {
            checks.push(CheckDefinition::off());
        }
        Definition { checks, ..definition }
    }

    /// Adds this instance's checks from Consul's API to `update`, unless it has their IDs.
    pub(crate) fn keep_checks_in(&self, update: &mut Definition) {
        let mut checks = self.definition().checks;
        checks.retain(|check| check.initial.is_some());
        if checks.is_empty() {
            return;
        }

        // The order stays the same, so that repeating a registration changes nothing.
        for check in update.checks.drain(..).filter(|check| *check != CheckDefinition::off()) {
            match checks.iter_mut().find(|existing| existing.id == check.id) {
                Some(existing) => *existing = check,
                None => checks.push(check),
            }
        }
        update.checks = checks;
    }
}

impl Check {
    fn parse(
        mut check: CheckDefinition,
        service: &Definition,
        command: Option<&str>,
    ) -> Result<Check, DefinitionError> {
        // By default, only a service with a TCP port is checked.
        if check.check.expose().is_empty() && command.is_none() && !service.udp && service.port > 0
        {
            check.check = "tcp".into();
        }

        let durations = [check.interval, check.timeout, check.deregister_after];
        if durations.into_iter().flatten().any(|duration| duration > DURATION_MAX) {
            return Err(ServiceValueError::DurationTooLong.at("check"));
        }

        let timeout = check.timeout.unwrap_or(DEFAULT_TIMEOUT).max(TIMEOUT_MIN);
        let mut probe = Probe::parse(check.check.expose(), command, service.port, timeout)?;
        if check.initial.is_some() {
            probe.use_consul_rules(&check).map_err(|error| error.at("check"))?;
        }

        // Consul's clients may ask for less than the minimum. Consul raises that too, except a TTL.
        let interval_min = if probe.is_heartbeat() { TIMEOUT_MIN } else { INTERVAL_MIN };
        let default_failures = if check.initial.is_some() { 1 } else { DEFAULT_FAILURES };
        Ok(Check {
            id: check.id,
            name: check.name,
            notes: check.notes.into(),
            probe,
            interval: check.interval.unwrap_or(DEFAULT_INTERVAL).max(interval_min),
            failures: check.failures.unwrap_or(default_failures).clamp(1, u16::MAX.into()),
            failures_before_warning: check.failures_before_warning,
            successes: check.successes.unwrap_or(1),
            initial: check.initial,
            deregister_after: check.deregister_after.map(|delay| delay.max(DEREGISTER_AFTER_MIN)),
        })
    }

    pub(crate) fn warns_after(&self, failures: u32) -> bool {
        self.failures_before_warning.is_some_and(|threshold| failures >= u32::from(threshold))
    }

    pub(crate) fn state(&self, status: Status, output: &str) -> CheckState {
        CheckState {
            id: self.id.clone(),
            name: self.name.clone(),
            notes: self.notes.to_string(),
            kind: self.probe.check_kind().name().to_owned(),
            status,
            output: output.to_owned(),
        }
    }
}

fn parse_checks(
    definition: &Definition,
    id: &InstanceId,
    command: Option<&str>,
) -> Result<Vec<Check>, DefinitionError> {
    if definition.checks.len() > CHECKS_MAX {
        return Err(DefinitionError::TooManyChecks { max: CHECKS_MAX });
    }

    let mut checks: Vec<Check> = Vec::with_capacity(definition.checks.len().max(1));
    for check in with_default_ids(definition, id) {
        let check = Check::parse(check, definition, command)?;
        if checks.iter().any(|other| other.id == check.id) {
            return Err(DefinitionError::DuplicateCheck { id: check.id });
        }
        if !check.probe.is_off() {
            checks.push(check);
        }
    }

    checks.shrink_to_fit();
    Ok(checks)
}

/// Returns the definition's checks, or else the default check. Each has an ID.
fn with_default_ids(definition: &Definition, instance: &InstanceId) -> Vec<CheckDefinition> {
    let mut checks = definition.checks.clone();
    if checks.is_empty() {
        checks.push(CheckDefinition::default());
    }

    let count = checks.len();
    for (index, check) in checks.iter_mut().enumerate().filter(|(_, check)| check.id.is_empty()) {
        check.id = match count {
            1 => format!("service:{}", instance.id),
            _ => format!("service:{}:{}", instance.id, index + 1),
        };
    }
    checks
}

fn validate_address(definition: &Definition) -> Result<(), ServiceValueError> {
    let Some(text) = &definition.address else { return Ok(()) };
    let unreachable = || ServiceValueError::UnreachableAddress { address: text.clone() };

    let is_loopback = match text.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(address) if address.is_unspecified() => return Err(unreachable()),
        Ok(address) => address.is_loopback(),
        Err(_) if is_host_name(text) => text.eq_ignore_ascii_case("localhost"),
        Err(_) => return Err(ServiceValueError::InvalidAddress { text: text.as_str().into() }),
    };

    if is_loopback && !definition.allows_loopback { Err(unreachable()) } else { Ok(()) }
}
