//! Reads the board lists that versions 0.1 and 0.2.0 write.

use super::{BoardList, ListedLine};

impl BoardList {
    /// Returns the devices in a list of version 0.1, each with its line. That version names a device only as the
    /// consumer of a line, so a name may be truncated. Returns nothing for the list of a later version.
    pub fn v0_1_devices(&self) -> impl Iterator<Item = (&str, &ListedLine)> {
        self.lines.iter().filter(|_| self.devices.is_none()).filter_map(|line| Some((line.device()?, line)))
    }

    /// Boards of version 0.2.0 and older execute commands without claiming them.
    pub fn claims_commands(&self) -> bool {
        self.protocol >= 1
    }
}
