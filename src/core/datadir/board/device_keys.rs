//! What a member needs to know about the keys of devices. Devices are a higher layer, which
//! implements this interface.

use std::fmt::Debug;

use solder_base::types::{Bytes, Revision};
use solder_mvcc::store::RevRecord;

/// Classifies the keys of devices.
///
/// A client writes a *command* to one key of a device. The device's board executes the command, and
/// then writes an *acknowledgement* to another key.
pub trait DeviceKeys: Debug + Sync {
    /// The prefix of all device keys.
    fn prefix(&self) -> &[u8];

    /// Returns the board that writes this key automatically, to describe its devices.
    fn author_of(&self, key: &[u8]) -> Option<String>;

    /// If `key` holds a command, returns the key of its acknowledgement.
    fn acknowledgement_of(&self, key: &[u8]) -> Option<Bytes>;

    fn is_acknowledgement(&self, key: &[u8]) -> bool;

    /// Returns whether this value of an acknowledgement names a client, and not a rule or a timer.
    fn is_client(&self, acknowledgement: &[u8]) -> bool;

    /// Returns whether this value of a command key is a plain "off".
    fn switches_off(&self, command: &[u8]) -> bool;

    fn is_paused_rule(&self, key: &[u8], value: &[u8]) -> bool;
}

/// Recognizes the commands that a board has written for its own output, as at a shutdown. The board
/// writes the command's acknowledgement and then the command in one revision, which a client does
/// not do.
pub(crate) struct OwnSwitchDetector<'a> {
    devices: &'a dyn DeviceKeys,
    last_acknowledgement: Option<(Bytes, Revision, Bytes)>,
}

impl OwnSwitchDetector<'_> {
    pub(crate) fn new(devices: &dyn DeviceKeys) -> OwnSwitchDetector<'_> {
        OwnSwitchDetector { devices, last_acknowledgement: None }
    }

    /// Takes the next record of the history. If it is such a command, returns the value of its
    /// acknowledgement.
    pub(crate) fn observe(&mut self, record: &RevRecord) -> Option<Bytes> {
        if self.devices.is_acknowledgement(&record.key) {
            self.last_acknowledgement =
                Some((record.key.clone(), record.rev.main, record.value.clone()));
        }

        let expected = self.devices.acknowledgement_of(&record.key)?;
        let (key, revision, value) = self.last_acknowledgement.as_ref()?;
        (*key == expected && *revision == record.rev.main).then(|| value.clone())
    }
}
