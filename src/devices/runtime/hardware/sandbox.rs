//! Recognizes sensor files that exist for the user, but that systemd hides from the service.

use std::path::Path;

/// The effect of `PrivateTmp=` and `ProtectHome=` in `solder.service`.
const HIDDEN_DIRS: [&str; 5] = ["/tmp", "/var/tmp", "/home", "/root", "/run/user"];

/// Where the package or a manual installation puts the unit.
const UNIT_DIRS: [&str; 4] = [
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
    "/usr/local/lib/systemd/system",
    "/etc/systemd/system",
];

/// A directory whose files the service cannot see.
#[derive(Debug, PartialEq, Eq, derive_more::Display)]
#[display(
    "systemd hides {_0} from the Solder service. Put the file in a directory such as /run/sensors"
)]
pub struct HiddenDir(&'static str);

impl HiddenDir {
    /// Returns the directory that hides this file, if Solder is installed as a service.
    pub(crate) fn of_installed_service(file: &Path) -> Option<HiddenDir> {
        let is_installed =
            UNIT_DIRS.iter().any(|dir| Path::new(dir).join("solder.service").exists());
        if is_installed { HiddenDir::containing(file) } else { None }
    }

    fn containing(file: &Path) -> Option<HiddenDir> {
        // Inside the service, a link to a hidden file cannot be resolved, but it can be read.
        let target = file.canonicalize().or_else(|_| file.read_link()).unwrap_or_default();
        let contains_file = |dir: &&str| file.starts_with(dir) || target.starts_with(dir);
        HIDDEN_DIRS.into_iter().find(contains_file).map(HiddenDir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_and_home_directories_are_hidden() {
        for (file, dir) in [
            ("/tmp/level", Some("/tmp")),
            ("/home/pi/tank/level", Some("/home")),
            ("/run/sensors/level", None),
            ("/tmpfs/level", None),
        ] {
            assert_eq!(HiddenDir::containing(Path::new(file)), dir.map(HiddenDir), "{file}");
        }
    }
}
