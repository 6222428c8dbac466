//! Everything on a board that an older version cannot run safely, and what to do about it. A
//! feature that older versions would ignore or reject needs an entry here.

use std::fmt;
use std::path::Path;

use serde::Serialize;
use solder_cluster::board;
use solder_config::Sources;
use solder_services::newer_instance_ids;

use super::version::Version;
use crate::commands::singleton;

/// Removing a limit, or one of several combined rules, can switch the output on. Hence the order.
const OUTPUT_FIX: &str = "Make each output safe, in this order, while the server is running:
  1. Hold it off: `solder gpio set OUTPUT off --keep`.
  2. Remove its rules, which `solder gpio automations` lists. If its `failsafe` or `initial` is not off, remove that setting and reload.
  3. Run `solder gpio limit OUTPUT --remove` and `solder gpio combine OUTPUT latest`, as needed.
  4. End the hold: `solder gpio set OUTPUT off`. Disconnect a load that must never run without its limit.";

#[derive(Serialize)]
pub(super) struct Requirement {
    /// The oldest version that supports the items.
    pub(super) version: Version,
    /// What older versions would do.
    problem: &'static str,
    items: Vec<String>,
    fix: &'static str,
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

pub(super) fn find(sources: &Sources, data_dir: &Path) -> Vec<Requirement> {
    let large_request = board::has_large_requests(data_dir)
        .then(|| "it has accepted a request above 1.5 MiB or 128 operations".to_owned());

    let mut requirements = vec![
        Requirement {
            version: Version::V0_3,
            problem: "ignore what controls these outputs, and could switch them on",
            items: outputs(data_dir),
            fix: OUTPUT_FIX,
        },
        Requirement {
            version: Version::V0_3,
            problem: "cannot run in this cluster",
            items: Vec::from_iter(large_request),
            fix: "Delete the large values, compact the history, and restore the cluster from a new \
                  backup.",
        },
        Requirement {
            version: Version::V0_3,
            problem: "ignore conf.d, which this board depends on",
            items: sources.essential_drop_ins(),
            fix: "Move what you need to solder.toml, delete the rest, and reload the service.",
        },
        Requirement {
            version: Version::V0_3,
            problem: "reject or misread these settings",
            items: [sources.newer_settings(), singleton::settings::newer_settings()].concat(),
            fix: "Remove or replace them. If an output is safe only with such a setting, remove its \
                  rules and switch it off first.",
        },
        Requirement {
            version: Version::V0_3,
            problem: "would lose these services",
            // No version runs the services of an unreadable file.
            items: newer_instance_ids(data_dir).unwrap_or_default(),
            fix: "Remove each with `solder service remove ID`.",
        },
        Requirement {
            version: Version::V0_4,
            problem: "reject these settings",
            items: sources.uses_of("auto-repair"),
            fix: "Remove them.",
        },
        Requirement {
            version: Version::V0_4,
            problem: "reject these device settings",
            items: sources.newer_device_settings(),
            fix: "Remove them. If an output is safe only with such a setting, remove its rules and \
                  switch it off first.",
        },
        Requirement {
            version: Version::V0_4,
            problem: "would serve damaged data, and copy it to other boards",
            items: Vec::from_iter(board::unrepaired_damage(data_dir)),
            fix: "Run `solder status`, and finish the repair first.",
        },
    ];
    requirements.retain(|requirement| !requirement.items.is_empty());
    requirements
}

#[cfg(feature = "gpio")]
fn outputs(data_dir: &Path) -> Vec<String> {
    let outputs = match solder_devices::newer_features(data_dir) {
        Ok(outputs) => outputs,
        Err(error) => return vec![format!("any output may have a limit: {error}")],
    };

    let mut items = Vec::new();
    for (output, features) in outputs.into_iter().filter(|(_, features)| !features.is_empty()) {
        items.push(format!("{output}: {}", Vec::from_iter(features).join(", ")));
    }
    items
}

#[cfg(not(feature = "gpio"))]
fn outputs(_: &Path) -> Vec<String> {
    Vec::new()
}
