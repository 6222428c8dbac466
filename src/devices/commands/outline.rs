//! Where the commands for devices appear in the help, and how the parser treats them.

use solder_cli::{Outline, Tip};

pub(super) static OUTLINE: Outline = Outline {
    in_etcdctl: &["gpio"],
    local: &["run-device", "fail-safe"],
    service_steps: &["fail-safe"],
    reading: &["automations", "history", "why", "wires"],
    negative_values: &[("gpio", "set")],
    aliases: &[("gpio", "device")],
    common_groups: &[("Devices and services", &["gpio"])],
    all_groups: &[
        ("Devices and services", &["gpio"]),
        ("Run by the systemd service", &["run-device", "fail-safe"]),
    ],
    older_forms: &["gpio schedule", "gpio combine", "gpio wires"],
    everyday_flags: &[
        ("serve", &["gpio"]),
        ("gpio add", ADD_FLAGS),
        ("gpio edit", EDIT_FLAGS),
        ("gpio wire", WIRE_FLAGS),
        ("gpio wires add", WIRE_FLAGS),
        ("gpio automations add wire", WIRE_FLAGS),
    ],
    examples: include_str!("examples.txt"),
    tips: &[
        Tip {
            group: "gpio",
            unknown: &["pause"],
            text: "to pause a rule, use 'solder gpio rule OUTPUT NAME --pause'",
        },
        Tip {
            group: "gpio",
            unknown: &["resume", "unpause"],
            text: "to resume a rule, use 'solder gpio rule OUTPUT NAME --resume'",
        },
    ],
};

const ADD_FLAGS: &[&str] = &[
    "line",
    "output",
    "input",
    "sensor",
    "virtual",
    "active-low",
    "bias",
    "pulse",
    "failsafe",
    "longest-on",
];
const EDIT_FLAGS: &[&str] =
    &["unset", "line", "active-low", "bias", "failsafe", "longest-on", "min-on", "min-off"];
const WIRE_FLAGS: &[&str] = &["toggle", "set", "on", "hold", "pause", "resume", "remove"];
