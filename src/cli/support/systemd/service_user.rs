//! Lets root read files with the permissions of the service's user. Root then finds the same errors
//! as the server, and copies nothing that the server may not read.

use std::{io, panic, thread};

use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use super::Unit;

pub(super) struct Credentials {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) groups: Vec<u32>,
}

/// Holds `None` if the unit names no local user. The caller's own permissions then apply.
pub(crate) struct ServiceUser(Option<Credentials>);

impl ServiceUser {
    pub(crate) fn of(unit: Option<&Unit>) -> ServiceUser {
        ServiceUser(unit.and_then(Unit::credentials))
    }

    /// Runs `work` on a new thread, because Linux keeps credentials for each thread.
    pub(crate) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let Some(credentials) = &self.0 else { return work() };

        let as_user = || {
            if let Err(error) = credentials.apply_to_thread() {
                errln!("Warning: cannot check the permissions of the service's user: {error}");
            }
            work()
        };
        thread::scope(|scope| scope.spawn(as_user).join())
            .unwrap_or_else(|payload| panic::resume_unwind(payload))
    }
}

impl Credentials {
    /// Changes only the effective IDs, so that the user cannot signal or trace this process.
    fn apply_to_thread(&self) -> io::Result<()> {
        let groups: Vec<Gid> = self.groups.iter().copied().map(Gid::from_raw).collect();
        set_thread_groups(&groups)?;
        set_thread_res_gid(Gid::ROOT, Gid::from_raw(self.gid), Gid::ROOT)?;
        set_thread_res_uid(Uid::ROOT, Uid::from_raw(self.uid), Uid::ROOT)?;
        Ok(())
    }
}
