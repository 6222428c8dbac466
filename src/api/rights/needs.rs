//! What a request needs, with everything that is nested in it. `permission` decides by it.

use std::fmt;

use crate::{
    auth::Need,
    device::{Automation, DeviceName, Part},
    types::{Bytes, KeyRange, LeaseId},
};

/// The longest command to a device, and the longest wire.
pub(in crate::api) const COMMAND_BYTES_MAX: usize = 256;
pub(super) const SCHEDULE_BYTES_MAX: usize = 1024;

/// What a request needs in total.
#[derive(Debug, Default)]
pub(in crate::api) struct Needs {
    pub(super) needs: Vec<Need>,
    /// Leases whose keys are needed: to read them, or to write them, since they end with the lease.
    pub(super) leases: Vec<(LeaseId, bool)>,
    pub(super) of_users: OfUsers,
    /// It writes more than commands to devices.
    pub(super) takes_room: bool,
    /// It writes a command or a wire that is longer than any device has it.
    pub(super) has_long_command: bool,
    /// etcd has no code for a refusal of this call.
    pub(super) is_unmapped: bool,
}

/// What etcd's users need, where that is not the same as for accesses.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::api) enum OfUsers {
    #[default]
    Same,
    /// Also clients that have not logged in.
    Nothing,
    Login,
    RoleRoot,
    /// To read the keys of all leases.
    EveryLease,
    /// To be this user, or root.
    User(String),
    /// To have this role, or root.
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
            // Through a wire, the output shows what the input does.
            Some((_, Part::Wire(input))) => needs.and(Need::Read(KeyRange::single(input.key(&Part::State)))),
            _ => needs,
        }
    }

    /// What this value needs, besides `of_put`.
    pub(in crate::api) fn with_value(mut self, key: &[u8], value: &[u8]) -> Needs {
        let part = DeviceName::of_key(key).map(|(_, part)| part);
        let is_command = matches!(part, Some(Part::Set | Part::Press));
        let bytes_max = match &part {
            Some(Part::Schedule) => SCHEDULE_BYTES_MAX,
            Some(Part::Set | Part::Press | Part::Wire(_)) => COMMAND_BYTES_MAX,
            _ => usize::MAX,
        };
        // Through `while`, the output also shows what that device does.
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

    /// `writes`: the keys of the lease may end with it.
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

    /// For a request that is part of another.
    pub(in crate::api) fn join(mut self, part: Needs) -> Needs {
        self.needs.extend(part.needs);
        self.leases.extend(part.leases);
        self.takes_room |= part.takes_room;
        self.has_long_command |= part.has_long_command;
        self
    }
}

/// For the table of all calls: what an access needs, and what else a user needs.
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
