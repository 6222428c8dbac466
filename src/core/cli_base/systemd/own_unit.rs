//! The systemd service in which this process runs.

use std::fs;
use std::os::unix::process::parent_id;
use std::time::Duration;

use async_io::Timer;
use solder_base::blocking::unblock;

use super::systemctl;

/// How long a command may run before `blocks_jobs` first looks, and the time between its looks.
const JOB_POLL_INTERVAL: Duration = Duration::from_secs(2);

pub struct OwnUnit {
    pub name: String,
}

impl OwnUnit {
    /// Returns the system service to which this process belongs.
    pub fn find() -> Option<OwnUnit> {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        OwnUnit::parse(&groups)
    }

    /// Like `find`, but only if systemd itself has started this process. That excludes hooks, and
    /// the commands that people type.
    pub fn find_as_main() -> Option<OwnUnit> {
        OwnUnit::find().filter(|_| parent_id() == 1)
    }

    /// `groups` has a line for each hierarchy of control groups. systemd may use only one of them.
    fn parse(groups: &str) -> Option<OwnUnit> {
        groups.lines().find_map(|group| {
            let (_, name) = group.rsplit_once('/')?;
            let is_system_service = name.ends_with(".service") && !group.contains("/user@");
            let is_of_systemd = group.starts_with("0::") || group.contains(":name=systemd:");
            (is_system_service && is_of_systemd).then(|| OwnUnit { name: name.to_owned() })
        })
    }

    /// Returns once systemd wants to stop this service, and has other work that may wait for that.
    ///
    /// A service that lets a command finish before it stops can deadlock. During a shutdown,
    /// `systemctl reload nginx` waits for the units that stop after this one, and so for itself.
    pub async fn blocks_jobs(&self) {
        loop {
            Timer::after(JOB_POLL_INTERVAL).await;

            let jobs = unblock(|| systemctl(&["list-jobs", "--no-legend", "--full"])).await;
            if jobs.is_ok_and(|jobs| self.is_blocking(&jobs)) {
                return;
            }
        }
    }

    /// Each line of `jobs` has an ID, a unit, a type and a state.
    fn is_blocking(&self, jobs: &str) -> bool {
        let mut is_stopping = false;
        let mut has_waiting_job = false;
        for line in jobs.lines() {
            let columns: Vec<&str> = line.split_ascii_whitespace().collect();
            let [_, unit, kind, state] = columns[..] else { continue };

            if unit == self.name {
                is_stopping = matches!(kind, "stop" | "restart");
            } else if state == "waiting" {
                has_waiting_job = true;
            }
        }
        is_stopping && has_waiting_job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_system_service_counts() {
        let name = |groups| OwnUnit::parse(groups).map(|unit| unit.name).unwrap_or_default();

        assert_eq!(name("0::/system.slice/system-a.slice/a@b.service\n"), "a@b.service");
        assert_eq!(name("2:cpu:/\n1:name=systemd:/system.slice/a.service\n"), "a.service");
        assert_eq!(name("1:name=systemd:/\n0::/system.slice/a.service\n"), "a.service");
        assert_eq!(name("0::/user.slice/user-0.slice/session-4.scope\n"), "");
        assert_eq!(name("0::/user.slice/user-0.slice/user@0.service/app.slice/a.service\n"), "");
        assert_eq!(name("0::/\n"), "");
    }

    #[test]
    fn a_service_blocks_jobs_only_while_it_stops_and_others_wait() {
        let unit = OwnUnit { name: "a.service".to_owned() };

        assert!(unit.is_blocking("7 a.service stop running\n9 nginx.service reload waiting\n"));
        assert!(unit.is_blocking("9 poweroff.target start waiting\n7 a.service stop waiting\n"));
        assert!(!unit.is_blocking("7 a.service stop running\n9 nginx.service reload running\n"));
        assert!(!unit.is_blocking("9 nginx.service reload waiting\n"));
    }
}
