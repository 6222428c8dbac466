//! The rules, limits and overrides of this board's outputs that older versions cannot run.

use std::collections::BTreeMap;
use std::path::Path;

use solder_device_logic::DeviceName;
use solder_device_logic::controller::NewerRules;
use solder_devices::newer_features;

use super::requirements::Requirement;
use super::version::Version;

/// Removing a limit, or one of several combined rules, can switch the output on. Hence the order.
const OUTPUT_FIX: &str = "Make each output safe, in this order, while the server is running:
  1. Hold it off: `solder gpio set OUTPUT off --keep`.
  2. Remove its rules, which `solder gpio automations` lists. If its `failsafe` or `initial` is not off, remove that setting and reload.
  3. Run `solder gpio limit OUTPUT --remove` and `solder gpio combine OUTPUT latest`, as needed.
  4. End the hold: `solder gpio set OUTPUT off`. Disconnect a load that must never run without its limit.";

const RULE_FIX: &str = "Replace them, in this order, while the server is running:
  1. Hold each output off: `solder gpio set OUTPUT off --keep`.
  2. Remove its named rules with `solder gpio rule OUTPUT NAME --remove`. Use `solder gpio wire` or `solder gpio schedule` instead.
  3. Replace the conditions that have `for`, `within` or a second device. `solder gpio automations` lists them.
  4. End the hold: `solder gpio set OUTPUT auto`.";

pub(super) fn requirements(data_dir: &Path) -> [Requirement; 2] {
    let features = newer_features(data_dir);

    // A member of a cluster often stops before it learns that its last entries are committed, so
    // this cannot be a reason to refuse.
    if features.as_ref().is_ok_and(|features| features.has_unchecked_writes) {
        errln!(
            "Warning: cannot check the last writes before the server stopped. If they may have \
             added a rule or a limit, start the server and check again"
        );
    }

    let (beyond_v0_2, beyond_v0_3) = match features {
        Ok(features) => (describe(features.beyond_v0_2), describe(features.beyond_v0_3)),
        Err(error) => (
            vec![format!("any output may have a limit: {error}")],
            vec![format!("any output may have a named rule: {error}")],
        ),
    };
    [
        Requirement {
            version: Version::V0_3,
            problem: "ignore what controls these outputs, and could switch them on",
            items: beyond_v0_2,
            fix: OUTPUT_FIX,
        },
        Requirement {
            version: Version::V0_4,
            problem: "cannot run these rules and limits",
            items: beyond_v0_3,
            fix: RULE_FIX,
        },
    ]
}

fn describe(outputs: BTreeMap<DeviceName, NewerRules>) -> Vec<String> {
    let mut items = Vec::new();
    for (output, features) in outputs.into_iter().filter(|(_, features)| !features.is_empty()) {
        items.push(format!("{output}: {}", Vec::from_iter(features).join(", ")));
    }
    items
}
