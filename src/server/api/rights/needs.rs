//! Describes the permissions that a request needs, including its nested operations. `permission` checks them.

use std::fmt;

use solder_base::types::{Bytes, KeyRange, LeaseId};
use solder_control::device::{Automation, DeviceName, Part};
use solder_node::auth::Need;

/// The maximum length of a device command or a wire.
pub(in crate::api) const COMMAND_BYTES_MAX: usize = 256;
pub(super) const SCHEDULE_BYTES_MAX: usize = 1024;

/// All permissions that one request needs.
#[derive(Debug, Default)]
pub(in crate::api) struct Needs {
    pub(super) needs: Vec<Need>,
    /// Leases whose keys the request reads (false) or writes (true). Ending a lease counts as writing its keys.
    pub(super) leases: Vec<(LeaseId, bool)>,
    pub(super) of_users: OfUsers,
    /// The request stores more than device commands, so the quota reserve applies to limited access tokens.
    pub(super) takes_room: bool,
    /// The request writes a command, wire or schedule that exceeds its length limit.
    pub(super) has_long_command: bool,
    /// etcd does not map this call's authorization errors to gRPC codes.
    pub(super) is_unmapped: bool,
}

/// The requirement for etcd users, where it differs from the requirement for access tokens.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::api) enum OfUsers {
    #[default]
    Same,
    /// Any client is allowed, even without a login.
    Nothing,
    Login,
    RoleRoot,
    /// The user must be allowed to read the keys of all leases.
    EveryLease,
    /// The client must be this user, or have the root role.
    User(String),
    /// The user must have this role or the root role.
    Role(String),
}

impl Needs {
    pub(in crate::api) fn of(need: Need) -> Needs {
        Needs { needs: vec![need], ..Needs::default() }
    }

    /// For calls that only operators may make.
    pub(in crate::api) fn manage() -> Needs {
        Needs::of(Need::Manage).for_users(OfUsers::RoleRoot)
    }

    pub(in crate::api) fn read(key: &Bytes, range_end: &Bytes) -> Needs {
        Needs::of(Need::Read(KeyRange { key: key.clone(), range_end: range_end.clone() }))
    }

    /// What a put to this key needs.
    pub(in crate::api) fn of_put(key: &Bytes) -> Needs {
        let needs = Needs::of(Need::Write(KeyRange::single(key.clone())));
        match DeviceName::of_key(key) {
            // A wire reveals the input's state through the output.
            Some((_, Part::Wire(input))) => needs.and(Need::Read(KeyRange::single(input.key(&Part::State)))),
            _ => needs,
        }
    }

    /// Adds the needs that depend on the value of a put. `of_put` covers the key.
    pub(in crate::api) fn with_value(mut self, key: &[u8], value: &[u8]) -> Needs {
        let part = DeviceName::of_key(key).map(|(_, part)| part);
        let is_command = matches!(part, Some(Part::Set | Part::Press));
        let bytes_max = match &part {
            Some(Part::Schedule) => SCHEDULE_BYTES_MAX,
            Some(Part::Set | Part::Press | Part::Wire(_)) => COMMAND_BYTES_MAX,
            _ => usize::MAX,
        };
        // A `while` clause also reveals that device's state through the output.
        let parse = |part| Automation::parse(&part, &String::from_utf8_lossy(value)).ok()?.gate;
        let gate = part.filter(Part::is_automation).and_then(parse);
        self.needs.extend(gate.map(|gate| Need::Read(KeyRange::single(gate.device.key(&Part::State)))));
        Needs {
            takes_room: self.takes_room || !is_command,
            has_long_command: self.has_long_command || value.len() > bytes_max,
            ..self
        }
    }

    pub(in crate::api) fn and(mut self, need: Need) -> Needs {
        self.needs.push(need);
        self
    }

    /// Adds a lease whose keys the request reads. Set `writes` if the request can affect when those keys are deleted.
    pub(in crate::api) fn with_lease(mut self, id: i64, writes: bool) -> Needs {
        if id != 0 {
            self.leases.push((LeaseId(id), writes));
        }
        self
    }

    pub(in crate::api) fn for_users(self, of_users: OfUsers) -> Needs {
        Needs { of_users, ..self }
    }

    pub(in crate::api) fn taking_room(self) -> Needs {
        Needs { takes_room: true, ..self }
    }

    pub(in crate::api) fn unmapped(self) -> Needs {
        Needs { is_unmapped: true, ..self }
    }

    /// Adds the needs of a nested operation.
    pub(in crate::api) fn join(mut self, part: Needs) -> Needs {
        self.needs.extend(part.needs);
        self.leases.extend(part.leases);
        self.takes_room |= part.takes_room;
        self.has_long_command |= part.has_long_command;
        self
    }
}

/// Formats the needs for the table of all calls: first for access tokens, then any difference for users.
impl fmt::Display for Needs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all =
            |range: &KeyRange| if *range == KeyRange::all() { "all keys" } else { "the request's keys" };
        let need = |need: &Need| match need {
            Need::Known => "nothing more".to_owned(),
            Need::Read(range) => format!("read {}", all(range)),
            Need::Write(range) | Need::Delete(range) => format!("write {}", all(range)),
            Need::Change => "write something".to_owned(),
            Need::Manage => "manage".to_owned(),
            Need::Everything => "read everything".to_owned(),
        };
        f.write_str(&self.needs.iter().map(need).collect::<Vec<_>>().join(" and "))?;
        f.write_str(match &self.of_users {
            OfUsers::Same => "",
            OfUsers::Nothing => "; users: no login",
            OfUsers::Login => "; users: a login",
            OfUsers::RoleRoot => "; users: the role root",
            OfUsers::EveryLease => "; users: read the keys of all leases",
            OfUsers::User(_) => "; users: be this user",
            OfUsers::Role(_) => "; users: have this role",
        })
    }
}
