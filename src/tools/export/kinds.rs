//! Decides which keys are configuration. Export leaves out all other keys, and import never writes
//! or deletes them.
//!
//! A key with a lease is never configuration, whatever its name is. That covers locks, elections,
//! the instances of services that boards register, and keys with a TTL. Users, roles, members and
//! cluster settings are not keys.

use solder_base::types::reserved::MIRROR_PREFIX;
use solder_base::types::{PRIVATE_PREFIX, TASK_ERRORS_PREFIX};
use solder_device_logic::{
    Automation, AutomationError, Combine, DEVICES, DeviceName, KeyPart, Label, Limit,
};
use solder_program_runner::alert::ALERTS;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyKind {
    /// Configuration that switches nothing: labels, settings, and the keys of other programs.
    Data,
    /// Configuration that controls an output: a rule, its limit or its `combine` mode.
    Control(DeviceName, KeyPart),
    Omitted(Omitted),
}

/// Why a key is not configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub(super) enum Omitted {
    /// Solder's record of what is happening. A copy would be false.
    #[display("live state")]
    LiveState,
    /// Writing the key again would repeat an action.
    #[display("a command")]
    Command,
    /// Secrets, and data that is valid only in the cluster that wrote it.
    #[display("internal to the cluster")]
    Internal,
    /// A key under `devices/` that is misspelled, or that only a later version knows.
    #[display("unknown")]
    Unknown,
}

/// Why a board would ignore or misread a value.
#[derive(Debug, thiserror::Error)]
pub(super) enum SyntaxError {
    #[error(transparent)]
    Automation(#[from] AutomationError),
    #[error("the label starts like JSON, but is not a valid label: {0}")]
    Label(#[from] serde_json::Error),
}

const OMITTED_PREFIXES: [(&[u8], Omitted); 8] = [
    // Access tokens, logins, invitations, drains, and the registrations of services.
    (PRIVATE_PREFIX, Omitted::Internal),
    // Discovery tokens, and the boards that have registered with them.
    (b"/_etcd/tokens/", Omitted::Internal),
    (b"/_etcd/registry/", Omitted::Internal),
    // The hardware of the boards that publish to MQTT.
    (b"mqtt/origin/", Omitted::Internal),
    (b"singleton/", Omitted::LiveState),
    (ALERTS.as_bytes(), Omitted::LiveState),
    (MIRROR_PREFIX.as_bytes(), Omitted::LiveState),
    (TASK_ERRORS_PREFIX.as_bytes(), Omitted::LiveState),
];

const OMITTED_KEYS: [(&[u8], Omitted); 2] = [
    // The ID with which this cluster claims its MQTT topics.
    (b"mqtt/cluster", Omitted::Internal),
    // Disconnects a board of `solder demo`.
    (b"demo/cut-off", Omitted::Command),
];

impl KeyKind {
    pub(super) fn of(key: &[u8]) -> KeyKind {
        if key.starts_with(DEVICES.as_bytes()) {
            return KeyKind::of_device_key(key);
        }

        let by_prefix = OMITTED_PREFIXES.iter().find(|(prefix, _)| key.starts_with(prefix));
        let by_name = OMITTED_KEYS.iter().find(|(name, _)| key == *name);
        if let Some((_, reason)) = by_prefix.or(by_name) {
            return KeyKind::Omitted(*reason);
        }

        let segments: Vec<&[u8]> = key.splitn(4, |byte| *byte == b'/').collect();
        match segments[..] {
            [b"queues", _, b"jobs" | b"failed", _] => KeyKind::Omitted(Omitted::Command),
            [b"queues", _, b"taken" | b"tries" | b"takers", _] => {
                KeyKind::Omitted(Omitted::LiveState)
            }
            _ => KeyKind::Data,
        }
    }

    fn of_device_key(key: &[u8]) -> KeyKind {
        let Some((device, part)) = DeviceName::from_key(key) else {
            let is_board_list = !key[DEVICES.len()..].contains(&b'/');
            let reason = if is_board_list { Omitted::LiveState } else { Omitted::Unknown };
            return KeyKind::Omitted(reason);
        };

        match part {
            KeyPart::Label => KeyKind::Data,
            KeyPart::Wire(_)
            | KeyPart::Rule(_)
            | KeyPart::Schedule
            | KeyPart::Limit
            | KeyPart::Combine => KeyKind::Control(device, part),
            KeyPart::Set | KeyPart::Asked | KeyPart::Press => KeyKind::Omitted(Omitted::Command),
            // Counters, overrides and the values of virtual numbers are part of `Info` and `Saved`.
            KeyPart::State | KeyPart::Info | KeyPart::Reason | KeyPart::Saved => {
                KeyKind::Omitted(Omitted::LiveState)
            }
        }
    }
}

/// Checks that a board can parse `value` in `key`.
pub(super) fn check_syntax(key: &[u8], value: &[u8]) -> Result<(), SyntaxError> {
    let Some((_, part)) = DeviceName::from_key(key) else { return Ok(()) };

    let text = String::from_utf8_lossy(value);
    match part {
        KeyPart::Label => check_label(&text)?,
        KeyPart::Limit => Limit::parse(&text).map(drop)?,
        KeyPart::Combine => Combine::parse(&text).map(drop)?,
        _ if part.is_automation() => Automation::parse(&part, &text).map(drop)?,
        _ => {}
    }
    Ok(())
}

/// A label may be a name in plain text, so a board would show broken JSON as the device's name.
fn check_label(text: &str) -> Result<(), serde_json::Error> {
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.starts_with('{') {
        serde_json::from_str::<Label>(text)?;
    }
    Ok(())
}
