//! Where the commands for devices appear in the help, and how the parser treats them.

use solder_cli::{Outline, Tip};

pub(super) static OUTLINE: Outline = Outline {
    in_etcdctl: &["gpio"],
    local: &["run-device", "fail-safe"],
    service_steps: &["fail-safe"],
    reading: &["automations", "history", "why"],
    negative_values: &[("gpio", "set")],
    aliases: &[("gpio", "device")],
    common_groups: &[("Devices and services", &["gpio"])],
    all_groups: &[
        ("Devices and services", &["gpio"]),
        ("Run by the systemd service", &["run-device", "fail-safe"]),
    ],
    everyday_flags: &[
        ("serve", &["gpio"]),
        ("gpio add", ADD_FLAGS),
        ("gpio edit", EDIT_FLAGS),
        ("gpio wire", WIRE_FLAGS),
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
        Tip {
            group: "gpio",
            unknown: &["schedule"],
            text: "use 'solder gpio rule OUTPUT NAME --while \"18:00 to 23:00\"'. A stored \
                   schedule takes 'solder gpio wire schedule OUTPUT' with --pause, --resume or \
                   --remove",
        },
        Tip {
            group: "gpio",
            unknown: &["combine"],
            text: "an output is on while any rule or wire wants that. To require several \
                   conditions, repeat --while in one 'solder gpio rule'",
        },
        Tip {
            group: "gpio",
            unknown: &["wires"],
            text: "to list wires, use 'solder gpio automations'. To add one, use 'solder gpio \
                   wire' or 'solder gpio rule'",
        },
        // `add` is taken for a board's name, so the word after it is the unknown one.
        Tip {
            group: "gpio automations",
            unknown: &["wire", "schedule"],
            text: "to add an automation, use 'solder gpio rule' or 'solder gpio wire'",
        },
        Tip {
            group: "gpio wire",
            unknown: &["--below", "--above", "--until"],
            text: "use 'solder gpio rule OUTPUT NAME --while \"SENSOR below 20 until 21\"'",
        },
        Tip {
            group: "gpio wire",
            unknown: &["--min-on", "--min-off"],
            text: "use 'solder gpio rule', and 'sudo solder gpio edit OUTPUT' with this flag",
        },
        Tip {
            group: "gpio wire",
            unknown: &["--hold"],
            text: "use 'solder gpio rule OUTPUT NAME --while \"INPUT on within 2m\"'",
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
const WIRE_FLAGS: &[&str] = &["toggle", "set", "on", "invert", "pause", "resume", "remove"];
