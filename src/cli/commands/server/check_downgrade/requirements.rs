//! Everything on a board that an older version cannot run safely, and what to do about it. A
//! feature that older versions would ignore or reject needs an entry here.

use std::fmt;
use std::io;
use std::path::Path;

use serde::Serialize;
use solder_base::system::act_as_owner;
use solder_cluster::board;
use solder_cluster::startup::InheritedTokens;
use solder_config::Sources;
use solder_services::{Definition, newer_instance_ids};

use super::version::Version;
use crate::commands::singleton;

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

pub(super) fn find(sources: &Sources, data_dir: &Path) -> io::Result<Vec<Requirement>> {
    // Only root may be able to read the settings of singletons.
    let newer_settings = [sources.newer_settings(), singleton::settings::newer_settings()].concat();
    let _owner = act_as_owner(data_dir)?;

    let large_request = board::has_large_requests(data_dir)
        .then(|| "it has accepted a request above 1.5 MiB or 128 operations".to_owned());

    let mut requirements = Vec::new();
    #[cfg(feature = "gpio")]
    requirements.extend(super::outputs::requirements(data_dir));
    requirements.extend([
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
            items: newer_settings,
            fix: "Remove or replace them. If an output is safe only with such a setting, remove its \
                  rules and switch it off first.",
        },
        Requirement {
            version: Version::V0_3,
            problem: "would lose these services",
            // No version runs the services of an unreadable file.
            items: newer_instance_ids(data_dir, |service| service.released_pairs().is_none())
                .unwrap_or_default(),
            fix: "Remove each with `solder service remove ID`.",
        },
        Requirement {
            version: Version::V0_4,
            problem: "would not run these services from Consul's API",
            items: newer_instance_ids(data_dir, Definition::needs_version_0_4).unwrap_or_default(),
            fix: "Remove each with `solder service remove ID`, and register it again afterwards.",
        },
        Requirement {
            version: Version::V0_4,
            problem: "reject these settings",
            items: ["auto-repair", "catalog-bytes-max", "device-capacity", "rule-capacity"]
                .map(|key| sources.uses_of(key))
                .concat(),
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
        Requirement {
            version: Version::V0_4,
            problem: "reject these access tokens",
            items: scoped_tokens(data_dir),
            fix: "Revoke each with `solder access revoke NAME`. Older versions accept tokens with \
                  at most one prefix, and without --switch-devices.",
        },
    ]);
    requirements.retain(|requirement| !requirement.items.is_empty());
    Ok(requirements)
}

fn scoped_tokens(data_dir: &Path) -> Vec<String> {
    let tokens = InheritedTokens::of_board(data_dir);
    let scoped = tokens.limited().into_iter().filter(|(_, rights)| rights.is_scoped());
    scoped.map(|(name, rights)| format!("{name} {rights}")).collect()
}
