//! What a member needs to know about the keys of devices. Devices are a higher layer, which
//! implements this interface.

use std::fmt::Debug;

use solder_base::types::Bytes;

/// Classifies the keys of devices.
///
/// A client writes a *command* to one key of a device. The device's board executes the command, and
/// then writes an *acknowledgement* to another key.
pub trait DeviceKeys: Debug + Sync {
    /// The prefix of all device keys.
    fn prefix(&self) -> &[u8];

    /// Returns whether `board` writes this key automatically, to describe its devices.
    fn is_written_by(&self, key: &[u8], board: &str) -> bool;

    /// If `key` holds a command, returns the key of its acknowledgement.
    fn acknowledgement_of(&self, key: &[u8]) -> Option<Bytes>;

    fn is_acknowledgement(&self, key: &[u8]) -> bool;

    /// Returns whether this value of a command key is a plain "off".
    fn switches_off(&self, command: &[u8]) -> bool;

    /// If `key` holds a device's saved state, returns a value that its board treats like the state
    /// in a backup. Returns `None` if there is nothing to change.
    fn mark_inherited(&self, key: &[u8], value: &[u8]) -> Option<Bytes>;
}
