//! Lets root read files with the permissions of the service's user. Root then finds the same errors
//! as the server, and copies nothing that the server may not read.

use solder_base::system::act_as_user;

use super::Unit;

pub(super) struct Credentials {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) groups: Vec<u32>,
}

/// Holds `None` if the unit names no local user. The caller's own permissions then apply.
pub struct ServiceUser(Option<Credentials>);

impl ServiceUser {
    pub fn of(unit: Option<&Unit>) -> ServiceUser {
        ServiceUser(unit.and_then(Unit::credentials))
    }

    /// Falls back to root's permissions, because the service must start in any case.
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let Some(Credentials { uid, gid, groups }) = &self.0 else { return work() };

        let _user = act_as_user(*uid, *gid, groups).inspect_err(|error| {
            errln!("Warning: cannot check the permissions of the service's user: {error}");
        });
        work()
    }
}
