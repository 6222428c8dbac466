//! Why older versions cannot run a board, and how to go back anyway.

use std::fmt;
use std::path::Path;

use serde::Serialize;
use solder_cluster::board::DATA_FORMAT;

use super::version::Version;

const RESTORE_STEPS: &str = "\
To go back, restore a backup from before the upgrade. All later changes are lost:
  1. Read \"Go back\" in /usr/share/doc/solder/docs/operate/upgrading.md.
  2. Check that each board has its backup. An upgrade saves it in /var/backups/solder.
  3. Run `sudo apt remove solder` on all boards. Then install the older package.
     The service fails to start until you restore its data.
  4. On a board that was a voter, run `sudo solder restore FILE`.
  5. If there are other boards, run `solder invite` there, and
     `sudo solder join --from-backup FILE` on each of the others.";

const REINSTALL_STEPS: &str = "\
Go back only to the version that last ran this board. Run `sudo apt remove solder` first.";

#[derive(Serialize)]
pub(super) struct Requirement {
    /// The oldest version that supports the items.
    pub(super) version: Version,
    /// What older versions would do.
    pub(super) problem: &'static str,
    pub(super) items: Vec<String>,
    pub(super) fix: &'static str,
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Versions before {} {}:", self.version, self.problem)?;
        for item in &self.items {
            writeln!(f, "  {item}")?;
        }
        f.write_str(self.fix)
    }
}

impl Requirement {
    /// `format` is `None` if the directory has no store. Returns `None` for an unknown format.
    pub(super) fn of_format(format: Option<u32>, data_dir: &Path) -> Option<Requirement> {
        const { assert!(DATA_FORMAT == 2, "add the first version that reads the new format") };

        let data_dir = data_dir.display().to_string();
        match format {
            // Versions 0.1 to 0.4 all have format 1, so any of them may have run the board. Even a
            // board without a store has settings, and keeps its limits while it joins a cluster.
            None | Some(1) => Some(Requirement {
                version: Version::V0_4,
                problem: "may ignore or reject the limits, rules and settings in",
                items: vec![data_dir, "the config files".to_owned()],
                fix: REINSTALL_STEPS,
            }),
            Some(2) => Some(Requirement {
                version: Version::V0_5,
                problem: "cannot open this data directory",
                items: vec![data_dir],
                fix: RESTORE_STEPS,
            }),
            Some(_) => None,
        }
    }
}
